//! The state of the open transaction, which the producer shares with the sender task. Pure.

use std::collections::HashSet;

use odeon_model::TopicPartition;

use crate::ClientError;
use crate::producer::batch::{Identity, TransactionVersion};

/// An open transaction.
#[derive(Debug)]
pub(in crate::producer) struct Ongoing {
    pub(in crate::producer) identity: Identity,
    /// The partitions that the producer has added itself.
    pub(super) added: HashSet<TopicPartition>,
    /// Whether the coordinator may have begun the transaction, and so must end it.
    pub(in crate::producer) is_begun: bool,
    /// Why it can only be aborted.
    failure: Option<ClientError>,
}

impl Ongoing {
    pub(in crate::producer) fn new(identity: Identity) -> Self {
        Self { identity, added: HashSet::new(), is_begun: false, failure: None }
    }

    /// It can only be aborted from here on. The first reason counts.
    pub(in crate::producer) fn fail(&mut self, error: &ClientError) {
        if self.failure.is_none() {
            self.failure = Some(error.clone().aborts());
        }
    }

    /// The error of every further operation, once the transaction has failed.
    pub(in crate::producer) fn refusal(&self) -> Option<ClientError> {
        self.failure.clone()
    }

    /// Whether a partition has to be added before something is written to it.
    pub(super) fn must_add(&self, partition: &TopicPartition) -> bool {
        self.identity.transactions == Some(TransactionVersion::Classic)
            && !self.added.contains(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(version: TransactionVersion) -> Ongoing {
        Ongoing::new(Identity { producer_id: 1, epoch: 0, transactions: Some(version) })
    }

    #[test]
    fn a_partition_is_added_once_and_only_in_version_1() {
        let partition = TopicPartition::new("t", 0);
        let mut classic = open(TransactionVersion::Classic);
        assert!(classic.must_add(&partition));
        classic.added.insert(partition.clone());
        assert!(!classic.must_add(&partition));
        assert!(classic.must_add(&TopicPartition::new("t", 1)));

        assert!(!open(TransactionVersion::EpochBump).must_add(&partition));
    }

    #[test]
    fn the_first_failure_is_the_one_reported() {
        let mut transaction = open(TransactionVersion::EpochBump);
        assert!(transaction.refusal().is_none());
        transaction.fail(&ClientError::refused("write", 10, None));
        transaction.fail(&ClientError::TransactionAborted { cause: None });
        let refusal = transaction.refusal().unwrap();
        assert_eq!(refusal.code(), Some(odeon_model::ErrorCode::MessageTooLarge));
    }
}
