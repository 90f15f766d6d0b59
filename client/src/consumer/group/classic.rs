//! A member under the classic protocol: join, sync, heartbeat, leave.
//!
//! A cooperative member keeps consuming while it joins, and rejoins after it has revoked the partitions that move. An
//! eager member revokes all partitions first.
//!
//! Sources: `org.apache.kafka.clients.consumer.internals.AbstractCoordinator`; KIP-429.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_kernel::{TaskGuard, watch};
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use odeon_protocol::messages::{JoinGroupRequest, JoinGroupResponse, SyncGroupRequest};

use super::state::{MemberContext, MemberState};
use super::{GroupConfig, GroupProtocol};
use crate::ClientError;
use crate::committed::Committer;
use crate::consumer::assignor::{
    COOPERATIVE, PROTOCOL_TYPE, RANGE, decode_assignment, encode_subscription,
};
use crate::retry::millis;

mod heartbeats;
mod leader;

pub(super) use heartbeats::leave;
use heartbeats::{Status, beat};
use leader::{PartitionCounts, share, watch_topics};

/// Runs the membership until the future is dropped or a permanent error occurs.
pub(super) async fn run(mut context: MemberContext) {
    let client = context.coordinator.client.clone();
    // A join blocks its connection until the other members have joined, and must not delay commits.
    context.coordinator = context.coordinator.with_own_connection();
    let mut member = Member::new(context);
    loop {
        let claimed = match member.join().await {
            Ok(claimed) => claimed,
            Err(error) if error.is_retriable() => {
                tracing::warn!(
                    %error,
                    group = member.context.config.group_id,
                    "failed to join the consumer group; retrying"
                );
                client.clock().sleep(client.config().retry_backoff_max).await;
                continue;
            }
            Err(error) => {
                member.state.failure = Some(error);
                return member.publish();
            }
        };
        let is_lost = member.wait_for_rebalance(&claimed).await == Status::Lost;
        if is_lost || !(member.is_cooperative() || member.revoke_all().await) {
            member.reset();
        }
    }
}

#[derive(Debug)]
struct Member {
    context: MemberContext,
    /// The state that is published to the consumer.
    state: MemberState,
    status: watch::Sender<Status>,
    heartbeats: Option<TaskGuard<()>>,
    /// On the group's leader, the task that watches the topics' partition counts.
    watching: Option<TaskGuard<()>>,
}

impl Member {
    fn new(context: MemberContext) -> Self {
        let state = context.state.borrow().clone();
        Self {
            state,
            context,
            status: watch::Sender::new(Status::Stable),
            heartbeats: None,
            watching: None,
        }
    }

    fn is_cooperative(&self) -> bool {
        self.context.config.protocol == GroupProtocol::Cooperative
    }

    fn publish(&self) {
        self.context.state.send_replace(self.state.clone());
    }

    fn reset(&mut self) {
        self.state.reset();
        self.publish();
    }

    /// The partitions that the consumer reads or may be about to read. No other member may get them yet.
    fn claimed(&self) -> BTreeSet<TopicPartition> {
        let share = &self.state.share;
        let held = self.context.held.borrow();
        let held = held.partitions.iter().filter(|_| held.incarnation == share.incarnation);
        let all = held.chain(&share.partitions).flatten();
        all.cloned().collect()
    }

    /// Joins the group and publishes the assignment, which takes as long as the rebalance. Returns the partitions
    /// that this member claimed.
    async fn join(&mut self) -> Result<BTreeSet<TopicPartition>, ClientError> {
        loop {
            self.context.wait_for_poll().await;
            let claimed = self.claimed();
            let joined = self.send_join(&claimed).await?;
            match ErrorCode::from_code(joined.error_code) {
                ErrorCode::None => {}
                ErrorCode::MemberIdRequired => {
                    self.state.member_id = joined.member_id;
                    self.publish();
                    continue;
                }
                ErrorCode::UnknownMemberId => {
                    self.state.member_id.clear();
                    self.reset();
                    continue;
                }
                ErrorCode::RebalanceInProgress => continue,
                _ => {
                    let what = format!("join group '{}'", self.context.config.group_id);
                    return Err(ClientError::refused(what, joined.error_code, None));
                }
            }
            self.state.member_id.clone_from(&joined.member_id);
            let member = Committer {
                generation: joined.generation_id,
                member_id: joined.member_id.clone(),
                instance_id: self.context.config.instance_id.clone(),
            };
            // From here on the session must be kept alive.
            let beats = beat(self.context.clone(), member.clone(), self.status.clone());
            self.heartbeats = Some(TaskGuard::spawn(beats));
            if let Some(partitions) = self.sync(&member, joined).await? {
                self.state.epoch = member.generation;
                self.state.share.partitions = Some(partitions);
                self.publish();
                return Ok(claimed);
            }
        }
    }

