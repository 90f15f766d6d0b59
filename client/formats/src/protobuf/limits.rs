//! The limits of schemas and records that the Protobuf libraries do not enforce.
//!
//! Each check runs before the step that would exhaust the memory or the stack.

use prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, skip_field,
};
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor, Value};

use super::{MAX_NAME_BYTES, messages};
use crate::{Error, MAX_DEPTH};

/// The most bytes of names in a file's printed options.
const MAX_OPTION_BYTES: usize = 4 << 20;
/// A decoded message that has a field takes the memory of about this many values.
const MESSAGE_VALUES: usize = 10;

/// The values that a record may still expand to.
pub(super) struct Budget(pub(super) usize);

impl Budget {
    pub(super) fn spend(&mut self, values: usize) -> Result<(), Error> {
        let left = self.0.checked_sub(values);
        self.0 = left.ok_or_else(|| Error::new("the record has too many values for its size"))?;
        Ok(())
    }

    /// Counts the values of an encoded message, which is `depth` levels deep, without building them.
    pub(super) fn count(
        &mut self,
        message: &MessageDescriptor,
        mut bytes: &[u8],
        depth: usize,
    ) -> Result<(), Error> {
        if depth > MAX_DEPTH {
            return Err(Error(format!("the record nests more than {MAX_DEPTH} levels")));
        }
        self.spend(if bytes.is_empty() || message.is_map_entry() { 0 } else { MESSAGE_VALUES })?;
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes).map_err(Error::new)?;
            let start = bytes;
            skip_field(wire_type, number, &mut bytes, DecodeContext::default())
                .map_err(Error::new)?;
            let mut field = &start[..start.len() - bytes.len()];
            let kind = message.get_field(number).map(|field| field.kind());
            let kind = kind.or_else(|| Some(message.get_extension(number)?.kind()));
            self.spend(1)?;
            match (wire_type, kind) {
                (WireType::LengthDelimited, Some(Kind::Message(inner))) => {
                    decode_varint(&mut field).map_err(Error::new)?;
                    self.count(&inner, field, depth + 1)?;
                }
                (WireType::LengthDelimited, None | Some(Kind::String | Kind::Bytes)) => {}
                // A packed list or an unknown group has at most one value in a byte.
                (WireType::LengthDelimited | WireType::StartGroup, _) => self.spend(field.len())?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Each value of a message with the length of its field's name, and its type. A list or a map gives its items.
pub(super) fn values(message: &DynamicMessage) -> impl Iterator<Item = (usize, Kind, &Value)> {
    let fields = message.fields().map(|(field, value)| {
        let kind = match field.kind() {
            Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
            kind => kind,
        };
        (field.name().len(), kind, value)
    });
    let extensions =
        message.extensions().map(|(field, value)| (field.full_name().len(), field.kind(), value));
    fields.chain(extensions).flat_map(|(name_bytes, kind, value)| {
        let items = match value {
            Value::List(items) => items.iter().collect(),
            Value::Map(entries) => entries.values().collect(),
            single => vec![single],
        };
        items.into_iter().map(move |item| (name_bytes, kind.clone(), item))
    })
}

/// Limits the printed options. An item of a list takes one byte in a descriptor, but is printed with its names.
pub(super) fn check_options(file: &FileDescriptor) -> Result<(), Error> {
    let mut bytes = name_bytes(&file.options());
    let mut add = |options: DynamicMessage| bytes += name_bytes(&options);
    let mut enums: Vec<_> = file.enums().collect();
    file.extensions().for_each(|one| add(one.options()));
    for message in messages(file) {
        add(message.options());
        message.fields().for_each(|one| add(one.options()));
        message.oneofs().for_each(|one| add(one.options()));
        message.child_extensions().for_each(|one| add(one.options()));
        enums.extend(message.child_enums());
    }
    for enumeration in enums {
        add(enumeration.options());
        enumeration.values().for_each(|one| add(one.options()));
    }
    for service in file.services() {
        add(service.options());
        service.methods().for_each(|one| add(one.options()));
    }
    match bytes {
        ..=MAX_OPTION_BYTES => Ok(()),
        _ => Err(Error(format!("the options have more than {MAX_OPTION_BYTES} bytes as text"))),
    }
}

fn name_bytes(options: &DynamicMessage) -> usize {
    let of_value = |kind, value: &Value| match (kind, value) {
        (_, Value::Message(inner)) => name_bytes(inner),
        (Kind::Enum(names), Value::EnumNumber(number)) => {
            names.get_value(*number).map_or(0, |one| one.name().len())
        }
        _ => 0,
    };
    values(options)
        .map(|(name, kind, value)| "option  = ;".len() + name + of_value(kind, value))
        .sum()
}

/// Limits the names that a descriptor has once, but that are repeated when it is compiled or printed.
pub(super) fn check_names(file: &FileDescriptorProto) -> Result<(), Error> {
    let mut names: Vec<_> = file.service.iter().map(|service| service.name()).collect();
    let mut scopes = vec![(&file.message_type, &file.enum_type, &file.extension)];
    while let Some((messages, enums, extensions)) = scopes.pop() {
        let fields = messages.iter().flat_map(|message| &message.field).chain(extensions);
        names.extend(fields.map(|field| field.name()));
        names.extend(
            messages.iter().flat_map(|message| &message.oneof_decl).map(|oneof| oneof.name()),
        );
        names.extend(enums.iter().flat_map(|one| &one.value).map(|value| value.name()));
        scopes
            .extend(messages.iter().map(|one| (&one.nested_type, &one.enum_type, &one.extension)));
    }
    match names.iter().all(|name| name.len() <= MAX_NAME_BYTES) {
        true => Ok(()),
        false => Err(Error(format!("a name is longer than {MAX_NAME_BYTES} bytes"))),
    }
}

/// Limits brackets and dotted names outside strings and comments, because options are evaluated recursively.
pub(super) fn check_nesting(text: &str) -> Result<(), Error> {
    let (mut depth, mut dots, mut word, mut rest) = (0_usize, 0, 0, text.chars());
    while let Some(next) = rest.next() {
        let after = |end| rest.as_str().split_once(end).unwrap_or_default().1.chars();
        word = if next.is_ascii_alphanumeric() || next == '_' { word + 1 } else { 0 };
        match next {
            '/' if rest.as_str().starts_with('*') => {
                rest = rest.as_str()[1..].split_once("*/").unwrap_or_default().1.chars();
            }
            '/' if rest.as_str().starts_with('/') => rest = after('\n'),
            '#' => rest = after('\n'),
            '"' | '\'' => {
                while let Some(quoted) = rest.next().filter(|quoted| *quoted != next) {
                    if quoted == '\\' {
                        rest.next();
                    }
                }
            }
            '{' | '<' | '[' => depth += 1,
            '}' | '>' | ']' => depth = depth.saturating_sub(1),
            '.' => dots += 1,
            ';' | ',' | ':' | '=' => dots = 0,
            _ => {}
        }
        // The library cannot read back an option that nests 100 levels in its name and value together.
        if depth.max(dots) > MAX_DEPTH / 3 || word > MAX_NAME_BYTES {
            let levels = MAX_DEPTH / 3;
            return Err(Error(format!(
                "the schema nests over {levels} levels, or has a name over {MAX_NAME_BYTES} bytes"
            )));
        }
    }
    Ok(())
}
