//! In which log directories replicas are (KIP-858).

use odeon_schema::metadata::PartitionChangeRecord;

use super::elections::BrokerChange;
use super::partitions::{Reach, SAME_LEADER};
use super::{Decisions, Draft};
use crate::controller::message::{AssignDirectories, Refusal};

impl Decisions {
    /// AssignReplicasToDirs. What the broker does not hold any more is left out.
    /// Kafka: `ReplicationControlManager.handleAssignReplicasToDirs`.
    pub(in crate::controller) fn assign_directories(
        &self,
        draft: &mut Draft,
        request: &AssignDirectories,
    ) -> Result<(), Refusal> {
        let id = request.broker_id;
        self.check_broker_epoch(&draft.image, id, request.broker_epoch)?;
        let image = draft.image.clone();
        let broker = image.broker(id);
        let is_there = |known| broker.is_some_and(|broker| broker.is_online(known));
        let (mut failed, before) = (Vec::new(), draft.records.len());
        for (topic_id, partition_id, directory) in request.replicas.iter().copied() {
            let Some(current) = draft.image.partition_by_id(topic_id, partition_id) else {
                continue;
            };
            let Some(known) = current.directory(id).filter(|known| *known != directory) else {
                continue;
            };
            let topic = image.topic_by_id(topic_id);
            let may_lose = topic.is_some_and(|t| self.reach(&image, &t.name) == Reach::Unclean);
            let is_harmless = current.has_leader() || current.replicas.len() == 1;
            if !is_harmless && !may_lose && !is_there(known) {
                // It began anew on another disk. An election would take it for one that holds everything.
                continue;
            }
            let held = current.replicas.iter().zip(&current.directories);
            let directories = held.map(|(replica, known)| match *replica == id {
                true => directory,
                false => *known,
            });
            let change = PartitionChangeRecord {
                topic_id,
                partition_id,
                leader: SAME_LEADER,
                directories: Some(directories.collect()),
                ..Default::default()
            };
            draft.push(change);
            if broker.is_some_and(|broker| !broker.log_dirs.contains(&directory)) {
                failed.push(directory);
            }
        }
        if draft.records.len() > before {
            // Where nobody could lead because the metadata had it in another directory, it can now.
            self.follow_broker(draft, BrokerChange::Joins(id));
        }
        if !failed.is_empty() {
            // It failed before its broker could say what was in it.
            self.follow_broker(draft, BrokerChange::LosesDirectories(id, &failed));
        }
        Ok(())
    }
}
