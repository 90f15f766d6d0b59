//! What the connectors of `odeon copy` report about each table.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The most tables that one task reports.
pub const MAX_TABLES: usize = 1_000;
/// The most JSON of all tables. A status must fit into one record of the control topic.
const MAX_BYTES: usize = 768 << 10;
/// The longest problem of one table, and of all tables together.
const MAX_PROBLEM_BYTES: usize = 1_500;
const MAX_ALL_PROBLEMS_BYTES: usize = 128 << 10;

/// One table of a copy. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableStatus {
    /// `NAMESPACE.TABLE` in the source.
    pub table: String,
    /// The name in the target.
    pub target: String,
    /// The current activity, or the last outcome.
    pub state: TableState,
    /// The start of the last pass that found the table equal. Rows written since may not have been compared.
    pub last_equal_ms: Option<i64>,
    /// The rows that the running pass has compared.
    pub rows_done: u64,
    /// The source's estimate of all rows of the running pass.
    pub estimated_rows: Option<u64>,
    /// The last finished verification.
    pub verification: Option<PassResult>,
    /// The last finished repair or load.
    pub repair: Option<PassResult>,
    /// What is wrong, with its remedy.
    pub problem: Option<String>,
    /// The token that approves what `problem` describes.
    pub approval: Option<String>,
}

/// The current activity of a table, or its last outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableState {
    /// A load or a repair has yet to begin.
    #[default]
    Waiting,
    /// The first pass is running.
    Loading,
    /// A verification is running.
    Verifying,
    /// A repair is running.
    Repairing,
    /// See [`Outcome::Equal`].
    Equal,
    /// See [`Outcome::Different`].
    Different,
    /// See [`Outcome::Incomplete`].
    Incomplete,
    /// A guard has stopped a repair.
    NeedsApproval,
    /// The table cannot be read or written.
    Blocked,
    /// An operator has accepted that the table is not copied.
    Excluded,
}

/// What a pass has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassResult {
    /// The highest ticket of the requests that preceded the pass.
    pub ticket: u64,
    /// When it finished.
    pub finished_ms: i64,
    /// For a repair, the table's state afterwards.
    pub outcome: Outcome,
    /// Rows that the source listed.
    pub rows: u64,
    /// Rows that only the source had.
    pub missing: u64,
    /// Rows whose values differed.
    pub wrong: u64,
    /// Rows that only the target had.
    pub stale: u64,
    /// Rows that were not compared.
    pub unchecked: u64,
    /// Rows that still differ after a repair.
    pub faults: u64,
    /// Columns that differed.
    pub columns: Vec<String>,
    /// Columns that were not compared.
    pub unchecked_columns: Vec<String>,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Every row that was last written before the pass began was compared, and no difference was found.
    Equal,
    /// A row differs.
    Different,
    /// No difference was found, but not everything was compared.
    #[default]
    Incomplete,
}

/// The tables in a task's status. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// The tables that fit into the status.
    pub listed: Arc<Vec<TableStatus>>,
    /// The number of the others.
    pub omitted: usize,
}

impl Tables {
    pub(crate) fn bounded(mut tables: Vec<TableStatus>) -> Self {
        let count = tables.len();
        // The tables that need an operator are the last to be omitted.
        tables.sort_by_key(|table| table.problem.is_none());
        tables.truncate(MAX_TABLES);
        let problems = tables.iter().filter(|table| table.problem.is_some()).count();
        let limit = MAX_PROBLEM_BYTES.min(MAX_ALL_PROBLEMS_BYTES / problems.max(1));
        let mut bytes = 0;
        tables.retain_mut(|table| {
            if let Some(text) = &mut table.problem {
                text.truncate(text.floor_char_boundary(limit));
            }
            bytes += serde_json::to_vec(&*table).expect("a status has no map").len();
            bytes <= MAX_BYTES
        });
        Self { omitted: count - tables.len(), listed: Arc::new(tables) }
    }
}

/// The name of the copy whose sink is this connector.
pub fn of_sink(connector: &str) -> Option<&str> {
    connector.strip_prefix("copy-")?.strip_suffix("-sink")
}

/// The name of a copy's source connector.
pub fn source_name(copy: &str) -> String {
    format!("copy-{copy}-source")
}

/// The name of the copy whose source is this connector.
pub fn of_source(connector: &str) -> Option<&str> {
    connector.strip_prefix("copy-")?.strip_suffix("-source")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_that_do_not_fit_into_a_record_are_counted() {
        for (length, count, is_complete) in
            [(40, MAX_TABLES, true), (40, 1_001, false), (900, 900, false)]
        {
            let table = TableStatus {
                table: "t".repeat(length),
                verification: Some(PassResult::default()),
                repair: Some(PassResult::default()),
                problem: Some("é".repeat(1_000)),
                ..TableStatus::default()
            };
            let tables = Tables::bounded(vec![table; count]);
            assert_eq!(tables.listed.len() + tables.omitted, count);
            assert_eq!(tables.omitted == 0, is_complete);
            assert!(serde_json::to_vec(&tables).unwrap().len() < 800_000);
        }
    }

    #[test]
    fn tables_of_format_17_are_read() {
        let stored = r#"{"listed":[{"table":"a.b","target":"b","state":"needs_approval","last_equal_ms":5,"rows_done":1,
            "estimated_rows":2,"verification":null,"repair":{"ticket":3,"finished_ms":4,"outcome":"different","rows":9,
            "missing":1,"wrong":2,"stale":3,"unchecked":4,"faults":5,"columns":["c"],"unchecked_columns":["d"]},
            "problem":"p","approval":"t"}],"omitted":1}"#;
        let tables: Tables = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&tables).unwrap(), stored.replace(['\n', ' '], ""));
    }
}
