//! Avro's binary encoding of primitive values, for code that walks a schema itself.

use crate::Error;

/// Appends an int, a long, a count or an index.
#[inline]
pub fn write_long(out: &mut Vec<u8>, number: i64) {
    let mut zigzag = ((number << 1) ^ (number >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Appends bytes or a string, with the length.
#[inline]
pub fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_long(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

/// Appends an array or a map as one block.
///
/// # Errors
/// The first error of `write`.
pub fn write_items<T, E>(
    out: &mut Vec<u8>,
    mut items: impl ExactSizeIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T) -> Result<(), E>,
) -> Result<(), E> {
    if items.len() > 0 {
        write_long(out, items.len() as i64);
    }
    items.try_for_each(|item| write(out, item))?;
    out.push(0);
    Ok(())
}

/// Appends a decimal's shortest two's complement as a fixed type of `size` bytes.
///
/// # Errors
/// If the number does not fit, or the size exceeds 1,024.
pub fn write_padded(out: &mut Vec<u8>, unscaled: &[u8], size: usize) -> Result<(), Error> {
    let fits = (unscaled.len()..=1024).contains(&size);
    super::ensure(fits, format_args!("the decimal cannot be written in {size} bytes"))?;
    let sign = if unscaled.first() >= Some(&0x80) { 0xff } else { 0 };
    out.resize(out.len() + size - unscaled.len(), sign);
    out.extend_from_slice(unscaled);
    Ok(())
}

/// Reads the values of one record. Every method fails if the bytes end early or hold no such value.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    values: usize,
    max_values: usize,
}

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    pub fn new(bytes: &'a [u8]) -> Self {
        let max_values = crate::max_values(bytes);
        Self { rest: bytes, values: 0, max_values }
    }

    /// Counts values against a limit that grows with the record's size, because nulls and records take no bytes.
    pub fn count(&mut self, values: usize) -> Result<(), Error> {
        self.values = self.values.saturating_add(values);
        if self.values > self.max_values {
            return Err(Error(format!(
                "a record of this size may have at most {} values",
                self.max_values
            )));
        }
        Ok(())
    }

    /// Reads a fixed number of bytes.
    pub fn fixed(&mut self, size: usize) -> Result<&'a [u8], Error> {
        self.rest.split_off(..size).ok_or_else(truncated)
    }

    /// Reads the little-endian bytes of a float or double.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.fixed(N)?.try_into().map_err(|_| truncated())
    }

    /// Reads an int or a long into a type that must be able to hold it.
    pub fn integer<T: TryFrom<i64>>(&mut self) -> Result<T, Error> {
        let out_of_range = || Error::new("an integer or a length is out of range");
        let (mut zigzag, mut shift) = (0, 0);
        loop {
            let byte = *self.rest.split_off_first().ok_or_else(truncated)?;
            if shift == 63 && byte > 1 {
                return Err(out_of_range());
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return T::try_from((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
                    .map_err(|_| out_of_range());
            }
            shift += 7;
        }
    }

    /// Reads a boolean.
    pub fn boolean(&mut self) -> Result<bool, Error> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            _ => Err(Error::new("a boolean is neither 0 nor 1")),
        }
    }

    /// Reads bytes with their length.
    pub fn bytes(&mut self) -> Result<&'a [u8], Error> {
        let size = self.integer()?;
        self.fixed(size)
    }

    /// Reads a string.
    pub fn string(&mut self) -> Result<&'a str, Error> {
        str::from_utf8(self.bytes()?).map_err(|_| Error::new("a string is not valid UTF-8"))
    }

    /// Reads the position of one of `count` branches or symbols.
    pub fn index(&mut self, count: usize) -> Result<usize, Error> {
        let index = Some(self.integer()?).filter(|index| *index < count);
        index.ok_or_else(|| {
            Error::new("the index of a union's branch or an enum's symbol is out of range")
        })
    }

    /// Reads each item of an array or map with `read`, and counts the items.
    pub fn items<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        loop {
            let count: isize = self.integer()?;
            if count == 0 {
                return Ok(items);
            } else if count < 0 {
                let _block_bytes: usize = self.integer()?;
            }
            self.count(count.unsigned_abs())?;
            for _ in 0..count.unsigned_abs() {
                items.push(read(self)?);
            }
        }
    }
}

fn truncated() -> Error {
    Error::new("the record ends before its schema does")
}
