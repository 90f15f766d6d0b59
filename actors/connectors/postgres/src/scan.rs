//! The query that reads a table's rows in key order, for the initial snapshot and for incremental ones.
//!
//! A cursor has the name and the value of each key column, and then a signature of everything that the order depends
//! on. A cursor with another signature is not used: the table is read from its start.

use odeon_connect::Result;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use crate::catalog::{self, ColumnInfo, KEY_INDEX, TableInfo, TableName, VERSION};
use crate::connection::quote;
use crate::layout::Layout;
use crate::pgoutput::Cell;
use crate::reader::Reader;
use crate::session::Session;
use crate::table::{CapturedTable, check_unsent};

/// A column that orders the rows.
#[derive(Debug, Deserialize)]
pub(crate) struct SortColumn {
    name: String,
    /// The type below any domains. A domain over an enum has no operators.
    base_type: String,
    /// The schema of the operators that `ORDER BY` uses. The search path may have others, with another order.
    operators: String,
    /// The collation, and the labels of an enum.
    ordering: String,
}

pub(crate) struct Scan {
    pub(crate) captured: CapturedTable,
    /// The query up to the end of its `WHERE` clause. The sort columns follow the table's.
    select: String,
    sort: Vec<SortColumn>,
    signature: String,
}

impl Scan {
    /// Plans the query of a table that [`lock`] has locked. With `by_location`, a table without a usable key is read
    /// in the order of `ctid`.
    pub(crate) async fn new(
        reader: &Reader,
        session: &mut Session,
        layout: &Layout,
        table: &TableInfo,
        by_location: bool,
    ) -> Result<Self> {
        let root = layout.root(table).unwrap_or(table);
        let published =
            layout.publication.as_ref().and_then(|publication| publication.entry(table));
        // The stream has the columns and the key of the table that is published.
        let sent_as = published.map_or(table.oid, |published| table.oid_of(&published.name));
        let mut columns =
            catalog::columns_as(session, sent_as, table.inherited_root(root.oid)).await?;
        if let Some(publication) = &layout.publication {
            let listed = published.and_then(|published| published.columns.as_ref());
            let is_sent = |column: &ColumnInfo| {
                if column.is_generated {
                    publication.sends_generated(&reader.server, table, &column.name)
                } else {
                    listed.is_none_or(|listed| listed.contains(&column.name))
                }
            };
            columns = as_streamed(reader, &root.name, columns, is_sent)?;
        }
        let captured = reader.describe(session, &root.name, root.oid, &columns).await?;
        let mut sort = sort_columns(session, table.oid).await?;
        if sort.is_empty() && by_location {
            let file =
                session.query(&format!("SELECT pg_relation_filenode({})", table.oid)).await?;
            let (name, base_type, operators) = ("ctid".into(), "tid".into(), "pg_catalog".into());
            sort.push(SortColumn { name, base_type, operators, ordering: file.concat().concat() });
        }
        // A column that no event has is not read, so it needs no privilege.
        let items = (0..).zip(&columns).map(|(cell, column)| match captured.uses(cell) {
            true => quote(&column.name),
            false => "NULL".to_owned(),
        });
        let items: Vec<_> = items.chain(sort.iter().map(|column| quote(&column.name))).collect();
        let filter = published.and_then(|published| published.row_filter.as_deref());
        let select = format!(
            "SELECT {} FROM {} AND ({})",
            items.join(", "),
            source(session, layout, table).await?,
            filter.unwrap_or("true")
        );
        let mut signed = format!("{} {}", table.oid, root.name);
        signed.extend(sort.iter().flat_map(|column| [&*column.base_type, &*column.ordering]));
        Ok(Self { captured, select, sort, signature: md5_hash(signed.as_bytes(), &[], [0; 4]) })
    }

    /// Whether the rows are in the order of `ctid`.
    pub(crate) fn is_by_location(&self) -> bool {
        self.sort.first().is_some_and(|column| column.name == "ctid")
    }

