//! The changes that the registry makes without a request: it creates its topic, skips ids and imports schemas.

use std::sync::Arc;
use std::time::Duration;

use md5::{Digest, Md5};
use odeon_actors::controller::{InternalTopic, NewTopic};
use odeon_actors::node::NodeHandle;
use odeon_actors::partition::losses;
use odeon_actors::schemas_topic::{self, NAME, OWNER, REQUIRED_CONFIGS};
use odeon_kernel::Backoff;
use odeon_kernel::clock::timeout;
use odeon_mesh::is_recovered;
use odeon_model::{ErrorCode, LossKind, TopicPartition};

use super::leader::{self, Command};
use super::{MAX_BACKOFF, Registry, Snapshot, TIMEOUT};
use crate::ids::Skip;
use crate::record::Record;

/// Returns a function that describes the losses which this node's replica of `_schemas` reports. They include unclean
/// elections, and committed records that its leader lacks. It does not keep the node alive.
pub(super) fn local_loss(node: &NodeHandle) -> impl Fn() -> Option<String> + use<> {
    let (logs, routing) = (Arc::downgrade(&node.logs), Arc::downgrade(&node.routing));
    move || {
        let log = logs.upgrade()?.get(&TopicPartition::new(NAME, 0))?;
        let mut losses = losses::of_replica(&*routing.upgrade()?, &log);
        losses.retain(|loss| loss.kind != LossKind::Corrupt);
        // An accepted conflict becomes a loss with the same description, which causes no second skip.
        let (start, end) = (losses.first()?.offsets.start, losses.last()?.offsets.end);
        Some(format!("lost {} in {start}..{end}", losses.len()))
    }
}

impl Registry {
    /// Returns the events after which `snapshot` may lack ids, with `more` of them.
    pub(super) fn skip(&self, snapshot: &Snapshot, more: Option<String>) -> Skip {
        let node = &self.0.node;
        let mut events = Vec::from_iter(more);
        events
            .extend(is_recovered(&node.cluster_id).then(|| format!("cluster {}", node.cluster_id)));
        events.extend(schemas_topic::forgotten_ids(&node.image.get()));
        events.extend(schemas_topic::mirror_event(&node.image.get()));
        events.extend(snapshot.loss.clone());
        events.sort();
        events.dedup();
        // The incarnation's id is random.
        let seed = format!("{} {}", node.incarnation_id, node.clock.now_ms());
        let random = u128::from_be_bytes(Md5::digest(seed).into()) as u64;
        Skip { events, random }
    }

    /// Skips ids if this node's replica of `_schemas` reports a loss. Call it before the report is cleared.
    ///
    /// # Errors
    /// The topic cannot be read or written.
    pub async fn skip_lost_ids(&self) -> Result<(), String> {
        let (node, image) = (&self.0.node, self.0.node.image.get());
        let Some(loss) = local_loss(node)().filter(|_| schemas_topic::is_owned(&image, NAME))
        else {
            return Ok(());
        };
        // The caller should not wait for replicas that may never return.
        let required = node.topic_config(NAME).min_insync_replicas.max(0) as usize;
        let partition = image.partition(NAME, 0);
        if partition.is_some_and(|one| one.isr.len() < required.min(one.replication_factor())) {
            return Err(format!("{NAME} has fewer in-sync replicas than min.insync.replicas"));
        }
        self.change(|snapshot| {
            let skip = self.skip(&snapshot, Some(loss.clone()));
            let records = Vec::from_iter(skip.pending(&snapshot.state));
            async move { Ok(records) }
        })
        .await
    }

    /// Returns the registry with every change that its leader has committed.
    pub(super) async fn current(&self) -> Result<Arc<Snapshot>, String> {
        let node = &self.0.node;
        self.retry(|| async {
            if node.image.get().topic(NAME).is_none() {
                self.catch_up_metadata().await?;
            }
            self.catch_up(Command::End).await
        })
        .await?;
        Ok(self.0.view.get())
    }

