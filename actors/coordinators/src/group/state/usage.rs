//! Charges the estimated memory of each group to the node's limit, and rejects new groups and members above it.

use bytes::Bytes;
use odeon_kernel::{Charge, Limit};
use odeon_model::ErrorCode;

use super::{Group, Groups};
use crate::coordinators::CoordinatorRecord;
use crate::coordinators::footprint::Footprint;

/// What a group takes without its records.
const GROUP_BYTES: u64 = 2_560;
/// What the first nodes of the maps of members take in addition.
const MEMBERSHIP_BYTES: u64 = 5_120;

#[derive(Debug)]
pub(super) struct Usage {
    records: Footprint,
    /// The number and the memory of the classic members, which have no records of their own. `None` after a JoinGroup.
    classic: Option<(usize, u64)>,
    /// The most members that the group has had while the limit admitted growth.
    peak_members: usize,
    charge: Charge,
}

impl Usage {
    pub(super) fn new(limit: &Limit) -> Self {
        Self {
            records: Footprint::default(),
            classic: None,
            peak_members: 0,
            charge: limit.charge(),
        }
    }

    pub(super) fn forget_classic(&mut self) {
        self.classic = None;
    }
}

impl Group {
    /// Updates the charge after a decision that wrote these records.
    pub(super) fn charge(&mut self, records: &[CoordinatorRecord]) {
        self.usage.records.note_all(records);
        let bytes = self.estimate_bytes();
        if self.usage.charge.limit().admits_growth() {
            self.note_peak();
        }
        self.usage.charge.set(bytes);
    }

    fn charged_members(&self) -> usize {
        self.classic.known_ids() + self.managed().map_or(0, |group| group.member_count())
    }

    fn note_peak(&mut self) {
        self.usage.peak_members = self.usage.peak_members.max(self.charged_members());
    }

    fn estimate_bytes(&mut self) -> u64 {
        let count = self.classic.known_ids();
        let known = self.usage.classic.filter(|(known, _)| *known == count);
        let classic = known.map_or_else(|| self.classic.member_bytes(), |(_, bytes)| bytes);
        self.usage.classic = Some((count, classic));
        let has_membership = count > 0 || self.managed().is_some();
        let id_bytes = self.classic.id().len() as u64;
        GROUP_BYTES
            + u64::from(has_membership) * MEMBERSHIP_BYTES
            + id_bytes
            + classic
            + self.usage.records.bytes()
    }
}

impl Groups {
    /// Checks that a group exists, or that the limit allows a new one.
    pub(super) fn admit_group(&self, id: &str) -> Result<(), ErrorCode> {
        let is_admitted = self.config.limit.admits_new() || self.groups.contains_key(id);
        is_admitted.then_some(()).ok_or(ErrorCode::PolicyViolation)
    }

    /// As [`Self::admit_group`], for a request that also adds to an existing group.
    pub(super) fn admit_member(&self, id: &str) -> Result<(), ErrorCode> {
        self.admit_group(id)?;
        // One more than the peak, because a member that restarts may join before its predecessor has left.
        let returns = |group: &Group| group.charged_members() <= group.usage.peak_members;
        let limit = &self.config.limit;
        let is_admitted = limit.admits_growth()
            || (limit.admits_return() && self.groups.get(id).is_some_and(returns));
        is_admitted.then_some(()).ok_or(ErrorCode::PolicyViolation)
    }

    /// Updates a group's charge after one of its records was replayed.
    pub(super) fn charge_loaded(&mut self, id: &str, key: &Bytes, value: Option<&Bytes>) {
        if let Some(group) = self.groups.get_mut(id) {
            group.usage.records.note(key, value);
            let bytes = group.estimate_bytes();
            group.note_peak();
            group.usage.charge.set_loaded(bytes);
        }
    }
}
