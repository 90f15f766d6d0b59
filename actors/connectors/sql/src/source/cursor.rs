//! How far a table has been read: the position, and the query for the rows after it.
//!
//! A position has Confluent's keys, and records the time zones that it depends on, so that it identifies the same row
//! after one of them changes.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use odeon_connect::json;
use serde_json::Value as Json;

use super::config::Settings;
use crate::database::{Now, ResultColumn, ResultType};
use crate::dialect::Dialect;
use crate::table::Table;
use crate::time;

/// The key of a position for the zone in which `timestamp` gives the column's text.
const ZONE_KEY: &str = "timestamp_zone";
/// The key of a position for the `time_zone` of the MySQL session that returned the text of a `TIMESTAMP`.
pub(super) const SESSION_ZONE_KEY: &str = "session_zone";

/// The values of the last row that was read.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Cursor {
    /// The column's text in the current session.
    pub(super) timestamp: Option<DateTime>,
    pub(super) incrementing: Option<i64>,
}

/// The columns that order a table's rows.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) timestamps: Vec<String>,
    pub(super) incrementing: Option<String>,
    /// The type of the timestamps.
    pub(super) kind: ResultType,
    /// The zone in which their text is interpreted.
    pub(super) zone: TimeZone,
    /// The session's `time_zone`, if they are MySQL's `TIMESTAMP`.
    pub(super) session_zone: Option<String>,
}

impl Order {
    /// Finds the columns. The error has the key that is wrong.
    pub(super) fn new(
        columns: &[ResultColumn],
        table: Option<&Table>,
        settings: &Settings,
        session_zone: Option<&str>,
    ) -> Result<Self, (&'static str, String)> {
        let (config, dialect) = (&settings.config, settings.endpoint.dialect);
        let place = table.map_or("the query".into(), |table| format!("the table {}", table.name));
        let find = |key, name: &str| {
            let name = config.quote_sql_identifiers.fold(dialect, name);
            let exact = columns.iter().find(|column| column.name == name);
            let mut similar =
                columns.iter().filter(|column| column.name.eq_ignore_ascii_case(&name));
            let only = similar.next().filter(|_| similar.next().is_none());
            let missing = || (key, format!("{place} has no column {name:?}, which {key} names"));
            exact.or(only).ok_or_else(missing)
        };
        let check_nulls = |key, found: &[&ResultColumn]| {
            let is_nullable = |column: &&ResultColumn| {
                table.and_then(|table| Some(table.columns[table.find(&column.name)?].is_nullable))
                    == Some(true)
            };
            match found.first() {
                Some(ResultColumn { name, .. })
                    if config.validate_non_null && found.iter().all(is_nullable) =>
                {
                    let fix = "make it NOT NULL, or set validate.non.null=false to skip such rows";
                    Err((key, format!("the column {name:?} of {place} is nullable; {fix}")))
                }
                _ => Ok(()),
            }
        };

        let key = "timestamp.column.name";
        let names = config.timestamp_column_name.iter().filter(|_| config.mode.has_timestamp());
        let timestamps = names.map(|name| find(key, name)).collect::<Result<Vec<_>, _>>()?;
        let all_are = |kind| timestamps.iter().all(|column| column.kind == kind);
        let kinds = [ResultType::Instant, ResultType::LocalTimestamp, ResultType::SessionTimestamp];
        let Some(kind) = kinds.into_iter().find(|kind| all_are(*kind)) else {
            return Err((
                key,
                format!("{key} must name timestamp columns of {place} that have the same type"),
            ));
        };
        check_nulls(key, &timestamps)?;

        let key = "incrementing.column.name";
        let mut automatic = table.into_iter().flat_map(|table| &table.columns);
        let incrementing = match &*config.incrementing_column_name {
            _ if !config.mode.has_incrementing() => None,
            "" => {
                let column = automatic.find(|column| column.is_auto_increment);
                let column = column
                    .and_then(|found| columns.iter().find(|column| column.name == found.name));
                Some(column.ok_or_else(|| {
                    (key, format!("{place} has no auto-increment column; set {key}"))
                })?)
            }
            name => Some(find(key, name)?),
        };
        let is_integer =
            |kind| matches!(kind, ResultType::Integer(_) | ResultType::Decimal(Some((_, 0)), _));
        if let Some(ResultColumn { name, .. }) =
            incrementing.filter(|column| !is_integer(column.kind))
        {
            return Err((key, format!("the column {name:?} of {place} is not an integer")));
        }
        check_nulls(key, incrementing.as_slice())?;
        Ok(Self {
            timestamps: timestamps.iter().map(|column| column.name.clone()).collect(),
            incrementing: incrementing.map(|column| column.name.clone()),
            kind,
            zone: match kind {
                ResultType::Instant => TimeZone::UTC,
                _ => settings.zone.clone(),
            },
            session_zone: session_zone
                .filter(|_| kind != ResultType::LocalTimestamp)
                .map(String::from),
        })
    }

