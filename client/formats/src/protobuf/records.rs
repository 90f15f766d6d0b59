//! Protobuf records: the message indexes, then the message; and their conversion to and from JSON.

use std::io;

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::prost_types::Any;
use prost_reflect::{
    Cardinality, DynamicMessage, MessageDescriptor, ReflectMessage, SerializeOptions,
};

use super::Schema;
use super::limits::{Budget, values};
use crate::{Error, max_values};

pub(super) const ANY: &str = "google.protobuf.Any";

/// Default values take no input, so the output needs its own limit.
const MAX_JSON_BYTES: usize = 64 << 20;

/// The bytes that name a message within its file. The first message is a single zero.
pub fn indexes(message: &MessageDescriptor) -> Vec<u8> {
    let positions: Vec<_> =
        message.path().iter().skip(1).step_by(2).map(|&index| index as u64).collect();
    if positions == [0] {
        return vec![0];
    }
    let mut bytes = Vec::new();
    for number in [positions.len() as u64].iter().chain(&positions) {
        encode_varint(number << 1, &mut bytes);
    }
    bytes
}

/// The bytes that follow the schema id in a record of this message.
pub fn write(message: &DynamicMessage) -> Vec<u8> {
    [indexes(&message.descriptor()), message.encode_to_vec()].concat()
}

/// A message in Protobuf's JSON, with the schema's field names.
///
/// # Errors
/// If it exceeds a limit, or has a value that this JSON cannot express.
pub fn to_json(message: &DynamicMessage) -> Result<String, Error> {
    let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
    let mut out = serde_json::Serializer::new(SizeLimit(Vec::new()));
    check_any(message, &mut Budget(max_values(&message.encode_to_vec())), 0)?;
    message.serialize_with_options(&mut out, &options).map_err(Error::new)?;
    String::from_utf8(out.into_inner().0).map_err(Error::new)
}

impl Schema {
    /// Removes the message indexes from the bytes that follow a schema id, and returns the message that they name.
    ///
    /// # Errors
    /// If the file has no such message.
    pub fn take_indexes(&self, payload: &mut &[u8]) -> Result<MessageDescriptor, Error> {
        // The numbers are zigzag-encoded, and never negative.
        let mut next = || {
            usize::try_from(decode_varint(payload).ok().filter(|number| number % 2 == 0)? / 2).ok()
        };
        let message = next().and_then(|count| {
            let top = self.file.messages().nth(if count == 0 { 0 } else { next()? })?;
            (1..count).try_fold(top, |parent, _| parent.child_messages().nth(next()?))
        });
        message
            .ok_or_else(|| Error::new("the record's message indexes name no message of its schema"))
    }

    /// Reads the bytes that follow a schema id.
    ///
    /// # Errors
    /// If they are not a message of this file, or exceed a limit.
    pub fn read(&self, mut payload: &[u8]) -> Result<DynamicMessage, Error> {
        let descriptor = self.take_indexes(&mut payload)?;
        Budget(max_values(payload)).count(&descriptor, payload, 0)?;
        DynamicMessage::decode(descriptor, payload).map_err(Error::new)
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, Error> {
        to_json(&self.read(payload)?)
    }

    /// Encodes the file's first message.
    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        let descriptor =
            self.file.messages().next().ok_or_else(|| Error::new("the schema has no message"))?;
        let mut input = serde_json::Deserializer::from_str(json);
        let message = DynamicMessage::deserialize(descriptor, &mut input).map_err(Error::new)?;
        input.end().map_err(Error::new)?;
        check_required(&message)?;
        Ok(write(&message))
    }
}

fn children(message: &DynamicMessage) -> impl Iterator<Item = &DynamicMessage> {
    values(message).filter_map(|(.., value)| value.as_message())
}

/// Applies the limits to the contents of each `Any`, which the library copies and decodes while it prints them.
fn check_any(message: &DynamicMessage, budget: &mut Budget, depth: usize) -> Result<(), Error> {
    let descriptor = message.descriptor();
    if descriptor.full_name() != ANY {
        return children(message).try_for_each(|child| check_any(child, budget, depth + 1));
    }
    let Any { type_url, value } = message.transcode_to().map_err(Error::new)?;
    let name = type_url.rsplit('/').next().unwrap_or_default();
    let inner = descriptor.parent_pool().get_message_by_name(name);
    let inner = inner
        .ok_or_else(|| Error(format!("the schema lacks the message {name:.200} of an Any")))?;
    budget.spend(value.len() / 32)?;
    budget.count(&inner, &value, depth + 1)?;
    let contents = DynamicMessage::decode(inner, &value[..]).map_err(Error::new)?;
    check_any(&contents, budget, depth + 1)
}

/// The library writes a proto2 message that lacks a required field, but other readers reject it.
fn check_required(message: &DynamicMessage) -> Result<(), Error> {
    for field in message.descriptor().fields() {
        if field.cardinality() == Cardinality::Required && !message.has_field(&field) {
            return Err(Error(format!("the required field {} is missing", field.full_name())));
        }
    }
    children(message).try_for_each(check_required)
}

struct SizeLimit(Vec<u8>);

impl io::Write for SizeLimit {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_JSON_BYTES {
            return Err(io::Error::other(format!(
                "the record has more than {MAX_JSON_BYTES} bytes as JSON"
            )));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
