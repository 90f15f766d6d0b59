//! Writes rejected and exhausted records to a share group's dead letter topic (KIP-1191).
//!
//! A letter counts as written only when all in-sync replicas have it. The caller retries after any error, so a letter
//! may be duplicated, but is never dropped.
//!
//! The letters of partition *p* go to partition *p* modulo the topic's partition count, and pass its validation except
//! for schema ids. After a failover, writing resumes with the group's next fetch from the partition.
//!
//! A letter that exceeds `max.message.bytes` loses its key and value, and then its original headers. So does one whose
//! record is no longer in the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_log::LogRead;
use odeon_metadata::TopicImage;
use odeon_model::Offset;
use odeon_model::config::GroupConfig;
use tokio::sync::Semaphore;

use super::member::ShareView;
use super::state::DeadLetter;
use crate::controller::NewTopic;
use crate::partition::PartitionView;
use crate::settings::validation_rules;
use crate::share_partition::ShareContext;

mod batch;
mod error;
mod transfer;

use batch::LetterBatch;
pub(super) use error::DeadLetterError;
use error::SendError;
use transfer::Transfer;

/// The most batches of dead letters that a node holds in memory.
const MAX_ATTEMPTS: usize = 16;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of the source partition one attempt reads, unless its first batch is larger.
const READ_BYTES: usize = 1 << 20;
const ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";

/// Checks that share groups may use a topic for their dead letters. The topic need not exist yet.
///
/// # Errors
/// A sentence that names the setting which prevents it.
pub fn check_dead_letter_topic(node: &ShareContext, name: &str) -> Result<(), String> {
    const PREFIX_KEY: &str = "errors.deadletterqueue.topic.name.prefix";
    let prefix = node.broker_text(PREFIX_KEY).unwrap_or_default();
    if !name.starts_with(&prefix) {
        return Err(format!(
            "The name of a dead letter topic must start with '{prefix}' ({PREFIX_KEY})."
        ));
    }
    if node.image.get().topic(name).is_some() && !node.topic_config(name).accepts_dead_letters {
        return Err(format!("The dead letter topic {name} needs {ENABLE_KEY}=true."));
    }
    Ok(())
}

/// Writes the dead letters of all share partitions of a node.
#[derive(Debug)]
pub(super) struct DeadLetterWriter {
    node: ShareContext,
    transfer: Arc<Transfer>,
    attempts: Semaphore,
    /// One attempt at a time may decompress records.
    building: Semaphore,
    pub(super) written: AtomicI64,
}

impl DeadLetterWriter {
    /// Creates the writer, and accepts the batches of other nodes.
    pub(super) fn serve(node: ShareContext) -> Self {
        Self {
            transfer: Transfer::serve(node.clone()),
            node,
            attempts: Semaphore::new(MAX_ATTEMPTS),
            building: Semaphore::new(1),
            written: AtomicI64::new(0),
        }
    }

    /// Appends one batch, and returns how many of the first `letters` are finished.
    pub(super) async fn write(
        &self,
        view: &ShareView,
        config: &GroupConfig,
        letters: &[DeadLetter],
    ) -> Result<usize, DeadLetterError> {
        let Some(name) = &config.dead_letter_topic else {
            // The group no longer wants dead letters.
            return Ok(letters.len());
        };
        let topic = self.topic(name).await?;
        let _permit = self.attempts.acquire().await;
        let append =
            Box::pin(self.append(view, &topic, config.dead_letter_copy_record, letters.to_vec()));
        let appended = timeout(&*self.node.clock, ATTEMPT_TIMEOUT, append).await;
        let count = appended.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|cause| {
            DeadLetterError::Append { topic: topic.name.to_string(), cause: Box::new(cause) }
        })?;
        self.written.fetch_add(count as i64, Ordering::Relaxed);
        Ok(count)
    }

    async fn topic(&self, name: &str) -> Result<Arc<TopicImage>, DeadLetterError> {
        let node = &self.node;
        // In this order, a topic that is created meanwhile is not used unchecked.
        let topic = node.image.get().topic(name).cloned();
        check_dead_letter_topic(node, name).map_err(DeadLetterError::Forbidden)?;
        if let Some(topic) = topic {
            return Ok(topic);
        }
        let mut cause = None;
        if node.broker_text("errors.deadletterqueue.auto.create.topics.enable").as_deref()
            == Some("true")
            && !node.image.get().is_reserved_for_copy(name)
        {
            let mut topic = NewTopic::automatic(name, None);
            topic.configs.push((ENABLE_KEY.to_owned(), Some("true".to_owned())));
            // After a success, the next attempt finds the topic.
            cause = match node.controller.create_topics(vec![topic], false).await {
                Ok(mut created) => created.pop().and_then(|topic| topic.message),
                Err(refusal) => refusal.message,
            };
        }
        let advice = cause.as_deref().unwrap_or("Create it.").to_owned();
        Err(DeadLetterError::NoTopic { topic: name.to_owned(), advice })
    }

    async fn append(
        &self,
        view: &ShareView,
        topic: &TopicImage,
        copies: bool,
        mut letters: Vec<DeadLetter>,
    ) -> Result<usize, SendError> {
        let (node, log) = (&self.node, &view.log);
        let log_start = log.log_start_offset();
        let mut source = LogRead::default();
        let first = letters.first().map_or(log_start, |letter| letter.offset);
        if first < log_start {
            // Deleted records are not copied, even if their batch is still in the log.
            letters.retain(|letter| letter.offset < log_start);
        } else if copies {
            source = self.read(log, first).await?;
            letters.retain(|letter| letter.offset < source.next_offset.max(first + 1));
        }
        let rules = validation_rules(&node.topic_config(&topic.name));
        let batch = LetterBatch::new(
            &view.key.group,
            &log.topic,
            log.partition,
            &rules,
            node.clock.now_ms(),
        );
        let (batch, count) = {
            let _permit = self.building.acquire().await;
            node.blocking.run(move || batch.build(&letters, source.records)).await?
        };
        self.transfer.append(topic, log.partition % topic.partition_count().max(1), batch).await?;
        Ok(count)
    }

    /// Reads at least one batch, unless compaction has removed all records from `offset` on.
    async fn read(&self, log: &Arc<PartitionView>, offset: Offset) -> Result<LogRead, SendError> {
        if let Some(remote) = &self.node.tiering
            && offset < log.reader.view().local_start()
        {
            return remote.read(log, offset, READ_BYTES).await.map_err(SendError::Remote);
        }
        // A delivered record is committed, even if a new leader's high watermark is still below it.
        let read = log.reader.read_aside(
            self.node.blocking,
            (offset, READ_BYTES),
            log.log_end_offset(),
            true,
        );
        read.await.map_err(SendError::Log)
    }
}
