//! Table definitions. They are stored with the connector's position, so their JSON form must stay readable.

use std::collections::BTreeSet;
use std::fmt;

use odeon_connect_cdc::TableId;
use serde::{Deserialize, Serialize};

use crate::charset::max_bytes;
use crate::connection::quote;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TableName {
    pub(crate) database: String,
    pub(crate) table: String,
}

impl TableName {
    pub(crate) fn new(database: impl Into<String>, table: impl Into<String>) -> Self {
        Self { database: database.into(), table: table.into() }
    }

    pub(crate) fn id(&self) -> TableId {
        TableId::new(&self.database, &self.table)
    }

    /// The name as SQL.
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", quote(&self.database), quote(&self.table))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Table {
    pub(crate) columns: Vec<Column>,
    pub(crate) primary_key: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unique_keys: Vec<Index>,
    /// They matter only because an unnamed unique key cannot get one of their names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) other_keys: Vec<Index>,
    /// The character set of new columns.
    pub(crate) charset: Option<String>,
    /// The number of MariaDB's hash keys, for a definition whose `unique_keys` do not show them.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) hash_columns: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
    /// For each column, the length of its prefix if the key has only that.
    #[serde(default, skip_serializing_if = "has_no_prefix")]
    pub(crate) prefixes: Vec<Option<u32>>,
    /// Whether the key has `USING HASH` in MariaDB.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_hash: bool,
}

fn has_no_prefix(prefixes: &[Option<u32>]) -> bool {
    prefixes.iter().all(Option::is_none)
}

/// Whether two names of columns or indexes are the same. They ignore case.
pub(crate) fn same_name(a: &str, b: &str) -> bool {
    let lower = |name| str::chars(name).flat_map(char::to_lowercase);
    a.eq_ignore_ascii_case(b) || (!a.is_ascii() && lower(a).eq(lower(b)))
}

impl Table {
    pub(crate) fn position(&self, column: &str) -> Option<usize> {
        let mut columns = self.columns.iter();
        columns.position(|one| same_name(&one.name, column))
    }

    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        self.position(name).map(|at| &self.columns[at])
    }

    pub(crate) fn charsets(&self) -> Vec<&str> {
        self.columns.iter().filter_map(|column| column.charset.as_deref()).collect()
    }

    /// The positions of the columns of the primary key, or else of the first unique key that allows no NULL.
    pub(crate) fn key(&self) -> Vec<usize> {
        let unique = self.unique_keys.iter().map(|index| &index.columns);
        let required = |name: &String| self.position(name).filter(|at| !self.columns[*at].nullable);
        std::iter::once(&self.primary_key)
            .chain(unique)
            .filter(|names| !names.is_empty())
            .find_map(|names| names.iter().map(required).collect())
            .unwrap_or_default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// The type in upper case, without its synonyms: `INT` for `INTEGER`.
    #[serde(rename = "type")]
    pub(crate) type_name: String,
    /// The length, the precision, or the digits of a fraction of a second.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) length: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) scale: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unsigned: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) zerofill: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) charset: Option<String>,
    /// The members of an `ENUM` or a `SET`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) labels: Vec<String>,
    /// The indexes of the labels in which a question mark may stand for another character.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unknown_labels: BTreeSet<usize>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) nullable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) auto_increment: bool,
    /// Whether the column has `ON UPDATE CURRENT_TIMESTAMP`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) on_update: bool,
    /// The default, unless it is NULL or an expression.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) default: Option<Literal>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Literal {
    /// A string or a number.
    Text(String),
    /// A hexadecimal or binary literal.
    Bytes(Vec<u8>),
    /// `CURRENT_TIMESTAMP`.
    Now,
}

/// Types whose values are stored and converted in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean,
    /// An integer of this many bytes.
    Integer(u8),
    Float,
    Double,
    Decimal,
    Bit,
    Date,
    Time,
    DateTime,
    Timestamp,
    Year,
    Char,
    VarChar,
    Text,
    Binary,
    VarBinary,
    Blob,
    Enum,
    Set,
    Json,
    Point,
    Geometry,
    Vector,
    Uuid,
    Inet4,
    Inet6,
}

impl Kind {
    pub(crate) fn has_charset(self) -> bool {
        matches!(self, Self::Char | Self::VarChar | Self::Text | Self::Enum | Self::Set)
    }
}

impl Column {
    /// `None` for a type that this version does not know.
    pub(crate) fn kind(&self) -> Option<Kind> {
        Some(match self.type_name.as_str() {
            "BOOLEAN" => Kind::Boolean,
            "TINYINT" => Kind::Integer(1),
            "SMALLINT" => Kind::Integer(2),
            "MEDIUMINT" => Kind::Integer(3),
            "INT" => Kind::Integer(4),
            "BIGINT" => Kind::Integer(8),
            "FLOAT" => Kind::Float,
            "DOUBLE" => Kind::Double,
            "DECIMAL" => Kind::Decimal,
            "BIT" => Kind::Bit,
            "DATE" => Kind::Date,
            "TIME" => Kind::Time,
            "DATETIME" => Kind::DateTime,
            "TIMESTAMP" => Kind::Timestamp,
            "YEAR" => Kind::Year,
            "CHAR" => Kind::Char,
            "VARCHAR" => Kind::VarChar,
            "TINYTEXT" | "TEXT" | "MEDIUMTEXT" | "LONGTEXT" => Kind::Text,
            "BINARY" => Kind::Binary,
            "VARBINARY" => Kind::VarBinary,
            "TINYBLOB" | "BLOB" | "MEDIUMBLOB" | "LONGBLOB" => Kind::Blob,
            "ENUM" => Kind::Enum,
            "SET" => Kind::Set,
            "JSON" => Kind::Json,
            "POINT" => Kind::Point,
            "GEOMETRY" | "LINESTRING" | "POLYGON" | "MULTIPOINT" | "MULTILINESTRING"
            | "MULTIPOLYGON" | "GEOMETRYCOLLECTION" => Kind::Geometry,
            "VECTOR" => Kind::Vector,
            "UUID" => Kind::Uuid,
            "INET4" => Kind::Inet4,
            "INET6" => Kind::Inet6,
            _ => return None,
        })
    }

    /// The most bytes that this many characters take.
    pub(crate) fn bytes(&self, characters: u32) -> u64 {
        u64::from(characters) * u64::from(self.charset.as_deref().map_or(1, max_bytes))
    }

    /// Sets the character set of a column that has one. With `binary`, a text type becomes a binary type.
    pub(crate) fn set_charset(&mut self, charset: Option<&str>) {
        let Some(kind) = self.kind().filter(|kind| kind.has_charset()) else {
            self.charset = None;
            return;
        };
        if charset == Some("binary") && !matches!(kind, Kind::Enum | Kind::Set) {
            self.type_name = self.type_name.replace("CHAR", "BINARY").replace("TEXT", "BLOB");
            self.charset = None;
        } else {
            self.charset = charset.map(str::to_owned);
        }
    }
}
