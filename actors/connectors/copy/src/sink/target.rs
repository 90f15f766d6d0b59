//! One table's copy in PostgreSQL or MySQL.
//!
//! The marks of a pass are a table of its own, with the key columns of the copy.

use std::time::Duration;

use odeon_connect::{ConnectError, Result, TaskContext, Value};
use odeon_connect_cdc::copy::digest::{self, Column, Digest, Digester};
use odeon_connect_cdc::copy::wire::Shape;
use odeon_connect_cdc::{Flavor, TableId};
use odeon_connect_sql::direct::{Bound, Connection, Definition, Input, SqlError, Use};

use super::copier::Target;
use super::registry;
use super::state::{MAX_NAMES, Presence, State, key_names};
use crate::names;

/// The time for a statement that reads a whole table.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3600);

/// A plan that was made while a table was empty would scan it for every chunk of its load.
const POSTGRES_SESSION: &str = "SET idle_in_transaction_session_timeout = '60s'; \
    SET row_security = off; SET enable_seqscan = off";
/// Without the checks, no change cascades to another table.
const MYSQL_SESSION: &str = "SET foreign_key_checks = 0";

/// Queries of the catalog, for PostgreSQL and for MySQL. Every parameter is the table.
const COMMENT: [&str; 2] = [
    "SELECT obj_description(oid, 'pg_class') FROM pg_class WHERE oid = to_regclass($1)",
    "SELECT table_comment FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = ?",
];
const OBSTACLES: [&str; 2] = [
    "SELECT format('the trigger %I', tgname) FROM pg_trigger
        WHERE tgrelid = to_regclass($1) AND NOT tgisinternal AND tgenabled <> 'D'
    UNION ALL SELECT format('the rule %I', rulename) FROM pg_rewrite WHERE ev_class = to_regclass($1)
    UNION ALL SELECT format('the child table %s', inhrelid::regclass) FROM pg_inherits WHERE inhparent = to_regclass($1)
    UNION ALL SELECT format('the foreign key %I of %s', conname, conrelid::regclass) FROM pg_constraint
        WHERE confrelid = to_regclass($1) LIMIT 1",
    "SELECT CAST(CONCAT('the trigger ', trigger_name) AS BINARY) FROM information_schema.triggers
        WHERE event_object_schema = DATABASE() AND event_object_table = ?
    UNION ALL SELECT CONCAT('the foreign key ', CAST(constraint_name AS BINARY), ' of ', CAST(table_name AS BINARY))
        FROM information_schema.key_column_usage
        WHERE referenced_table_schema = DATABASE() AND referenced_table_name = ? LIMIT 1",
];
const COLLATIONS: [&str; 2] = [
    "SELECT attname::text, format('%s.%I', collnamespace::regnamespace, collname)
        FROM pg_attribute JOIN pg_collation c ON c.oid = attcollation WHERE attrelid = to_regclass($1)",
    "SELECT column_name, collation_name FROM information_schema.columns
        WHERE table_schema = DATABASE() AND table_name = ? AND collation_name IS NOT NULL",
];

pub(super) async fn prepare_session(database: &mut Connection) -> Result<()> {
    let flavor = database.flavor();
    database.run(digest::session(flavor)).await?;
    database.run(if flavor == Flavor::Postgres { POSTGRES_SESSION } else { MYSQL_SESSION }).await?;
    registry::create(database).await
}

/// Where a table's copy is, and the comment by which the sink knows it.
#[derive(Default)]
pub(super) struct Location {
    schema: Option<String>,
    table: String,
    pub(super) quoted: String,
    comment: String,
}

impl Location {
    pub(super) fn new(source: &TableId, home: &str, id: &str, database: &Connection) -> Self {
        let (schema, table) = names::target(source, home, database.flavor());
        let parts: Vec<_> =
            schema.iter().chain([&table]).map(|name| database.quote(name)).collect();
        // Two tables of one source can have the same name in the target.
        let hash = names::hash(&format!("{}\0{}", source.namespace, source.table));
        let comment = format!("{} table {hash}", names::comment(id));
        Self { schema, table, quoted: parts.join("."), comment }
    }

    pub(super) fn name(&self) -> String {
        match &self.schema {
            Some(schema) => format!("{schema}.{}", self.table),
            None => self.table.clone(),
        }
    }
}

/// What has been read from the catalog since the pass began, or since the last error.
#[derive(Default)]
pub(super) struct Cache {
    table: Option<Definition>,
    marks: Option<Definition>,
    digester: Option<Digester>,
    has_logged_rejection: bool,
    rejection: Option<String>,
}

pub(super) struct SqlTarget<'a> {
    pub(super) database: &'a mut Connection,
    pub(super) task: &'a TaskContext,
    pub(super) topic: &'a str,
    pub(super) location: &'a Location,
    pub(super) cache: &'a mut Cache,
    pub(super) rows: Vec<Bound>,
}

