//! Keeps the history that a take-over replaces, so that its cluster can read it and take the topic back.
//!
//! A take-over stores two manifests as *branches*: the replaced one, and then its own, from which a rebuild starts.
//! A branch is named `SEQUENCE-END`. It and all its segments stay until the log start is after `END`.
//!
//! The take-over of an existing topic commits each manifest with a new token and the epoch -1. The controller then
//! stores the token and raises the leader epochs. Only at epoch -1 may a leader drop the segments that are not its own.

use odeon_model::Offset;

use super::manifest::MANIFEST_BYTES_MAX;
use super::{Manifest, RemotePartition, StoreError, TieringError};

pub(super) const BRANCHES: &str = "branch";

/// The two numbers in a branch's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BranchName {
    sequence: u64,
    pub(super) end: Offset,
}

impl RemotePartition {
    /// Stores the manifests before and after a take-over, whose log ends at `log_end`.
    pub(super) async fn set_aside(
        &self,
        replaced: &Manifest,
        own: &Manifest,
        log_end: Offset,
    ) -> Result<(), TieringError> {
        let (mut sequence, mut last) = (0, None);
        // Every branch is read, so that a corrupt one stops the take-over before its commit.
        for name in self.branch_names().await? {
            (sequence, last) = (name.sequence, Some(self.branch(name).await?));
        }
        let next = Manifest { number: replaced.number + 1, ..own.clone() };
        if last.is_some_and(|last| last.number == next.number && last.segments == next.segments) {
            return Ok(());
        }
        let end = log_end.max(replaced.next_offset());
        for manifest in [replaced, &next] {
            sequence = sequence.saturating_add(1);
            self.store
                .create(&self.branch_key(BranchName { sequence, end }), manifest.encode())
                .await?;
        }
        tracing::warn!(
            directory = self.directory,
            from = own.next_offset(),
            to = replaced.next_offset(),
            "set records in remote storage aside, because they are not part of the new owner's log"
        );
        Ok(())
    }

    /// Lists the branches, oldest first.
    pub(super) async fn branch_names(&self) -> Result<Vec<BranchName>, StoreError> {
        let parse = |name: &String| {
            let (sequence, end) = name.split_once('-')?;
            Some(BranchName { sequence: sequence.parse().ok()?, end: end.parse().ok()? })
        };
        let names = self.store.list(&format!("{}/{BRANCHES}", self.directory)).await?;
        let mut names: Vec<_> = names.iter().filter_map(parse).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Reads the branches, oldest first.
    pub(super) async fn branches(&self) -> Result<Vec<Manifest>, TieringError> {
        let mut branches = Vec::new();
        for name in self.branch_names().await? {
            branches.push(self.branch(name).await?);
        }
        Ok(branches)
    }

    pub(super) async fn branch(&self, name: BranchName) -> Result<Manifest, TieringError> {
        let key = self.branch_key(name);
        let bytes = self.store.get(&key, 0..MANIFEST_BYTES_MAX).await?;
        Manifest::decode(&bytes).map_err(|reason| {
            TieringError::Other(format!(
                "cannot read {key} in remote storage: {reason}; put it back, or delete all objects under \
                 {}/{BRANCHES} to give up the records that take-overs have set aside", self.directory
            ))
        })
    }

    pub(super) fn branch_key(&self, name: BranchName) -> String {
        format!("{}/{BRANCHES}/{}-{}", self.directory, name.sequence, name.end)
    }
}
