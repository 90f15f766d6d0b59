//! Commits offsets with a group member's current identity.
//!
//! A commit with a stale epoch is retried with the new one, but never after the consumer has lost its membership.

use odeon_kernel::{clock, watch};
use odeon_model::ErrorCode;

use super::{MemberAssignment, MemberState};
use crate::ClientError;
use crate::committed::{self, Committer, Offsets, TopicIds};
use crate::coordinator::Coordinator;

/// The membership state that a consumer shares with its background commits.
#[derive(Debug, Clone)]
pub(crate) struct GroupHandle {
    pub(crate) coordinator: Coordinator,
    pub(super) instance_id: Option<String>,
    /// The member's state and target assignment, published by the membership task.
    pub(super) state: watch::Sender<MemberState>,
    /// The assignment that the consumer has applied.
    pub(super) held: watch::Sender<MemberAssignment>,
}

impl GroupHandle {
    /// The identity for a commit. Its generation is 0, which is never valid, if the consumer has lost its partitions.
    pub(crate) fn committer(&self) -> Committer {
        Committer {
            generation: self.generation(),
            member_id: self.state.borrow().member_id.clone(),
            instance_id: self.instance_id.clone(),
        }
    }

    fn generation(&self) -> i32 {
        let state = self.state.borrow();
        match state.share.incarnation == self.held.borrow().incarnation {
            true => state.epoch,
            false => 0,
        }
    }

    /// Whether the consumer still owns its partitions, and so may commit.
    pub(crate) fn is_member(&self) -> bool {
        self.generation() > 0
    }

    /// Commits offsets, and returns the error of the first partition that failed. The others may be committed.
    pub(crate) async fn commit(
        &mut self,
        offsets: &Offsets,
        ids: &TopicIds,
    ) -> Result<(), ClientError> {
        loop {
            if !offsets.is_empty() && !self.is_member() {
                let what = format!("commit offsets for group '{}'", self.coordinator.key);
                let code = ErrorCode::UnknownMemberId.code();
                return Err(ClientError::refused(what, code, None));
            }
            let committer = self.committer();
            match committed::commit(&mut self.coordinator, &committer, offsets, ids).await {
                // The group has a new epoch, but this member still owns the partitions that it reads.
                Err(error)
                    if error.code().is_some_and(is_stale_epoch)
                        && self.wait_for_new_epoch(&committer).await => {}
                result => return result,
            }
        }
    }

    /// Waits until the member's epoch differs from that of a rejected commit. Returns `false` if the membership is lost
    /// or the request timeout passes first.
    async fn wait_for_new_epoch(&self, committer: &Committer) -> bool {
        let mut state = self.state.subscribe();
        let client = &self.coordinator.client;
        let limit = client.config().request_timeout;
        let is_new = |now: &MemberState| now.epoch != committer.generation || now.failure.is_some();
        let changed = state.wait_for(is_new);
        let is_over = clock::timeout(&**client.clock(), limit, changed).await.is_err();
        !is_over && self.is_member() && self.state.borrow().failure.is_none()
    }
}

/// Whether a commit was rejected because its epoch or generation has ended or is ending.
const fn is_stale_epoch(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::StaleMemberEpoch | ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress
    )
}
