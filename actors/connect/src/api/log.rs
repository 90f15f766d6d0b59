//! Lets a sink compare an offset that its target stores with the partition's log.
//!
//! Offsets are used again after a topic is recreated, restored from a backup or failed over to a copy that lagged.

use odeon_client::{ConsumedRecord, TopicPartition};

use super::{ConnectError, Offsets, Reply, Result, TaskContext};

/// Identifies a record by its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bookmark {
    /// The record's offset.
    pub offset: i64,
    /// The CRC-32 of its timestamp, key and value. Sinks store it, so it must never change.
    pub checksum: u32,
}

impl Bookmark {
    /// The bookmark of a record as it is in Kafka.
    pub fn of(record: &ConsumedRecord) -> Self {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&record.timestamp_ms.to_be_bytes());
        crc.update(record.key.as_deref().unwrap_or_default());
        crc.update(record.value.as_deref().unwrap_or_default());
        Self { offset: record.offset, checksum: crc.finalize() }
    }
}

/// A partition's log as it is now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogState {
    /// The id that the topic shares with its mirrored copies.
    pub topic_id: String,
    /// Whether the topic may be a copy of one with another id, because the worker may not describe its settings.
    pub may_be_copy: bool,
    /// The log start offset and the high watermark.
    pub offsets: std::ops::Range<i64>,
    /// Whether the log has the bookmarked record. `None` if retention or compaction may have removed it.
    pub has_record: Option<bool>,
}

/// What a sink needs from its task's client.
pub(crate) enum SinkRequest {
    Inspect(TopicPartition, Option<Bookmark>, Reply<LogState>),
    /// A subject and its value.
    Pin(String, String, Reply<String>),
    CountPartitions(String, Reply<usize>),
    /// A topic and its problem.
    Report(String, String, Reply<()>),
    Acknowledge(String, Reply<()>),
    SignalSource(String, Reply<()>),
}

/// Stops a sink that identifies records by their offsets before a recreated topic overwrites the older records.
#[derive(Debug, Default)]
pub struct OffsetKeys {
    /// The last offset of each partition.
    checked: Offsets,
}

impl OffsetKeys {
    /// Compares the topic's id at a partition's first record, and when its offsets go back.
    ///
    /// # Errors
    /// The topic is not the one that the connector has written before, or the cluster does not respond.
    pub async fn check(&mut self, record: &ConsumedRecord, task: &TaskContext) -> Result<()> {
        let partition = &record.partition;
        let last = self.checked.insert(partition.clone(), record.offset);
        if last.is_some_and(|last| last < record.offset) {
            return Ok(());
        }
        // After a failure, the next record is compared again.
        self.checked.remove(partition);
        let (topic, id) = (&partition.topic, task.inspect_log(partition, None).await?.topic_id);
        if task.pin(&format!("topic:{topic}"), &id).await? == id {
            self.checked.insert(partition.clone(), record.offset);
            return Ok(());
        }
        Err(ConnectError::fatal(format!(
            "the topic {topic} was recreated, and the sink identifies records by their offsets, so new records would \
             overwrite the old ones. Delete the connector, and create it again with another table or index"
        )))
    }
}
