//! The table map event: how the columns of the following rows are stored.

use odeon_connect::Result;

use crate::charset::{Charset, Collations};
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
    /// The columns and the primary key, with `binlog_row_metadata=FULL`. They have no defaults.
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
        collations: &Collations,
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
        let mut map = Self {
            storage,
            nullable,
            described: None,
        };
        map.described = map.describe(reader, collations, is_mariadb)?;
        Ok(map)
    }

    /// Whether `table` describes these columns.
    pub(crate) fn matches(&self, table: &Table) -> bool {
        let (known, hidden) = self
            .storage
            .split_at(table.columns.len().min(self.storage.len()));
        let described = self.described.iter().flat_map(|table| &table.columns);
        known.len() == table.columns.len()
            && hidden.len() == table.hash_columns
            && known
                .iter()
                .zip(&table.columns)
                .all(|(storage, column)| storage.holds(column))
            && described.zip(&table.columns).all(|(a, b)| agree(a, b))
    }

    /// `table`, which matches, with the nullability of this map. Whether a `TIMESTAMP` allows NULL depends on a
    /// session's settings.
    pub(crate) fn correct(&self, mut table: Table) -> Table {
        for (column, nullable) in table.columns.iter_mut().zip(&self.nullable) {
            column.nullable = *nullable;
        }
        table
    }

    /// The described table, with the defaults, keys and spellings that `known` has for the same columns.
    pub(crate) fn described_like(&self, known: Option<&Table>) -> Option<Table> {
        let mut table = self.described.clone()?;
        while (table.columns.last()).is_some_and(|last| last.name.starts_with("DB_ROW_HASH_")) {
            table.columns.pop();
            table.hash_columns += 1;
        }
        let Some(known) = known else {
            return Some(table);
        };
        for (column, storage) in table.columns.iter_mut().zip(&self.storage) {
            let same = known.position(&column.name).map(|at| &known.columns[at]);
            if let Some(same) = same.filter(|same| storage.holds(same) && agree(column, same)) {
                column.clone_from(same);
            }
        }
        table.charset.clone_from(&known.charset);
        Some(table)
    }

    fn describe(
        &self,
        mut reader: Reader<'_>,
        collations: &Collations,
        is_mariadb: bool,
    ) -> Result<Option<Table>> {
        use Storage as S;
        let mut table = Table {
            columns: self
                .storage
                .iter()
                .map(|storage| storage.column())
                .collect(),
            ..Table::default()
        };
        let select = |wanted: &dyn Fn(Storage) -> bool| -> Vec<usize> {
            (0..self.storage.len())
                .filter(|at| wanted(self.storage[*at]))
                .collect()
        };
        let numbers = select(&|one| {
            matches!(
                one,
                S::Integer(_) | S::Float | S::Double | S::Decimal { .. } | S::Year
            )
        });
        let strings = select(&|one| match one {
            S::Geometry(_) => is_mariadb,
            one => matches!(
                one,
                S::Fixed(_) | S::Variable(_) | S::Blob(_) | S::Vector(_)
            ),
        });
        let choices = select(&|one| matches!(one, S::Enum(_) | S::Set(_)));
        let (mut charsets, mut labels) = (vec![None; self.storage.len()], Vec::new());
        let (mut key, mut has_names) = (Vec::new(), false);
        while !reader.is_empty() {
            let (field, bytes) = (reader.byte()?, reader.packed_bytes()?);
            let mut value = Reader::new(bytes);
            let charset =
                |value: &mut Reader<'_>| value.packed().map(|id| collations.charset(id as u16));
            let with_charset = if field < 10 { &strings } else { &choices };
            match field {
                1 => {
                    for (index, at) in numbers.iter().enumerate() {
                        // This bitmap begins with the highest bit.
                        table.columns[*at].unsigned =
                            bit(bytes, index ^ 7) && self.storage[*at] != S::Year;
                    }
                }
                // The most common character set, and the exceptions.
                2 | 10 => {
                    let common = charset(&mut value)?;
                    with_charset.iter().for_each(|at| charsets[*at] = common);
                    while !value.is_empty() {
                        let at = with_charset.get(value.packed()? as usize);
                        charsets[*at.ok_or_else(|| malformed("a column's number is invalid"))?] =
                            charset(&mut value)?;
                    }
                }
                3 | 11 => {
                    for at in with_charset {
                        charsets[*at] = charset(&mut value)?;
                    }
                }
                4 => {
                    has_names = true;
                    for column in &mut table.columns {
                        column.name = lossy(value.packed_bytes()?);
                    }
                }
                5 | 6 => {
                    for at in choices
                        .iter()
                        .filter(|at| matches!(self.storage[**at], S::Set(_)) == (field == 5))
                    {
                        for _ in 0..value.packed()? {
                            labels.push((*at, value.packed_bytes()?));
                        }
                    }
                }
                7 => {
                    for at in select(&|one| matches!(one, S::Geometry(_))) {
                        if value.packed()? == 1 {
                            "POINT".clone_into(&mut table.columns[at].type_name);
                        }
                    }
                }
                8 | 9 => {
                    while !value.is_empty() {
                        key.push(value.packed()? as usize);
                        if field == 9 {
                            let _prefix_length = value.packed()?;
                        }
                    }
                }
                _ => {}
            }
        }
        for (column, charset) in table.columns.iter_mut().zip(&charsets) {
            column.set_charset(*charset);
            // The length is in bytes, which says little about a text's characters.
            column.length = column.length.filter(|_| column.charset.is_none());
        }
        for (at, label) in labels {
            let charset = charsets[at]
                .and_then(Charset::named)
                .unwrap_or(Charset::Utf8);
            table.columns[at]
                .labels
                .push(charset.decode(label).into_owned());
        }
        let key = key.iter().filter_map(|at| table.columns.get(*at));
        table.primary_key = key.map(|column| column.name.clone()).collect();
        Ok(has_names.then(|| self.correct(table)))
    }
}

