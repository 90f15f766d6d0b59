//! The stored position, in the form of Debezium's offsets.

use std::fmt;

use odeon_connect::{ConnectError, Result, json};
use odeon_connect_cdc::{SnapshotPosition, stored};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::history::Timeline;
use crate::witness::Witness;

/// A position in the write-ahead log. It is displayed and deserialized in PostgreSQL's form, `16/B374D848`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Lsn(pub(crate) u64);

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

impl TryFrom<String> for Lsn {
    type Error = ConnectError;

    fn try_from(text: String) -> Result<Self> {
        let half = |half| u32::from_str_radix(half, 16).ok().map(u64::from);
        let halves = text.split_once('/');
        let lsn = halves.and_then(|(high, low)| Some(Self(half(high)? << 32 | half(low)?)));
        lsn.ok_or_else(|| ConnectError::fatal(format!("{text:?} is not a log sequence number")))
    }
}

/// Names a change. The changes of a transaction are in the order of their LSNs, and a `COPY` gives many the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangeId {
    pub(crate) xid: u32,
    pub(crate) lsn: Lsn,
    /// Its number among the changes at this LSN, from 1.
    pub(crate) ordinal: u64,
}

impl ChangeId {
    /// The id of the change that follows `previous`.
    pub(crate) fn after(previous: Option<Self>, xid: u32, lsn: Lsn) -> Self {
        let same = previous.filter(|previous| (previous.xid, previous.lsn) == (xid, lsn));
        let ordinal = same.map_or(1, |previous| previous.ordinal + 1);
        Self { xid, lsn, ordinal }
    }

    /// Whether `other` is this change or an earlier one of the same transaction.
    pub(crate) fn covers(self, other: Self) -> bool {
        self.xid == other.xid && (other.lsn, other.ordinal) <= (self.lsn, self.ordinal)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// Where streaming starts: every transaction that committed before it is complete in the topics.
    pub(crate) commit: Lsn,
    /// The last change that was written of the transaction after `commit`. The server sends that transaction again.
    pub(crate) change: Option<ChangeId>,
    pub(crate) snapshot: Option<SnapshotPosition>,
    /// The topics may show the log up to here: an open transaction commits later, and a resumed snapshot sees more.
    pub(crate) seen: Lsn,
    /// The timeline at [`Self::reach`]. Debezium and releases before 0.1.2 stored none.
    pub(crate) timeline: Option<Timeline>,
    /// A random name that the connector's tasks share. It identifies their sessions on the server.
    pub(crate) owner: Option<String>,
    /// Whether the stored inventory belongs to this position. It does not if Debezium or release 0.1.0 wrote that.
    pub(crate) has_inventory: bool,
    /// A position from Debezium, an operator or a format before 14 has none.
    pub(crate) witness: Option<Witness>,
    /// Why the server's log does not continue this position, once a task has found that.
    pub(crate) gap: Option<String>,
}

impl Position {
    pub(crate) fn read(offset: &Json) -> Result<Self> {
        // Java writes an LSN as a signed number.
        let number = |key: &str| offset[key].as_u64().or(offset[key].as_i64().map(|n| n as u64));
        let mut numbers =
            ["lsn", "lsn_commit", "lsn_proc", "lsn_events_processed", "txId"].into_iter();
        if let Some(key) = numbers.find(|key| !offset[key].is_null() && number(key).is_none()) {
            return Err(stored::unreadable(key, "expected a number"));
        }
        let Some(lsn) = number("lsn").or(number("lsn_commit")).map(Lsn) else {
            return Err(ConnectError::fatal(
                "the stored position has no number under \"lsn\"; stop the connector and reset its offsets",
            ));
        };
        let is_change = match stored::field::<String>(offset, "messageType")?.as_deref() {
            Some(kind) => matches!(kind, "INSERT" | "UPDATE" | "DELETE" | "TRUNCATE"),
            None => number("lsn_proc").is_some(),
        };
        let change = |xid| ChangeId {
            xid: xid as u32,
            lsn,
            ordinal: number("lsn_events_processed").unwrap_or(1),
        };
        let commit = number("lsn_commit").map_or(lsn, Lsn);
        // Neither applies once an operator has changed the LSN.
        let is_own = number("checked_lsn") == Some(commit.0);
        Ok(Self {
            commit,
            witness: stored::json_text(offset, "witness")?.filter(|_| is_own),
            gap: stored::field(offset, "gap")?.filter(|_| is_own),
            change: number("txId").filter(|_| is_change).map(change),
            snapshot: SnapshotPosition::parse(offset)?,
            seen: Lsn(stored::field(offset, "lsn_seen")?.unwrap_or(0)),
            timeline: read_timeline(offset)?,
            owner: stored::field(offset, "owner")?,
            has_inventory: stored::field(offset, "tables_stored")?.unwrap_or(false),
        })
    }

    pub(crate) fn offset(&self) -> Json {
        let lsn = self.change.map_or(self.commit, |change| change.lsn).0;
        let mut offset = json!({"lsn": lsn, "lsn_proc": lsn, "lsn_commit": self.commit.0, "messageType": "COMMIT"});
        if let Some(change) = self.change {
            // Debezium treats all kinds of change alike here.
            offset["messageType"] = "UPDATE".into();
            offset["txId"] = change.xid.into();
            offset["lsn_events_processed"] = change.ordinal.into();
        }
        if let Some(snapshot) = &self.snapshot {
            snapshot.write(&mut offset);
        }
        if self.seen > self.furthest() {
            offset["lsn_seen"] = self.seen.0.into();
        }
        if let Some(timeline) = &self.timeline {
            offset["system_id"] = timeline.system.as_str().into();
            offset["timeline"] = timeline.id.into();
            offset["timeline_start"] = timeline.start.0.into();
        }
        if let Some(owner) = &self.owner {
            offset["owner"] = owner.as_str().into();
        }
        if self.has_inventory {
            offset["tables_stored"] = true.into();
        }
        let witness = self.witness.as_ref().map(|own| json!(own).to_string());
        for (key, text) in [("witness", &witness), ("gap", &self.gap)] {
            if let Some(text) = text {
                offset[key] = text.as_str().into();
                offset["checked_lsn"] = self.commit.0.into();
            }
        }
        offset
    }

    /// The furthest that the slot can be without a gap. Debezium may confirm a change inside a transaction.
    pub(crate) fn furthest(&self) -> Lsn {
        self.change.map_or(self.commit, |change| change.lsn.max(self.commit))
    }

    /// The end of the log that the topics depend on.
    pub(crate) fn reach(&self) -> Lsn {
        self.furthest().max(self.seen)
    }
}

fn read_timeline(offset: &Json) -> Result<Option<Timeline>> {
    let Some(id) = stored::field(offset, "timeline")? else {
        return Ok(None);
    };
    let missing = || stored::unreadable("system_id", "it is missing");
    Ok(Some(Timeline {
        system: stored::field(offset, "system_id")?.ok_or_else(missing)?,
        id,
        start: Lsn(stored::field(offset, "timeline_start")?.unwrap_or(0)),
    }))
}
