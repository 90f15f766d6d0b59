//! The committed offsets of a tiered topic, under `TOPIC_ID/groups/`.
//!
//! | Object | Contents |
//! |---|---|
//! | `OWNER.P` | The offsets that the coordinator of partition P of `__consumer_offsets` has. |
//! | `restored` | The owner that the last restore chose, and the offsets with which it started. |
//!
//! After a restore, the same offset can mean another record, so the objects of earlier owners do not count.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_model::{Offset, PartitionId, TopicId, Uuid};
use serde::{Deserialize, Serialize};

use super::{Store, TieringError, envelope};

const MAGIC: &[u8; 4] = b"ODGO";
const RESTORED: &str = "restored";
/// The largest object: about three million offsets.
const BYTES_MAX: u64 = 32 << 20;

/// The committed offsets in one topic, by group and partition.
pub(super) type Offsets = BTreeMap<String, BTreeMap<PartitionId, Offset>>;

/// The contents of one object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupOffsets {
    pub(super) owner: Uuid,
    pub(super) groups: Offsets,
}

impl GroupOffsets {
    pub(super) fn key(topic_id: TopicId, owner: Uuid, coordinator: PartitionId) -> String {
        format!("{topic_id}/groups/{owner}.{coordinator}")
    }

    pub(super) fn restored_key(topic_id: TopicId) -> String {
        format!("{topic_id}/groups/{RESTORED}")
    }

    pub(super) fn encode(&self) -> Result<Bytes, TieringError> {
        let bytes = envelope::encode(MAGIC, self);
        if bytes.len() as u64 > BYTES_MAX {
            return Err(TieringError::Other(
                "a topic's committed offsets exceed 32 MiB".to_owned(),
            ));
        }
        Ok(bytes)
    }

    async fn read(store: &dyn Store, key: &str) -> Result<Self, TieringError> {
        let bytes = store.get(key, 0..BYTES_MAX).await?;
        envelope::decode(MAGIC, &bytes).map_err(|reason| TieringError::corrupt(key, reason))
    }

    /// Reads the offsets of the last restore and, if `with_later`, those that coordinators have written since.
    pub(super) async fn load(
        store: &dyn Store,
        topic_id: TopicId,
        with_later: bool,
    ) -> Result<Offsets, TieringError> {
        let directory = format!("{topic_id}/groups");
        let mut names = store.list(&directory).await?;
        let Self { owner, mut groups } = match names.contains(&RESTORED.to_owned()) {
            true => Self::read(store, &Self::restored_key(topic_id)).await?,
            false => Self::default(),
        };
        names
            .retain(|name| with_later && (owner.is_zero() || name.starts_with(&owner.to_string())));
        for name in names {
            for (group, offsets) in Self::read(store, &format!("{directory}/{name}")).await?.groups
            {
                groups.entry(group).or_default().extend(offsets);
            }
        }
        Ok(groups)
    }
}
