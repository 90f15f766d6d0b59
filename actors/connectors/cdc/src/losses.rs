//! Values that Debezium's default settings change. They are changed here too, but counted and reported.

use odeon_connect::TaskContext;

/// A way in which an event differs from the row in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// The value converter replaces a NULL with the column's default. The emitter counts these.
    NullReplaced,
    /// A `BIGINT UNSIGNED` of 2^63 or more became negative.
    UnsignedWrapped,
    /// A year below 100 was moved into 1970 to 2069.
    YearAdjusted,
    /// A decimal NaN or infinity, or a decimal with too many digits, became null.
    DecimalDropped,
    /// A date or time that its type cannot hold became null, or the epoch.
    TimeDropped,
    /// An array with several dimensions was flattened.
    ArrayFlattened,
    /// The log lacks a large value that did not change, and its type has no placeholder.
    UnchangedDropped,
    /// The log lacks a column of a deleted row's key.
    KeyIncomplete,
    /// A partition was truncated, detached or dropped, and no event removes its rows.
    PartitionRemoved,
    /// A dropped or detached table may have had a captured parent or name that the log does not show.
    ParentUnknown,
    /// A partitioned table was renamed, and the log does not show which name it had at a change.
    NameUnknown,
    /// A table's key was replaced, and the log does not show which key it had at a change.
    KeyUnknown,
    /// A table took a captured name before the server sent its changes.
    ReplacedUnpublished,
    /// A table was truncated, and `skipped.operations` leaves out the event.
    TruncateSkipped,
    /// A bit string of variable length became a number, which has no length.
    BitLengthDropped,
    /// An interval's months and days became microseconds.
    IntervalFlattened,
}

impl Loss {
    /// The name of the counter, what happens, and how to avoid it if a setting or a statement does.
    fn describe(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::NullReplaced => (
                "nulls_replaced_by_default",
                "the converter writes the column's default for a NULL",
                "set value.converter=JsonConverter and value.converter.replace.null.with.default=false here and in \
                 each sink, and replace.null.with.default=false in a SqlSink and in transforms. With a schema \
                 registry, name its class in value.converter instead, and set \
                 value.converter.ignore.default.for.nullables=true",
            ),
            Self::UnsignedWrapped => (
                "unsigned_values_wrapped",
                "a BIGINT UNSIGNED value of 2^63 or more is written as a negative number",
                "set bigint.unsigned.handling.mode=precise",
            ),
            Self::YearAdjusted => (
                "years_adjusted",
                "a year below 100 is written as a year from 1970 to 2069",
                "set enable.time.adjuster=false",
            ),
            Self::DecimalDropped => (
                "decimals_dropped",
                "a decimal that is NaN, infinite or too long is written as null, or as zero in a required column",
                "set decimal.handling.mode=string",
            ),
            Self::TimeDropped => (
                "times_dropped",
                "a date or time that its type cannot hold is written as null, or as the epoch in a required column",
                "",
            ),
            Self::ArrayFlattened => {
                ("arrays_flattened", "an array with several dimensions is written with one", "")
            }
            Self::UnchangedDropped => (
                "unchanged_values_dropped",
                "a large value that an update did not change is written as null, because its type has no placeholder",
                "give the table, or each of its partitions, REPLICA IDENTITY FULL",
            ),
            Self::PartitionRemoved => (
                "partitions_removed",
                "a partition was truncated, detached or dropped, and no event removes its rows",
                "",
            ),
            Self::ParentUnknown => (
                "dropped_tables_unidentified",
                "a table was dropped or detached while the connector lagged, so a captured table may lack its changes",
                "",
            ),
            Self::NameUnknown => (
                "renames_not_in_log",
                "a partitioned table was renamed while the connector lagged, so a later name's topic may lack deletes",
                "",
            ),
            Self::KeyUnknown => (
                "keys_not_in_log",
                "a key was replaced while the connector lagged, so earlier changes get the last known key",
                "",
            ),
            Self::ReplacedUnpublished => (
                "tables_replaced_unpublished",
                "a table took a captured name before it was published, so rows that were deleted meanwhile remain",
                "",
            ),
            Self::TruncateSkipped => (
                "truncates_skipped",
                "a table was truncated, and no event removes its rows",
                "set skipped.operations=none, and truncate.enabled=true in a DebeziumSqlSink",
            ),
            Self::BitLengthDropped => (
                "bit_lengths_dropped",
                "a varbit value is written without its length, so 1 and 01 are the same value or key",
                "",
            ),
            Self::IntervalFlattened => (
                "intervals_flattened",
                "an interval is written in microseconds, with 30.4375 days for a month and 24 hours for a day",
                "set interval.handling.mode=string",
            ),
            Self::KeyIncomplete => (
                "incomplete_keys",
                "a delete has a wrong key, because the key's columns are not in the table's replica identity",
                "give the table, or each of its partitions, REPLICA IDENTITY FULL",
            ),
        }
    }
}

/// Counts each [`Loss`] in the task's status, and warns at the first of each kind. Clones share the counts.
#[derive(Debug, Clone)]
pub struct Losses {
    task: TaskContext,
}

impl Losses {
    /// Starts counting for a task.
    pub fn new(task: &TaskContext) -> Self {
        Self { task: task.clone() }
    }

    /// Counts one changed value.
    pub fn count(&self, loss: Loss, table: &str, column: &str) {
        let (counter, effect, remedy) = loss.describe();
        if self.task.count_event(counter, 1) == 1 {
            let joint = if remedy.is_empty() { "" } else { "; to avoid it, " };
            tracing::warn!(
                connector = self.task.connector(),
                table = ?table,
                column = ?column,
                counter,
                "change events differ from the database: {effect}{joint}{remedy}"
            );
        }
    }

    /// The number of values changed in this way so far.
    pub fn total(&self, loss: Loss) -> u64 {
        self.task.count_event(loss.describe().0, 0)
    }
}
