//! Writes the `.proto` text of a Connect schema. Structs become nested messages.
//!
//! A subject's first version numbers its fields by position. Later ones keep the earlier numbers and message names.

use std::collections::BTreeSet;

use odeon_connect_data::{Field, Logical, Schema, Type};
use odeon_formats::Error;
use odeon_formats::protobuf::reflect::Value;

use super::earlier::Earlier;
use super::{DATE, DECIMAL, ProtobufMapping, TIME, TIMESTAMP};
use crate::registry::{in_field, scrubbed};

pub(super) fn file(
    mapping: ProtobufMapping,
    schema: &Schema,
    earlier: &Earlier,
) -> Result<String, Error> {
    let mut file = File {
        mapping,
        imports: BTreeSet::new(),
        unnamed: 0,
        is_first_version: earlier.0.is_empty(),
    };
    let (package, name, fields) = match (&schema.kind, scalar(&schema.kind)) {
        (Type::Struct(fields), _) => {
            let package = schema.name.as_deref().and_then(|name| name.rsplit_once('.'));
            (package.map(|(package, _)| package), file.message_name(schema)?, fields.clone())
        }
        (_, Some((_, wrapper))) if schema.logical().is_none() => {
            let value = Field::new("value", Schema::new(schema.kind.clone()));
            (Some("google.protobuf"), format!("{wrapper}Value"), vec![value])
        }
        _ => {
            return Err(Error::new(
                "a Protobuf record must be a struct or a primitive; add the transform HoistField$Value or $Key",
            ));
        }
    };
    let mut text = "syntax = \"proto3\";\n".to_owned();
    if let Some(package) = package {
        let parts: Result<Vec<_>, _> =
            package.split('.').map(|part| file.identifier(part)).collect();
        text += &format!("package {};\n", parts?.join("."));
    }
    let body = file.body(&fields, earlier)?;
    text.extend(file.imports.iter().map(|import| format!("import \"{import}.proto\";\n")));
    Ok(text + &format!("message {name} {body}"))
}

struct File {
    mapping: ProtobufMapping,
    imports: BTreeSet<String>,
    unnamed: usize,
    is_first_version: bool,
}

/// The start of the name of a message whose schema has none.
const UNNAMED: &str = "ConnectDefault";

/// A message that is being written.
struct Scope<'a> {
    earlier: &'a Earlier,
    /// The name of the current field.
    field: String,
    /// The names and bodies of the nested messages. The fields' names come first, because no message may have one.
    nested: Vec<(String, String)>,
}

impl File {
    fn identifier(&self, name: &str) -> Result<String, Error> {
        Some(scrubbed(name))
            .filter(|valid| self.mapping.scrub_invalid_names || valid == name)
            .ok_or_else(|| {
                Error::new(format!(
                    "{name:?} is not a valid name in Protobuf; set scrub.invalid.names=true"
                ))
            })
    }

    fn message_name(&mut self, schema: &Schema) -> Result<String, Error> {
        if let Some(name) = schema.name.as_deref().and_then(|name| name.rsplit('.').next()) {
            return self.identifier(name);
        }
        self.unnamed += 1;
        Ok(format!("{UNNAMED}{}", self.unnamed))
    }

    /// Declares the message of a struct or of a map's entries, and returns its name.
    fn nested_message(
        &mut self,
        schema: &Schema,
        suffix: &str,
        fields: &[Field],
        scope: &mut Scope<'_>,
    ) -> Result<String, Error> {
        let mut name = self.message_name(schema)?;
        let stem = if schema.name.is_some() { &*name } else { UNNAMED };
        let kept = scope.earlier.type_name(&scope.field);
        let kept = kept.filter(|kept| kept.contains(stem) && kept.ends_with(suffix));
        if kept.is_none() && schema.name.is_none() && !self.is_first_version {
            // A count over the whole file would give an event's `before` and `after` different types.
            let mut taken = scope.earlier.nested_names();
            taken.extend(scope.nested.iter().map(|(name, _)| name.clone()));
            let mut names = (1..).map(|count| format!("{UNNAMED}{count}"));
            name = names.find(|name| !taken.contains(&format!("{name}{suffix}"))).unwrap_or(name);
        }
        let name = kept.unwrap_or(name + suffix);
        let body = self.body(fields, &scope.earlier.nested(&name))?;
        Ok(declare(&mut scope.nested, name, body))
    }

