//! The row images in a rows event.

use odeon_connect::Result;

use super::json_diff;
use super::table_map::Storage;
use crate::cell::{Cell, Civil, MICROS, time_of_day};
use crate::reader::{Reader, bit, malformed};

/// How to read one column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) storage: Storage,
    pub(crate) is_unsigned: bool,
}

/// Replaces `cells` with the next image.
pub(crate) fn image<'a>(
    reader: &mut Reader<'a>,
    columns: &[Layout],
    cells: &mut Vec<Cell<'a>>,
) -> Result<()> {
    let nulls = reader.take(columns.len().div_ceil(8))?;
    cells.clear();
    for (index, column) in columns.iter().enumerate() {
        cells.push(if bit(nulls, index) { Cell::Null } else { cell(reader, *column)? });
    }
    Ok(())
}

/// Replaces `cells` with the image after a partial update, which may give a JSON value as its differences to `before`.
pub(crate) fn partial_image<'a>(
    reader: &mut Reader<'a>,
    columns: &[Layout],
    before: &[Cell<'a>],
    cells: &mut Vec<Cell<'a>>,
) -> Result<()> {
    const PARTIAL_JSON: u64 = 1;
    let json_columns =
        || (0..columns.len()).filter(|at| matches!(columns[*at].storage, Storage::Json(_)));
    let partial = match reader.packed()? & PARTIAL_JSON {
        0 => &[],
        _ => reader.take(json_columns().count().div_ceil(8))?,
    };
    image(reader, columns, cells)?;
    for (_, at) in json_columns().enumerate().filter(|(index, _)| bit(partial, *index)) {
        cells[at] = match (&before[at], &cells[at]) {
            (Cell::BinaryJson(old), Cell::BinaryJson(diffs)) => {
                Cell::Json(json_diff::apply(old, diffs)?)
            }
            (_, Cell::Null) => Cell::Null,
            _ => return Err(malformed("a partial JSON update has no old value")),
        };
    }
    Ok(())
}

#[inline]
fn cell<'a>(reader: &mut Reader<'a>, column: Layout) -> Result<Cell<'a>> {
    let mut unsigned = |width: usize| reader.little(width).map(u64::cast_signed);
    Ok(match column.storage {
        Storage::Integer(width) if !column.is_unsigned => {
            Cell::Integer(reader.signed(width.into())?)
        }
        Storage::Integer(width) | Storage::Enum(width) | Storage::Set(width) => {
            Cell::Integer(unsigned(width.into())?)
        }
        Storage::Float => Cell::Float(f32::from_bits(reader.little(4)? as u32).into()),
        Storage::Double => Cell::Float(f64::from_bits(reader.little(8)?)),
        Storage::Decimal { precision, scale } => {
            Cell::Decimal(decimal(reader, precision, scale)?.into())
        }
        Storage::Bit(bits) => Cell::Integer(reader.big(bits.div_ceil(8).into())?.cast_signed()),
        Storage::Year => Cell::Integer(match unsigned(1)? {
            0 => 0,
            year => 1900 + year,
        }),
        Storage::Date => {
            let bits = unsigned(3)?;
            Cell::Civil(Civil { year: bits >> 9, month: bits >> 5 & 15, day: bits & 31, micros: 0 })
        }
        Storage::Timestamp(None) => Cell::Micros(unsigned(4)? * MICROS),
        Storage::Timestamp(Some(digits)) => {
            let (seconds, micros) = split_fraction(with_fraction(reader, 4, digits)?, digits);
            Cell::Micros(seconds * MICROS + micros)
        }
        Storage::DateTime(Some(digits)) => {
            let (whole, micros) = split_fraction(with_fraction(reader, 5, digits)?, digits);
            Cell::Civil(packed_civil(whole, micros))
        }
        Storage::Time(Some(digits)) => {
            // The whole value is stored with an offset of half its range.
            let value = with_fraction(reader, 3, digits)?.cast_signed()
                - (1 << (23 + 8 * digits.div_ceil(2)));
            let (whole, micros) = split_fraction(value.unsigned_abs(), digits);
            Cell::Micros(value.signum() * packed_time(whole, micros))
        }
        // The old formats are decimal numbers: YYYYMMDDhhmmss and hhmmss.
        Storage::DateTime(None) => {
            let digits = unsigned(8)? % 10_i64.pow(14);
            let (date, micros) = (digits / MICROS, decimal_time(digits % MICROS));
            Cell::Civil(Civil {
                year: date / 10_000,
                month: date / 100 % 100,
                day: date % 100,
                micros,
            })
        }
        Storage::Time(None) => Cell::Micros(decimal_time(reader.signed(3)?)),
        Storage::Fixed(largest) | Storage::Variable(largest) => {
            Cell::Bytes(reader.counted(1 + usize::from(largest > 255))?)
        }
        Storage::Blob(width) | Storage::Geometry(width) | Storage::Vector(width) => {
            Cell::Bytes(reader.counted(width.into())?)
        }
        Storage::Json(width) => Cell::BinaryJson(reader.counted(width.into())?),
    })
}

