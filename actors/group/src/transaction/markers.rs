//! Writes a transaction's markers on the leaders of its partitions.
//!
//! ```text
//! ending --> by leader --> this node: the PartitionLeader, or the GroupCoordinator of __consumer_offsets
//!                      `-> others:    the mesh, service "transaction-markers", to the same
//!        <-- failed, or outcome unknown: retry with the current leader
//! ```
//!
//! A duplicate marker is harmless, so every write with an unknown outcome is retried.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::{Backoff, SharedClock, StallKind, Stalls, Watch, clock};
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_metadata::{MetadataImage, NO_LEADER};
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicPartition};
use odeon_records::control_batch;

use super::message::Ending;
pub use crate::coordinators::Marker;
use crate::group::GroupRouter;
use crate::internal_topics::OFFSETS_TOPIC;
use crate::partition::{Acks, Origin, RoutingTable};
use crate::producer_ids::Producer;

/// The service's name in the mesh.
const SERVICE: &str = "transaction-markers";
/// The maximum number of partitions in one call, so that their names fit in a mesh message.
const PARTITIONS_PER_CALL: usize = 1_000;
/// How long a call may take: the in-sync replicas must have the marker.
const DEADLINE: Duration = Duration::from_secs(10);
/// The backoff before markers that were not written are retried.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

static ENDING: StallKind = StallKind {
    symptom: "cannot end a transaction, so read_committed consumers wait",
    remedy: "The partition needs a leader that this node can reach, and min.insync.replicas replicas in sync.",
};

/// Writes markers on this node, and through the others. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MarkerWriter {
    /// The connection to the other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// The metadata, for finding leaders.
    pub image: Watch<MetadataImage>,
    /// The partitions that this node leads.
    pub routing: Arc<RoutingTable>,
    /// This node's group coordinators, which write the markers of `__consumer_offsets`.
    pub groups: Arc<GroupRouter>,
    /// Where markers that keep failing are reported.
    pub stalls: Stalls,
    /// The clock for timeouts and backoffs.
    pub clock: SharedClock,
}

impl MarkerWriter {
    /// Writes markers for coordinators on other nodes.
    pub fn serve(&self) {
        let writer = self.clone();
        odeon_mesh::serve(&*self.mesh, SERVICE, MAX_MESSAGE_BYTES, move |_, marker: Marker| {
            let writer = writer.clone();
            async move { Ok(writer.write_here(&marker).await) }
        });
    }

    /// Writes a marker to partitions that this node leads, and returns their results in order. `NOT_LEADER_OR_FOLLOWER`
    /// can also mean that the outcome is unknown.
    pub async fn write_here(&self, marker: &Marker) -> Vec<ErrorCode> {
        let image = self.image.get();
        let writing = marker
            .partitions
            .iter()
            .map(|(topic, partition)| self.write_one(&image, marker, topic, *partition));
        // A partition with stalled followers must not make the whole call time out. Its marker may still be written.
        let writing = writing.map(|one| clock::timeout(&*self.clock, DEADLINE / 2, one));
        let written = join_all(writing).await.into_iter();
        let code = |written| match written {
            Ok(Ok(())) => ErrorCode::None,
            Ok(Err(code)) => code,
            Err(clock::Elapsed) => ErrorCode::RequestTimedOut,
        };
        written.map(code).collect()
    }

    async fn write_one(
        &self,
        image: &MetadataImage,
        marker: &Marker,
        topic: &str,
        partition: PartitionId,
    ) -> Result<(), ErrorCode> {
        let found = image
            .topic(topic)
            .filter(|found| found.partition(partition).is_some())
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if topic == OFFSETS_TOPIC {
            return self.groups.end_transaction(partition, marker).await;
        }
        let route = self.routing.get(found.id, partition);
        let route = route.ok_or(ErrorCode::NotLeaderOrFollower)?;
        let Producer { id, epoch } = marker.producer;
        let batch = control_batch(marker.record(), id, epoch, self.clock.now_ms())
            .map_err(|_| ErrorCode::UnknownServerError)?;
        let transaction_version = i8::try_from(marker.version.level()).unwrap_or(0);
        let origin = Origin::Marker { transaction_version };
        let appended = route.leader.append(batch, Acks::All, origin).await;
        let appended = appended.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        appended.map(|_| ()).map_err(|error| error.code)
    }

