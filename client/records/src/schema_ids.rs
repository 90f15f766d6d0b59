//! Finds the schemas that the records of a batch name, in the wire format of Confluent's serializers.

use std::collections::BTreeMap;

use crate::RecordsError;
use crate::walk::{BAD_LENGTH, small_number};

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

/// Collects the ids of keys, values or both, as `sides` selects, from validated uncompressed records. Nulls have no
/// id.
pub(crate) fn collect(mut records: &[u8], sides: [bool; 2]) -> Result<SchemaIds, RecordsError> {
    let (mut ids, mut index) = (SchemaIds::new(), 0);
    // The last prefix with an id on each side. Most records repeat it.
    let mut previous = [None::<&[u8; 5]>; 2];
    while sides != [false; 2] && !records.is_empty() {
        let Some(fields) = take_record(&mut records) else {
            return Err(BAD_LENGTH);
        };
        for side in 0..2 {
            if sides[side]
                && let Some(field) = fields[side]
                && previous[side].is_none_or(|prefix| field.first_chunk() != Some(prefix))
            {
                previous[side] = field.first_chunk().filter(|prefix: &&[u8; 5]| prefix[0] == 0);
                add(&mut ids, side, field, index)?;
            }
        }
        index += 1;
    }
    Ok(ids)
}

#[inline(never)]
fn add(ids: &mut SchemaIds, side: usize, field: &[u8], index: i32) -> Result<(), RecordsError> {
    let id = match field {
        &[0, a, b, c, d, ..] => SchemaId::Id(i32::from_be_bytes([a, b, c, d])),
        [1, rest @ ..] if let Some(guid) = rest.first_chunk() => SchemaId::Guid(*guid),
        _ => SchemaId::Missing,
    };
    ids.entry((side, id)).or_insert(index);
    if ids.len() > MAX_IDS {
        return Err(RecordsError::TooLarge {
            what: "the number of schemas in a batch",
            limit: MAX_IDS,
        });
    }
    Ok(())
}

/// Returns the bytes that begin with the ids of the key and the value. As in deserializers, the last header counts.
#[inline(always)]
fn take_record<'a>(records: &mut &'a [u8]) -> Option<[Option<&'a [u8]>; 2]> {
    let mut rest = take_field(records)??.get(1..)?;
    take_number(&mut rest)?;
    take_number(&mut rest)?;
    let mut fields = [take_field(&mut rest)?, take_field(&mut rest)?];
    if rest == [0] {
        return Some(fields);
    }
    take_number(&mut rest)?;
    while !rest.is_empty() {
        let (name, value) = (take_field(&mut rest)??, take_field(&mut rest)?);
        if let Some(side) = HEADERS.iter().position(|header| *header == name) {
            fields[side] = fields[side].and(Some(value.unwrap_or_default()));
        }
    }
    Some(fields)
}

/// Takes a length and that many bytes. A negative length is null.
#[inline(always)]
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take_number(bytes)? {
        zigzag if zigzag & 1 != 0 => Some(None),
        zigzag => bytes.split_off(..(zigzag >> 1) as usize).map(Some),
    }
}

/// Takes a varint, and returns the low 32 bits of its zigzag form.
#[inline(always)]
fn take_number(bytes: &mut &[u8]) -> Option<u32> {
    let (zigzag, rest) = match small_number(bytes) {
        Some(number) => number,
        None => large_number(bytes)?,
    };
    *bytes = rest;
    Some(zigzag)
}

#[cold]
fn large_number(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (number, rest) = bytes.split_at(1 + bytes.iter().position(|byte| *byte < 0x80)?);
    let zigzag = number.iter().rfold(0, |high, byte| high << 7 | u32::from(byte & 0x7f));
    Some((zigzag, rest))
}

#[test]
fn each_id_is_found_once_among_records_with_large_numbers() {
    let mut builder = crate::BatchBuilder::new();
    for (time, id, padding) in [(0, 1, 0), (1 << 40, 1, 2 << 20), (1, 2, 0), (2, 1, 0)] {
        let value = [vec![0_u8, 0, 0, 0, id], vec![0; padding]].concat();
        builder.push(time, None, Some(&value[..]), &[]).unwrap();
    }
    let batch = builder.build().unwrap();
    let ids = collect(&batch[crate::header::HEADER_BYTES..], [true; 2]).unwrap();
    assert_eq!(ids, SchemaIds::from([((1, SchemaId::Id(1)), 0), ((1, SchemaId::Id(2)), 2)]));
}