    async fn send_join(
        &mut self,
        claimed: &BTreeSet<TopicPartition>,
    ) -> Result<JoinGroupResponse, ClientError> {
        (self.heartbeats, self.watching) = (None, None);
        // A new channel, because the previous heartbeat task may still publish a result.
        self.status = watch::Sender::new(Status::Stable);
        let (config, member_id) = (&self.context.config, &self.state.member_id);
        let (name, generation) = match self.is_cooperative() {
            true => (COOPERATIVE, self.state.epoch),
            false => (RANGE, 0),
        };
        let metadata = encode_subscription(&config.topics, claimed, generation)?;
        let request = |version| JoinGroupRequest {
            group_id: config.group_id.clone(),
            session_timeout_ms: millis(config.session_timeout),
            rebalance_timeout_ms: millis(config.rebalance_timeout),
            member_id: member_id.clone(),
            group_instance_id: config.instance_id.clone().filter(|_| version >= 5),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![JoinGroupRequestProtocol {
                name: name.to_owned(),
                metadata: metadata.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        // The coordinator responds when all members have joined.
        let timeout = join_timeout(config);
        self.context
            .coordinator
            .call::<JoinGroupRequest>(i16::MAX, timeout, request, |answer| answer.error_code)
            .await
    }

    /// Sends the group's assignments if this member leads, and returns its own. `None` means that it must rejoin.
    async fn sync(
        &mut self,
        member: &Committer,
        joined: JoinGroupResponse,
    ) -> Result<Option<BTreeSet<TopicPartition>>, ClientError> {
        let client = self.context.coordinator.client.clone();
        let leads = joined.leader == joined.member_id;
        let skips_assignment = joined.skip_assignment;
        let protocol = joined.protocol_name.clone().unwrap_or_default();
        let (mut assignments, counts) = match leads {
            true => share(&client, &self.context.config.group_id, joined).await?,
            false => (Vec::new(), PartitionCounts::new()),
        };
        if skips_assignment {
            // A static leader has returned. The assignment stays, but the leader must still watch for new partitions.
            assignments.clear();
        }
        let config = &self.context.config;
        let request = |version| SyncGroupRequest {
            group_id: config.group_id.clone(),
            generation_id: member.generation,
            member_id: member.member_id.clone(),
            group_instance_id: member.instance_id.clone().filter(|_| version >= 3),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()).filter(|_| version >= 5),
            protocol_name: Some(protocol.clone()).filter(|_| version >= 5),
            assignments: assignments.clone(),
            ..Default::default()
        };
        let timeout = join_timeout(config);
        let synced = self
            .context
            .coordinator
            .call::<SyncGroupRequest>(i16::MAX, timeout, request, |answer| answer.error_code)
            .await?;
        match ErrorCode::from_code(synced.error_code) {
            ErrorCode::None => {
                if leads {
                    let watching = watch_topics(client, counts, self.status.clone());
                    self.watching = Some(TaskGuard::spawn(watching));
                }
                let partitions = decode_assignment(synced.assignment).map_err(|error| {
                    ClientError::malformed(&"the group's leader".into(), &error)
                })?;
                Ok(Some(partitions.into_iter().collect()))
            }
            ErrorCode::RebalanceInProgress
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration => Ok(None),
            _ => {
                let what = format!("sync group '{}'", config.group_id);
                Err(ClientError::refused(what, synced.error_code, None))
            }
        }
    }

    /// Waits for a reason to rejoin: a heartbeat's result, or that the consumer has revoked the `claimed` partitions
    /// that move to other members.
    async fn wait_for_rebalance(&mut self, claimed: &BTreeSet<TopicPartition>) -> Status {
        let share = &self.state.share;
        let keeps =
            |one: &TopicPartition| share.partitions.as_ref().is_some_and(|all| all.contains(one));
        let gives = !claimed.iter().all(keeps);
        let (mut held, mut status) = (self.context.held.clone(), self.status.subscribe());
        let has_revoked = async {
            if gives {
                let _ = held.wait_for(|held| held == share).await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            _ = status.wait_for(|status| *status != Status::Stable) => {}
            () = has_revoked => {}
        }
        *self.status.borrow()
    }

    /// Makes the consumer revoke all partitions. Returns `false` if the membership is lost first.
    async fn revoke_all(&mut self) -> bool {
        self.state.share.partitions = None;
        self.publish();
        let (share, mut status) = (&self.state.share, self.status.subscribe());
        tokio::select! {
            biased;
            has_revoked = self.context.held.wait_for(|held| held == share) => has_revoked.is_ok(),
            _ = status.wait_for(|status| *status == Status::Lost) => false,
        }
    }
}

/// The timeout of JoinGroup and SyncGroup, which wait until the last member has joined or is removed.
fn join_timeout(config: &GroupConfig) -> Duration {
    let more = Duration::from_secs(5);
    config.rebalance_timeout.saturating_add(more)
}
