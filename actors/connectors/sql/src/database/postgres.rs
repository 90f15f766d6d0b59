//! A session of PostgreSQL, and the queries of its catalog. The session is always in UTC.

use std::collections::HashMap;
use std::fmt::Write;
use std::pin::Pin;

use bytes::BytesMut;
use futures_util::{FutureExt, StreamExt};
use odeon_connect::{ConnectError, DatabaseCause, TaskContext};
use odeon_connect_postgres::connection::{self, Settings, SslMode};
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, SimpleQueryMessage, SimpleQueryRow, SimpleQueryStream, Statement};

use super::{
    FOREIGN_KEY_ADVICE, Privilege, Reason, ResultColumn, ResultType, STATEMENT_TIMEOUT, SqlError,
    SqlResult, unique_keys,
};
use crate::dialect::{Dialect, Param};
use crate::limit::Limit;
use crate::table::{Batching, Class, Column, Table, TableName};
use crate::url::{Endpoint, TlsMode};

/// The most prepared statements that a session keeps.
const MAX_STATEMENTS: usize = 128;

const SETUP: &str = "SET timezone = 'UTC'; SET datestyle = 'ISO'; SET bytea_output = 'hex'; \
    SET extra_float_digits = 3; SET lock_timeout = '10s'; SET jit = off";

/// `base` is the type below all domains and arrays. `money` has the scale of `lc_monetary`.
const COLUMNS: &str = "\
    SELECT a.attname::text, t.typname::text, base.is_array::text, a.attnotnull::text, (a.attgenerated <> '')::text,
        (a.attidentity <> '' OR pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%')::text,
        coalesce(c.collisdeterministic, true)::text,
        (SELECT relkind = 'v' FROM pg_class WHERE oid = a.attrelid)::text, format_type(a.atttypid, a.atttypmod),
        CASE t.typname WHEN 'money' THEN format('money(19,%s)', scale(0::money::numeric))
            ELSE format_type(t.oid, base.modifier) END,
        base.is_domain::text, a.atthasdef::text,
        c.collnamespace::regnamespace::text || '.' || quote_ident(nullif(c.collname, 'default')),
        col_description(a.attrelid, a.attnum), (a.attidentity = 'a')::text
    FROM pg_attribute a CROSS JOIN LATERAL (
        WITH RECURSIVE chain(id, modifier, is_array, is_domain, depth) AS (
            SELECT a.atttypid, a.atttypmod, false, false, 0
            UNION ALL SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, greatest(modifier, typtypmod),
                is_array OR typtype <> 'd', is_domain OR typtype = 'd', depth + 1
            FROM chain JOIN pg_type ON oid = id WHERE typtype = 'd' OR (typcategory = 'A' AND typelem <> 0))
        SELECT * FROM chain ORDER BY depth DESC LIMIT 1) base
    JOIN pg_type t ON t.oid = base.id
    LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    LEFT JOIN pg_collation c ON c.oid = a.attcollation
    WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";

const UNIQUE_KEYS: &str = "\
    SELECT i.indexrelid::text, CASE WHEN i.indpred IS NULL AND i.indisunique THEN a.attname::text END
    FROM pg_index i CROSS JOIN generate_series(0, i.indnkeyatts - 1) n
    LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[n]
    WHERE i.indrelid = to_regclass($1) AND (i.indisunique OR i.indisexclusion) ORDER BY 1";

/// Foreign keys and `AFTER` triggers run at the end of a statement, where they would see its later rows. The columns
/// are the obstacles to each level of [`Batching`], in the table or in any of its partitions and children.
const BATCHING: &str = "\
    WITH RECURSIVE tree(id) AS (
        SELECT to_regclass($1)::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id),
    refs AS (SELECT conrelid FROM pg_constraint WHERE confrelid IN (TABLE tree)),
    keys AS (SELECT * FROM pg_index WHERE indrelid IN (TABLE tree) AND (indisunique OR indisexclusion)),
    second_keys AS (SELECT FROM keys GROUP BY indrelid HAVING count(*) > 1)
    SELECT (EXISTS (SELECT FROM pg_class WHERE oid IN (TABLE tree) AND (relhasrules OR relrowsecurity OR relkind = 'f'))
            OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid IN (TABLE tree) AND NOT tgisinternal)
            OR EXISTS (SELECT FROM keys WHERE NOT indimmediate)
            OR EXISTS (SELECT FROM refs WHERE conrelid IN (TABLE tree) OR EXISTS (TABLE second_keys)))::text,
        EXISTS (TABLE refs)::text,
        (EXISTS (TABLE second_keys) OR EXISTS (
            SELECT FROM keys JOIN pg_collation c ON c.oid = ANY (indcollation) WHERE NOT collisdeterministic))::text";

