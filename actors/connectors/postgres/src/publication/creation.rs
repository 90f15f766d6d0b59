//! The statement that creates the publication, and what prevents it.

use odeon_connect::ConfigError;

use super::{
    COMMENT, GENERATED_VERSION, can_update, candidates, identity_problem, is_captured, only,
};
use crate::catalog::{Server, TableInfo, list};
use crate::config::{Autocreate, Options};
use crate::connection::quote;

const MODE_KEY: &str = "publication.autocreate.mode";

/// # Errors
/// The statement would fail, or would break the application's own updates.
pub(crate) fn statement(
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
