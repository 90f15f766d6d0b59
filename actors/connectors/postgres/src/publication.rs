//! The publication: what it has, what it lacks, and the statement that creates or extends it.

use std::collections::BTreeMap;

use odeon_connect::{ConfigError, Result};
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use crate::catalog::{Server, TableInfo, TableName, captured_as, list};
use crate::config::{Autocreate, Options};
use crate::connection::quote;
use crate::session::Session;

const MODE_KEY: &str = "publication.autocreate.mode";

/// From this version on, a replica identity may have only those generated columns that are published.
const GENERATED_VERSION: u32 = 180_000;
/// Marks the publications that the connector creates. It is stored there, so it must not change.
const COMMENT: &str = "Odeon streams generated columns only in replica identities";

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Publication {
    pub(crate) has_all_tables: bool,
    /// Whether updates or deletes are published, and whether stored generated columns are.
    has_updates: bool,
    has_generated: bool,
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
    pub(crate) async fn read(session: &mut Session, name: &str) -> Result<Option<Self>> {
        let name = escape_literal(name);
        let sql = format!(
            "SELECT puballtables AS has_all_tables, pubupdate OR pubdelete AS has_updates,
                coalesce(to_jsonb(p) ->> 'pubgencols' = 's', false) AS has_generated,
                (SELECT coalesce(json_object_agg(prrelid, r.oid::int8), '{{}}') FROM pg_publication_rel r
                    WHERE prpubid = p.oid) AS additions
            FROM pg_publication p WHERE pubname = {name}"
        );
        let Some(publication) = session.select::<Self>(&sql).await?.pop() else {
            return Ok(None);
        };
        let sql = format!(
            "SELECT schemaname AS schema, tablename AS name, to_jsonb(t) -> 'attnames' AS columns,
                to_jsonb(t) -> 'rowfilter' AS row_filter
            FROM pg_publication_tables t WHERE pubname = {name}"
        );
        let tables: Vec<Published> = session.select(&sql).await?;
        Ok(Some(Self {
            tables: tables
                .into_iter()
                .map(|table| (table.name.clone(), table))
                .collect(),
            ..publication
        }))
    }

    /// The entry through which a table's changes are sent.
    pub(crate) fn entry(&self, table: &TableInfo) -> Option<&Published> {
        // A parent by `INHERITS` does not publish its children.
        let depth = if table.is_partition { usize::MAX } else { 1 };
        table
            .lineage()
            .take(depth)
            .find_map(|name| self.tables.get(name))
    }

    /// The published tables on which the server rejects updates and deletes.
    pub(crate) fn harmed<'a>(
        &self,
        server: &Server,
        tables: &'a [TableInfo],
    ) -> Vec<&'a TableName> {
        let published = tables
            .iter()
            .filter(|table| !table.is_partitioned && self.entry(table).is_some());
        let harmed = published
            .filter(|table| self.has_updates && !can_update(server, table, self.has_generated));
        harmed.map(|table| &table.name).collect()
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

    /// The captured tables with rows whose changes are not sent, or are sent under a name that is not captured.
    pub(crate) fn missing<'a>(
        &self,
        options: &Options,
        tables: &'a [TableInfo],
    ) -> Vec<&'a TableName> {
        let captured = tables
            .iter()
            .filter(|table| !table.is_partitioned && is_captured(options, table));
        let missing = captured.filter(|table| {
            self.entry(table).is_none() || self.captured_as(options, table).is_none()
        });
        missing.map(|table| &table.name).collect()
    }
}

/// Whether the application can still update a table once it is published, with or without stored generated columns.
fn can_update(server: &Server, table: &TableInfo, has_generated: bool) -> bool {
    let generated = table
        .generated_identity
        .filter(|_| server.version >= GENERATED_VERSION);
    table.has_identity && generated.is_none_or(|kind| kind == 's' && has_generated)
}

/// The end of `CREATE PUBLICATION`. Stored generated columns are published, since a table may need that at any time.
fn parameters(options: &Options, server: &Server) -> String {
    let via_root = format!(
        "publish_via_partition_root = {}",
        options.via_partition_root
    );
    if server.version < GENERATED_VERSION {
        return format!(" WITH ({via_root})");
    }
    let name = quote(&options.publication);
    format!(
        " WITH ({via_root}, publish_generated_columns = stored); COMMENT ON PUBLICATION {name} IS '{COMMENT}'"
    )
}

/// Whether the publication has generated columns only to protect updates. Events then lack them, as Debezium's do.
pub(crate) async fn hides_generated(session: &mut Session, name: &str) -> Result<bool> {
    let name = escape_literal(name);
    let sql = format!(
        "SELECT obj_description(oid, 'pg_publication') FROM pg_publication WHERE pubname = {name}"
    );
    Ok(session.query(&sql).await? == [[COMMENT]])
}

fn is_captured(options: &Options, table: &TableInfo) -> bool {
    captured_as(options, table.lineage()).is_some()
}

