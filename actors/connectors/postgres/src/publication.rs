//! The publication: how it is created, what it has, what it lacks, and which tables it harms.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{ConfigError, ConnectError, Result};
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use crate::catalog::{Server, TableInfo, TableName, captured_as, list};
use crate::config::{Autocreate, Options};
use crate::connection::quote;
use crate::session::Session;

/// From this version on, generated columns can be published, and a replica identity may have only those that are.
const GENERATED_VERSION: u32 = 180_000;
/// Marks a publication that the default mode has created. It is stored there, so it must not change.
const COMMENT: &str = "Odeon adds the captured tables to this publication";
const MODE_KEY: &str = "publication.autocreate.mode";

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Publication {
    pub(crate) has_all_tables: bool,
    /// Whether updates or deletes are published, and whether stored generated columns are.
    has_updates: bool,
    has_generated: bool,
    /// The statements that are not published.
    omitted: Vec<String>,
    /// Whether it has [`COMMENT`].
    pub(crate) is_marked: bool,
    /// Whether the connector adds the captured tables to it.
    #[serde(skip)]
    pub(crate) is_extended: bool,
    is_via_root: bool,
    /// Whether the server can publish schemas, column lists and row filters.
    has_filters: bool,
    /// For each table that was added by name, the OID that the addition got.
    pub(crate) additions: BTreeMap<u32, u32>,
    /// The tables under whose names changes are sent: partitions, or with `publish_via_partition_root` their roots.
    #[serde(skip)]
    pub(crate) tables: BTreeMap<TableName, Published>,
}

/// What is published of one table. Both limits exist since PostgreSQL 15.
#[derive(Debug, Deserialize)]
pub(crate) struct Published {
    #[serde(flatten)]
    pub(crate) name: TableName,
    pub(crate) columns: Option<Vec<String>>,
    pub(crate) row_filter: Option<String>,
}

impl Publication {
    /// It avoids `pg_publication_tables`, which waits for the lock of every table.
    pub(crate) async fn read(
        session: &mut Session,
        options: &Options,
        tables: &[TableInfo],
    ) -> Result<Option<Self>> {
        let name = escape_literal(&options.publication);
        let sql = format!(
            "SELECT puballtables AS has_all_tables, pubupdate OR pubdelete AS has_updates, pubviaroot AS is_via_root,
                current_setting('server_version_num')::int >= 150000 AS has_filters,
                ARRAY(SELECT name FROM (VALUES ('insert', pubinsert), ('update', pubupdate), ('delete', pubdelete),
                    ('truncate', pubtruncate)) kinds (name, is_sent) WHERE NOT is_sent) AS omitted,
                coalesce(to_jsonb(p) ->> 'pubgencols' = 's', false) AS has_generated,
                coalesce(obj_description(p.oid, 'pg_publication') = '{COMMENT}', false) AS is_marked,
                (SELECT coalesce(json_object_agg(prrelid, r.oid::int8), '{{}}') FROM pg_publication_rel r
                    WHERE prpubid = p.oid) AS additions
            FROM pg_publication p WHERE pubname = {name}"
        );
        let Some(mut publication) = session.select::<Self>(&sql).await?.pop() else {
            return Ok(None);
        };
        publication.is_extended = !publication.has_all_tables
            && options
                .autocreate
                .map_or(publication.is_marked, |mode| mode == Autocreate::Filtered);
        let (mut schemas, mut filtered) = (Vec::new(), BTreeMap::new());
        if publication.has_filters {
            let sql = format!(
                "SELECT nspname FROM pg_publication_namespace JOIN pg_publication p ON p.oid = pnpubid
                JOIN pg_namespace n ON n.oid = pnnspid WHERE pubname = {name}"
            );
            schemas = session.query(&sql).await?.concat();
            let sql = format!(
                "SELECT nspname AS schema, relname AS name, pg_get_expr(prqual, prrelid) AS row_filter,
                    (SELECT json_agg(attname) FROM pg_attribute WHERE attrelid = prrelid AND attnum = ANY (prattrs))
                        AS columns
                FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid JOIN pg_class c ON c.oid = prrelid
                JOIN pg_namespace n ON n.oid = relnamespace
                WHERE pubname = {name} AND (prqual IS NOT NULL OR prattrs IS NOT NULL)"
            );
            let found: Vec<Published> = session.select(&sql).await?;
            // The server ignores the filters of a table whose schema is published.
            let found = found.into_iter().filter(|table| !schemas.contains(&table.name.schema));
            filtered.extend(found.map(|table| (table.name.clone(), table)));
        }
        for table in tables {
            if publication.sends_as(table, &schemas) {
                let whole =
                    || Published { name: table.name.clone(), columns: None, row_filter: None };
                let published = filtered.remove(&table.name).unwrap_or_else(whole);
                publication.tables.insert(table.name.clone(), published);
            }
        }
        Ok(Some(publication))
    }

