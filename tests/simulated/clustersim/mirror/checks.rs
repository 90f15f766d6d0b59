//! Collects the committed batches of both clusters during the run, and checks the copies against the source.
//!
//! - Until its promotion, a mirrored topic commits only the source's batches, byte for byte, and a failover's abort
//!   markers. After it, a mirrored topic gets only the waiting producer's records, once and in order.
//! - A mirrored topic keeps every batch that it has committed. After `promote`, it has all of the source's.
//! - No record is committed before its schema, and no position before its records and their transaction's marker.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use odeon_kernel::Clock;
use odeon_metadata::ConfigResource;
use odeon_model::TopicPartition;
use odeon_model::mirror::MirrorState;
use odeon_records::{BatchHeader, ControlRecord, Limits, records, split_batches};
use odeon_tests::TestCluster;
use odeon_tests::cluster::read_committed;
use odeon_tests::records::{is_intact, read};
use serde_json::Value;

use super::load::EARLY;
use super::{Counts, GROUP, HandOver, ORDERS, PAYMENTS, PLACES, POSITIONS, Place, SCHEMAS, World};

/// The copy may have the `record` at this offset only when another copy has reached the end that it `needs`.
#[derive(Debug)]
pub(super) struct Dependency {
    pub(super) record: (Place, i64),
    pub(super) needs: (Place, i64),
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) counts: Counts,
    pub(super) is_stopping: bool,
    /// From then on, the source's logs have another history.
    pub(super) is_source_lost: bool,
    pub(super) schemas: BTreeMap<i64, Value>,
    pub(super) dependencies: Vec<Dependency>,
    /// The payment that each offset of the group follows, unless it was aborted.
    pub(super) payments: BTreeMap<i64, (Place, i64)>,
    /// The group's last offset that the target has returned.
    pub(super) position: i64,
    source: Logs,
    copies: Logs,
    /// The number of batches that each copy shares with the source.
    copied: BTreeMap<Place, usize>,
}

/// A batch without its leader epoch, which belongs to its cluster.
#[derive(Debug, Clone)]
struct Batch(BatchHeader, Bytes);

impl PartialEq for Batch {
    fn eq(&self, other: &Self) -> bool {
        self.1[..12] == other.1[..12] && self.1[16..] == other.1[16..]
    }
}

impl Batch {
    fn split(set: Bytes) -> impl Iterator<Item = Self> {
        assert!(is_intact(&set));
        split_batches(set).map(|batch| batch.map(|(header, bytes)| Self(header, bytes)).unwrap())
    }

    fn is_abort_marker(&self) -> bool {
        let mut all = records(&self.1, Limits::default()).map(Result::unwrap);
        self.0.is_control()
            && all.all(|one| {
                let marker = ControlRecord::parse(one.key.as_deref(), one.value.as_deref());
                matches!(marker, Ok(ControlRecord::Abort { .. }))
            })
    }
}

/// Every batch that any replica has counted as committed.
#[derive(Default)]
struct Logs(BTreeMap<Place, Vec<Batch>>);

impl Logs {
    fn of(&self, place: Place) -> &[Batch] {
        self.0.get(&place).map_or(&[], Vec::as_slice)
    }

    fn end(&self, place: Place) -> i64 {
        self.of(place).last().map_or(0, |last| last.0.next_offset())
    }

    /// Returns whether there are new batches.
    fn collect(&mut self, cluster: &TestCluster) -> bool {
        let mut has_grown = false;
        for place in PLACES {
            let name = TopicPartition::new(place.0, place.1);
            let logs = cluster
                .ids()
                .filter_map(|id| cluster.with_node(id, |node| node.handle().logs.get(&name))?);
            for log in logs {
                let end = log.view().high_watermark();
                while self.end(place) < end {
                    let found = log.reader().read(self.end(place), 1 << 20, end, true).unwrap();
                    assert!(found.next_offset > self.end(place), "{name} cannot be read");
                    let batches = Batch::split(found.records.to_vec().into());
                    self.0.entry(place).or_default().extend(batches);
                    has_grown = true;
                }
            }
        }
        has_grown
    }
}

impl World {
    /// Checks the copies and the group's offset until it is dropped.
    pub(super) async fn monitor(&self) {
        let logs = async {
            loop {
                self.observe();
                self.clock.sleep(Duration::from_millis(40)).await;
            }
        };
        let positions = async {
            loop {
                self.clock.sleep(Duration::from_millis(200)).await;
                self.check_position().await;
            }
        };
        let ((), ()) = join(logs, positions).await;
    }

    /// Checks the copies' new batches. It must be called before a node is killed, which may be alone in knowing of a
    /// commit.
    pub(super) fn observe(&self) {
        let ledger = &mut *self.ledger();
        if !ledger.is_source_lost {
            ledger.source.collect(&self.pair.source);
        }
        if !ledger.copies.collect(&self.pair.target) {
            return;
        }
        for place in PLACES {
            let (copy, source) = (ledger.copies.of(place), ledger.source.of(place));
            let copied = copy.iter().zip(source).take_while(|(a, b)| a == b).count();
            ledger.copied.insert(place, copied);
            let state = self.pair.state(&ConfigResource::topic(place.0));
            for batch in &copy[copied..] {
                let is_allowed = match state {
                    Some(MirrorState::Promoted) => true,
                    Some(MirrorState::Sealed) => batch.is_abort_marker(),
                    _ => false,
                };
                assert!(
                    is_allowed,
                    "the {state:?} copy of {place:?} has a batch that its source lacks: {:?}",
                    batch.0
                );
            }
        }
        for Dependency { record, needs } in &ledger.dependencies {
            let end = ledger.copies.end(needs.0);
            let what = if needs.0 == SCHEMAS { "its schema" } else { "its records" };
            assert!(
                ledger.copies.end(record.0) <= record.1 || end >= needs.1,
                "{record:?} is copied before {what}: it needs {needs:?}, but that copy ends at {end}"
            );
        }
    }

