//! Tables as a database's catalog describes them.

use std::collections::HashMap;
use std::fmt;

use crate::dialect::Dialect;
use crate::limit::Limit;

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
        Ok(Self { schema: schema.map(String::from), table: table.into() })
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
    /// PostgreSQL's `timetz`.
    ZonedTime,
    /// A date and time without a zone.
    LocalTimestamp,
    /// `timestamptz`, or MySQL's `TIMESTAMP` in a connector of Odeon 0.1.0. Its text is in UTC.
    Instant,
    /// MySQL's `TIMESTAMP`, whose text is in the session's time zone.
    SessionTimestamp,
    Interval,
    Json,
    /// PostgreSQL's `point`.
    Point,
    /// MySQL's spatial types.
    Geometry,
    /// PostGIS's `geometry` and `geography`.
    PostGis,
    Hstore,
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
            "numeric" | "float4" | "float8" | "real" | "decimal" | "float" | "double" => {
                Self::Number
            }
            "text" | "varchar" | "bpchar" | "citext" | "char" | "tinytext" | "mediumtext"
            | "longtext" | "enum" | "set" => Self::Text,
            "bytea" | "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                Self::Bytes
            }
            "bit" | "varbit" => Self::Bits,
            "date" => Self::Date,
            "time" => Self::Time,
            "timetz" => Self::ZonedTime,
            "timestamp" | "datetime" => Self::LocalTimestamp,
            "timestamptz" => Self::Instant,
            "interval" => Self::Interval,
            "json" | "jsonb" => Self::Json,
            "point" => Self::Point,
            "geometry" | "geography" => Self::PostGis,
            "hstore" => Self::Hstore,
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

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) class: Class,
    /// The type as the catalog prints it.
    pub(crate) sql_type: String,
    /// That of the items, if it is an array.
    pub(crate) limit: Limit,
    /// Its type is a domain, whose constraints another type would lack.
    pub(crate) is_domain: bool,
    /// Its quoted collation in PostgreSQL, or nothing for the default one.
    pub(crate) collation: String,
    pub(crate) comment: String,
    pub(crate) is_nullable: bool,
    pub(crate) has_default: bool,
    /// The database computes it, and rejects a value.
    pub(crate) is_generated: bool,
    /// It is `GENERATED ALWAYS AS IDENTITY`: an insert can give it a value, but an update cannot.
    pub(crate) is_insert_only: bool,
    /// It is a serial, identity or `AUTO_INCREMENT` column.
    pub(crate) is_auto_increment: bool,
    /// Equal values differ at most in ASCII case, spaces, hyphens and braces, as the spellings of a UUID do.
    pub(crate) has_simple_equality: bool,
    /// It has the type that Odeon 0.1.0 gave a text key in MySQL, in which `"a"` equals `"a "`.
    pub(crate) is_padded_key: bool,
}

/// How far the changes of a table can be combined without changing their result. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Batching {
    /// Each change needs its own statement.
    SingleRows,
    /// Consecutive inserts or upserts can share a statement.
    Writes,
    /// Consecutive deletes can share a statement.
    Deletes,
    /// Rows affect each other only through one unique index.
    Independent,
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) dialect: Dialect,
    pub(crate) name: TableName,
    pub(crate) columns: Vec<Column>,
    /// The columns of each unique index. One that an upsert cannot use, such as a partial one, has none.
    pub(crate) unique_keys: Vec<Vec<String>>,
    /// Whether a unique index covers only the first characters of a column.
    pub(crate) has_prefix_key: bool,
    pub(crate) is_view: bool,
    /// Whether a rollback undoes changes, which it does not in `MyISAM`.
    pub(crate) is_transactional: bool,
    by_name: HashMap<String, usize>,
    by_lower_case: HashMap<String, Vec<usize>>,
}

impl Table {
    pub(crate) fn new(dialect: Dialect, name: TableName, columns: Vec<Column>) -> Self {
        let (mut by_name, mut by_lower_case) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
        for (index, column) in columns.iter().enumerate() {
            by_name.insert(column.name.clone(), index);
            by_lower_case.entry(column.name.to_lowercase()).or_default().push(index);
        }
        Self {
            dialect,
            name,
            columns,
            unique_keys: Vec::new(),
            has_prefix_key: false,
            is_view: false,
            is_transactional: true,
            by_name,
            by_lower_case,
        }
    }

    /// The index of the column with this name, or else the indexes of those whose names differ from it only in case.
    pub(crate) fn candidates(&self, name: &str) -> &[usize] {
        match self.by_name.get(name) {
            Some(index) => std::slice::from_ref(index),
            None => self.by_lower_case.get(&name.to_lowercase()).map_or(&[], Vec::as_slice),
        }
    }

    /// The index of the only column that a name can refer to.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        match self.candidates(name) {
            [index] => Some(*index),
            _ => None,
        }
    }

    /// Whether a unique index has the column.
    pub(crate) fn is_key(&self, column: &Column) -> bool {
        self.unique_keys.iter().flatten().any(|name| *name == column.name)
    }

    fn unique_keys_with(&self, key: &[usize]) -> impl Iterator<Item = &Vec<String>> {
        self.unique_keys.iter().filter(move |names| {
            !key.is_empty() && key.iter().all(|index| names.contains(&self.columns[*index].name))
        })
    }

    /// Whether a unique index has exactly these columns.
    pub(crate) fn is_unique(&self, key: &[usize]) -> bool {
        self.unique_keys_with(key).any(|names| names.len() == key.len())
    }

    /// Whether rows can be upserted by this key. A view has no indexes, and those of a partitioned table must also
    /// have the partitioning columns.
    pub(crate) fn allows_upsert(&self, key: &[usize]) -> bool {
        self.is_view || self.unique_keys_with(key).next().is_some()
    }

    /// Whether the order of the changes of different keys is irrelevant, given [`Batching::Independent`].
    pub(crate) fn allows_reordering(&self, key: &[usize]) -> bool {
        let allows = |(index, column): (usize, &Column)| match key.contains(&index) {
            true => column.has_simple_equality,
            false => !column.is_auto_increment,
        };
        self.is_unique(key) && self.columns.iter().enumerate().all(allows)
    }
}
