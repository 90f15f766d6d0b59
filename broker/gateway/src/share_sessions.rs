//! Share sessions (KIP-932): the partitions that a member of a share group fetches from this broker.
//!
//! Invariants:
//! - A session ends with the connection that opened it, and its member's records are then released.
//! - A member that opens its session again keeps its locks. The old connection no longer affects the session.
//! - Only the principal that opened a session can use or replace it.
//!
//! `docs/limits.md` lists the limits of sessions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odeon_actors::controller::Refusal;
use odeon_actors::settings::group_config;
use odeon_actors::share_partition::ShareMember;
use odeon_kernel::locks::lock;
use odeon_metadata::MetadataImage;
use odeon_model::config::GroupConfig;
use odeon_model::{ErrorCode, PartitionId, TopicId};
use tokio::sync::oneshot;

use crate::authorizer::Operation;
use crate::context::{Peer, RequestContext};

/// The epoch of the request that opens a session.
pub(crate) const OPEN_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub(crate) const CLOSE_EPOCH: i32 = -1;
const MAX_GROUP_ID_BYTES: usize = 1_024;
/// The length of a UUID, as in Kafka.
const MAX_MEMBER_ID_BYTES: usize = 36;
/// The most partitions in a session, and in a request.
pub(crate) const MAX_SESSION_PARTITIONS: usize = 10_000;
/// The most partitions in all sessions of a broker together.
const MAX_BROKER_PARTITIONS: usize = 500_000;
/// A member that has not fetched for this long may have been removed from its group meanwhile.
const VERIFY_AFTER: Duration = Duration::from_secs(10);

pub(crate) type PartitionKey = (TopicId, PartitionId);

/// The share sessions of a broker.
#[derive(Debug, Default)]
pub struct ShareSessions {
    /// By group and member id.
    sessions: Mutex<BTreeMap<(String, String), Binding>>,
    /// Each partition of a session holds a clone.
    partitions: Arc<()>,
}

#[derive(Debug)]
struct Binding {
    /// Identifies the connection by its address in memory.
    peer: Arc<Peer>,
    next_epoch: i32,
    session: Arc<Mutex<ShareSession>>,
}

impl ShareSessions {
    /// The number of open sessions.
    pub fn count(&self) -> usize {
        lock(&self.sessions).len()
    }

    /// Opens, continues or removes a session, depending on `epoch`.
    pub(crate) fn advance(
        &self,
        context: &RequestContext,
        key: (String, String),
        epoch: i32,
    ) -> Result<Arc<Mutex<ShareSession>>, Refusal> {
        let mut sessions = lock(&self.sessions);
        let Some(binding) = sessions.get_mut(&key) else {
            if epoch != OPEN_EPOCH {
                return Err(ErrorCode::ShareSessionNotFound.into());
            }
            let max = context.node().broker_number("group.share.max.share.sessions");
            if max.is_some_and(|max| sessions.len() as i64 >= max) {
                let message = "The broker has reached group.share.max.share.sessions.";
                return Err(Refusal::new(ErrorCode::ShareSessionLimitReached, message));
            }
            let session = Arc::new(Mutex::new(ShareSession {
                group: key.0.as_str().into(),
                ..ShareSession::default()
            }));
            sessions.insert(
                key,
                Binding { peer: context.peer.clone(), next_epoch: 1, session: session.clone() },
            );
            return Ok(session);
        };
        if binding.peer.principal != context.peer.principal {
            let message = "The member's share session belongs to another principal.";
            return Err(Refusal::new(ErrorCode::GroupAuthorizationFailed, message));
        }
        let session = binding.session.clone();
        match epoch {
            OPEN_EPOCH => (binding.peer, binding.next_epoch) = (context.peer.clone(), 1),
            CLOSE_EPOCH => drop(sessions.remove(&key)),
            _ if epoch == binding.next_epoch => {
                binding.next_epoch = epoch.checked_add(1).unwrap_or(1)
            }
            _ => return Err(ErrorCode::InvalidShareSessionEpoch.into()),
        }
        Ok(session)
    }

    /// Ends the sessions of a connection that has closed.
    pub(crate) fn disconnect(&self, peer: &Arc<Peer>) {
        lock(&self.sessions).retain(|_, binding| !Arc::ptr_eq(&binding.peer, peer));
    }
}