fn dropped(what: &str) -> ConnectError {
    ConnectError::retriable(format!("{what} was dropped during a write"))
}

impl SqlTarget<'_> {
    fn is_postgres(&self) -> bool {
        self.database.flavor() == Flavor::Postgres
    }

    fn marks_name(&self, pass: u64) -> String {
        format!("_odeon_marks_{}", names::hash(&format!("{} {pass}", self.topic)))
    }

    async fn catalog(&mut self, [postgres, mysql]: [&str; 2]) -> Result<Vec<Vec<String>>> {
        let (sql, params) = match self.is_postgres() {
            true => (postgres, vec![self.location.quoted.as_str()]),
            false => (mysql, vec![self.location.table.as_str(); mysql.matches('?').count()]),
        };
        Ok(self.database.query(sql, &params).await?)
    }

    async fn table(&mut self) -> Result<Definition> {
        if self.cache.table.is_none() {
            let Location { schema, table, .. } = self.location;
            self.cache.table = self.database.describe(schema.as_deref(), table).await?;
        }
        self.cache.table.clone().ok_or_else(|| dropped("the table"))
    }

    async fn marks(&mut self, pass: u64) -> Result<Option<Definition>> {
        if self.cache.marks.is_none() {
            let name = self.marks_name(pass);
            self.cache.marks = self.database.describe(None, &name).await?;
        }
        Ok(self.cache.marks.clone())
    }

    /// Prepares for a statement that reads the whole table, and returns the clauses that find its unmarked rows.
    async fn unmarked_rows(&mut self, pass: u64) -> Result<String> {
        if self.is_postgres() {
            self.database
                .run("SET LOCAL enable_seqscan = on; SET LOCAL statement_timeout = 0")
                .await?;
        }
        let marks = self.marks(pass).await?.ok_or_else(|| dropped("the table of marks"))?;
        self.task.extend_call(SCAN_TIMEOUT);
        let (table, name) = (&self.location.quoted, self.marks_name(pass));
        let key = marks.columns().into_iter().map(|column| self.database.quote(column));
        let same: Vec<_> =
            key.map(|column| format!("{name}.{column} = {table}.{column}")).collect();
        Ok(format!(
            "FROM {table} WHERE NOT EXISTS (SELECT 1 FROM {name} WHERE {})",
            same.join(" AND ")
        ))
    }

    async fn process(&mut self, indexes: &[usize], usage: Use<'_>) -> Result<u64> {
        let rows: Vec<_> = indexes.iter().map(|index| &self.rows[*index]).collect();
        let rejected = self.database.process(&rows, usage).await?;
        if let Some(reason) = rejected.first().filter(|_| !self.cache.has_logged_rejection) {
            self.cache.has_logged_rejection = true;
            let (connector, table) = (self.task.connector(), self.location.name());
            tracing::warn!(
                connector,
                ?table,
                ?reason,
                "the target rejected a row, so the copy differs"
            );
        }
        self.cache.rejection = rejected.first().cloned().or(self.cache.rejection.take());
        Ok(rejected.len() as u64)
    }
}

