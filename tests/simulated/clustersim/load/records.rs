//! An idempotent producer for each partition, and a consumer of all partitions.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_kernel::{Clock, TaskGuard};
use odeon_model::{ErrorCode, NodeId};
use odeon_tests::ClusterClient;
use odeon_tests::cluster::ops::AttemptError;
use odeon_tests::records::{headers, is_intact};

use super::{REQUEST_TIMEOUT, any_node};
use crate::clustersim::known::Term;
use crate::clustersim::random::Choose;
use crate::clustersim::topics::EXPIRY;
use crate::clustersim::{Place, World, entries};

/// The number of keys in use at a time.
const KEYS: u64 = 8;

/// A client of one partition.
struct Session {
    world: World,
    place: Place,
    client: ClusterClient,
    /// The cached leader, until a request fails.
    leader: Option<NodeId>,
    /// The history to which the client's sequence or position belongs.
    history: Option<Term>,
}

/// Keeps a producer running for each partition that exists.
pub async fn produce(world: World) {
    let mut producers = BTreeMap::new();
    while !world.is_over() {
        let (image, mut current) = (world.image(), BTreeMap::new());
        for place in world.places() {
            let key = (image.topic(&place.0).unwrap().id, place.1);
            let start = || TaskGuard::spawn(Session::new(&world, "producer", place).produce());
            current.insert(key, producers.remove(&key).unwrap_or_else(start));
        }
        producers = current;
        world.pause(400).await;
    }
    for (_, mut producer) in producers {
        let _ = producer.join().await;
    }
}

/// Reads all partitions, and sometimes starts one again.
pub async fn consume(world: World) {
    let mut sessions = BTreeMap::new();
    while !world.is_over() {
        world.pause(world.setup.pause_ms).await;
        let place = world.rng.one_of(&world.places());
        let (session, next) = sessions
            .entry(place.clone())
            .or_insert_with(|| (Session::new(&world, "consumer", place), 0));
        let from = if world.rng.one_in(15) { 0 } else { *next };
        if let Some(position) = session.fetch(from).await {
            *next = position;
            world.known().progresses("consumer");
        }
    }
}

impl Session {
    fn new(world: &World, role: &str, place: Place) -> Self {
        let client = world.cluster.client(&format!("{role}-{}-{}", place.0, place.1));
        Self {
            world: world.clone(),
            place,
            client: client.with_request_timeout(REQUEST_TIMEOUT),
            leader: None,
            history: None,
        }
    }

    /// Takes the cached leader, or finds it in any node's metadata.
    async fn take_leader(&mut self) -> Option<NodeId> {
        self.world.known().counts.operations += 1;
        match self.leader.take() {
            Some(leader) => Some(leader),
            None => self
                .client
                .find_leader(any_node(&self.world)?, &self.place.0, self.place.1)
                .await
                .ok(),
        }
    }

    async fn produce(mut self) {
        let world = self.world.clone();
        while !world.is_over() {
            world.pause(200).await;
            let Some(via) = any_node(&world) else {
                continue;
            };
            let Ok((id, epoch)) = self.client.init_producer(via).await else {
                continue;
            };
            if !world.known().producer_ids.insert(id) {
                world.known().wrong(format!("the producer id {id} is given out twice"));
            }
            let mut sequence = 0;
            while !world.is_over() {
                let end = sequence + 1 + world.rng.below(3);
                let entries = Vec::from_iter((sequence..end).map(|number| self.entry(id, number)));
                let batch = entries::batch(
                    (id, epoch, sequence as i32),
                    &entries,
                    world.setup.value_bytes,
                    if world.ever(&self.place, EXPIRY) { world.clock.now_ms() } else { 1_000 },
                );
                if !self.send(batch.clone(), &entries).await {
                    break;
                }
                sequence = end;
                world.pause(world.setup.pause_ms).await;
                // The producer repeats the batch, as if the response had been lost.
                if world.rng.one_in(4) && !self.send(batch, &entries).await {
                    break;
                }
            }
        }
    }

