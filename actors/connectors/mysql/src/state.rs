//! What a task stores besides its position and the definitions. It has a source partition of its own, which Debezium
//! and version 0.1.0 lack.

use std::collections::BTreeMap;

use odeon_connect::{Properties, Result, json};
use odeon_connect_cdc::{NameFilter, stored};
use serde_json::Value as Json;

use crate::position::BinlogPosition;
use crate::table::TableName;

/// The include and exclude lists of databases and tables, by their keys.
pub(crate) type Lists = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct State {
    /// The lists that have been in use since the stream last caught up with a change of them. A table that one of them
    /// leaves out may lack events.
    pub(crate) lists: Vec<Lists>,
    /// A snapshot has read rows as they were at this later position, so the stream may still write older states.
    pub(crate) snapshot_end: Option<BinlogPosition>,
    /// XA transactions that were prepared before this position were written then, and not at their commit.
    pub(crate) xa_written_before: Option<BinlogPosition>,
    /// Whether `BOOLEAN` in DDL gives a boolean field, as it does for connectors that version 0.1.0 has started.
    pub(crate) keeps_booleans: bool,
    /// The lists of columns in the last run. Formats before 17 lack them.
    pub(crate) columns: Option<Lists>,
}

impl State {
    pub(crate) fn partition(prefix: &str) -> Json {
        json!({"server": prefix, "state": "capture"})
    }

    pub(crate) fn read(offset: &Json) -> Result<Self> {
        let position =
            |key| stored::json_text(offset, key)?.as_ref().map(BinlogPosition::read).transpose();
        Ok(Self {
            lists: stored::json_text(offset, "lists")?
                .ok_or_else(|| stored::unreadable("lists", "it is missing"))?,
            snapshot_end: position("snapshot_end")?,
            xa_written_before: position("xa_written_before")?,
            keeps_booleans: stored::field(offset, "keeps_booleans")? == Some(true),
            columns: stored::json_text(offset, "columns")?,
        })
    }

    pub(crate) fn to_json(&self) -> Json {
        let text = |position: &BinlogPosition| position.to_json().to_string();
        let mut offset = json!({
            "lists": json!(self.lists).to_string(),
            "snapshot_end": self.snapshot_end.as_ref().map(text),
            "xa_written_before": self.xa_written_before.as_ref().map(text),
            "keeps_booleans": self.keeps_booleans,
        });
        if let Some(columns) = &self.columns {
            offset["columns"] = json!(columns).to_string().into();
        }
        offset
    }
}

/// The lists of a configuration.
pub(crate) fn lists(properties: &Properties) -> Lists {
    lists_of(properties, &["database", "table"])
}

/// The filter that the stored lists of one kind make.
pub(crate) fn filter(lists: &Lists, kind: &str) -> Result<NameFilter> {
    let list = |name: &str| lists.get(&format!("{kind}.{name}.list")).map(String::as_str);
    NameFilter::new(kind, list("include"), list("exclude"))
        .map_err(|error| stored::unreadable("lists", error))
}

pub(crate) fn lists_of(properties: &Properties, kinds: &[&str]) -> Lists {
    let mut lists = Lists::new();
    for kind in kinds {
        for names in [["include.list", "whitelist"], ["exclude.list", "blacklist"]] {
            let mut values =
                names.iter().filter_map(|name| properties.get(&format!("{kind}.{name}")));
            let value = values.find(|value| !value.trim().is_empty());
            lists.extend(value.map(|value| (format!("{kind}.{}", names[0]), value.clone())));
        }
    }
    lists
}

/// A change of the lists that the stream has not reached.
#[derive(Debug)]
pub(crate) struct ListChange {
    old_databases: Vec<NameFilter>,
    old_tables: Vec<NameFilter>,
    /// The end of the binlog when the task started. The tables that the change adds are read from there on.
    pub(crate) at: BinlogPosition,
}

impl ListChange {
    pub(crate) fn new(old: &[Lists]) -> Result<Self> {
        let filters = |kind| old.iter().map(|old| filter(old, kind)).collect::<Result<Vec<_>>>();
        Ok(Self {
            old_databases: filters("database")?,
            old_tables: filters("table")?,
            at: BinlogPosition::default(),
        })
    }

    /// Whether the old lists left out a database.
    pub(crate) fn adds_database(&self, database: &str) -> bool {
        self.old_databases.iter().any(|old| !old.accepts(database))
    }

    /// Whether the old lists left out a table.
    pub(crate) fn adds(&self, name: &TableName) -> bool {
        self.adds_database(&name.database)
            || self.old_tables.iter().any(|old| !old.accepts(&name.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_read_back_and_an_unreadable_one_is_fatal() {
        let offset = json!({
            "lists": r#"[{},{"database.include.list":"shop"}]"#, "snapshot_end": r#"{"file":"b.1","pos":9}"#,
            "xa_written_before": null, "keeps_booleans": true,
        });
        let state = State::read(&offset).unwrap();
        assert_eq!(state.to_json(), offset);
        let mut format_17 = offset.clone();
        format_17["columns"] = r#"{"column.exclude.list":"a"}"#.into();
        assert_eq!(State::read(&format_17).unwrap().to_json(), format_17);
        let change = ListChange::new(&state.lists).unwrap();
        assert_eq!(
            ["shop", "crm"].map(|database| change.adds(&TableName::new(database, "t"))),
            [false, true]
        );
        for offset in [json!({}), json!({"lists": "[]", "snapshot_end": "{}"})] {
            assert!(State::read(&offset).unwrap_err().is_fatal());
        }
    }
}
