//! Metrics of the groups that this node coordinates.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use odeon_actors::lag::{GroupLag, Lags};

use super::Exposition;

/// A group's further topics share one series.
const TOPICS_PER_GROUP: usize = 20;
/// The label of that series. No topic can have this name.
const OTHER_TOPICS: &str = "(other)";
/// A group id may have 32 KiB, and would be repeated in every series of the group.
const LABEL_BYTES: usize = 255;
const STATES: [&str; 7] = [
    "Assigning",
    "CompletingRebalance",
    "Empty",
    "PreparingRebalance",
    "Reconciling",
    "NotReady",
    "Stable",
];

/// Returns how many groups were omitted.
pub(super) fn write(out: &mut Exposition, lags: Lags, limit: usize) -> usize {
    let mut groups = lags.groups;
    let mut states = BTreeMap::from(STATES.map(|state| (state, 0.0)));
    for group in &groups {
        *states.entry(group.state).or_default() += 1.0;
    }
    out.gauges(
        "odeon_groups",
        "Groups that this node coordinates, by Kafka's name of their state.",
        ["state"],
        states.into_iter().map(|(state, count)| ([state], count)),
    );
    let omitted = groups.len().saturating_sub(limit);
    groups.sort_by_cached_key(|group| (group.members == 0, Reverse(lag(group)), group.id.clone()));
    groups.truncate(limit);
    let groups: BTreeMap<_, _> = groups.iter().map(|one| (label(&one.id), one)).collect();
    out.gauges(
        "odeon_group_members",
        "Members of a group.",
        ["group"],
        (groups.iter()).map(|(label, group)| ([&**label], group.members as f64)),
    );
    let mut rows = Vec::new();
    for (label, group) in &groups {
        let (named, others) = group.topics.split_at(group.topics.len().min(TOPICS_PER_GROUP));
        let named = named.chunks(1).map(|one| (&*one[0].topic, one));
        for (topic, topics) in named.chain((!others.is_empty()).then_some((OTHER_TOPICS, others))) {
            let lag: Option<f64> = topics.iter().map(|one| Some(one.lag? as f64)).sum();
            let committed: f64 = topics.iter().map(|one| one.committed as f64).sum();
            let uncommitted: usize = topics.iter().map(|one| one.uncommitted_partitions).sum();
            let deleted: Option<f64> =
                topics.iter().map(|one| Some(one.deleted_unread? as f64)).sum();
            rows.push(([&**label, topic], lag, deleted, committed, uncommitted));
        }
    }
    out.gauges(
        "odeon_group_lag_records",
        "High watermarks minus a group's committed offsets, summed over a topic's partitions.",
        ["group", "topic"],
        (rows.iter()).filter_map(|(labels, lag, ..)| Some((*labels, (*lag)?))),
    );
    out.gauges(
        "odeon_group_deleted_unread_records",
        "The part of a group's lag that retention or DeleteRecords has removed. It is 0 again once the group moves on.",
        ["group", "topic"],
        (rows.iter()).filter_map(|(labels, _, deleted, ..)| Some((*labels, (*deleted)?))),
    );
    out.gauges(
        "odeon_group_committed_offsets",
        "A group's committed offsets, summed over a topic's partitions. It grows while the group makes progress.",
        ["group", "topic"],
        (rows.iter()).map(|(labels, .., committed, _)| (*labels, *committed)),
    );
    out.gauges(
        "odeon_group_uncommitted_partitions",
        "A topic's partitions that a group's lag leaves out, because it has committed no offset for them.",
        ["group", "topic"],
        (rows.iter()).map(|(labels, .., uncommitted)| (*labels, *uncommitted as f64)),
    );
    out.gauge(
        "odeon_group_unknown_lag_partitions",
        "Committed offsets whose partition's high watermark was not available. Their topic has no lag series.",
        lags.unknown_partitions as f64,
    );
    out.gauge(
        "odeon_group_unavailable_coordinators",
        "Coordinators on this node whose groups are missing, because they are loading or did not respond in time.",
        lags.unavailable_coordinators as f64,
    );
    omitted
}

fn lag(group: &GroupLag) -> u64 {
    let lags = group.topics.iter().filter_map(|topic| topic.lag);
    lags.fold(0, u64::saturating_add)
}

/// A long id is truncated, and ends with a hash that keeps it apart from others.
fn label(id: &str) -> Cow<'_, str> {
    if id.len() <= LABEL_BYTES {
        return id.into();
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(id.as_bytes());
    let suffix = format!("...{:016x}", hasher.finish());
    let start = &id[..id.floor_char_boundary(LABEL_BYTES - suffix.len())];
    format!("{start}{suffix}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_group_ids_get_short_and_distinct_labels() {
        let [a, b] = ["a", "b"].map(|end| "€".repeat(10_000) + end);
        assert!(label(&a).len() <= LABEL_BYTES && label(&a).starts_with("€€€"));
        assert_ne!(label(&a), label(&b));
        assert_eq!(label("billing"), "billing");
    }
}
