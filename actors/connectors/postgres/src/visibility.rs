//! Relates queries to the log: which transactions a query sees, and when the stream has delivered all of them.
//!
//! A commit is in the log before queries see it, for long if it waits for a synchronous standby. An asynchronous
//! commit is visible before the server flushes and sends it.

use std::time::Duration;

use odeon_connect::Result;
use serde::Deserialize;

use crate::position::Lsn;
use crate::session::Session;

/// The end of the log that the server can send.
const FLUSHED: &str = "CASE WHEN pg_is_in_recovery()
    THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END";

pub(crate) async fn flushed(session: &mut Session) -> Result<Lsn> {
    Lsn::try_from(session.query(&format!("SELECT {FLUSHED}")).await?.concat().concat())
}

/// Whether one transaction id was assigned before another. The ids wrap around.
pub(crate) fn precedes(xid: u32, other: u32) -> bool {
    xid.wrapping_sub(other).cast_signed() < 0
}

/// The MVCC snapshot of a session's transaction.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct View {
    xmin: u64,
    xmax: u64,
    running: Vec<u64>,
    /// A standby does not list the running transactions, and streams only what its queries see.
    pub(crate) is_standby: bool,
    /// The high watermark: every transaction that the view sees has committed before it.
    pub(crate) end: Lsn,
    flushed: Lsn,
    /// The time within which the server flushes an asynchronous commit.
    flush_delay_ms: u64,
    #[serde(skip)]
    pub(crate) taken: Duration,
    /// Changes with the tables, their columns and keys, the enums, the publications and the members of roles.
    pub(crate) fingerprint: String,
}

impl View {
    /// Begins a read-only transaction, which waits only briefly for a lock.
    pub(crate) async fn begin(session: &mut Session, now: Duration) -> Result<Self> {
        session
            .query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; SET LOCAL lock_timeout = 100")
            .await?;
        let sql = format!(
            "SELECT txid_snapshot_xmin(s) AS xmin, txid_snapshot_xmax(s) AS xmax,
                ARRAY(SELECT txid_snapshot_xip(s)) AS running, pg_is_in_recovery() AS is_standby, {FLUSHED} AS flushed,
                CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END AS end,
                (3000 * date_part('epoch', current_setting('wal_writer_delay')::interval))::int8 AS flush_delay_ms,
                (SELECT sum(hashtext(xmin::text))::text FROM (
                    SELECT xmin FROM pg_class WHERE relkind IN ('r', 'p', 'i') AND relpersistence <> 't'
                    UNION ALL SELECT a.xmin FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid
                        WHERE attrelid >= 16384 AND attnum > 0 AND relkind = 'r' AND relpersistence <> 't'
                    UNION ALL SELECT xmin FROM pg_enum
                    UNION ALL SELECT xmin FROM pg_namespace UNION ALL SELECT xmin FROM pg_inherits
                    UNION ALL SELECT xmin FROM pg_publication UNION ALL SELECT xmin FROM pg_auth_members
                    UNION ALL SELECT xmin FROM pg_depend WHERE refclassid = 'pg_publication'::regclass) versions)
                    AS fingerprint
            FROM txid_current_snapshot() s"
        );
        Ok(Self { taken: now, ..session.select_one(&sql).await? })
    }

    /// Whether the view is known to see a committed transaction.
    pub(crate) fn sees(&self, xid: u32) -> bool {
        let bound = if self.is_standby { self.xmin } else { self.xmax };
        precedes(xid, bound as u32) && !self.running.iter().any(|running| *running as u32 == xid)
    }

    /// Whether the view sees a committed transaction, or might on a standby.
    pub(crate) fn may_see(&self, xid: u32) -> bool {
        self.sees(xid) || self.is_standby && precedes(xid, self.xmax as u32)
    }

    /// Lowers the high watermark with what another view shows. The log may end with records that are no commits,
    /// which an idle server does not flush for a long time.
    pub(crate) fn tighten(&mut self, other: &Self) {
        if !self.is_standby && (self.xmax, &self.running) == (other.xmax, &other.running) {
            self.end = self.end.min(other.end);
        }
        if other.taken > self.taken + Duration::from_millis(self.flush_delay_ms) {
            self.end = self.end.min(other.flushed);
        }
    }
}

/// The ids of this database's running and prepared transactions that have written to a table which matches
/// `condition`, an expression over `relation`.
pub(crate) async fn writers(session: &mut Session, condition: &str) -> Result<Vec<u32>> {
    let sql = format!(
        "SELECT transactionid FROM pg_locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock'
            AND virtualtransaction IN (SELECT virtualtransaction FROM pg_locks WHERE mode = 'RowExclusiveLock'
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND {condition})"
    );
    session.query(&sql).await?.iter().flatten().map(|xid| Ok(xid.parse()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visibility_survives_the_wraparound_of_transaction_ids() {
        let xmin = u64::from(u32::MAX) - 1;
        let view = View { xmin, xmax: xmin + 10, running: vec![xmin, xmin + 7], ..View::default() };
        assert!([u32::MAX - 2, u32::MAX, 4, 7].into_iter().all(|xid| view.sees(xid)));
        assert!(![u32::MAX - 1, 5, 8].into_iter().any(|xid| view.sees(xid)));
    }
}
