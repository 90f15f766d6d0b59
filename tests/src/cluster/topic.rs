//! A topic for short tests: every call finds the leader and retries until it succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use odeon_model::{ErrorCode, NodeId, TopicPartition};

use super::ops::{AttemptError, AttemptResult};
use super::{ClusterClient, TIMEOUT, TestCluster};
use crate::records::{batch_of, headers, read};

/// The shortest delay between two attempts.
const BACKOFF: Duration = Duration::from_millis(10);

/// A topic of a cluster.
#[derive(Debug)]
pub struct TestTopic {
    cluster: TestCluster,
    name: String,
    producer: tokio::sync::Mutex<Producer>,
}

/// An idempotent producer: its id and epoch, and the next sequence of each partition.
#[derive(Debug, Default)]
struct Producer {
    id: Option<(i64, i16)>,
    next: BTreeMap<i32, i32>,
}

impl TestCluster {
    /// Returns a topic that the cluster already has.
    pub fn topic(&self, name: &str) -> TestTopic {
        TestTopic {
            cluster: self.clone(),
            name: name.to_owned(),
            producer: tokio::sync::Mutex::default(),
        }
    }

    /// As [`TestCluster::create_topic`], with settings of its own.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn create_topic_with(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> TestTopic {
        TestTopic::create(self, name, partitions, replicas, configs).await
    }
}

impl TestTopic {
    pub(super) async fn create(
        cluster: &TestCluster,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Self {
        let topic = cluster.topic(name);
        let mut client = cluster.client("creator");
        let mut retries = Retries::new(cluster, name);
        loop {
            let via = retries.next().await;
            let created = client.create_topic(via, name, partitions, replicas, configs).await;
            match created {
                Ok(_) | Err(AttemptError::Code(ErrorCode::TopicAlreadyExists)) => break,
                Err(error) => retries.error = Some(error),
            }
        }
        for partition in 0..partitions {
            topic.end(partition).await;
        }
        // A simulation is deterministic, and may create a topic while a node is unreachable.
        if !cluster.inner.builder.simulated {
            for id in cluster.ids() {
                let what = format!("the replicas of {name} on node {id}");
                let mut retries = Retries::new(cluster, &what);
                while topic.is_on(id) == Some(false) {
                    retries.next().await;
                }
            }
        }
        topic
    }

    /// Whether a node has the topic's metadata, and a log for each of its replicas. `None` if it is not running.
    fn is_on(&self, id: NodeId) -> Option<bool> {
        self.cluster.with_node(id, |node| {
            let (image, logs) = (node.handle().image.get(), &node.handle().logs);
            let has_log = |index| logs.get(&TopicPartition::new(&*self.name, index)).is_some();
            image.topic(&self.name).is_some_and(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions
                    .all(|(index, partition)| !partition.replicas.contains(&id) || has_log(*index))
            })
        })
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node that leads a partition now.
    ///
    /// # Panics
    /// The partition has no leader within the timeout.
    pub async fn leader(&self, partition: i32) -> NodeId {
        let mut retries = Retries::new(&self.cluster, &self.name);
        loop {
            retries.next().await;
            let leader = self.cluster.leader_of(&self.name, partition);
            if let Some((leader, _)) = leader.filter(|(leader, _)| *leader >= 0) {
                return leader;
            }
        }
    }

    /// Produces a value idempotently with acks=all, retries until it is acknowledged, and returns its offset.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn produce(&self, partition: i32, value: &str) -> i64 {
        let mut producer = self.producer.lock().await;
        let id = match producer.id {
            Some(id) => id,
            None => *producer.id.insert(self.init_producer().await),
        };
        let sequence = producer.next.entry(partition).or_default();
        let batch = batch_of((id.0, id.1, *sequence), &[value]);
        *sequence += 1;
        self.produce_batch(partition, batch).await
    }

    async fn init_producer(&self) -> (i64, i16) {
        let mut client = self.cluster.client("tester");
        let mut retries = Retries::new(&self.cluster, &self.name);
        loop {
            let via = retries.next().await;
            match client.init_producer(via).await {
                Ok(id) => return id,
                Err(error) => retries.error = Some(error),
            }
        }
    }

