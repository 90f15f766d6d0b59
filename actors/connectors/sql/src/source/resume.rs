//! Converts a stored position to a cursor in the current session. An ambiguous position never skips a row.

use jiff::tz::TimeZone;
use odeon_connect::{ConnectError, Result, TaskContext};
use serde_json::Value as Json;

use super::cursor::{Cursor, Order, SESSION_ZONE_KEY};
use crate::database::Database;
use crate::dialect::Param;
use crate::time;

pub(super) async fn resume(
    database: &mut Database,
    order: &Order,
    offset: &Json,
    topic: &str,
    task: &TaskContext,
) -> Result<Cursor> {
    let read = |zone: &TimeZone| order.cursor(offset, zone).map_err(ConnectError::fatal);
    let as_text = read(&order.zone)?;
    if order.session_zone.is_none() || order.timestamps.is_empty() {
        return Ok(as_text);
    } else if let Some(zone) = offset[SESSION_ZONE_KEY].as_str() {
        return to_session(database, as_text, zone).await;
    }
    // Odeon 0.1.0 stored the true instant of a `TIMESTAMP`. Confluent's source stores its text, read in `db.timezone`.
    let as_instant = to_session(database, read(&TimeZone::UTC)?, "+00:00").await?;
    if task.has_legacy_defaults() || as_instant == as_text {
        return Ok(as_instant);
    }
    task.count_event("ambiguous_positions", 1);
    tracing::warn!(
        connector = task.connector(),
        topic,
        from_confluent = ?as_text.timestamp,
        from_odeon_0_1_0 = ?as_instant.timestamp,
        "the time zone of the SQL source's position is ambiguous; it resumes at the earlier time, and may repeat rows"
    );
    Ok(std::cmp::min_by_key(as_text, as_instant, |cursor| cursor.timestamp))
}

/// Converts a cursor from a session in `zone`. The server does it, because only the server knows its `SYSTEM` zone.
async fn to_session(database: &mut Database, mut cursor: Cursor, zone: &str) -> Result<Cursor> {
    if let Some(timestamp) = &mut cursor.timestamp {
        let sql = "SELECT concat(CONVERT_TZ(?, ?, @@time_zone))";
        let params = [&Param::text(time::format(*timestamp, true)), &Param::text(zone)];
        let text = database.query(sql, &params).await?.concat().concat();
        *timestamp = time::parse(&text).ok_or_else(|| {
            ConnectError::fatal(format!(
                "the server does not know the position's {SESSION_ZONE_KEY} {zone:?}"
            ))
        })?;
    }
    Ok(cursor)
}
