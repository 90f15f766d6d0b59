//! Detects a table that uses its numbers again, as after a restore or a truncation. The mode `incrementing` would skip
//! the new rows up to its position.
//!
//! Rows may also be updated and deleted, so a changed row counts only together with a second sign.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::database::{Database, SqlResult};
use crate::dialect::{Dialect, Param};
use crate::table::TableName;

/// The most columns of a row that are compared.
const MAX_COLUMNS: usize = 16;
/// These change when the server restarts or the table is replaced. They return nothing for a view, which a row may
/// enter by an update. The upper bits of `UUID_SHORT` are the server's id and start time.
const POSTGRES_INCARNATION: &str = "SELECT concat_ws(' ', pg_postmaster_start_time(), oid, relfilenode) FROM pg_class \
    WHERE oid = to_regclass($1) AND relkind IN ('r', 'p')";
const MYSQL_INCARNATION: &str = "SELECT concat_ws(' ', UUID_SHORT() >> 24, create_time) FROM information_schema.tables \
    WHERE table_schema = ? AND table_name = ? AND table_type <> 'VIEW'";

/// What a table had up to a position. It is stored with the position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// The incrementing column.
    column: String,
    incarnation: String,
    first: Option<Sample>,
    last: Option<Sample>,
    /// The position up to which rows may have been skipped.
    pub(super) gap: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Sample {
    id: i64,
    /// The CRC-32 of each other column's text.
    values: BTreeMap<String, u32>,
}

impl Sample {
    /// Whether `now` has this number, but seems to be another row. An update keeps most of the values that tell a row
    /// from `other`, which is another row of the table.
    fn is_replaced(&self, now: &Self, other: &Self) -> bool {
        let (mut changed, mut kept) = (0, 0);
        for (name, old) in &self.values {
            match now.values.get(name) {
                Some(new) if new != old => changed += 1,
                Some(_) if other.values.get(name) != Some(old) => kept += 1,
                _ => {}
            }
        }
        self.id == now.id && changed > 0 && changed >= kept
    }
}

impl History {
    /// Reads the first and the last row up to `position`. Returns `None` for a view.
    pub(super) async fn read(
        database: &mut Database,
        (table, column): (&TableName, &str),
        position: i64,
    ) -> SqlResult<Option<Self>> {
        let dialect = database.dialect();
        let (quoted, id) = (table.quoted(dialect), dialect.quote(column));
        let rows = match dialect {
            Dialect::Postgres => {
                database.query(POSTGRES_INCARNATION, &[&Param::text(&*quoted)]).await?
            }
            Dialect::MySql => {
                let schema = table.schema.as_deref().map_or(Param::Null, Param::text);
                database.query(MYSQL_INCARNATION, &[&schema, &Param::text(&*table.table)]).await?
            }
        };
        let Some(incarnation) = rows.concat().pop() else {
            return Ok(None);
        };
        let select = format!("SELECT * FROM {quoted} WHERE {id} <= {position} ORDER BY {id}");
        Ok(Some(Self {
            column: column.into(),
            incarnation,
            first: sample(database, &format!("{select} LIMIT 1"), column).await?,
            last: sample(database, &format!("{select} DESC LIMIT 1"), column).await?,
            gap: None,
        }))
    }

    /// A gap is kept even for a position at which no rows were sampled.
    pub(super) fn with_gap(history: Option<Self>, gap: Option<i64>) -> Option<Self> {
        (history.is_some() || gap.is_some()).then(|| Self { gap, ..history.unwrap_or_default() })
    }

    /// Whether `now` ends before this history's last row.
    pub(super) fn is_ahead_of(&self, now: &Self) -> bool {
        self.column == now.column && now.last_id() < self.last_id()
    }

    fn last_id(&self) -> Option<i64> {
        self.last.as_ref().map(|last| last.id)
    }

    /// Whether the numbers up to the same position have been used again, or will be.
    pub(super) fn is_rewritten(&self, now: &Self, dialect: Dialect) -> bool {
        if self.column != now.column {
            return false;
        } else if now.last_id() > self.last_id() {
            return true;
        }
        let (Some(first), Some(last), Some(new_first), Some(new_last)) =
            (&self.first, &self.last, &now.first, &now.last)
        else {
            return false;
        };
        let has_lost_end = last.is_replaced(new_last, first)
            || (new_last.id < last.id && new_first.id == first.id);
        // MySQL's catalog does not show a truncation.
        let is_refilled =
            dialect == Dialect::MySql && first.id != last.id && first.is_replaced(new_first, last);
        has_lost_end && (self.incarnation != now.incarnation || is_refilled)
    }
}

pub(super) fn describe_gap((table, position): (&TableName, i64)) -> String {
    format!(
        "the table {:?} seems to use its numbers again, as after a restore or a truncation, so new rows up to \
         {position} are skipped. To read all tables again, stop the connector, reset its offsets and resume it",
        table.to_string()
    )
}

async fn sample(database: &mut Database, sql: &str, id_column: &str) -> SqlResult<Option<Sample>> {
    let (columns, mut rows) = database.read(sql).await?;
    let (mut id, mut values) = (None, BTreeMap::new());
    while let Some(row) = rows.next().await? {
        for (index, column) in columns.iter().enumerate() {
            let text = row.get(index).unwrap_or_default();
            if column.name == id_column {
                id = String::from_utf8_lossy(text).parse().ok();
            } else if values.len() < MAX_COLUMNS {
                values.insert(column.name.clone(), crc32fast::hash(text));
            }
        }
    }
    Ok(id.map(|id| Sample { id, values }))
}

#[cfg(test)]
mod tests {
    use odeon_connect::json;

    use super::*;

    fn history(incarnation: &str, first: [u32; 4], last: [u32; 4]) -> History {
        let row = |[id, a, b, c]: [u32; 4]| json!({"id": id, "values": {"a": a, "b": b, "c": c}});
        let stored = json!({
            "column": "id", "incarnation": incarnation, "first": row(first), "last": row(last), "gap": null,
        });
        serde_json::from_value(stored).unwrap()
    }

    #[test]
    #[rustfmt::skip]
    fn updates_and_deletes_are_distinguished_from_reused_numbers() {
        let old = history("x", [1; 4], [8; 4]);
        for (what, now, expected) in [
            ("a restart", history("y", [1; 4], [8; 4]), false),
            ("an update", history("x", [1; 4], [8, 0, 0, 0]), false),
            ("a restart and an update of all rows", history("y", [1, 1, 1, 0], [8, 8, 8, 0]), false),
            ("a delete", history("x", [1; 4], [7; 4]), false),
            ("a restore", history("y", [1; 4], [5; 4]), true),
            ("a restore and new rows", history("y", [1; 4], [8, 0, 0, 8]), true),
            ("a truncation and new rows", history("x", [1, 0, 0, 0], [3; 4]), true),
            ("a new row before the position", history("x", [1; 4], [9; 4]), true),
        ] {
            assert_eq!(old.is_rewritten(&now, Dialect::MySql), expected, "{what}");
        }
    }
}
