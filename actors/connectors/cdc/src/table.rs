//! A captured table: its topic, its schemas, and how a row becomes a key and a value.

use std::sync::Arc;

use odeon_connect::data::{Field, Struct, Text, Type};
use odeon_connect::{ConnectError, Data, Result, Schema, Value};
use serde::{Deserialize, Serialize};

use crate::{Settings, logical};

/// The name of a table. It is displayed as `NAMESPACE.TABLE`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TableId {
    /// The schema in PostgreSQL, and the database in MySQL.
    pub namespace: String,
    /// The name within the namespace.
    pub table: String,
}

impl TableId {
    /// Names a table.
    pub fn new(namespace: &str, table: &str) -> Self {
        Self { namespace: namespace.to_owned(), table: table.to_owned() }
    }
}

impl std::fmt::Display for TableId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.namespace, self.table)
    }
}

/// A column, as a source describes it.
#[derive(Debug, Clone, PartialEq)]
pub struct Column {
    /// The name in the database.
    pub name: String,
    /// The schema of its values, with `optional` and the column's default.
    pub schema: Schema,
    /// Whether the database has a default that `schema` cannot express, such as `now()`. A default in `schema` is then
    /// Debezium's stand-in, which only a column of the key keeps.
    pub has_unknown_default: bool,
}

impl Column {
    /// The schema of the column outside a key. No reader may take a stand-in for the value of an older row, so such a
    /// field is optional instead, which also lets a schema registry accept it as a new one.
    fn value_schema(&self, settings: &Settings) -> Schema {
        let mut schema = self.schema.clone();
        if self.has_unknown_default && !settings.keeps_stand_in_defaults {
            schema.optional = true;
            schema.default = None;
        }
        schema
    }
}

/// What `column.mask.with.N.chars` or `column.truncate.to.N.chars` does to a column.
#[derive(Debug, Clone)]
pub(crate) enum Mask {
    Replace(Text),
    Truncate(usize),
}

impl Mask {
    /// Adds Debezium's parameter to a schema, or returns false if the mask does not apply to its type.
    fn annotate(&self, schema: &mut Schema) -> bool {
        let parameter = match (self, &schema.kind) {
            (Self::Replace(_), Type::String) => ("masked", "true".to_owned()),
            (Self::Truncate(length), Type::String | Type::Bytes) if schema.logical().is_none() => {
                ("truncateLength", length.to_string())
            }
            _ => return false,
        };
        schema.parameters.push((parameter.0.into(), parameter.1.into()));
        true
    }

    fn apply(&self, value: &mut Value) {
        match (self, &mut *value) {
            (Self::Replace(asterisks), _) => *value = Value::String(asterisks.clone()),
            (Self::Truncate(length), Value::Bytes(bytes)) => bytes.truncate(*length),
            (Self::Truncate(length), Value::String(text)) => {
                if let Some((end, _)) = text.char_indices().nth(*length) {
                    *text = text.slice_ref(&text[..end]);
                }
            }
            (Self::Truncate(_), _) => {}
        }
    }
}

/// A captured table with one set of columns. [`Emitter::table`](crate::Emitter::table) creates it.
#[derive(Debug)]
pub struct Table {
    name: String,
    pub(crate) topic: Arc<str>,
    /// The key's schema and the indexes of its columns.
    key: Option<(Arc<Schema>, Vec<usize>)>,
    pub(crate) value: Arc<Schema>,
    pub(crate) envelope: Arc<Schema>,
    /// For each column, whether the value has it.
    included: Vec<bool>,
    /// By index in the value.
    masks: Vec<(usize, Mask)>,
    /// The indexes in the value of the optional fields that have a default.
    defaulted: Vec<usize>,
    primary_key: Vec<usize>,
    has_custom_key: bool,
    /// Whether this is the table of `signal.data.collection`.
    pub(crate) has_signals: bool,
}

