//! The records of `_schemas`. Keys have Confluent's exact bytes, because compaction compares bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use odeon_formats::Format;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::subject;

/// The subject whose config stores the highest id of each context, so that deleted ids are not reused.
pub(crate) const IDS_SUBJECT: &str = "__odeon_ids";
pub(crate) const IDS_FIELD: &str = "highestIds";

/// A key and a value, or a tombstone.
pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);
pub(crate) type Object = Map<String, Value>;
/// A qualified subject and a version number.
pub(crate) type VersionKey = (Arc<str>, i32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Kind {
    Schema,
    Config,
    Mode,
    Context,
    DeleteSubject,
    ClearSubject,
    Noop,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Key {
    pub(crate) keytype: Kind,
    pub(crate) subject: Option<String>,
    pub(crate) context: Option<String>,
    pub(crate) version: Option<i32>,
    /// Only Redpanda writes this. Its topic also contains writes that lost a race.
    pub(crate) seq: Option<i64>,
}

/// Encodes a key. Only that of a schema has a version.
pub(crate) fn key(kind: Kind, scope: &str, version: i32) -> Vec<u8> {
    let fields = match kind {
        Kind::Schema => format!(r#""subject":{},"version":{version},"magic":1"#, json!(scope)),
        Kind::Context => {
            format!(r#""tenant":"default","context":{},"magic":0"#, json!(scope.trim_matches(':')))
        }
        _ if scope.is_empty() => r#""magic":0"#.to_owned(),
        _ => format!(r#""subject":{},"magic":0"#, json!(scope)),
    };
    format!(r#"{{"keytype":{},{fields}}}"#, json!(kind)).into_bytes()
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    sensitive: BTreeSet<String>,
}

impl Metadata {
    fn strings(&self) -> impl Iterator<Item = &String> {
        let tags = self.tags.iter().flat_map(|(path, tags)| [path].into_iter().chain(tags));
        tags.chain(self.properties.iter().flat_map(<[_; 2]>::from)).chain(&self.sensitive)
    }
}

fn nullable<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// One version of a subject: the value of a `SCHEMA` record, and what is derived from it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Version {
    pub(crate) subject: Arc<str>,
    pub(crate) version: i32,
    pub(crate) id: i32,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) schema_type: Format,
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub(crate) references: Vec<Reference>,
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub(crate) metadata: Metadata,
    pub(crate) schema: Arc<str>,
    #[serde(default)]
    pub(crate) deleted: bool,
    /// Fields that another registry wrote.
    #[serde(flatten)]
    pub(crate) other: Object,
    #[serde(skip)]
    pub(crate) guid: u128,
    #[serde(skip)]
    pub(crate) timestamp: i64,
    /// The hash of the parsed schema's identity, once a request has needed it.
    #[serde(skip)]
    pub(crate) identity: OnceLock<[u8; 16]>,
    /// The positions from which the subject is the name of a type in the schema, once validation has needed them.
    #[serde(skip)]
    pub(crate) name_starts: OnceLock<Vec<usize>>,
}

impl Version {
    pub(crate) fn key(&self) -> VersionKey {
        (self.subject.clone(), self.version)
    }

    pub(crate) fn context(&self) -> &str {
        subject::context(&self.subject)
    }

    /// The version that one of this version's references names.
    pub(crate) fn target(&self, reference: &Reference) -> VersionKey {
        (subject::qualify(self.context(), &reference.subject).into(), reference.version)
    }

    /// Whether the two can share an id.
    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        (self.schema_type, &self.schema, &self.references, &self.metadata)
            == (other.schema_type, &other.schema, &other.references, &other.metadata)
            && self.rules() == other.rules()
    }

    pub(crate) fn rules(&self) -> Option<&Value> {
        self.other.get("ruleSet").filter(|rules| is_set(rules))
    }

    pub(crate) fn compute_guid(&mut self) {
        let mut hash = Md5::new_with_prefix(&*self.schema);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        if !is_default(&self.metadata) {
            hash.update([1]);
        }
        self.metadata.strings().for_each(|text| hash.update(text));
        self.guid = u128::from_be_bytes(hash.finalize().into());
    }

    /// An estimate of the memory that the version and its index entries take.
    pub(crate) fn bytes(&self) -> usize {
        let names = self.references.iter().flat_map(|one| [&one.name, &one.subject]);
        let strings = names.chain(self.metadata.strings()).map(|text| 128 + text.len());
        let other =
            self.other.iter().map(|(name, value)| 128 + name.len() + value.to_string().len());
        512 + self.subject.len() + self.schema.len() + strings.chain(other).sum::<usize>()
    }
}

/// Whether a field asks for anything. Clients send those that they do not use as null, false or empty.
pub(crate) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
        _ => true,
    }
}

pub(crate) fn guid_text(guid: u128) -> String {
    let hex = format!("{guid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
