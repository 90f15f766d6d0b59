//! Finds the fields of a command or of a call's argument that this release would drop.
//!
//! Serde does not report them, and a service's argument need not implement `Serialize`. So each field in doubt is
//! *probed*: it is unread if the JSON still decodes with values in its place that no single type accepts.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::unknown_fields::has_same_bytes;
use crate::BoxError;

/// An object that even `serde_json::Value` rejects, but not the buffer of a tagged enum or a flattened field.
const OBJECT: &[u8] = br#"{"$serde_json::private::RawValue":0}"#;
/// Invalid UTF-8, which decodes only where it is skipped.
const INVALID: &[u8] = b"\"\xff\"";
/// After probes have decoded this much, only the first of the objects with the same path and fields is probed.
const THOROUGH_BYTES: usize = 256 << 10;
/// The most that the probes of one value decode.
const MAX_BYTES: usize = 256 << 20;
/// An object with more fields may be a map, whose keys need no probes.
const MAP_FIELDS: usize = 16;
/// The limit of `serde_json`. Only a raw value is deeper.
const MAX_DEPTH: usize = 128;

/// Decodes JSON. Returns the length of the value's own encoding, or 0 if it has none.
type Decode<'a> = &'a dyn Fn(&[u8]) -> Result<usize, BoxError>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Finding {
    #[error("this host does not know the field {0:?}")]
    Skipped(String),
    /// A buffer has dropped it, or its type tolerates errors, as an untagged enum does.
    #[error("this host does not read the field {0:?}")]
    Unread(String),
    #[error("it has too many different fields to check that this host knows them")]
    TooLarge,
}

impl Finding {
    fn checksum(&self) -> u32 {
        match self {
            Self::Skipped(path) => crc32fast::hash(path.as_bytes()),
            Self::Unread(path) => !crc32fast::hash(path.as_bytes()),
            Self::TooLarge => 0,
        }
    }
}

struct Probes<'a> {
    json: &'a [u8],
    decode: Decode<'a>,
    /// What `decode` returns for `json`.
    length: usize,
    decoded_bytes: usize,
    /// The paths and field names of the objects that were probed.
    shapes: BTreeSet<(String, Vec<String>)>,
    findings: BTreeSet<Finding>,
}

impl Probes<'_> {
    /// Decodes the JSON with `text` in place of `part`, which is a slice of it.
    fn decode_with(&mut self, part: &str, text: &[u8]) -> Option<usize> {
        self.decoded_bytes += self.json.len();
        if self.decoded_bytes > MAX_BYTES {
            self.findings.insert(Finding::TooLarge);
            return None;
        }
        let start = part.as_ptr().addr() - self.json.as_ptr().addr();
        (self.decode)(&[&self.json[..start], text, &self.json[start + part.len()..]].concat()).ok()
    }

    fn probe(&mut self, value: &str, path: &str) -> Option<Finding> {
        let length = self.decode_with(value, OBJECT)?;
        if self.decode_with(value, INVALID).is_some() {
            return Some(Finding::Skipped(path.to_owned()));
        }
        let is_unread = length == self.length && self.decode_with(value, b"true")? == length;
        is_unread.then(|| Finding::Unread(path.to_owned()))
    }

    /// Whether the type of an object reads or rejects a field with any name.
    fn is_map(&mut self, object: &str) -> bool {
        [OBJECT, b"true"].into_iter().any(|value| {
            let start = [br#"{"\u0000":"#, value, b","].concat();
            self.decode_with(&object[..1], &start).is_none()
        })
    }

    /// `kept` is what this release encodes for the value. Its fields are not in doubt.
    fn visit(
        &mut self,
        value: &str,
        kept: &Value,
        path: &str,
        depth: usize,
    ) -> Result<(), BoxError> {
        if depth < MAX_DEPTH && value.starts_with('[') {
            for (index, item) in serde_json::from_str::<Vec<&RawValue>>(value)?
                .into_iter()
                .enumerate()
            {
                self.visit(item.get(), &kept[index], path, depth + 1)?;
            }
        } else if depth < MAX_DEPTH && value.starts_with('{') {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(value)?;
            let in_doubt = Vec::from_iter(
                fields
                    .keys()
                    .filter(|name| kept.get(name).is_none())
                    .cloned(),
            );
            let is_due = self.shapes.insert((path.to_owned(), in_doubt))
                || self.decoded_bytes < THOROUGH_BYTES;
            let is_map = fields.len() > MAP_FIELDS && (!is_due || self.is_map(value));
            for (name, field) in &fields {
                let path = format!("{path}/{}", if is_map { "*" } else { name });
                let needs_probe = is_due && !is_map && kept.get(name).is_none();
                match needs_probe
                    .then(|| self.probe(field.get(), &path))
                    .flatten()
                {
                    Some(finding) => _ = self.findings.insert(finding),
                    None => self.visit(field.get(), &kept[name], &path, depth + 1)?,
                }
            }
        }
        Ok(())
    }
}

