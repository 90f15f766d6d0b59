//! Plans the changes of topics, and finds those that can discard records.

use odeon_client::NewTopic;
use odeon_model::config::{BrokerLayers, ConfigMap, find_topic, review_setting, validate_topic};

use super::{Change, Planner, Section, differences};
use crate::cli::apply::state::{Topic, is_managed_setting, is_managed_topic, normal};

/// Each cleanup policy, with the settings that say how much it must keep.
const GUARANTEES: [(&str, [&str; 2]); 2] = [
    ("delete", ["retention.ms", "retention.bytes"]),
    ("compact", ["min.compaction.lag.ms", "delete.retention.ms"]),
];

impl Planner<'_> {
    pub(super) fn topics(&mut self) {
        let (start, existing) = (self.plan.changes.len(), &self.observed.state.topics);
        for (name, new) in &self.desired.topics {
            let ignored = new
                .configs
                .iter()
                .filter_map(|(key, value)| review_setting(find_topic(key)?, value));
            self.plan
                .notes
                .extend(ignored.map(|setting| format!("Odeon brokers do not honour {setting}")));
            match existing.get(name) {
                _ if is_managed_topic(name) => self
                    .plan
                    .notes
                    .push(format!("topic {name} is skipped, because Odeon manages it")),
                Some(old) if old.is_mirrored() => {
                    self.plan
                        .notes
                        .push(format!("topic {name} is skipped, because a mirror manages it"));
                }
                Some(old) => {
                    let configured = self.configure(name, old, new);
                    self.resize(name, &configured, new);
                }
                None => self.plan.changes.push(Change::CreateTopic(NewTopic {
                    partitions: new.partitions,
                    replication_factor: new.factor,
                    configs: new.configs.clone().into_iter().collect(),
                    ..NewTopic::named(name)
                })),
            }
        }
        // Neighbours of one kind are sent together.
        self.plan.changes[start..].sort_by_key(|change| match change {
            Change::CreateTopic(_) => 0,
            Change::Configure { .. } => 1,
            Change::AddPartitions { .. } => 2,
            _ => 3,
        });
    }

    /// Returns the topic with its new settings. A removed setting has no value there, because brokers do not reliably
    /// report the one that it will inherit.
    fn configure(&mut self, name: &str, old: &Topic, new: &Topic) -> Topic {
        let mut edits = differences(&old.configs, &new.configs);
        edits.retain(|key, (_, to)| {
            to.is_some()
                || !is_managed_setting(key)
                    && find_topic(key).is_some()
                    && self.prunes(Section::Topics, "topic setting")
        });
        let mut after = old.clone();
        for (key, (from, to)) in &mut edits {
            if let Some(inherited) = after.inherited.remove(key) {
                from.get_or_insert(format!("{inherited} (default)"));
            }
            after.configs.remove(key);
            after.configs.extend(to.clone().map(|value| (key.clone(), value)));
        }
        if !edits.is_empty() {
            self.plan
                .problems
                .extend(conflict(old, &after).map(|problem| format!("topic {name}: {problem}")));
            self.plan.changes.push(Change::Configure {
                topic: name.to_owned(),
                edits,
                loss: loss(old, &after),
            });
        }
        after
    }

    fn resize(&mut self, name: &str, old: &Topic, new: &Topic) {
        if old.has_pending_factor {
            self.plan
                .notes
                .push(format!("topic {name} has not reached its replication factor yet"));
        }
        match old.partitions.zip(new.partitions) {
            Some((from, to)) if to > from => {
                self.plan.changes.push(Change::AddPartitions { topic: name.to_owned(), from, to })
            }
            Some((from, to)) if to < from => {
                self.plan.problems.push(format!(
                    "topic {name} has {from} partitions, which cannot be reduced to {to}"
                ));
            }
            _ => {}
        }
        if let Some((from, to)) =
            old.factor.zip(new.factor).filter(|(from, to)| from != to || old.has_mixed_factors)
        {
            let minimum =
                old.value("min.insync.replicas").and_then(|text| text.parse::<i16>().ok());
            if to < from && minimum.is_some_and(|minimum| to < minimum) {
                self.plan.problems.push(format!(
                    "topic {name}: the replication factor {to} is below min.insync.replicas"
                ));
            }
            self.plan.changes.push(Change::SetFactor { topic: name.to_owned(), from, to });
        }
    }
}

/// Why a broker would reject the settings together, even if it has tiered storage.
fn conflict(old: &Topic, new: &Topic) -> Option<String> {
    let mut values: ConfigMap =
        new.inherited.clone().into_iter().chain(new.configs.clone()).collect();
    values.retain(|key, value| normal(key, value).is_ok());
    let broker = [("remote.log.storage.system.enable", "true"), ("log.retention.ms", "-1")];
    let broker = ConfigMap::from(broker.map(|(key, value)| (key.to_owned(), value.to_owned())));
    validate_topic(&old.configs, &values, BrokerLayers::of_statics(&broker))
        .err()
        .map(|error| error.message)
}

/// How the new settings can discard records that the old ones keep. An unknown value counts as the worst one.
fn loss(old: &Topic, new: &Topic) -> Option<String> {
    let changes = |key: &str| old.value(key) != new.value(key);
    let reason = |key: &str, effect: &str| match new.value(key) {
        Some(_) => format!("the new {key} can {effect}"),
        None => format!("the default of {key} may {effect}"),
    };
    let mut reasons = Vec::new();
    for (policy, keys) in GUARANTEES {
        if new.value("cleanup.policy").is_some_and(|list| !list.contains(policy)) {
            continue;
        }
        if changes("cleanup.policy")
            && !old.value("cleanup.policy").is_some_and(|list| list.contains(policy))
        {
            reasons.push(reason("cleanup.policy", &format!("{policy} existing records")));
        }
        for key in keys.into_iter().filter(|key| changes(key)) {
            // A negative value means no limit.
            let limit = |topic: &Topic| {
                Some(u64::try_from(topic.value(key)?.parse::<i64>().ok()?).unwrap_or(u64::MAX))
            };
            if limit(new).unwrap_or(0) < limit(old).unwrap_or(u64::MAX) {
                reasons.push(reason(key, "discard records sooner"));
            }
        }
    }
    for (key, safe, effect) in [
        ("remote.storage.enable", "true", "delete the records in tiered storage"),
        ("unclean.leader.election.enable", "false", "elect a leader that lacks records"),
    ] {
        if changes(key) && old.value(key) == Some(safe) {
            reasons.push(reason(key, effect));
        }
    }
    (!reasons.is_empty()).then(|| reasons.join("; "))
}
