//! Queries of the system catalog.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::Result;
use odeon_connect_cdc::TableId;
use serde::{Deserialize, Serialize};

use crate::config::Options;
use crate::connection::quote;
use crate::position::Lsn;
use crate::session::Session;
use crate::shape::{ATTRIBUTES, Attribute};

/// The index that gives table `c` its key: the primary key, or else the replica identity or the first unique index.
pub(crate) const KEY_INDEX: &str = "SELECT i.xmin AS created, i.indkey, i.indnkeyatts, i.indclass, i.indcollation,
    i.indimmediate FROM pg_index i JOIN pg_class ic ON ic.oid = i.indexrelid
    WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
    ORDER BY i.indisprimary DESC, i.indisreplident DESC, ic.relname LIMIT 1";
/// [`TableInfo::version`] of table `c`.
pub(crate) const VERSION: &str = "hashtextextended(concat(c.relfilenode, ARRAY(
    SELECT (attname, atttypid, atttypmod, attnotnull) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
    ORDER BY attnum)), 0)";

/// The schema and the name of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub(crate) schema: String,
    pub(crate) name: String,
}

impl TableName {
    pub(crate) fn id(&self) -> TableId {
        TableId::new(&self.schema, &self.name)
    }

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
    pub(crate) is_standby: bool,
    /// Whether `synchronized_standby_slots` is set, so that a failover slot waits for standbys.
    pub(crate) waits_for_standbys: bool,
    /// `wal_sender_timeout`.
    pub(crate) sender_timeout_ms: u64,
    /// The fraction digits of `money` under the server's `lc_monetary`.
    pub(crate) money_digits: i32,
    pub(crate) free_slots: i64,
    /// Whether the user is a superuser, or has the role that stands for one at a cloud provider.
    pub(crate) is_superuser: bool,
    pub(crate) can_create: bool,
    /// Whether this is Amazon RDS or Aurora, which have their own ways to allow replication.
    pub(crate) is_rds: bool,
    /// The next transaction id.
    pub(crate) next_xid: i64,
}

pub(crate) async fn server(session: &mut Session) -> Result<Server> {
    let sql = "SELECT current_setting('server_version_num')::int AS version, current_setting('wal_level') AS wal_level,
        CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END AS lsn,
        pg_is_in_recovery() AS is_standby,
        coalesce(current_setting('synchronized_standby_slots', true), '') <> '' AS waits_for_standbys,
        (SELECT setting::int8 FROM pg_settings WHERE name = 'wal_sender_timeout') AS sender_timeout_ms,
        scale(0::money::numeric) AS money_digits,
        current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots) AS free_slots,
        EXISTS (SELECT FROM pg_roles WHERE rolsuper AND rolname = current_user OR pg_has_role(oid, 'member')
            AND rolname IN ('rds_superuser', 'cloudsqlsuperuser', 'azure_pg_admin', 'alloydbsuperuser',
                'neon_superuser', 'supabase_privileged_role')) AS is_superuser,
        has_database_privilege(current_database(), 'create') AS can_create,
        to_regrole('rds_replication') IS NOT NULL AS is_rds,
        txid_snapshot_xmax(txid_current_snapshot()) AS next_xid";
    session.select_one(sql).await
}

