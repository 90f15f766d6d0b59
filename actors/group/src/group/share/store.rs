//! The mesh service through which a partition's leader loads and writes delivery state at the group's coordinator.
//!
//! Each call is one attempt with a deadline. It succeeds only after its effect is committed.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Watch;
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::state::{ShareKey, ShareState, StateVersion};
use crate::coordinators::coordinator_for;
use crate::group::GroupRouter;
use crate::internal_topics::OFFSETS_TOPIC;

const SERVICE: &str = "share-state";
const DEADLINE: Duration = Duration::from_secs(6);

/// An operation on the state of one partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StateRequest {
    Load(LeaderEpoch),
    Verify(StateVersion),
    Write(StateVersion, ShareState),
    /// A load with the log's end at each recovery of the cluster. Release 0.1.3 cannot decode it.
    LoadRecovered(LeaderEpoch, Vec<Offset>),
}

/// Only a load returns a state.
pub(crate) type StateReply = Result<Option<(StateVersion, ShareState)>, ErrorCode>;

/// Reaches the delivery state of any share group. Cheap to clone.
///
/// | Error | Meaning |
/// |---|---|
/// | `COORDINATOR_NOT_AVAILABLE` | The outcome is unknown. This is the only error to retry. |
/// | `FENCED_LEADER_EPOCH` | A later leader has loaded the state. |
/// | `FENCED_STATE_EPOCH` | The state has been reset or loaded again. |
/// | `GROUP_ID_NOT_FOUND` | There is no such share group. |
/// | `UNKNOWN_TOPIC_OR_PARTITION` | The partition was never assigned in the group, or its state was deleted. |
/// | `UNSUPPORTED_VERSION` | `share.version` is 0. |
/// | `UNKNOWN_SERVER_ERROR` | The state is invalid or too large. The coordinator logs the reason. |
#[derive(Debug, Clone)]
pub struct ShareStateStore {
    /// Reaches the coordinators on other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// Identifies a group's coordinator.
    pub image: Watch<MetadataImage>,
    /// The coordinators on this node.
    pub groups: Arc<GroupRouter>,
}

impl ShareStateStore {
    /// Serves the requests of leaders on other nodes.
    pub fn serve(&self) {
        let store = self.clone();
        let respond = move |_, (key, request): (ShareKey, StateRequest)| {
            let store = store.clone();
            async move { Ok(store.call_local(key, request).await) }
        };
        odeon_mesh::serve(&*self.mesh, SERVICE, MAX_MESSAGE_BYTES, respond);
    }

    /// Returns the state and fences all earlier writers. `recovered_ends` has the log's end at each recovery of the
    /// cluster, oldest first. A state from before a recovery is truncated to that end.
    ///
    /// # Errors
    /// See [`ShareStateStore`].
    pub async fn load(
        &self,
        key: &ShareKey,
        leader_epoch: LeaderEpoch,
        recovered_ends: Vec<Offset>,
    ) -> Result<(StateVersion, ShareState), ErrorCode> {
        let request = match recovered_ends.is_empty() {
            true => StateRequest::Load(leader_epoch),
            false => StateRequest::LoadRecovered(leader_epoch, recovered_ends),
        };
        let loaded = self.call(key, request).await?;
        loaded.ok_or(ErrorCode::UnknownServerError)
    }

    /// Checks that the epochs of `version` are current, without writing.
    ///
    /// # Errors
    /// See [`ShareStateStore`].
    pub async fn verify(&self, key: &ShareKey, version: StateVersion) -> Result<(), ErrorCode> {
        self.call(key, StateRequest::Verify(version)).await.map(drop)
    }

    /// Replaces the state. Each new state needs a version from [`StateVersion::advance`]; a retry may reuse it.
    ///
    /// # Errors
    /// See [`ShareStateStore`].
    pub async fn write(
        &self,
        key: &ShareKey,
        version: StateVersion,
        state: ShareState,
    ) -> Result<(), ErrorCode> {
        self.call(key, StateRequest::Write(version, state)).await.map(drop)
    }

    async fn call(&self, key: &ShareKey, request: StateRequest) -> StateReply {
        let coordinator = self.image.get().topic(OFFSETS_TOPIC).and_then(|topic| {
            let partition =
                topic.partition(coordinator_for(&key.group, topic.partition_count()))?;
            Some(partition.leader).filter(|leader| *leader >= 0)
        });
        let node = coordinator.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let reply = if node == self.mesh.node_id() {
            self.call_local(key.clone(), request).await
        } else {
            let message = (key.clone(), request);
            let reply =
                odeon_mesh::call(&*self.mesh, node, SERVICE, &message, DEADLINE, MAX_MESSAGE_BYTES);
            reply.await.unwrap_or_else(|error| {
                tracing::debug!(%error, node, "request for share group state failed; the outcome is unknown");
                Err(ErrorCode::CoordinatorNotAvailable)
            })
        };
        reply.map_err(|code| match code {
            ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => {
                ErrorCode::CoordinatorNotAvailable
            }
            code => code,
        })
    }

    async fn call_local(&self, key: ShareKey, request: StateRequest) -> StateReply {
        let coordinator = self.groups.coordinator(&self.image.get(), &key.group)?;
        let must_write = !matches!(request, StateRequest::Verify(_));
        coordinator
            .decide(must_write, move |groups, now, effects| {
                groups.share_state(now, &key, request, effects)
            })
            .await
    }
}
