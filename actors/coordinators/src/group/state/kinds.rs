//! The operations that every kind of group has. A group is of one kind at a time: it is classic unless it has a
//! [`ManagedGroup`].

use super::{ClassicGroup, Group};
use crate::group::managed::ManagedGroup;
use crate::group::message::GroupState;
use crate::group::offsets::ExpiryBase;
use crate::group::reconciled::CommittingGroup;
use crate::group::record;
use crate::group::timers::TimerKey;
use crate::group::turn::Turn;

impl Group {
    pub(super) fn managed(&self) -> Option<&dyn ManagedGroup> {
        if let Some(group) = self.share.as_deref() {
            return Some(group);
        }
        if let Some(group) = self.streams.as_deref() {
            return Some(group);
        }
        let group = self.consumer.as_deref()?;
        Some(group)
    }

    fn managed_mut(&mut self) -> Option<&mut dyn ManagedGroup> {
        if let Some(group) = self.share.as_deref_mut() {
            return Some(group);
        }
        if let Some(group) = self.streams.as_deref_mut() {
            return Some(group);
        }
        let group = self.consumer.as_deref_mut()?;
        Some(group)
    }

    /// The group, if its commits carry member epochs.
    pub(super) fn committing(&self) -> Option<&dyn CommittingGroup> {
        if let Some(group) = self.streams.as_deref() {
            return Some(group);
        }
        let group = self.consumer.as_deref()?;
        Some(group)
    }

    /// Deletes the managed group, if there is one. An empty classic group remains, with the committed offsets.
    pub(super) fn dissolve_managed(&mut self, turn: &mut Turn<'_>) {
        if let Some(group) = self.managed_mut() {
            group.dissolve(turn);
        }
        self.consumer = None;
        self.share = None;
        self.streams = None;
    }

    pub(super) fn timer_is_due(&mut self, turn: &mut Turn<'_>, key: &TimerKey) {
        match self.managed_mut() {
            Some(group) => group.timer_is_due(turn, key),
            None => self.classic.timer_is_due(turn, key),
        }
        self.downgrade_if_classic(turn);
    }

    pub(super) fn loaded(&mut self, turn: &mut Turn<'_>) {
        self.delete_superseded_share_group(turn);
        self.delete_superseded_streams_group(turn);
        if !self.is_empty() {
            self.empty_since_ms = None;
        }
        match self.managed_mut() {
            Some(group) => group.loaded(turn),
            None => self.classic.loaded(turn),
        }
    }

    /// Kafka's name of the group's state.
    pub(super) fn state(&self) -> &'static str {
        match self.managed() {
            Some(group) => group.state(),
            None => self.classic.state().name(),
        }
    }

    /// Kafka's names of the group type and the protocol type.
    pub(super) fn kind(&self) -> (&'static str, &str) {
        match self.managed() {
            Some(group) => (group.kind(), group.kind()),
            None => ("classic", self.classic.protocol_type()),
        }
    }

    /// Whether the group has no members.
    pub(super) fn is_empty(&self) -> bool {
        match self.managed() {
            Some(group) => group.member_count() == 0,
            None => self.classic.state() == GroupState::Empty,
        }
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match self.managed() {
            Some(group) => group.is_subscribed_to(topic),
            None => self.classic.is_subscribed_to(topic),
        }
    }

    /// The time from which the age of offsets is measured, or `None` if nothing of the group may expire.
    pub(super) fn expiry_base(&self) -> Option<ExpiryBase> {
        match (self.managed(), self.empty_since_ms) {
            // As in Kafka, a share group stays until it is deleted.
            _ if self.share.is_some() => None,
            (Some(_), Some(since_ms)) => Some(ExpiryBase::EmptySince(since_ms)),
            (Some(_), None) => Some(ExpiryBase::Commit),
            (None, _) => self.classic.expiry_base(),
        }
    }

    /// Deletes the group, but not its committed offsets.
    pub(super) fn disband(&mut self, turn: &mut Turn<'_>, id: &str) {
        if self.managed().is_some() {
            return self.dissolve_managed(turn);
        }
        if let Ok(tombstone) = record::group_record(id, None) {
            turn.effects.records.push(tombstone);
        }
        self.classic.dissolve(turn);
        self.classic = ClassicGroup::new(self.classic.id().clone());
    }

    /// Whether the group has no members, offsets or records. Such a group is dropped, so that rejected requests
    /// leave nothing in memory.
    pub(super) fn is_gone(&self) -> bool {
        self.classic.is_forgettable()
            && self.managed().is_none_or(|group| group.is_forgettable())
            && self.offsets.is_empty()
            && self.undecided.is_empty()
    }
}
