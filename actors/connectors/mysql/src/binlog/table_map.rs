//! The table map event: how the columns of the following rows are stored.

use odeon_connect::Result;

use super::metadata::{ColumnMetadata, Metadata};
use crate::charset::{Charsets, same_encoding};
use crate::reader::{Reader, bit, lossy, malformed};
use crate::table::{Column, Kind, Table, TableName};

/// How a column's values are stored in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    /// With the width in bytes.
    Integer(u8),
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// With the number of bits.
    Bit(u16),
    Date,
    Year,
    /// With the digits of the fraction, or `None` for the format before MySQL 5.6.
    Time(Option<u8>),
    DateTime(Option<u8>),
    Timestamp(Option<u8>),
    /// With the width in bytes.
    Enum(u8),
    Set(u8),
    /// `CHAR` or `BINARY`, with the largest length in bytes.
    Fixed(u16),
    Variable(u16),
    /// With the width of the length.
    Blob(u8),
    Json(u8),
    Geometry(u8),
    Vector(u8),
}

#[derive(Debug, Clone)]
pub(crate) struct TableMap {
    pub(crate) storage: Vec<Storage>,
    nullable: Vec<bool>,
    metadata: Metadata,
    is_mariadb: bool,
    /// The columns and the primary key, after [`Self::describe`] and with `binlog_row_metadata=FULL`.
    pub(crate) described: Option<Table>,
}

/// The table's name, and the rest of the event.
pub(crate) fn name(body: &[u8]) -> Result<(TableName, Reader<'_>)> {
    let mut reader = Reader::new(body);
    reader.take(8)?;
    let mut part =
        || Ok::<_, odeon_connect::ConnectError>((lossy(reader.counted(1)?), reader.take(1)?).0);
    Ok((TableName::new(part()?, part()?), reader))
}

impl TableMap {
    /// Reads what follows the table's name.
    pub(crate) fn parse(
        mut reader: Reader<'_>,
        charsets: &Charsets,
        is_mariadb: bool,
    ) -> Result<Self> {
        const MAX_COLUMNS: usize = 4096 + 128;
        let codes = reader.packed_bytes()?;
        if codes.is_empty() || codes.len() > MAX_COLUMNS {
            return Err(malformed("a table has no columns or too many"));
        }
        let mut metadata = Reader::new(reader.packed_bytes()?);
        let storage = codes.iter().map(|code| storage(*code, &mut metadata));
        let storage: Vec<_> = storage.collect::<Result<_>>()?;
        let nullable = reader.take(codes.len().div_ceil(8))?;
        let nullable = (0..codes.len()).map(|index| bit(nullable, index)).collect();
        let metadata = Metadata::parse(reader, &storage, charsets, is_mariadb)?;
        Ok(Self { storage, nullable, metadata, is_mariadb, described: None })
    }

    /// The character sets that [`Self::describe`] needs.
    pub(crate) fn charsets(&self) -> Vec<&str> {
        self.metadata.columns.iter().filter_map(|column| column.charset.as_deref()).collect()
    }

    pub(crate) fn describe(&mut self, charsets: &Charsets) {
        self.described =
            self.metadata.table(&self.storage, charsets).map(|table| self.correct(table));
    }

    /// Whether [`Self::matches`] checks signs and character sets.
    pub(crate) fn has_metadata(&self) -> bool {
        self.metadata
            .columns
            .iter()
            .any(|column| column.is_unsigned.is_some() || column.charset.is_some())
    }

    /// Whether `table` agrees with all that the event says about the columns.
    pub(crate) fn matches(&self, table: &Table) -> bool {
        let Some(hidden) = self.storage.get(table.columns.len()..) else {
            return false;
        };
        hidden.len() <= if self.is_mariadb { table.max_hash_columns() } else { 0 }
            && hidden.iter().all(|storage| *storage == Storage::Integer(8))
            && table.columns.iter().enumerate().all(|(at, column)| self.has_column(at, column))
    }

    /// Whether `table` has the key that the event names, if it names one.
    pub(crate) fn has_key_of(&self, table: &Table) -> bool {
        let key = self.described.as_ref().map(Table::key).unwrap_or_default();
        key.is_empty() || key == self.correct(table.clone()).key()
    }

