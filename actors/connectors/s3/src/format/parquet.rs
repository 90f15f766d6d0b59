//! Parquet objects.
//!
//! A record is split into its columns when it arrives, so that one which does not fit is rejected alone. In the spool a
//! record has, for each column, a 32-bit length and that many bytes of entries. An entry is a repetition level, a
//! definition level and, if that is the column's highest, a value. Numbers are little-endian, and bytes follow their
//! 32-bit length.

mod columns;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use odeon_connect::{Data, Schema};
use parquet::basic::Compression;
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::DataType;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;

use crate::config::ParquetCodec;
use columns::Layout;

/// A row group ends at this size before compression. It is held in memory until then.
const ROW_GROUP_BYTES: usize = 32 << 20;
/// The entries that are decoded at a time, unless one record has more.
const BATCH_ENTRIES: usize = 1024;

pub(super) fn extension(codec: ParquetCodec) -> &'static str {
    match codec {
        ParquetCodec::None => ".parquet",
        ParquetCodec::Snappy => ".snappy.parquet",
        ParquetCodec::Gzip => ".gz.parquet",
        ParquetCodec::Zstd => ".zstd.parquet",
    }
}

#[derive(Default)]
pub(crate) struct RowEncoder {
    last: Option<(Arc<Schema>, Layout)>,
    columns: Vec<Vec<u8>>,
}

impl RowEncoder {
    pub(super) fn encode(&mut self, data: &Data, out: &mut Vec<u8>) -> Result<(), String> {
        let schema = data.schema.as_ref();
        let schema = schema.ok_or(
            "ParquetFormat needs a schema, as from JsonConverter with schemas.enable=true",
        )?;
        let (_, layout) = match &mut self.last {
            Some(last) if Arc::ptr_eq(&last.0, schema) => last,
            other => other.insert((Arc::clone(schema), Layout::new(schema)?)),
        };
        self.columns.resize(layout.columns(), Vec::new());
        for column in &mut self.columns {
            column.clear();
            column.shrink_to(1024);
        }
        layout.split(&data.value, &mut self.columns)?;
        self.columns.iter().for_each(|column| push_bytes(out, column));
        Ok(())
    }
}

/// Records are far smaller than 4 GiB.
fn push_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(take(input)?);
    input.split_off(..length as usize)
}

fn mismatch() -> io::Error {
    io::Error::other("a spooled record does not have the schema of its Parquet object")
}

pub(crate) struct FileWriter {
    file: SerializedFileWriter<Vec<u8>>,
    /// The entries of the open row group.
    columns: Vec<Vec<u8>>,
    bytes: usize,
}

impl FileWriter {
    pub(super) fn new(schema: Option<&Arc<Schema>>, codec: ParquetCodec) -> io::Result<Self> {
        let layout = Layout::new(schema.ok_or_else(mismatch)?).map_err(io::Error::other)?;
        let properties = WriterProperties::builder().set_compression(match codec {
            ParquetCodec::None => Compression::UNCOMPRESSED,
            ParquetCodec::Snappy => Compression::SNAPPY,
            ParquetCodec::Gzip => Compression::GZIP(Default::default()),
            ParquetCodec::Zstd => Compression::ZSTD(Default::default()),
        });
        Ok(Self {
            file: SerializedFileWriter::new(
                Vec::new(),
                layout.message(),
                Arc::new(properties.build()),
            )?,
            columns: vec![Vec::new(); layout.columns()],
            bytes: 0,
        })
    }

    pub(super) fn write(&mut self, mut record: &[u8]) -> io::Result<()> {
        self.bytes += record.len();
        for column in &mut self.columns {
            column.extend_from_slice(take_bytes(&mut record).ok_or_else(mismatch)?);
        }
        match self.bytes >= ROW_GROUP_BYTES {
            true => self.end_row_group(),
            false => Ok(()),
        }
    }

    /// The writer counts its bytes itself, so they may be taken away.
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        self.file.inner_mut()
    }

    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        if self.bytes > 0 {
            self.end_row_group()?;
        }
        Ok(self.file.into_inner()?)
    }

    fn end_row_group(&mut self) -> io::Result<()> {
        let mut group = self.file.next_row_group()?;
        for entries in self.columns.iter_mut().map(std::mem::take) {
            let mut column = group.next_column()?.ok_or_else(mismatch)?;
            match column.untyped() {
                ColumnWriter::BoolColumnWriter(to) => {
                    copy(&entries, to, |it| take(it).map(|[byte]| byte != 0))
                }
                ColumnWriter::Int32ColumnWriter(to) => {
                    copy(&entries, to, |it| take(it).map(i32::from_le_bytes))
                }
                ColumnWriter::Int64ColumnWriter(to) => {
                    copy(&entries, to, |it| take(it).map(i64::from_le_bytes))
                }
                ColumnWriter::FloatColumnWriter(to) => {
                    copy(&entries, to, |it| take(it).map(f32::from_le_bytes))
                }
                ColumnWriter::DoubleColumnWriter(to) => {
                    copy(&entries, to, |it| take(it).map(f64::from_le_bytes))
                }
                ColumnWriter::ByteArrayColumnWriter(to) => {
                    copy(&entries, to, |it| Some(take_bytes(it)?.to_vec().into()))
                }
                _ => Err(mismatch()),
            }?;
            column.close()?;
        }
        group.close()?;
        self.bytes = 0;
        Ok(())
    }
}

fn copy<T: DataType>(
    mut entries: &[u8],
    column: &mut ColumnWriterImpl<'_, T>,
    value: fn(&mut &[u8]) -> Option<T::T>,
) -> io::Result<()> {
    let defined = column.get_descriptor().max_def_level();
    let (mut repetitions, mut definitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(levels) = take(&mut entries) {
        let [repetition, definition] = levels.map(i16::from);
        repetitions.push(repetition);
        definitions.push(definition);
        if definition == defined {
            values.push(value(&mut entries).ok_or_else(mismatch)?);
        }
        // A batch must end with a record, and a record starts with repetition level 0.
        if entries.first().is_none_or(|next| *next == 0 && definitions.len() >= BATCH_ENTRIES) {
            column.write_batch(&values, Some(&definitions), Some(&repetitions))?;
            repetitions.clear();
            definitions.clear();
            values.clear();
        }
    }
    Ok(())
}
