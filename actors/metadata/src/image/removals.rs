//! The latest replicas that were deleted with their topic, or moved to other brokers.
//!
//! A broker that was down deletes a log only with such a proof. Its absence from the image proves nothing, because the
//! metadata may have been restored from an older copy.
//!
//! Removals follow from the records that are applied. A snapshot has them in tagged fields of `NoOpRecord`s, which
//! older releases skip:
//!
//! ```text
//! a removal   index u64, topic id, partition i32, broker i32, length of the topic's name u16, the name
//! ```

use std::sync::Arc;

use odeon_model::{NodeId, TopicId, TopicPartition, Uuid};
use odeon_schema::RawTaggedField;
use odeon_schema::metadata::NoOpRecord;

use super::{MetadataImage, PartitionImage, TopicImage};
use crate::record::MetadataRecord;

/// Beyond this number, the oldest removals are forgotten.
const MAX_REMOVALS: usize = 50_000;
const REMOVALS_PER_RECORD: usize = 1_000;
const REMOVALS_TAG: u32 = 0x0DE1;

/// A replica whose records are no longer needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    /// The index of the metadata entry that removed the replica.
    pub index: u64,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// Its partition.
    pub partition: TopicPartition,
    /// Its broker.
    pub broker: NodeId,
}

impl Removal {
    fn write(&self, bytes: &mut Vec<u8>) {
        let name = self.partition.topic.as_bytes();
        bytes.extend(self.index.to_be_bytes());
        bytes.extend(self.topic_id.0);
        bytes.extend(self.partition.partition.to_be_bytes());
        bytes.extend(self.broker.to_be_bytes());
        bytes.extend((name.len() as u16).to_be_bytes());
        bytes.extend(name);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let index = u64::from_be_bytes(take(bytes)?);
        let topic_id = Uuid(take(bytes)?);
        let partition = i32::from_be_bytes(take(bytes)?);
        let broker = i32::from_be_bytes(take(bytes)?);
        let length = usize::from(u16::from_be_bytes(take(bytes)?));
        let name = std::str::from_utf8(bytes.split_off(..length)?).ok()?;
        Some(Self { index, topic_id, partition: TopicPartition::new(name, partition), broker })
    }
}

impl PartitionImage {
    /// Whether there is a leader, and no unclean election may have left committed records only on other brokers.
    pub fn has_all_records(&self) -> bool {
        self.has_leader() && self.unclean_epoch.is_none()
    }
}

impl MetadataImage {
    /// The latest 50,000 removals of replicas, oldest first.
    pub fn removals(&self) -> impl Iterator<Item = &Removal> {
        self.removals.iter()
    }

    pub(super) fn note_deletion(&mut self, topic: &TopicImage) {
        for (index, partition) in &topic.partitions {
            for broker in &partition.replicas {
                self.push_removal(Removal {
                    index: self.position.index,
                    topic_id: topic.id,
                    partition: TopicPartition::new(Arc::clone(&topic.name), *index),
                    broker: *broker,
                });
            }
        }
    }

    /// Notes the replicas that a change removes. After an unclean election, or without a leader, they may have records
    /// that no other replica has, so they are left out, and so are their earlier removals.
    pub(super) fn note_move(
        &mut self,
        topic_id: TopicId,
        partition: &TopicPartition,
        before: &PartitionImage,
        after: &PartitionImage,
    ) {
        for broker in before.replicas.iter().filter(|id| !after.replicas.contains(id)) {
            let is_earlier = |one: &Removal| {
                one.broker == *broker && one.topic_id == topic_id && one.partition == *partition
            };
            if before.unclean_epoch.is_none() && after.has_all_records() {
                self.push_removal(Removal {
                    index: self.position.index,
                    topic_id,
                    partition: partition.clone(),
                    broker: *broker,
                });
            } else if self.removals.iter().any(is_earlier) {
                self.removals.retain(|one| !is_earlier(one));
            }
        }
    }

    fn push_removal(&mut self, removal: Removal) {
        if self.removals.len() == MAX_REMOVALS {
            self.removals.pop_front();
        }
        self.removals.push_back(removal);
    }

