//! The invariants of a reconciled group, for tests.

use std::collections::BTreeSet;

use super::partitions::{each, without_epochs};
use super::{MemberMetadata, Protocol, ReconciledGroup};

impl<P: Protocol> ReconciledGroup<P> {
    /// The state that the log must reproduce, apart from the protocol's own.
    pub(crate) fn stored(&self) -> String {
        let members = self.members.iter();
        let members: Vec<_> = members
            .map(|(id, one)| (id, &one.subscription, &one.current, &one.target))
            .collect();
        let epochs = (
            self.epoch,
            self.metadata_hash,
            self.target_epoch,
            self.target_timestamp_ms,
        );
        format!("{epochs:?} {members:?}")
    }

    pub(crate) fn check(&self, is_exclusive: fn(&P::Key) -> bool) {
        let (mut owned, mut statics, mut targeted) = (0, 0, BTreeSet::new());
        for (id, member) in &self.members {
            for held in [&member.current.assigned, &member.current.revoking] {
                for (key, index) in each(&without_epochs(held)) {
                    assert!(
                        P::is_free(self, id, &key, index),
                        "{key:?} {index} has conflicting owners"
                    );
                    assert_eq!(
                        self.owners
                            .of(key, index)
                            .iter()
                            .filter(|owner| *owner == id)
                            .count(),
                        1
                    );
                    owned += 1;
                }
            }
            for one in each(&member.target).filter(|(key, _)| is_exclusive(key)) {
                assert!(targeted.insert(one.clone()), "{one:?} is in two targets");
            }
            assert!(member.current.epoch <= self.target_epoch);
            if let Some(instance_id) = member.subscription.instance_id() {
                assert_eq!(self.statics[instance_id], *id);
                statics += 1;
            }
        }
        assert_eq!((owned, statics), (self.owners.len(), self.statics.len()));
        assert!(self.target_epoch <= self.epoch);
    }
}