    /// Writes a transaction's markers, and retries until each partition has one or is deleted.
    pub async fn write_all(self, ending: Ending, coordinator_epoch: LeaderEpoch) {
        let mut left = ending.partitions.clone();
        let mut backoff = BACKOFF;
        let mut stall = self.stalls.track(&ENDING);
        loop {
            let failed = self.write_round(&ending, coordinator_epoch, left).await;
            let Some((partition, code)) = failed.first() else {
                return;
            };
            let id = &ending.transactional_id;
            stall.fail(format_args!("transactional id {id:.200} in {partition}"), code.name());
            left = failed.into_iter().map(|(partition, _)| partition).collect();
            self.clock.sleep(backoff.next_delay()).await;
        }
    }

    /// Tries each partition once. Returns those that are left, with their errors.
    async fn write_round(
        &self,
        ending: &Ending,
        coordinator_epoch: LeaderEpoch,
        partitions: Vec<TopicPartition>,
    ) -> Vec<(TopicPartition, ErrorCode)> {
        let image = self.image.get();
        let mut leaders: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for one in partitions {
            // An unknown partition was deleted and needs no marker: the coordinator knew it when it was added, and
            // metadata never goes back.
            if let Some(found) = image.partition(&one.topic, one.partition) {
                leaders.entry(found.leader).or_default().push(one);
            }
        }
        let leaderless = leaders.remove(&NO_LEADER).into_iter().flatten();
        let mut left = Vec::from_iter(leaderless.map(|one| (one, ErrorCode::LeaderNotAvailable)));
        let calls = leaders.iter().flat_map(|(leader, partitions)| {
            let chunks = partitions.chunks(PARTITIONS_PER_CALL);
            chunks.map(move |chunk| (*leader, chunk))
        });
        let writing = calls.map(|(leader, chunk)| async move {
            let marker = Marker {
                producer: ending.producer,
                commit: ending.commit,
                coordinator_epoch,
                version: ending.version,
                partitions: chunk.iter().map(|one| (one.topic.clone(), one.partition)).collect(),
            };
            let codes = self.write_at(leader, &marker).await;
            let codes = codes.into_iter().chain(std::iter::repeat(ErrorCode::NetworkException));
            let results = chunk.iter().cloned().zip(codes);
            Vec::from_iter(results.filter(|(one, code)| !is_done(ending, one, *code)))
        });
        left.extend(join_all(writing).await.into_iter().flatten());
        left
    }

    async fn write_at(&self, leader: NodeId, marker: &Marker) -> Vec<ErrorCode> {
        if leader == self.mesh.node_id() {
            return self.write_here(marker).await;
        }
        let (mesh, max_bytes) = (&*self.mesh, MAX_MESSAGE_BYTES);
        let written = odeon_mesh::call(mesh, leader, SERVICE, marker, DEADLINE, max_bytes).await;
        written.unwrap_or_else(|error| {
            tracing::debug!(%error, leader, "request to write transaction markers failed; the outcome is unknown");
            Vec::new()
        })
    }
}

/// Whether this result ends the retries for a partition.
fn is_done(ending: &Ending, partition: &TopicPartition, code: ErrorCode) -> bool {
    match code {
        ErrorCode::None => true,
        // The partition has seen a newer epoch, which no producer can use before this transaction has ended.
        ErrorCode::InvalidProducerEpoch => {
            tracing::warn!(
                transactional_id = &*ending.transactional_id,
                %partition,
                "partition rejected a transaction marker because it has seen a newer epoch; not retrying"
            );
            true
        }
        code => {
            tracing::debug!(%partition, code = code.name(), "failed to write a transaction marker; retrying");
            false
        }
    }
}
