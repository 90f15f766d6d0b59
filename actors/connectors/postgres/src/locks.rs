//! Names the locks that the connector waits for. It leaves out the holders' queries, which may quote rows.

use odeon_connect::Result;

use crate::session::Session;

/// Describes the process `holder`.
const HOLDER: &str = "coalesce((SELECT format('process %s (user %s, application %L)', pid, usename, application_name)
    FROM pg_stat_activity WHERE pid = holder), 'a prepared transaction')";

/// What the backend `pid` waits for, if that is a lock.
pub(crate) async fn awaited(session: &mut Session, pid: i32) -> Result<Option<String>> {
    let sql = format!(
        "SELECT format('waiting for a lock on %s, blocked by %s',
            coalesce('table ' || relation::regclass, 'transaction ' || transactionid, locktype), {HOLDER})
        FROM pg_locks, unnest(pg_blocking_pids({pid})) holder WHERE pid = {pid} AND NOT granted LIMIT 1"
    );
    Ok(session.query(&sql).await?.concat().pop())
}

/// The process of a running transaction, as a phrase that follows its id. It is empty if there is none.
pub(crate) async fn owner(session: &mut Session, xid: u32) -> Result<String> {
    let sql = format!(
        "SELECT ' of ' || {HOLDER} FROM pg_locks, LATERAL (SELECT pid AS holder) h
        WHERE transactionid = '{xid}'::xid AND mode = 'ExclusiveLock' AND holder IS NOT NULL"
    );
    Ok(session.query(&sql).await?.concat().concat())
}

/// Describes the strongest lock of DDL or maintenance on these tables, after a statement has timed out.
pub(crate) async fn held(session: &mut Session, tables: &[u32]) -> Result<String> {
    let sql = format!(
        "SELECT format('%s %s a lock on table %s', {HOLDER},
            CASE WHEN granted THEN 'holds' ELSE 'waits for' END, relation::regclass)
        FROM pg_locks, LATERAL (SELECT pid AS holder) h
        WHERE relation = ANY (ARRAY{tables:?}::oid[]) AND mode !~ '^(Row|AccessShare)'
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        ORDER BY mode, granted DESC LIMIT 1"
    );
    let lock = session.query(&sql).await?.concat().pop();
    Ok(lock.unwrap_or_else(|| "the table was locked".to_owned()))
}
