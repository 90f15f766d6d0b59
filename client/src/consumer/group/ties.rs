//! What ties a consumer, and each of its commits, to its group.

use odeon_kernel::{clock, watch};
use odeon_model::ErrorCode;

use super::{Share, Standing};
use crate::ClientError;
use crate::committed::{self, Committer, Offsets, TopicIds};
use crate::coordinator::Coordinator;

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct Ties {
    pub(crate) coordinator: Coordinator,
    pub(super) instance_id: Option<String>,
    /// What the member's task says.
    pub(super) standing: watch::Sender<Standing>,
    /// What the consumer reads.
    pub(super) held: watch::Sender<Share>,
}

impl Ties {
    /// In whose name offsets of what the consumer reads are committed: nobody's, if it is others' by now.
    pub(crate) fn committer(&self) -> Committer {
        Committer {
            generation: self.generation(),
            member_id: self.standing.borrow().member_id.clone(),
            instance_id: self.instance_id.clone(),
        }
    }

    fn generation(&self) -> i32 {
        let standing = self.standing.borrow();
        match standing.share.life == self.held.borrow().life {
            true => standing.epoch,
            false => 0,
        }
    }

    /// Whether what the consumer reads is its own to commit.
    pub(crate) fn is_member(&self) -> bool {
        self.generation() > 0
    }

    /// Commits offsets of what the consumer reads; all of them, or the first partition's error.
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
                // The group has moved on meanwhile; what this member reads is its own all the same.
                Err(error)
                    if error.code().is_some_and(is_of_the_past)
                        && self.has_left_behind(&committer).await => {}
                result => return result,
            }
        }
    }

    /// Waits until the member has another epoch than that of a commit that came too late; `false` if it
    /// is none any more, or its coordinator says nothing for too long.
    async fn has_left_behind(&self, committer: &Committer) -> bool {
        let mut standing = self.standing.subscribe();
        let client = &self.coordinator.client;
        let limit = client.config().request_timeout;
        let is_new = |now: &Standing| now.epoch != committer.generation || now.failure.is_some();
        let news = standing.wait_for(is_new);
        let is_over = clock::timeout(&**client.clock(), limit, news)
            .await
            .is_err();
        !is_over && self.is_member() && self.standing.borrow().failure.is_none()
    }
}

/// Whether a commit was refused because it came from an epoch or a generation that ends.
const fn is_of_the_past(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::StaleMemberEpoch | ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress
    )
}
