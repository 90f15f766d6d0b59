//! A session of MySQL or MariaDB, and the queries of its catalog.
//!
//! As with Connector/J, the session keeps the server's time zone unless the URL sets another. Connectors that
//! Odeon 0.1.0 created keep their session in UTC.

use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Params, QueryResult, TextProtocol, Value};
use odeon_connect::{ConnectError, DatabaseCause, TaskContext};
use odeon_connect_mysql::connection::{self, Settings, SslMode};

use super::{
    FOREIGN_KEY_ADVICE, Privilege, Reason, ResultColumn, ResultType, SqlError, SqlResult,
    unique_keys,
};
use crate::dialect::{Dialect, Param, quote_account};
use crate::limit::Limit;
use crate::table::{Batching, Class, Column, Table, TableName};
use crate::url::{Endpoint, TlsMode};

/// The number of the character set `binary`.
const BINARY: u16 = 63;

const SETUP: &str = "SET NAMES utf8mb4, autocommit = 1, sql_safe_updates = 0, \
    innodb_lock_wait_timeout = 10, lock_wait_timeout = 10";

/// Without these modes the server would truncate a value that does not fit, and replace the key 0 by a new number.
const STRICT: &str = "SET sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO')";

/// Counts the triggers, the foreign keys that refer to the table, the unique indexes, and the grants that make the
/// first two visible. The parameters are the database and the table in turn.
///
/// With `NO_BACKSLASH_ESCAPES`, MySQL fails on a literal quote here, so the quote is taken from the grantee.
const BATCHING: &str = "SELECT
    (SELECT count(*) FROM information_schema.triggers
        WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ?),
    (SELECT count(*) FROM information_schema.referential_constraints
        WHERE constraint_schema = COALESCE(?, DATABASE()) AND referenced_table_name = ?),
    (SELECT count(DISTINCT index_name) FROM information_schema.statistics
        WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND non_unique = 0),
    (SELECT count(*) FROM (SELECT grantee, privilege_type FROM information_schema.user_privileges
        UNION ALL SELECT grantee, privilege_type FROM information_schema.schema_privileges
        WHERE COALESCE(?, DATABASE()) LIKE table_schema) grants
        WHERE privilege_type = 'TRIGGER' AND REPLACE(grantee, LEFT(grantee, 1), '') = CURRENT_USER())";

const THIS_TABLE: &str = "table_schema = COALESCE(?, DATABASE()) AND table_name = ?";

pub(super) const LIST: &str = "\
    SELECT table_schema, table_name, IF(table_type = 'VIEW', 'VIEW', 'TABLE') FROM information_schema.tables
    WHERE COALESCE(table_schema LIKE ?, table_schema = DATABASE(), true) AND table_type <> 'SEQUENCE'
        AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY 1, 2";

pub(super) type Rows<'a> = QueryResult<'a, 'static, TextProtocol>;

pub(super) fn error(error: mysql_async::Error) -> SqlError {
    let mysql_async::Error::Server(cause) = &error else {
        return SqlError::Other(connection::classify(&error));
    };
    let reason = Reason::of_server(&cause.message, Some(DatabaseCause::MySql(cause.code)));
    match cause.code {
        1213 => SqlError::Contention(reason),
        1062 | 1586 => SqlError::Duplicate(reason),
        1216 | 1217 | 1451 | 1452 => SqlError::Data(reason.with_advice(format!(". {FOREIGN_KEY_ADVICE}"))),
        // A lock, a missing privilege, or a table that is full or corrupt.
        1205 | 1044 | 1142 | 1143 | 1370 | 1114 | 1194 | 1195 => SqlError::Table(connection::classify(&error)),
        // A view or a trigger that does not work, or a row without a partition.
        1288 | 1305 | 1356 | 1442 | 1449 | 1471 | 1526 => SqlError::Table(connection::classify(&error)),
        // The overflow by which an upsert rejects a conflict with another key.
        1690 if cause.message.contains("~(0)") || cause.message.contains("~0") => SqlError::Duplicate(
            "the row conflicts with a row that has another key: in a second unique index, in an index on a prefix, \
             or because utf8mb4_bin ignores trailing spaces"
                .into(),
        ),
        // A missing database, table or column, one that exists already, or a value for a generated column.
        1049 | 1146 | 1054 | 1050 | 1060 | 3105 | 1906 => SqlError::Schema(reason),
        // Truncation, a missing value, invalid text, a check of a view or a table, too deep JSON.
        1265 | 1364 | 1366 | 1300 | 1369 | 3819 | 3988 | 3854 | 3157 | 1411 => {
            SqlError::Data(reason)
        }
        // DDL with an invalid name, default or type, or beyond the limits of a key or a row.
        1059 | 1067 | 1070 | 1071 | 1103 | 1117 | 1118 | 1166 | 1170 | 1425..=1427 | 3152 => {
            SqlError::Data(reason)
        }
        // A column cannot change its type, as when a foreign key or the partitioning has it.
        1025 | 1063 | 1101 | 1659 | 1832 | 1833 | 3780 => SqlError::Schema(reason),
        _ if matches!(cause.state.get(..2), Some("22" | "23" | "45")) => SqlError::Data(reason),
        _ => SqlError::Other(connection::classify(&error)),
    }
}

