//! A bounds-checked cursor over the bytes of a packet or a binlog event.

use odeon_connect::{ConnectError, Result};

/// The error for bytes that do not have the format that the protocol defines.
#[cold]
pub(crate) fn malformed(what: &str) -> ConnectError {
    ConnectError::fatal(format!("the server sent malformed data: {what}"))
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The bytes that have not been read.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let (taken, rest) =
            self.0.split_at_checked(count).ok_or_else(|| malformed("a field is cut short"))?;
        self.0 = rest;
        Ok(taken)
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    /// A little-endian integer of up to eight bytes.
    #[inline]
    pub(crate) fn little(&mut self, width: usize) -> Result<u64> {
        let bytes = self.take(width)?.iter().rev();
        Ok(bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// A little-endian integer of one to eight bytes in two's complement.
    #[inline]
    pub(crate) fn signed(&mut self, width: usize) -> Result<i64> {
        let unused = 64 - 8 * width;
        Ok((self.little(width)? << unused).cast_signed() >> unused)
    }

    /// A big-endian integer of up to eight bytes.
    #[inline]
    pub(crate) fn big(&mut self, width: usize) -> Result<u64> {
        let bytes = self.take(width)?.iter();
        Ok(bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// MySQL's length-encoded integer.
    #[inline]
    pub(crate) fn packed(&mut self) -> Result<u64> {
        match self.byte()? {
            small @ 0..=250 => Ok(small.into()),
            252 => self.little(2),
            253 => self.little(3),
            254 => self.little(8),
            _ => Err(malformed("a length is invalid")),
        }
    }

    /// Bytes that follow their length-encoded count.
    #[inline]
    pub(crate) fn packed_bytes(&mut self) -> Result<&'a [u8]> {
        let count = self.packed()?;
        self.take(usize::try_from(count).unwrap_or(usize::MAX))
    }

    /// Bytes that follow their count, a little-endian integer of `width` bytes.
    #[inline]
    pub(crate) fn counted(&mut self, width: usize) -> Result<&'a [u8]> {
        let count = self.little(width)?;
        self.take(usize::try_from(count).unwrap_or(usize::MAX))
    }

    /// The bytes up to a zero byte, which is consumed, or up to the end.
    pub(crate) fn terminated(&mut self) -> &'a [u8] {
        let mut parts = self.0.splitn(2, |byte| *byte == 0);
        let taken = parts.next().unwrap_or_default();
        self.0 = parts.next().unwrap_or_default();
        taken
    }
}

/// Whether a bit is set, in a bitmap that begins with the lowest bit of its first byte.
#[inline]
pub(crate) fn bit(bitmap: &[u8], index: usize) -> bool {
    bitmap.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

/// A name or a message from the server, which is UTF-8.
pub(crate) fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
