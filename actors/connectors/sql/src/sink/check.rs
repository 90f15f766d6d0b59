//! Validation against the server: the login, the tables, their keys, and privileges.

use odeon_connect::{ConfigError, TaskContext};

use super::change::{missing_key, missing_table};
use super::config::{InsertMode, Settings};
use super::tables::table_name;
use crate::database::{Database, Privilege, SqlResult};
use crate::table::{Table, TableName};
use crate::url::URL_KEY;

/// The most tables that are checked, so that validation ends in time.
const MAX_TABLES: usize = 100;

pub(super) async fn check(
    settings: &Settings,
    task: &TaskContext,
) -> Result<Vec<ConfigError>, ConfigError> {
    let database = Database::connect(&settings.endpoint, task).await;
    let mut database = database.map_err(|error| ConfigError::new(URL_KEY, error.to_string()))?;
    let mut errors = Vec::new();
    let key = settings.vendor.name_format;
    for text in known_tables(settings, task) {
        let problems = match table_name(&text, settings) {
            Ok(name) => check_table(&mut database, &name, settings).await,
            Err(reason) => Ok(vec![reason]),
        };
        let problems = problems.map_err(|error| error.for_key(key))?;
        errors.extend(problems.into_iter().map(|problem| ConfigError::new(key, problem)));
    }
    if let Some(name) = &settings.offsets_table {
        let checking = async {
            let table = database.describe(name).await?;
            let all = [Privilege::Insert, Privilege::Update, Privilege::Delete];
            grants(&mut database, name, table.as_ref(), &all).await
        };
        let problems = checking.await.map_err(|error| error.for_key("offsets.table"))?;
        errors
            .extend(problems.into_iter().map(|problem| ConfigError::new("offsets.table", problem)));
    }
    errors.dedup();
    Ok(errors)
}

/// The tables that follow from the configuration alone. A transform may rename a topic.
fn known_tables(settings: &Settings, task: &TaskContext) -> Vec<String> {
    let property = |key| task.properties().get(key).map_or("", |value| value.trim());
    let format = &settings.name_format;
    let topics: Vec<_> = match format.uses_topic() {
        false => vec![""],
        true if property("transforms").is_empty() => {
            let topics = property("topics").split(',').map(str::trim);
            topics.filter(|topic| !topic.is_empty()).collect()
        }
        true => Vec::new(),
    };
    let names = topics.iter().filter_map(|topic| format.apply(topic, None).ok());
    names.take(MAX_TABLES).collect()
}

async fn check_table(
    database: &mut Database,
    name: &TableName,
    settings: &Settings,
) -> SqlResult<Vec<String>> {
    let table = database.describe(name).await?;
    let mut needed = match settings.insert_mode {
        InsertMode::Insert => vec![Privilege::Insert],
        InsertMode::Upsert => vec![Privilege::Insert, Privilege::Update],
        InsertMode::Update => vec![Privilege::Update],
    };
    needed.extend((settings.deletes || settings.truncates).then_some(Privilege::Delete));
    if table.is_none() && !settings.creates {
        return Ok(vec![missing_table(name, settings)]);
    }
    let mut problems = grants(database, name, table.as_ref(), &needed).await?;
    if let Some(table) = table.filter(|_| settings.insert_mode == InsertMode::Upsert) {
        let key = settings.key_fields.iter().map(|name| table.find(&settings.fold(name)));
        match key.collect::<Option<Vec<_>>>().filter(|key| !key.is_empty()) {
            Some(key) if !table.allows_upsert(&key) => {
                let names: Vec<_> = key.iter().map(|index| &*table.columns[*index].name).collect();
                problems.push(missing_key(&table, &names));
            }
            None if table.unique_keys.is_empty() && !table.is_view => problems
                .push(format!("an upsert needs a unique index on the key, and {name} has none")),
            _ => {}
        }
    }
    Ok(problems)
}

/// The privileges that the user lacks: those that are `needed` on a table, or the one to create it.
async fn grants(
    database: &mut Database,
    name: &TableName,
    table: Option<&Table>,
    needed: &[Privilege],
) -> SqlResult<Vec<String>> {
    let mut columns = table.into_iter().flat_map(|table| &table.columns);
    let column = columns.find(|column| !column.is_generated);
    let mut problems = Vec::new();
    for privilege in column.map_or(&[Privilege::Create][..], |_| needed) {
        let column = column.map_or("", |column| &column.name);
        let grant = database.missing_grant(*privilege, name, column).await?;
        problems.extend(grant.map(|grant| format!("the user lacks a privilege: {grant}")));
    }
    Ok(problems)
}
