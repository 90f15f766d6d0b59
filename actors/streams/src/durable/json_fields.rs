//! Finds the fields of a command or of a call's argument that this release would drop, unless they are marked.
//!
//! A service's argument need not implement `Serialize`, and a [`trace`] does not see into serde's buffers. So a field
//! in doubt is *probed*: it is unread if the JSON decodes the same with values in its place that no type accepts.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::json_trace::{field_path, trace};
use super::unknown_defaults::from_json;
use super::unknown_fields::has_same_bytes;
use crate::BoxError;

/// An object that even `serde_json::Value` rejects, but not the buffer of a tagged enum or a flattened field.
const OBJECT: &[u8] = br#"{"$serde_json::private::RawValue":0}"#;
/// Invalid UTF-8, which decodes only where it is skipped.
const INVALID: &[u8] = b"\"\xff\"";
/// After probes have decoded this much, only the first of the objects with the same path, tags and fields is probed.
const THOROUGH_BYTES: usize = 256 << 10;
/// The most that the probes of one value decode.
const MAX_BYTES: usize = 256 << 20;
/// An object with more fields may be a map, whose keys need no probes.
const MAP_FIELDS: usize = 16;
/// The limit of `serde_json`. Only a raw value is deeper.
const MAX_DEPTH: usize = 128;

/// Decodes JSON. Returns a number that changes if another variant fits, such as the length of the value's encoding.
type Decode<'a> = &'a dyn Fn(&[u8]) -> Result<usize, BoxError>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Finding {
    #[error("this host does not know the field {0:?}")]
    Skipped(String),
    /// A buffer has dropped it.
    #[error("this host does not read the field {0:?}")]
    Unread(String),
    #[error(
        "it has too many different fields to check that this host knows them; pass free-form data as a string"
    )]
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
    /// The addresses of the values that this release may drop.
    defaults: BTreeSet<usize>,
    /// What `decode` returns for `json`.
    length: usize,
    decoded_bytes: usize,
    /// The paths, tags and field names of the objects that were probed.
    shapes: BTreeSet<(String, String, Vec<String>)>,
    /// The paths of the fields that select the variant of an enum.
    tags: BTreeSet<String>,
    findings: BTreeSet<Finding>,
}