/// The statement that the publication needs, if any.
///
/// # Errors
/// The statement would fail, or would break the application's own updates.
pub(crate) fn plan(
    options: &Options,
    server: &Server,
    existing: Option<&Publication>,
    tables: &[TableInfo],
) -> Result<Option<String>, ConfigError> {
    let name = quote(&options.publication);
    let has_generated = existing.is_none_or(|existing| existing.has_generated);
    // A child by `INHERITS` does not inherit a key. Unless the lists name it, it is left out with a warning.
    let is_left_out = |table: &TableInfo| {
        let is_required =
            table.is_partition || options.captures(&table.name.schema, &table.name.name);
        let is_safe = table.is_owned && can_update(server, table, has_generated);
        options.autocreate == Autocreate::Filtered && !is_required && !is_safe
    };
    let logged = || {
        tables
            .iter()
            .filter(|table| table.is_logged && !is_left_out(table))
    };
    // The tables with rows that the statement starts to publish.
    let added: Vec<_> = match (options.autocreate, existing) {
        (Autocreate::AllTables, None) => logged().filter(|table| !table.is_partitioned).collect(),
        (Autocreate::Filtered, _) if !existing.is_some_and(|existing| existing.has_all_tables) => {
            let is_new =
                |table: &TableInfo| existing.is_none_or(|existing| existing.entry(table).is_none());
            logged()
                .filter(|table| {
                    !table.is_partitioned && is_captured(options, table) && is_new(table)
                })
                .collect()
        }
        (_, None) => Vec::new(),
        (_, Some(_)) => return Ok(None),
    };
    // A partitioned table stands for its partitions, including later ones.
    let is_top = |table: &&TableInfo| {
        is_captured(options, table)
            && !(table.is_partition && captured_as(options, table.ancestors.iter()).is_some())
    };
    let has_added = |top: &&TableInfo| {
        existing.is_none()
            || added.iter().any(|table| {
                table.oid == top.oid || table.is_partition && table.ancestor_oids.contains(&top.oid)
            })
    };
    let tops: Vec<_> = logged().filter(is_top).filter(has_added).collect();
    let quoted: Vec<_> = tops
        .iter()
        .map(|table| format!("ONLY {}", table.name.quoted()))
        .collect();
    let with = parameters(options, server);
    let statement = match (options.autocreate, existing) {
        (_, Some(_)) if tops.is_empty() => return Ok(None),
        (_, Some(_)) => format!("ALTER PUBLICATION {name} ADD TABLE {}", quoted.join(", ")),
        (Autocreate::AllTables, None) => {
            format!("CREATE PUBLICATION {name} FOR ALL TABLES{with}")
        }
        (Autocreate::NoTables, None) => format!("CREATE PUBLICATION {name}{with}"),
        (Autocreate::Filtered, None) if tops.is_empty() => {
            let message = format!(
                "no table matches the include and exclude lists, so publication {name} would be empty"
            );
            return Err(ConfigError::new("table.include.list", message));
        }
        (Autocreate::Filtered, None) => format!(
            "CREATE PUBLICATION {name} FOR TABLE {}{with}",
            quoted.join(", ")
        ),
        (Autocreate::Disabled, None) => {
            let tables = list(tops.iter().map(|table| &table.name));
            let message = format!(
                "publication {name} does not exist and {MODE_KEY} is disabled; \
                 run CREATE PUBLICATION {name} FOR TABLE {tables}"
            );
            return Err(ConfigError::new("publication.name", message));
        }
    };
    check_identities(options, &added)?;
    check_generated(options, server, &added, has_generated)?;
    check_privileges(options, server, existing.is_some(), &tops)?;
    Ok(Some(statement))
}

fn check_identities(options: &Options, added: &[&TableInfo]) -> Result<(), ConfigError> {
    let keyless: Vec<_> = added
        .iter()
        .filter(|table| !table.has_identity)
        .map(|table| &table.name)
        .collect();
    let Some(first) = keyless.first() else {
        return Ok(());
    };
    let message = format!(
        "publication {} was not changed or created, because every UPDATE and DELETE would then fail on these tables \
         without a primary key: {}. Give each a key, or run ALTER TABLE {} REPLICA IDENTITY FULL, or leave them out \
         with table.include.list and {MODE_KEY}=filtered",
        quote(&options.publication),
        list(keyless.iter().copied()),
        first.quoted()
    );
    Err(ConfigError::new(MODE_KEY, message))
}

fn check_generated(
    options: &Options,
    server: &Server,
    added: &[&TableInfo],
    has_generated: bool,
) -> Result<(), ConfigError> {
    let harmed = list(
        added
            .iter()
            .filter(|table| !can_update(server, table, has_generated))
            .map(|table| &table.name),
    );
    if harmed.is_empty() {
        return Ok(());
    }
    let name = quote(&options.publication);
    let message = format!(
        "publication {name} was not changed or created, because every UPDATE and DELETE would then fail on these \
         tables, whose replica identity has a generated column: {harmed}. Give each a replica identity without one, \
         or for stored columns run ALTER PUBLICATION {name} SET (publish_generated_columns = stored)"
    );
    Err(ConfigError::new(MODE_KEY, message))
}

fn check_privileges(
    options: &Options,
    server: &Server,
    exists: bool,
    tops: &[&TableInfo],
) -> Result<(), ConfigError> {
    let (name, user) = (quote(&options.publication), quote(&options.connection.user));
    let foreign: Vec<_> = tops
        .iter()
        .filter(|table| !table.is_owned)
        .map(|table| &table.name)
        .collect();
    let message = match options.autocreate {
        _ if server.is_superuser => return Ok(()),
        Autocreate::AllTables => format!(
            "only a superuser can publish all tables; have one run CREATE PUBLICATION {name} FOR ALL TABLES, \
             or set {MODE_KEY}=filtered"
        ),
        Autocreate::Filtered if !foreign.is_empty() => format!(
            "user {user} can publish only the tables that it owns; have their owner run {} {}",
            match exists {
                true => format!("ALTER PUBLICATION {name} ADD TABLE"),
                false => format!("CREATE PUBLICATION {name} FOR TABLE"),
            },
            list(foreign)
        ),
        _ if !exists && !server.can_create => format!(
            "user {user} cannot create publication {name}; run GRANT CREATE ON DATABASE {} TO {user}",
            quote(&options.database)
        ),
        _ => return Ok(()),
    };
    Err(ConfigError::new(MODE_KEY, message))
}
