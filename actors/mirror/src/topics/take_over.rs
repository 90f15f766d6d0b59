//! The check that the records of a topic at the target are the start of the source's.

use odeon_client::ClientError;
use odeon_model::Offset;
use odeon_model::mirror::{MirrorSource, PROMOTED_END};

use super::plan::Side;
use crate::target::partitions;
use crate::{Mirror, MirrorError};
use fork::Fork;
use log::Log;

pub(crate) mod fork;
pub(crate) mod log;

/// A topic's logs at the target and at the source, and the fork of each of the target's.
pub(crate) struct Forks {
    pub(crate) ours: Vec<Log>,
    pub(crate) theirs: Vec<Log>,
    pub(crate) forks: Vec<Fork>,
}

impl Forks {
    /// Changes nothing.
    pub(crate) async fn find(
        mirror: &Mirror,
        name: &str,
        source: &Side,
        copy: &Side,
    ) -> Result<Self, ClientError> {
        let ours = Log::open(&mirror.target.endpoint, name, copy).await?;
        let theirs = Log::open(&mirror.source, name, source).await?;
        let followed = MirrorSource::of(&source.own).is_some_and(|its| its.topic_id == copy.id);
        let promoted_end = source.number(PROMOTED_END).filter(|_| followed);
        let mut forks = fork::find(&ours, &theirs, promoted_end).await?;
        for ((fork, ours), theirs) in forks.iter_mut().zip(&ours).zip(&theirs) {
            // An empty log has no record that could differ.
            if promoted_end.is_none()
                && ours.offsets.is_empty()
                && ours.offsets.end <= theirs.offsets.end
            {
                fork.offset = ours.offsets.end;
            }
        }
        Ok(Self { ours, theirs, forks })
    }

    /// The first partition that the source cannot continue at its end.
    pub(crate) fn diverged(&self) -> Option<usize> {
        self.forks.iter().zip(&self.ours).position(|(fork, log)| fork.offset < log.offsets.end)
    }

    /// The time up to which the topic is complete if it has these ends: that of its newest record.
    pub(crate) async fn complete_ms(
        &self,
        ends: Vec<Offset>,
        now_ms: i64,
    ) -> Result<i64, ClientError> {
        let mut newest_ms = None;
        for (log, end) in self.ours.iter().zip(ends) {
            if end > log.offsets.start {
                let last = log.batch_at(end - 1).await?;
                newest_ms = newest_ms.max(Some(last.map_or(0, |header| header.max_timestamp)));
            }
        }
        Ok(newest_ms.unwrap_or(now_ms).min(now_ms).max(0))
    }
}

/// Returns the time up to which the topic is complete.
///
/// The topic may grow after this check, so the copier compares its last batches again once it is read-only.
pub(crate) async fn check(
    mirror: &Mirror,
    name: &str,
    source: &Side,
    copy: &Side,
) -> Result<i64, MirrorError> {
    let all = Vec::from_iter(partitions(name, copy.partition_count));
    if let Some(open) = mirror.target.endpoint.admin().open_transactions(&all).await?.first() {
        let index = open.partition.partition;
        return Err(MirrorError::Rejected(format!(
            "its partition {index} has an open transaction"
        )));
    }
    let found = Forks::find(mirror, name, source, copy).await?;
    if let Some(index) = found.diverged() {
        let offset = found.forks[index].offset;
        return Err(MirrorError::Rejected(format!(
            "its partition {index} ends with records that the source does not have, from offset {offset}"
        )));
    }
    if let Some(index) = found.forks.iter().position(|fork| fork.is_deleted) {
        return Err(MirrorError::Rejected(format!(
            "its partition {index} cannot be compared, because the source has deleted those offsets"
        )));
    }
    let ends = found.forks.iter().map(|fork| fork.offset).collect();
    Ok(found.complete_ms(ends, mirror.clock().now_ms()).await?)
}
