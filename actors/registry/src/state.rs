//! The replay of `_schemas`. Cloning a state takes constant time.
//!
//! Replay checks no rules and parses no schemas, because compaction removes the steps that led to a record.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use odeon_formats::{Error, Import, MAX_DEPTH, Schema};
use serde_json::Value;

use crate::record::{self, IDS_FIELD, IDS_SUBJECT, Key, Kind, Object, Version, VersionKey};
use crate::subject;

pub(crate) const MAX_REFERENCES: usize = 1_000;
const MAX_IMPORT_BYTES: usize = 4 << 20;
/// The estimated memory of a setting or a remembered key, without its text.
const ENTRY_BYTES: usize = 1_024;

/// Versions by a value that several can share.
type Index<T> = OrdMap<(T, VersionKey), Arc<Version>>;
/// Referenced versions with the names of their references, each after its own references.
pub(crate) type Imports<'a> = Vec<(&'a str, &'a Version)>;

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) versions: OrdMap<VersionKey, Arc<Version>>,
    by_id: Index<i32>,
    by_guid: Index<u128>,
    by_reference: Index<VersionKey>,
    /// Configs, modes and contexts, by scope.
    settings: OrdMap<(Kind, String), Arc<Object>>,
    /// The highest id that each context has ever had.
    pub(crate) highest_ids: OrdMap<String, i32>,
    /// Our spelling of a key, and another one that the topic has.
    spellings: OrdSet<(Vec<u8>, Vec<u8>)>,
    /// Versions that `CLEAR_SUBJECT` dropped, and whose records have no tombstone.
    pub(crate) cleared: OrdSet<VersionKey>,
    /// The keys of the records that could not be read, with the reasons.
    pub(crate) unreadable: OrdMap<Vec<u8>, String>,
    pub(crate) unknown_records: usize,
    text_bytes: usize,
}

fn find<T: Ord + Clone>(index: &Index<T>, value: T) -> impl Iterator<Item = &Version> {
    let from = index.range((value.clone(), (Arc::<str>::default(), i32::MIN))..);
    from.take_while(move |(key, _)| key.0 == value).map(|(_, version)| &**version)
}

pub(crate) fn keys_of(subject: &str) -> std::ops::RangeInclusive<VersionKey> {
    (subject.into(), i32::MIN)..=(subject.into(), i32::MAX)
}

impl State {
    /// Applies a record. An unreadable one is remembered until another record has its key.
    pub(crate) fn apply(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) {
        if let Some(reason) = self.unreadable.remove(key) {
            self.text_bytes -= key.len() + reason.len();
        }
        if let (Err(error), Some(_)) = (self.try_apply(key, value, timestamp), value) {
            let reason = format!("{:.200}", error.to_string());
            self.text_bytes += key.len() + reason.len();
            self.unreadable.insert(key.to_vec(), reason);
        }
    }

    fn try_apply(
        &mut self,
        raw: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let key: Key = serde_json::from_slice(raw)?;
        if key.seq.is_some() {
            return Err("Redpanda wrote it; import its schemas through the REST API instead".into());
        }
        let scope = match (key.keytype, key.context) {
            (Kind::Context, Some(context)) => subject::prefix(&context),
            _ => key.subject.unwrap_or_default(),
        };
        let number = key.version.unwrap_or_default();
        match (key.keytype, value) {
            (Kind::Schema, Some(value)) => {
                let mut version: Version = serde_json::from_slice(value)?;
                if (&*version.subject, version.version) != (&*scope, number) {
                    return Err("its key and its value name different versions".into());
                }
                version.timestamp = timestamp;
                version.compute_guid();
                self.insert(version);
            }
            (Kind::Schema, None) => self.remove(&(scope.as_str().into(), number)),
            (Kind::Config | Kind::Mode | Kind::Context, _) => {
                self.set(key.keytype, &scope, value)?
            }
            (Kind::DeleteSubject, Some(value)) => {
                let last = serde_json::from_slice::<Value>(value)?["version"]
                    .as_i64()
                    .ok_or("it has no version")?;
                for version in
                    self.clone().live(&scope).filter(|one| i64::from(one.version) <= last)
                {
                    self.insert(Version { deleted: true, ..version.clone() });
                }
            }
            (Kind::ClearSubject, Some(_)) => {
                for version in self.clone().in_scope(&scope).filter(|one| one.deleted) {
                    self.remove(&version.key());
                    self.cleared.insert(version.key());
                }
            }
            (Kind::Unknown, _) => {
                self.unknown_records += 1;
                return Ok(());
            }
            _ => return Ok(()),
        }
        let ours = record::key(key.keytype, &scope, number);
        if ours != raw && self.spellings.insert((ours, raw.to_vec())).is_none() {
            self.text_bytes += 2 * raw.len();
        }
        Ok(())
    }

