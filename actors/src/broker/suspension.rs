//! Decides which replicas a broker stops because its metadata may no longer show who leads them.
//!
//! The controller cannot notify a broker that it cannot reach, or whose metadata log hangs. Such a broker would return
//! empty fetches and accept `acks=1` writes indefinitely. It therefore asks the other brokers whether it is fenced.
//!
//! Invariants:
//! - A broker with a session and working disks suspends nothing.
//! - The loss of all controllers suspends nothing while the running brokers reach each other.
//! - No acknowledged `acks=all` write depends on this module; leader epochs protect those.
//!
//! After `broker.session.timeout.ms` plus four election timeouts, the broker asks those that share a partition with it,
//! and the next four by id. It repeats that every 0.5 to 10 s, depending on their number.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use odeon_mesh::{LinkEvent, MAX_MESSAGE_BYTES, MeshError, decode, encode, handler};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;

use super::actor::BrokerArguments;
use super::reconcile::{Action, Which};
use crate::partition::{RoutingTable, Suspension};
use crate::settings::liveness;

/// A mesh service. If the caller is fenced or unregistered, it returns the index of the metadata that shows this.
const FENCED_AT: &str = "fenced-at";
/// The shortest pause before a broker without a session asks the other brokers.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The number of brokers that are asked even if they share no partition with this one.
const WITNESSES: usize = 4;

/// For each running replica that is now suspended, the action that starts it again.
pub(super) fn actions(own: NodeId, routing: &RoutingTable, image: &MetadataImage) -> Vec<Action> {
    let Some(suspension) = routing.suspension() else {
        return Vec::new();
    };
    let led = routing.all().into_iter().map(|route| route.view);
    let running = led.chain(routing.followers().into_iter().map(|one| one.view));
    let actions = running.filter_map(|view| {
        let partition = image.partition_by_id(view.topic_id, view.partition)?;
        let which =
            Which { topic: view.topic.clone(), topic_id: view.topic_id, partition: view.partition };
        suspension.covers(own, partition).then(|| match partition.leader == own {
            true => Action::Lead(which, partition.clone()),
            false => Action::Follow(which, partition.clone()),
        })
    });
    actions.collect()
}

/// Keeps the routing table's suspension up to date, and calls `on_change` after each change.
pub(super) async fn monitor(arguments: BrokerArguments, on_change: impl Fn()) {
    serve(&arguments);
    let mut statuses = arguments.status.watch();
    let (mut links, mut exited) = (arguments.mesh.links(), BTreeSet::new());
    let mut asked = 0;
    loop {
        while let Ok(event) = links.try_recv() {
            note_link(&mut exited, event);
        }
        let status = statuses.see();
        let mut suspension = status.disk_hung.then_some(Suspension::DiskHung);
        if !status.unfenced {
            let check = async {
                arguments.clock.sleep(pause_after(asked)).await;
                let image = arguments.image.get();
                let others = brokers_to_ask(&arguments, &image, &exited);
                asked = others.len();
                ask_brokers(&arguments, &image, others, &exited).await
            };
            tokio::select! {
                biased;
                _ = statuses.changed() => continue,
                found = check => suspension = found.or(suspension),
            }
        }
        if arguments.routing.set_suspension(suspension.clone()) {
            match suspension {
                Some(reason) => tracing::warn!(
                    ?reason,
                    "broker stops serving partitions that may have new leaders"
                ),
                None => tracing::info!("broker serves all its partitions again"),
            }
            on_change();
        }
        if status.unfenced {
            asked = 0;
            tokio::select! {
                biased;
                _ = statuses.changed() => {}
                Some(event) = links.recv() => note_link(&mut exited, event),
            }
        }
    }
}

/// Tracks the nodes whose exit the mesh has confirmed. They cannot have taken over.
fn note_link(exited: &mut BTreeSet<NodeId>, event: LinkEvent) {
    match event {
        LinkEvent::Dead(id, _) => exited.insert(id),
        LinkEvent::Up(id, _) | LinkEvent::Down(id, _) => exited.remove(&id),
    };
}

