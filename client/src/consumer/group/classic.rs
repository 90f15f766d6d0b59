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

use super::state::{Seat, Standing};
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
use heartbeats::{Word, beat};
use leader::{Shared, share, watch_topics};

/// Runs the membership until the future is dropped or a permanent error occurs.
pub(super) async fn take_part(mut seat: Seat) {
    let client = seat.coordinator.client.clone();
    // A join blocks its connection until the other members have joined, and must not delay commits.
    seat.coordinator = seat.coordinator.with_own_connection();
    let mut member = Member::new(seat);
    loop {
        let claimed = match member.join().await {
            Ok(claimed) => claimed,
            Err(error) if error.is_retriable() => {
                tracing::warn!(
                    %error,
                    group = member.seat.config.group_id,
                    "failed to join the consumer group; retrying"
                );
                client.clock().sleep(client.config().retry_backoff_max).await;
                continue;
            }
            Err(error) => {
                member.standing.failure = Some(error);
                return member.publish();
            }
        };
        let is_lost = member.stay(&claimed).await == Word::Lost;
        if is_lost || !(member.is_cooperative() || member.lets_go().await) {
            member.begin_anew();
        }
    }
}

#[derive(Debug)]
struct Member {
    seat: Seat,
    /// The state that is published to the consumer.
    standing: Standing,
    word: watch::Sender<Word>,
    heartbeats: Option<TaskGuard<()>>,
    /// On the group's leader, the task that watches the topics' partition counts.
    watching: Option<TaskGuard<()>>,
}

impl Member {
    fn new(seat: Seat) -> Self {
        let standing = seat.standing.borrow().clone();
        Self {
            standing,
            seat,
            word: watch::Sender::new(Word::Good),
            heartbeats: None,
            watching: None,
        }
    }

    fn is_cooperative(&self) -> bool {
        self.seat.config.protocol == GroupProtocol::Cooperative
    }

    fn publish(&self) {
        self.seat.standing.send_replace(self.standing.clone());
    }

    fn begin_anew(&mut self) {
        self.standing.begin_anew();
        self.publish();
    }

    /// The partitions that the consumer reads or may be about to read. No other member may get them yet.
    fn claimed(&self) -> BTreeSet<TopicPartition> {
        let share = &self.standing.share;
        let held = self.seat.held.borrow();
        let held = held.partitions.iter().filter(|_| held.life == share.life);
        let all = held.chain(&share.partitions).flatten();
        all.cloned().collect()
    }

    /// Joins the group and publishes the assignment, which takes as long as the rebalance. Returns the partitions
    /// that this member claimed.
    async fn join(&mut self) -> Result<BTreeSet<TopicPartition>, ClientError> {
        loop {
            self.seat.regain_attention().await;
            let claimed = self.claimed();
            let joined = self.send_join(&claimed).await?;
            match ErrorCode::from_code(joined.error_code) {
                ErrorCode::None => {}
                ErrorCode::MemberIdRequired => {
                    self.standing.member_id = joined.member_id;
                    self.publish();
                    continue;
                }
                ErrorCode::UnknownMemberId => {
                    self.standing.member_id.clear();
                    self.begin_anew();
                    continue;
                }
                ErrorCode::RebalanceInProgress => continue,
                _ => {
                    let what = format!("join group '{}'", self.seat.config.group_id);
                    return Err(ClientError::refused(what, joined.error_code, None));
                }
            }
            self.standing.member_id.clone_from(&joined.member_id);
            let member = Committer {
                generation: joined.generation_id,
                member_id: joined.member_id.clone(),
                instance_id: self.seat.config.instance_id.clone(),
            };
            // From here on the session must be kept alive.
            let beats = beat(self.seat.clone(), member.clone(), self.word.clone());
            self.heartbeats = Some(TaskGuard::spawn(beats));
            if let Some(partitions) = self.sync(&member, joined).await? {
                self.standing.epoch = member.generation;
                self.standing.share.partitions = Some(partitions);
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
        self.word = watch::Sender::new(Word::Good);
        let (config, member_id) = (&self.seat.config, &self.standing.member_id);
        let (name, generation) = match self.is_cooperative() {
            true => (COOPERATIVE, self.standing.epoch),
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
        let timeout = patience(config);
        self.seat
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
        let client = self.seat.coordinator.client.clone();
        let leads = joined.leader == joined.member_id;
        let skips_assignment = joined.skip_assignment;
        let protocol = joined.protocol_name.clone().unwrap_or_default();
        let (mut assignments, shared) = match leads {
            true => share(&client, &self.seat.config.group_id, joined).await?,
            false => (Vec::new(), Shared::new()),
        };
        if skips_assignment {
            // A static leader has returned. The assignment stays, but the leader must still watch for new partitions.
            assignments.clear();
        }
        let config = &self.seat.config;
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
        let timeout = patience(config);
        let synced = self
            .seat
            .coordinator
            .call::<SyncGroupRequest>(i16::MAX, timeout, request, |answer| answer.error_code)
            .await?;
        match ErrorCode::from_code(synced.error_code) {
            ErrorCode::None => {
                if leads {
                    let watching = watch_topics(client, shared, self.word.clone());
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
    async fn stay(&mut self, claimed: &BTreeSet<TopicPartition>) -> Word {
        let share = &self.standing.share;
        let keeps =
            |one: &TopicPartition| share.partitions.as_ref().is_some_and(|all| all.contains(one));
        let gives = !claimed.iter().all(keeps);
        let (mut held, mut word) = (self.seat.held.clone(), self.word.subscribe());
        let has_let_go = async {
            if gives {
                let _ = held.wait_for(|held| held == share).await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            _ = word.wait_for(|word| *word != Word::Good) => {}
            () = has_let_go => {}
        }
        *self.word.borrow()
    }

    /// Makes the consumer revoke all partitions. Returns `false` if the membership is lost first.
    async fn lets_go(&mut self) -> bool {
        self.standing.share.partitions = None;
        self.publish();
        let (share, mut word) = (&self.standing.share, self.word.subscribe());
        tokio::select! {
            biased;
            has_let_go = self.seat.held.wait_for(|held| held == share) => has_let_go.is_ok(),
            _ = word.wait_for(|word| *word == Word::Lost) => false,
        }
    }
}

/// The timeout of JoinGroup and SyncGroup, which wait until the last member has joined or is removed.
fn patience(config: &GroupConfig) -> Duration {
    let more = Duration::from_secs(5);
    config.rebalance_timeout.saturating_add(more)
}