    fn has_column(&self, at: usize, column: &Column) -> bool {
        let ColumnMetadata { is_unsigned, charset, .. } = &self.metadata.columns[at];
        // Whether a `YEAR` has a bit among the signs depends on the server's version.
        let has_sign = is_unsigned.is_none_or(|is_unsigned| is_unsigned == column.unsigned)
            || self.storage[..=at].contains(&Storage::Year);
        let known = column.charset.as_deref().unwrap_or("binary");
        let has_charset = charset.as_deref().is_none_or(|logged| same_encoding(logged, known));
        let is_described = |described: &Column| {
            let has_label = |at: usize| {
                described.labels[at] == column.labels[at] || column.unknown_labels.contains(&at)
            };
            described.name == column.name
                && described.labels.len() == column.labels.len()
                && (0..column.labels.len()).all(has_label)
        };
        self.storage[at].holds(column)
            && has_sign
            && (has_charset || column.kind().is_none())
            && self.described.as_ref().is_none_or(|table| is_described(&table.columns[at]))
    }

    /// `table`, which matches, with the labels and the nullability of this map. Whether a `TIMESTAMP` allows NULL
    /// depends on a session's settings.
    pub(crate) fn correct(&self, mut table: Table) -> Table {
        for (column, nullable) in table.columns.iter_mut().zip(&self.nullable) {
            column.nullable = *nullable;
        }
        if let Some(described) = &self.described {
            table.learn_from(described);
        }
        table
    }

    /// The described table, with the defaults and spellings that `known` has for the same columns.
    pub(crate) fn described_like(&self, known: Option<&Table>) -> Option<Table> {
        let mut table = self.described.clone()?;
        while (table.columns.last()).is_some_and(|last| last.name.starts_with("DB_ROW_HASH_")) {
            table.columns.pop();
            table.hash_columns += 1;
        }
        let Some(known) = known else {
            return Some(table);
        };
        for (at, column) in table.columns.iter_mut().enumerate() {
            if let Some(same) = known.column(&column.name).filter(|same| self.has_column(at, same))
            {
                column.clone_from(same);
            }
        }
        table.charset.clone_from(&known.charset);
        Some(table)
    }
}

// The server's `MYSQL_TYPE_*` codes.
const TINY: u8 = 1;
const SHORT: u8 = 2;
const LONG: u8 = 3;
const FLOAT: u8 = 4;
const DOUBLE: u8 = 5;
const TIMESTAMP: u8 = 7;
const LONGLONG: u8 = 8;
const INT24: u8 = 9;
const DATE: u8 = 10;
const TIME: u8 = 11;
const DATETIME: u8 = 12;
const YEAR: u8 = 13;
const NEWDATE: u8 = 14;
const VARCHAR: u8 = 15;
const BIT: u8 = 16;
const TIMESTAMP2: u8 = 17;
const DATETIME2: u8 = 18;
const TIME2: u8 = 19;
const BLOB_COMPRESSED: u8 = 140;
const VARCHAR_COMPRESSED: u8 = 141;
const VECTOR: u8 = 242;
const JSON: u8 = 245;
const NEWDECIMAL: u8 = 246;
const ENUM: u8 = 247;
const SET: u8 = 248;
const BLOB: u8 = 252;
const VAR_STRING: u8 = 253;
const STRING: u8 = 254;
const GEOMETRY: u8 = 255;

fn storage(code: u8, metadata: &mut Reader<'_>) -> Result<Storage> {
    let mut up_to = |largest: u8| match metadata.byte()? {
        value if value <= largest => Ok(value),
        _ => Err(malformed("a column's metadata is invalid")),
    };
    Ok(match code {
        TINY => Storage::Integer(1),
        SHORT => Storage::Integer(2),
        INT24 => Storage::Integer(3),
        LONG => Storage::Integer(4),
        LONGLONG => Storage::Integer(8),
        FLOAT => up_to(8).map(|_| Storage::Float)?,
        DOUBLE => up_to(8).map(|_| Storage::Double)?,
        NEWDECIMAL => {
            let precision = up_to(65)?;
            Storage::Decimal { precision, scale: up_to(precision)? }
        }
        BIT => Storage::Bit((u16::from(up_to(7)?) + 8 * u16::from(up_to(8)?)).min(64)),
        DATE | NEWDATE => Storage::Date,
        YEAR => Storage::Year,
        TIMESTAMP => Storage::Timestamp(None),
        TIME => Storage::Time(None),
        DATETIME => Storage::DateTime(None),
        TIMESTAMP2 => Storage::Timestamp(Some(up_to(6)?)),
        DATETIME2 => Storage::DateTime(Some(up_to(6)?)),
        TIME2 => Storage::Time(Some(up_to(6)?)),
        VECTOR => Storage::Vector(up_to(4)?),
        JSON => Storage::Json(up_to(4)?),
        BLOB => Storage::Blob(up_to(4)?),
        GEOMETRY => Storage::Geometry(up_to(4)?),
        VARCHAR | VAR_STRING => Storage::Variable(metadata.little(2)? as u16),
        STRING => match up_to(255)? {
            ENUM => Storage::Enum(up_to(2)?),
            SET => Storage::Set(up_to(8)?),
            // Two inverted bits of the type extend the length.
            real => Storage::Fixed(u16::from(!real & 0x30) << 4 | u16::from(up_to(255)?)),
        },
        other => {
            let name = if matches!(other, BLOB_COMPRESSED | VARCHAR_COMPRESSED) {
                " (COMPRESSED)"
            } else {
                ""
            };
            let message = format!("the column type {other}{name} is not supported");
            return Err(odeon_connect::ConnectError::fatal(message));
        }
    })
}

