//! Opens a broker's logs and renames stray ones. A stray log is never deleted.

use odeon_log::{Log, LogConfig, LogError, LogManager};
use odeon_model::{TopicId, TopicPartition};

/// Returns a partition's log, and creates it if it is missing. The directory of a deleted topic with the same name is
/// renamed first.
pub(super) fn open(
    logs: &LogManager,
    partition: &TopicPartition,
    topic_id: TopicId,
    settings: LogConfig,
) -> Result<Log, LogError> {
    match logs.create(partition, topic_id, settings.clone()) {
        Err(LogError::WrongTopicId { found, .. }) => {
            set_aside(logs, partition, found)?;
            logs.create(partition, topic_id, settings)
        }
        other => other,
    }
}

/// Renames the directory of a log that belongs to no partition of this broker.
pub(super) fn set_aside(
    logs: &LogManager,
    partition: &TopicPartition,
    topic_id: TopicId,
) -> Result<(), LogError> {
    let folder = logs.set_aside(partition)?;
    tracing::warn!(
        %partition,
        %topic_id,
        folder = %folder.display(),
        "kept a stray log that belongs to no partition of this broker; delete it manually, or \
             import it with `odeon topic adopt`"
    );
    Ok(())
}