fn serve(arguments: &BrokerArguments) {
    let image = arguments.image.clone();
    let respond = handler(move |caller, _| {
        let image = image.get();
        let is_fenced = image.broker(caller).is_none_or(|broker| broker.fenced);
        let response = encode(&is_fenced.then_some(image.position().index), MAX_MESSAGE_BYTES);
        std::future::ready(response.map_err(|error| error.to_string()))
    });
    arguments.mesh.register(FENCED_AT, respond);
}

/// Without a controller, all brokers ask at the same time. If each asked all others twice a second, that load could
/// keep a large cluster from electing one.
fn pause_after(asked: usize) -> Duration {
    CHECK_INTERVAL * (1 + asked.saturating_sub(WITNESSES)).min(20) as u32
}

/// Selects the brokers that share a partition with `own`, and the [`WITNESSES`] that follow it by id among `running`.
/// The metadata may be stale, but any broker that reaches the controller can report that `own` is fenced.
fn select_peers<'a>(
    own: NodeId,
    running: &'a BTreeSet<NodeId>,
    assignments: impl Iterator<Item = &'a [NodeId]>,
) -> BTreeSet<NodeId> {
    let witnesses = running.range(own..).skip(1).chain(running.range(..own)).take(WITNESSES);
    let peers = assignments.filter(|replicas| replicas.contains(&own)).flatten().chain(witnesses);
    peers.copied().filter(|id| *id != own).collect()
}

fn brokers_to_ask(
    arguments: &BrokerArguments,
    image: &MetadataImage,
    exited: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let own = image.broker(arguments.node_id);
    if own.is_none_or(|own| own.fenced || own.incarnation_id != arguments.incarnation_id) {
        // This metadata gives the process no leaderships.
        return BTreeSet::new();
    }
    let running = image.brokers().filter(|broker| !broker.fenced && !exited.contains(&broker.id));
    let running = running.map(|broker| broker.id).collect();
    let partitions = image.topics().flat_map(|topic| topic.partitions.values());
    let assignments = partitions.map(|partition| &partition.replicas[..]);
    let mut peers = select_peers(arguments.node_id, &running, assignments);
    peers.retain(|id| image.broker(*id).is_some());
    peers
}

async fn ask_brokers(
    arguments: &BrokerArguments,
    image: &MetadataImage,
    others: BTreeSet<NodeId>,
    exited: &BTreeSet<NodeId>,
) -> Option<Suspension> {
    let deadline = liveness(&arguments.properties).session_timeout;
    let ask = |id| arguments.mesh.call(id, FENCED_AT, Bytes::new(), deadline);
    let responses = join_all(others.iter().copied().map(ask)).await;
    let mut unreachable = BTreeSet::new();
    for (id, response) in others.into_iter().zip(responses) {
        match response.map(|bytes| decode::<Option<u64>>(&bytes, MAX_MESSAGE_BYTES)) {
            Ok(Ok(Some(index))) if index > image.position().index => {
                return Some(Suspension::Fenced);
            }
            // Older releases and starting brokers do not offer the service.
            Ok(Ok(_)) | Err(MeshError::UnknownService(_)) => {}
            _ if exited.contains(&id) => {}
            _ => drop(unreachable.insert(id)),
        }
    }
    (!unreachable.is_empty()).then_some(Suspension::Unreachable(unreachable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_asks_those_that_share_a_partition_and_four_witnesses() {
        let assignments = [&[58, 10, 20][..], &[30, 58, 99], &[40, 41, 42]];
        let peers = select_peers(58, &(1..=60).collect(), assignments.into_iter());
        assert_eq!(Vec::from_iter(peers), [1, 2, 10, 20, 30, 59, 60, 99]);
        let peers = select_peers(2, &(1..=3).collect(), std::iter::empty());
        assert_eq!(Vec::from_iter(peers), [1, 3]);
    }

    #[test]
    fn the_pause_grows_with_the_brokers_that_were_asked() {
        let pauses = [0, 4, 5, 13, 299].map(|asked| pause_after(asked).as_millis());
        assert_eq!(pauses, [500, 500, 1_000, 5_000, 10_000]);
    }
}