    /// Commits the records that `decide` returns for the current state, until it returns none.
    pub(super) async fn change<F: Future<Output = Result<Vec<Record>, String>>>(
        &self,
        decide: impl Fn(Arc<Snapshot>) -> F,
    ) -> Result<(), String> {
        let clock = &*self.0.node.clock;
        let mut failing_since = None;
        loop {
            let snapshot = self.current().await?;
            let records = decide(snapshot.clone()).await?;
            if records.is_empty() {
                return Ok(());
            }
            let appended = timeout(clock, TIMEOUT, async {
                let _turn = self.0.writing.lock().await;
                self.append(&snapshot, &records).await
            });
            let timed_out = |_| Err(format!("the write to {NAME} timed out"));
            let Err(reason) = appended.await.unwrap_or_else(timed_out) else {
                failing_since = None;
                continue;
            };
            if clock.monotonic() >= *failing_since.get_or_insert(clock.monotonic()) + TIMEOUT {
                return Err(reason);
            }
            clock.sleep(MAX_BACKOFF).await;
        }
    }

    /// Appends unless another change came first, or only creates the topic. The caller must decide again.
    pub(super) async fn append(
        &self,
        snapshot: &Snapshot,
        records: &[Record],
    ) -> Result<(), String> {
        let node = &self.0.node;
        let Some((leadership, offset)) = snapshot.position else {
            return self.create_topic().await?;
        };
        let batch = leader::encode(records, node.clock.now_ms())?;
        let command = Command::Append { offset, batch };
        leadership.call(node, command).await.map(drop)
    }

    /// The inner error is the controller's rejection.
    pub(super) async fn create_topic(&self) -> Result<Result<(), String>, String> {
        let node = &self.0.node;
        if node.image.get().is_reserved_for_copy(NAME) {
            // A new topic would give out the ids of the copy's schemas again.
            return Ok(Err(format!(
                "{NAME} is reserved for a mirror's fresh copy. If none is coming, run `odeon topic alter {} --unset \
                 {NAME}`",
                odeon_model::mirror::RESERVED
            )));
        }
        let replication_factor = node.config.offsets.topic_replication_factor;
        let min_insync = if replication_factor >= 3 { "2" } else { "1" };
        let configs =
            [(OWNER, "true"), ("min.insync.replicas", min_insync), ("segment.bytes", "16777216")];
        let configs = configs
            .into_iter()
            .chain(REQUIRED_CONFIGS)
            .map(|(key, value)| (key.into(), value.into()));
        let topic =
            InternalTopic { num_partitions: 1, replication_factor, configs: configs.collect() };
        let results = node
            .controller
            .create_topics(vec![NewTopic::automatic(NAME, Some(topic))], false)
            .await;
        let mut results =
            results.map_err(|error| format!("cannot create {NAME}: {error}"))?.into_iter();
        let Some(failed) = results
            .find(|one| ![ErrorCode::None, ErrorCode::TopicAlreadyExists].contains(&one.error))
        else {
            return self.catch_up_metadata().await.map(Ok);
        };
        let needs = "an upgraded controller and offsets.topic.replication.factor brokers";
        let reason = failed.message.unwrap_or_else(|| failed.error.name().to_owned());
        Ok(Err(format!("cannot create {NAME}, which needs {needs}: {reason}")))
    }

    async fn retry<F: Future<Output = Result<(), String>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<(), String> {
        let (clock, mut problem) = (&*self.0.node.clock, format!("{NAME} is still loading"));
        let attempts = async {
            let mut backoff = Backoff::new(Duration::from_millis(1), MAX_BACKOFF);
            while let Err(reason) = attempt().await {
                problem = reason;
                clock.sleep(backoff.next_delay()).await;
            }
        };
        let result = timeout(clock, TIMEOUT, attempts).await;
        result.map_err(|_| problem)
    }
}