fn values(params: &[&Param]) -> Params {
    let value = |param: &&Param| match param {
        Param::Null => Value::NULL,
        Param::Int(number) => Value::Int(*number),
        Param::Text(text) | Param::Utc(text) => Value::Bytes(text.as_bytes().to_vec()),
        Param::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
    };
    params.iter().map(value).collect::<Vec<_>>().into()
}

pub(crate) struct Session {
    connection: Conn,
    pub(super) max_packet_bytes: usize,
    /// The session's `time_zone`, such as `SYSTEM` or `+03:00`.
    pub(super) zone: String,
    /// Whether the session and its `TIMESTAMP` values are in UTC, as in Odeon 0.1.0.
    pub(super) is_legacy: bool,
    /// Part of each prepared statement's text, so that a new value bypasses the driver's cache. After DDL, MySQL 8
    /// keeps the old types of a statement's parameters, and would store the text `007` as 7.
    pub(super) generation: u64,
}

impl Session {
    pub(super) async fn connect(
        endpoint: &Endpoint,
        task: &TaskContext,
    ) -> Result<Self, ConnectError> {
        let mode = match endpoint.tls_mode {
            TlsMode::Disabled => SslMode::Disabled,
            TlsMode::Preferred => SslMode::Preferred,
            TlsMode::Required => SslMode::Required,
            TlsMode::VerifyAuthority => SslMode::VerifyCa,
            TlsMode::VerifyFull => SslMode::VerifyIdentity,
        };
        let stores = |options| endpoint.add_stores(options, task.access());
        let settings = Settings::new(&*endpoint.host, endpoint.port).with_tls(mode, stores);
        let mut settings = settings.map_err(ConnectError::fatal)?;
        (settings.user, settings.password) = (endpoint.user.clone(), endpoint.password.clone());
        (settings.database, settings.connect_timeout) =
            (endpoint.database.clone(), endpoint.connect_timeout);
        let mut connection = connection::connect(&settings, task).await?;
        connection.query_drop(SETUP).await.map_err(error)?;
        let is_legacy = task.has_legacy_defaults() && !endpoint.selects_session_zone;
        if is_legacy {
            connection.query_drop("SET time_zone = '+00:00'").await.map_err(error)?;
        }
        for (name, value) in &endpoint.session {
            let value = match value {
                Param::Int(number) => number.to_string(),
                text => Dialect::MySql.literal(text).map_err(ConnectError::fatal)?,
            };
            let sql = format!("SET SESSION {} = {value}", connection::quote(name));
            connection.query_drop(sql).await.map_err(error)?;
        }
        connection.query_drop(STRICT).await.map_err(error)?;
        let row = connection.query_first("SELECT @@max_allowed_packet, @@time_zone").await;
        let missing =
            || ConnectError::retriable("the server did not return the session's settings");
        let (max_packet_bytes, zone) = row.map_err(error)?.ok_or_else(missing)?;
        Ok(Self { connection, max_packet_bytes, zone, is_legacy, generation: 0 })
    }

    /// Other collations ignore case or trailing spaces. MySQL before 8.0.17 has neither of these two.
    pub(super) async fn text_key_type(&mut self) -> SqlResult<String> {
        let sql = "SELECT collation_name FROM information_schema.collations
                   WHERE collation_name IN ('utf8mb4_0900_bin', 'utf8mb4_nopad_bin') ORDER BY 1";
        Ok(match self.query(sql, &[]).await?.concat().last() {
            Some(collation) => format!("VARCHAR(255) CHARSET utf8mb4 COLLATE {collation}"),
            None => "VARBINARY(1020)".into(),
        })
    }