fn find(json: &[u8], kept: &Value, decode: Decode<'_>) -> Result<BTreeSet<Finding>, BoxError> {
    let mut probes = Probes {
        json,
        decode,
        length: decode(json)?,
        decoded_bytes: 0,
        shapes: BTreeSet::new(),
        findings: BTreeSet::new(),
    };
    probes.visit(str::from_utf8(json)?.trim(), kept, "", 0)?;
    Ok(probes.findings)
}

/// Fails if `json` has a field that this release drops. `kept` is the result of decoding and encoding it.
pub(super) fn check_kept(json: &[u8], kept: &[u8], decode: Decode<'_>) -> Result<(), BoxError> {
    if has_same_bytes(json, kept) {
        return Ok(());
    }
    let kept = serde_json::from_slice(kept).unwrap_or(Value::Null);
    find(json, &kept, decode)?
        .pop_first()
        .map_or(Ok(()), |finding| Err(finding.into()))
}

/// Decodes a command, unless that would drop a field.
pub(crate) fn decode_whole<C: Serialize + DeserializeOwned>(json: &[u8]) -> Result<C, BoxError> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    // If a command does not encode, all its fields are in doubt.
    let encode = |command: &C| serde_json::to_vec(command).unwrap_or_default();
    let command = serde_json::from_slice(json)?;
    check_kept(json, &encode(&command), &|json| {
        Ok(encode(&serde_json::from_slice(json)?).len())
    })?;
    Ok(command)
}

/// The findings of the release that requested a call, as checksums, and the size of its argument's type if it had any.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Unread(Vec<u32>, usize);

/// The type of a call's argument.
pub(crate) struct ArgumentType {
    decode: fn(&[u8]) -> Result<usize, BoxError>,
    size: usize,
}

impl ArgumentType {
    pub(crate) fn of<In: DeserializeOwned>() -> Self {
        Self {
            decode: |json| Ok(serde_json::from_slice::<In>(json).map(|_| 0)?),
            size: size_of::<In>(),
        }
    }

    /// Reads back an argument that this release has encoded.
    pub(crate) fn unread(&self, json: &str) -> Result<Unread, BoxError> {
        let findings = find(json.as_bytes(), &Value::Null, &self.decode)?;
        let size = if findings.is_empty() { 0 } else { self.size };
        Ok(Unread(
            findings.iter().map(Finding::checksum).collect(),
            size,
        ))
    }

    /// Fails if this release reads less of an argument than its author did. Where probes prove nothing in either
    /// release, a smaller type counts as reading less. A call of 0.1.2 has no `author`, so only certain findings count.
    pub(crate) fn check(&self, json: &str, author: Option<&Unread>) -> Result<(), BoxError> {
        let is_loss = |finding: &Finding| {
            let is_certain = matches!(finding, Finding::Skipped(_));
            author.map_or(is_certain, |Unread(checksums, size)| {
                !checksums.contains(&finding.checksum()) || !is_certain && self.size < *size
            })
        };
        let findings = find(json.as_bytes(), &Value::Null, &self.decode)?;
        findings
            .into_iter()
            .find(is_loss)
            .map_or(Ok(()), |finding| Err(finding.into()))
    }
}