    /// Whether the server sends changes under this table's name. `schemas` are those that are published whole.
    fn sends_as(&self, table: &TableInfo, schemas: &[String]) -> bool {
        let members = publishers(table).zip(table.lineage()).filter(|(oid, name)| {
            self.has_all_tables
                || self.additions.contains_key(*oid)
                || schemas.contains(&name.schema)
        });
        let top = members.last().filter(|_| table.is_logged);
        top.is_some_and(|(top, _)| match self.is_via_root {
            true => *top == table.oid,
            false => !table.is_partitioned,
        })
    }

    /// The tables that the connector should add.
    pub(crate) fn to_add<'a>(
        &self,
        options: &Options,
        server: &Server,
        tables: &'a [TableInfo],
    ) -> Vec<&'a TableInfo> {
        let lacking = tables.iter().filter(|table| {
            self.is_extended
                && table.is_logged
                && !table.is_partitioned
                && self.entry(table).is_none()
        });
        let lacking = BTreeSet::from_iter(lacking.flat_map(publishers));
        let mut added = candidates(options, server, tables, self.has_generated, |table| {
            table.is_owned || server.is_superuser
        });
        added.retain(|table| lacking.contains(&table.oid));
        added
    }

    /// The tables that the connector should remove from its own publication, so that their updates work again.
    pub(crate) fn to_drop<'a>(
        &self,
        server: &Server,
        tables: &'a [TableInfo],
    ) -> Vec<&'a TableInfo> {
        let harmed =
            self.harmed(server, tables).into_iter().filter(|_| self.is_extended && self.is_marked);
        let harmful = BTreeSet::from_iter(harmed.flat_map(publishers));
        tables
            .iter()
            .filter(|table| harmful.contains(&table.oid) && self.additions.contains_key(&table.oid))
            .collect()
    }

    /// Whether the application can still update a table that this publication has.
    pub(crate) fn is_safe(&self, server: &Server, table: &TableInfo) -> bool {
        !self.has_updates || can_update(server, table, self.has_generated)
    }

    /// Describes the statements that the connector captures but the server does not send, with the next step.
    pub(crate) fn omission(
        &self,
        options: &Options,
        server: &Server,
        tables: &[TableInfo],
    ) -> Option<String> {
        let mut lacking = options.common.operations();
        lacking.retain(|name| self.omitted.iter().any(|omitted| omitted == name));
        if lacking.is_empty() {
            return None;
        }
        let name = quote(&options.publication);
        let unfit = tables.iter().find(|table| {
            !table.is_partitioned
                && self.entry(table).is_some()
                && !can_update(server, table, self.has_generated)
        });
        let step = match unfit {
            Some(table) => {
                format!("first prepare table {}: {}", table.name.quoted(), identity_problem(table))
            }
            None => format!(
                "run `ALTER PUBLICATION {name} SET (publish = 'insert, update, delete, truncate')`"
            ),
        };
        Some(format!(
            "publication {name} does not send these operations: {}. If that is intended, list them in \
             skipped.operations. Otherwise {step}",
            lacking.join(", ")
        ))
    }

    /// The entry through which a table's changes are sent.
    pub(crate) fn entry(&self, table: &TableInfo) -> Option<&Published> {
        // A parent by `INHERITS` does not publish its children.
        let depth = if table.is_partition { usize::MAX } else { 1 };
        table.lineage().take(depth).find_map(|name| self.tables.get(name))
    }

    /// The published tables on which the server rejects updates and deletes.
    pub(crate) fn harmed<'a>(
        &self,
        server: &Server,
        tables: &'a [TableInfo],
    ) -> Vec<&'a TableInfo> {
        let published =
            tables.iter().filter(|table| !table.is_partitioned && self.entry(table).is_some());
        published.filter(|table| !self.is_safe(server, table)).collect()
    }

    /// The name under which the stream captures a table's rows, so that a snapshot can use the same.
    pub(crate) fn captured_as<'a>(
        &self,
        options: &Options,
        table: &'a TableInfo,
    ) -> Option<&'a TableName> {
        let sent_as = self.entry(table).map_or(&table.name, |entry| &entry.name);
        captured_as(options, table.lineage().skip_while(|name| *name != sent_as))
    }

    /// Whether the stream has a generated column of a table.
    pub(crate) fn sends_generated(
        &self,
        server: &Server,
        table: &TableInfo,
        column: &String,
    ) -> bool {
        let listed = self.entry(table).and_then(|entry| entry.columns.as_ref());
        server.version >= GENERATED_VERSION
            && listed.map_or(self.has_generated && table.columns.contains(column), |listed| {
                listed.contains(column)
            })
    }

    /// The captured tables with rows whose changes are sent under a name that is not captured, or are not sent and
    /// will not be.
    pub(crate) fn missing<'a>(
        &self,
        options: &Options,
        server: &Server,
        tables: &'a [TableInfo],
    ) -> Vec<&'a TableInfo> {
        let is_added = |table: &TableInfo| {
            self.is_extended && table.is_logged && is_fit(server, table, self.has_generated)
        };
        let captured =
            tables.iter().filter(|table| !table.is_partitioned && is_captured(options, table));
        let missing = captured.filter(|table| match self.entry(table) {
            Some(_) => self.captured_as(options, table).is_none(),
            None => !is_added(table),
        });
        missing.collect()
    }
}