impl Table {
    pub(crate) fn new(
        settings: &Settings,
        source: &Arc<Schema>,
        (namespace, table): (&str, &str),
        columns: &[Column],
        primary_key: &[usize],
    ) -> Result<Self> {
        let name = format!("{namespace}.{table}");
        let topic = settings.topic(&[namespace, table]);
        let named = |suffix: &str| settings.schema_names.schema(&format!("{topic}.{suffix}"));
        let field =
            |column: &Column, schema| Field::new(settings.field_names.field(&column.name), schema);
        let qualified: Vec<_> =
            columns.iter().map(|column| format!("{name}.{}", column.name)).collect();

        let mut key_columns = Vec::new();
        for pattern in &settings.key_columns {
            for (index, column) in qualified.iter().enumerate() {
                if pattern.matches(column) && !key_columns.contains(&index) {
                    key_columns.push(index);
                }
            }
        }
        let has_custom_key = !key_columns.is_empty();
        if !has_custom_key {
            key_columns.extend(primary_key.iter().filter(|index| **index < columns.len()));
        }
        let key_fields = key_columns.iter().map(|index| &columns[*index]);
        let key_fields = key_fields.map(|column| field(column, column.schema.clone()));
        let key = Arc::new(Schema::structure(key_fields).named(named("Key")));

        let included = qualified.iter().map(|name| settings.columns.accepts(name));
        let included: Vec<_> = included.collect();
        let (mut fields, mut masks, mut defaulted) = (Vec::<Field>::new(), Vec::new(), Vec::new());
        for index in (0..columns.len()).filter(|index| included[*index]) {
            let mut schema = if key_columns.contains(&index) {
                columns[index].schema.clone()
            } else {
                columns[index].value_schema(settings)
            };
            let mut matching = settings.masks.iter();
            if let Some((_, mask)) = matching.find(|(names, _)| names.matches(&qualified[index]))
                && mask.annotate(&mut schema)
            {
                masks.push((fields.len(), mask.clone()));
            }
            if schema.optional && schema.default.is_some() {
                defaulted.push(fields.len());
            }
            let field = field(&columns[index], schema);
            if fields.iter().any(|other| other.name == field.name) {
                return Err(ConnectError::fatal(format!(
                    "two columns of table {name} have the field name {}; exclude one with column.exclude.list, \
                     or set field.name.adjustment.mode=none",
                    field.name
                )));
            }
            fields.push(field);
        }
        let value = Arc::new(Schema::structure(fields).named(named("Value")).optional());
        Ok(Self {
            envelope: Arc::new(envelope(&value, source).named(named("Envelope"))),
            key: (!key_columns.is_empty()).then_some((key, key_columns)),
            name,
            topic: topic.into(),
            value,
            included,
            masks,
            defaulted,
            has_custom_key,
            primary_key: primary_key.to_vec(),
            has_signals: settings.is_signal_table(namespace, table),
        })
    }

    /// `NAMESPACE.TABLE`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The topic of the table's events.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The indexes of the columns in the record's key.
    pub fn key_columns(&self) -> &[usize] {
        self.key.as_ref().map_or(&[], |(_, columns)| columns)
    }

    /// Whether `message.key.columns` chose the key.
    pub fn has_custom_key(&self) -> bool {
        self.has_custom_key
    }

    /// Whether events or signals need this column. A source may pass null for any other column.
    pub fn uses(&self, column: usize) -> bool {
        self.has_signals
            || self.included.get(column) == Some(&true)
            || self.key_columns().contains(&column)
    }

    /// What identifies a row: its primary key if events have all of that, or else all its values.
    pub(crate) fn identity(&self, row: &[Value]) -> Vec<String> {
        let key = &self.primary_key;
        let has_key = !key.is_empty() && key.iter().all(|column| self.uses(*column));
        let columns = (0..row.len())
            .filter(|column| if has_key { key.contains(column) } else { self.uses(*column) });
        columns.map(|column| row[column].to_string()).collect()
    }

    /// Splits a row into the record's key and the value of `before` or `after`.
    pub(crate) fn split(&self, mut row: Vec<Value>) -> Result<(Data, Struct)> {
        if row.len() != self.included.len() {
            return Err(ConnectError::fatal(format!(
                "a row of table {} has {} values, but the table has {} columns",
                self.name,
                row.len(),
                self.included.len()
            )));
        }
        let key = match &self.key {
            Some((schema, columns)) => {
                let values = columns.iter().map(|index| row[*index].clone());
                structure(schema, values.collect())?.into()
            }
            None => Data::NULL,
        };
        if row.len() != self.value.fields().len() {
            let mut included = self.included.iter();
            row.retain(|_| included.next() == Some(&true));
        }
        for (index, mask) in &self.masks {
            mask.apply(&mut row[*index]);
        }
        Ok((key, structure(&self.value, row)?))
    }

    /// The fields of `value` that are null and have a default.
    pub(crate) fn defaulted_nulls<'a>(
        &'a self,
        value: &'a Struct,
    ) -> impl Iterator<Item = &'a str> {
        let nulls = self.defaulted.iter();
        let nulls = nulls.filter(|index| value.values()[**index].is_null());
        nulls.map(|index| &*self.value.fields()[*index].name)
    }
}

pub(crate) fn structure(schema: &Arc<Schema>, values: Vec<Value>) -> Result<Struct> {
    Struct::new(Arc::clone(schema), values).map_err(ConnectError::fatal)
}

fn envelope(value: &Arc<Schema>, source: &Arc<Schema>) -> Schema {
    let time = |name| Field::new(name, Schema::int64().optional());
    let fields = [
        Field::new("before", Arc::clone(value)),
        Field::new("after", Arc::clone(value)),
        Field::new("source", Arc::clone(source)),
        Field::new("transaction", logical::transaction_block()),
        Field::new("op", Schema::string()),
        time("ts_ms"),
        time("ts_us"),
        time("ts_ns"),
    ];
    Schema::structure(fields).version(2)
}
