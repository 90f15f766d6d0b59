//! Resetting the committed offsets of a group, as a plan that can be previewed before it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::{ErrorCode, Offset, TopicPartition};

use super::Admin;
use crate::{ClientError, Isolation, OffsetSpec};

/// A position in a partition. A position outside the log becomes the log's start or end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetTarget {
    /// The log start offset.
    Earliest,
    /// The offset after the last record.
    Latest,
    /// This offset.
    Offset(Offset),
    /// This many offsets before the end.
    BeforeEnd(i64),
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The first record that is at most this old.
    Ago(Duration),
    /// The group's committed offset plus this number, which may be negative.
    Shift(i64),
}

/// What a reset does to one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetChange {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset, if there is one.
    pub old_offset: Option<Offset>,
    /// The offset to commit.
    pub new_offset: Offset,
    /// The log start offset.
    pub start_offset: Offset,
    /// The high watermark.
    pub end_offset: Offset,
}

/// The result of [`Admin::plan_offset_reset`].
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # client.topic("orders", true).await?;
/// use std::time::Duration;
/// use odeon_client::{OffsetTarget, TopicPartition};
///
/// let admin = client.admin();
/// let partitions = [TopicPartition::new("orders", 0)].into();
/// let an_hour_ago = OffsetTarget::Ago(Duration::from_secs(3600));
/// let plan = admin.plan_offset_reset("billing", &partitions, an_hour_ago).await?;
/// assert_eq!(plan.changes[0].new_offset, 0);
/// admin.apply_offset_reset(&plan).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetResetPlan {
    /// The group id.
    pub group_id: String,
    /// The number of members. The plan cannot be applied until they have stopped.
    pub active_members: usize,
    /// Whether the plan sets the start offsets of a share group. Set it to create a new group as a share group.
    pub is_share: bool,
    /// The changes, sorted by partition.
    pub changes: Vec<OffsetChange>,
}

impl Admin {
    /// Returns the offset of a position in each partition.
    ///
    /// # Errors
    /// A partition does not exist, the cluster does not respond, or the target is [`OffsetTarget::Shift`], which needs
    /// a group.
    pub async fn resolve_offsets(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        target: OffsetTarget,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let committed = BTreeMap::new();
        let changes = self.offset_changes(partitions, target, &committed).await?;
        let offsets = changes.into_iter();
        Ok(offsets.map(|one| (one.partition, one.new_offset)).collect())
    }

    /// Calculates new offsets for a group, and changes nothing. If `partitions` is empty, the plan covers all
    /// partitions for which the group has committed an offset. The group need not exist.
    ///
    /// # Errors
    /// A partition does not exist, the cluster rejects a request or does not respond, or
    /// [`ClientError::InvalidConfig`] if a partition to shift has no committed offset.
    pub async fn plan_offset_reset(
        &self,
        group_id: &str,
        partitions: &BTreeSet<TopicPartition>,
        target: OffsetTarget,
    ) -> Result<OffsetResetPlan, ClientError> {
        let is_new = |error: &ClientError| error.code() == Some(ErrorCode::GroupIdNotFound);
        let mut committed: BTreeMap<_, _> = match Box::pin(self.group_offsets(group_id)).await {
            Err(error) if is_new(&error) => BTreeMap::new(),
            result => {
                let offsets = result?.into_iter();
                offsets.map(|(key, one)| (key, one.offset)).collect()
            }
        };
        let (mut active_members, share) = match self.describe_group(group_id).await {
            Err(error) if is_new(&error) => (0, Box::pin(self.share_group_status(group_id)).await?),
            result => (result?.members.len(), None),
        };
        let mut known: BTreeSet<_> = committed.keys().cloned().collect();
        if let Some(share) = &share {
            active_members = share.group.members.len();
            known = share.offsets.keys().cloned().collect();
            let offsets = share.offsets.iter();
            committed =
                offsets.filter_map(|(key, offset)| Some((key.clone(), (*offset)?))).collect();
        }
        let partitions = match partitions.is_empty() {
            true => known,
            false => partitions.clone(),
        };
        Ok(OffsetResetPlan {
            group_id: group_id.to_owned(),
            active_members,
            is_share: share.is_some(),
            changes: self.offset_changes(&partitions, target, &committed).await?,
        })
    }

    /// Commits the new offsets of a plan.
    ///
    /// # Errors
    /// The group has members, or the coordinator rejects the request or does not respond.
    pub async fn apply_offset_reset(&self, plan: &OffsetResetPlan) -> Result<(), ClientError> {
        let offsets = plan.changes.iter();
        let offsets: BTreeMap<_, _> =
            offsets.map(|one| (one.partition.clone(), one.new_offset)).collect();
        if plan.is_share {
            return Box::pin(self.alter_share_group_offsets(&plan.group_id, &offsets)).await;
        }
        Box::pin(self.alter_group_offsets(&plan.group_id, &offsets)).await
    }

    async fn offset_changes(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        target: OffsetTarget,
        committed: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Vec<OffsetChange>, ClientError> {
        let timestamp_ms = match target {
            OffsetTarget::Timestamp(timestamp_ms) => Some(timestamp_ms),
            OffsetTarget::Ago(age) => {
                let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                Some(self.client.clock().now_ms().saturating_sub(age_ms))
            }
            _ => None,
        };
        let starts = self.offsets_of(partitions, OffsetSpec::Earliest).await?;
        let ends = self.offsets_of(partitions, OffsetSpec::Latest).await?;
        let by_time = match timestamp_ms {
            // Negative timestamps have special meanings in the protocol.
            Some(timestamp_ms) => {
                let spec = OffsetSpec::Timestamp(timestamp_ms.max(0));
                self.offsets_of(partitions, spec).await?
            }
            None => BTreeMap::new(),
        };
        let mut changes = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let start_offset = starts[partition];
            let end_offset = ends[partition].max(start_offset);
            let old_offset = committed.get(partition).copied();
            let requested = match (target, old_offset) {
                (OffsetTarget::Earliest, _) => start_offset,
                (OffsetTarget::Latest, _) => end_offset,
                (OffsetTarget::Offset(offset), _) => offset,
                (OffsetTarget::BeforeEnd(count), _) => end_offset.saturating_sub(count),
                (OffsetTarget::Timestamp(_) | OffsetTarget::Ago(_), _) => {
                    by_time.get(partition).copied().unwrap_or(end_offset)
                }
                (OffsetTarget::Shift(count), Some(old)) => old.saturating_add(count),
                (OffsetTarget::Shift(_), None) => {
                    return Err(ClientError::InvalidConfig(format!(
                        "cannot shift the offset of {partition}: the group has not committed one"
                    )));
                }
            };
            changes.push(OffsetChange {
                partition: partition.clone(),
                old_offset,
                new_offset: requested.clamp(start_offset, end_offset),
                start_offset,
                end_offset,
            });
        }
        Ok(changes)
    }

    /// Only a search by timestamp omits partitions: those without a matching record.
    async fn offsets_of(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let wanted: BTreeMap<_, _> = partitions.iter().map(|one| (one.clone(), spec)).collect();
        let found = self.list_offsets(&wanted, Isolation::default()).await?;
        let found = found.into_iter();
        Ok(found.filter_map(|(partition, found)| Some((partition, found?.offset))).collect())
    }
}
