//! What a cluster must serve, upload and report.
//!
//! - A fetch may fail, but it returns only records that the cluster has acknowledged or inherited.
//! - A cluster with another history in its store reports `needs_take_over`, and still serves all its records that have
//!   not expired.
//! - After a round, and a take-over if the cluster asks for one, uploads resume and the store has only that cluster's
//!   history.
//! - A recovered cluster changes no object before its take-over, and no object of a partition is overwritten.
//! - While nothing can be uploaded, the disks stay within `retention.bytes` and three segments.

use std::sync::Mutex;
use std::time::Duration;

use odeon_actors::tiering::StoreFaults;
use odeon_kernel::Clock;
use odeon_kernel::locks::lock;
use odeon_model::ErrorCode;
use odeon_tests::ClusterClient;
use odeon_tests::cluster::ops::{AttemptError, AttemptResult};

use super::super::TOPIC;
use super::World;
use super::site::{Ledger, Site};

/// How long requests may still fail while uploads must resume. A rebuild or a comparison of many segments starts again
/// after any failure, so it may need a store that works.
const FAULTY: Duration = Duration::from_secs(3);

impl World {
    /// The first offset of a history that no total retention may have deleted.
    pub(super) fn first_kept(&self, ledger: &Ledger) -> usize {
        let state = self.state();
        let in_store = ledger.values.partition_point(|value| state.expired.contains(value));
        in_store.max(ledger.expired)
    }
}

impl Site {
    /// Fetches once, and returns the number of records. A fetch may fail, but only returns records of `ledger`.
    async fn fetch(
        &self,
        client: &mut ClusterClient,
        ledger: &Mutex<Ledger>,
        from: usize,
    ) -> AttemptResult<usize> {
        let leader = self.topic.leader(0).await;
        let (found, _) = client.fetch(leader, TOPIC, 0, from as i64, 200).await?;
        self.world.state().counts.read += found.len() as u64;
        let ledger = lock(ledger);
        for (expected, (offset, value)) in (from..).zip(&found) {
            assert_eq!(
                *offset as usize, expected,
                "cluster {} skips records in a fetch",
                self.number
            );
            let own = ledger.values.get(expected);
            assert!(
                own == Some(value),
                "cluster {} serves another history's record at offset {offset}: {value}, not {own:?}",
                self.number
            );
        }
        Ok(found.len())
    }

    /// Fetches from random offsets, also during faults.
    pub(super) async fn sample(self) {
        let mut client = self.cluster.client("sampler");
        loop {
            self.world.sleep(300).await;
            let from = self.world.rng.below(self.ledger().acknowledged as u64) as usize;
            let fetched = self.fetch(&mut client, &self.ledger, from).await;
            assert!(
                fetched != Err(AttemptError::Code(ErrorCode::OffsetOutOfRange))
                    || from < self.first_kept(),
                "cluster {} has dropped offset {from}, which has not expired: {}",
                self.number,
                self.describe()
            );
        }
    }

    /// Checks that the cluster serves the records of `ledger` before `end`, except those that have expired.
    pub(super) async fn check_serves(&self, ledger: &Mutex<Ledger>, end: usize) {
        let mut client = self.cluster.client("reader");
        let mut next = self.world.first_kept(&lock(ledger));
        let mut failures = 0;
        while next < end {
            match self.fetch(&mut client, ledger, next).await {
                Ok(count @ 1..) => next += count,
                failed => {
                    failures += 1;
                    assert!(
                        failures < 200,
                        "cluster {} does not serve offset {next} of {end}: {failed:?}; {}",
                        self.number,
                        self.describe()
                    );
                    self.world.sleep(100).await;
                }
            }
        }
    }

    pub(super) async fn check_serves_all(&self) {
        let end = self.ledger().acknowledged;
        self.check_serves(&self.ledger, end).await;
    }

    /// Whether the store's last record is not in this history. Histories that have diverged never agree again.
    fn is_store_foreign(&self) -> bool {
        let last = self.world.stored(self.world.tiered_end().saturating_sub(1)).pop();
        last.is_some_and(|(offset, value)| self.ledger().values.get(offset) != Some(&value))
    }

    pub(super) async fn check_reports_foreign_segments(&self) {
        if self.is_store_foreign() {
            self.until("it reports foreign segments", || self.needs_take_over()).await;
        }
    }

    /// Whether the store has this history up to `end`, and the leader reports no problem.
    fn has_uploaded(&self, end: usize) -> bool {
        let is_healthy = |stats: odeon_model::TieredStats| {
            stats.error.is_none() && !stats.needs_take_over && !stats.is_unreadable
        };
        self.world.tiered_end() >= end
            && !self.is_store_foreign()
            && self.stats().is_some_and(is_healthy)
    }

    /// Checks that a new record is uploaded, and that the store then has this history and no other.
    pub(super) async fn check_uploads(&self) {
        let end = self.ledger().values.len() + 1;
        let deadline = self.world.clock.monotonic() + FAULTY;
        let is_over = || self.has_uploaded(end) || self.world.clock.monotonic() >= deadline;
        self.until("the store's faults end", is_over).await;
        if !self.has_uploaded(end) {
            self.set_store_faults(StoreFaults::default());
        }
        self.until("it uploads", || self.has_uploaded(end)).await;
        let (manifest, kept) = (self.world.manifest(), self.first_kept());
        // A rebuilt manifest lists the expired offsets as a gap without objects, until the cluster may delete.
        let gap = manifest.segments.first().filter(|first| first.attempt == 0);
        let start = gap.map_or(manifest.log_start, |gap| gap.end_offset) as usize;
        assert!(
            start <= kept,
            "the store starts at offset {start}, but only {kept} records have expired"
        );
        let (stored, ledger) = (self.world.stored(start), self.ledger());
        for (offset, value) in stored {
            let own = ledger.values.get(offset);
            assert!(
                own == Some(&value),
                "the store of cluster {} has another history's record at offset {offset}: {value}, not {own:?}",
                self.number
            );
        }
    }

    /// Applies the remedy if the cluster asks for it, and checks that the cluster is whole. No other one may run.
    pub(super) async fn settle(&self) {
        self.set_store_faults(StoreFaults::default());
        self.check_reports_foreign_segments().await;
        let end = self.ledger().values.len() + 1;
        self.until("it uploads or reports why not", || {
            self.has_uploaded(end) || self.needs_take_over()
        })
        .await;
        if self.needs_take_over() {
            self.take_over().await;
        }
        self.check_uploads().await;
        let is_released =
            |id| self.log(id).is_some_and(|log| log.view().local_start() >= end as i64);
        self.until("its disks are freed", || self.cluster.ids().all(is_released)).await;
        self.check_serves_all().await;
    }
}
