//! The invariants of a classic group.

use super::ClassicGroup;
use crate::group::message::GroupState;
use crate::group::turn::Token;

impl ClassicGroup {
    /// The parked requests of all members.
    pub(crate) fn parked(&self) -> impl Iterator<Item = Token> {
        self.members.values().flat_map(|member| member.joining.into_iter().chain(member.syncing))
    }

    /// What the log must know about the group now; none while it may be behind.
    #[cfg(test)]
    pub(crate) fn kept(&self) -> Option<odeon_schema::group::GroupMetadataValue> {
        let settled = matches!(self.state, GroupState::Empty | GroupState::Stable);
        (settled && self.persisted).then(|| self.value())
    }

    /// Returns the first invariant that does not hold.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let members = &self.members;
        invariant!(self.joining == members.values().filter(|m| m.joining.is_some()).count());
        invariant!(self.unsynced.iter().all(|id| members.contains_key(id)));
        invariant!(self.pending.keys().all(|id| !members.contains_key(id)));
        for (instance, id) in &self.statics {
            invariant!(members.get(id).and_then(|m| m.instance_id.as_ref()) == Some(instance));
        }
        let statics = members.values().filter(|m| m.instance_id.is_some()).count();
        invariant!(statics == self.statics.len());
        for (name, count) in &self.supported {
            let knowing = members.values().filter(|m| m.protocols.iter().any(|p| p.0 == *name));
            invariant!(knowing.count() == *count);
        }
        match &self.leader {
            Some(leader) => invariant!(members.contains_key(leader)),
            None => invariant!(members.is_empty()),
        }
        match self.state {
            GroupState::Empty => invariant!(members.is_empty()),
            GroupState::PreparingRebalance => {
                invariant!(members.values().all(|member| member.syncing.is_none()));
            }
            GroupState::CompletingRebalance => {
                invariant!(self.protocol.is_some() && self.joining == 0 && !members.is_empty());
            }
            GroupState::Stable => {
                invariant!(self.protocol.is_some() && self.parked().next().is_none());
                invariant!(!members.is_empty());
            }
            GroupState::Dead => return Err("a dead group is not kept"),
        }
        Ok(())
    }
}
