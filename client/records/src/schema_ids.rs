//! Finds the schemas that the records of a batch name, in the wire format of Confluent's serializers.

use std::collections::BTreeMap;

use crate::RecordsError;
use crate::walk::{BAD_LENGTH, SliceSource, Source, small_number};

const MAX_IDS: usize = 1_000;
const HEADERS: [&[u8]; 2] = [b"__key_schema_id", b"__value_schema_id"];

/// How a key or a value names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// It names none.
    Missing,
    /// The byte 0 and an id.
    Id(i32),
    /// The byte 1 and a GUID.
    Guid([u8; 16]),
}

/// The schemas of keys (0) and of values (1), each with the index of the first record that names it.
pub type SchemaIds = BTreeMap<(usize, SchemaId), i32>;

/// Collects the ids of the wanted sides from uncompressed records that were validated. Nulls have no id.
pub(crate) fn collect(mut records: &[u8], sides: [bool; 2]) -> Result<SchemaIds, RecordsError> {
    let (mut ids, mut previous, mut index) = (SchemaIds::new(), [None; 2], 0);
    while sides != [false; 2] && !records.is_empty() {
        let Some(fields) = take_record(&mut records) else {
            return Err(BAD_LENGTH);
        };
        for side in 0..2 {
            let id = match fields[side] {
                _ if !sides[side] => continue,
                None => continue,
                Some(&[0, a, b, c, d, ..]) => SchemaId::Id(i32::from_be_bytes([a, b, c, d])),
                Some([1, rest @ ..]) if let Some(guid) = rest.first_chunk() => {
                    SchemaId::Guid(*guid)
                }
                Some(_) => SchemaId::Missing,
            };
            if previous[side] != Some(id) {
                previous[side] = Some(id);
                ids.entry((side, id)).or_insert(index);
                if ids.len() > MAX_IDS {
                    return Err(RecordsError::TooLarge {
                        what: "the number of schemas in a batch",
                        limit: MAX_IDS,
                    });
                }
            }
        }
        index += 1;
    }
    Ok(ids)
}

/// Returns the bytes that begin with the ids of the key and the value. As in deserializers, the last header counts.
#[inline(always)]
fn take_record<'a>(records: &mut &'a [u8]) -> Option<[Option<&'a [u8]>; 2]> {
    let mut rest = take_field(records)??.get(1..)?;
    skip_number(&mut rest);
    skip_number(&mut rest);
    let mut fields = [take_field(&mut rest)?, take_field(&mut rest)?];
    skip_number(&mut rest);
    while !rest.is_empty() {
        let (name, value) = (take_field(&mut rest)??, take_field(&mut rest)?);
        if let Some(side) = HEADERS.iter().position(|header| *header == name) {
            fields[side] = fields[side].and(Some(value.unwrap_or_default()));
        }
    }
    Some(fields)
}

#[inline(always)]
fn skip_number(bytes: &mut &[u8]) {
    while let [byte, rest @ ..] = *bytes {
        *bytes = rest;
        if *byte < 0x80 {
            break;
        }
    }
}

/// Takes a length and that many bytes. A negative length is null.
#[inline(always)]
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (length, rest) = match small_number(bytes) {
        Some((raw, rest)) => (crate::varint::unzigzag32(raw), rest),
        None => {
            let mut source = SliceSource::new(bytes);
            (source.varint().ok()?, &bytes[source.position() as usize..])
        }
    };
    *bytes = rest;
    if length < 0 {
        return Some(None);
    }
    bytes.split_off(..length as usize).map(Some)
}
