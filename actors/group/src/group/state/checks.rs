//! Invariant checks and state accessors for tests.

use odeon_schema::group::GroupMetadataValue;

use super::Groups;
use crate::group::offsets::Offsets;
use crate::group::streams::Role;
use crate::group::turn::Token;

impl Groups {
    pub(crate) fn parked(&self) -> Vec<Token> {
        self.groups
            .values()
            .flat_map(|group| group.classic.parked())
            .collect()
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
            group.classic.check();
            if let Some(consumer) = &group.consumer {
                assert!(group.classic.is_forgettable());
                consumer.check(|_| true);
            }
            if let Some(streams) = &group.streams {
                streams.check(|(role, _)| *role == Role::Active);
            }
            assert!(!group.is_gone());
        }
    }

    pub(crate) fn timers(&self) -> usize {
        self.timers.len()
    }
}