impl Storage {
    fn holds(self, column: &Column) -> bool {
        let Some(kind) = column.kind() else {
            // Such a column can be read past, and is rejected if it is captured.
            return true;
        };
        let length = column.length.unwrap_or(0);
        let is_stored = match (self, kind) {
            (Self::Integer(width), Kind::Integer(expected)) => width == expected,
            (Self::Decimal { precision, scale }, Kind::Decimal) => {
                length == u32::from(precision) && column.scale == Some(scale.into())
            }
            (Self::Time(digits), Kind::Time)
            | (Self::DateTime(digits), Kind::DateTime)
            | (Self::Timestamp(digits), Kind::Timestamp) => {
                length == u32::from(digits.unwrap_or(0))
            }
            (Self::Bit(size), Kind::Bit) | (Self::Fixed(size), Kind::Binary) => {
                length == u32::from(size)
            }
            (Self::Integer(1), Kind::Boolean)
            | (Self::Float, Kind::Float)
            | (Self::Double, Kind::Double)
            | (Self::Date, Kind::Date)
            | (Self::Year, Kind::Year)
            | (Self::Enum(_), Kind::Enum)
            | (Self::Set(_), Kind::Set)
            | (Self::Fixed(_), Kind::Char | Kind::Uuid | Kind::Inet4 | Kind::Inet6)
            | (Self::Variable(_), Kind::VarChar | Kind::VarBinary | Kind::Vector)
            | (Self::Blob(_), Kind::Text | Kind::Blob)
            | (Self::Json(_), Kind::Json)
            | (Self::Geometry(_), Kind::Point | Kind::Geometry)
            | (Self::Vector(_), Kind::Vector) => true,
            _ => false,
        };
        is_stored && kind.has_charset() == column.charset.is_some()
    }

    pub(super) fn column(self) -> Column {
        let (type_name, length, scale) = match self {
            Self::Integer(1) => ("TINYINT", None, None),
            Self::Integer(2) => ("SMALLINT", None, None),
            Self::Integer(3) => ("MEDIUMINT", None, None),
            Self::Integer(4) => ("INT", None, None),
            Self::Integer(_) => ("BIGINT", None, None),
            Self::Float => ("FLOAT", None, None),
            Self::Double => ("DOUBLE", None, None),
            Self::Decimal { precision, scale } => {
                ("DECIMAL", Some(precision.into()), Some(scale.into()))
            }
            Self::Bit(bits) => ("BIT", Some(bits.into()), None),
            Self::Date => ("DATE", None, None),
            Self::Year => ("YEAR", None, None),
            Self::Time(digits) => ("TIME", digits.map(u32::from), None),
            Self::DateTime(digits) => ("DATETIME", digits.map(u32::from), None),
            Self::Timestamp(digits) => ("TIMESTAMP", digits.map(u32::from), None),
            Self::Enum(_) => ("ENUM", None, None),
            Self::Set(_) => ("SET", None, None),
            Self::Fixed(length) => ("CHAR", Some(length.into()), None),
            Self::Variable(length) => ("VARCHAR", Some(length.into()), None),
            Self::Blob(_) => ("TEXT", None, None),
            Self::Json(_) => ("JSON", None, None),
            Self::Geometry(_) => ("GEOMETRY", None, None),
            Self::Vector(_) => ("VECTOR", None, None),
        };
        Column { type_name: type_name.to_owned(), length, scale, ..Column::default() }
    }
}