/// Whether a column from the binlog's metadata is the `known` one, in all that decoding depends on.
fn agree(described: &Column, known: &Column) -> bool {
    let decoder = |column: &Column| column.charset.as_deref().map(Charset::named);
    described.name == known.name
        && described.unsigned == known.unsigned
        && described.labels == known.labels
        && decoder(described) == decoder(known)
}

fn storage(code: u8, metadata: &mut Reader<'_>) -> Result<Storage> {
    let mut up_to = |largest: u8| match metadata.byte()? {
        value if value <= largest => Ok(value),
        _ => Err(malformed("a column's metadata is invalid")),
    };
    Ok(match code {
        1 => Storage::Integer(1),
        2 => Storage::Integer(2),
        9 => Storage::Integer(3),
        3 => Storage::Integer(4),
        8 => Storage::Integer(8),
        4 => up_to(8).map(|_| Storage::Float)?,
        5 => up_to(8).map(|_| Storage::Double)?,
        246 => {
            let precision = up_to(65)?;
            Storage::Decimal {
                precision,
                scale: up_to(precision)?,
            }
        }
        16 => Storage::Bit((u16::from(up_to(7)?) + 8 * u16::from(up_to(8)?)).min(64)),
        10 | 14 => Storage::Date,
        13 => Storage::Year,
        7 => Storage::Timestamp(None),
        11 => Storage::Time(None),
        12 => Storage::DateTime(None),
        17 => Storage::Timestamp(Some(up_to(6)?)),
        18 => Storage::DateTime(Some(up_to(6)?)),
        19 => Storage::Time(Some(up_to(6)?)),
        242 => Storage::Vector(up_to(4)?),
        245 => Storage::Json(up_to(4)?),
        252 => Storage::Blob(up_to(4)?),
        255 => Storage::Geometry(up_to(4)?),
        15 | 253 => Storage::Variable(metadata.little(2)? as u16),
        254 => match up_to(255)? {
            247 => Storage::Enum(up_to(2)?),
            248 => Storage::Set(up_to(8)?),
            // Two inverted bits of the type extend the length.
            real => Storage::Fixed(u16::from(!real & 0x30) << 4 | u16::from(up_to(255)?)),
        },
        other => {
            let name = if matches!(other, 140 | 141) {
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

    fn column(self) -> Column {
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
        Column {
            type_name: type_name.to_owned(),
            length,
            scale,
            ..Column::default()
        }
    }
}