impl Probes<'_> {
    /// Decodes the JSON with `text` in place of `part`, which is a slice of it.
    fn decode_with(&mut self, part: &str, text: &[u8]) -> Result<usize, BoxError> {
        self.decoded_bytes += self.json.len();
        if self.decoded_bytes > MAX_BYTES {
            self.findings.insert(Finding::TooLarge);
            return Err(Finding::TooLarge.into());
        }
        let start = part.as_ptr().addr() - self.json.as_ptr().addr();
        (self.decode)(&[&self.json[..start], text, &self.json[start + part.len()..]].concat())
    }

    fn probe(&mut self, value: &str, path: &str) -> Option<Finding> {
        let decoded = self.decode_with(value, OBJECT);
        if decoded
            .as_ref()
            .is_err_and(|error| error.to_string().contains("expected variant identifier"))
        {
            self.tags.insert(path.to_owned());
        }
        let length = decoded.ok()?;
        if self.decode_with(value, INVALID).is_ok() {
            return Some(Finding::Skipped(path.to_owned()));
        }
        let is_unread = length == self.length && self.decode_with(value, b"true").ok()? == length;
        is_unread.then(|| Finding::Unread(path.to_owned()))
    }

    /// Whether the type of an object reads or rejects a field with any name.
    fn is_map(&mut self, object: &str) -> bool {
        [OBJECT, b"true"].into_iter().any(|value| {
            let start = [br#"{"\u0000":"#, value, b","].concat();
            self.decode_with(&object[..1], &start).is_err()
        })
    }

    /// `kept` is what this release encodes for the value. Its fields are not in doubt. `tags` has the variants
    /// of the enums around it.
    fn visit(
        &mut self,
        value: &str,
        kept: &Value,
        (path, tags): (&str, &str),
        depth: usize,
    ) -> Result<(), BoxError> {
        if depth < MAX_DEPTH && value.starts_with('[') {
            for (index, item) in
                serde_json::from_str::<Vec<&RawValue>>(value)?.into_iter().enumerate()
            {
                self.visit(item.get(), &kept[index], (path, tags), depth + 1)?;
            }
        } else if depth < MAX_DEPTH && value.starts_with('{') {
            let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(value)?;
            fields.retain(|_, field| !self.defaults.contains(&field.get().as_ptr().addr()));
            let in_doubt =
                Vec::from_iter(fields.keys().filter(|name| kept.get(name).is_none()).cloned());
            let own_tags =
                fields.iter().filter(|(name, _)| self.tags.contains(&field_path(path, name)));
            let tags =
                own_tags.fold(tags.to_owned(), |tags, (_, tag)| field_path(&tags, tag.get()));
            let is_due = self.shapes.insert((path.to_owned(), tags.clone(), in_doubt))
                || self.decoded_bytes < THOROUGH_BYTES;
            let is_map = fields.len() > MAP_FIELDS && (!is_due || self.is_map(value));
            for (name, field) in &fields {
                let path = field_path(path, if is_map { "*" } else { name });
                let needs_probe = is_due && !is_map && kept.get(name).is_none();
                match needs_probe.then(|| self.probe(field.get(), &path)).flatten() {
                    Some(finding) => _ = self.findings.insert(finding),
                    None => self.visit(field.get(), &kept[name], (&path, &tags), depth + 1)?,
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
        defaults: super::marks::in_json(json),
        length: decode(json)?,
        decoded_bytes: 0,
        shapes: BTreeSet::new(),
        tags: BTreeSet::new(),
        findings: BTreeSet::new(),
    };
    probes.visit(str::from_utf8(json)?.trim(), kept, ("", ""), 0)?;
    Ok(probes.findings)
}

/// Fails if `json` has a field that this release drops. `kept` is the result of decoding and encoding it.
pub(super) fn check_kept(json: &[u8], kept: &[u8], decode: Decode<'_>) -> Result<(), BoxError> {
    if has_same_bytes(json.trim_ascii_end(), kept) {
        return Ok(());
    }
    let kept = serde_json::from_slice(kept).unwrap_or(Value::Null);
    find(json, &kept, decode)?.pop_first().map_or(Ok(()), |finding| Err(finding.into()))
}

/// Decodes a command, unless that would drop a field.
pub(crate) fn decode_whole<C: Serialize + DeserializeOwned>(json: &[u8]) -> Result<C, BoxError> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    // If a command does not encode, all its fields are in doubt.
    let encode = |command: &C| serde_json::to_vec(command).unwrap_or_default();
    let (command, json) = from_json(json)?;
    check_kept(&json, &encode(&command), &|json| Ok(encode(&serde_json::from_slice(json)?).len()))?;
    Ok(command)
}

/// Whether a command has marks, and a field that this release drops.
pub(super) fn drops_default<C: Serialize + DeserializeOwned>(marked: &[u8]) -> bool {
    let (json, flags) = super::marks::split_json(marked);
    !flags.is_empty() && decode_whole::<C>(json).is_err()
}

/// The findings of the release that requested a call, as checksums.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Unread(BTreeSet<u32>);

/// The type of a call's argument.
pub(crate) struct ArgumentType(fn(&str) -> Result<BTreeSet<Finding>, BoxError>);

impl ArgumentType {
    pub(crate) fn of<In: DeserializeOwned>() -> Self {
        Self(|json| {
            let (_, json) = from_json::<In>(json.as_bytes())?;
            let whole = trace::<In>(str::from_utf8(&json)?);
            let mut findings = BTreeSet::from_iter(whole.skipped.into_iter().map(Finding::Skipped));
            if whole.is_incomplete {
                findings.extend(find(&json, &Value::Null, &|json| {
                    serde_json::from_slice::<In>(json)?;
                    Ok(trace::<In>(&String::from_utf8_lossy(json)).hidden_errors)
                })?);
            }
            Ok(findings)
        })
    }

    /// Reads back an argument that this release has encoded.
    pub(crate) fn unread(&self, json: &str) -> Result<Unread, BoxError> {
        let findings = self.0(json)?;
        if findings.contains(&Finding::TooLarge) {
            return Err(Finding::TooLarge.into());
        }
        Ok(Unread(findings.iter().map(Finding::checksum).collect()))
    }

    /// Fails if this release reads less of an argument than its author did. A call of 0.1.2 has no `author`, so only
    /// certain findings count.
    pub(crate) fn check(&self, json: &str, author: Option<&Unread>) -> Result<(), BoxError> {
        let is_loss = |finding: &Finding| match author {
            Some(Unread(checksums)) => !checksums.contains(&finding.checksum()),
            None => matches!(finding, Finding::Skipped(_)),
        };
        let loss = self.0(json)?.into_iter().find(is_loss);
        loss.map_or(Ok(()), |finding| Err(finding.into()))
    }
}
