//! The records of the schema change topic, in Debezium's form.

use std::sync::Arc;

use odeon_connect::data::{Field, Struct, Text};
use odeon_connect::{ConnectError, Record, Result, Schema, Value};
use odeon_connect_cdc::Emitter;

use crate::table::{Column, Kind, Literal, Table, TableName};

/// What one statement did to one table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableChange<'a> {
    /// `CREATE`, `ALTER` or `DROP`.
    pub(crate) kind: &'static str,
    pub(crate) name: &'a TableName,
    /// The table afterwards, if it exists and is known.
    pub(crate) table: Option<&'a Table>,
}

#[derive(Debug)]
pub(crate) struct SchemaChanges {
    topic: Arc<str>,
    key: Arc<Schema>,
    value: Arc<Schema>,
    change: Arc<Schema>,
    table: Arc<Schema>,
    column: Arc<Schema>,
}

impl SchemaChanges {
    pub(crate) fn new(emitter: &Emitter) -> Self {
        let named = |name: &str, fields: Vec<Field>| {
            Schema::structure(fields).named(format!("io.debezium.connector.{name}")).version(1)
        };
        let text = |name| Field::new(name, Schema::string().optional());
        let texts = |name| Field::new(name, Schema::array(Schema::string()).optional());
        let number = |name| Field::new(name, Schema::int32().optional());
        let flag = |name| Field::new(name, Schema::boolean().optional());
        let column = vec![
            Field::new("name", Schema::string()),
            Field::new("jdbcType", Schema::int32()),
            number("nativeType"),
            Field::new("typeName", Schema::string()),
            text("typeExpression"),
            text("charsetName"),
            number("length"),
            number("scale"),
            Field::new("position", Schema::int32()),
            flag("optional"),
            flag("autoIncremented"),
            flag("generated"),
            text("comment"),
            text("defaultValueExpression"),
            texts("enumValues"),
        ];
        let column = Arc::new(named("schema.Column", column));
        let table = vec![
            text("defaultCharsetName"),
            texts("primaryKeyColumnNames"),
            Field::new("columns", Schema::array(Arc::clone(&column))),
            text("comment"),
        ];
        let table = Arc::new(named("schema.Table", table).optional());
        let change = vec![
            Field::new("type", Schema::string()),
            Field::new("id", Schema::string()),
            Field::new("table", Arc::clone(&table)),
        ];
        let change = Arc::new(named("schema.Change", change));
        let value = vec![
            Field::new("source", Arc::clone(emitter.source_schema())),
            Field::new("ts_ms", Schema::int64()),
            text("databaseName"),
            text("schemaName"),
            text("ddl"),
            Field::new("tableChanges", Schema::array(Arc::clone(&change))),
        ];
        let (flavor, key) =
            (emitter.settings().flavor.name(), Field::new("databaseName", Schema::string()));
        Self {
            topic: emitter.settings().topic(&[]).into(),
            key: named(&format!("{flavor}.SchemaChangeKey"), vec![key]).into(),
            value: named(&format!("{flavor}.SchemaChangeValue"), value).into(),
            change,
            table,
            column,
        }
    }

    /// All records go to partition 0, which keeps them in order.
    pub(crate) fn record(
        &self,
        source: Struct,
        now_ms: i64,
        database: &str,
        ddl: &str,
        change: Option<TableChange<'_>>,
    ) -> Result<Record> {
        let changes =
            change.map(|change| self.change(change)).into_iter().collect::<Result<_>>()?;
        let value = vec![
            source.into(),
            now_ms.into(),
            database.into(),
            Value::Null,
            ddl.into(),
            Value::Array(changes),
        ];
        let record = Record::to(Arc::clone(&self.topic)).partition(0);
        Ok(record
            .key(structure(&self.key, vec![database.into()])?)
            .value(structure(&self.value, value)?))
    }

    fn change(&self, change: TableChange<'_>) -> Result<Value> {
        let id = format!("\"{}\".\"{}\"", change.name.database, change.name.table);
        let table = change.table.map(|table| self.table(table)).transpose()?;
        structure(&self.change, vec![change.kind.into(), id.into(), table.into()])
            .map(Value::Struct)
    }

    fn table(&self, table: &Table) -> Result<Struct> {
        let key = table.key().into_iter().map(|at| table.columns[at].name.as_str().into());
        let columns =
            (1..).zip(&table.columns).map(|(position, column)| self.column(position, column));
        let values = vec![
            table.charset.as_deref().into(),
            Value::Array(key.collect()),
            Value::Array(columns.collect::<Result<_>>()?),
            Value::Null,
        ];
        structure(&self.table, values)
    }

    fn column(&self, position: i32, column: &Column) -> Result<Value> {
        let unsigned = if column.unsigned { " UNSIGNED" } else { "" };
        let zerofill = if column.zerofill { " ZEROFILL" } else { "" };
        let type_name = Text::from(format!("{}{unsigned}{zerofill}", column.type_name));
        let length = match column.kind() {
            Some(Kind::Enum) => Some(1),
            Some(Kind::Set) => Some((2 * column.labels.len() as u32).saturating_sub(1)),
            _ => column.length,
        };
        let default = column.default.as_ref().map(|default| match default {
            Literal::Text(text) => text.clone(),
            Literal::Bytes(bytes) if column.kind() == Some(Kind::Bit) => {
                format!("{:b}", bytes.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte)))
            }
            Literal::Bytes(bytes) => format!("0x{}", crate::connection::hex(bytes)),
            Literal::Now => "1970-01-01 00:00:00".to_owned(),
        });
        let labels =
            column.labels.iter().map(|label| format!("'{}'", label.replace('\'', "''")).into());
        let is_automatic = column.auto_increment || column.on_update;
        let values = vec![
            column.name.as_str().into(),
            jdbc_type(column).into(),
            Value::Null,
            type_name.clone().into(),
            type_name.into(),
            column.charset.as_deref().into(),
            length.map(u32::cast_signed).into(),
            column.scale.map(u32::cast_signed).into(),
            position.into(),
            column.nullable.into(),
            is_automatic.into(),
            is_automatic.into(),
            Value::Null,
            default.into(),
            (!column.labels.is_empty()).then(|| Value::Array(labels.collect())).into(),
        ];
        structure(&self.column, values).map(Value::Struct)
    }
}

fn structure(schema: &Arc<Schema>, values: Vec<Value>) -> Result<Struct> {
    Struct::new(Arc::clone(schema), values).map_err(ConnectError::fatal)
}

/// The constant of `java.sql.Types`.
fn jdbc_type(column: &Column) -> i32 {
    match column.kind() {
        Some(Kind::Boolean) => 16,
        Some(Kind::Integer(1)) => -6,
        Some(Kind::Integer(2)) => 5,
        Some(Kind::Integer(8)) => -5,
        Some(Kind::Integer(_) | Kind::Year) => 4,
        Some(Kind::Float) => 6,
        Some(Kind::Double) => 8,
        Some(Kind::Decimal) => 3,
        Some(Kind::Bit) => -7,
        Some(Kind::Date) => 91,
        Some(Kind::Time) => 92,
        Some(Kind::DateTime) => 93,
        Some(Kind::Timestamp) => 2014,
        Some(Kind::Char | Kind::Enum | Kind::Set) => 1,
        Some(Kind::VarChar | Kind::Text) => 12,
        Some(Kind::Binary) => -2,
        Some(Kind::VarBinary) => -3,
        Some(Kind::Blob) => 2004,
        _ => 1111,
    }
}