impl Target for SqlTarget<'_> {
    const PAGE_ROWS: u64 = 50_000;

    async fn presence(&mut self, locks: bool) -> Result<Presence> {
        if locks {
            let table = &self.location.quoted;
            let sql = match self.is_postgres() {
                true => format!("LOCK TABLE ONLY {table} IN ROW EXCLUSIVE MODE"),
                false => format!("SELECT 1 FROM {table} LIMIT 0 FOR UPDATE"),
            };
            self.database.run(&sql).await?;
        }
        Ok(match self.catalog(COMMENT).await?.concat().pop() {
            Some(comment) if comment == self.location.comment => Presence::Own,
            Some(_) => Presence::Foreign,
            None => Presence::Missing,
        })
    }

    async fn obstacle(&mut self) -> Result<Option<String>> {
        Ok(self.catalog(OBSTACLES).await?.concat().pop())
    }

    async fn create(&mut self, shape: &Shape) -> Result<Option<String>> {
        let Location { schema, table, comment, .. } = self.location;
        if let Some(schema) = schema {
            // `IF NOT EXISTS` would need the privilege even for a schema that exists.
            let quoted = self.database.quote(schema);
            let found =
                self.database.query("SELECT to_regnamespace($1)::text", &[quoted.as_str()]).await?;
            if found.concat().concat().is_empty() {
                self.database.run(&format!("CREATE SCHEMA {quoted}")).await?;
            }
        }
        match Box::pin(self.database.create(schema.as_deref(), table, shape, comment)).await {
            Ok(()) => Ok(None),
            Err(SqlError::Data(cause)) => {
                Ok(Some(format!("the target cannot have such a table: {cause}")))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn start(&mut self, pass: u64, shape: &Shape) -> Result<Vec<String>> {
        *self.cache = Cache::default();
        let fields = shape.schema.fields();
        let nulls = vec![Value::Null; fields.len()];
        self.bind(shape, &[Input::Row(&nulls, &[])]).await?;
        let (table, collations) = (self.table().await?, self.catalog(COLLATIONS).await?);
        let (mut key, mut columns) = (Vec::new(), String::new());
        for field in key_names(shape) {
            let (name, sql_type) = table.column(&field).ok_or_else(|| {
                ConnectError::retriable(format!(
                    "it lacks the key column {field:?}; drop it to load it again"
                ))
            })?;
            let collation = collations.iter().find(|row| row[0] == name);
            let collation = collation.map(|row| format!(" COLLATE {}", row[1])).unwrap_or_default();
            let name = self.database.quote(name);
            columns += &format!("{name} {sql_type}{collation}, ");
            key.push(name);
        }
        let (name, key) = (self.marks_name(pass), key.join(", "));
        let options = if self.is_postgres() { "" } else { " ENGINE = InnoDB" };
        let sql =
            format!("CREATE TABLE IF NOT EXISTS {name} ({columns}PRIMARY KEY ({key})){options}");
        self.database.run(&sql).await?;
        let used: Vec<_> =
            fields.iter().filter_map(|field| Some(table.column(&field.name)?.0)).collect();
        let extra = table.columns().into_iter().filter(|name| !used.contains(name));
        Ok(extra.take(MAX_NAMES).map(String::from).collect())
    }

    async fn has_marks(&mut self, pass: u64) -> Result<bool> {
        let (table, marks) = (self.table().await?, self.marks(pass).await?);
        Ok(marks.is_some_and(|marks| {
            marks.columns().iter().all(|name| marks.column(name) == table.column(name))
        }))
    }

    async fn drop_marks(&mut self, pass: u64) -> Result<()> {
        let sql = format!("DROP TABLE IF EXISTS {}", self.marks_name(pass));
        Ok(self.database.run(&sql).await?)
    }

    async fn bind(&mut self, shape: &Shape, rows: &[Input<'_>]) -> Result<()> {
        let mut table = self.table().await?;
        self.rows = self.database.bind(&mut table, shape, rows).await?;
        if self.cache.table.as_ref() != Some(&table) {
            (self.cache.table, self.cache.digester) = (Some(table), None);
        }
        Ok(())
    }

    async fn begin(&mut self) -> Result<u64> {
        registry::begin(self.database, self.topic).await
    }

    async fn write(&mut self, indexes: &[usize]) -> Result<u64> {
        self.process(indexes, Use::Write).await
    }

    fn take_rejection(&mut self) -> Option<String> {
        self.cache.rejection.take()
    }

    async fn mark(&mut self, pass: u64, indexes: &[usize]) -> Result<u64> {
        let marks = self.marks(pass).await?.ok_or_else(|| dropped("the table of marks"))?;
        self.process(indexes, Use::Mark(&marks)).await
    }

    async fn digests(&mut self, columns: &[Column], indexes: &[usize]) -> Result<Vec<Digest>> {
        let digester = match self.cache.digester.take() {
            Some(digester) => digester,
            None => {
                let (flavor, Location { schema, table, .. }) =
                    (self.database.flavor(), self.location);
                let sql = digest::catalog_query(flavor, schema.as_deref(), table);
                let rows = self.database.query(&sql, &[]).await?;
                Digester::new(flavor, columns, &digest::described(flavor, rows))
            }
        };
        let mut digests = Vec::new();
        self.process(indexes, Use::Digest(&digester, &mut digests)).await?;
        self.cache.digester = Some(digester);
        Ok(digests)
    }

    async fn count(&mut self, pass: u64) -> Result<(u64, u64)> {
        let unmarked = self.unmarked_rows(pass).await?;
        let table = &self.location.quoted;
        let sql = format!(
            "SELECT concat((SELECT count(*) FROM {table})), concat((SELECT count(*) {unmarked}))"
        );
        let counts = self.database.query(&sql, &[]).await?.concat();
        match &counts[..] {
            [rows, stale] => Ok((rows.parse()?, stale.parse()?)),
            _ => Err(ConnectError::retriable("the server did not count the table's rows")),
        }
    }

    async fn delete(&mut self, pass: u64, limit: u64) -> Result<u64> {
        let unmarked = self.unmarked_rows(pass).await?;
        let table = &self.location.quoted;
        let sql = match self.is_postgres() {
            true => {
                let unmarked = unmarked.replacen("FROM", "FROM ONLY", 1);
                format!(
                    "DELETE FROM ONLY {table} WHERE ctid = ANY (ARRAY(SELECT ctid {unmarked} LIMIT {limit}))"
                )
            }
            false => format!("DELETE {unmarked} LIMIT {limit}"),
        };
        Ok(self.database.execute(&sql, &[]).await?)
    }

    async fn commit(&mut self, state: &State) -> Result<()> {
        registry::commit(self.database, self.topic, state).await
    }
}
