//! Checks that a reader's Protobuf file can read a writer's records, with the verdicts of Confluent's registry.
//!
//! Messages match by full name and fields by number. Each message is compared once, so the time is linear.

use std::collections::HashSet;

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};

/// The most incompatibilities that are reported.
const MAX_PROBLEMS: usize = 100;

pub(super) fn check(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<String> {
    let (read, written) = (reader.package_name(), writer.package_name());
    if read != written {
        return vec![format!(
            "the package is {read:?} in the reader and {written:?} in the writer"
        )];
    }
    let mut pending: Vec<_> =
        super::messages(writer).filter(|message| !message.is_map_entry()).collect();
    let (mut seen, mut problems) = (HashSet::new(), Vec::new());
    while let Some(written) = pending.pop() {
        let name = written.full_name();
        if !seen.insert(name.to_owned()) {
            continue;
        }
        let Some(read) = reader.parent_pool().get_message_by_name(name) else {
            problems.push(format!("{name}: the reader lacks this message"));
            continue;
        };
        for field in written.fields() {
            if let Some(read) = read.get_field(field.number()) {
                compare_fields(&read, &field, &mut pending, &mut problems);
            }
        }
        for (side, this, other) in [("reader", &read, &written), ("writer", &written, &read)] {
            for field in this.fields().filter(FieldDescriptor::is_required) {
                if !other.get_field(field.number()).is_some_and(|other| other.is_required()) {
                    problems.push(format!(
                        "{}: only the {side} requires this field",
                        field.full_name()
                    ));
                }
            }
        }
        compare_oneofs(&read, &written, &mut problems);
    }
    problems.truncate(MAX_PROBLEMS);
    problems
}

fn compare_fields(
    read: &FieldDescriptor,
    written: &FieldDescriptor,
    pending: &mut Vec<MessageDescriptor>,
    problems: &mut Vec<String>,
) {
    let (name, reader, writer) = (read.full_name(), read.kind(), written.kind());
    if let (Kind::Message(reader), Kind::Message(writer), true) =
        (&reader, &writer, read.is_map() && written.is_map())
    {
        for (read, written) in reader.fields().zip(writer.fields()) {
            compare_fields(&read, &written, pending, problems);
        }
    } else if encoding(&reader) != encoding(&writer) {
        problems.push(format!(
            "{name}: the reader's type {reader:?} cannot read the writer's {writer:?}"
        ));
    } else if let Kind::Message(message) = writer {
        pending.push(message);
    } else if !matches!(writer, Kind::String | Kind::Bytes)
        && (is_optional(read) && written.is_list() || read.is_list() && is_optional(written))
    {
        problems.push(format!("{name}: a number cannot change between optional and repeated"));
    }
}

/// Whether the text says `optional`.
pub(super) fn is_optional(field: &FieldDescriptor) -> bool {
    let plain = !(field.is_list()
        || field.is_map()
        || field.is_required()
        || field.containing_oneof().is_some());
    field.field_descriptor_proto().proto3_optional()
        || plain && field.parent_file().syntax() == Syntax::Proto2
}

/// A name that is equal for the types that can read each other.
fn encoding(kind: &Kind) -> &str {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            "int64"
        }
        Kind::Sint32 | Kind::Sint64 => "sint64",
        Kind::Fixed32 | Kind::Sfixed32 => "fixed32",
        Kind::Fixed64 | Kind::Sfixed64 => "fixed64",
        Kind::String | Kind::Bytes => "bytes",
        Kind::Float => "float",
        Kind::Double => "double",
        Kind::Message(message) => message.full_name(),
    }
}

fn compare_oneofs(
    read: &MessageDescriptor,
    written: &MessageDescriptor,
    problems: &mut Vec<String>,
) {
    let oneof_of =
        |field: &FieldDescriptor| field.containing_oneof().map(|oneof| oneof.name().to_owned());
    let mut names = HashSet::new();
    for oneof in read.oneofs().filter(|oneof| !oneof.is_synthetic()) {
        names.insert(oneof.name().to_owned());
        let known = oneof.fields().filter_map(|field| written.get_field(field.number()));
        let origins: HashSet<_> =
            known.map(|field| oneof_of(&field).ok_or(field.number())).collect();
        if origins.len() > 1 {
            problems.push(format!(
                "{}: the writer can set several fields of this oneof",
                oneof.full_name()
            ));
        }
    }
    for field in written.fields() {
        let oneof = oneof_of(&field).filter(|name| names.contains(name));
        if oneof.is_some() && oneof != read.get_field(field.number()).as_ref().and_then(oneof_of) {
            problems.push(format!("{}: the reader's oneof lacks this field", field.full_name()));
        }
    }
}
