//! Removes the copies of groups that the source has deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_client::ClientError;
use odeon_model::ErrorCode;
use odeon_model::mirror::{self, MirrorState};

use super::group_copy::{Bounds, GroupCopy};
use super::groups::state_change;
use super::requests::{GROUP, alter};
use crate::endpoint::Endpoint;

/// A source forgets a group without offsets when its members leave. They may wait this long at the target.
const UNCOMMITTED_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// Decides which copies are removed. Pure.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// When each group is removed if the source lacks it then.
    deadlines: BTreeMap<String, Duration>,
}

impl Deletions {
    /// Takes all planned groups of a round, and returns the ids of those to remove.
    pub(super) fn due(
        &mut self,
        copies: &[GroupCopy],
        bounds: &Bounds,
        now: Duration,
    ) -> BTreeSet<String> {
        let (earlier, mut due) = (std::mem::take(&mut self.deadlines), BTreeSet::new());
        for copy in copies {
            let (id, is_deleted) = (&copy.source.id, copy.is_deleted(bounds));
            let deadline = match earlier.get(id) {
                _ if copy.filled.is_empty() || copy.has_commits() => now,
                Some(deadline) if is_deleted => *deadline,
                _ => now + UNCOMMITTED_RETENTION,
            };
            due.extend((is_deleted && deadline <= now).then(|| id.clone()));
            self.deadlines.insert(id.clone(), deadline);
        }
        due
    }
}

/// Deletes a copied group, and then its state. A promoted group cannot be sealed, which protects it.
pub(super) async fn remove(target: &Endpoint, id: &str) -> Result<(), ClientError> {
    let change = |changes| [(id.to_owned(), changes)];
    alter(target, GROUP, &change(vec![state_change(MirrorState::Sealed)])).await?;
    if let Err(error) = Box::pin(target.admin().delete_group(id)).await
        && error.code() != Some(ErrorCode::GroupIdNotFound)
    {
        return Err(error);
    }
    // The controller permits no shorter way.
    alter(target, GROUP, &change(vec![state_change(MirrorState::Promoted)])).await?;
    unset_state(target, id).await
}

/// The controller rejects this for a group that is a copy.
pub(super) async fn unset_state(target: &Endpoint, id: &str) -> Result<(), ClientError> {
    let unset = [mirror::STATE, mirror::SOURCE].map(|key| (key.to_owned(), None));
    alter(target, GROUP, &[(id.to_owned(), unset.to_vec())]).await
}
