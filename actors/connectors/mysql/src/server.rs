//! Queries for the server's settings, its position and its catalog.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_connect::{ConnectError, Result, TaskContext};
use odeon_connect_cdc::Problems;

use crate::charset::Charsets;
use crate::config::Options;
use crate::ddl::{self, Definition, Session, Statement};
use crate::gtid::{Gtid, GtidSet};
use crate::position::BinlogPosition;
use crate::protocol::{Client, Failure, TextRow, literal};
use crate::table::{Table, TableName};

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'log_bin', 'binlog_format', \
    'binlog_row_image', 'gtid_mode', 'server_id', 'server_uuid', 'lower_case_table_names', 'log_slave_updates', \
    'log_replica_updates', 'character_set_server', 'collation_server', 'wsrep_on', 'wsrep_gtid_mode', \
    'wsrep_node_name', 'port')";

#[derive(Debug, Default)]
pub(crate) struct Server {
    variables: BTreeMap<String, String>,
    identity: String,
    pub(crate) is_mariadb: bool,
    pub(crate) charsets: Charsets,
    /// Where a running task reports that it waits for a lock.
    pub(crate) problems: Option<(TaskContext, Problems)>,
}

/// The tracked databases and their tables, as far as the account can see them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Catalog {
    /// With the default character set and collation.
    pub(crate) databases: BTreeMap<String, (String, String)>,
    /// With the estimated number of rows, and the creation time.
    pub(crate) tables: BTreeMap<TableName, (u64, String)>,
    /// A captured table that is system-versioned. Such tables are not in `tables`.
    versioned: Option<TableName>,
}

impl Catalog {
    /// Fails if a snapshot would leave out a captured table.
    pub(crate) fn check_supported(&self) -> Result<()> {
        let Some(name) = &self.versioned else {
            return Ok(());
        };
        Err(ConnectError::fatal(format!(
            "the table {name} is system-versioned, which is not supported; exclude it"
        )))
    }
}

/// A table's `CREATE TABLE` statement, and what it defines.
#[derive(Debug, Clone)]
pub(crate) struct Created {
    pub(crate) sql: String,
    pub(crate) table: Table,
}