    /// An insert applies its rows in order, with their triggers and foreign keys. A delete follows an index.
    pub(super) async fn batching(&mut self, table: &Table) -> SqlResult<Batching> {
        let schema = table.name.schema.as_deref().map_or(Param::Null, Param::text);
        let name = Param::text(&*table.name.table);
        let counts = self.query(BATCHING, &[&schema, &name].repeat(4)[..7]).await?.concat();
        Ok(match counts.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [.., "0"] => Batching::Writes,
            ["0", "0", "1", _] => Batching::Independent,
            ["0", "0", ..] if !table.is_view => Batching::Deletes,
            _ => Batching::Writes,
        })
    }

    pub(super) async fn run(&mut self, sql: &str) -> SqlResult<()> {
        self.connection.query_drop(sql).await.map_err(error)
    }

    fn with_generation(&self, sql: &str) -> String {
        format!("{sql} /* {} */", self.generation)
    }

    pub(super) async fn execute(&mut self, sql: &str, params: &[&Param]) -> SqlResult<u64> {
        let sql = self.with_generation(sql);
        let result = self.connection.exec_drop(sql, values(params)).await;
        result.map_err(error)?;
        Ok(self.connection.affected_rows())
    }

    pub(super) async fn query(
        &mut self,
        sql: &str,
        params: &[&Param],
    ) -> SqlResult<Vec<Vec<String>>> {
        let sql = self.with_generation(sql);
        let rows = self.connection.exec(sql, values(params)).await;
        let text = |value| match value {
            Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Value::NULL => String::new(),
            number => number.as_sql(true),
        };
        let texts = |row: mysql_async::Row| row.unwrap().into_iter().map(text).collect();
        Ok(rows.map_err(error)?.into_iter().map(texts).collect())
    }

    pub(super) async fn read(
        &mut self,
        sql: &str,
    ) -> SqlResult<(Vec<ResultColumn>, super::Rows<'_>)> {
        let rows = self.connection.query_iter(sql.to_owned()).await;
        let rows = rows.map_err(error)?;
        let columns =
            rows.columns_ref().iter().map(|column| result_column(column, self.is_legacy)).collect();
        Ok((columns, super::Rows::MySql(rows)))
    }

    pub(super) async fn describe(&mut self, name: &TableName) -> SqlResult<Option<Table>> {
        let schema = name.schema.as_deref().map_or(Param::Null, Param::text);
        let params = [&schema, &Param::text(&*name.table)];
        let sql = format!(
            "SELECT column_name, data_type, is_nullable, extra, generation_expression, column_type, collation_name,
                column_default, column_comment
             FROM information_schema.columns WHERE {THIS_TABLE} ORDER BY ordinal_position"
        );
        let is_legacy = self.is_legacy;
        let column = |row: Vec<String>| {
            let class = match &*row[1] {
                "timestamp" if is_legacy => Class::Instant,
                "timestamp" => Class::SessionTimestamp,
                "geometry" | "point" | "linestring" | "polygon" | "multipoint"
                | "multilinestring" | "multipolygon" | "geomcollection" | "geometrycollection" => {
                    Class::Geometry
                }
                other => Class::of(other),
            };
            let limit = match Limit::of(Dialect::MySql, &row[1], &row[5]) {
                // The size in another character set is unknown, but at least a byte for each character.
                Limit::Bytes(size) if class == Class::Text && !row[6].starts_with("utf8") => {
                    Limit::Chars(size)
                }
                limit => limit,
            };
            Column {
                name: row[0].clone(),
                sql_type: row[5].clone(),
                limit,
                is_domain: false,
                collation: String::new(),
                comment: row[8].clone(),
                has_default: !row[7].is_empty(),
                is_nullable: row[2] == "YES",
                is_auto_increment: row[3].contains("auto_increment"),
                is_generated: !row[4].is_empty(),
                is_insert_only: false,
                has_simple_equality: class == Class::Integer && row[1] != "year",
                is_padded_key: row[5] == "varchar(255)" && row[6] == "utf8mb4_bin",
                class,
            }
        };
        let rows = self.query(&sql, &params).await?;
        if rows.is_empty() {
            return Ok(None);
        }
        let columns = rows.into_iter().map(column).collect();
        let mut table = Table::new(Dialect::MySql, name.clone(), columns);
        let sql = format!(
            "SELECT index_name, column_name, sub_part FROM information_schema.statistics
             WHERE {THIS_TABLE} AND non_unique = 0 ORDER BY 1"
        );
        let rows = self.query(&sql, &params).await?;
        table.has_prefix_key = rows.iter().any(|row| !row[2].is_empty());
        table.unique_keys = unique_keys(rows);
        let sql = format!(
            "SELECT table_type, transactions FROM information_schema.tables
             LEFT JOIN information_schema.engines USING (engine) WHERE {THIS_TABLE}"
        );
        for row in self.query(&sql, &params).await? {
            (table.is_view, table.is_transactional) = (row[0] == "VIEW", row[1] != "NO");
        }
        Ok(Some(table))
    }

    /// The server checks privileges when it prepares a statement, roles included.
    pub(super) async fn missing_grant(
        &mut self,
        privilege: Privilege,
        table: &TableName,
        column: &str,
    ) -> SqlResult<Option<String>> {
        let (table, column) = (table.quoted(Dialect::MySql), connection::quote(column));
        let (name, sql) = match privilege {
            Privilege::Create => ("CREATE", format!("CREATE TABLE {table} (a int)")),
            Privilege::Insert => ("INSERT", format!("INSERT INTO {table} ({column}) VALUES (?)")),
            Privilege::Update => {
                ("SELECT, UPDATE", format!("UPDATE {table} SET {column} = ? WHERE {column} = ?"))
            }
            Privilege::Delete => ("DELETE", format!("DELETE FROM {table}")),
        };
        match self.connection.prep(sql).await {
            Err(mysql_async::Error::Server(cause)) if matches!(cause.code, 1044 | 1142 | 1143) => {
                let user = self.query("SELECT CURRENT_USER()", &[]).await?.concat();
                let account = quote_account(&user.concat());
                Ok(Some(format!("GRANT {name} ON {table} TO {account}")))
            }
            prepared => prepared.map(|_| None).map_err(error),
        }
    }
}

