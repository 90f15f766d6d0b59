//! Drives the hand-over for a preferred election, a clean stop or an impaired disk, so that no `acks=1` record is lost.
//!
//! The current leader makes further writes wait for the ISR, and replies once the ISR has the earlier ones.
//! If the election fails, the hold ends. If its outcome is unknown, the hold expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::Watch;
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh, MeshError};
use odeon_metadata::{MetadataImage, OPERATIONS_VERSION_FEATURE};
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId};

use crate::controller::{ControllerHandle, Election, ElectionResult, Refusal};

mod impaired;
mod leaders;

pub(super) use impaired::{leave_impaired_disks, may_have_resigned};
pub(super) use leaders::{prepare_stop, serve};

/// A mesh service that takes leaderships, and returns the keys of those whose ISR is behind. The others hold writes.
const BEGIN: &str = "hand-over-begin";
/// A mesh service that ends those holds.
const CANCEL: &str = "hand-over-cancel";
/// The form of [`BEGIN`] in release 0.1.3, which takes only keys.
const BEGIN_WITHOUT_EPOCHS: &str = "leader-transfer";
const DEADLINE: Duration = Duration::from_secs(3);
const PER_REQUEST: usize = 2_000;

type Key = (TopicId, PartitionId);
type Leadership = (Key, LeaderEpoch);
type Name = (String, PartitionId);

/// Elects the preferred replicas of some or all partitions, except where the ISR does not catch up with the leader.
///
/// # Errors
/// The controller cannot be reached.
pub async fn elect_preferred(
    controller: &ControllerHandle,
    mesh: &dyn Mesh,
    images: &Watch<MetadataImage>,
    partitions: Option<Vec<Name>>,
) -> Result<Vec<ElectionResult>, Refusal> {
    // An empty request brings this node's metadata up to date with a reordering that another broker has handled.
    controller.elect_leaders(Election::Preferred, Some(Vec::new())).await?;
    let image = images.get();
    let mut names = partitions.unwrap_or_else(|| with_other_leader(&image));
    let (mut keys, mut behind) = (Vec::new(), BTreeSet::new());
    for (name, index) in &names {
        if let Some(topic) = image.topic(name)
            && let Some(one) = topic.partition(*index)
            && let Some(preferred) = one.preferred_leader()
            && one.has_leader()
            && preferred != one.leader
        {
            if one.isr.contains(&preferred) {
                keys.push((topic.id, *index));
            } else {
                // It could join the ISR just before the election, for which the leader would not be prepared.
                behind.insert((name.clone(), *index));
            }
        }
    }
    let name_of = |(id, index): Key| Some((image.topic_by_id(id)?.name.to_string(), index));
    let mut prepared = prepare(mesh, &image, &keys).await;
    behind.extend(prepared.behind.iter().copied().filter_map(name_of));
    names.retain(|name| !behind.contains(name));
    let mut results = controller.elect_leaders(Election::Preferred, Some(names)).await?;
    for one in &results {
        // This node's metadata may not show the new leader yet.
        if one.error == ErrorCode::None
            && let Some(topic) = image.topic(&one.topic)
        {
            prepared.held.remove(&(topic.id, one.partition));
        }
    }
    prepared.finish(mesh, &images.get()).await;
    results.extend(behind.into_iter().map(|(topic, partition)| {
        ElectionResult {
            topic,
            partition,
            error: ErrorCode::PreferredLeaderNotAvailable,
            message: Some(
                "The preferred replica is not in sync, or the ISR may lack the leader's latest records."
                    .to_owned(),
            ),
        }
    }));
    Ok(results)
}

fn with_other_leader(image: &MetadataImage) -> Vec<Name> {
    let mut names = Vec::new();
    for topic in image.topics() {
        let all = topic.partitions.iter();
        let others = all.filter(|(_, one)| one.preferred_leader() != Some(one.leader));
        names.extend(others.map(|(index, _)| (topic.name.to_string(), *index)));
    }
    names
}

/// The hand-overs before one request to the controller.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    /// The partitions that must keep their leader, because their ISR may lack records.
    pub(crate) behind: BTreeSet<Key>,
    /// The holds that can be cancelled.
    held: BTreeMap<Key, LeaderEpoch>,
}

impl Prepared {
    /// Ends the holds of the leaders that remain. `image` must show the outcome of every election that was requested.
    pub(crate) async fn finish(mut self, mesh: &dyn Mesh, image: &MetadataImage) {
        self.held.retain(|key, epoch| {
            image.partition_by_id(key.0, key.1).is_some_and(|one| one.leader_epoch == *epoch)
        });
        let requests = requests(image, &Vec::from_iter(self.held.into_keys()));
        let mut calls = Vec::new();
        for (leader, some) in &requests {
            calls.push(odeon_mesh::call::<_, ()>(
                mesh,
                *leader,
                CANCEL,
                some,
                DEADLINE,
                MAX_MESSAGE_BYTES,
            ));
        }
        for error in join_all(calls).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to cancel a hand-over; it will expire");
        }
    }
}

/// Begins the hand-over of these partitions, and waits for their ISRs.
pub(crate) async fn prepare(mesh: &dyn Mesh, image: &MetadataImage, keys: &[Key]) -> Prepared {
    let is_upgraded = image.feature(OPERATIONS_VERSION_FEATURE) >= 1;
    let requests = requests(image, keys);
    let mut calls = Vec::new();
    for (leader, some) in &requests {
        calls.push(begin(mesh, *leader, some, is_upgraded));
    }
    let replies = join_all(calls).await;
    let mut prepared = Prepared::default();
    for ((_, some), reply) in requests.iter().zip(replies) {
        match reply {
            Ok(behind) => prepared.behind.extend(behind),
            Err(_) if is_upgraded => prepared.behind.extend(some.iter().map(|(key, _)| *key)),
            // A leader of release 0.1.2 does not reply, and is replaced as in a failover.
            Err(_) => {}
        }
        for (key, epoch) in some {
            if is_upgraded && !prepared.behind.contains(key) {
                prepared.held.insert(*key, *epoch);
            }
        }
    }
    prepared
}

async fn begin(
    mesh: &dyn Mesh,
    leader: NodeId,
    some: &[Leadership],
    is_upgraded: bool,
) -> Result<Vec<Key>, MeshError> {
    if is_upgraded {
        return odeon_mesh::call(mesh, leader, BEGIN, some, DEADLINE, MAX_MESSAGE_BYTES).await;
    }
    let keys: Vec<Key> = some.iter().map(|(key, _)| *key).collect();
    odeon_mesh::call(mesh, leader, BEGIN_WITHOUT_EPOCHS, &keys, DEADLINE, MAX_MESSAGE_BYTES).await
}

/// Groups partitions into requests to their leaders, each partition once.
fn requests(image: &MetadataImage, keys: &[Key]) -> Vec<(NodeId, Vec<Leadership>)> {
    let mut by_leader: BTreeMap<NodeId, Vec<Leadership>> = BTreeMap::new();
    for key in BTreeSet::from_iter(keys) {
        if let Some(one) = image.partition_by_id(key.0, key.1) {
            by_leader.entry(one.leader).or_default().push((*key, one.leader_epoch));
        }
    }
    let mut requests = Vec::new();
    for (leader, all) in by_leader {
        requests.extend(all.chunks(PER_REQUEST).map(|some| (leader, some.to_vec())));
    }
    requests
}