/// Reads a big-endian number of `width` bytes that is followed by a byte for every two digits of a fraction.
fn with_fraction(reader: &mut Reader<'_>, width: usize, digits: u8) -> Result<u64> {
    reader.big(width + usize::from(digits.div_ceil(2)))
}

/// Splits such a number into its whole part and microseconds.
fn split_fraction(value: u64, digits: u8) -> (i64, i64) {
    let bytes = u32::from(digits.div_ceil(2));
    let fraction = value & ((1 << (8 * bytes)) - 1);
    ((value >> (8 * bytes)).cast_signed(), (fraction * 100_u64.pow(3 - bytes)).cast_signed())
}

fn decimal_time(digits: i64) -> i64 {
    time_of_day(digits / 10_000, digits / 100 % 100, digits % 100, 0)
}

pub(super) fn packed_time(bits: i64, micros: i64) -> i64 {
    time_of_day(bits >> 12 & 1023, bits >> 6 & 63, bits & 63, micros)
}

pub(super) fn packed_civil(bits: i64, micros: i64) -> Civil {
    let months = bits >> 22 & 0x1_ffff;
    Civil {
        year: months / 13,
        month: months % 13,
        day: bits >> 17 & 31,
        micros: packed_time(bits & 0x1_ffff, micros),
    }
}

/// Reads a decimal as text. It is stored in big-endian groups of nine digits, with a shorter group at either end. The
/// first bit is inverted, and all bits of a negative number are.
pub(super) fn decimal(reader: &mut Reader<'_>, precision: u8, scale: u8) -> Result<String> {
    const WIDTHS: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];
    let invalid = || malformed("a decimal is invalid");
    let whole = usize::from(precision.checked_sub(scale).ok_or_else(invalid)?);
    let fraction = usize::from(scale);
    let is_negative = reader.rest().first().is_some_and(|first| first & 0x80 == 0);
    let full = std::iter::repeat_n(9, whole / 9 + fraction / 9);
    let groups = [whole % 9].into_iter().chain(full).chain([fraction % 9]);
    let mut text = String::with_capacity(usize::from(precision) + 3);
    text.push('0');
    for (index, digits) in groups.filter(|digits| *digits > 0).enumerate() {
        let bits = 8 * WIDTHS[digits];
        let inverted = if is_negative { (1 << bits) - 1 } else { 0 };
        let mut group =
            reader.big(WIDTHS[digits])? ^ inverted ^ u64::from(index == 0) << (bits - 1);
        let mut buffer = [b'0'; 9];
        for digit in buffer[..digits].iter_mut().rev() {
            (*digit, group) = (b'0' + (group % 10) as u8, group / 10);
        }
        if group > 0 {
            return Err(invalid());
        }
        text.extend(buffer[..digits].iter().copied().map(char::from));
    }
    if fraction > 0 {
        text.insert(1 + whole, '.');
    }
    let zeros = text.bytes().take(whole).take_while(|digit| *digit == b'0').count();
    text.replace_range(..zeros, if is_negative { "-" } else { "" });
    Ok(text)
}