    pub(super) fn removal_records(&self, records: &mut Vec<MetadataRecord>) {
        for removals in Vec::from_iter(self.removals()).chunks(REMOVALS_PER_RECORD) {
            let mut bytes = Vec::new();
            removals.iter().for_each(|removal| removal.write(&mut bytes));
            let unknown_tagged_fields =
                vec![RawTaggedField { tag: REMOVALS_TAG, value: bytes.into() }];
            records.push(NoOpRecord { unknown_tagged_fields }.into());
        }
    }

    pub(super) fn load_removals(&mut self, record: &NoOpRecord) {
        let fields = record.unknown_tagged_fields.iter();
        for field in fields.filter(|field| field.tag == REMOVALS_TAG) {
            let mut bytes = &field.value[..];
            while let Some(removal) = Removal::read(&mut bytes) {
                self.push_removal(removal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_schema::metadata::{
        PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
    };

    use super::*;
    use crate::{Position, snapshot};

    const ID: TopicId = Uuid([7; 16]);

    fn image_of(partitions: i32) -> MetadataImage {
        let mut image = MetadataImage::new("cluster");
        let topic = TopicRecord { name: "t".to_owned(), topic_id: ID, ..Default::default() };
        image.apply(&topic.into());
        for partition_id in 0..partitions {
            let partition = PartitionRecord {
                topic_id: ID,
                partition_id,
                replicas: vec![1, 2],
                isr: vec![1, 2],
                leader: 1,
                ..Default::default()
            };
            image.apply(&partition.into());
        }
        image
    }

    fn apply(image: &mut MetadataImage, index: u64, record: impl Into<MetadataRecord>) {
        assert_eq!(image.apply_entry(&[record.into()], Position { index, term: 1 }), 0);
    }

    fn move_to_2() -> PartitionChangeRecord {
        PartitionChangeRecord {
            topic_id: ID,
            partition_id: 0,
            replicas: Some(vec![2]),
            isr: Some(vec![2]),
            leader: 2,
            ..Default::default()
        }
    }

    fn deletion() -> RemoveTopicRecord {
        RemoveTopicRecord { topic_id: ID, ..Default::default() }
    }

    #[test]
    fn moves_and_deletions_are_remembered_across_a_snapshot() {
        let mut image = image_of(1);
        apply(&mut image, 5, move_to_2());
        apply(&mut image, 9, deletion());
        let removals = image.removals().map(|one| (one.index, one.broker));
        assert_eq!(Vec::from_iter(removals), [(5, 1), (9, 2)]);
        let bytes = snapshot::encode(&image).unwrap();
        let fixture = [&[0, 0, 0, 0, 0, 0, 0, 9][..], &ID.0, &[0, 0, 0, 0, 0, 0, 0, 2, 0, 1, b't']];
        assert!(bytes.ends_with(&fixture.concat()));
        assert_eq!(snapshot::decode(bytes).unwrap(), image);
    }

    #[test]
    fn a_move_after_an_unclean_election_proves_nothing() {
        let mut image = image_of(1);
        let election =
            PartitionChangeRecord { replicas: None, leader_recovery_state: 1, ..move_to_2() };
        apply(&mut image, 4, election);
        apply(&mut image, 5, move_to_2());
        assert_eq!(image.removals().count(), 0);
    }

    #[test]
    fn an_earlier_move_proves_nothing_about_a_replica_that_came_back() {
        let mut image = image_of(1);
        apply(&mut image, 3, move_to_2());
        let back = PartitionChangeRecord {
            replicas: Some(vec![2, 1]),
            leader_recovery_state: 1,
            ..move_to_2()
        };
        apply(&mut image, 4, back);
        apply(&mut image, 5, move_to_2());
        assert_eq!(image.removals().count(), 0);
    }

    #[test]
    fn only_the_latest_removals_are_kept() {
        let mut image = image_of(25_001);
        apply(&mut image, 9, deletion());
        assert_eq!(image.removals().count(), MAX_REMOVALS);
        assert_eq!(image.removals().next().unwrap().partition.partition, 1);
    }
}