/// An ordinary table, a partitioned table or a partition.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct TableInfo {
    pub(crate) oid: u32,
    #[serde(flatten)]
    pub(crate) name: TableName,
    /// The tables above a partition or an `INHERITS` child, the nearest first, and their OIDs.
    pub(crate) ancestors: Vec<TableName>,
    pub(crate) ancestor_oids: Vec<u32>,
    pub(crate) is_partition: bool,
    /// The earliest transaction that may have attached or detached the table. There is none if the table has had the
    /// same parent, or none, since its creation.
    pub(crate) moved_xid: Option<u32>,
    /// The transactions that gave the table its parent and its key.
    pub(crate) attach_xid: Option<u32>,
    pub(crate) key_xid: Option<u32>,
    /// The names of the columns that the server can publish, and those of the key.
    pub(crate) columns: Vec<String>,
    pub(crate) key: Vec<String>,
    pub(crate) is_key_deferrable: bool,
    pub(crate) generated_columns: Vec<String>,
    /// A hash that changes with the columns, and when the table is rewritten.
    pub(crate) version: i64,
    pub(crate) is_rewritten: bool,
    /// The table's file, and the highest number of a column.
    pub(crate) file: u32,
    pub(crate) width: u16,
    /// In a layout, only the columns that events have.
    pub(crate) attributes: Vec<Attribute>,
    /// Whether the table is partitioned, and so has no rows of its own.
    pub(crate) is_partitioned: bool,
    pub(crate) is_logged: bool,
    /// Whether the table has a replica identity.
    pub(crate) has_identity: bool,
    /// Whether it has a primary key that can be one. Later partitions inherit no other identity.
    pub(crate) has_primary_key: bool,
    /// `v` if that has a virtual generated column, or else `s` if it has a stored one.
    pub(crate) generated_identity: Option<char>,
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

    /// The OID of a name of the lineage.
    pub(crate) fn oid_of(&self, name: &TableName) -> u32 {
        let mut ancestors = std::iter::zip(&self.ancestors, &self.ancestor_oids);
        ancestors.find(|(ancestor, _)| *ancestor == name).map_or(self.oid, |(_, oid)| *oid)
    }

    /// Whether `CREATE TABLE ... PARTITION OF` created the table, so that it never had rows outside its parent.
    pub(crate) fn is_created_as_partition(&self) -> bool {
        self.is_partition && self.moved_xid.is_none()
    }

    /// `root`, if the table descends from it by `INHERITS`.
    pub(crate) fn inherited_root(&self, root: u32) -> Option<u32> {
        (!self.is_partition && self.ancestor_oids.contains(&root)).then_some(root)
    }
}

/// The name under which a table's rows are captured: its own, or else that of its nearest captured ancestor.
pub(crate) fn captured_as<'a>(
    options: &Options,
    mut lineage: impl Iterator<Item = &'a TableName>,
) -> Option<&'a TableName> {
    lineage.find(|table| options.captures(&table.schema, &table.name))
}

