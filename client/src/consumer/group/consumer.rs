//! A member under the consumer protocol, in which the coordinator computes the assignment.
//!
//! Source: KIP-848; `org.apache.kafka.clients.consumer.internals.AbstractMembershipManager`.

use std::time::Duration;

use odeon_kernel::{SharedClock, clock};
use odeon_model::ErrorCode;
use odeon_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::GroupConfig;
use super::state::MemberContext;
use crate::ClientError;
use crate::coordinator::Coordinator;
use crate::error::check;

mod heartbeat;

use heartbeat::Member;

/// Sends heartbeats until the future is dropped or a permanent error occurs.
pub(super) async fn run(mut context: MemberContext) {
    let client = context.coordinator.client.clone();
    let clock = SharedClock::clone(client.clock());
    let config = client.config();
    let mut member = Member::new(context.state.borrow().clone());
    while member.state.failure.is_none() {
        if context.has_missed_poll_deadline() {
            member.reset();
            context.state.send_replace(member.state.clone());
            let member_id = &member.state.member_id;
            if let Err(error) = leave(&mut context.coordinator, &context.config, member_id).await {
                tracing::debug!(%error, group = context.config.group_id, "failed to leave the consumer group cleanly");
            }
            context.wait_for_poll().await;
        }
        let request = member.heartbeat(&context.config, &context.held.borrow_and_update());
        let answer = context.coordinator.call::<ConsumerGroupHeartbeatRequest>(
            i16::MAX,
            config.request_timeout,
            |_| request.clone(),
            |answer| answer.error_code,
        );
        let mut pause = config.retry_backoff;
        match answer.await {
            Ok(answer) => {
                let interval_ms = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
                pause = pause.max(Duration::from_millis(interval_ms));
                member.apply(answer, &context.config.group_id);
            }
            Err(error) if error.is_retriable() => {
                tracing::debug!(%error, group = context.config.group_id, "group heartbeat failed");
            }
            Err(error) => member.state.failure = Some(error),
        }
        member.name_topics(&client.cluster());
        let unnamed = member.unnamed();
        if !unnamed.is_empty() {
            // A broker may learn of a new topic later than the coordinator.
            let asked = client.refresh_by_id(&unnamed);
            let _ = clock::timeout(&*clock, pause, asked).await;
            member.name_topics(&client.cluster());
            if !member.unnamed().is_empty() {
                pause = pause.min(config.retry_backoff_max);
            }
        }
        context.state.send_replace(member.state.clone());
        tokio::select! {
            biased;
            changed = context.held.changed() => if changed.is_err() { return },
            () = clock.sleep(pause) => {}
        }
    }
}

pub(super) async fn leave(
    coordinator: &mut Coordinator,
    config: &GroupConfig,
    member_id: &str,
) -> Result<(), ClientError> {
    let leave_request = heartbeat::leave_request(member_id, config);
    let timeout = coordinator.client.config().request_timeout;
    let request = |_| leave_request.clone();
    let left = coordinator
        .call::<ConsumerGroupHeartbeatRequest>(i16::MAX, timeout, request, |answer| {
            answer.error_code
        })
        .await?;
    if left.error_code == ErrorCode::UnknownMemberId.code() {
        return Ok(());
    }
    let what = || format!("leave group '{}'", config.group_id);
    check(what, left.error_code, left.error_message.as_ref())
}
