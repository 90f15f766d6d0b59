//! The record `__odeon_ids`, which keeps an id from being given out twice. Pure.
//!
//! After an event that may have made the registry forget ids, it skips a range of them. The record names the event, so
//! each causes one skip. The range's length is random, because the same backup can be recovered more than once.

use imbl::OrdMap;
use serde_json::{Value, json};

use crate::record::{self, IDS_FIELD, IDS_SUBJECT, Kind, Object, Record};
use crate::state::State;

/// The entry of `highest_ids` for the contexts that may have been forgotten as a whole. No context has this name.
const ANY_CONTEXT: &str = ":*:";
const EVENTS_FIELD: &str = "skippedAfter";
/// How many events the record remembers.
const MAX_EVENTS: usize = 100;
/// More ids than a copy of the registry can lack.
pub(crate) const MIN_GAP: i32 = 1_000_000;
/// A gap is longer by less than this. At least 238 gaps fit into the ids, and 429 on average.
const GAP_SPREAD: u64 = 8_000_000;

/// The highest id of each context.
pub(crate) type HighestIds = OrdMap<String, i32>;

/// Returns the id after which a context's new ids begin.
pub(crate) fn highest(ids: &HighestIds, context: &str) -> i32 {
    let of = |context| ids.get(context).copied().unwrap_or(0);
    of(context).max(of(ANY_CONTEXT))
}

/// Returns whether no context has a higher id in `other` than in `ids`.
pub(crate) fn reach(ids: &HighestIds, other: &HighestIds) -> bool {
    other.iter().all(|(context, id)| highest(ids, context) >= *id)
}

fn events(state: &State) -> &[Value] {
    let fields = state.setting(Kind::Config, IDS_SUBJECT);
    let events = fields.and_then(|fields| fields.get(EVENTS_FIELD)?.as_array());
    events.map_or(&[], Vec::as_slice)
}

/// Other registries load the record only if it has a compatibility level.
fn encode(ids: &HighestIds, events: &[Value]) -> Record {
    let ids: Object = ids.iter().map(|(context, id)| (context.clone(), json!(id))).collect();
    let mut value = json!({"compatibilityLevel": "NONE", IDS_FIELD: ids, "subject": IDS_SUBJECT});
    if !events.is_empty() {
        value[EVENTS_FIELD] = events.into();
    }
    let key = record::key(Kind::Config, IDS_SUBJECT, 0);
    (key, Some(value.to_string().into_bytes()))
}

/// Returns the record that preserves the highest ids when their versions are removed.
pub(crate) fn preserve(state: &State) -> Record {
    encode(&state.highest_ids, events(state))
}

/// Why and how far to skip.
#[derive(Debug, Clone, Default)]
pub(crate) struct Skip {
    /// The events after which the registry may lack ids, including those for which it has skipped.
    pub(crate) events: Vec<String>,
    pub(crate) random: u64,
}

impl Skip {
    fn new_events(&self, state: &State) -> impl Iterator<Item = Value> {
        let all = self.events.iter().map(|event| json!(event));
        all.filter(|event| !events(state).contains(event))
    }

    /// Returns the record that skips ids, unless the registry has done so after each of the events.
    pub(crate) fn pending(&self, state: &State) -> Option<Record> {
        self.new_events(state).next()?;
        Some(self.beyond(state, &HighestIds::new()))
    }

    /// Returns the record that leaves a gap after the ids of `state` and of another registry, which may still run.
    pub(crate) fn beyond(&self, state: &State, other: &HighestIds) -> Record {
        let gap = MIN_GAP + (self.random % GAP_SPREAD) as i32;
        let known = state.highest_ids.keys().chain(other.keys());
        // Release 0.1.1 does not read `ANY_CONTEXT`, so the default context has an entry of its own.
        let contexts = known.map(String::as_str).chain(["", ANY_CONTEXT]);
        let ids = contexts.map(|context| {
            let last = highest(&state.highest_ids, context).max(highest(other, context));
            (context.to_owned(), last.saturating_add(gap))
        });
        let mut all = events(state).to_vec();
        all.extend(self.new_events(state));
        encode(&ids.collect(), &all[all.len().saturating_sub(MAX_EVENTS)..])
    }
}
