//! The tables, or the one query, that a source reads.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use odeon_connect::{ConfigError, json};
use serde_json::Value as Json;

use super::config::Settings;
use super::cursor::Order;
use super::decode::Decoder;
use crate::database::{Database, ResultColumn, ResultType, SqlError, SqlResult};
use crate::dialect::Dialect;
use crate::table::{Table, TableName};

pub(super) struct Input {
    /// `None` for the query.
    pub(super) table: Option<TableName>,
    pub(super) topic: Arc<str>,
    /// The partitions that a stored position may have. The first is the one that is written.
    pub(super) partitions: Vec<Json>,
}

/// What follows from an input's columns.
pub(super) struct Shape {
    pub(super) columns: Vec<ResultColumn>,
    pub(super) order: Order,
    pub(super) decoder: Decoder,
}

pub(super) async fn list(database: &mut Database, settings: &Settings) -> SqlResult<Vec<Input>> {
    let prefix = &settings.config.topic_prefix;
    if settings.config.query().is_some() {
        return Ok(vec![Input {
            table: None,
            topic: prefix.as_str().into(),
            partitions: vec![json!({"query": "query"})],
        }]);
    }
    let mut inputs = Vec::new();
    for listed in database.list(settings.pattern()).await? {
        if !settings.selects(&listed) {
            continue;
        }
        let topic = topic(prefix, &listed.name.table);
        let names = settings.names(&listed).into_iter();
        let mut partitions: Vec<_> =
            names.map(|name| json!({"protocol": "1", "table": name})).collect();
        partitions.push(json!({"table": listed.name.table}));
        inputs.push(Input { table: Some(listed.name), topic: topic.into(), partitions });
    }
    Ok(inputs)
}

/// Removes the tables that would share a topic, and describes the conflicts. A table stays if only it `is_started`.
pub(super) fn remove_conflicts(
    inputs: &mut Vec<Input>,
    is_started: impl Fn(&Input) -> bool,
) -> Vec<String> {
    let mut topics: BTreeMap<Arc<str>, (Vec<String>, usize)> = BTreeMap::new();
    for input in inputs.iter() {
        let (tables, started) = topics.entry(Arc::clone(&input.topic)).or_default();
        tables.extend(input.table.as_ref().map(TableName::to_string));
        *started += usize::from(is_started(input));
    }
    topics.retain(|_, (tables, _)| tables.len() > 1);
    inputs.retain(|input| {
        topics.get(&input.topic).is_none_or(|(_, started)| *started == 1 && is_started(input))
    });
    let conflicts = topics.iter().map(|(topic, (tables, _))| {
        let (first, second) = (&tables[0], &tables[1]);
        format!("the tables {first} and {second} would both have the topic {topic}; select one with table.whitelist")
    });
    conflicts.collect()
}

/// A character that a topic cannot have becomes an underscore.
fn topic(prefix: &str, table: &str) -> String {
    let is_invalid = |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c);
    format!("{prefix}{}", table.replace(is_invalid, "_"))
}

impl Input {
    /// The query for all rows. A configured one is a subquery if `is_extended`, so that it may have any clause.
    /// `columns` are its columns, if they are known.
    pub(super) fn select(
        &self,
        settings: &Settings,
        columns: &[ResultColumn],
        is_extended: bool,
    ) -> String {
        let dialect = settings.endpoint.dialect;
        // MySQL prints only six digits of a `FLOAT`, but all of a double.
        let is_float =
            |column: &ResultColumn| dialect == Dialect::MySql && column.kind == ResultType::Float32;
        let item = |column: &ResultColumn| {
            let name = dialect.quote(&column.name);
            if is_float(column) { format!("{name} * 1e0 AS {name}") } else { name }
        };
        let list = if columns.iter().any(is_float) {
            columns.iter().map(item).collect::<Vec<_>>().join(", ")
        } else {
            "*".into()
        };
        match (&self.table, settings.config.query().unwrap_or_default()) {
            (Some(table), _) => {
                format!("SELECT {list} FROM {}", table.quoted(dialect))
            }
            (None, query) if is_extended => format!("SELECT {list} FROM ({query}\n) AS polled"),
            (None, query) => format!("{query}\n"),
        }
    }

    /// Reads the columns. The inner error is a problem of the configuration.
    pub(super) async fn shape(
        &self,
        database: &mut Database,
        settings: &Settings,
    ) -> SqlResult<Result<Shape, ConfigError>> {
        let sql = format!("{} LIMIT 0", self.select(settings, &[], true));
        let (columns, mut rows) = database.read(&sql).await?;
        while rows.next().await?.is_some() {}
        drop(rows);
        let table = match &self.table {
            Some(name) => {
                let missing =
                    || SqlError::Schema(format!("the table {name} does not exist").into());
                Some(database.describe(name).await?.ok_or_else(missing)?)
            }
            None => None,
        };
        Ok(Shape::new(columns, table.as_ref(), settings, database.session_zone()))
    }
}

impl Shape {
    fn new(
        columns: Vec<ResultColumn>,
        table: Option<&Table>,
        settings: &Settings,
        session_zone: Option<&str>,
    ) -> Result<Self, ConfigError> {
        let mut names = HashSet::new();
        if let Some(twice) = columns.iter().find(|column| !names.insert(&column.name)) {
            let message =
                format!("the query has two columns named {:?}; rename one with AS", twice.name);
            return Err(ConfigError::new("query", message));
        }
        let order = Order::new(&columns, table, settings, session_zone);
        // An outer join can make any column of a query null.
        let is_optional = |name: &str| {
            table.and_then(|table| Some(table.columns[table.find(name)?].is_nullable))
                != Some(false)
        };
        let fields: Vec<_> =
            columns.iter().map(|column| (column, is_optional(&column.name))).collect();
        let (config, name) = (&settings.config, table.map(|table| &*table.name.table));
        let mappings = (config.numeric_mapping(), config.timestamp_granularity);
        Ok(Self {
            order: order.map_err(|(key, message)| ConfigError::new(key, message))?,
            decoder: Decoder::new(name, &fields, mappings, &settings.zone),
            columns,
        })
    }
}