pub(super) const LIST: &str = "\
    SELECT n.nspname::text, c.relname::text, CASE c.relkind WHEN 'r' THEN 'TABLE' WHEN 'v' THEN 'VIEW'
        WHEN 'p' THEN 'PARTITIONED TABLE' WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'FOREIGN TABLE' END
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'v', 'p', 'm', 'f') AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
        AND n.nspname LIKE coalesce($1, '%') ORDER BY 1, 2";

pub(super) type Rows = Pin<Box<SimpleQueryStream>>;

/// Everything but bytes is sent as text, so that the server parses it as the type that the statement needs.
impl ToSql for Param {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        match self {
            Self::Null => return Ok(IsNull::Yes),
            Self::Int(number) => write!(out, "{number}")?,
            Self::Text(text) | Self::Utc(text) => out.extend_from_slice(text.as_bytes()),
            Self::Bytes(bytes) => out.extend_from_slice(bytes),
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        match self {
            Self::Bytes(_) => Format::Binary,
            _ => Format::Text,
        }
    }

    to_sql_checked!();
}

fn error(error: tokio_postgres::Error) -> SqlError {
    let Some(cause) = error.as_db_error() else {
        return SqlError::Other(connection::classify(&error));
    };
    // The error's detail would quote the whole row.
    let code = cause.code().code();
    let reason = Reason::of_server(cause.message(), DatabaseCause::of_sql_state(code));
    // An error in parsing a parameter names only its number. Extensions give such errors any code.
    let context = cause.where_().and_then(|text| text.lines().last());
    if let Some((_, rest)) = context.and_then(|text| text.split_once("portal parameter $"))
        && (code.starts_with("22") || code.starts_with("23") || matches!(code, "42601" | "XX000"))
    {
        let parameter = rest.split(' ').next().and_then(|number| number.parse().ok());
        return SqlError::Data(Reason { parameter, ..reason });
    }
    match code {
        "40001" | "40P01" => SqlError::Contention(reason),
        "23505" | "23P01" => SqlError::Duplicate(reason),
        "23503" => {
            let names = [cause.schema(), cause.table(), cause.constraint()];
            let statement = match names.map(|name| name.map(connection::quote)) {
                [Some(schema), Some(table), Some(key)] => {
                    format!(": ALTER TABLE {schema}.{table} DROP CONSTRAINT {key}")
                }
                _ => String::new(),
            };
            SqlError::Data(reason.with_advice(format!(". {FOREIGN_KEY_ADVICE}{statement}")))
        }
        "42P01" | "42P07" | "42703" | "42804" | "42P10" | "428C9" | "3F000" => {
            SqlError::Schema(reason)
        }
        // The detail of these routines names the view, trigger or policy that uses a column.
        "0A000"
            if matches!(
                cause.routine(),
                Some("ATExecAlterColumnType" | "RememberAllDependentForRebuilding")
            ) =>
        {
            let remedy = "Drop that object, and create it again after the column has changed";
            let detail = cause.detail().map(|detail| format!(": {detail}. {remedy}"));
            SqlError::Schema(reason.with_advice(detail.unwrap_or_default()))
        }
        // A column cannot change its type, as when a view, an index or a partition key has it.
        "0A000" | "42704" | "42P16" | "42846" => SqlError::Schema(reason),
        // A key twice in one upsert, a view's check, a column name that is taken, a trigger's exception, limits.
        "21000" | "44000" | "42701" | "P0001" | "54000" | "54001" | "54011" => {
            SqlError::Data(reason)
        }
        _ if code.starts_with("22") || code.starts_with("23") => SqlError::Data(reason),
        // A statement's timeout, a missing privilege, a lock, or a view or a trigger that does not work.
        _ if code == "57014" || matches!(code.get(..2), Some("42" | "55" | "2F" | "P0")) => {
            SqlError::Table(connection::classify(&error))
        }
        _ => SqlError::Other(connection::classify(&error)),
    }
}

pub(crate) struct Session {
    client: Client,
    pub(super) statements: HashMap<String, Statement>,
}