    fn body(&mut self, fields: &[Field], earlier: &Earlier) -> Result<String, Error> {
        let taken = fields.iter().map(|field| (scrubbed(&field.name), String::new()));
        let mut scope = Scope { earlier, field: String::new(), nested: taken.collect() };
        let mut unused = earlier.unused();
        let mut text = "{\n".to_owned();
        for Field { name, schema } in fields {
            scope.field = self.identifier(name)?;
            let (kind, item) = self.labelled_type(schema, &mut scope).map_err(in_field(name))?;
            let number = earlier.number(&scope.field, &kind, item).or_else(|| unused.next());
            let number =
                number.ok_or_else(|| in_field(name)(Error::new("no field number is left")))?;
            text += &format!("{kind} {} = {number}{};\n", scope.field, self.options(item));
        }
        // A registry rejects a version that lacks an earlier message, such as the type of a dropped column.
        for name in earlier.nested_names() {
            if scope.nested.iter().all(|(known, _)| *known != name) {
                let body = self.body(&[], &earlier.nested(&name))?;
                scope.nested.push((name, body));
            }
        }
        text.extend(
            scope.nested[fields.len()..]
                .iter()
                .map(|(name, body)| format!("message {name} {body}")),
        );
        Ok(text + "}\n")
    }

    /// Returns the label and type of a field, and the schema of each of its values.
    fn labelled_type<'a>(
        &mut self,
        schema: &'a Schema,
        scope: &mut Scope<'_>,
    ) -> Result<(String, &'a Schema), Error> {
        let nullable =
            scalar(&schema.kind).filter(|_| schema.optional && schema.logical().is_none());
        let kind = match (&schema.kind, nullable) {
            (Type::Array(item), _) => {
                return Ok((format!("repeated {}", self.type_name(item, scope)?), item));
            }
            (Type::Map(key, value), _) => {
                let fields = [Field::new("key", key.clone()), Field::new("value", value.clone())];
                format!("repeated {}", self.nested_message(schema, "Entry", &fields, scope)?)
            }
            (_, Some((_, wrapper))) if self.mapping.wrapper_for_nullables => {
                self.imports.insert("google/protobuf/wrappers".to_owned());
                format!(".google.protobuf.{wrapper}Value")
            }
            (_, Some((name, _))) if self.mapping.optional_for_nullables => {
                format!("optional {name}")
            }
            _ => self.type_name(schema, scope)?,
        };
        Ok((kind, schema))
    }

    fn type_name(&mut self, schema: &Schema, scope: &mut Scope<'_>) -> Result<String, Error> {
        let known = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal), _) => DECIMAL,
            (Some(Logical::Date), _) => DATE,
            (Some(Logical::Time), _) => TIME,
            (Some(Logical::Timestamp), _) => TIMESTAMP,
            (None, Type::Struct(fields)) => return self.nested_message(schema, "", fields, scope),
            (None, kind) => {
                let name = scalar(kind).map(|(name, _)| name.to_owned());
                return name
                    .ok_or_else(|| Error::new("Protobuf has no arrays of arrays or of maps"));
            }
        };
        self.imports.insert(known.to_lowercase().replace('.', "/"));
        Ok(format!(".{known}"))
    }

    fn options(&mut self, schema: &Schema) -> String {
        let small = matches!(schema.kind, Type::Int8 | Type::Int16)
            .then(|| ("connect.type", schema.kind.name()));
        let name = schema
            .name
            .as_deref()
            .filter(|_| schema.logical().is_none())
            .map(|name| ("connect.name", name));
        let parameters = schema.parameters.iter().map(|(key, value)| match &**key {
            "connect.decimal.precision" => ("precision", &**value),
            key => (key, &**value),
        });
        let entries = parameters.chain(small).chain(name).map(|(key, value)| {
            let [key, value] = [key, value].map(|text| Value::String(text.to_owned()));
            format!("{{ key: {key}, value: {value} }}")
        });
        let entries = entries.collect::<Vec<_>>().join(", ");
        if entries.is_empty() {
            return entries;
        }
        self.imports.insert("confluent/meta".to_owned());
        format!(" [(.confluent.field_meta) = {{ params: [{entries}] }}]")
    }
}

/// Adds a nested message unless an equal one exists, and returns its name, which is changed if another one has it.
fn declare(nested: &mut Vec<(String, String)>, mut name: String, body: String) -> String {
    while let Some((_, known)) = nested.iter().find(|(known, _)| *known == name) {
        if *known == body {
            return name;
        }
        name.insert(0, 'M');
    }
    nested.push((name.clone(), body));
    name
}

/// The Protobuf type of a primitive, and the start of its wrapper's name.
fn scalar(kind: &Type) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        Type::Boolean => ("bool", "Bool"),
        Type::Int8 | Type::Int16 | Type::Int32 => ("int32", "Int32"),
        Type::Int64 => ("int64", "Int64"),
        Type::Float32 => ("float", "Float"),
        Type::Float64 => ("double", "Double"),
        Type::String => ("string", "String"),
        Type::Bytes => ("bytes", "Bytes"),
        Type::Array(_) | Type::Map(..) | Type::Struct(_) => return None,
    })
}
