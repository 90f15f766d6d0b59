//! Reads `status`, follows its remedies, and compares what consumers get from both clusters.

use std::collections::BTreeMap;

use odeon_client::Client;
use odeon_kernel::Clock;
use odeon_mirror::status::Status;
use odeon_mirror::{Mirror, MirrorConfig};
use odeon_model::mirror::MirrorProblem;
use odeon_records::RecordView;
use odeon_tests::TestCluster;
use odeon_tests::cluster::committed_records;

use super::{COMPACTED, PLAIN, SECOND, Standby, TRANSACTIONAL};
use crate::client_machine::observer;
use crate::clustersim::commands::health;
use crate::mirrorsim::{Pair, RECOVERY};

type Place = (&'static str, i32);

async fn start(cluster: &TestCluster, (topic, index): (&str, i32)) -> Option<(i32, i64)> {
    let leader = Some(cluster.leader_of(topic, index)?.0).filter(|id| *id > 0)?;
    let start = cluster.client("checker").offset(leader, topic, index, -2).await;
    Some((leader, start.ok()?))
}

/// Returns a partition's log start and its committed records, unless a request fails.
pub async fn read(
    cluster: &TestCluster,
    place: (&str, i32),
) -> Option<(i64, BTreeMap<i64, RecordView>)> {
    let (leader, start) = start(cluster, place).await?;
    let mut client = cluster.client("checker");
    let (records, is_whole) = committed_records(&mut client, leader, place, start).await?;
    is_whole.then(|| (start, records.into_iter().map(|one| (one.offset, one)).collect()))
}

pub async fn status(pair: &Pair, config: &MirrorConfig) -> Option<Status> {
    let source = Client::with_config(observer(&pair.source)).await.ok()?;
    let target = Client::with_config(observer(&pair.target)).await.ok()?;
    let mirror = Mirror::new(source, target, config.clone()).await.ok()?;
    Status::of_mirror(&mirror).await.ok()
}

impl Standby {
    fn places(&self) -> Vec<Place> {
        let image = self.pair.source.newest_image().unwrap();
        let partitions = |name| {
            let count = image.topic(name).map_or(0, |topic| topic.partition_count());
            (0..count).map(move |index| (name, index))
        };
        PLAIN.into_iter().chain([TRANSACTIONAL]).flat_map(partitions).collect()
    }

    /// One replica can remove records that the next leader still has.
    fn has_replicated_source(&self) -> bool {
        self.pair.source.ids().count() > 1
    }

    /// Compares the clusters if `status` has no problem and no lag. Otherwise returns its problems.
    pub(super) async fn check_status(&self) -> Option<Vec<MirrorProblem>> {
        let status = Box::pin(status(&self.pair, &self.config)).await.unwrap_or_default();
        let is_clear = status.problems.is_empty() && status.lag() == Some(0);
        (!is_clear || Box::pin(self.compare()).await.is_none()).then_some(status.problems)
    }

    pub(super) async fn settle(&self) {
        let deadline = self.clock.monotonic() + 2 * RECOVERY;
        self.clock.sleep(2 * SECOND).await;
        while let Some(problems) = self.check_status().await {
            self.pair.target.note(|| format!("status has {problems:?}"));
            assert!(self.clock.monotonic() < deadline, "status keeps a lag or {problems:?}");
            for problem in &problems {
                Box::pin(self.follow_remedy(problem)).await;
            }
            self.at_source.finish().await;
            self.clock.sleep(7 * SECOND).await;
        }
    }

    async fn follow_remedy(&self, problem: &MirrorProblem) {
        let (cause, topic) = (&problem.cause, problem.topic.as_deref().unwrap_or_default());
        if cause.contains("removed from the copy") && !self.has_replicated_source() {
            let is_requested =
                self.at_target.intent().log.iter().any(|line| line.contains("delete-records"));
            assert!(is_requested, "a copy has expired records: {cause}");
        }
        let claims_loss = problem.remedy.contains("records that the source lost");
        assert!(!claims_loss || topic == PLAIN[1], "a lossless topic is stopped: {cause}");
        if problem.remedy.contains("delete the copy") {
            self.delete_copy(topic).await;
        } else if let Some(command) = problem.remedy.strip_prefix("run `odeon ") {
            let _ = self.at_target.run(command.split('`').next().unwrap()).await;
        }
    }

    /// Returns `None` if a partition cannot be read now.
    async fn compare(&self) -> Option<()> {
        for place in self.places() {
            // The idle source can only lose records, so it is read last.
            let (_, copy) = read(&self.pair.target, place).await?;
            let (start, source) = read(&self.pair.source, place).await?;
            let may_differ =
                self.has_replicated_source() && self.at_source.intent().ever(place.0, COMPACTED);
            let newest = BTreeMap::from_iter(source.values().map(|one| (&one.key, one.offset)));
            for (offset, record) in &source {
                let may_lack = may_differ && newest[&record.key] > *offset
                    || self.has_expiring_tombstones && record.value.is_none();
                match copy.get(offset) {
                    Some(copied) => assert_eq!(
                        (&copied.key, &copied.value),
                        (&record.key, &record.value),
                        "status is clear, and {place:?} differs"
                    ),
                    None => assert!(
                        may_lack,
                        "status is clear, and the copy of {place:?} lacks offset {offset}"
                    ),
                }
            }
            for last in BTreeMap::from_iter(copy.values().map(|one| (&one.key, one))).values() {
                let is_live = last.value.is_some() && last.offset >= start;
                assert!(
                    !is_live || source.contains_key(&last.offset),
                    "only the copy of {place:?} has {last:?}"
                );
            }
            self.counts().read += source.len() as u64;
        }
        Some(())
    }

    pub(super) fn check_replicas(&self) {
        for (topic, index) in self.places() {
            let [theirs, ours] = [&self.pair.source, &self.pair.target].map(|cluster| {
                cluster.newest_image().unwrap().partition(topic, index).unwrap().replicas.len()
            });
            assert_eq!(ours, theirs.min(self.pair.target.ids().count()), "the replicas of {topic}");
        }
    }

    pub(super) async fn check_outage_is_reported(&self) {
        let health = format!("{:?}", health(&self.pair.target).await);
        assert!(health.contains("disk space"), "health misses the absent copier: {health}");
    }

    /// The copies must release what the source has deleted.
    pub(super) async fn check_starts(&self) {
        if self.config.overrides_retention() {
            return;
        }
        for place in self.places() {
            let offset = |found: Option<(i32, i64)>| found.map(|(_, offset)| offset);
            let expected = offset(start(&self.pair.source, place).await);
            let follows = || async { offset(start(&self.pair.target, place).await) >= expected };
            self.pair.until("the log start follows", follows).await;
        }
    }
}