impl Session {
    pub(super) async fn connect(
        endpoint: &Endpoint,
        task: &TaskContext,
    ) -> Result<Self, ConnectError> {
        let mode = match endpoint.tls_mode {
            TlsMode::Disabled => SslMode::Disable,
            TlsMode::Preferred => SslMode::Prefer,
            TlsMode::Required => SslMode::Require,
            TlsMode::VerifyAuthority => SslMode::VerifyCa,
            TlsMode::VerifyFull => SslMode::VerifyFull,
        };
        let stores = |options| endpoint.add_stores(options, task.access());
        let settings = Settings::new(&*endpoint.host, endpoint.port).with_tls(mode, stores);
        let mut settings = settings.map_err(ConnectError::fatal)?;
        (settings.user, settings.password) = (endpoint.user.clone(), endpoint.password.clone());
        (settings.database, settings.connect_timeout) =
            (endpoint.database.clone(), endpoint.connect_timeout);
        let client = connection::connect(&settings, task).await?;
        let statements = HashMap::new();
        let mut session = Self { client, statements };
        session.run(SETUP).await?;
        let set = "SELECT set_config($1, $2, false)";
        for (name, value) in &endpoint.session {
            let params = [&Param::text(&**name), value];
            session.query(set, &params).await?;
        }
        if let Some(needs_standby) = endpoint.needs_standby {
            let rows = session.query("SHOW transaction_read_only", &[]).await?;
            if (rows.concat() == ["on"]) != needs_standby {
                let message =
                    "the server does not have the role that the URL's targetServerType requires";
                return Err(ConnectError::retriable(message));
            }
        }
        Ok(session)
    }

    pub(super) async fn run(&mut self, sql: &str) -> SqlResult<()> {
        self.client.batch_execute(sql).await.map_err(error)
    }

    async fn prepare(&mut self, sql: &str) -> SqlResult<Statement> {
        if let Some(statement) = self.statements.get(sql) {
            return Ok(statement.clone());
        } else if self.statements.len() >= MAX_STATEMENTS {
            self.statements.clear();
        }
        let statement = self.client.prepare(sql).await.map_err(error)?;
        self.statements.insert(sql.into(), statement.clone());
        Ok(statement)
    }

    pub(super) async fn execute(&mut self, sql: &str, params: &[&Param]) -> SqlResult<u64> {
        let statement = self.prepare(sql).await?;
        let changed = self.client.execute_raw(&statement, params).await;
        changed.map_err(error)
    }

