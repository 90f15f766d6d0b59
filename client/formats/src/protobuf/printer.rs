//! Prints a compiled file as `.proto` text, in the layout of Confluent's registry.
//!
//! The normalized form sorts imports and fields, qualifies type names and writes every map as `map<K, V>`. Messages and
//! enum values keep their order, which has a meaning.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, ServiceDescriptor, Syntax, Value,
};

use super::Spelling;
use super::compatibility::is_optional;

/// Prints the file as it was spelled, or without a spelling, normalized.
pub(super) fn print(file: &FileDescriptor, spelling: Option<&Spelling>) -> String {
    let (printer, proto) = (Printer(spelling), file.file_descriptor_proto());
    let mut header =
        format!("syntax = \"proto{}\";\n", if file.syntax() == Syntax::Proto3 { 3 } else { 2 });
    if !file.package_name().is_empty() {
        header += &format!("package {};\n", file.package_name());
    }
    let imports = (0..).zip(&proto.dependency).map(|(index, name)| {
        let public = if proto.public_dependency.contains(&index) { "public " } else { "" };
        format!("import {public}{};\n", quote(name))
    });
    sections([
        header,
        printer.sorted(imports.collect()),
        option_statements(&file.options()),
        printer.types(
            file.messages().collect(),
            file.enums().collect(),
            file.extensions().collect(),
        ),
        file.services().map(|service| self::service(&service)).collect(),
    ])
}

struct Printer<'a>(Option<&'a Spelling>);

impl Printer<'_> {
    fn sorted(&self, mut lines: Vec<String>) -> String {
        if self.0.is_none() {
            lines.sort();
        }
        lines.concat()
    }

    fn is_implied(&self, entry: &MessageDescriptor) -> bool {
        entry.is_map_entry()
            && self.0.is_none_or(|spelling| spelling.implied.contains(entry.full_name()))
    }

    fn types(
        &self,
        messages: Vec<MessageDescriptor>,
        enums: Vec<EnumDescriptor>,
        extensions: Vec<ExtensionDescriptor>,
    ) -> String {
        let messages = messages.iter().filter(|message| !self.is_implied(message));
        let messages: String = messages.map(|message| self.message(message)).collect();
        sections([
            messages + &self.sorted(enums.iter().map(enumeration).collect()),
            self.sorted(extensions.iter().map(extension).collect()),
        ])
    }

    fn message(&self, message: &MessageDescriptor) -> String {
        let oneofs = message.oneofs().filter(|oneof| !oneof.is_synthetic()).map(|oneof| {
            let body = sections([
                option_statements(&oneof.options()),
                self.fields(oneof.fields().collect()),
            ]);
            block("oneof", oneof.name(), &body)
        });
        let plain = message
            .fields()
            .filter(|field| field.containing_oneof().is_none_or(|oneof| oneof.is_synthetic()));
        let numbers = |keyword, numbers: std::ops::Range<u32>| {
            range(keyword, numbers.start.into(), i64::from(numbers.end) - 1)
        };
        let reserved = message.reserved_ranges().map(|range| numbers("reserved", range));
        let body = sections([
            self.sorted(reserved.chain(message.reserved_names().map(reserved_name)).collect()),
            option_statements(&message.options()),
            self.fields(plain.collect()),
            self.sorted(oneofs.collect()),
            message.extension_ranges().map(|range| numbers("extensions", range)).collect(),
            self.types(
                message.child_messages().collect(),
                message.child_enums().collect(),
                message.child_extensions().collect(),
            ),
        ]);
        block("message", message.name(), &body)
    }

    fn fields(&self, mut fields: Vec<FieldDescriptor>) -> String {
        fields.sort_by_key(|field| (self.0.and(field.path().last().copied()), field.number()));
        fields.iter().map(|field| self.field(field)).collect()
    }

    fn field(&self, field: &FieldDescriptor) -> String {
        let proto = field.field_descriptor_proto();
        let kind = match field.kind() {
            Kind::Message(entry) if field.is_map() && self.is_implied(&entry) => {
                let [key, value] = [entry.map_entry_key_field(), entry.map_entry_value_field()];
                format!("map<{}, {}>", self.type_name(&key), self.type_name(&value))
            }
            _ => label(proto, is_optional(field)).to_owned() + &self.type_name(field),
        };
        declaration(&kind, proto, &field.options())
    }

    fn type_name(&self, field: &FieldDescriptor) -> String {
        let written = self.0.and_then(|spelling| spelling.types.get(field.full_name()));
        written.cloned().unwrap_or_else(|| qualified(&field.kind()))
    }
}

fn qualified(kind: &Kind) -> String {
    let dot = if matches!(kind, Kind::Message(_) | Kind::Enum(_)) { "." } else { "" };
    format!("{dot}{kind:?}")
}

fn label(field: &FieldDescriptorProto, optional: bool) -> &'static str {
    match field.label() {
        Label::Repeated => "repeated ",
        Label::Required => "required ",
        Label::Optional if optional => "optional ",
        Label::Optional => "",
    }
}

