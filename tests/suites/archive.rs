//! Uploads, total retention and remote reads on simulated clusters with a bucket in memory.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::tiering::{Manifest, RemotePartition, StoreFaults};
use odeon_kernel::Rng;
use odeon_kernel::sim::SimClock;
use odeon_log::Log;
use odeon_model::{NodeId, TieredStats, TopicId, TopicPartition};
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::batch;
use odeon_tests::{ClusterBuilder, TestCluster, poll_every};

use crate::cluster::print_logs;
use crate::deadlines::run_simulated;

mod clones;
mod deletion;
mod history;
mod reading;
mod remedies;
mod uploading;

const TOPIC: &str = "orders";

fn nodes(count: NodeId) -> ClusterBuilder {
    ClusterBuilder::new(count)
        .set("remote.log.manager.task.interval.ms", "100")
        .set("remote.log.manager.task.retry.backoff.ms", "20")
        .set("remote.log.manager.task.retry.backoff.max.ms", "100")
}

fn simulate<F>(builder: ClusterBuilder, test: impl FnOnce(TestCluster) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    print_logs();
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let builder = builder.simulated(&clock, &rng).tiered();
    run_simulated(&clock, &rng, async move { Box::pin(test(builder.start().await)).await });
}

fn down() -> StoreFaults {
    StoreFaults { failure_percent: 100, ..StoreFaults::default() }
}

/// Returns the value of the record at `offset`. A segment holds three of them.
fn value(offset: i64) -> String {
    format!("{offset:0250}")
}

/// A tiered topic with a replica on every node. Only its active segments stay on disk.
struct Tiered {
    cluster: TestCluster,
    topic: TestTopic,
    id: TopicId,
}

impl Tiered {
    async fn create(cluster: &TestCluster, partitions: i32, overrides: &[(&str, &str)]) -> Self {
        let mut configs = vec![
            ("remote.storage.enable", "true"),
            ("internal.segment.bytes", "1024"),
            ("local.retention.bytes", "1"),
            ("retention.ms", "-1"),
            ("file.delete.delay.ms", "0"),
        ];
        configs.retain(|(key, _)| overrides.iter().all(|(other, _)| other != key));
        configs.extend(overrides);
        let replicas = cluster.ids().count() as i16;
        let topic = cluster.create_topic_with(TOPIC, partitions, replicas, &configs).await;
        let leader = topic.leader(0).await;
        let id = cluster.image(leader).unwrap().topic(TOPIC).unwrap().id;
        Self { cluster: cluster.clone(), topic, id }
    }

    async fn produce(&self, offsets: Range<i64>) {
        for offset in offsets {
            let records = batch(self.cluster.clock().now_ms(), &[&value(offset)]);
            assert_eq!(self.topic.produce_batch(0, records).await, offset);
        }
    }

    async fn assert_holds(&self, offsets: Range<i64>) {
        assert_eq!(self.log(self.leader()).view().log_start(), offsets.start);
        let values = self.topic.fetch(0, offsets.start).await;
        let found: Vec<i64> = values.iter().map(|value| value.parse().unwrap()).collect();
        assert_eq!(found, offsets.collect::<Vec<_>>());
    }

    async fn set(&self, key: &str, value: &str) {
        self.cluster
            .client("admin")
            .set_topic_config(self.leader(), TOPIC, key, value)
            .await
            .unwrap();
    }

    fn set_faults(&self, faults: StoreFaults) {
        self.cluster.ids().for_each(|id| self.cluster.store(id).set_faults(faults));
    }

    fn leader(&self) -> NodeId {
        self.cluster.leader_of(TOPIC, 0).unwrap().0
    }

    fn log(&self, id: NodeId) -> Log {
        let partition = TopicPartition::new(TOPIC, 0);
        self.cluster.with_node(id, |node| node.handle().logs.get(&partition)).flatten().unwrap()
    }

    fn status(&self) -> Option<TieredStats> {
        let leader = Some(self.leader()).filter(|leader| *leader > 0)?;
        let node = self.cluster.with_node(leader, |node| node.handle().clone())?;
        node.tiering.as_ref()?.stats(&node.routing.get(self.id, 0)?.view)
    }

    fn has_error(&self, text: &str) -> bool {
        self.status().and_then(|status| status.error).is_some_and(|error| error.contains(text))
    }

    fn remote(&self) -> RemotePartition {
        RemotePartition::new(Arc::new(self.cluster.store(1).client()), self.id, 0)
    }

    /// Returns the keys of the topic's objects that contain `text`, in order.
    fn keys(&self, text: &str) -> Vec<String> {
        let (objects, id) = (self.cluster.store(1).objects(), self.id.to_string());
        objects.keys().filter(|key| key.starts_with(&id) && key.contains(text)).cloned().collect()
    }

    /// Replaces or deletes an object, and returns its contents.
    fn replace(&self, key: &str, bytes: Option<Bytes>) -> Option<Bytes> {
        let mut objects = self.cluster.store(1).objects();
        match bytes {
            Some(bytes) => objects.insert(key.to_owned(), bytes),
            None => objects.remove(key),
        }
    }

    fn manifest(&self) -> Manifest {
        let newest = self.keys("/0/manifest/").pop();
        newest.map_or_else(Manifest::default, |key| {
            Manifest::decode(&self.cluster.store(1).objects()[&key]).unwrap()
        })
    }

    async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let interval = Duration::from_millis(20);
        let has_held =
            poll_every(&self.cluster.clock(), interval, Duration::from_secs(30), condition).await;
        assert!(
            has_held,
            "{what}: {:?}\n{:?}\n{:#?}",
            self.status(),
            self.manifest(),
            self.keys("/0/")
        );
    }

    /// Waits until the leader's closed segments are only in the bucket, and that has no unlisted objects.
    async fn settle(&self) {
        self.until("the uploads settle", || {
            let (manifest, remote) = (self.manifest(), self.remote());
            let listed = manifest
                .segments
                .iter()
                .flat_map(|one| [remote.log_key(one), remote.meta_key(one)]);
            let stored: BTreeSet<String> = self.keys("/0/0").into_iter().collect();
            self.status().is_some_and(|status| {
                status.remote_bytes.is_some()
                    && status.upload_lag_bytes == 0
                    && status.error.is_none()
            }) && self.log(self.leader()).reader().segments().len() == 1
                && self.log(self.leader()).view().log_start() == manifest.log_start
                && stored == listed.collect::<BTreeSet<_>>()
        })
        .await;
    }

    /// Kills the leader, and restarts it once another node leads.
    async fn fail_over(&self) {
        let old = self.leader();
        self.cluster.kill(old);
        self.until("another node leads", || self.status().is_some()).await;
        self.cluster.restart(old).await;
        let isr =
            || self.cluster.image(self.leader()).unwrap().partition(TOPIC, 0).unwrap().isr.len();
        self.until("the ISR is complete", || isr() == 3).await;
    }
}