fn result_column(column: &mysql_async::Column, is_legacy: bool) -> ResultColumn {
    use ColumnType as T;
    let is_unsigned = column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    let integer = |bits: u8| ResultType::Integer(bits << u8::from(is_unsigned));
    let kind = match column.column_type() {
        T::MYSQL_TYPE_TINY => integer(8),
        T::MYSQL_TYPE_SHORT => integer(16),
        T::MYSQL_TYPE_INT24 | T::MYSQL_TYPE_LONG => integer(32),
        T::MYSQL_TYPE_LONGLONG => ResultType::Integer(64),
        T::MYSQL_TYPE_FLOAT => ResultType::Float32,
        T::MYSQL_TYPE_DOUBLE => ResultType::Float64,
        T::MYSQL_TYPE_DECIMAL | T::MYSQL_TYPE_NEWDECIMAL => {
            // The length counts the sign and the point.
            let scale = i32::from(column.decimals());
            let precision =
                column.column_length() as i32 - i32::from(!is_unsigned) - i32::from(scale > 0);
            ResultType::Decimal(Some((precision, scale)), false)
        }
        T::MYSQL_TYPE_BIT if column.column_length() == 1 => ResultType::Bit,
        T::MYSQL_TYPE_DATE | T::MYSQL_TYPE_NEWDATE => ResultType::Date,
        T::MYSQL_TYPE_YEAR => ResultType::Year,
        T::MYSQL_TYPE_TIME => ResultType::Time,
        T::MYSQL_TYPE_DATETIME => ResultType::LocalTimestamp,
        T::MYSQL_TYPE_TIMESTAMP if is_legacy => ResultType::Instant,
        T::MYSQL_TYPE_TIMESTAMP => ResultType::SessionTimestamp,
        T::MYSQL_TYPE_JSON => ResultType::Text,
        _ if column.character_set() == BINARY => ResultType::Bytes,
        _ => ResultType::Text,
    };
    let name = column.name_str().into_owned();
    ResultColumn { name, kind }
}