/// The tables outside the system's schemas: all in the order of their OIDs, or the one with this OID.
pub(crate) async fn tables(session: &mut Session, only: Option<u32>) -> Result<Vec<TableInfo>> {
    let only = only.map_or_else(String::new, |oid| format!("AND c.oid = {oid}"));
    let sql = format!(
        "SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
            coalesce(up.names, '[]') AS ancestors, coalesce(up.oids, '[]') AS ancestor_oids,
            c.relispartition AS is_partition, k.created::text::int8 AS key_xid, {VERSION} AS version,
            c.relfilenode::int8 AS file, c.relnatts AS width, {ATTRIBUTES} AS attributes,
            (SELECT max(xmin::text::int8) FROM pg_inherits WHERE inhrelid = c.oid) AS attach_xid,
            -- ATTACH and DETACH PARTITION update the catalog row of every column but the system's.
            (SELECT (array_agg(a.xmin::text::int8 ORDER BY age(a.xmin) DESC))[1]
                FROM pg_attribute a JOIN pg_attribute s USING (attrelid)
                WHERE attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND s.attnum = -1
                HAVING NOT bool_or(a.xmin = s.xmin AND a.cmin = s.cmin)) AS moved_xid,
            ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '') AS generated_columns,
            EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate AND indisvalid)
                AS has_primary_key,
            c.relfilenode NOT IN (0, c.oid) AS is_rewritten, k.indimmediate IS FALSE AS is_key_deferrable,
            ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                AND (attgenerated = '' OR attgenerated = 's' AND current_setting('server_version_num')::int >= 180000)
                ORDER BY attnum) AS columns,
            ARRAY(SELECT attname FROM generate_series(0, k.indnkeyatts - 1) place, pg_attribute
                WHERE attrelid = c.oid AND attnum = k.indkey[place] ORDER BY place) AS key,
            (SELECT max(attgenerated::text) FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''
                AND NOT attisdropped AND (c.relreplident = 'f' OR attnum = ANY (r.columns))) AS generated_identity,
            c.relkind = 'p' AS is_partitioned, c.relpersistence = 'p' AS is_logged,
            c.relreplident = 'f' OR r.columns IS NOT NULL AS has_identity,
            coalesce(has_schema_privilege(n.oid, 'usage') AND has_any_column_privilege(c.oid, 'select'), true)
                AS is_readable,
            pg_has_role(c.relowner, 'usage') AS is_owned, c.reltuples::float8 AS rows
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        LEFT JOIN LATERAL ({KEY_INDEX}) k ON true
        LEFT JOIN LATERAL (SELECT (indkey::int2[])[0:indnkeyatts - 1] AS columns FROM pg_index
            WHERE indrelid = c.oid AND indimmediate AND indisvalid
                AND (c.relreplident = 'd' AND indisprimary OR c.relreplident = 'i' AND indisreplident)) r ON true
        LEFT JOIN LATERAL (WITH RECURSIVE above (oid, depth) AS (SELECT c.oid, 0 UNION
                SELECT unnest(ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = oid)), depth + 1 FROM above)
            SELECT json_agg(oid::int8 ORDER BY depth, oid) AS oids,
                json_agg((SELECT json_build_object('schema', nspname, 'name', relname) FROM pg_class p
                    JOIN pg_namespace pn ON pn.oid = relnamespace WHERE p.oid = above.oid) ORDER BY depth, oid) AS names
            FROM above WHERE depth > 0) up ON true
        WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
            AND n.nspname NOT IN ('pg_catalog', 'information_schema') {only} ORDER BY c.oid"
    );
    session.select(&sql).await
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct ColumnInfo {
    /// The position from 1, counting dropped columns.
    pub(crate) number: usize,
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
    pub(crate) is_required: bool,
    pub(crate) is_generated: bool,
    /// The SQL expression.
    pub(crate) default: Option<String>,
    /// The position in the key.
    pub(crate) key_place: Option<i32>,
    /// Whether events lack the column, unless it is in the key.
    #[serde(skip)]
    pub(crate) is_hidden: bool,
}

/// The indexes of the key's columns, in the key's order.
pub(crate) fn key_cells(columns: &[ColumnInfo]) -> Vec<usize> {
    let mut cells: Vec<_> =
        (0..columns.len()).filter(|cell| columns[*cell].key_place.is_some()).collect();
    cells.sort_by_key(|cell| columns[*cell].key_place);
    cells
}

/// The columns of a table. A child whose events get the name of `parent` shows only the parent's columns, and has the
/// parent's key unless it has its own.
pub(crate) async fn columns_as(
    session: &mut Session,
    table: u32,
    parent: Option<u32>,
) -> Result<Vec<ColumnInfo>> {
    let mut own = columns(session, table).await?;
    if let Some(parent) = parent {
        let (inherited, has_key) = (columns(session, parent).await?, !key_cells(&own).is_empty());
        for column in &mut own {
            match inherited.iter().find(|other| other.name == column.name) {
                Some(other) if !has_key => column.key_place = other.key_place,
                Some(_) => {}
                None => column.is_hidden = column.key_place.is_none(),
            }
        }
    }
    Ok(own)
}

/// The columns of a table, in order. There are none if the table has been dropped.
/// `pg_get_expr` would lock the table if it got its OID.
async fn columns(session: &mut Session, table: u32) -> Result<Vec<ColumnInfo>> {
    let sql = format!(
        "SELECT a.attnum AS number, a.attname AS name, a.atttypid::int8 AS type_oid, a.atttypmod AS modifier,
            a.attnotnull OR t.typnotnull AS is_required, a.attgenerated <> '' AS is_generated,
            CASE WHEN a.attgenerated = '' THEN pg_get_expr(d.adbin, 0) END AS default,
            (SELECT array_position((k.indkey::int2[])[0:k.indnkeyatts - 1], a.attnum)
                FROM pg_class c, LATERAL ({KEY_INDEX}) k WHERE c.oid = {table}) AS key_place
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