/// Checks that a request may read as a member of a group, and returns the key of its session.
pub(crate) fn session_key(
    context: &RequestContext,
    group: Option<String>,
    member: Option<String>,
) -> Result<(String, String), Refusal> {
    if context.node().image.get().share_version() < 1 {
        return Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            "share.version is 0. Run `odeon cluster upgrade`.",
        ));
    }
    let checked = |id: Option<String>, what: &str, max_bytes: usize| {
        let invalid = || {
            Refusal::new(
                ErrorCode::InvalidRequest,
                format!("A {what} id must have 1 to {max_bytes} bytes."),
            )
        };
        id.filter(|id| (1..=max_bytes).contains(&id.len())).ok_or_else(invalid)
    };
    let group = checked(group, "group", MAX_GROUP_ID_BYTES)?;
    if !context.allows_group(Operation::Read, &group) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    Ok((group, checked(member, "member", MAX_MEMBER_ID_BYTES)?))
}

/// The session of one member.
#[derive(Debug, Default)]
pub(crate) struct ShareSession {
    pub(crate) group: Arc<str>,
    pub(crate) partitions: BTreeMap<PartitionKey, SessionPartition>,
    /// Counts the fetches, so that the partitions can take turns at being read first.
    pub(crate) fetches: usize,
    fetched_at: Duration,
    /// Dropping it ends the fetch that is waiting.
    waiting_fetch: Option<oneshot::Sender<()>>,
    config: Option<(Weak<MetadataImage>, GroupConfig)>,
}

#[derive(Debug)]
pub(crate) struct SessionPartition {
    /// False once the client has removed the partition. It can still acknowledge the records that it holds.
    pub(crate) is_fetched: bool,
    pub(crate) member: Option<Arc<ShareMember>>,
    _counted: Arc<()>,
}

impl ShareSession {
    /// Applies a fetch's changes to the partitions. The receiver closes when the next fetch begins or the session ends.
    pub(crate) fn begin_fetch(
        &mut self,
        context: &RequestContext,
        is_opening: bool,
        added: impl Iterator<Item = PartitionKey>,
        forgotten: impl Iterator<Item = PartitionKey>,
    ) -> Result<oneshot::Receiver<()>, Refusal> {
        let was_away = context.arrived > self.fetched_at + VERIFY_AFTER;
        (self.fetches, self.fetched_at) = (self.fetches.wrapping_add(1), context.arrived);
        self.partitions.retain(|_, partition| {
            partition.is_fetched &= !is_opening;
            partition.member.take_if(|member| member.is_closed());
            if let Some(member) =
                partition.member.as_ref().filter(|_| was_away || !partition.is_fetched)
            {
                member.require_verification();
            }
            partition.is_fetched || partition.member.is_some()
        });
        let counter = &context.gateway.share_sessions.partitions;
        for key in added {
            let is_full = self.partitions.len() >= MAX_SESSION_PARTITIONS
                || Arc::strong_count(counter) > MAX_BROKER_PARTITIONS;
            if is_full && !self.partitions.contains_key(&key) {
                return Err(too_many_partitions());
            }
            let new =
                || SessionPartition { is_fetched: true, member: None, _counted: counter.clone() };
            self.partitions.entry(key).or_insert_with(new).is_fetched = true;
        }
        for key in forgotten {
            self.partitions.entry(key).and_modify(|partition| partition.is_fetched = false);
        }
        let (sender, superseded) = oneshot::channel();
        self.waiting_fetch = Some(sender);
        Ok(superseded)
    }

    /// The group's settings in `image`.
    pub(crate) fn config(
        &mut self,
        context: &RequestContext,
        image: &Arc<MetadataImage>,
    ) -> &GroupConfig {
        let node = context.node();
        self.config.take_if(|(resolved_in, _)| resolved_in.as_ptr() != Arc::as_ptr(image));
        let resolve = || {
            (
                Arc::downgrade(image),
                group_config(image, node.node_id, &node.properties, &self.group),
            )
        };
        &self.config.get_or_insert_with(resolve).1
    }
}

pub(crate) fn too_many_partitions() -> Refusal {
    let message = format!(
        "A share session can have {MAX_SESSION_PARTITIONS} partitions, and all sessions of a broker together \
         {MAX_BROKER_PARTITIONS}."
    );
    Refusal::new(ErrorCode::ShareSessionLimitReached, message)
}