    /// A key is used for a while and then never again, so that later writes do not hide a wrong value.
    fn entry(&self, producer: i64, number: u64) -> String {
        let key = (number / 3).saturating_sub(self.world.rng.below(KEYS));
        match self.world.is_compacted(&self.place) && self.world.rng.one_in(4) {
            true => format!("{key}="),
            false => format!("{key}={producer}.{number}"),
        }
    }

    /// Sends a batch until it is acknowledged. Returns `false` if the producer id must be abandoned.
    async fn send(&mut self, batch: Bytes, entries: &[String]) -> bool {
        let (world, place) = (self.world.clone(), self.place.clone());
        for attempt in 0..u64::MAX {
            world.pause(attempt.min(8) * 60).await;
            // A node that is stopping shows no term, but continues the history of its last acknowledgement.
            let earlier = self.leader.and(self.history);
            let Some(leader) = self.take_leader().await else {
                continue;
            };
            let term = world.term(leader, &place);
            let response = self.client.produce(leader, &place.0, place.1, batch.clone()).await;
            let history = world.history_of(&place, term.or(world.term(leader, &place)).or(earlier));
            world
                .cluster
                .note(|| format!("{place:?}: node {leader} responds {response:?} to {entries:?}"));
            let mut known = world.known();
            match response {
                Ok(base) => {
                    (self.leader, self.history) = (Some(leader), history);
                    for (offset, entry) in (base..).zip(entries).filter(|_| history.is_some()) {
                        known.observe_record(&place, offset, entry, "acknowledged as");
                        known.acknowledged.entry(place.clone()).or_default().insert(offset);
                        known
                            .timestamps_ms
                            .entry(place.clone())
                            .or_default()
                            .insert(offset, headers(&batch)[0].max_timestamp);
                        known.counts.acknowledged += 1;
                    }
                    known.written_at.insert(place.clone(), world.clock.monotonic());
                    known.write_errors.remove(&place);
                    world.announce_ack(leader, &place);
                    return true;
                }
                Err(AttemptError::Code(
                    code @ (ErrorCode::OutOfOrderSequenceNumber
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::DuplicateSequenceNumber
                    | ErrorCode::UnknownProducerId),
                )) => {
                    // The producer has one batch in flight, so the partition must have lost its state.
                    if history.is_some() && history == self.history {
                        known.wrong(format!(
                            "{place:?}: {entries:?} in sequence got {}",
                            code.name()
                        ));
                    }
                    break;
                }
                Err(error) => drop(known.write_errors.insert(place.clone(), error)),
            }
        }
        false
    }

    /// Fetches once, and returns the next position.
    async fn fetch(&mut self, from: i64) -> Option<i64> {
        let leader = self.take_leader().await?;
        let (world, place) = (&self.world, &self.place);
        let term = world.term(leader, place);
        let response = self.client.fetch_set(leader, (&place.0, place.1), from, 200).await;
        let history = world.history_of(place, term.or(world.term(leader, place)))?;
        if self.history.replace(history) != Some(history) {
            return Some(0);
        }
        if response == Err(AttemptError::Code(ErrorCode::OffsetOutOfRange)) {
            let start = world.cluster.log(leader, &place.0, place.1)?.view().log_start();
            if start <= from {
                world.known().wrong(format!(
                    "{place:?}: the consumer had read up to {from}, which node {leader} lacks"
                ));
            }
            return Some(start);
        }
        let ((set, _), mut known) = (response.ok()?, world.known());
        // Like Kafka, a node leaves the checksums of fetched batches to the client.
        if known.counts.damaged_disks > 0 && !is_intact(&set) {
            return None;
        }
        self.leader = Some(leader);
        let has_gaps = world.is_compacted(place) || history.1 > 0;
        for (expected, (offset, entry)) in (from..).zip(entries::read(&set).range(from..)) {
            if *offset != expected && !has_gaps {
                known.wrong(format!("{place:?}: a fetch skips from {expected} to {offset}"));
            }
            known.observe_record(place, *offset, entry, "read as");
            known.counts.read += 1;
        }
        // Compaction leaves batches without records.
        Some(headers(&set).last().map_or(from, |last| last.next_offset()))
    }
}