    /// Sends all statements before it waits for the first result.
    pub(super) async fn pipeline(
        &mut self,
        statements: &[super::Statement<'_>],
        task: &TaskContext,
    ) -> SqlResult<()> {
        let mut prepared = Vec::new();
        for (sql, params) in statements {
            task.extend_call(STATEMENT_TIMEOUT);
            prepared.push((self.prepare(sql).await?, params));
        }
        let mut pending = Vec::new();
        for (statement, params) in &prepared {
            // The first poll sends the request, which fixes the order.
            let mut response = self.client.execute_raw(statement, *params).boxed();
            pending.push(match response.as_mut().now_or_never() {
                Some(result) => std::future::ready(result).boxed(),
                None => response,
            });
        }
        for response in pending {
            task.extend_call(STATEMENT_TIMEOUT);
            response.await.map_err(error)?;
        }
        Ok(())
    }

    pub(super) async fn batching(&mut self, table: &Table) -> SqlResult<Batching> {
        let quoted = Param::text(table.name.quoted(Dialect::Postgres));
        let obstacles = self.query(BATCHING, &[&quoted]).await?.concat();
        Ok(match obstacles.iter().take_while(|found| *found == "false").count() {
            0 => Batching::SingleRows,
            1 => Batching::Writes,
            2 => Batching::Deletes,
            _ => Batching::Independent,
        })
    }

    pub(super) async fn query(
        &mut self,
        sql: &str,
        params: &[&Param],
    ) -> SqlResult<Vec<Vec<String>>> {
        let statement = self.prepare(sql).await?;
        let params: Vec<&(dyn ToSql + Sync)> = params.iter().map(|one| *one as _).collect();
        let rows = self.client.query(&statement, &params).await;
        let texts = |row: tokio_postgres::Row| {
            let text = |index| row.try_get::<_, Option<String>>(index).map_err(error);
            let texts = (0..row.len()).map(|index| text(index).map(Option::unwrap_or_default));
            texts.collect()
        };
        rows.map_err(error)?.into_iter().map(texts).collect()
    }

    pub(super) async fn read(
        &mut self,
        sql: &str,
    ) -> SqlResult<(Vec<ResultColumn>, super::Rows<'_>)> {
        let statement = self.client.prepare(sql).await.map_err(error)?;
        let columns = statement.columns().iter().map(result_column).collect();
        drop(statement);
        let rows = self.client.simple_query_raw(sql).await.map_err(error)?;
        Ok((columns, super::Rows::Postgres(Box::pin(rows))))
    }

    pub(super) async fn describe(&mut self, name: &TableName) -> SqlResult<Option<Table>> {
        let quoted = Param::text(name.quoted(Dialect::Postgres));
        let rows = self.query(COLUMNS, &[&quoted]).await?;
        let Some(first) = rows.first() else {
            return Ok(None);
        };
        let column = |row: &Vec<String>| {
            let (is, item) = (|index: usize| row[index] == "true", Class::of(&row[1]));
            let is_simple =
                item == Class::Integer || matches!(&*row[1], "text" | "varchar" | "uuid");
            Column {
                name: row[0].clone(),
                class: if is(2) { Class::Array(item.into()) } else { item },
                sql_type: row[8].clone(),
                limit: Limit::of(Dialect::Postgres, &row[1], &row[9]),
                is_domain: is(10),
                collation: row[12].clone(),
                comment: row[13].clone(),
                is_nullable: !is(3),
                has_default: is(11),
                is_generated: is(4),
                is_insert_only: is(14),
                is_auto_increment: is(5),
                has_simple_equality: is_simple && is(6) && !is(2),
                is_padded_key: false,
            }
        };
        let columns = rows.iter().map(column).collect();
        let mut table = Table::new(Dialect::Postgres, name.clone(), columns);
        table.is_view = first[7] == "true";
        table.unique_keys = unique_keys(self.query(UNIQUE_KEYS, &[&quoted]).await?);
        Ok(Some(table))
    }

    pub(super) async fn missing_grant(
        &mut self,
        privilege: Privilege,
        table: &TableName,
    ) -> SqlResult<Option<String>> {
        let (sql, object) = match privilege {
            Privilege::Create => (
                "SELECT format('GRANT %s ON SCHEMA %I TO %I', $2::text, name, current_user)
                 FROM coalesce($1::text, current_schema()::text) name WHERE NOT has_schema_privilege(name, $2)",
                table.schema.as_deref().map_or(Param::Null, Param::text),
            ),
            _ => (
                "SELECT format('GRANT %s ON %s TO %I', $2::text, $1::text, current_user) WHERE NOT CASE $2
                 WHEN 'DELETE' THEN has_table_privilege($1, $2) WHEN 'INSERT' THEN has_any_column_privilege($1, $2)
                 ELSE has_any_column_privilege($1, 'UPDATE') AND has_any_column_privilege($1, 'SELECT') END",
                Param::text(table.quoted(Dialect::Postgres)),
            ),
        };
        let name = Param::text(match privilege {
            Privilege::Create => "CREATE",
            Privilege::Insert => "INSERT",
            Privilege::Update => "SELECT, UPDATE",
            Privilege::Delete => "DELETE",
        });
        let rows = self.query(sql, &[&object, &name]).await?;
        Ok(rows.into_iter().flatten().next())
    }
}

pub(super) async fn next(rows: &mut Rows) -> SqlResult<Option<SimpleQueryRow>> {
    while let Some(message) = rows.next().await {
        if let SimpleQueryMessage::Row(row) = message.map_err(error)? {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

fn result_column(column: &tokio_postgres::Column) -> ResultColumn {
    let kind = match column.type_().name() {
        "bool" => ResultType::Boolean,
        "int2" => ResultType::Integer(16),
        "int4" => ResultType::Integer(32),
        "int8" | "oid" => ResultType::Integer(64),
        "float4" => ResultType::Float32,
        "float8" => ResultType::Float64,
        "numeric" => {
            // After a header of 4, the precision is in the upper 16 bits and the signed scale in the lower 11.
            let bits = Some(column.type_modifier() - 4).filter(|bits| *bits >= 0);
            ResultType::Decimal(bits.map(|bits| (bits >> 16, bits << 21 >> 21)), true)
        }
        "bytea" => ResultType::HexBytes,
        "date" => ResultType::Date,
        "time" => ResultType::Time,
        "timestamp" => ResultType::LocalTimestamp,
        "timestamptz" => ResultType::Instant,
        _ => ResultType::Text,
    };
    let name = column.name().into();
    ResultColumn { name, kind }
}
