//! A member of a classic consumer group whose assignor is the caller's.
//!
//! A [`Membership`] only joins, synchronizes and sends heartbeats. The caller decides what the members tell each
//! other, and reads records with a [`Consumer`](crate::Consumer) whose partitions it assigns by hand. The protocol
//! type is `consumer`, so Kafka's tools show the members' partitions and lag.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), odeon_client::ClientError> {
//! # let broker = odeon_testing::broker();
//! # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
//! use odeon_client::membership::{Assignment, Joined, Membership, MembershipConfig};
//!
//! let mut member = Membership::new(&client, MembershipConfig::new("workers", "echo"));
//! let assignment = loop {
//!     let Joined::Member(members) = member.join(&[], "hello".into()).await? else {
//!         continue; // the group had dropped this member
//!     };
//!     // Only the leader gets the list of members.
//!     let assignments = members.into_iter().map(|one| (one.member_id, Assignment::new(vec![], one.user_data)));
//!     if let Some(assignment) = member.sync(assignments.collect()).await? {
//!         break assignment;
//!     }
//! };
//! assert_eq!(assignment.user_data, "hello");
//! // Work until `member.interrupted().await` returns, then join again.
//! member.leave().await?;
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::{TaskGuard, watch};
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use odeon_protocol::messages::leave_group_request::MemberIdentity;
use odeon_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use odeon_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest,
};

use crate::committed::Committer;
use crate::consumer::assignor::PROTOCOL_TYPE;
use crate::coordinator::Coordinator;
use crate::error::check;
use crate::retry::millis;
use crate::{Client, ClientError, GroupMetadata};

mod payloads;

/// Configuration of a [`Membership`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct MembershipConfig {
    /// The group id (`group.id`).
    pub group_id: String,
    /// The assignor's name, which must be the same for all members.
    pub assignor: String,
    /// Makes this a static member (`group.instance.id`). Default: `None`.
    pub instance_id: Option<String>,
    /// The coordinator removes a member without heartbeats for this long (`session.timeout.ms`). Default: 45 s.
    pub session_timeout: Duration,
    /// The time between heartbeats (`heartbeat.interval.ms`). Default: 3 s.
    pub heartbeat_interval: Duration,
    /// How long a rebalance waits for this member to join (`max.poll.interval.ms`). Default: 60 s.
    pub rebalance_timeout: Duration,
}

impl MembershipConfig {
    /// Returns the default configuration for a group and an assignor's name.
    pub fn new(group_id: impl Into<String>, assignor: impl Into<String>) -> Self {
        Self {
            group_id: group_id.into(),
            assignor: assignor.into(),
            instance_id: None,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            rebalance_timeout: Duration::from_secs(60),
        }
    }
}

/// The result of [`Membership::join`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joined {
    /// The member is in a new generation. The list has all members if this one must assign, and is empty otherwise.
    Member(Vec<Subscriber>),
    /// The group had dropped this member, and others may have its partitions. Give them up and join again.
    Lost,
}

/// A member as the group's leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscriber {
    /// The member id.
    pub member_id: String,
    /// What the member passed to [`Membership::join`].
    pub user_data: Bytes,
}

/// What the leader gives to one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assignment {
    /// The member's partitions, which Kafka's tools show.
    pub partitions: Vec<TopicPartition>,
    /// Anything else that the assignor tells the member.
    pub user_data: Bytes,
}

impl Assignment {
    /// Creates an assignment.
    pub fn new(partitions: Vec<TopicPartition>, user_data: Bytes) -> Self {
        Self { partitions, user_data }
    }
}

/// Why a member has to join again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// The group is rebalancing. The member keeps its partitions meanwhile.
    Rebalance,
    /// The member is no longer in the current generation, and others may have its partitions.
    Lost,
}