    fn set(&mut self, kind: Kind, scope: &str, value: Option<&[u8]>) -> serde_json::Result<()> {
        let bytes = |fields: &Object| scope.len() + Value::from(fields.clone()).to_string().len();
        let key = (kind, scope.to_owned());
        let old = match value.map(serde_json::from_slice::<Object>).transpose()? {
            None => self.settings.remove(&key),
            Some(mut fields) => {
                if let Some(ids) = fields.remove(IDS_FIELD).filter(|_| scope == IDS_SUBJECT) {
                    let ids: std::collections::BTreeMap<String, i32> = serde_json::from_value(ids)?;
                    ids.iter().for_each(|(context, id)| self.raise_id(context, *id));
                }
                fields.retain(|name, value| {
                    !value.is_null() && !["subject", "ts", "offset"].contains(&&**name)
                });
                self.text_bytes += bytes(&fields);
                self.settings.insert(key, Arc::new(fields))
            }
        };
        self.text_bytes -= old.as_deref().map_or(0, bytes);
        Ok(())
    }

    pub(crate) fn raise_id(&mut self, context: &str, id: i32) {
        if self.highest_ids.get(context) < Some(&id) {
            self.highest_ids.insert(context.to_owned(), id);
        }
    }

    pub(crate) fn insert(&mut self, version: Version) {
        let (key, version) = (version.key(), Arc::new(version));
        let old = self.versions.insert(key.clone(), version.clone());
        self.remove_from_indexes(&key, old);
        self.raise_id(version.context(), version.id);
        self.text_bytes += version.bytes();
        self.by_id.insert((version.id, key.clone()), version.clone());
        self.by_guid.insert((version.guid, key.clone()), version.clone());
        for reference in &version.references {
            self.by_reference.insert((version.target(reference), key.clone()), version.clone());
        }
    }

    pub(crate) fn remove(&mut self, key: &VersionKey) {
        let old = self.versions.remove(key);
        self.remove_from_indexes(key, old);
    }

    fn remove_from_indexes(&mut self, key: &VersionKey, old: Option<Arc<Version>>) {
        self.cleared.remove(key);
        let Some(version) = old else {
            return;
        };
        self.text_bytes -= version.bytes();
        self.by_id.remove(&(version.id, key.clone()));
        self.by_guid.remove(&(version.guid, key.clone()));
        for reference in &version.references {
            self.by_reference.remove(&(version.target(reference), key.clone()));
        }
    }

    /// An estimate of the state's memory.
    pub(crate) fn bytes(&self) -> usize {
        let entries = self.settings.len()
            + self.unreadable.len()
            + self.cleared.len()
            + self.highest_ids.len();
        self.text_bytes + ENTRY_BYTES * entries
    }

    /// Fails if a record is unreadable, in which case any id may be in use.
    pub(crate) fn check_readable(&self) -> Result<(), String> {
        self.unreadable.get_min().map_or(Ok(()), |(key, reason)| {
            let key = String::from_utf8_lossy(key);
            Err(format!("the record of _schemas with the key {key:.300} is unreadable: {reason}"))
        })
    }

