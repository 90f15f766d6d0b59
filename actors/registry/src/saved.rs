//! The copy of a registry's schemas in tiered storage, and its import into another registry. Pure.
//!
//! A copy is JSON, and its name is the MD5 of its bytes. Two clones of a cluster therefore never overwrite each other's
//! copies. Configs and modes are left out, because they are not needed to decode records.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::ids::{self, MIN_GAP, Skip};
use crate::record::{self, Kind, Record, Version, VersionKey};
use crate::routes::{MAX_BATCH_BYTES, MAX_CONTEXTS};
use crate::state::State;

const FORMAT: u32 = 1;
/// How many ids a message names.
const NAMED: usize = 5;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored<V> {
    format: u32,
    highest_ids: BTreeMap<String, i32>,
    versions: Vec<V>,
}

pub(crate) fn md5(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}

/// Returns the name of the copy with these bytes.
pub(crate) fn name(bytes: &[u8]) -> String {
    format!("{}.json", md5(bytes))
}

pub(crate) fn encode(state: &State) -> Vec<u8> {
    let stored = Stored {
        format: FORMAT,
        highest_ids: state.highest_ids.clone().into_iter().collect(),
        versions: state.versions.values().map(|one| &**one).collect(),
    };
    serde_json::to_vec(&stored).expect("all keys are strings")
}

pub(crate) fn decode(expected_name: &str, bytes: &[u8]) -> Result<State, String> {
    #[derive(Deserialize)]
    struct Header {
        format: u32,
    }

    if name(bytes) != expected_name {
        return Err("its checksum does not match".to_owned());
    }
    let Header { format } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if format != FORMAT {
        return Err(format!(
            "it has format version {format}, but this release reads only {FORMAT}"
        ));
    }
    let stored: Stored<Version> =
        serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let mut state = State::default();
    state.highest_ids.extend(stored.highest_ids);
    for mut version in stored.versions {
        version.compute_guid();
        state.insert(version);
    }
    Ok(state)
}

/// Returns whether `new` is `old` or a later state of it without permanent deletes, so that `old` is redundant.
pub(crate) fn covers(new: &State, old: &State) -> bool {
    let has = |old: &Version| {
        new.versions.get(&old.key()).is_some_and(|new| {
            new.id == old.id && new.has_content_of(old) && (new.deleted || !old.deleted)
        })
    };
    ids::reach(&new.highest_ids, &old.highest_ids) && old.versions.values().all(|one| has(one))
}

fn has_schema(state: &State, version: &Version) -> bool {
    let mut same_id = state.with_id(version.context(), version.id);
    same_id.any(|one| one.has_content_of(version))
}

/// Returns whether `state` is about to give out the same ids as `other`, as it is after a rollback or in a clone.
pub(crate) fn competes(state: &State, other: &State) -> bool {
    other.versions.values().any(|one| {
        let highest = ids::highest(&state.highest_ids, one.context());
        (highest..highest.saturating_add(MIN_GAP)).contains(&one.id) && !has_schema(state, one)
    })
}

/// Returns the versions of `saved` as `state` would store them, each after those that it refers to.
///
/// A version whose number `state` has given to another id gets a new number. It and the subject's later versions are
/// soft-deleted, so that they can be read by id without becoming the subject's latest version.
fn placed(state: &State, saved: &State) -> Vec<Version> {
    let mut numbers = BTreeMap::<VersionKey, i32>::new();
    let mut versions = Vec::new();
    // The last number of each subject whose two histories differ.
    let mut last_numbers = BTreeMap::new();
    for (key, one) in &saved.versions {
        let mut version = Version::clone(one);
        if state.versions.get(key).is_some_and(|own| own.id != one.id) {
            let last_of = |of: &State| of.all(&key.0).next_back().map_or(0, |last| last.version);
            let last =
                last_numbers.entry(&key.0).or_insert_with(|| last_of(state).max(last_of(saved)));
            let mut same_id = state.with_id(one.context(), one.id);
            let known = same_id.find(|own| own.subject == one.subject);
            *last = last.saturating_add(known.is_none().into());
            version.version = known.map_or(*last, |known| known.version);
        }
        version.deleted |= last_numbers.contains_key(&key.0);
        numbers.insert(key.clone(), version.version);
        versions.push((saved.imports(one).map_or(0, |all| all.len()), version));
    }
    versions.sort_by_key(|(imports, _)| *imports);
    let renumber = |(_, mut version): (usize, Version)| {
        for index in 0..version.references.len() {
            if let Some(number) = numbers.get(&version.target(&version.references[index])) {
                version.references[index].version = *number;
            }
        }
        version.compute_guid();
        version
    };
    versions.into_iter().map(renumber).collect()
}

/// Returns whether `state` has the version's id, but for another schema.
fn conflicts(state: &State, version: &Version) -> bool {
    let mut same_id = state.with_id(version.context(), version.id);
    same_id.next().is_some() && !has_schema(state, version)
}