    /// The key values of a cursor, or none if it does not belong to this order. Release 0.1.0 stored no signature.
    pub(crate) fn key_of<'a>(&self, cursor: &'a [String]) -> Vec<&'a str> {
        let (pairs, signature) = cursor.as_chunks::<2>();
        let is_valid = signature.iter().all(|signature| *signature == self.signature)
            && pairs.iter().map(|[name, _]| name).eq(self.sort.iter().map(|column| &column.name));
        pairs.iter().filter(|_| is_valid).map(|[_, value]| value.as_str()).collect()
    }

    /// Removes the sort columns from a row of the query, and returns them.
    pub(crate) fn split_key(&self, cells: &mut Vec<Cell>) -> Vec<Cell> {
        cells.split_off(cells.len().saturating_sub(self.sort.len()))
    }

    /// A cursor without values, for [`fill_cursor`].
    pub(crate) fn blank_cursor(&self) -> Vec<String> {
        let pairs = self.sort.iter().flat_map(|column| [column.name.clone(), String::new()]);
        pairs.chain([self.signature.clone()]).collect()
    }

    /// Selects the rows that match `condition` and follow a key, or all that match if the key is empty.
    pub(crate) fn sql(&self, after: &[&str], condition: &str) -> String {
        let order: Vec<_> = self.sort.iter().map(|column| quote(&column.name)).collect();
        let order_by = if order.is_empty() { "" } else { " ORDER BY " };
        format!(
            "{} AND ({condition}) AND ({}){order_by}{}",
            self.select,
            self.follows(after),
            order.join(", ")
        )
    }

    fn follows(&self, key: &[&str]) -> String {
        let operands =
            std::iter::zip(&self.sort, key).map(|(SortColumn { name, base_type, .. }, value)| {
                (
                    format!("{}::{base_type}", quote(name)),
                    format!("{}::{base_type}", escape_literal(value)),
                )
            });
        let (columns, values): (Vec<_>, Vec<_>) = operands.unzip();
        // A row comparison takes all its operators from one schema, so the key is compared in runs of such columns.
        let (mut condition, mut end) = (None, key.len());
        for run in self.sort[..end].chunk_by(|a, b| a.operators == b.operators).rev() {
            let start = end - run.len();
            let (columns, values) = (columns[start..end].join(", "), values[start..end].join(", "));
            let compare = |operator| {
                format!("({columns}) OPERATOR({}.{operator}) ({values})", run[0].operators)
            };
            condition = Some(match condition {
                None => compare(">"),
                Some(rest) => format!("{} AND ({} OR {rest})", compare(">="), compare(">")),
            });
            end = start;
        }
        condition.unwrap_or_else(|| "true".to_owned())
    }
}

/// The columns that the stream has too. A value that only a snapshot delivered would go stale.
fn as_streamed(
    reader: &Reader,
    table: &TableName,
    columns: Vec<ColumnInfo>,
    is_sent: impl Fn(&ColumnInfo) -> bool,
) -> Result<Vec<ColumnInfo>> {
    let (mut sent, unsent): (Vec<_>, Vec<_>) = columns.into_iter().partition(is_sent);
    check_unsent(reader, table, &sent, unsent.iter())?;
    if unsent.iter().any(|column| column.key_place.is_some()) {
        sent.iter_mut().for_each(|column| column.key_place = None);
    }
    Ok(sent)
}

/// Puts a row's key into a cursor of its scan.
pub(crate) fn fill_cursor(cursor: &mut [String], key: &[Cell]) {
    for ([_, value], text) in
        cursor.as_chunks_mut().0.iter_mut().zip(key.iter().filter_map(Cell::text))
    {
        value.clear();
        value.push_str(&String::from_utf8_lossy(text));
    }
}

/// `TABLE WHERE CONDITION` for the table's own rows, or for the rows that are captured under a partitioned table.
async fn source(session: &mut Session, layout: &Layout, table: &TableInfo) -> Result<String> {
    let (from, oid) = (layout.readable(table).unwrap_or(table), table.oid);
    let name = from.name.quoted();
    if table.is_partitioned {
        let members = layout.captured().filter(|(_, root)| root.oid == oid);
        let members: Vec<_> = members.map(|(member, _)| member.oid.to_string()).collect();
        return Ok(format!("{name} WHERE tableoid = ANY ('{{{}}}')", members.join(",")));
    }
    if from.oid == oid {
        return Ok(format!("ONLY {name} WHERE true"));
    }
    // The partition's bounds let the server skip the other partitions.
    let bounds = session
        .query(&format!("SELECT coalesce(pg_get_partition_constraintdef({oid}), 'true')"))
        .await?;
    Ok(format!("{name} WHERE tableoid = '{oid}' AND ({})", bounds.concat().concat()))
}

