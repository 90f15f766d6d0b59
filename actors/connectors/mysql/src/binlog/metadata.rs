//! The optional metadata at the end of a table map event.
//!
//! `binlog_row_metadata=MINIMAL` gives signs and character sets. `FULL` adds names, labels and the primary key. Each
//! field has values only for the columns of the types that it concerns.

use odeon_connect::Result;

use super::table_map::Storage;
use crate::charset::{Charset, Charsets};
use crate::reader::{Reader, bit, lossy, malformed};
use crate::table::Table;

const SIGNEDNESS: u8 = 1;
const DEFAULT_CHARSET: u8 = 2;
const COLUMN_CHARSET: u8 = 3;
const COLUMN_NAME: u8 = 4;
const SET_LABELS: u8 = 5;
const ENUM_LABELS: u8 = 6;
const GEOMETRY_TYPE: u8 = 7;
const PRIMARY_KEY: u8 = 8;
const PRIMARY_KEY_WITH_PREFIX: u8 = 9;
const ENUM_AND_SET_DEFAULT_CHARSET: u8 = 10;
const ENUM_AND_SET_COLUMN_CHARSET: u8 = 11;
/// The value of [`GEOMETRY_TYPE`] for a `POINT`.
const POINT: u64 = 1;

/// What the event says about one column.
#[derive(Debug, Clone, Default)]
pub(super) struct ColumnMetadata {
    pub(super) is_unsigned: Option<bool>,
    pub(super) charset: Option<String>,
    name: Option<String>,
    /// In the column's character set.
    labels: Vec<Vec<u8>>,
    is_point: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Metadata {
    pub(super) columns: Vec<ColumnMetadata>,
    key: Vec<usize>,
}

impl Metadata {
    pub(super) fn parse(
        mut reader: Reader<'_>,
        storage: &[Storage],
        charsets: &Charsets,
        is_mariadb: bool,
    ) -> Result<Self> {
        let (mut columns, mut key) = (vec![ColumnMetadata::default(); storage.len()], Vec::new());
        while !reader.is_empty() {
            let (field, mut value) = (reader.byte()?, Reader::new(reader.packed_bytes()?));
            while matches!(field, PRIMARY_KEY | PRIMARY_KEY_WITH_PREFIX) && !value.is_empty() {
                key.push(value.packed()? as usize);
                if field == PRIMARY_KEY_WITH_PREFIX {
                    let _prefix_length = value.packed()?;
                }
            }
            let concerned = columns
                .iter_mut()
                .zip(storage)
                .filter(|(_, one)| concerns(field, **one, is_mariadb));
            read_field(field, value, concerned.map(|(column, _)| column).collect(), charsets)?;
        }
        Ok(Self { columns, key })
    }

    /// The table, if the event has the names. It has no defaults, and its columns do not allow NULL.
    pub(super) fn table(&self, storage: &[Storage], charsets: &Charsets) -> Option<Table> {
        let mut table = Table::default();
        for (metadata, storage) in self.columns.iter().zip(storage) {
            let (mut column, charset) = (storage.column(), metadata.charset.as_deref());
            column.name = metadata.name.clone()?;
            column.unsigned = metadata.is_unsigned == Some(true) && *storage != Storage::Year;
            if metadata.is_point {
                "POINT".clone_into(&mut column.type_name);
            }
            column.set_charset(charset);
            // The length is in bytes, not in characters.
            column.length = column.length.filter(|_| column.charset.is_none());
            let charset = charset.and_then(|name| charsets.named(name)).unwrap_or(Charset::Utf8);
            column.labels =
                metadata.labels.iter().map(|label| charset.decode(label).into_owned()).collect();
            table.columns.push(column);
        }
        let key = self.key.iter().filter_map(|at| table.columns.get(*at));
        table.primary_key = key.map(|column| column.name.clone()).collect();
        Some(table)
    }
}

/// Whether a field has a value for a column.
fn concerns(field: u8, storage: Storage, is_mariadb: bool) -> bool {
    use Storage as S;
    match (field, storage) {
        (DEFAULT_CHARSET | COLUMN_CHARSET, S::Geometry(_)) => is_mariadb,
        (SIGNEDNESS, S::Integer(_) | S::Float | S::Double | S::Decimal { .. } | S::Year)
        | (
            DEFAULT_CHARSET | COLUMN_CHARSET,
            S::Fixed(_) | S::Variable(_) | S::Blob(_) | S::Vector(_),
        )
        | (ENUM_AND_SET_DEFAULT_CHARSET | ENUM_AND_SET_COLUMN_CHARSET, S::Enum(_) | S::Set(_))
        | (SET_LABELS, S::Set(_))
        | (ENUM_LABELS, S::Enum(_))
        | (GEOMETRY_TYPE, S::Geometry(_))
        | (COLUMN_NAME, _) => true,
        _ => false,
    }
}

/// Reads a field into the columns that it concerns.
fn read_field(
    field: u8,
    mut value: Reader<'_>,
    mut columns: Vec<&mut ColumnMetadata>,
    charsets: &Charsets,
) -> Result<()> {
    let charset = |id: u64| charsets.of_collation(id as u16).map(str::to_owned);
    if matches!(field, DEFAULT_CHARSET | ENUM_AND_SET_DEFAULT_CHARSET) {
        // The most common character set comes first, and then the exceptions.
        let common = value.packed()?;
        columns.iter_mut().for_each(|column| column.charset = charset(common));
        while !value.is_empty() {
            let column = columns.get_mut(value.packed()? as usize);
            column.ok_or_else(|| malformed("a column's number is invalid"))?.charset =
                charset(value.packed()?);
        }
        return Ok(());
    }
    for (index, column) in columns.into_iter().enumerate() {
        match field {
            // This bitmap begins with the highest bit.
            SIGNEDNESS => column.is_unsigned = Some(bit(value.rest(), index ^ 7)),
            COLUMN_CHARSET | ENUM_AND_SET_COLUMN_CHARSET => {
                column.charset = charset(value.packed()?)
            }
            COLUMN_NAME => column.name = Some(lossy(value.packed_bytes()?)),
            GEOMETRY_TYPE => column.is_point = value.packed()? == POINT,
            SET_LABELS | ENUM_LABELS => {
                for _ in 0..value.packed()? {
                    column.labels.push(value.packed_bytes()?.to_vec());
                }
            }
            _ => {}
        }
    }
    Ok(())
}