fn list(items: BTreeSet<String>) -> String {
    let more = items.len().saturating_sub(NAMED);
    let named = Vec::from_iter(items.into_iter().take(NAMED)).join(", ");
    match more {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn describe<'a>(versions: impl Iterator<Item = &'a Version>) -> Option<String> {
    let describe =
        |one: &Version| format!("{} (version {} of {})", one.id, one.version, one.subject);
    let all: BTreeSet<_> = versions.map(describe).collect();
    (!all.is_empty()).then(|| list(all))
}

/// The union of the copies that may belong to a topic's records.
#[derive(Debug, Default)]
pub(crate) struct Union {
    state: State,
    /// The versions with an id to which the copies give different schemas, and those that refer to them.
    ambiguous: State,
}

/// What an import changes.
#[derive(Debug, Default)]
pub(crate) struct Import {
    /// The next batch. The import is complete when there is none.
    pub(crate) records: Vec<Record>,
    /// How many versions the registry lacks.
    pub(crate) versions: usize,
    /// How many of them are soft-deleted, because their subject has other versions here.
    pub(crate) set_aside: usize,
}

/// Why a registry cannot import.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// It uses these ids for other schemas.
    Conflict(String),
    /// It uses these ids, and the copies disagree on their schemas.
    Ambiguous(String),
    Other(String),
}

impl Union {
    pub(crate) fn of(copies: Vec<State>) -> Self {
        let (mut state, mut doubtful) = (State::default(), Vec::new());
        for copy in copies {
            let before = state.clone();
            for (context, id) in &copy.highest_ids {
                state.raise_id(context, *id);
            }
            for version in placed(&before, &copy) {
                if conflicts(&before, &version) {
                    doubtful.push(version.clone());
                }
                if !before.versions.contains_key(&version.key()) {
                    state.insert(version);
                }
            }
        }
        let mut ambiguous = State::default();
        while let Some(version) = doubtful.pop() {
            let before = state.clone();
            for one in before.with_id(version.context(), version.id) {
                state.remove(&one.key());
                doubtful.extend(before.referrers(one.key()).chain([one]).cloned());
            }
            // Only its id and its schema count, and several versions may have one number.
            let number = i32::try_from(ambiguous.versions.len()).unwrap_or(i32::MAX);
            ambiguous.insert(Version { version: number, ..version });
        }
        Self { state, ambiguous }
    }

    /// Lists the ids that are not imported, because nothing shows which of their schemas the records have.
    pub(crate) fn ambiguous_ids(&self) -> Option<String> {
        let versions = self.ambiguous.versions.values();
        let ids: BTreeSet<_> = versions.map(|one| format!("{}{}", one.context(), one.id)).collect();
        (!ids.is_empty()).then(|| list(ids))
    }

    /// Rejects a registry with an ambiguous id, because the records may have another of that id's schemas.
    fn check_ambiguous_ids(&self, state: &State) -> Result<(), Rejection> {
        let ambiguous = self.ambiguous.versions.values();
        let taken = describe(ambiguous.flat_map(|one| state.with_id(one.context(), one.id)));
        taken.map_or(Ok(()), |ids| Err(Rejection::Ambiguous(ids)))
    }

    /// Plans the import into `state`. No version of `state` changes. With `is_written_here`, the topic's records
    /// have the ids of `state`.
    pub(crate) fn import(
        &self,
        state: &State,
        is_written_here: bool,
        skip: &Skip,
        max_bytes: usize,
    ) -> Result<Import, Rejection> {
        state.check_readable().map_err(Rejection::Other)?;
        let mut new = placed(state, &self.state);
        let known = new.iter().filter(|one| conflicts(state, one));
        if let Some(ids) = describe(known.flat_map(|one| state.with_id(one.context(), one.id))) {
            return Err(Rejection::Conflict(ids));
        }
        if !is_written_here {
            self.check_ambiguous_ids(state)?;
        }
        new.retain(|one| !state.versions.contains_key(&one.key()));
        let bytes: usize = new.iter().map(Version::bytes).sum();
        if bytes > 0 && state.bytes() + bytes > max_bytes {
            let needed = state.bytes() + bytes;
            return Err(Rejection::Other(format!(
                "the registry is full; raise odeon.registry.max.bytes above {needed}"
            )));
        }
        let is_set_aside = |one: &&Version| {
            let saved = self.state.versions.get(&one.key());
            saved.is_none_or(|saved| saved.id != one.id || saved.deleted != one.deleted)
        };
        let records = if ids::reach(&state.highest_ids, &self.state.highest_ids) {
            first_batch(&new)
        } else {
            self.check_contexts(state)?;
            // The ids are reserved first, so that no registration takes one of them between two batches.
            vec![skip.beyond(state, &self.state.highest_ids)]
        };
        Ok(Import {
            records,
            versions: new.len(),
            set_aside: new.iter().filter(is_set_aside).count(),
        })
    }

    fn check_contexts(&self, state: &State) -> Result<(), Rejection> {
        let all = state.highest_ids.keys().chain(self.state.highest_ids.keys());
        let named: BTreeSet<_> = all.filter(|context| context.starts_with(":.")).collect();
        if named.len() <= MAX_CONTEXTS {
            return Ok(());
        }
        Err(Rejection::Other(format!(
            "the registry would exceed its limit of {MAX_CONTEXTS} contexts"
        )))
    }
}

fn first_batch(versions: &[Version]) -> Vec<Record> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for one in versions {
        let key = record::key(Kind::Schema, &one.subject, one.version);
        let value = json!(one).to_string().into_bytes();
        bytes += 16 + key.len() + value.len();
        if bytes > MAX_BATCH_BYTES && !records.is_empty() {
            break;
        }
        records.push((key, Some(value)));
    }
    records
}
