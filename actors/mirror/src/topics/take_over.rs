//! The check that the records of a topic at the target are the start of the source's.

use odeon_client::{Isolation, OffsetSpec};
use odeon_model::{Offset, TopicPartition};

use super::plan::Side;
use crate::copier::tail::{Comparison, Reader};
use crate::target::partitions;
use crate::{Mirror, MirrorError};

/// Returns the time up to which the topic is complete: that of its newest record.
///
/// The topic may grow after this check, so the copier compares its last batches again once it is read-only.
pub(super) async fn check(
    mirror: &Mirror,
    name: &str,
    source: &Side,
    copy: &Side,
) -> Result<i64, MirrorError> {
    let (target, isolation) = (&mirror.target.endpoint, Isolation::ReadUncommitted);
    let all: Vec<_> = partitions(name, copy.partition_count).collect();
    if let Some(open) = target.admin().open_transactions(&all).await?.first() {
        let index = open.partition.partition;
        return Err(MirrorError::Rejected(format!(
            "its partition {index} has an open transaction"
        )));
    }
    let starts = target.offsets(&all, OffsetSpec::Earliest, isolation).await?;
    let mut ends = target.offsets(&all, OffsetSpec::Latest, isolation).await?;
    let source_ends = mirror.source.offsets(&all, OffsetSpec::Latest, isolation).await?;
    let uncopied = |partition: &TopicPartition| {
        let index = partition.partition;
        MirrorError::Rejected(format!(
            "its partition {index} ends with records that the source does not have"
        ))
    };
    if let Some((partition, _)) = ends.iter().find(|(one, end)| source_ends.get(*one) < Some(*end))
    {
        return Err(uncopied(partition));
    }
    ends.retain(|partition, end| starts.get(partition) < Some(&*end));
    ends.values_mut().for_each(|end| *end -= 1);
    let hashed_to = (source.is_compacted() || copy.is_compacted()).then_some(Offset::MAX);
    let reader = Reader::new(mirror, target, vec![name]).await?;
    let ours = reader.read(&ends, &|_| hashed_to).await;
    let reader = Reader::new(mirror, &mirror.source, vec![name]).await?;
    let theirs = reader.read(&ends, &|_| hashed_to).await;
    let mut newest_ms = None;
    for ((partition, ours), theirs) in ours.into_iter().zip(theirs.into_values()) {
        match ours?.zip(theirs?) {
            Some((ours, theirs)) if ours.compare(&theirs) == Comparison::Same => {
                newest_ms = newest_ms.max(Some(ours.header.max_timestamp));
            }
            _ => return Err(uncopied(&partition)),
        }
    }
    let now_ms = mirror.clock().now_ms();
    Ok(newest_ms.unwrap_or(now_ms).min(now_ms).max(0))
}
