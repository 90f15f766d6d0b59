//! Opens a broker's logs and renames stray ones. A stray log is never deleted.

use odeon_log::{Log, LogConfig, LogError, LogManager};
use odeon_model::{TopicId, TopicPartition};

use crate::partition::{Event, Summaries};

/// Returns a partition's log, and creates it if it is missing. The directory of a deleted topic with the same name is
/// renamed first.
pub(super) fn open(
    logs: &LogManager,
    partition: &TopicPartition,
    topic_id: TopicId,
    settings: LogConfig,
    summaries: &Summaries,
) -> Result<Log, LogError> {
    match logs.create(partition, topic_id, settings.clone()) {
        Err(LogError::WrongTopicId { found, .. }) => {
            set_aside(logs, partition, found, summaries)?;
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
    summaries: &Summaries,
) -> Result<(), LogError> {
    let folder = logs.set_aside(partition)?;
    tracing::debug!(%partition, %topic_id, folder = %folder.display(), "kept a stray log");
    let event = Event::Warn(
        "kept stray logs that belong to no partition of this broker, in directories that end in -stray; delete \
         them manually, or import them with `odeon topic adopt`",
    );
    summaries.note(event, folder.display());
    Ok(())
}