/// Whether a statement failed because a table was dropped or renamed, or another connector was faster.
pub(crate) fn is_outdated(error: &ConnectError) -> bool {
    matches!(error.sql_state(), Some("42704" | "42710" | "23505" | "42P01" | "3F000"))
}

/// Whether the user can publish a table with rows, without harm to the application.
fn is_fit(server: &Server, table: &TableInfo, has_generated: bool) -> bool {
    (table.is_owned || server.is_superuser) && can_update(server, table, has_generated)
}

/// Whether the application can still update a table once it is published, with or without stored generated columns.
fn can_update(server: &Server, table: &TableInfo, has_generated: bool) -> bool {
    let generated = table.generated_identity.filter(|_| server.version >= GENERATED_VERSION);
    table.has_identity && generated.is_none_or(|kind| kind == 's' && has_generated)
}

fn is_captured(options: &Options, table: &TableInfo) -> bool {
    captured_as(options, table.lineage()).is_some()
}

/// The captured tables that a publication can name without harm to the application, among those that are allowed.
/// A partitioned table stands for its partitions, including later ones.
fn candidates<'a>(
    options: &Options,
    server: &Server,
    tables: &'a [TableInfo],
    has_generated: bool,
    is_allowed: impl Fn(&TableInfo) -> bool,
) -> Vec<&'a TableInfo> {
    let mut captured = Vec::from_iter(
        tables.iter().filter(|table| table.is_logged && is_captured(options, table)),
    );
    let mut kept = BTreeSet::from_iter(captured.iter().map(|table| table.oid));
    for table in &captured {
        let is_safe = match table.is_partitioned {
            // Its later partitions would be published without an identity.
            true => options.autocreate.is_some() || table.has_primary_key,
            false => can_update(server, table, has_generated),
        };
        if !is_safe || !is_allowed(table) {
            publishers(table).for_each(|oid| _ = kept.remove(oid));
        }
    }
    captured.retain(|table| publishers(table).filter(|oid| kept.contains(*oid)).eq([&table.oid]));
    captured
}

/// The table and the ancestors that would publish it, the nearest first. A parent by `INHERITS` does not.
fn publishers(table: &TableInfo) -> impl Iterator<Item = &u32> {
    std::iter::once(&table.oid).chain(table.ancestor_oids.iter().filter(|_| table.is_partition))
}

/// The tables as a publication names them. Without `ONLY`, it would get their children, which may lack a key.
pub(crate) fn only(tables: &[&TableInfo]) -> String {
    Vec::from_iter(tables.iter().map(|table| format!("ONLY {}", table.name.quoted()))).join(", ")
}

