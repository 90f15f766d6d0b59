//! Handles the offsets that `odeon consume` cannot read: deleted ones, and those after an open transaction.

use std::collections::BTreeMap;

use odeon_client::{Admin, ClientError, Isolation, OffsetReset, OffsetSpec, TopicPartition};

use crate::cli::{Failure, output};

/// Returns the reset policy of a group that starts new partitions at the end. A consumer has one policy for missing
/// and for deleted offsets, and `Latest` would skip the records that follow a deleted one.
pub(super) async fn group_reset(
    admin: &Admin,
    group: &str,
    topics: &[String],
) -> Result<OffsetReset, Failure> {
    let mut committed = admin.group_offsets(group).await?;
    committed.retain(|one, _| topics.iter().any(|name| name.as_str() == &*one.topic));
    if committed.is_empty() {
        return Ok(OffsetReset::Latest);
    }
    let known = admin.cluster().await?.topics();
    let is_resumed = |name: &String| {
        let count = committed.keys().filter(|one| name.as_str() == &*one.topic).count();
        known.iter().any(|topic| name.as_str() == &*topic.name && topic.partitions.len() == count)
    };
    if topics.iter().all(is_resumed) {
        return Ok(OffsetReset::Earliest);
    }
    let wanted = committed.keys().map(|one| (one.clone(), OffsetSpec::Earliest)).collect();
    for (partition, start) in admin.list_offsets(&wanted, Isolation::ReadUncommitted).await? {
        if start.zip(committed.get(&partition)).is_some_and(|(start, at)| at.offset < start.offset)
        {
            let message =
                format!("records of {partition} were deleted before group '{group}' read them");
            return Err(Failure::new(message).hint(
                "Use --from beginning to read the rest. It also applies to the partitions without a committed offset.",
            ));
        }
    }
    Ok(OffsetReset::Latest)
}

/// Warns of each partition in which an open transaction holds back offsets after its end in `ends`.
pub(super) async fn warn_of_open_transactions(
    admin: &Admin,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Result<(), ClientError> {
    let wanted = ends.keys().map(|one| (one.clone(), OffsetSpec::Latest)).collect();
    // In this order, a plain write between the requests does not look like a transaction.
    let written = admin.list_offsets(&wanted, Isolation::ReadUncommitted).await?;
    let stable = admin.list_offsets(&wanted, Isolation::ReadCommitted).await?;
    for (partition, end) in ends {
        if let (Some(Some(written)), Some(Some(stable))) =
            (written.get(partition), stable.get(partition))
            && stable.offset < written.offset
        {
            let held = output::count(written.offset.abs_diff(*end), "offset");
            output::note(&format!(
                "warning: an open transaction holds back {held} of {partition}, from offset {end}; \
                 see `odeon transaction list`"
            ));
        }
    }
    Ok(())
}