    /// The value of the timestamp column before which all rows exist: the server's time less the delay.
    ///
    /// It is rounded down to a second, because a column without a fraction gives a whole second one timestamp. It also
    /// stays before an hour that the clocks repeat, until that hour has passed twice.
    pub(super) fn end(&self, now: Now, delay_ms: u32) -> Option<DateTime> {
        let delayed = |now| {
            time::from_epoch((time::epoch_ms(now) - i64::from(delay_ms)).div_euclid(1_000), 1)
        };
        // If `db.timezone` has its default, a `DATETIME` is compared with `NOW()`, as in Confluent's source.
        let follows_session =
            self.kind == ResultType::SessionTimestamp || self.zone.iana_name() == Some("UTC");
        let end = match now.session {
            Some(session)
                if follows_session && now.session != time::to_local(now.utc, &self.zone) =>
            {
                delayed(session)?
            }
            _ => time::to_local(delayed(now.utc)?, &self.zone)?,
        };
        Some(time::repeated_hour(end, &self.zone).unwrap_or(end))
    }

    /// The `WHERE` and `ORDER BY` clauses for the rows after `cursor` and before `end`.
    pub(super) fn clauses(&self, dialect: Dialect, cursor: Cursor, end: DateTime) -> String {
        let literal = |time| format!("'{}'", time::format(time, true));
        let names: Vec<_> = self.timestamps.iter().map(|name| dialect.quote(name)).collect();
        let timestamp = match &names[..] {
            [] => None,
            [name] => Some(name.clone()),
            _ => Some(format!("COALESCE({})", names.join(", "))),
        };
        let incrementing = self.incrementing.as_ref().map(|name| dialect.quote(name));
        let after = incrementing
            .as_ref()
            .zip(cursor.incrementing)
            .map(|(name, last)| format!("{name} > {last}"));
        let mut conditions: Vec<_> =
            incrementing.iter().map(|name| format!("{name} IS NOT NULL")).collect();
        if let Some(name) = &timestamp {
            conditions.push(format!("{name} < {}", literal(end)));
            conditions.push(match (cursor.timestamp.map(literal), after) {
                (Some(last), Some(after)) => {
                    format!("{name} >= {last} AND ({name} > {last} OR {after})")
                }
                (Some(last), None) => format!("{name} > {last}"),
                // This leaves out MySQL's zero dates and PostgreSQL's -infinity.
                (None, _) => format!("{name} >= '0001-01-01 00:00:00'"),
            });
        } else {
            conditions.extend(after);
        }
        let order: Vec<_> = timestamp.into_iter().chain(incrementing).collect();
        match order.is_empty() {
            true => String::new(),
            false => format!(" WHERE {} ORDER BY {}", conditions.join(" AND "), order.join(", ")),
        }
    }

    /// Reads Confluent's position: `timestamp` in milliseconds, and all of its fraction in `timestamp_nanos`.
    /// `unmarked` is the zone of a position that records none.
    pub(super) fn cursor(&self, offset: &Json, unmarked: &TimeZone) -> Result<Cursor, String> {
        let invalid = |key| format!("the position's {key} is not valid");
        let number = |key| match &offset[key] {
            Json::Null => Ok(None),
            value => value.as_i64().map(Some).ok_or_else(|| invalid(key)),
        };
        let zone = match &offset[ZONE_KEY] {
            name if name.is_null() || !self.depends_on_zone() => unmarked.clone(),
            name => time::zone(ZONE_KEY, name.as_str().unwrap_or_default())
                .map_err(|_| invalid(ZONE_KEY))?,
        };
        let nanos = number("timestamp_nanos")?;
        let timestamp = |ms| {
            let mut utc = time::from_epoch(ms, 1_000)?;
            if let Some(nanos) = nanos {
                utc = utc.with().subsec_nanosecond(nanos.try_into().ok()?).build().ok()?;
            }
            time::to_local(utc, &zone)
        };
        let timestamp =
            number("timestamp")?.map(|ms| timestamp(ms).ok_or_else(|| invalid("timestamp")));
        Ok(Cursor { timestamp: timestamp.transpose()?, incrementing: number("incrementing")? })
    }

    /// Only PostgreSQL's `timestamptz` has a position that is independent of all settings.
    fn depends_on_zone(&self) -> bool {
        self.kind != ResultType::Instant || self.session_zone.is_some()
    }

    pub(super) fn offset(&self, cursor: Cursor) -> Json {
        let mut offset = json!({});
        if let Some(utc) = cursor.timestamp.and_then(|time| time::to_utc(time, &self.zone)) {
            offset["timestamp"] = time::epoch_ms(utc).into();
            offset["timestamp_nanos"] = utc.subsec_nanosecond().into();
            if self.depends_on_zone() {
                offset[ZONE_KEY] = time::zone_name(&self.zone).into();
            }
            if let Some(zone) = &self.session_zone {
                offset[SESSION_ZONE_KEY] = zone.as_str().into();
            }
        }
        if let Some(last) = cursor.incrementing {
            offset["incrementing"] = last.into();
        }
        offset
    }
}
