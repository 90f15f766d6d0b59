//! The applications, which run at either cluster: a producer, and a worker that pays each order in a transaction.

use odeon_kernel::Clock;
use odeon_tests::TestCluster;
use odeon_tests::cluster::{Protocol, TransactionalProducer};

use super::{AUDIT, PRICES, World};
use crate::clustersim::entries;
use crate::clustersim::mirror::{GROUP, ORDERS, PAYMENTS, Place};
use crate::clustersim::random::Choose;

/// The number of old records at the start of [`ORDERS`] and [`AUDIT`]. The worker starts after them.
pub(super) const HISTORY: i64 = 2;
/// Two records fill a segment.
const VALUE_BYTES: usize = 450;

/// An acknowledged record.
#[derive(Debug, Clone)]
pub(super) struct Written {
    pub(super) place: Place,
    pub(super) offset: i64,
    pub(super) key: String,
    /// No other record has this value.
    pub(super) value: String,
    /// The number of failovers before it.
    pub(super) failovers: u64,
    /// Whether the standby lacked it after the failover, so that it must be saved.
    pub(super) is_stranded: bool,
}

impl World {
    fn new_value(&self) -> String {
        let mut ledger = self.ledger();
        ledger.counts.operations += 1;
        format!("#{}", ledger.counts.operations)
    }

    fn acknowledge(&self, place: Place, offset: i64, key: String, value: String) {
        let mut ledger = self.ledger();
        let failovers = ledger.counts.failovers;
        ledger.records.push(Written { place, offset, key, value, failovers, is_stranded: false });
        ledger.counts.acknowledged += 1;
    }

    /// Writes the records that a standby with its own retention deletes.
    pub(super) async fn write_history(&self) {
        let primary = &self.pair.source;
        for _ in 0..HISTORY {
            self.write(primary, ORDERS, 1_000).await;
            self.write(primary, AUDIT, 1_000).await;
        }
        if self.config.overrides_retention() {
            // A newer record in the same segment would keep them.
            for (topic, index) in [ORDERS, AUDIT] {
                let is_deleted = || async {
                    let log = self.pair.target.log(1, topic, index);
                    log.is_some_and(|log| log.view().log_start() == HISTORY)
                };
                self.pair.until("the standby deletes the old records", is_deleted).await;
            }
        }
        if self.rng.one_in(2) {
            self.write(primary, AUDIT, self.clock.now_ms()).await;
        }
    }

    /// Writes one record with a new idempotent producer, as a restarted application does.
    pub(super) async fn write(&self, cluster: &TestCluster, place: Place, timestamp_ms: i64) {
        let init = || async { cluster.client("producer").init_producer(1).await.ok() };
        let (id, epoch) = self.retry("a producer id", init).await;
        let (key, value) = (self.rng.below(3).to_string(), self.new_value());
        let batch =
            entries::batch((id, epoch, 0), &[format!("{key}={value}")], VALUE_BYTES, timestamp_ms);
        let offset = Box::pin(cluster.topic(place.0).produce_batch(place.1, batch)).await;
        self.acknowledge(place, offset, key, value);
    }

    async fn worker(&self, cluster: &TestCluster) -> TransactionalProducer {
        let protocol = self.rng.one_of(&[Protocol::Classic, Protocol::Second]);
        let mut worker = TransactionalProducer::new(cluster, GROUP, protocol);
        worker.take_over(900_000).await.unwrap();
        worker
    }

    /// Writes `count` orders and prices, and pays all orders from the group's offset on. The last transaction commits.
    pub(super) async fn work(&self, cluster: &TestCluster, count: u64) {
        let mut worker = Box::pin(self.worker(cluster)).await;
        let mut position = self.position(cluster).await.max(HISTORY);
        for remaining in (0..count).rev() {
            self.write(cluster, ORDERS, self.clock.now_ms()).await;
            self.write(cluster, PRICES, self.clock.now_ms()).await;
            let orders = Box::pin(cluster.topic(ORDERS.0).fetch(ORDERS.1, position)).await;
            let (next, mut payments) = (position + orders.len() as i64, Vec::new());
            for order in orders {
                let place = self.rng.one_of(&PAYMENTS);
                let value = format!("{} pays {}", self.new_value(), order.trim_end());
                let offset = worker.send(place.0, place.1, &value).await.unwrap();
                payments.push((place, offset, value));
            }
            self.pause(600).await;
            worker.commit_offset(GROUP, ORDERS, next).await.unwrap();
            let commits = remaining == 0 || !self.rng.one_in(3);
            worker.end(commits).await.unwrap();
            if commits {
                for (place, offset, value) in payments {
                    self.acknowledge(place, offset, value.clone(), value);
                }
                position = next;
                let mut ledger = self.ledger();
                ledger.position = next;
                ledger.counts.commits += 1;
            }
        }
        let is_visible = || async { self.position(cluster).await == position };
        self.pair.until("the last commit is visible", is_visible).await;
    }

    /// Begins a transaction at the primary, with an offset that would skip orders. It does not time out during a run.
    pub(super) async fn leave_transaction_open(&self) {
        let mut worker = Box::pin(self.worker(&self.pair.source)).await;
        let place = self.rng.one_of(&PAYMENTS);
        worker.send(place.0, place.1, "never committed").await.unwrap();
        worker.commit_offset(GROUP, ORDERS, 1_000).await.unwrap();
        self.note(&format!("a transaction stays open in {place:?}"));
    }
}
