//! Members of a group with the consumer protocol (KIP-848). They report their partitions, follow the coordinator's
//! assignments and commit offsets. Occasionally one leaves, or crashes without leaving.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_actors::coordinators::coordinator_for;
use odeon_kernel::Clock;
use odeon_model::{ErrorCode, NodeId, TopicId};
use odeon_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use odeon_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use odeon_tests::ClusterClient;

use super::members::{Departure, commit_own, departure};
use super::{OFFSETS_PARTITIONS, OFFSETS_TOPIC, Place, REQUEST_TIMEOUT, World, any_node};
use crate::clustersim::invariants::groups;

/// The group of all members.
pub(super) const GROUP: &str = "fleet";
/// How long a member may take to revoke partitions, in ms.
const REBALANCE_TIMEOUT_MS: i32 = 3_000;

/// The member epochs with which a member joins and leaves.
const JOINING: i32 = 0;
const LEAVING: i32 = -1;

/// A member's state, from its last heartbeat response.
#[derive(Debug, Default)]
struct Member {
    id: String,
    epoch: i32,
    /// The indexes of its partitions, with the time of each assignment.
    works_on: BTreeMap<usize, Duration>,
}

/// Runs one member after another, each with a new id.
pub(super) async fn run_member(world: World, number: usize) {
    let name = format!("ship-{number}");
    world.known().progresses(&name);
    let mut client = world.cluster.client(&name).with_request_timeout(REQUEST_TIMEOUT);
    let mut incarnations = 0;
    while !world.is_over() {
        incarnations += 1;
        let mut member = Member { id: format!("{name}.{incarnations}"), ..Member::default() };
        while !world.is_over() {
            world.pause(1_200).await;
            let Some(coordinator) = member.beat(&world, &mut client).await else {
                continue;
            };
            let owns: Vec<usize> = member.works_on.keys().copied().collect();
            {
                let mut known = world.known();
                let place = (member.epoch, owns.clone());
                known.members.insert((GROUP, number), place);
                known.progresses(&name);
            }
            let named = (GROUP, (member.id.as_str(), member.epoch));
            commit_own(&world, &mut client, coordinator, named, &owns).await;
            if let Some(departure) = departure(&world) {
                if departure == Departure::Leaves {
                    let request = member.request(LEAVING);
                    let _ = client.call(coordinator, 1, &request).await;
                }
                break;
            }
        }
        world.known().members.remove(&(GROUP, number));
    }
}

impl Member {
    /// Sends a heartbeat and applies the response. Returns the coordinator on success.
    async fn beat(&mut self, world: &World, client: &mut ClusterClient) -> Option<NodeId> {
        let via = any_node(world)?;
        world.known().counts.operations += 2;
        let coordinator = client.find_coordinator(via, GROUP).await.ok()?;
        let topics = topics(world, coordinator)?;
        let request = self.full_request(&topics);
        let home = coordinator_for(GROUP, OFFSETS_PARTITIONS);
        let home: Place = (OFFSETS_TOPIC.to_owned(), home);
        let epoch = world.leads(coordinator, &home);
        let response = client.call(coordinator, 1, &request).await.ok()?;
        // An isolated coordinator does not know of its successor.
        let is_current = epoch.is_some() && world.leads(coordinator, &home) == epoch;
        super::limits::check_admitted(world, GROUP, response.error_code);
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                self.follow(world, &topics, response, is_current);
                Some(coordinator)
            }
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                self.epoch = JOINING;
                self.works_on.clear();
                None
            }
            _ => None,
        }
    }

    fn request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: epoch,
            ..Default::default()
        }
    }

    /// A heartbeat with all fields set, so that the response has the whole assignment.
    fn full_request(&self, topics: &[(TopicId, Place)]) -> ConsumerGroupHeartbeatRequest {
        let mut owned: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for (id, (_, partition)) in self.works_on.keys().filter_map(|place| topics.get(*place)) {
            owned.entry(*id).or_default().push(*partition);
        }
        let owned = owned.into_iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        });
        let mut names: Vec<String> = topics.iter().map(|(_, (name, _))| name.clone()).collect();
        names.dedup();
        ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(names),
            topic_partitions: Some(owned.collect()),
            ..self.request(self.epoch)
        }
    }

    /// Applies a heartbeat response.
    fn follow(
        &mut self,
        world: &World,
        topics: &[(TopicId, Place)],
        response: ConsumerGroupHeartbeatResponse,
        is_current: bool,
    ) {
        let now = world.clock.monotonic();
        let assigned = response.assignment.unwrap_or_default().topic_partitions;
        let is_assigned = |(id, (_, partition)): &(TopicId, Place)| {
            let mut assigned = assigned.iter().filter(|topic| topic.topic_id == *id);
            assigned.any(|topic| topic.partitions.contains(partition))
        };
        let owns = topics.iter().enumerate().filter(|(_, topic)| is_assigned(topic));
        let owns: Vec<usize> = owns.map(|(place, _)| place).collect();
        let mut known = world.known();
        if is_current {
            groups::works_on(&mut known, &self.id, &self.works_on);
            for place in &owns {
                known.given.insert(*place, (self.id.clone(), now));
            }
        }
        known.counts.joined += u64::from(self.epoch == JOINING);
        self.epoch = response.member_epoch;
        groups::owned(&mut known, GROUP, (self.epoch, self.id.as_str()), &owns);
        let since = |place: &usize| *self.works_on.get(place).unwrap_or(&now);
        self.works_on = owns.iter().map(|place| (*place, since(place))).collect();
    }
}

/// Each partition with its topic's id, as a node knows it.
fn topics(world: &World, node: NodeId) -> Option<Vec<(TopicId, Place)>> {
    let image = world.cluster.image(node)?;
    let places = world.group_places().into_iter();
    places.map(|place| Some((image.topic(&place.0)?.id, place))).collect()
}