    /// Reads the group's offset at the target, and checks that the records before it are there.
    async fn check_position(&self) -> Option<i64> {
        let (coordinator, _) =
            self.pair.target.leader_of("__consumer_offsets", 0).filter(|(id, _)| *id > 0)?;
        let mut client =
            self.pair.target.client("monitor").with_request_timeout(Duration::from_millis(500));
        let position = client.committed(coordinator, GROUP, ORDERS.0, ORDERS.1).await.ok()?;
        if position >= 0 {
            self.observe();
            let mut ledger = self.ledger();
            ledger.position = position;
            let payment = ledger.payments.get(&position);
            let (place, offset) = *payment.expect("the source has committed the copied offset");
            assert!(
                ledger.copies.end(ORDERS) >= position && ledger.copies.end(place) >= offset + 2,
                "the offset {position} is copied before its records"
            );
        }
        Some(position)
    }

    /// Waits until each copy has a batch that the source does not have yet.
    pub(super) async fn until_copies_pass_the_source(&self) {
        self.observe();
        let ends = PLACES.map(|place| (place, self.ledger().source.end(place)));
        let have_passed = || async {
            let ledger = self.ledger();
            ends.iter().all(|(place, end)| ledger.copies.end(*place) > *end)
        };
        self.pair.until("the copies pass the backup", have_passed).await;
    }

    /// Checks what applications find at the target after the hand-over.
    pub(super) async fn check(&self, command: HandOver) {
        let topics = PLACES.map(|place| ConfigResource::topic(place.0));
        for resource in topics.iter().chain([&ConfigResource::group(GROUP)]) {
            assert_eq!(self.pair.state(resource), Some(MirrorState::Promoted), "{resource:?}");
        }
        for place in [ORDERS, PAYMENTS[0], PAYMENTS[1], POSITIONS] {
            self.check_copy(place, command).await;
        }
        let is_readable = || async { self.check_position().await.is_some() };
        self.pair.until("the group's offset is readable", is_readable).await;
        let (position, payments) = {
            let ledger = self.ledger();
            (ledger.position, ledger.payments.clone())
        };
        if command == HandOver::Promote {
            assert_eq!(payments.keys().last(), Some(&position));
        }
        for place in PAYMENTS {
            let mut found = self.read_committed(place).await;
            if place == PAYMENTS[1] {
                // A transaction that is still open would hide them.
                assert_eq!(found.split_off(found.len().saturating_sub(EARLY.len())), EARLY);
            }
            let own = payments.iter().filter(|(_, payment)| payment.0 == place);
            let all = Vec::from_iter(own.clone().map(|(next, _)| format!("up to {next}")));
            let skipped = own.filter(|(next, _)| **next <= position).count();
            assert!(
                all.starts_with(&found) && found.len() >= skipped,
                "{place:?} has {found:?} of {all:?}, and the group continues at {position}"
            );
        }
        let target = &self.pair.target;
        for id in target.topic(ORDERS.0).fetch(0, 0).await {
            let found =
                self.registry(target, "GET", &format!("/schemas/ids/{id}"), &Value::Null).await;
            let mut ledger = self.ledger();
            assert_eq!(found["schema"], ledger.schemas[&id.parse::<i64>().unwrap()]);
            ledger.counts.read += 1;
        }
        self.register(target).await;
    }

    /// Checks that a copy has kept all its batches, and what follows those of the source.
    async fn check_copy(&self, place: Place, command: HandOver) {
        let (target, mut client) = (&self.pair.target, self.pair.target.client("checker"));
        let (topic, mut served) = (target.topic(place.0), Vec::<Batch>::new());
        let end = topic.end(place.1).await;
        while let next = served.last().map_or(0, |last| last.0.next_offset())
            && next < end
        {
            let leader = topic.leader(place.1).await;
            match client.fetch_set(leader, place, next, 100).await {
                Ok((set, _)) => served.extend(Batch::split(set)),
                Err(_) => self.pause(400).await,
            }
        }
        self.observe();
        let ledger = self.ledger();
        assert!(
            served == ledger.copies.of(place),
            "the copy of {place:?} has lost or changed a batch"
        );
        let (copied, mut rest) = served.split_at(ledger.copied[&place]);
        if command == HandOver::Promote {
            let late = usize::from(place == ORDERS);
            assert_eq!(copied.len() + late, ledger.source.of(place).len(), "{place:?}");
        } else if rest.first().is_some_and(Batch::is_abort_marker) {
            rest = &rest[1..];
        }
        let own =
            Vec::from_iter(rest.iter().flat_map(|batch| read(&batch.1)).map(|(.., value)| value));
        assert_eq!(own, EARLY[..if place == PAYMENTS[1] { EARLY.len() } else { 0 }], "{place:?}");
        let transactional = served.iter().rfind(|batch| batch.0.is_transactional());
        assert!(
            transactional.is_none_or(|last| last.0.is_control()),
            "{place:?} has an open transaction"
        );
    }

    async fn read_committed(&self, place: Place) -> Vec<String> {
        let mut client = self.pair.target.client("checker");
        loop {
            match read_committed(&mut client, 1, place.0, place.1).await {
                Some(values) => return values,
                None => self.pause(400).await,
            }
        }
    }
}
