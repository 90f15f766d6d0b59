//! Protobuf: compiles a file in memory, and reads and writes its records.
//!
//! A record names its message by position, and the positions count only the messages in the text. So messages are never
//! reordered, and the entries that `map<K, V>` implies come after all other nested messages.

mod built_in;
mod compatibility;
mod limits;
mod options;
mod printer;
mod records;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub use prost_reflect as reflect;
use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor, Kind, MessageDescriptor, prost};
use protox::file::File;
pub use records::{indexes, to_json, write};

use crate::{Error, Import};

/// The file name of a registered schema, as in Confluent's clients.
const ROOT: &str = "default";

/// Every element stores its full name, so the length of names multiplies the memory.
const MAX_NAME_BYTES: usize = 1024;

/// A compiled `.proto` file.
#[derive(Debug)]
pub struct Schema {
    file: FileDescriptor,
    spelling: Spelling,
    /// The text, if the descriptor lacks options of it that no import defines.
    verbatim: Option<String>,
}

/// What the text says and the compiled descriptor does not.
#[derive(Debug, Default)]
struct Spelling {
    /// The type names as written, by the field's full name.
    types: HashMap<String, String>,
    /// The full names of the entries that `map<K, V>` implies.
    implied: HashSet<String>,
}

impl Schema {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>], strict: bool) -> Result<Self, Error> {
        // The library panics on some malformed descriptors, such as a map entry without a key.
        let parsed = std::panic::catch_unwind(|| {
            let mut pool = DescriptorPool::new();
            for import in imports {
                if !(import.name.starts_with("google/protobuf/")
                    && built_in::add(&mut pool, import.name)?)
                {
                    compile(&mut pool, import.name, import.text, false)?;
                }
            }
            if !strict {
                return compile(&mut pool, ROOT, text, false);
            }
            // A new schema is accepted only if the text that will be stored compiles too.
            let printed = compile(&mut pool.clone(), ROOT, text, true)?.text();
            compile(&mut pool, ROOT, &printed, true)
        });
        parsed.map_err(|_| Error::new("the Protobuf descriptor is malformed"))?
    }

    /// The file's descriptor.
    pub fn file(&self) -> &FileDescriptor {
        &self.file
    }

    /// Drops the definitions of the standard options, and returns an estimate of the remaining memory. A file with a
    /// custom option imports them, and they are many times larger than most schemas.
    pub(crate) fn shrink(&mut self) -> usize {
        // This fails if the records themselves use the definitions.
        if let Some(file) = built_in::without_standard_options(&self.file) {
            self.file = file;
        }
        let files = self.file.parent_pool().files();
        files.map(|file| 4096 + 24 * file.encode_to_vec().len()).sum()
    }

    pub(crate) fn text(&self) -> String {
        let print = || printer::print(&self.file, Some(&self.spelling));
        self.verbatim.clone().unwrap_or_else(print)
    }

    pub(crate) fn normalized(&self) -> String {
        let print = || printer::print(&self.file, None);
        self.verbatim.clone().unwrap_or_else(print)
    }

    /// Includes the messages' positions, which change when normalizing removes an explicit map entry.
    pub(crate) fn identity(&self) -> String {
        let positions = messages(&self.file).filter(|message| !message.is_map_entry());
        positions.fold(self.normalized(), |text, message| text + &format!("{:?}", message.path()))
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.encode_to_vec())
    }

    pub(crate) fn name(&self) -> Option<String> {
        self.file.messages().next().map(|message| message.full_name().to_owned())
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>, Error> {
        Ok(compatibility::check(&self.file, &writer.file))
    }
}

/// The messages of a file, including nested ones.
fn messages(file: &FileDescriptor) -> impl Iterator<Item = MessageDescriptor> {
    let mut pending: Vec<_> = file.messages().collect();
    std::iter::from_fn(move || {
        pending.pop().inspect(|message| pending.extend(message.child_messages()))
    })
}

/// The libraries' `Debug` output has the line and column.
fn located(error: impl std::fmt::Debug) -> Error {
    Error(format!("{error:?}").replacen(&format!("{ROOT}:"), "line ", 1))
}