impl Server {
    pub(crate) async fn inspect(client: &mut Client) -> Result<Self> {
        let rows = client.query(VARIABLES).await?;
        let mut server = Self {
            variables: rows
                .iter()
                .map(|row| (row.get(0).to_owned(), row.get(1).to_owned()))
                .collect(),
            ..Self::default()
        };
        server.is_mariadb = server.variable("version").contains("MariaDB");
        let parts = server.identity_variables().iter().map(|name| server.variable(name));
        server.identity = Vec::from_iter(parts).join("/");
        // Since 10.10, MariaDB has collations whose id depends on the character set.
        let view = match server.is_mariadb && server.version() >= (10, 10) {
            true => "COLLATION_CHARACTER_SET_APPLICABILITY",
            false => "COLLATIONS",
        };
        let rows = client
            .query(&format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{view}"))
            .await?;
        let collation = |row: &TextRow| Some((row.get(0).parse().ok()?, row.get(1).to_owned()));
        server.charsets.collations = rows.iter().filter_map(collation).collect();
        Ok(server)
    }

    /// A global variable, or the empty string if the server does not have it.
    pub(crate) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    pub(crate) fn version(&self) -> (u32, u32) {
        let mut parts = self.variable("version").split('.').map(|part| part.parse().unwrap_or(0));
        (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
    }

    pub(crate) fn has_gtids(&self) -> bool {
        self.is_mariadb || self.variable("gtid_mode") == "ON"
    }

    /// Whether this is a node of MariaDB's Galera Cluster. Its nodes usually share their `server_id`.
    pub(crate) fn is_galera(&self) -> bool {
        self.is_mariadb && self.variable("wsrep_on") == "ON"
    }

    /// The variables that distinguish this server from its replicas and peers.
    pub(crate) fn identity_variables(&self) -> &'static [&'static str] {
        match self.is_mariadb {
            true if self.is_galera() => &["server_id", "wsrep_node_name", "port"],
            true => &["server_id"],
            false => &["server_uuid"],
        }
    }

    pub(crate) fn identity(&self) -> &str {
        &self.identity
    }

    pub(crate) fn session<'a>(&self, database: &'a str, sql_mode: u64) -> Session<'a> {
        Session {
            database,
            sql_mode,
            is_mariadb: self.is_mariadb,
            lower_case_names: self.variable("lower_case_table_names") == "1",
            keeps_booleans: false,
        }
    }

    /// The current file, its size, the databases that are logged, those that are not, and MySQL's GTIDs.
    pub(crate) async fn binlog_status(&self, client: &mut Client) -> Result<TextRow, Failure> {
        let is_renamed = !self.is_mariadb && self.version() >= (8, 2);
        client
            .query_row(if is_renamed { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" })
            .await
    }

    /// A row for each source that the server is configured to replicate.
    pub(crate) async fn replica_status(
        &self,
        client: &mut Client,
    ) -> Result<Vec<TextRow>, Failure> {
        let sql = match self.is_mariadb {
            true => "SHOW ALL SLAVES STATUS",
            false if self.version() >= (8, 2) => "SHOW REPLICA STATUS",
            false => "SHOW SLAVE STATUS",
        };
        client.query(sql).await
    }

    /// Whether the server applies another server's transactions.
    pub(crate) async fn is_replicating(&self, client: &mut Client) -> Result<bool> {
        const SQL_RUNNING: usize = 11;
        // MariaDB's replica status needs a privilege of its own, but this counter needs none.
        if self.is_mariadb {
            let row = client.query_row("SHOW GLOBAL STATUS LIKE 'Slaves_running'").await?;
            return Ok(row.get(1).parse::<u64>()? > 0);
        }
        let sources = self.replica_status(client).await?;
        Ok(sources.iter().any(|row| row.get(SQL_RUNNING) == "Yes"))
    }

    /// The end of the binlog, without MariaDB's GTIDs.
    pub(crate) async fn end(&self, client: &mut Client) -> Result<BinlogPosition> {
        let status = self.binlog_status(client).await?;
        position(
            status.get(0),
            status.get(1),
            (self.has_gtids() && !self.is_mariadb).then(|| status.get(4)),
        )
    }

    /// The end of the binlog.
    pub(crate) async fn position(&self, client: &mut Client) -> Result<BinlogPosition> {
        let end = self.end(client).await?;
        self.with_gtids(client, end).await
    }

    /// The position that MariaDB's current transaction sees, or that a new one would see. It has no GTIDs.
    pub(crate) async fn snapshot_position(client: &mut Client) -> Result<BinlogPosition> {
        let rows = client.query("SHOW SESSION STATUS LIKE 'binlog\\_snapshot\\_%'").await?;
        let status = |name: &str| {
            let row = rows.iter().find(|row| row.get(0).eq_ignore_ascii_case(name));
            row.map_or("", |row| row.get(1))
        };
        position(status("binlog_snapshot_file"), status("binlog_snapshot_position"), None)
    }

    /// Adds MariaDB's GTIDs to a position. The server may read the whole file to find them.
    pub(crate) async fn with_gtids(
        &self,
        client: &mut Client,
        mut at: BinlogPosition,
    ) -> Result<BinlogPosition> {
        if self.is_mariadb {
            let file = literal("utf8mb4", at.file.as_bytes());
            let sql =
                format!("SELECT BINLOG_GTID_POS({file}, {}) g HAVING g IS NOT NULL", at.offset);
            let gtids = client.query(&sql).await?.first().map(|row| row.get(0).parse());
            at.gtids = gtids.transpose().map_err(ConnectError::fatal)?;
        }
        Ok(at)
    }

    /// Whether a new query sees all transactions before `at`, the last of which has the GTID `last`.
    ///
    /// A transaction is in the binlog before it becomes visible, which takes long if it waits for a replica.
    pub(crate) async fn has_committed(
        &self,
        client: &mut Client,
        at: &BinlogPosition,
        last: Option<&Gtid>,
    ) -> Result<bool> {
        const PENDING: &str = "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'";
        if self.is_mariadb {
            let visible = Self::snapshot_position(client).await?;
            return Ok(!at.is_after(&visible.file, visible.offset));
        }
        let status = self.binlog_status(client).await?;
        let executed: GtidSet = status.get(4).parse().map_err(ConnectError::fatal)?;
        if at.gtids.as_ref().is_some_and(|gtids| !executed.includes(gtids))
            || last.is_some_and(|last| !executed.contains(last))
        {
            return Ok(false);
        }
        // The server completes all commits before it starts a new file.
        if self.has_gtids()
            || status.get(0) != at.file
            || client.query_row(PENDING).await?.get(1) == "0"
        {
            return Ok(true);
        }
        // Transactions commit in the binlog's order, so those that are pending are the last ones.
        let file = at.file.replace('\\', "\\\\").replace('\'', "''");
        let events = client
            .query(&format!("SHOW BINLOG EVENTS IN '{file}' FROM {} LIMIT 5000", at.offset))
            .await?;
        let later = events.iter().filter(|event| event.get(2) == "Anonymous_Gtid").count();
        // MySQL 5.6 does not count them.
        Ok(client.query_row(PENDING).await?.get(1).parse().unwrap_or(0) <= later)
    }

    /// A column of `information_schema.TABLES`, or the empty string if there is no such table.
    pub(crate) async fn table_property(
        client: &mut Client,
        name: &TableName,
        column: &str,
    ) -> Result<String> {
        let [database, table] =
            [&name.database, &name.table].map(|part| literal("utf8mb4", part.as_bytes()));
        let sql = format!(
            "SELECT {column} FROM information_schema.TABLES WHERE TABLE_SCHEMA = {database} AND TABLE_NAME = {table}"
        );
        Ok(client.query_row(&sql).await?.get(0).to_owned())
    }

    pub(crate) async fn catalog(client: &mut Client, options: &Options) -> Result<Catalog> {
        const DATABASES: &str = "SELECT SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME, DEFAULT_COLLATION_NAME \
            FROM information_schema.SCHEMATA";
        let mut catalog = Catalog::default();
        for row in client.query(DATABASES).await? {
            let database = row.get(0);
            if !options.tracks(database) {
                continue;
            }
            catalog
                .databases
                .insert(database.to_owned(), (row.get(1).to_owned(), row.get(2).to_owned()));
            let sql = format!(
                "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_ROWS, TABLE_TYPE, CREATE_TIME FROM information_schema.TABLES \
                 WHERE TABLE_SCHEMA = {} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')",
                literal("utf8mb4", database.as_bytes())
            );
            for row in client.query(&sql).await?.iter().filter(|row| row.get(0) == database) {
                let name = TableName::new(database, row.get(1));
                if row.get(3) == "BASE TABLE" {
                    catalog
                        .tables
                        .insert(name, (row.get(2).parse().unwrap_or(0), row.get(4).to_owned()));
                } else if options.captures(&name) && options.common.copy.is_none() {
                    catalog.versioned = Some(name);
                }
            }
        }
        Ok(catalog)
    }

    /// Runs a query that is slow only if its table is locked, and reports that wait.
    async fn query_table(
        &self,
        client: &mut Client,
        name: &TableName,
        sql: &str,
    ) -> Result<TextRow, Failure> {
        const REPORTED_AFTER: Duration = Duration::from_secs(2);
        let mut query = Box::pin(client.query_row(sql));
        let Some((task, problems)) = &self.problems else {
            return query.await;
        };
        if let Some(result) = task.within(REPORTED_AFTER, &mut query).await {
            return result;
        }
        let wait = format!("waiting for the metadata lock on table {name}");
        problems.set_wait(Some(wait.clone()));
        let result = query.await;
        problems.set_wait(None);
        result.map_err(|failure| Failure { error: failure.error.in_context(wait), ..failure })
    }

    /// A table's current definition, or `None` if there is no such table.
    pub(crate) async fn definition(
        &self,
        client: &mut Client,
        name: &TableName,
    ) -> Result<Option<Created>, Failure> {
        let row = match self
            .query_table(client, name, &format!("SHOW CREATE TABLE {}", name.quoted()))
            .await
        {
            Err(failure) if failure.is_missing_table() => return Ok(None),
            row => row?,
        };
        let sql = row.get(1).to_owned();
        match ddl::parse(&sql, &self.session(&name.database, 0)) {
            Statement::CreateTable { definition: Definition::Columns(mut table), .. } => {
                table.mark_unknown_labels();
                Ok(Some(Created { sql, table }))
            }
            // The name belongs to a view.
            Statement::Other => Ok(None),
            _ => Err(ConnectError::fatal(format!(
                "the definition of the table {name} cannot be read: {sql}"
            ))
            .into()),
        }
    }

    /// As [`Self::definition`], and keeps the table from being altered until the open transaction ends.
    pub(crate) async fn locked_definition(
        &self,
        client: &mut Client,
        name: &TableName,
    ) -> Result<Option<Table>, Failure> {
        match self
            .query_table(client, name, &format!("SELECT 1 FROM {} LIMIT 0", name.quoted()))
            .await
        {
            Err(failure) if failure.is_missing_table() => Ok(None),
            Err(failure) => Err(failure),
            Ok(_) => Ok(self.definition(client, name).await?.map(|created| created.table)),
        }
    }

    /// The definitions of a catalog's tables. An error matters only for a captured table.
    pub(crate) async fn definitions(
        &self,
        client: &mut Client,
        catalog: &Catalog,
        options: &Options,
    ) -> Result<BTreeMap<TableName, Created>> {
        let mut definitions = BTreeMap::new();
        for name in catalog.tables.keys() {
            match self.definition(client, name).await {
                Ok(created) => definitions.extend(created.map(|created| (name.clone(), created))),
                Err(failure) if failure.error.is_fatal() && !options.captures(name) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        Ok(definitions)
    }
}

fn position(file: &str, offset: &str, gtids: Option<&str>) -> Result<BinlogPosition> {
    Ok(BinlogPosition {
        file: file.to_owned(),
        offset: offset
            .parse()
            .map_err(|_| ConnectError::fatal("the server reports no binlog position"))?,
        gtids: gtids.map(str::parse).transpose().map_err(ConnectError::fatal)?,
    })
}
