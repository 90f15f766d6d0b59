//! Finds what prevents a promotion, besides the differences that `status` also reports.

use std::collections::BTreeSet;

use odeon_client::{ClientError, Isolation, OffsetSpec};
use odeon_model::mirror::MirrorState;

use super::Promoter;
use super::hand_over::left_without_schemas;
use crate::comparison::{Comparison, Findings};
use crate::positions::group_copy::{GroupCopy, Owner};
use crate::positions::groups::state_change;
use crate::positions::mismatch::find;
use crate::positions::requests::{GROUP, TOPIC, concurrently, validate};
use crate::topics::outdated_settings;
use crate::{MirrorError, Offsets, SCHEMAS, problem};

pub(super) const GROWS: (&str, &str) = ("still grows at the source", "stop its producers there");

/// Adds an obstacle for each topic with a partition whose offset differs from that in `expected`.
pub(super) fn require_equal(
    findings: &mut Findings,
    expected: &Offsets,
    found: &Offsets,
    (cause, remedy): (&str, &str),
) {
    let differing = found.iter().filter(|(one, offset)| expected.get(*one) != Some(*offset));
    for topic in BTreeSet::from_iter(differing.map(|(one, _)| &one.topic)) {
        findings.require(format!("topic '{topic}' {cause}"), remedy);
    }
}

impl Comparison {
    pub(super) fn topic_names(&self) -> Vec<String> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    pub(super) fn group_ids(&self) -> Vec<String> {
        self.groups.iter().map(|copy| copy.source.id.clone()).collect()
    }

    /// Adds what has changed at the source since the `first` comparison.
    pub(super) fn check_idle(&mut self, first: &Self) {
        let mut ends = self.at_source.ends.clone();
        ends.retain(|one, _| find(&self.topics, &one.topic).is_some());
        require_equal(&mut self.findings, &first.at_source.ends, &ends, GROWS);
        if self.topic_names() != first.topic_names() || self.group_ids() != first.group_ids() {
            let cause = "topics or groups were added or removed meanwhile";
            return self.findings.require(cause.to_owned(), "run the command again");
        }
        for (now, before) in self.groups.iter().zip(&first.groups) {
            if now.source.positions != before.source.positions && !now.source.listed.has_members {
                let cause =
                    format!("group '{}' still commits offsets at the source", now.source.id);
                self.findings.require(cause, "stop its consumers there");
            }
        }
    }

    /// Only a write shows whether the target accepts records or a new position, so a dry run needs the copier's.
    fn check_copied(&mut self, first: &Self) {
        let mut ends = self.at_target.ends.clone();
        ends.retain(|one, end| {
            let wanted = first.at_source.ends.get(one);
            Some(&*end) < wanted && wanted == self.at_source.ends.get(one)
        });
        let remedy = "run the copier, or see in `odeon mirror status` what hinders it";
        require_equal(
            &mut self.findings,
            &first.at_source.ends,
            &ends,
            ("has records that are not copied yet", remedy),
        );
        for copy in &self.groups {
            if copy.changed.keys().any(|one| !copy.existing.positions().contains_key(one)) {
                let id = &copy.source.id;
                let cause = format!(
                    "group '{id}' has new positions, which may not fit into odeon.limit.groups.bytes"
                );
                self.findings.add(&format!("group:{id}"), problem(None, cause, remedy));
            }
        }
    }
}

