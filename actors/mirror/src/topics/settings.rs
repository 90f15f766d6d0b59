//! The settings that a copy gets. Pure.

use odeon_model::config::{ConfigMap, find_topic, review_setting, validate};
use odeon_model::mirror::{self, CLEANUP_SETTINGS};

use super::plan::Side;
use crate::positions::requests::Changes;

/// The starts of the settings that describe a cluster, not a topic's records: they are neither copied nor removed.
const LOCAL: [&str; 7] = [
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "min.insync.replicas",
    "odeon.",
    "remote.",
    "unclean.leader.",
];
/// The settings that a copy always has itself, so that no change of the target's defaults deletes its records.
const PINNED: [&str; 3] = CLEANUP_SETTINGS;
/// The other settings whose effective values are copied, where the target's default differs.
pub(super) const INHERITED: [&str; 11] = [
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "segment.bytes",
    "segment.ms",
];

/// The settings that a copy should have itself.
#[derive(Debug, Default)]
pub(super) struct Desired {
    pub(super) settings: ConfigMap,
    /// The source's settings that it lacks or does not honour, each with the reason.
    pub(super) ignored: Vec<String>,
}

impl Desired {
    pub(super) fn new(source: &Side, copy: Option<&Side>, overrides: &ConfigMap) -> Self {
        let mut desired = Self::default();
        for (key, value) in &source.effective {
            let is_inherited = INHERITED.contains(&key.as_str()) && !is_default(copy, key, value);
            let is_wanted =
                source.own.contains_key(key) || PINNED.contains(&key.as_str()) || is_inherited;
            if is_wanted && !is_local(key) && !overrides.contains_key(key) {
                desired.add(key, value);
            }
        }
        for key in
            ["min.insync.replicas", "odeon.acks.durability", "unclean.leader.election.enable"]
        {
            let local = copy.and_then(|copy| copy.effective.get(key));
            if let Some((value, local)) = source.own.get(key).zip(local)
                && !is_same(key, value, local)
            {
                desired.ignored.push(format!("{key}={value} (the copy has {local})"));
            }
        }
        desired.settings.extend(overrides.clone());
        if source.is_compacted() {
            // Tiering and compaction exclude each other.
            desired.settings.remove("remote.storage.enable");
        }
        desired
    }

    fn add(&mut self, key: &str, value: &str) {
        let Some(definition) = find_topic(key) else {
            self.ignored.push(format!("{key}={value} (Odeon has no such setting)"));
            return;
        };
        if let Err(error) = validate(definition, value) {
            self.ignored.push(format!("{key}={value} ({error})"));
            return;
        }
        if review_setting(definition, value).is_some() {
            self.ignored.push(format!("{key}={value} (it has no effect in Odeon)"));
        }
        self.settings.insert(key.to_owned(), value.to_owned());
    }

    /// The changes that give a copy these settings.
    pub(super) fn changes(&self, copy: &Side) -> Changes {
        let mut changes = Vec::new();
        for (key, value) in &self.settings {
            if !copy.own.get(key).is_some_and(|current| is_same(key, current, value)) {
                changes.push((key.clone(), Some(value.clone())));
            }
        }
        let extra =
            copy.own.keys().filter(|key| !is_local(key) && !self.settings.contains_key(*key));
        changes.extend(extra.map(|key| (key.clone(), None)));
        changes
    }
}

/// Replaces `message.timestamp.difference.max.ms` with its two successors. Kafka 3.5 and earlier have only that
/// setting, and 3.6 to 3.9 apply it where a successor is unlimited.
pub(super) fn translate_timestamps(mut side: Side) -> Side {
    const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
    if let Some(difference) = side.effective.remove(DIFFERENCE) {
        side.own.remove(DIFFERENCE);
        for key in ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"] {
            if side.number(key).is_none_or(|limit| limit == i64::MAX) {
                side.effective.insert(key.to_owned(), difference.clone());
            }
        }
    }
    side
}

/// Whether a local setting is an operator's choice for the topic, rather than state that the cluster keeps in it.
pub(super) fn is_chosen_locally(key: &str) -> bool {
    let is_state =
        key.starts_with(mirror::PREFIX) || key.ends_with(".owner") || key.contains(".throttled.");
    is_local(key) && !is_state && find_topic(key).is_some()
}

pub(super) fn is_local(key: &str) -> bool {
    LOCAL.iter().any(|start| key.starts_with(start))
}

/// Whether the copy is known to have `value` without a setting of its own. Before it exists, Odeon's default stands in.
fn is_default(copy: Option<&Side>, key: &str, value: &str) -> bool {
    let default = match copy {
        Some(copy) if copy.own.contains_key(key) => None,
        Some(copy) => copy.effective.get(key).map(String::as_str),
        None => find_topic(key).and_then(|definition| definition.default_text()),
    };
    default.is_some_and(|default| is_same(key, default, value))
}

/// Compares values, not their spelling.
pub(super) fn is_same(key: &str, a: &str, b: &str) -> bool {
    let parse = |text| validate(find_topic(key)?, text).ok();
    a == b || parse(a).is_some_and(|a| Some(a) == parse(b))
}
