//! The invariants of a reconciled group.

use std::collections::BTreeSet;

use super::partitions::{each, without_epochs};
use super::{MemberMetadata, Protocol, ReconciledGroup};

impl<P: Protocol> ReconciledGroup<P> {
    /// The state that the log must reproduce, apart from the protocol's own.
    #[cfg(test)]
    pub(crate) fn stored(&self) -> String {
        let members = self.members.iter();
        let members: Vec<_> =
            members.map(|(id, one)| (id, &one.subscription, &one.current, &one.target)).collect();
        let epochs = (self.epoch, self.metadata_hash, self.target_epoch, self.target_timestamp_ms);
        format!("{epochs:?} {members:?}")
    }

    /// The number of partitions in all targets and assignments, which determines the cost of a check.
    pub(crate) fn size(&self) -> usize {
        let targets = self.members.values().flat_map(|one| one.target.values());
        targets.map(BTreeSet::len).sum::<usize>() + self.owners.len()
    }

    /// Returns the first invariant that does not hold. A partition of an exclusive key has at most one owner.
    pub(crate) fn check(&self, is_exclusive: fn(&P::Key) -> bool) -> Result<(), &'static str> {
        let (mut owned, mut statics, mut targeted) = (0, 0, BTreeSet::new());
        for (id, member) in &self.members {
            for held in [&member.current.assigned, &member.current.revoking] {
                for (key, index) in each(&without_epochs(held)) {
                    let owners = self.owners.of(key.clone(), index);
                    invariant!(owners.len() <= 1 || !is_exclusive(&key));
                    invariant!(owners.iter().filter(|owner| *owner == id).count() == 1);
                    owned += 1;
                }
            }
            for one in each(&member.target).filter(|(key, _)| is_exclusive(key)) {
                invariant!(targeted.insert(one));
            }
            invariant!(member.current.epoch <= self.target_epoch);
            if let Some(instance_id) = member.subscription.instance_id() {
                invariant!(self.statics.get(instance_id) == Some(id));
                statics += 1;
            }
        }
        invariant!(owned == self.owners.len() && statics == self.statics.len());
        invariant!(self.target_epoch <= self.epoch);
        Ok(())
    }
}