/// Why the server rejects updates of a table once it is published, and the remedy.
pub(crate) fn identity_problem(table: &TableInfo) -> String {
    let alter = format!("ALTER TABLE {} REPLICA IDENTITY", table.name.quoted());
    // The full identity would include the generated columns.
    if table.generated_columns.is_empty() {
        return match table.key.is_empty() {
            true => format!(
                "it has no primary key; give it one, or for events without a key run `{alter} FULL`"
            ),
            false => format!("its key is not a replica identity; run `{alter} FULL`"),
        };
    }
    format!(
        "it needs a replica identity without generated columns; give it such a primary key if it has none, and run \
         `{alter} DEFAULT`"
    )
}

/// # Errors
/// The statement would fail, or would break the application's own updates.
pub(crate) fn creation_statement(
    options: &Options,
    server: &Server,
    tables: &[TableInfo],
) -> Result<String, ConfigError> {
    let (name, user) = (quote(&options.publication), quote(&options.connection.user));
    let mode = options.autocreate.unwrap_or(Autocreate::Filtered);
    check_identities(options, server, tables, mode)?;
    let mut with = format!("publish_via_partition_root = {}", options.via_partition_root);
    // A table may need that at any time.
    if server.version >= GENERATED_VERSION {
        with += ", publish_generated_columns = stored";
    }
    let create = |tables: &[&TableInfo]| match tables {
        [] => format!("CREATE PUBLICATION {name} WITH ({with})"),
        _ => format!("CREATE PUBLICATION {name} FOR TABLE {} WITH ({with})", only(tables)),
    };
    let for_all = format!("CREATE PUBLICATION {name} FOR ALL TABLES WITH ({with})");
    let wanted = candidates(options, server, tables, true, |_| true);
    // Some cloud providers let their administrator publish the other tables too, which the task tries later.
    let owned = candidates(options, server, tables, true, |table| table.is_owned);
    let matches_none = !tables.iter().any(|table| is_captured(options, table));
    let (key, message) = match mode {
        Autocreate::Disabled => (
            "publication.name",
            format!(
                "publication {name} does not exist and {MODE_KEY} is disabled; run `{}`",
                create(&wanted)
            ),
        ),
        Autocreate::AllTables if server.is_superuser => return Ok(for_all),
        Autocreate::AllTables => {
            (MODE_KEY, format!("only a superuser can publish all tables; have one run `{for_all}`"))
        }
        Autocreate::Filtered if matches_none && options.autocreate.is_some() => (
            "table.include.list",
            format!(
                "no table matches the include and exclude lists, so publication {name} would be empty"
            ),
        ),
        Autocreate::Filtered if owned.is_empty() && !wanted.is_empty() && !server.is_superuser => (
            MODE_KEY,
            format!(
                "user {user} can publish only the tables that it owns; have a superuser run `{}`",
                create(&wanted)
            ),
        ),
        _ if !server.can_create && !server.is_superuser => (
            MODE_KEY,
            format!(
                "user {user} cannot create publication {name}; run `GRANT CREATE ON DATABASE {} TO {user}`",
                quote(&options.database)
            ),
        ),
        Autocreate::NoTables => return Ok(create(&[])),
        Autocreate::Filtered if options.autocreate.is_some() => return Ok(create(&owned)),
        Autocreate::Filtered => {
            return Ok(format!("{}; COMMENT ON PUBLICATION {name} IS '{COMMENT}'", create(&owned)));
        }
    };
    Err(ConfigError::new(key, message))
}

/// Rejects the tables without a usable identity that the publication cannot, or must not, leave out.
fn check_identities(
    options: &Options,
    server: &Server,
    tables: &[TableInfo],
    mode: Autocreate,
) -> Result<(), ConfigError> {
    let is_required = |table: &&TableInfo| match mode {
        Autocreate::AllTables => true,
        // A child by `INHERITS` does not inherit a key. Unless the lists name it, it is left out.
        Autocreate::Filtered if options.is_strict => {
            table.is_partition && is_captured(options, table)
                || options.captures(&table.name.schema, &table.name.name)
        }
        _ => false,
    };
    let is_harmed = |table: &&TableInfo| {
        table.is_logged && !table.is_partitioned && !can_update(server, table, true)
    };
    let harmed = Vec::from_iter(tables.iter().filter(is_harmed).filter(is_required));
    let Some(first) = harmed.first() else {
        return Ok(());
    };
    let message = format!(
        "publication {} was not created, because every UPDATE and DELETE would then fail on these tables: {}. \
         As for the first, {}",
        quote(&options.publication),
        list(harmed.iter().map(|table| &table.name)),
        identity_problem(first)
    );
    Err(ConfigError::new(MODE_KEY, message))
}