impl Promoter<'_> {
    /// Compares the clusters, and checks that the source is not in use.
    pub(super) async fn survey(&self) -> Result<Comparison, MirrorError> {
        let mirror = self.mirror;
        let mut found = Box::pin(Comparison::read(mirror, &self.groups, self.part, true)).await?;
        for (topic, mismatch) in &found.mismatches {
            let add = if mismatch.may_pass() { Findings::add } else { Findings::block };
            add(&mut found.findings, &format!("topic:{topic}"), mismatch.problem(topic));
        }
        let (partitions, ends) = (found.partitions(), &found.at_source.ends);
        let mut stable = mirror
            .source
            .offsets(&partitions, OffsetSpec::Latest, Isolation::ReadCommitted)
            .await?;
        stable.retain(|one, offset| Some(&*offset) < ends.get(one));
        let open =
            ("has an open transaction at the source", "stop its producer, and wait until it ends");
        require_equal(&mut found.findings, ends, &stable, open);
        for outdated in outdated_settings(mirror, &found.topics).await? {
            found.findings.add_for_topic("settings", outdated);
        }
        for cause in self.wrong_names(&found) {
            found.findings.require(cause, "check --topic and --group");
            found.findings.is_blocked = true;
        }
        for copy in found.groups.iter().filter(|copy| copy.source.listed.has_members) {
            let cause = format!("group '{}' has members at the source", copy.source.id);
            found.findings.require(cause, "stop them, and wait until they have left");
        }
        Ok(found)
    }

    fn wrong_names(&self, found: &Comparison) -> Vec<String> {
        let (config, mut causes) = (&self.mirror.config, Vec::new());
        for name in &self.part.topics {
            if find(&found.copies, name).is_none() || !config.selects_topic(name) {
                causes.push(format!("topic '{name}' is not one that this mirror has copied"));
            }
        }
        let mut known = found.group_ids();
        known.extend(found.mirrored_groups.iter().map(|group| group.id.clone()));
        for id in &self.part.groups {
            if found.findings.problems.is_empty() && !known.contains(id) {
                causes.push(format!(
                    "group '{id}' has no positions in the topics that this mirror is copying"
                ));
            }
        }
        let selected = found.copies.iter().filter(|copy| {
            config.selects_topic(&copy.name)
                && found.mismatches.iter().all(|(name, _)| *name != copy.name)
        });
        if let Some(left) = left_without_schemas(&found.topics, selected) {
            causes.push(format!(
                "{SCHEMAS} must be promoted last, but topic '{}' is still a copy",
                left.name
            ));
        }
        causes
    }

    /// Sends each kind of request that a promotion sends, in a form that writes nothing.
    pub(super) async fn rehearse(&self, first: &Comparison, last: &mut Comparison) {
        last.check_copied(first);
        let trials = Vec::from_iter(last.groups.iter().map(|copy| self.rehearse_group(copy)));
        let results = concurrently(trials).await;
        last.add_group_failures(results);
        if let Err(error) = Box::pin(self.rehearse_topics(last)).await {
            let remedy =
                "check `odeon mirror status`, the target's health, and the mirror's rights";
            last.findings.require(error.to_string(), remedy);
        }
    }

    async fn rehearse_group(&self, copy: &GroupCopy) -> Result<(), ClientError> {
        if let Owner::Mirror(state) = copy.owner {
            self.confirm(copy, state).await?;
        }
        validate(&self.mirror.target.endpoint, GROUP, copy.setting_changes().as_slice()).await
    }

    async fn rehearse_topics(&self, found: &mut Comparison) -> Result<(), MirrorError> {
        let target = &self.mirror.target;
        let seal = |name: &String| (name.clone(), vec![state_change(MirrorState::Sealed)]);
        let groups = Vec::from_iter(
            found
                .groups
                .iter()
                .filter(|copy| copy.owner != Owner::Nobody)
                .map(|copy| seal(&copy.source.id)),
        );
        validate(&target.endpoint, GROUP, &groups).await?;
        let topics = Vec::from_iter(found.topics.iter().map(|topic| seal(&topic.name)));
        validate(&target.endpoint, TOPIC, &topics).await?;
        target.probe(&found.topics).await?;
        // The copies have these records already, so this only verifies them.
        let ends = found.at_target.ends.clone();
        self.copy_up_to(found, &ends).await
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::TopicPartition;

    use super::*;
    use crate::positions::mismatch::tests::copy;

    fn comparison(promoted_end: i64, other_end: i64) -> Comparison {
        let mut found = Comparison::default();
        found.topics.push(copy("a", MirrorState::Copying));
        found.at_source.ends = [("a", promoted_end), ("b", other_end)]
            .map(|(name, end)| (TopicPartition::new(name, 0), end))
            .into();
        found
    }

    #[test]
    fn only_a_topic_that_is_promoted_must_not_grow() {
        let causes = |mut last: Comparison| {
            last.check_idle(&comparison(5, 5));
            Vec::from_iter(last.findings.problems.into_iter().map(|one| one.cause))
        };
        assert!(causes(comparison(5, 9)).is_empty());
        assert_eq!(causes(comparison(6, 5)), ["topic 'a' still grows at the source"]);

        let mut with_new_topic = comparison(5, 5);
        with_new_topic.topics.push(copy("c", MirrorState::Copying));
        assert_eq!(causes(with_new_topic).len(), 1);
    }
}
