//! Checks that the user can create the copy's tables, and that their names are free.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{ConfigError, ConnectError, Result};
use odeon_connect_cdc::{Flavor, TableId};
use odeon_connect_sql::direct::Connection;

use super::grants::Grants;
use super::{TABLES, URL, denied, report, row, rows};
use crate::names;

/// The default namespace, whether the server is read-only, and whether it ignores the case of table names.
const POSTGRES_SERVER: &str = "SELECT current_schema()::text,
    current_setting('transaction_read_only')::bool::int::text, '0'";
const MYSQL_SERVER: &str = "SELECT DATABASE(), IF(CONCAT(@@read_only) IN ('0', 'OFF'), '0', '1'),
    IF(@@lower_case_table_names, '1', '0')";

/// The comment of whatever has a name. PostgreSQL's tables share their names with indexes and types.
const POSTGRES_COMMENT: &str = "SELECT obj_description(c.oid, 'pg_class')
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1::text AND relname = $2::text
    UNION ALL SELECT '' FROM pg_type JOIN pg_namespace n ON n.oid = typnamespace
        WHERE nspname = $1::text AND typname = $2::text AND typrelid = 0 AND typelem = 0";
const MYSQL_COMMENT: &str =
    "SELECT table_comment FROM information_schema.tables WHERE table_schema = ? AND table_name = ?";

/// The statement that lets the user create tables in a schema, if one is needed.
const SCHEMA_GRANT: &str = "SELECT CASE
        WHEN n.oid IS NULL AND NOT has_database_privilege(current_database(), 'CREATE')
            THEN format('CREATE SCHEMA %1$I; GRANT USAGE, CREATE ON SCHEMA %1$I TO %2$I', name, current_user)
        WHEN NOT (has_schema_privilege(n.oid, 'USAGE') AND has_schema_privilege(n.oid, 'CREATE'))
            THEN format('GRANT USAGE, CREATE ON SCHEMA %I TO %I', name, current_user) END
    FROM (SELECT $1::text AS name) wanted LEFT JOIN pg_namespace n ON nspname = name";

/// Another user's copy may have created the registry.
const REGISTRY_GRANT: &str = "SELECT format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s.%I TO %I',
        relnamespace::regnamespace, relname, current_user)
    FROM pg_class c, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege
    WHERE c.oid = to_regclass($1) AND NOT has_table_privilege(c.oid, privilege) LIMIT 1";

/// The statements that give the user a default schema: the last one of its search path.
const DEFAULT_SCHEMA: &str = "SELECT format(
        'CREATE SCHEMA IF NOT EXISTS %1$s; GRANT USAGE, CREATE ON SCHEMA %1$s TO %2$I', name, current_user)
    FROM substring(current_setting('search_path'), '(?:^|,) *([a-z_][a-z_0-9]*)$') name WHERE name IS NOT NULL";

/// Without `TRIGGER`, the server hides a table's triggers.
pub(crate) const MYSQL_PRIVILEGES: &str =
    "CREATE, ALTER, DROP, SELECT, INSERT, UPDATE, DELETE, TRIGGER";
const WRITE: &str = "create and write the target's tables";

/// Checks the target of the copy `id`. `tables` are the source's, as `NAMESPACE.TABLE`.
pub(crate) async fn target(
    database: &mut Connection,
    id: &str,
    home: &str,
    tables: &[String],
) -> Vec<ConfigError> {
    report(collect(database, id, home, tables).await)
}

async fn collect(
    database: &mut Connection,
    id: &str,
    home: &str,
    tables: &[String],
) -> Result<Vec<ConfigError>> {
    let flavor = database.flavor();
    let (server, comment) = match flavor {
        Flavor::Postgres => (POSTGRES_SERVER, POSTGRES_COMMENT),
        _ => (MYSQL_SERVER, MYSQL_COMMENT),
    };
    let [default, is_read_only, ignores_case] = row(database, server).await?;
    if default.is_empty() {
        if flavor != Flavor::Postgres {
            return Err(ConnectError::fatal("the target's URL must name a database"));
        }
        return match rows::<1>(database, DEFAULT_SCHEMA).await?.pop() {
            Some([grant]) => Ok(vec![denied(WRITE, &grant)]),
            None => Err(ConnectError::fatal(
                "the target's user has no default schema; set currentSchema in the URL",
            )),
        };
    }
    let (mut errors, mut taken) = (Vec::new(), BTreeMap::new());
    if is_read_only == "1" {
        errors.push(ConfigError::new(
            URL,
            "the target is read-only; use a server that accepts writes",
        ));
    }
    let (mut schemas, own) = (BTreeSet::from([default.clone()]), names::comment(id));
    for table in tables {
        let in_home = table.strip_prefix(home).and_then(|rest| rest.strip_prefix('.'));
        let parts = in_home.map(|name| (home, name)).or_else(|| table.split_once('.'));
        let (namespace, name) = parts.unwrap_or((home, table.as_str()));
        let (schema, name) = names::target(&TableId::new(namespace, name), home, flavor);
        let schema = schema.unwrap_or_else(|| default.clone());
        let name = if ignores_case == "1" { name.to_lowercase() } else { name };
        let problem = if let Err(problem) =
            database.check_name(&schema).and(database.check_name(&name))
        {
            format!("{problem}; rename it")
        } else if let Some(other) = taken.insert((schema.clone(), name.clone()), table) {
            format!("it would have the same name in the target as {other:?}; rename it")
        } else {
            schemas.insert(schema.clone());
            let comments =
                database.query(comment, &[schema.as_str(), name.as_str()]).await?.concat();
            if comments.iter().all(|comment| comment.starts_with(&own)) {
                continue;
            }
            // No DROP is suggested, because the target may be the source by mistake.
            format!(
                "{name:?} already exists in the target's {schema:?}, and a copy writes only tables that it created; \
                 use another target, rename what is there"
            )
        };
        errors.push(ConfigError::new(
            TABLES,
            format!("cannot copy {table:?}: {problem}, or leave it out of the tables"),
        ));
    }
    let mut grants: Vec<String> = Vec::new();
    if flavor == Flavor::Postgres {
        for schema in &schemas {
            grants.extend(database.query(SCHEMA_GRANT, &[schema.as_str()]).await?.concat());
        }
        let registry = format!("{}.{}", database.quote(&default), names::REGISTRY);
        grants.extend(database.query(REGISTRY_GRANT, &[registry.as_str()]).await?.concat());
        grants.retain(|grant| !grant.is_empty());
    } else {
        grants.extend(Grants::read(database).await?.missing(MYSQL_PRIVILEGES, &default));
    }
    if !grants.is_empty() {
        errors.insert(0, denied(WRITE, &grants.join("; ")));
    }
    Ok(errors)
}
