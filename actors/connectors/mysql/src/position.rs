//! Positions in the binlog, and the offset in which they are stored. The offset has Debezium's keys.

use std::fmt;

use odeon_connect::{ConnectError, Result, json};
use odeon_connect_cdc::stored;
use serde_json::Value as Json;

use crate::gtid::{Gtid, GtidSet};

/// The key that ties the stored table definitions to the position.
const DEFINITIONS: &str = "definitions_at";

/// A point between two transactions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BinlogPosition {
    pub(crate) file: String,
    pub(crate) offset: u64,
    /// The transactions before it, if the server uses GTIDs. They take precedence over the file and the offset.
    pub(crate) gtids: Option<GtidSet>,
}

impl BinlogPosition {
    pub(crate) fn in_file(file: &str, offset: u64) -> Self {
        Self { file: file.to_owned(), offset, gtids: None }
    }

    pub(crate) fn read(offset: &Json) -> Result<Self> {
        let gtids = stored::field::<String>(offset, "gtids")?
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(invalid)?;
        match (stored::field(offset, "file")?, number(offset, "pos")?, gtids) {
            (Some(file), Some(at), gtids) => Ok(Self { file, offset: at.max(4), gtids }),
            (_, _, gtids @ Some(_)) => Ok(Self { gtids, ..Self::default() }),
            _ => Err(invalid("it needs `file` and `pos`, or `gtids`")),
        }
    }

    pub(crate) fn to_json(&self) -> Json {
        let mut offset = json!({"file": self.file, "pos": self.offset});
        if let Some(gtids) = &self.gtids {
            offset["gtids"] = gtids.to_string().into();
        }
        offset
    }

    /// Whether the transaction with `gtid`, which starts at `start`, is before this position.
    pub(crate) fn follows(&self, start: &Self, gtid: Option<&Gtid>) -> bool {
        match (&self.gtids, gtid) {
            (Some(gtids), Some(gtid)) => gtids.contains(gtid),
            _ => self.is_after(&start.file, start.offset),
        }
    }

    /// Whether this position is after another one of the same server.
    pub(crate) fn is_after(&self, file: &str, offset: u64) -> bool {
        // The number in a file's name may outgrow its padding.
        (self.file.len(), &*self.file, self.offset) > (file.len(), file, offset)
    }
}

impl fmt::Display for BinlogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)?;
        match self.gtids.as_ref().filter(|gtids| !gtids.is_empty()) {
            Some(gtids) => write!(f, " (GTIDs {gtids})"),
            None => Ok(()),
        }
    }
}

/// How much of a transaction has been read: events from its `BEGIN`, and rows of the next event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Progress {
    pub(crate) events: u64,
    pub(crate) rows: u64,
}

/// Where streaming resumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) position: BinlogPosition,
    /// What has been written of the transaction at `position`.
    pub(crate) progress: Progress,
    /// The identity of the server whose file `position` names, if the connector stored it.
    pub(crate) server: Option<String>,
    /// When that file was created, in seconds since the epoch. A reset or a restore of the server reuses its name.
    pub(crate) file_created: Option<u32>,
    /// Why the server's binlog does not continue this position, once a task has found that.
    pub(crate) gap: Option<String>,
}

impl Checkpoint {
    pub(crate) fn read(offset: &Json) -> Result<Self> {
        Ok(Self {
            position: BinlogPosition::read(offset)?,
            progress: Progress {
                events: number(offset, "event")?.unwrap_or(0),
                rows: number(offset, "row")?.unwrap_or(0),
            },
            server: stored::field(offset, "server_identity")?,
            file_created: stored::field(offset, "file_created")?,
            // It does not apply once an operator has changed the position.
            gap: stored::field(offset, "gap")?.filter(|_| has_definitions(offset)),
        })
    }

    pub(crate) fn to_json(&self) -> Json {
        let mut offset = self.position.to_json();
        offset[DEFINITIONS] = fingerprint(&offset).into();
        if self.progress != Progress::default() {
            offset["event"] = self.progress.events.into();
            offset["row"] = self.progress.rows.into();
        }
        if let Some(server) = &self.server {
            offset["server_identity"] = server.as_str().into();
        }
        if let Some(created) = self.file_created {
            offset["file_created"] = created.into();
        }
        if let Some(gap) = &self.gap {
            offset["gap"] = gap.as_str().into();
        }
        offset
    }
}

/// Whether the stored table definitions belong to this offset. They do not if Debezium or an operator has set it.
pub(crate) fn has_definitions(offset: &Json) -> bool {
    number(offset, DEFINITIONS).is_ok_and(|stored| stored == Some(fingerprint(offset).into()))
}

fn fingerprint(offset: &Json) -> u32 {
    crc32fast::hash(format!("{} {} {}", offset["file"], offset["pos"], offset["gtids"]).as_bytes())
}

/// Debezium writes some numbers as text.
fn number(offset: &Json, key: &str) -> Result<Option<u64>> {
    match offset[key].as_str() {
        Some(text) => text.parse().map(Some).map_err(|error| stored::unreadable(key, error)),
        None => stored::field(offset, key),
    }
}

fn invalid(reason: impl fmt::Display) -> ConnectError {
    ConnectError::fatal(format!("the stored offset is invalid: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_of_debezium_is_read_and_has_no_definitions() {
        let gtids = "2789e7a4-013b-11f2-9732-02fc00000001:1-19";
        let offset = json!({"ts_sec": 1, "file": "binlog.000001", "pos": 11747, "gtids": gtids, "row": 1, "event": 2});
        let checkpoint = Checkpoint::read(&offset).unwrap();
        assert_eq!(checkpoint.position.to_string(), format!("binlog.000001:11747 (GTIDs {gtids})"));
        assert_eq!(checkpoint.progress, Progress { events: 2, rows: 1 });
        assert!(!has_definitions(&offset));
        let mut own = checkpoint.to_json();
        assert_eq!(Checkpoint::read(&own).unwrap(), checkpoint);
        assert!(has_definitions(&own));
        own["pos"] = 4.into();
        assert!(!has_definitions(&own));
    }

    #[test]
    fn a_gap_of_format_14_lasts_until_the_position_is_changed() {
        let mut offset = json!({"file": "b.1", "pos": 90, "gap": "restored"});
        offset[DEFINITIONS] = fingerprint(&offset).into();
        assert_eq!(Checkpoint::read(&offset).unwrap().to_json(), offset);
        offset["pos"] = 4.into();
        assert_eq!(Checkpoint::read(&offset).unwrap().gap, None);
    }

    #[test]
    fn an_unreadable_offset_is_a_fatal_error() {
        for offset in [
            json!({}),
            json!({"file": "binlog.000001"}),
            json!({"gtids": "1:x y"}),
            json!({"file": "b.1", "pos": 4, "gtids": 7}),
            json!({"file": "b.1", "pos": 4, "row": "x"}),
            json!({"file": "b.1", "pos": 4, "event": -1}),
        ] {
            assert!(Checkpoint::read(&offset).unwrap_err().is_fatal(), "{offset}");
        }
    }
}
