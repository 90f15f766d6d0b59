//! Staying in a classic group, and leaving it.

use odeon_kernel::{SharedClock, watch};
use odeon_model::ErrorCode;
use odeon_protocol::messages::leave_group_request::MemberIdentity;
use odeon_protocol::messages::{HeartbeatRequest, LeaveGroupRequest};

use crate::ClientError;
use crate::committed::Committer;
use crate::consumer::group::GroupConfig;
use crate::consumer::group::state::MemberContext;
use crate::coordinator::Coordinator;
use crate::error::check;

/// The membership's status according to the heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Stable,
    /// The group is rebalancing, or has to: join again.
    Rejoin,
    /// The member has lost its partitions, and must join as a new member.
    Lost,
}

impl Status {
    /// Asks a stable member to rejoin. Returns whether the status changed.
    pub(super) fn rejoin(&mut self) -> bool {
        let is_news = *self == Self::Stable;
        if is_news {
            *self = Self::Rejoin;
        }
        is_news
    }
}

/// Sends heartbeats until the future is dropped or the membership is lost.
pub(super) async fn beat(
    mut context: MemberContext,
    member: Committer,
    status: watch::Sender<Status>,
) {
    let client = context.coordinator.client.clone();
    let clock = SharedClock::clone(client.clock());
    let config = context.config.clone();
    // An unresponsive coordinator may have a successor, which expects a heartbeat within the session timeout.
    let timeout = client.config().request_timeout.min(config.session_timeout);
    loop {
        clock.sleep(config.heartbeat_interval).await;
        if context.has_missed_poll_deadline() {
            let left = leave(&mut context.coordinator, &config, &member.member_id).await;
            if let Err(error) = left {
                tracing::debug!(%error, group = config.group_id, "failed to leave the consumer group cleanly");
            }
            status.send_replace(Status::Lost);
            return;
        }
        let request = |version| HeartbeatRequest {
            group_id: config.group_id.clone(),
            generation_id: member.generation,
            member_id: member.member_id.clone(),
            group_instance_id: member.instance_id.clone().filter(|_| version >= 3),
            ..Default::default()
        };
        let answer = context
            .coordinator
            .call::<HeartbeatRequest>(i16::MAX, timeout, request, |answer| answer.error_code)
            .await;
        match answer.map(|answer| ErrorCode::from_code(answer.error_code)) {
            Ok(ErrorCode::None) => {}
            Ok(ErrorCode::RebalanceInProgress) => {
                status.send_if_modified(Status::rejoin);
            }
            Ok(code) => {
                tracing::debug!(%code, group = config.group_id, "the consumer is no longer a member of its group");
                status.send_replace(Status::Lost);
                return;
            }
            Err(error) => {
                tracing::debug!(%error, group = config.group_id, "group heartbeat failed")
            }
        }
    }
}

/// Leaves the group. A static member does not, so that it keeps its assignment across a restart.
pub(in crate::consumer::group) async fn leave(
    coordinator: &mut Coordinator,
    config: &GroupConfig,
    member_id: &str,
) -> Result<(), ClientError> {
    if config.instance_id.is_some() || member_id.is_empty() {
        return Ok(());
    }
    let group_id = &config.group_id;
    let request = |version| {
        let mut request = LeaveGroupRequest { group_id: group_id.clone(), ..Default::default() };
        if version >= 3 {
            request.members =
                vec![MemberIdentity { member_id: member_id.to_owned(), ..Default::default() }];
        } else {
            member_id.clone_into(&mut request.member_id);
        }
        request
    };
    let timeout = coordinator.client.config().request_timeout;
    let left = coordinator
        .call::<LeaveGroupRequest>(i16::MAX, timeout, request, |answer| answer.error_code)
        .await?;
    let what = || format!("leave group '{group_id}'");
    check(what, left.error_code, None)
}
