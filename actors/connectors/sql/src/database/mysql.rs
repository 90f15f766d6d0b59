//! A session of MySQL or MariaDB.

use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Params, QueryResult, TextProtocol, Value};
use odeon_connect::{ConnectError, TaskContext};
use odeon_connect_mysql::connection::{self, Settings, SslMode};

use super::{Privilege, ResultColumn, ResultType, SqlError, SqlResult, unique_keys};
use crate::dialect::{Dialect, Param};
use crate::table::{Class, Column, Table, TableName};
use crate::url::{Endpoint, TlsMode};

/// The number of the character set `binary`.
const BINARY: u16 = 63;

/// Without a strict mode the server would truncate a value that does not fit, with only a warning.
const SETUP: &str = "SET NAMES utf8mb4, time_zone = '+00:00', autocommit = 1, innodb_lock_wait_timeout = 10, \
    lock_wait_timeout = 10, sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES')";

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
    let message = format!("{} (error {})", cause.message, cause.code);
    match cause.code {
        1213 => SqlError::Contention(message),
        // A missing database, table or column, one that exists already, or a value for a generated column.
        1049 | 1146 | 1054 | 1050 | 1060 | 3105 | 1906 => SqlError::Schema(message),
        // Truncation, a missing value, invalid text, a check of a view or a table, too deep JSON.
        1265 | 1364 | 1366 | 1300 | 1369 | 3819 | 3988 | 3854 | 3157 | 1411 => {
            SqlError::Data(message)
        }
        // DDL with an invalid name, default or type, or beyond the limits of a key or a row.
        1059 | 1067 | 1070 | 1071 | 1103 | 1117 | 1118 | 1166 | 1170 | 1425..=1427 | 3152 => {
            SqlError::Data(message)
        }
        _ if matches!(cause.state.get(..2), Some("22" | "23" | "45")) => SqlError::Data(message),
        _ => SqlError::Other(connection::classify(&error)),
    }
}

fn values(params: &[&Param]) -> Params {
    let value = |param: &&Param| match param {
        Param::Null => Value::NULL,
        Param::Int(number) => Value::Int(*number),
        Param::Text(text) => Value::Bytes(text.as_bytes().to_vec()),
        Param::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
    };
    params.iter().map(value).collect::<Vec<_>>().into()
}

pub(crate) struct Session {
    connection: Conn,
    pub(super) max_packet_bytes: usize,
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
        let limit = connection.query_first("SELECT @@max_allowed_packet").await;
        Ok(Self {
            max_packet_bytes: limit.map_err(error)?.unwrap_or(usize::MAX),
            connection,
        })
    }

    pub(super) async fn run(&mut self, sql: &str) -> SqlResult<()> {
        self.connection.query_drop(sql).await.map_err(error)
    }

    pub(super) async fn execute(&mut self, sql: &str, params: &[&Param]) -> SqlResult<u64> {
        let result = self.connection.exec_drop(sql, values(params)).await;
        result.map_err(error)?;
        Ok(self.connection.affected_rows())
    }

    pub(super) async fn query(
        &mut self,
        sql: &str,
        params: &[&Param],
    ) -> SqlResult<Vec<Vec<String>>> {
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
        let columns = rows.columns_ref().iter().map(result_column).collect();
        Ok((columns, super::Rows::MySql(rows)))
    }

    pub(super) async fn describe(&mut self, name: &TableName) -> SqlResult<Option<Table>> {
        let schema = name.schema.as_deref().map_or(Param::Null, Param::text);
        let params = [&schema, &Param::text(&*name.table)];
        let sql = format!(
            "SELECT column_name, data_type, is_nullable, extra, generation_expression FROM information_schema.columns
             WHERE {THIS_TABLE} ORDER BY ordinal_position"
        );
        let column = |row: Vec<String>| {
            let class = match &*row[1] {
                "timestamp" => Class::Instant,
                "geometry" | "point" | "linestring" | "polygon" | "multipoint"
                | "multilinestring" | "multipolygon" | "geomcollection" | "geometrycollection" => {
                    Class::Geometry
                }
                other => Class::of(other),
            };
            Column {
                name: row[0].clone(),
                is_nullable: row[2] == "YES",
                is_auto_increment: row[3].contains("auto_increment"),
                is_generated: !row[4].is_empty(),
                compares_exactly: class == Class::Integer,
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
            "SELECT index_name, column_name FROM information_schema.statistics
             WHERE {THIS_TABLE} AND non_unique = 0 ORDER BY 1"
        );
        table.unique_keys = unique_keys(self.query(&sql, &params).await?);
        let sql = "SELECT trigger_name FROM information_schema.triggers
                   WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ?";
        table.has_triggers = !self.query(sql, &params).await?.is_empty();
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
            Privilege::Insert => (
                "INSERT",
                format!("INSERT INTO {table} ({column}) VALUES (?)"),
            ),
            Privilege::Update => (
                "SELECT, UPDATE",
                format!("UPDATE {table} SET {column} = ? WHERE {column} = ?"),
            ),
            Privilege::Delete => ("DELETE", format!("DELETE FROM {table}")),
        };
        match self.connection.prep(sql).await {
            Err(mysql_async::Error::Server(cause)) if matches!(cause.code, 1044 | 1142 | 1143) => {
                let user = self.query("SELECT CURRENT_USER()", &[]).await?.concat();
                let user = user.concat();
                let (user, host) = user.rsplit_once('@').unwrap_or((&user, "%"));
                let (user, host) = (connection::quote(user), connection::quote(host));
                Ok(Some(format!("GRANT {name} ON {table} TO {user}@{host}")))
            }
            prepared => prepared.map(|_| None).map_err(error),
        }
    }
}

fn result_column(column: &mysql_async::Column) -> ResultColumn {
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
        T::MYSQL_TYPE_TIMESTAMP => ResultType::Instant,
        T::MYSQL_TYPE_JSON => ResultType::Text,
        _ if column.character_set() == BINARY => ResultType::Bytes,
        _ => ResultType::Text,
    };
    let name = column.name_str().into_owned();
    ResultColumn { name, kind }
}