    /// A subject's versions in order, including the soft-deleted ones.
    pub(crate) fn all<'a>(
        &'a self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.versions.range(keys_of(subject)).map(|(_, version)| &**version)
    }

    pub(crate) fn live<'a>(
        &'a self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.all(subject).filter(|version| !version.deleted)
    }

    /// The versions of the subjects whose qualified names start with `prefix`.
    pub(crate) fn with_prefix<'a>(
        &'a self,
        prefix: &str,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let prefix = Arc::<str>::from(prefix);
        let from = self.versions.range((prefix.clone(), i32::MIN)..).map(|(_, version)| &**version);
        from.take_while(move |version| version.subject.starts_with(&*prefix))
    }

    /// The versions of a subject, of a context, or of all contexts.
    pub(crate) fn in_scope<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        let is_global = scope == subject::GLOBAL;
        let candidates = self.with_prefix(if is_global { "" } else { scope });
        candidates.filter(move |one| is_global || *one.subject == *scope || one.context() == scope)
    }

    pub(crate) fn with_id<'a>(
        &'a self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = &'a Version> {
        find(&self.by_id, id).filter(move |version| version.context() == context)
    }

    pub(crate) fn with_guid(&self, guid: u128) -> impl Iterator<Item = &Version> {
        find(&self.by_guid, guid)
    }

    pub(crate) fn referrers(&self, key: VersionKey) -> impl Iterator<Item = &Version> {
        find(&self.by_reference, key)
    }

    pub(crate) fn setting(&self, kind: Kind, scope: &str) -> Option<&Object> {
        self.settings.get(&(kind, scope.to_owned())).map(Arc::as_ref)
    }

    /// The spellings of a key that the topic may have, ours last.
    pub(crate) fn spellings(&self, ours: Vec<u8>) -> Vec<Vec<u8>> {
        let others =
            self.spellings.range((ours.clone(), Vec::new())..).take_while(|pair| pair.0 == ours);
        others.map(|pair| pair.1.clone()).chain([ours.clone()]).collect()
    }

    /// The direct and indirect references of a version.
    pub(crate) fn imports<'a>(&'a self, version: &'a Version) -> Result<Imports<'a>, Error> {
        let mut imports = Vec::new();
        self.add_imports(version, 0, &mut BTreeSet::new(), &mut imports)?;
        if imports.iter().map(|(_, one)| one.schema.len()).sum::<usize>() > MAX_IMPORT_BYTES {
            return Err(Error::new(format!("its references exceed {MAX_IMPORT_BYTES} bytes")));
        }
        Ok(imports)
    }

    /// Where references with one name lead to different versions, the first one counts.
    fn add_imports<'a>(
        &'a self,
        version: &'a Version,
        depth: usize,
        seen: &mut BTreeSet<&'a str>,
        imports: &mut Imports<'a>,
    ) -> Result<(), Error> {
        if depth > MAX_DEPTH || seen.len() > MAX_REFERENCES {
            return Err(Error::new(format!(
                "it exceeds {MAX_REFERENCES} references or {MAX_DEPTH} levels of them"
            )));
        }
        for reference in &version.references {
            if seen.insert(&reference.name) {
                let key = version.target(reference);
                let missing = || {
                    Error::new(format!("it refers to the missing version {} of '{}'", key.1, key.0))
                };
                let target = self.versions.get(&key).ok_or_else(missing)?;
                self.add_imports(target, depth + 1, seen, imports)?;
                imports.push((&reference.name, target));
            }
        }
        Ok(())
    }
}

pub(crate) fn parse(
    version: &Version,
    imports: &Imports<'_>,
    strict: bool,
) -> Result<Schema, Error> {
    let imports: Vec<_> =
        imports.iter().map(|(name, one)| Import { name, text: &one.schema }).collect();
    Schema::parse(version.schema_type, &version.schema, &imports, strict)
}
