//! Checks that the selected tables exist, can be read in full, and have distinct names in the target.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{ConfigError, ConnectError, Result};
use odeon_connect_cdc::{Flavor, TableId};
use odeon_connect_sql::direct::{Connection, SqlError};

use super::grants::Grants;
use super::{TABLES, denied, patterns, report, row, rows, selects};
use crate::names;

/// Each table, whether it has a key, and the statements that let the user read all of it.
const POSTGRES_TABLES: &str = "SELECT nspname::text, relname::text,
        EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisunique AND indisvalid
            AND indpred IS NULL AND indexprs IS NULL)::int::text,
        concat_ws('; ',
            CASE WHEN NOT has_schema_privilege(n.oid, 'USAGE')
                THEN format('GRANT USAGE ON SCHEMA %I TO %I', nspname, current_user) END,
            CASE WHEN NOT has_table_privilege(c.oid, 'SELECT')
                THEN format('GRANT SELECT ON %I.%I TO %I', nspname, relname, current_user) END,
            CASE WHEN row_security_active(c.oid) THEN format('ALTER ROLE %I BYPASSRLS', current_user) END)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't' AND relname <> 'spatial_ref_sys'
        AND nspname NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2";

const MYSQL_TABLES: &str = "SELECT table_schema, table_name, '', '' FROM information_schema.tables
    WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')
        AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1, 2";

const MYSQL_KEYS: &str = "SELECT index_name FROM information_schema.statistics
    WHERE table_schema = ? AND table_name = ? AND non_unique = 0
    GROUP BY index_name HAVING MAX(nullable = 'YES' OR column_name IS NULL OR sub_part IS NOT NULL) = 0";

struct Table {
    id: TableId,
    has_key: bool,
    /// Empty if the user can read the table.
    grant: String,
}

/// Returns the home namespace, the patterns with their default, and the tables that they select.
async fn select(
    database: &mut Connection,
    patterns: &[String],
) -> Result<(String, Vec<String>, Vec<Table>)> {
    let ([home], all, sql) = match database.flavor() {
        Flavor::Postgres => (["public".to_owned()], "*.*", POSTGRES_TABLES),
        _ => (row(database, "SELECT DATABASE()").await?, "*", MYSQL_TABLES),
    };
    if home.is_empty() {
        return Err(ConnectError::fatal("the source's URL must name a database"));
    }
    let patterns = if patterns.is_empty() { vec![all.to_owned()] } else { patterns.to_vec() };
    let mut tables = Vec::new();
    for [namespace, table, has_key, grant] in rows::<4>(database, sql).await? {
        let id = TableId { namespace, table };
        if selects(&patterns, &home, &id) {
            tables.push(Table { id, has_key: has_key == "1", grant });
        }
    }
    Ok((home, patterns, tables))
}

/// The tables that the patterns select, including those without a key.
pub(crate) async fn tables(database: &mut Connection, patterns: &[String]) -> Result<Vec<TableId>> {
    Ok(select(database, patterns).await?.2.into_iter().map(|table| table.id).collect())
}

/// Checks the source of the copy `name`.
pub(crate) async fn source(
    database: &mut Connection,
    name: &str,
    tables: &[String],
    target: Flavor,
) -> Vec<ConfigError> {
    report(collect(database, name, tables, target).await)
}

async fn collect(
    database: &mut Connection,
    name: &str,
    list: &[String],
    target: Flavor,
) -> Result<Vec<ConfigError>> {
    let (home, list, mut tables) = select(database, list).await?;
    let mut errors = match database.flavor() {
        Flavor::Postgres => Vec::new(),
        _ => inspect_mysql(database, &home, &list, &mut tables).await?,
    };
    let grants = BTreeSet::from_iter(
        tables.iter().map(|table| &*table.grant).filter(|grant| !grant.is_empty()),
    );
    if !grants.is_empty() {
        errors.push(denied(
            "read every row and column of the source's tables",
            &Vec::from_iter(grants).join("; "),
        ));
    }
    let mut problems = Vec::new();
    for pattern in &list {
        match tables.iter().find(|table| patterns::names(pattern, &home, &table.id)) {
            None => problems.push(format!("{pattern:?} matches none of the tables that the source's user can see")),
            Some(table) if !table.has_key && !pattern.contains('*') => problems.push(format!(
                "the table {pattern:?} has no key; add a primary key, or leave it out of the tables of copy {name}"
            )),
            Some(_) => {}
        }
    }
    let mut taken = BTreeMap::new();
    for table in &tables {
        let (shown, (schema, copy)) =
            (table.id.to_string(), names::target(&table.id, &home, target));
        let (length, limit, unit) = match target {
            Flavor::Postgres => (copy.len(), 63, "bytes"),
            _ => (copy.chars().count(), 64, "characters"),
        };
        let problem = match taken.insert((schema, copy.clone()), shown.clone()) {
            Some(other) => format!("as would {other:?}"),
            None if length > limit => format!("which allows only {limit} {unit}"),
            None => continue,
        };
        problems.push(format!(
            "{shown:?} would be named {copy:?} in the target, {problem}; rename it, or leave it out of the tables"
        ));
    }
    errors.extend(problems.into_iter().map(|problem| ConfigError::new(TABLES, problem)));
    Ok(errors)
}

/// Finds the keys and grants of the tables that are named exactly. MySQL hides what an account may not read, so a
/// wildcard needs the privilege on the whole database.
async fn inspect_mysql(
    database: &mut Connection,
    home: &str,
    list: &[String],
    tables: &mut [Table],
) -> Result<Vec<ConfigError>> {
    let (grants, mut missing) = (Grants::read(database).await?, BTreeSet::new());
    for pattern in list {
        let matched = Vec::from_iter(
            tables.iter_mut().filter(|table| patterns::names(pattern, home, &table.id)),
        );
        let namespace = pattern.split_once('.').map_or(home, |(namespace, _)| namespace);
        if matched.is_empty() && !namespace.contains('*') {
            missing.extend(grants.missing("SELECT", namespace));
        }
        for table in matched {
            let TableId { namespace, table: name } = table.id.clone();
            let grant = grants.missing("SELECT", &namespace);
            if pattern.contains('*') {
                missing.extend(grant);
                continue;
            }
            table.has_key =
                !database.query(MYSQL_KEYS, &[namespace.as_str(), name.as_str()]).await?.is_empty();
            if grant.is_some() {
                let quoted = format!("{}.{}", database.quote(&namespace), database.quote(&name));
                match database.run(&format!("SELECT * FROM {quoted} LIMIT 0")).await {
                    Err(SqlError::Table(_)) => {
                        table.grant = format!("GRANT SELECT ON {quoted} TO {}", grants.account)
                    }
                    result => result?,
                }
            }
        }
    }
    Ok(missing.iter().map(|grant| denied("see all tables of the source", grant)).collect())
}
