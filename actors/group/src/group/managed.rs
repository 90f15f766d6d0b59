//! What consumer, share and streams groups have in common: the coordinator computes their assignments, and members
//! receive them in heartbeat responses.

use odeon_model::ErrorCode;
use odeon_schema::EncodeError;

use super::context::DecisionContext;
use super::timers::TimerKey;
use crate::coordinators::CoordinatorRecord;

/// The heartbeat interval of a member that waits for an assignment. Kafka uses the full configured interval.
const WAITING_INTERVAL_MS: i32 = 500;
/// The heartbeat interval on a coordinator with few members, so that changes reach them quickly.
const SHORT_INTERVAL_MS: i32 = 1_000;
/// Limits a coordinator to twenty heartbeats a second, unless the configured interval requires more.
const INTERVAL_PER_MEMBER_MS: usize = 50;

/// The operations that the coordinator needs from every kind of group except a classic one.
pub(crate) trait ManagedGroup {
    /// Kafka's name of the group type, which is also the protocol type.
    fn kind(&self) -> &'static str;

    /// Kafka's name of the group's state.
    fn state(&self) -> &'static str;

    fn member_count(&self) -> usize;

    /// Whether the group has neither members nor records in the log.
    fn is_forgettable(&self) -> bool;

    fn is_subscribed_to(&self, topic: &str) -> bool;

    /// Starts the members' timers after the log has been replayed.
    fn loaded(&mut self, context: &mut DecisionContext<'_>);

    fn timer_is_due(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey);

    /// Writes tombstones for all of the group's records and cancels its timers. The caller drops the group.
    fn dissolve(&mut self, context: &mut DecisionContext<'_>);
}

/// Adds a record of `group` to the effects.
///
/// # Errors
/// `UNKNOWN_SERVER_ERROR`, as in Kafka, if the record is too large for the log. A tombstone always fits.
pub(crate) fn append(
    context: &mut DecisionContext<'_>,
    group: &str,
    encoded: Result<CoordinatorRecord, EncodeError>,
) -> Result<(), ErrorCode> {
    let max_bytes = context.config.max_record_bytes();
    let Some(record) = encoded.ok().filter(|record| record.size_bytes() <= max_bytes) else {
        tracing::error!(
            group,
            "cannot store a group record: it exceeds the maximum batch size of __consumer_offsets"
        );
        return Err(ErrorCode::UnknownServerError);
    };
    context.effects.records.push(record);
    Ok(())
}

/// Returns the time until a member's next heartbeat, which is at most `configured_ms`.
pub(crate) fn heartbeat_interval_ms(
    context: &DecisionContext<'_>,
    is_waiting: bool,
    configured_ms: i32,
) -> i32 {
    // Each member has one timer, for its session.
    let by_load_ms = context.timers.len().saturating_mul(INTERVAL_PER_MEMBER_MS);
    let interval_ms = match is_waiting {
        true => WAITING_INTERVAL_MS,
        false => i32::try_from(by_load_ms).map_or(i32::MAX, |ms| ms.max(SHORT_INTERVAL_MS)),
    };
    interval_ms.min(configured_ms)
}
