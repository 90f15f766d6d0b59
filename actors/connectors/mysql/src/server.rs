//! What the connector asks the server: its settings, its position and its catalog.

use std::collections::BTreeMap;

use odeon_connect::{ConnectError, Result};

use crate::charset::Collations;
use crate::config::Options;
use crate::ddl::{self, Definition, Session, Statement};
use crate::position::BinlogPosition;
use crate::protocol::{Client, Failure, TextRow, literal};
use crate::table::{Table, TableName};

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'log_bin', 'binlog_format', \
    'binlog_row_image', 'gtid_mode', 'server_id', 'server_uuid', 'lower_case_table_names', 'log_slave_updates', \
    'log_replica_updates', 'character_set_server', 'collation_server')";

#[derive(Debug, Default)]
pub(crate) struct Server {
    variables: BTreeMap<String, String>,
    pub(crate) is_mariadb: bool,
    pub(crate) collations: Collations,
}

/// The tracked databases and their tables, as far as the account can see them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Catalog {
    /// With the default character set and collation.
    pub(crate) databases: BTreeMap<String, (String, String)>,
    /// With the estimated number of rows.
    pub(crate) tables: BTreeMap<TableName, u64>,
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
        // Since 10.10, MariaDB has collations whose id depends on the character set.
        let view = match server.is_mariadb && server.version() >= (10, 10) {
            true => "COLLATION_CHARACTER_SET_APPLICABILITY",
            false => "COLLATIONS",
        };
        let rows = client
            .query(&format!(
                "SELECT ID, CHARACTER_SET_NAME FROM information_schema.{view}"
            ))
            .await?;
        let collation = |row: &TextRow| Some((row.get(0).parse().ok()?, row.get(1).to_owned()));
        server.collations = Collations(rows.iter().filter_map(collation).collect());
        Ok(server)
    }

    /// A global variable, or the empty string if the server does not have it.
    pub(crate) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    pub(crate) fn version(&self) -> (u32, u32) {
        let mut parts = self
            .variable("version")
            .split('.')
            .map(|part| part.parse().unwrap_or(0));
        (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
    }

    pub(crate) fn has_gtids(&self) -> bool {
        self.is_mariadb || self.variable("gtid_mode") == "ON"
    }

    /// What tells this server from its replicas.
    pub(crate) fn identity(&self) -> &str {
        self.variable(if self.is_mariadb {
            "server_id"
        } else {
            "server_uuid"
        })
    }

    pub(crate) fn session<'a>(&self, database: &'a str, sql_mode: u64) -> Session<'a> {
        Session {
            database,
            sql_mode,
            is_mariadb: self.is_mariadb,
            lower_case_names: self.variable("lower_case_table_names") == "1",
        }
    }

    /// The current file, its size, the databases that are logged, those that are not, and MySQL's GTIDs.
    pub(crate) async fn binlog_status(&self, client: &mut Client) -> Result<TextRow, Failure> {
        let is_renamed = !self.is_mariadb && self.version() >= (8, 2);
        client
            .query_row(if is_renamed {
                "SHOW BINARY LOG STATUS"
            } else {
                "SHOW MASTER STATUS"
            })
            .await
    }

    /// The end of the binlog.
    pub(crate) async fn position(&self, client: &mut Client) -> Result<BinlogPosition> {
        let status = self.binlog_status(client).await?;
        self.position_at(client, status.get(0), status.get(1), status.get(4))
            .await
    }

    /// The position of the snapshot of MariaDB's current transaction.
    pub(crate) async fn snapshot_position(&self, client: &mut Client) -> Result<BinlogPosition> {
        let rows = client
            .query("SHOW SESSION STATUS LIKE 'binlog\\_snapshot\\_%'")
            .await?;
        let status = |name: &str| {
            let row = rows
                .iter()
                .find(|row| row.get(0).eq_ignore_ascii_case(name));
            row.map_or("", |row| row.get(1))
        };
        self.position_at(
            client,
            status("binlog_snapshot_file"),
            status("binlog_snapshot_position"),
            "",
        )
        .await
    }

    async fn position_at(
        &self,
        client: &mut Client,
        file: &str,
        offset: &str,
        gtids: &str,
    ) -> Result<BinlogPosition> {
        let offset = offset
            .parse()
            .map_err(|_| ConnectError::fatal("the server reports no binlog position"))?;
        let mut gtids = self.has_gtids().then(|| gtids.to_owned());
        if self.is_mariadb {
            let sql = format!(
                "SELECT BINLOG_GTID_POS({}, {offset}) g HAVING g IS NOT NULL",
                literal("utf8mb4", file.as_bytes())
            );
            gtids = client
                .query(&sql)
                .await?
                .first()
                .map(|row| row.get(0).to_owned());
        }
        let gtids = gtids
            .map(|text| text.parse())
            .transpose()
            .map_err(ConnectError::fatal)?;
        Ok(BinlogPosition {
            file: file.to_owned(),
            offset,
            gtids,
        })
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
            catalog.databases.insert(
                database.to_owned(),
                (row.get(1).to_owned(), row.get(2).to_owned()),
            );
            let sql = format!(
                "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_ROWS, TABLE_TYPE FROM information_schema.TABLES \
                 WHERE TABLE_SCHEMA = {} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')",
                literal("utf8mb4", database.as_bytes())
            );
            for row in client
                .query(&sql)
                .await?
                .iter()
                .filter(|row| row.get(0) == database)
            {
                let name = TableName::new(database, row.get(1));
                if row.get(3) == "BASE TABLE" {
                    catalog.tables.insert(name, row.get(2).parse().unwrap_or(0));
                } else if options.captures(&name) {
                    return Err(ConnectError::fatal(format!(
                        "the table {name} is system-versioned, which is not supported; add it to table.exclude.list"
                    )));
                }
            }
        }
        Ok(catalog)
    }

    /// A table's current definition, or `None` if there is no such table.
    pub(crate) async fn definition(
        &self,
        client: &mut Client,
        name: &TableName,
    ) -> Result<Option<Created>, Failure> {
        let row = match client
            .query_row(&format!("SHOW CREATE TABLE {}", name.quoted()))
            .await
        {
            Err(failure) if failure.is_missing_table() => return Ok(None),
            row => row?,
        };
        let sql = row.get(1).to_owned();
        match ddl::parse(&sql, &self.session(&name.database, 0)) {
            Statement::CreateTable {
                definition: Definition::Columns(table),
                ..
            } => Ok(Some(Created { sql, table })),
            _ => Err(ConnectError::fatal(format!(
                "the definition of the table {name} cannot be read: {sql}"
            ))
            .into()),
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