/// The key's columns, if they are never null, their default order is that of the key's index, and the user may name
/// their types and operators.
pub(crate) async fn sort_columns(session: &mut Session, table: u32) -> Result<Vec<SortColumn>> {
    let sql = format!(
        "SELECT * FROM (SELECT n, a.attname AS name, format_type(t.oid, -1) AS base_type,
                o.opcnamespace::regnamespace::text AS operators,
                concat(a.attcollation, ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid IN (t.oid, t.typelem)
                    ORDER BY enumsortorder)) AS ordering,
                bool_and(a.attnotnull AND a.attcollation = k.indcollation[n] AND m.amname = 'btree' AND o.opcdefault
                    AND NOT EXISTS (SELECT FROM pg_opclass d WHERE d.opcdefault AND d.opcmethod = m.oid
                        AND d.opcintype = t.oid AND d.oid <> o.oid)
                    AND has_schema_privilege(t.typnamespace, 'usage') AND has_schema_privilege(o.opcnamespace, 'usage'))
                    OVER () AS is_usable
            FROM pg_class c, LATERAL ({KEY_INDEX}) k, generate_series(0, k.indnkeyatts - 1) n, pg_attribute a,
                pg_opclass o, pg_am m, pg_type t
            WHERE c.oid = {table} AND a.attrelid = c.oid AND a.attnum = k.indkey[n] AND o.oid = k.indclass[n]
                AND m.oid = o.opcmethod AND t.typbasetype = 0 AND t.oid = ANY (ARRAY(WITH RECURSIVE bases (oid) AS
                    (SELECT a.atttypid UNION SELECT typbasetype FROM bases JOIN pg_type USING (oid)) TABLE bases))) key
        WHERE is_usable ORDER BY n"
    );
    session.select(&sql).await
}

/// A locked table.
#[derive(Debug, Deserialize)]
pub(crate) struct Locked {
    /// See [`TableInfo::version`].
    pub(crate) version: i64,
    pub(crate) pages: u32,
}

/// Keeps DDL away from the table. Returns `None` if DDL has changed the table since the transaction began, so that
/// it might appear empty or be another one; the transaction must then be rolled back.
pub(crate) async fn lock(
    session: &mut Session,
    layout: &Layout,
    table: &TableInfo,
) -> Result<Option<Locked>> {
    let (from, oid) = (layout.readable(table).unwrap_or(table), table.oid);
    let name = from.name.quoted();
    let only = if from.oid == oid && !table.is_partitioned { "ONLY" } else { "" };
    // A query takes the lock with a privilege on any column; `LOCK` needs one on the whole table.
    match session.query(&format!("SELECT FROM {only} {name} LIMIT 0")).await {
        Err(error) if matches!(error.sql_state(), Some("42P01" | "3F000")) => {
            session.drain().await?;
            return Ok(None);
        }
        result => result?,
    };
    // `pg_class` and `pg_attribute` are read as of the transaction's start, whereas the functions see the present.
    let sql = format!(
        "SELECT {VERSION} AS version, pg_relation_size(c.oid) / current_setting('block_size')::int AS pages
        FROM pg_class c WHERE c.oid = {oid} AND to_regclass({})::oid = {}
            AND NOT EXISTS (SELECT FROM pg_class p WHERE p.relfilenode <> coalesce(pg_relation_filenode(p.oid), 0)
                AND p.oid = ANY (c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree({oid}))))
            AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                AND attname IS DISTINCT FROM
                    (pg_identify_object_as_address('pg_class'::regclass, attrelid, attnum)).object_names[3])",
        escape_literal(&name),
        from.oid
    );
    Ok(session.select(&sql).await?.pop())
}
