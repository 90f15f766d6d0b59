//! Tables as a database's catalog describes them.

use std::collections::HashMap;
use std::fmt;

use crate::dialect::Dialect;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TableName {
    /// The schema, or MySQL's database. `None` is the connection's default.
    pub(crate) schema: Option<String>,
    pub(crate) table: String,
}

impl TableName {
    /// Splits `TABLE` or `SCHEMA.TABLE`.
    pub(crate) fn parse(text: &str, dialect: Dialect) -> Result<Self, String> {
        let (schema, table) = match text.split_once('.') {
            Some((schema, table)) => (Some(schema), table),
            None => (None, text),
        };
        if table.contains('.') {
            return Err(format!(
                "the table name {text:?} is neither TABLE nor SCHEMA.TABLE; set table.name.format, or rename the \
                 topic with RegexRouter"
            ));
        }
        let mut parts = schema.into_iter().chain([table]);
        parts.try_for_each(|part| dialect.check_name(part))?;
        Ok(Self {
            schema: schema.map(String::from),
            table: table.into(),
        })
    }

    pub(crate) fn quoted(&self, dialect: Dialect) -> String {
        let table = dialect.quote(&self.table);
        match &self.schema {
            Some(schema) => format!("{}.{table}", dialect.quote(schema)),
            None => table,
        }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schema) = &self.schema {
            write!(f, "{schema}.")?;
        }
        f.write_str(&self.table)
    }
}

/// The types of columns that need the same form of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Class {
    Boolean,
    Integer,
    /// Decimals and floating-point numbers.
    Number,
    Text,
    Bytes,
    Bits,
    Date,
    Time,
    /// A date and time without a zone.
    LocalTimestamp,
    /// `timestamptz`, or MySQL's `TIMESTAMP`. Every session reads and writes it in UTC.
    Instant,
    Interval,
    Json,
    /// PostgreSQL's `point`.
    Point,
    /// MySQL's spatial types.
    Geometry,
    Array(Box<Class>),
    /// A type that the database parses from text.
    Other,
}

impl Class {
    /// The class of a type that has the same name in both catalogs, or is in only one.
    pub(crate) fn of(type_name: &str) -> Self {
        match type_name {
            "bool" | "boolean" => Self::Boolean,
            "int2" | "int4" | "int8" | "tinyint" | "smallint" | "mediumint" | "int" | "integer"
            | "bigint" | "year" => Self::Integer,
            "numeric" | "float4" | "float8" | "decimal" | "float" | "double" => Self::Number,
            "text" | "varchar" | "bpchar" | "citext" | "char" | "tinytext" | "mediumtext"
            | "longtext" | "enum" | "set" => Self::Text,
            "bytea" | "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                Self::Bytes
            }
            "bit" | "varbit" => Self::Bits,
            "date" => Self::Date,
            "time" | "timetz" => Self::Time,
            "timestamp" | "datetime" => Self::LocalTimestamp,
            "timestamptz" => Self::Instant,
            "interval" => Self::Interval,
            "json" | "jsonb" => Self::Json,
            "point" => Self::Point,
            _ => Self::Other,
        }
    }

    /// The class of a type as DDL writes it, such as `DECIMAL(65, 2)` or `text[]`.
    pub(crate) fn of_new(sql: &str) -> Self {
        let name = sql.split(['(', ' ', '[']).next().unwrap_or(sql);
        let class = Self::of(&name.to_ascii_lowercase());
        match sql.ends_with("[]") {
            true => Self::Array(class.into()),
            false => class,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) class: Class,
    pub(crate) is_nullable: bool,
    /// The database computes it, and rejects a value.
    pub(crate) is_generated: bool,
    /// It is a serial, identity or `AUTO_INCREMENT` column.
    pub(crate) is_auto_increment: bool,
    /// Values are equal only if their text is, unlike under a case-insensitive collation.
    pub(crate) compares_exactly: bool,
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) dialect: Dialect,
    pub(crate) name: TableName,
    pub(crate) columns: Vec<Column>,
    /// The columns of each unique index. One that an upsert cannot use, such as a partial one, has none.
    pub(crate) unique_keys: Vec<Vec<String>>,
    pub(crate) has_triggers: bool,
    indexes: HashMap<String, usize>,
}

impl Table {
    pub(crate) fn new(dialect: Dialect, name: TableName, columns: Vec<Column>) -> Self {
        let mut indexes = HashMap::new();
        for (index, column) in columns.iter().enumerate() {
            indexes.insert(column.name.clone(), index);
            if dialect == Dialect::MySql {
                indexes.insert(column.name.to_lowercase(), index);
            }
        }
        Self {
            dialect,
            name,
            columns,
            unique_keys: Vec::new(),
            has_triggers: false,
            indexes,
        }
    }

    /// The index of a column. MySQL ignores the case of column names.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        let folded = || match self.dialect {
            Dialect::MySql => self.indexes.get(&name.to_lowercase()),
            Dialect::Postgres => None,
        };
        self.indexes.get(name).or_else(folded).copied()
    }

    /// Whether a unique index has exactly these columns.
    pub(crate) fn is_unique(&self, key: &[usize]) -> bool {
        let has = |name: &String| self.find(name).is_some_and(|index| key.contains(&index));
        let mut keys = self.unique_keys.iter();
        !key.is_empty() && keys.any(|names| names.len() == key.len() && names.iter().all(has))
    }

    /// Whether the changes of different keys cannot affect each other, and nothing observes a row's earlier versions.
    pub(crate) fn allows_reordering(&self, key: &[usize]) -> bool {
        let is_exact = |index: &usize| self.columns[*index].compares_exactly;
        !self.has_triggers
            && self.unique_keys.len() == 1
            && key.iter().all(is_exact)
            && self.is_unique(key)
    }
}