/// A member of a classic group: see the [module](self). Dropping it stops the heartbeats without leaving the group.
#[derive(Debug)]
pub struct Membership {
    config: MembershipConfig,
    /// Has its own connection, because a join blocks it for the whole rebalance.
    coordinator: Coordinator,
    for_offsets: Coordinator,
    identity: Committer,
    interruption: watch::Sender<Option<Interruption>>,
    heartbeats: Option<TaskGuard<()>>,
}

impl Membership {
    /// Creates a member that has not joined yet.
    pub fn new(client: &Client, config: MembershipConfig) -> Self {
        let for_offsets = Coordinator::new(client.clone(), &config.group_id);
        Self {
            coordinator: for_offsets.with_own_connection(),
            for_offsets,
            identity: Committer {
                instance_id: config.instance_id.clone(),
                ..Committer::outsider()
            },
            interruption: watch::Sender::new(Some(Interruption::Rebalance)),
            heartbeats: None,
            config,
        }
    }

    /// Joins the group and waits for the other members. Call [`sync`](Self::sync) next. A member of a stable group
    /// starts a rebalance by joining with other user data than before.
    ///
    /// # Errors
    /// The coordinator rejects the member or does not respond, or a member's subscription is malformed.
    pub async fn join(
        &mut self,
        topics: &[String],
        user_data: Bytes,
    ) -> Result<Joined, ClientError> {
        self.heartbeats = None;
        // A new channel, so that a heartbeat of the last generation cannot report to this one.
        self.interruption = watch::Sender::new(Some(Interruption::Rebalance));
        let (metadata, timeout) =
            (payloads::encode_subscription(topics, user_data)?, self.timeout());
        loop {
            let (config, identity) = (&self.config, &self.identity);
            let request = |_| JoinGroupRequest {
                group_id: config.group_id.clone(),
                session_timeout_ms: millis(config.session_timeout),
                rebalance_timeout_ms: millis(config.rebalance_timeout),
                member_id: identity.member_id.clone(),
                group_instance_id: identity.instance_id.clone(),
                protocol_type: PROTOCOL_TYPE.to_owned(),
                protocols: vec![JoinGroupRequestProtocol {
                    name: config.assignor.clone(),
                    metadata: metadata.clone(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            let call =
                self.coordinator
                    .call::<JoinGroupRequest>(i16::MAX, timeout, request, |one| one.error_code);
            let response = call.await?;
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::MemberIdRequired => self.identity.member_id = response.member_id,
                ErrorCode::RebalanceInProgress => {}
                ErrorCode::UnknownMemberId => {
                    self.identity.member_id.clear();
                    return Ok(Joined::Lost);
                }
                _ => {
                    check(
                        || format!("join group '{}'", config.group_id),
                        response.error_code,
                        None,
                    )?;
                    self.identity.member_id = response.member_id;
                    self.identity.generation = response.generation_id;
                    self.start_heartbeats();
                    let members =
                        response.members.into_iter().filter(|_| !response.skip_assignment);
                    let members =
                        members.map(|one| payloads::decode_subscriber(one.member_id, one.metadata));
                    return members.collect::<Result<_, _>>().map(Joined::Member);
                }
            }
        }
    }

    /// Sends the leader's assignments by member id, and returns this member's. Other members pass an empty list.
    /// Returns `None` if the member has to join again.
    ///
    /// # Errors
    /// The coordinator rejects the request or does not respond, or the assignment is malformed.
    pub async fn sync(
        &mut self,
        assignments: Vec<(String, Assignment)>,
    ) -> Result<Option<Assignment>, ClientError> {
        let mut encoded = Vec::new();
        for (member_id, assignment) in assignments {
            let assignment = payloads::encode_assignment(assignment)?;
            encoded.push(SyncGroupRequestAssignment {
                member_id,
                assignment,
                ..Default::default()
            });
        }
        let (config, identity, timeout) = (&self.config, &self.identity, self.timeout());
        let request = |version| SyncGroupRequest {
            group_id: config.group_id.clone(),
            generation_id: identity.generation,
            member_id: identity.member_id.clone(),
            group_instance_id: identity.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()).filter(|_| version >= 5),
            protocol_name: Some(config.assignor.clone()).filter(|_| version >= 5),
            assignments: encoded.clone(),
            ..Default::default()
        };
        let call = self
            .coordinator
            .call::<SyncGroupRequest>(i16::MAX, timeout, request, |one| one.error_code);
        let response = call.await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::RebalanceInProgress
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration => Ok(None),
            _ => {
                check(|| format!("sync group '{}'", config.group_id), response.error_code, None)?;
                payloads::decode_assignment(response.assignment).map(Some)
            }
        }
    }

    /// Waits until a heartbeat shows that the member has to join again. Heartbeats continue during a rebalance until
    /// the next [`join`](Self::join).
    ///
    /// Cancel safe.
    pub async fn interrupted(&self) -> Interruption {
        let mut receiver = self.interruption.subscribe();
        let seen = receiver.wait_for(Option::is_some).await;
        seen.ok().and_then(|seen| *seen).unwrap_or(Interruption::Lost)
    }

    /// Returns the member's identity in the generation that it joined last, for reading and committing offsets.
    pub fn metadata(&self) -> GroupMetadata {
        GroupMetadata {
            topic_ids: Default::default(),
            coordinator: self.for_offsets.clone(),
            committer: self.identity.clone(),
        }
    }

    /// Leaves the group, also as a static member, so that the others rebalance immediately.
    ///
    /// # Errors
    /// The coordinator rejects the request or does not respond.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        self.heartbeats = None;
        let (config, identity) = (&self.config, &self.identity);
        if identity.member_id.is_empty() && identity.instance_id.is_none() {
            return Ok(());
        }
        let request = |_| LeaveGroupRequest {
            group_id: config.group_id.clone(),
            members: vec![MemberIdentity {
                member_id: identity.member_id.clone(),
                group_instance_id: identity.instance_id.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let timeout = config.session_timeout;
        let call = self
            .for_offsets
            .call::<LeaveGroupRequest>(i16::MAX, timeout, request, |one| one.error_code);
        let code = call.await?.error_code;
        check(|| format!("leave group '{}'", config.group_id), code, None)
    }

    /// The response to a join or sync comes when the last member has joined or has been dropped.
    fn timeout(&self) -> Duration {
        self.config.rebalance_timeout.saturating_add(Duration::from_secs(5))
    }

    fn start_heartbeats(&mut self) {
        self.interruption.send_replace(None);
        let (config, identity) = (self.config.clone(), self.identity.clone());
        let beats =
            send_heartbeats(self.coordinator.clone(), config, identity, self.interruption.clone());
        self.heartbeats = Some(TaskGuard::spawn(beats));
    }
}

async fn send_heartbeats(
    mut coordinator: Coordinator,
    config: MembershipConfig,
    identity: Committer,
    interruption: watch::Sender<Option<Interruption>>,
) {
    let request = |_| HeartbeatRequest {
        group_id: config.group_id.clone(),
        generation_id: identity.generation,
        member_id: identity.member_id.clone(),
        group_instance_id: identity.instance_id.clone(),
        ..Default::default()
    };
    loop {
        coordinator.client.clock().sleep(config.heartbeat_interval).await;
        let call = coordinator.call::<HeartbeatRequest>(
            i16::MAX,
            config.session_timeout,
            request,
            |one| one.error_code,
        );
        match call.await.map(|response| ErrorCode::from_code(response.error_code)) {
            Ok(ErrorCode::None) => {}
            Ok(ErrorCode::RebalanceInProgress) => {
                interruption.send_replace(Some(Interruption::Rebalance));
            }
            Ok(code) => {
                tracing::debug!(%code, group = config.group_id, "the member is no longer in its group");
                interruption.send_replace(Some(Interruption::Lost));
                return;
            }
            Err(error) => {
                tracing::debug!(%error, group = config.group_id, "group heartbeat failed")
            }
        }
    }
}