/// Adds a file, given as text or as a descriptor in Base64, and the built-in files that it imports.
///
/// Unless `strict` is set, a text may have options that no import defines.
fn compile(
    pool: &mut DescriptorPool,
    name: &str,
    text: &str,
    strict: bool,
) -> Result<Schema, Error> {
    if text.trim().is_empty() || pool.get_file_by_name(name).is_some() {
        return Err(Error(format!(
            "the schema {name:?} is empty, or a reference has the same name"
        )));
    }
    let mut encoded = BASE64_STANDARD.decode(text.trim()).ok();
    let source = if let Some(bytes) = &mut encoded {
        // The last value of a field counts, so this renames the file.
        prost::encoding::string::encode(1, &name.to_owned(), bytes);
        File::decode_file_descriptor_proto(&bytes[..]).map_err(|error| {
            Error(format!("the schema is neither .proto text nor a descriptor: {error}"))
        })?
    } else {
        limits::check_nesting(text)?;
        File::from_source(name, text).map_err(located)?
    };
    let mut file = source.file_descriptor_proto().clone();
    limits::check_names(&file)?;
    if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
        return Err(Error::new("the syntax must be proto2 or proto3"));
    }
    for import in &file.dependency {
        if !built_in::add(pool, import)? {
            return Err(Error(format!(
                "the import {import:?} is not among the schema's references"
            )));
        }
    }
    let mut spelling = Spelling::default();
    spelling.record(
        source.file_descriptor_proto().package(),
        &mut file.message_type,
        encoded.is_none(),
    )?;
    file.source_code_info = None;
    let mut verbatim = None;
    if let Some(bytes) = encoded {
        pool.decode_file_descriptor_proto(&bytes[..]).map_err(Error::new)?;
    } else if let Err(error) = options::add_with_meta(pool, &mut file) {
        options::remove_custom(&mut file);
        if strict || pool.add_file_descriptor_proto(file).is_err() {
            // The unchanged descriptor fails too, and knows the lines.
            return Err(located(
                pool.add_file_descriptor_proto(source.into()).err().unwrap_or(error),
            ));
        }
        verbatim = Some(text.to_owned());
    }
    let file =
        pool.get_file_by_name(name).ok_or_else(|| Error::new("the descriptor has no name"))?;
    check_messages(&file)?;
    limits::check_options(&file)?;
    Ok(Schema { file, spelling, verbatim })
}

fn check_messages(file: &FileDescriptor) -> Result<(), Error> {
    if let Some(entry) =
        messages(file).find(|message| message.is_map_entry() && !is_valid_entry(message))
    {
        return Err(Error(format!("{} is not a valid map entry", entry.full_name())));
    }
    // Printing a group would move its message, and so change the positions of the others.
    let has_group = |message: MessageDescriptor| {
        message.fields().any(|field| field.is_group())
            || message.child_extensions().any(|field| field.is_group())
    };
    if messages(file).any(has_group) || file.extensions().any(|field| field.is_group()) {
        return Err(Error::new("the groups of proto2 are not supported: use a nested message"));
    }
    Ok(())
}

fn is_valid_entry(entry: &MessageDescriptor) -> bool {
    let valid = |field: prost_reflect::FieldDescriptor| match (field.number(), field.kind()) {
        _ if field.is_list() => false,
        (1, Kind::Float | Kind::Double | Kind::Bytes | Kind::Message(_) | Kind::Enum(_)) => false,
        (number, kind) => {
            number <= 2 && !kind.as_message().is_some_and(MessageDescriptor::is_map_entry)
        }
    };
    entry.fields().len() == 2 && entry.fields().all(valid)
}

impl Spelling {
    /// Records how the messages were written, and moves the map entries of a text to the end.
    ///
    /// In a descriptor, only the entries at the end count as implied: the others keep later messages in position. No
    /// more are printed, because `protoc` and Go's parser reject an explicit entry.
    fn record(
        &mut self,
        scope: &str,
        messages: &mut [DescriptorProto],
        is_text: bool,
    ) -> Result<(), Error> {
        if scope.len() > MAX_NAME_BYTES {
            return Err(Error(format!("a full name is longer than {MAX_NAME_BYTES} bytes")));
        }
        // An option in the text is not interpreted yet.
        let implied = |message: &DescriptorProto| {
            message.options.as_ref().is_some_and(|options| options.map_entry())
        };
        if is_text {
            messages.sort_by_key(implied);
        }
        let last_explicit = messages.iter().rposition(|message| !implied(message));
        for (index, message) in messages.iter_mut().enumerate() {
            let name = format!("{scope}.{}", message.name()).trim_start_matches('.').to_owned();
            self.record(&name, &mut message.nested_type, is_text)?;
            for field in message.field.iter().filter(|field| field.type_name.is_some()) {
                self.types.insert(format!("{name}.{}", field.name()), field.type_name().to_owned());
            }
            self.implied.extend((Some(index) > last_explicit).then_some(name));
        }
        Ok(())
    }
}