    /// Produces a batch, with retries, and returns its base offset.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn produce_batch(&self, partition: i32, batch: Bytes) -> i64 {
        let mut request = LeaderRequest::new(self, partition);
        loop {
            let leader = request.leader().await;
            let client = &mut request.client;
            let response = client.produce(leader, &self.name, partition, batch.clone()).await;
            if let Some(offset) = request.take(response) {
                return offset;
            }
        }
    }

    /// The values from an offset to the current end.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn fetch(&self, partition: i32, from: i64) -> Vec<String> {
        let end = self.end(partition).await;
        let (mut next, mut values) = (from, Vec::new());
        let mut request = LeaderRequest::new(self, partition);
        while next < end {
            let leader = request.leader().await;
            let client = &mut request.client;
            let response = client.fetch_set(leader, (&self.name, partition), next, 100).await;
            let set = request.take(response).unwrap_or_default().0;
            let records = read(&set).into_iter().filter(|(offset, ..)| *offset >= next);
            values.extend(records.map(|(.., value)| value));
            // Compaction can leave batches without records.
            next = headers(&set).last().map_or(next, |last| last.next_offset());
        }
        values
    }

    /// The high watermark.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn end(&self, partition: i32) -> i64 {
        let mut request = LeaderRequest::new(self, partition);
        loop {
            let leader = request.leader().await;
            let response = request.client.offset(leader, &self.name, partition, -1).await;
            if let Some(end) = request.take(response) {
                return end;
            }
        }
    }
}

/// The state of a request to a partition's leader, which is retried until it succeeds.
struct LeaderRequest<'a> {
    topic: &'a TestTopic,
    partition: i32,
    client: ClusterClient,
    retries: Retries<'a>,
}

impl<'a> LeaderRequest<'a> {
    fn new(topic: &'a TestTopic, partition: i32) -> Self {
        Self {
            topic,
            partition,
            client: topic.cluster.client("tester"),
            retries: Retries::new(&topic.cluster, &topic.name),
        }
    }

    async fn leader(&mut self) -> NodeId {
        loop {
            let via = self.retries.next().await;
            let (name, partition) = (&self.topic.name, self.partition);
            match self.client.find_leader(via, name, partition).await {
                Ok(leader) => return leader,
                Err(error) => self.retries.error = Some(error),
            }
        }
    }

    fn take<T>(&mut self, response: AttemptResult<T>) -> Option<T> {
        match response {
            Ok(response) => Some(response),
            Err(error) => {
                self.retries.error = Some(error);
                None
            }
        }
    }
}

/// Chooses the running nodes in turn for attempts, with a backoff and a deadline.
pub(super) struct Retries<'a> {
    cluster: &'a TestCluster,
    what: &'a str,
    deadline: Duration,
    count: usize,
    pub(super) error: Option<AttemptError>,
}

impl<'a> Retries<'a> {
    pub(super) fn new(cluster: &'a TestCluster, what: &'a str) -> Self {
        Self {
            cluster,
            what,
            deadline: cluster.clock().monotonic() + TIMEOUT,
            count: 0,
            error: None,
        }
    }

    /// Replaces the default timeout.
    pub(super) fn with_timeout(mut self, timeout: Duration) -> Self {
        self.deadline = self.cluster.clock().monotonic() + timeout;
        self
    }

    /// The node to try next.
    pub(super) async fn next(&mut self) -> NodeId {
        let clock = self.cluster.clock();
        loop {
            if self.count > 0 {
                // Retries during a long outage would take most of a simulation's CPU time.
                let factor = self.count.saturating_sub(10).clamp(1, 20);
                clock.sleep(BACKOFF * factor as u32).await;
            }
            let (what, error) = (self.what, self.error);
            assert!(clock.monotonic() < self.deadline, "{what}: in vain, {error:?}");
            self.count += 1;
            let running = self.cluster.running();
            if !running.is_empty() {
                return running[self.count % running.len()];
            }
        }
    }
}