fn declaration(kind: &str, field: &FieldDescriptorProto, declared: &DynamicMessage) -> String {
    let mut options = options(declared);
    options.extend(field.default_value.as_deref().map(|value| match field.r#type() {
        Type::String => format!("default = {}", quote(value)),
        // A descriptor holds bytes already escaped.
        Type::Bytes => format!("default = \"{value}\""),
        _ => format!("default = {value}"),
    }));
    let camel_case = field.name().split('_').enumerate().flat_map(|(word, letters)| {
        letters.char_indices().map(move |(at, letter)| {
            if word > 0 && at == 0 { letter.to_ascii_uppercase() } else { letter }
        })
    });
    if field.extendee.is_none() && field.json_name().chars().ne(camel_case) {
        options.push(format!("json_name = {}", quote(field.json_name())));
    }
    numbered(&format!("{kind} {}", field.name()), field.number(), &options)
}

fn extension(field: &ExtensionDescriptor) -> String {
    let proto = field.field_descriptor_proto();
    let optional = proto.proto3_optional() || field.parent_file().syntax() == Syntax::Proto2;
    let kind = label(proto, optional).to_owned() + &qualified(&field.kind());
    block(
        "extend",
        &qualified(&Kind::Message(field.containing_message())),
        &declaration(&kind, proto, &field.options()),
    )
}

fn enumeration(descriptor: &EnumDescriptor) -> String {
    let mut values: Vec<_> = descriptor.values().collect();
    values.sort_by_key(|value| value.path().last().copied());
    let reserved = descriptor
        .reserved_ranges()
        .map(|numbers| range("reserved", (*numbers.start()).into(), (*numbers.end()).into()));
    let body = sections([
        reserved.chain(descriptor.reserved_names().map(reserved_name)).collect(),
        option_statements(&descriptor.options()),
        values
            .iter()
            .map(|value| numbered(value.name(), value.number(), &options(&value.options())))
            .collect(),
    ]);
    block("enum", descriptor.name(), &body)
}

fn service(service: &ServiceDescriptor) -> String {
    let methods = service.methods().map(|method| {
        let [input, output] = [
            (method.is_client_streaming(), method.input()),
            (method.is_server_streaming(), method.output()),
        ]
        .map(|(stream, message)| {
            format!("({}.{})", if stream { "stream " } else { "" }, message.full_name())
        });
        block(
            "rpc",
            &format!("{} {input} returns {output}", method.name()),
            &option_statements(&method.options()),
        )
    });
    block(
        "service",
        service.name(),
        &sections([option_statements(&service.options()), methods.collect()]),
    )
}

fn numbered(name: &str, number: i32, options: &[String]) -> String {
    match options {
        [] => format!("{name} = {number};\n"),
        _ => format!("{name} = {number} [{}];\n", options.join(", ")),
    }
}

fn range(keyword: &str, first: i64, last: i64) -> String {
    if first == last {
        format!("{keyword} {first};\n")
    } else {
        format!("{keyword} {first} to {last};\n")
    }
}

fn reserved_name(name: &str) -> String {
    format!("reserved {};\n", quote(name))
}

fn option_statements(declared: &DynamicMessage) -> String {
    options(declared).iter().map(|option| format!("option {option};\n")).collect()
}

fn options(declared: &DynamicMessage) -> Vec<String> {
    assignments(declared, ("(", ")"), " = ")
}

/// One `name = value` for each value in a message. Maps are sorted, so that the text is the same on every node.
fn assignments(message: &DynamicMessage, (open, close): (&str, &str), sign: &str) -> Vec<String> {
    let fields =
        message.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions = message
        .extensions()
        .map(|(field, value)| (format!("{open}{}{close}", field.full_name()), field.kind(), value));
    let all = fields.chain(extensions).flat_map(|(name, kind, value)| {
        literals(value, &kind).into_iter().map(move |literal| format!("{name}{sign}{literal}"))
    });
    all.collect()
}

fn literals(value: &Value, kind: &Kind) -> Vec<String> {
    vec![match (value, kind) {
        (Value::List(items), _) => {
            return items.iter().flat_map(|item| literals(item, kind)).collect();
        }
        (Value::Map(entries), Kind::Message(entry)) => {
            let kind = entry.map_entry_value_field().kind();
            let entries: std::collections::BTreeMap<_, _> = entries.iter().collect();
            let entries = entries
                .into_iter()
                .map(|(key, value)| (Value::from(key.clone()), literals(value, &kind).concat()));
            return entries
                .map(|(key, value)| format!("{{ key: {key}, value: {value} }}"))
                .collect();
        }
        (Value::Message(message), _) => {
            format!("{{ {} }}", assignments(message, ("[", "]"), ": ").join(", "))
        }
        (Value::EnumNumber(number), Kind::Enum(values)) => {
            values.get_value(*number).map_or(number.to_string(), |value| value.name().to_owned())
        }
        (Value::F32(_) | Value::F64(_), _) => value.to_string().to_lowercase(),
        _ => value.to_string(),
    }]
}

fn quote(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

/// Joins the parts that are not empty, with an empty line between them.
fn sections(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

fn block(keyword: &str, name: &str, body: &str) -> String {
    let lines = body.lines().flat_map(|line| ["\n", if line.is_empty() { "" } else { "  " }, line]);
    format!(
        "{keyword} {name} {{{}{}}}\n",
        lines.collect::<String>(),
        if body.is_empty() { "" } else { "\n" }
    )
}
