//! Queries of the system catalog.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::Result;
use serde::Deserialize;

use crate::config::Options;
use crate::connection::quote;
use crate::position::Lsn;
use crate::session::Session;

/// The schema and the name of a table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct TableName {
    pub(crate) schema: String,
    pub(crate) name: String,
}

impl TableName {
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", quote(&self.schema), quote(&self.name))
    }
}

impl std::fmt::Display for TableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Server {
    pub(crate) version: u32,
    pub(crate) wal_level: String,
    /// The end of the log; on a standby, what it has replayed.
    pub(crate) lsn: Lsn,
    /// `wal_sender_timeout`.
    pub(crate) sender_timeout_ms: u64,
    /// The fraction digits of `money` under the server's `lc_monetary`.
    pub(crate) money_digits: i32,
    pub(crate) free_slots: i64,
    /// Whether the user is a superuser, or has the role that stands for one at a cloud provider.
    pub(crate) is_superuser: bool,
    pub(crate) can_create: bool,
    /// The next transaction id.
    pub(crate) next_xid: i64,
}

pub(crate) async fn server(session: &mut Session) -> Result<Server> {
    let sql = "SELECT current_setting('server_version_num')::int AS version, current_setting('wal_level') AS wal_level,
        CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END AS lsn,
        (SELECT setting::int8 FROM pg_settings WHERE name = 'wal_sender_timeout') AS sender_timeout_ms,
        scale(0::money::numeric) AS money_digits,
        current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots) AS free_slots,
        EXISTS (SELECT FROM pg_roles WHERE rolsuper AND rolname = current_user OR pg_has_role(oid, 'member')
            AND rolname IN ('rds_superuser', 'cloudsqlsuperuser', 'azure_pg_admin', 'alloydbsuperuser',
                'neon_superuser', 'supabase_privileged_role')) AS is_superuser,
        has_database_privilege(current_database(), 'create') AS can_create,
        txid_snapshot_xmax(txid_current_snapshot()) AS next_xid";
    session.select_one(sql).await
}

/// An ordinary table, a partitioned table or a partition.
#[derive(Debug, Deserialize)]
pub(crate) struct TableInfo {
    pub(crate) oid: u32,
    #[serde(flatten)]
    pub(crate) name: TableName,
    /// The partitioned tables above a partition, the nearest first.
    pub(crate) ancestors: Vec<TableName>,
    /// Whether the table is partitioned, and so has no rows of its own.
    pub(crate) is_partitioned: bool,
    pub(crate) is_logged: bool,
    /// Whether updates and deletes can be published.
    pub(crate) has_identity: bool,
    pub(crate) is_readable: bool,
    pub(crate) is_owned: bool,
    /// The planner's estimate, which is negative if it has none.
    pub(crate) rows: f64,
}

impl TableInfo {
    /// The table, and then its ancestors.
    pub(crate) fn lineage(&self) -> impl Iterator<Item = &TableName> + Clone {
        std::iter::once(&self.name).chain(&self.ancestors)
    }
}

/// The name under which a table's rows are captured: its own, or else that of its nearest captured ancestor.
pub(crate) fn captured_as<'a>(
    options: &Options,
    mut lineage: impl Iterator<Item = &'a TableName>,
) -> Option<&'a TableName> {
    lineage.find(|table| options.captures(&table.schema, &table.name))
}

/// The tables outside the system's schemas: all, or the one with this OID.
pub(crate) async fn tables(session: &mut Session, only: Option<u32>) -> Result<Vec<TableInfo>> {
    let only = only.map_or_else(String::new, |oid| format!("AND c.oid = {oid}"));
    let sql = format!(
        "SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
            ARRAY(SELECT json_build_object('schema', an.nspname, 'name', ac.relname)
                FROM pg_partition_ancestors(c.oid) WITH ORDINALITY a (relid, depth)
                JOIN pg_class ac ON ac.oid = a.relid JOIN pg_namespace an ON an.oid = ac.relnamespace
                WHERE c.relispartition AND a.depth > 1 ORDER BY a.depth) AS ancestors,
            c.relkind = 'p' AS is_partitioned, c.relpersistence = 'p' AS is_logged,
            c.relreplident = 'f' OR EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate
                AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident))
                AS has_identity,
            has_schema_privilege(n.oid, 'usage') AND coalesce(has_any_column_privilege(c.oid, 'select'), true)
                AS is_readable,
            pg_has_role(c.relowner, 'usage') AS is_owned, c.reltuples::float8 AS rows
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
            AND n.nspname NOT IN ('pg_catalog', 'information_schema') {only}"
    );
    session.select(&sql).await
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ColumnInfo {
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
    pub(crate) is_required: bool,
    pub(crate) is_generated: bool,
    /// The SQL expression.
    pub(crate) default: Option<String>,
    /// The place in the primary key, or else in the replica identity or the first unique index.
    pub(crate) key_place: Option<i32>,
}

