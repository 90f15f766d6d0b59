//! Checks a group's invariants around each decision in debug builds, and gives tests access to the state.

#[cfg(test)]
use odeon_schema::group::GroupMetadataValue;

use super::Group;
use crate::group::streams::Role;
#[cfg(test)]
use crate::group::{Groups, context::Token, offsets::Offsets};

/// Larger groups are not checked, because every request would take time in proportion to their size.
const MAX_CHECKED_MEMBERS: usize = 16;
const MAX_CHECKED_PARTITIONS: usize = 128;

impl Group {
    /// Runs a decision. In debug builds, asserts that it preserves the invariants. They need not hold before, because
    /// the log may end within a decision, and a classic group's leader may assign a partition twice.
    pub(super) fn checked<T>(&mut self, decide: impl FnOnce(&mut Self) -> T) -> T {
        let held = cfg!(debug_assertions) && self.is_small() && self.check().is_ok();
        let was_classic = self.consumer.is_none() && !self.is_empty();
        let result = decide(self);
        if held
            && !(was_classic && self.consumer.is_some())
            && let Err(invariant) = self.check()
        {
            panic!("group {} violates an invariant: {invariant}", self.classic.id());
        }
        result
    }

    fn is_small(&self) -> bool {
        let managed = self.managed().map(|group| group.member_count());
        managed.unwrap_or(self.classic.members().count()) <= MAX_CHECKED_MEMBERS
            && self.consumer.iter().all(|group| group.size() <= MAX_CHECKED_PARTITIONS)
            && self.streams.iter().all(|group| group.size() <= MAX_CHECKED_PARTITIONS)
    }

    fn check(&self) -> Result<(), &'static str> {
        if let Some(consumer) = &self.consumer {
            invariant!(self.classic.is_forgettable());
            consumer.check(|_| true)?;
        }
        if let Some(streams) = &self.streams {
            streams.check(|(role, _)| *role == Role::Active)?;
        }
        self.classic.check()
    }
}

#[cfg(test)]
impl Groups {
    pub(crate) fn parked(&self) -> Vec<Token> {
        self.groups.values().flat_map(|group| group.classic.parked()).collect()
    }

    /// The offsets and classic membership of each group that the log must reproduce.
    pub(crate) fn kept(&self) -> Vec<(String, Offsets, Option<GroupMetadataValue>)> {
        let groups = self.groups.iter();
        groups
            .map(|(id, group)| (id.to_string(), group.offsets.clone(), group.classic.kept()))
            .collect()
    }

    /// The state of each consumer and streams group that the log must reproduce.
    pub(crate) fn kept_consumers(&self) -> Vec<String> {
        let groups = self.groups.values();
        groups
            .filter_map(|group| match &group.streams {
                Some(streams) => Some(streams.stored()),
                None => Some(group.consumer.as_ref()?.kept()),
            })
            .collect()
    }

    pub(crate) fn check(&self) {
        for group in self.groups.values() {
            assert_eq!(group.check(), Ok(()));
            assert!(!group.is_gone());
        }
    }

    pub(crate) fn timers(&self) -> usize {
        self.timers.len()
    }
}

#[cfg(all(test, debug_assertions))]
#[test]
#[should_panic(expected = "group g violates an invariant: self.target_epoch <= self.epoch")]
fn a_decision_that_breaks_an_invariant_panics() {
    let mut consumer = super::ConsumerGroup::new("g".into());
    consumer.target_epoch += 1;
    Groups::default().get_or_create("g").checked(|group| group.consumer = Some(Box::new(consumer)));
}
