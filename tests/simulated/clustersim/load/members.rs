//! Members of a classic group. They join, assign the partitions, send heartbeats and commit offsets. Occasionally one
//! leaves, or crashes without leaving.

use bytes::Bytes;
use odeon_actors::coordinators::coordinator_for;
use odeon_model::{ErrorCode, NodeId};
use odeon_tests::ClusterClient;
use odeon_tests::requests::{heartbeat_request, join_request, leave_request, sync_request};

use super::{OFFSETS_PARTITIONS, OFFSETS_TOPIC, Place, REQUEST_TIMEOUT, World, any_node};
use crate::clustersim::invariants;

/// The group of all members.
pub(super) const GROUP: &str = "crew";

/// A member's state in a generation.
struct Membership {
    coordinator: NodeId,
    generation: i32,
    /// The indexes of its partitions.
    owns: Vec<usize>,
}

/// How a member departs from its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    Leaves,
    Dies,
}

/// Decides at random whether a member departs now. None does after the cluster has healed.
pub(super) fn departure(world: &World) -> Option<Departure> {
    let departure = match world.rng.below(30) {
        0 => Some(Departure::Leaves),
        1 => Some(Departure::Dies),
        _ => None,
    };
    departure.filter(|_| !world.known().is_healed)
}

/// Runs a member, which rejoins after each departure.
pub(super) async fn run_member(world: World, number: usize) {
    let name = format!("member-{number}");
    world.known().progresses(&name);
    let mut client = world.cluster.client(&name).with_request_timeout(REQUEST_TIMEOUT * 3);
    let mut id = String::new();
    while !world.is_over() {
        world.pause(500).await;
        let Some(membership) = join(&world, &mut client, &mut id).await else {
            continue;
        };
        {
            let mut known = world.known();
            let place = (membership.generation, membership.owns.clone());
            known.members.insert((GROUP, number), place);
            known.counts.joined += 1;
            known.progresses(&name);
        }
        while !world.is_over() {
            world.pause(1_200).await;
            if !stay(&world, &mut client, &id, &membership).await {
                break;
            }
            world.known().progresses(&name);
            if let Some(departure) = departure(&world) {
                if departure == Departure::Leaves {
                    leave(&mut client, &membership, &id).await;
                }
                id.clear();
                break;
            }
        }
        world.known().members.remove(&(GROUP, number));
    }
}

/// Joins and syncs. Returns `None` if the member must retry.
async fn join(world: &World, client: &mut ClusterClient, id: &mut String) -> Option<Membership> {
    let via = any_node(world)?;
    world.known().counts.operations += 3;
    let coordinator = client.find_coordinator(via, GROUP).await.ok()?;
    let request = join_request(GROUP, id, 3_000);
    let joined = client.call(coordinator, 9, &request).await.ok()?;
    super::limits::check_admitted(world, GROUP, joined.error_code);
    match ErrorCode::from_code(joined.error_code) {
        ErrorCode::None => id.clone_from(&joined.member_id),
        ErrorCode::MemberIdRequired => {
            *id = joined.member_id;
            return None;
        }
        ErrorCode::UnknownMemberId => {
            id.clear();
            return None;
        }
        _ => return None,
    }
    let partitions = world.group_places().len();
    let share = |number| share(number, joined.members.len(), partitions);
    let request = sync_request(GROUP, id, &joined, share);
    let synced = client.call(coordinator, 5, &request).await.ok()?;
    if synced.error_code != 0 {
        return None;
    }
    let owns: Vec<usize> = synced.assignment.iter().copied().map(usize::from).collect();
    let (generation, member) = (joined.generation_id, id.as_str());
    world.cluster.note(|| format!("{member} owns {owns:?} in generation {generation}"));
    invariants::groups::owned(&mut world.known(), GROUP, (generation, member), &owns);
    Some(Membership { coordinator, generation, owns })
}

/// The assignment that the group's leader gives to the member with this number: the indexes of its partitions.
fn share(number: usize, members: usize, partitions: usize) -> Bytes {
    let own = (0..partitions).filter(|place| place % members == number);
    own.map(|place| place as u8).collect::<Vec<u8>>().into()
}

/// Sends a heartbeat, and commits for one of the member's partitions. Returns whether both succeeded.
async fn stay(
    world: &World,
    client: &mut ClusterClient,
    id: &str,
    membership: &Membership,
) -> bool {
    let Membership { coordinator, generation, .. } = *membership;
    world.known().counts.operations += 1;
    let request = heartbeat_request(GROUP, (id, generation));
    let beat = client.call(coordinator, 4, &request).await;
    if !beat.is_ok_and(|beat| beat.error_code == 0) {
        return false;
    }
    let member = (id, generation);
    commit_own(world, client, coordinator, (GROUP, member), &membership.owns).await
}

/// Commits an offset for one of a member's partitions, with its id and its generation or epoch. Returns `false` if the
/// commit fails.
pub(super) async fn commit_own(
    world: &World,
    client: &mut ClusterClient,
    coordinator: NodeId,
    (group, member): (&str, (&str, i32)),
    owns: &[usize],
) -> bool {
    let places = world.group_places();
    let Some(place) = world.pick(owns).and_then(|n| places.get(*n)) else {
        return true;
    };
    let key = (group.to_owned(), place.clone());
    let offset = {
        let mut known = world.known();
        known.counts.operations += 1;
        let commit = known.commits.entry(key.clone()).or_default();
        commit.tried += 1;
        commit.tried
    };
    let committed =
        client.commit(coordinator, group, Some(member), (&place.0, place.1, offset)).await;
    if committed.is_err() {
        return false;
    }
    let home = coordinator_for(group, OFFSETS_PARTITIONS);
    let home: Place = (OFFSETS_TOPIC.to_owned(), home);
    world.announce_ack(coordinator, &home);
    let mut known = world.known();
    known.counts.commits += 1;
    let commit = known.commits.entry(key).or_default();
    commit.acknowledged = commit.acknowledged.max(Some(offset));
    true
}

async fn leave(client: &mut ClusterClient, membership: &Membership, id: &str) {
    let request = leave_request(GROUP, id);
    let _ = client.call(membership.coordinator, 5, &request).await;
}