/// The columns of a table, in order. There are none if the table has been dropped.
pub(crate) async fn columns(session: &mut Session, table: u32) -> Result<Vec<ColumnInfo>> {
    let sql = format!(
        "SELECT a.attname AS name, a.atttypid::int8 AS type_oid, a.atttypmod AS modifier,
            a.attnotnull OR t.typnotnull AS is_required, a.attgenerated <> '' AS is_generated,
            CASE WHEN a.attgenerated = '' THEN pg_get_expr(d.adbin, d.adrelid) END AS default,
            (SELECT array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum)
                FROM pg_index i JOIN pg_class ic ON ic.oid = i.indexrelid
                WHERE i.indrelid = a.attrelid AND i.indisunique AND i.indisvalid
                    AND i.indpred IS NULL AND i.indexprs IS NULL
                ORDER BY i.indisprimary DESC, i.indisreplident DESC, ic.relname LIMIT 1) AS key_place
        FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
        LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
        WHERE a.attrelid = {table} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    );
    session.select(&sql).await
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct TypeInfo {
    pub(crate) oid: u32,
    pub(crate) name: String,
    /// Whether it is a base or range type, rather than a user's composite type that may have any name.
    pub(crate) is_scalar: bool,
    /// A domain's base type, and its modifier.
    pub(crate) base: Option<u32>,
    pub(crate) base_modifier: i32,
    /// An array's element type.
    pub(crate) element: Option<u32>,
    /// An enum's labels.
    pub(crate) labels: Option<Vec<String>>,
}

/// These types by OID, and those that they are built from.
pub(crate) async fn types(
    session: &mut Session,
    oids: BTreeSet<u32>,
) -> Result<BTreeMap<u32, TypeInfo>> {
    let oids: Vec<_> = oids.iter().map(u32::to_string).collect();
    let sql = format!(
        "WITH RECURSIVE used (oid) AS (SELECT unnest('{{{}}}'::oid[])
            UNION SELECT unnest(ARRAY[t.typbasetype, t.typelem]) FROM used JOIN pg_type t USING (oid))
        SELECT t.oid::int8, t.typname AS name, t.typtype IN ('b', 'r') AS is_scalar,
            nullif(t.typbasetype, 0)::int8 AS base, t.typtypmod AS base_modifier,
            CASE WHEN t.typinput = 'array_in'::regproc AND t.typdelim = ',' THEN t.typelem::int8 END AS element,
            CASE WHEN t.typtype = 'e' THEN
                ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder) END AS labels
        FROM used JOIN pg_type t USING (oid)",
        oids.join(",")
    );
    let types: Vec<TypeInfo> = session.select(&sql).await?;
    Ok(types.into_iter().map(|info| (info.oid, info)).collect())
}

/// Writes at most ten names for a message.
pub(crate) fn list<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> String {
    let mut tables = tables.into_iter();
    let mut names: Vec<_> = tables.by_ref().take(10).map(TableName::quoted).collect();
    let others = tables.count();
    names.extend((others > 0).then(|| format!("and {others} more")));
    names.join(", ")
}

/// Waits up to ten seconds until other sessions see a committed transaction, and returns whether they do.
///
/// The slot delivers a transaction as soon as its commit is in the log, which is before its tables appear in the
/// catalog. The wait is bounded because the commit may itself wait for this connector, as a synchronous standby.
pub(crate) async fn await_visible(
    session: &mut Session,
    task: &odeon_connect::TaskContext,
    xid: u32,
) -> Result<bool> {
    const STEP: std::time::Duration = std::time::Duration::from_millis(20);
    let sql = format!(
        "SELECT 1 FROM pg_locks WHERE transactionid = '{xid}'::xid AND mode = 'ExclusiveLock'"
    );
    for _ in 0..500 {
        if session.query(&sql).await?.is_empty() {
            return Ok(true);
        }
        task.clock().sleep(STEP).await;
    }
    Ok(false)
}
