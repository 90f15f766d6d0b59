//! Walks over the records of a batch without building them: lengths, deltas and the key's presence.
//!
//! Two sources share the walk: a slice, for uncompressed batches, and a window over a decoder, for
//! compressed ones, so that looking into a batch never needs its decompressed size in memory.

use crate::compression::Window;
use crate::varint::{MAX_VARINT_BYTES, MAX_VARLONG_BYTES, unzigzag32, unzigzag64};
use crate::{Limits, RecordsError};

#[cfg(test)]
mod tests;

/// The fewest bytes a record can have: six numbers and an attributes byte.
pub(crate) const MIN_RECORD_BYTES: usize = 7;
/// The fewest bytes a record's header can have: two lengths.
pub(crate) const MIN_RECORD_HEADER_BYTES: usize = 2;

pub(crate) const ENDS_EARLY: RecordsError =
    RecordsError::Corrupt("the batch ends before its last record does");
pub(crate) const BAD_NUMBER: RecordsError =
    RecordsError::Corrupt("a record contains a varint that is too long");
pub(crate) const BAD_LENGTH: RecordsError =
    RecordsError::Corrupt("a record's length does not match its fields");
pub(crate) const BAD_HEADER: RecordsError =
    RecordsError::Corrupt("a record's header count or a header's key length is out of range");
pub(crate) const BYTES_LEFT: RecordsError =
    RecordsError::Corrupt("bytes follow the last record of the batch");

/// An error during a walk. It has one byte so that results stay in registers: each record takes about ten results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    EndsEarly,
    BadNumber,
    BadLength,
    BadHeader,
    TooManyHeaders,
    RecordTooLarge,
    /// The source failed, and has the error.
    Source,
}

impl Fault {
    /// Converts the fault to an error. [`Fault::Source`] is only a placeholder for the source's own error.
    #[cold]
    pub(crate) fn into_error(self, limits: &Limits) -> RecordsError {
        match self {
            Self::EndsEarly | Self::Source => ENDS_EARLY,
            Self::BadNumber => BAD_NUMBER,
            Self::BadLength => BAD_LENGTH,
            Self::BadHeader => BAD_HEADER,
            Self::TooManyHeaders => RecordsError::TooLarge {
                what: "the number of headers in a record",
                limit: limits.max_headers,
            },
            Self::RecordTooLarge => RecordsError::TooLarge {
                what: "the size of a record in bytes",
                limit: limits.max_record_bytes,
            },
        }
    }
}

/// Bytes to walk over.
pub(crate) trait Source {
    /// The next byte.
    fn byte(&mut self) -> Result<u8, Fault>;
    /// Passes over `count` bytes.
    fn skip(&mut self, count: usize) -> Result<(), Fault>;
    /// The next bytes, as far as they are in memory.
    fn at_hand(&self) -> &[u8];
    /// Bytes passed so far.
    fn position(&self) -> u64;
    /// Whether no byte is left.
    fn at_end(&mut self) -> Result<bool, Fault>;
    /// Why the last [`Fault::Source`] happened.
    fn failure(&mut self) -> Option<RecordsError> {
        None
    }

    /// The next 32-bit varint.
    #[inline]
    fn varint(&mut self) -> Result<i32, Fault> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag32(u32::from(first)));
        }
        let mut raw = u32::from(first & 0x7f);
        for index in 1..MAX_VARINT_BYTES {
            let byte = self.byte()?;
            raw |= u32::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(unzigzag32(raw));
            }
        }
        Err(Fault::BadNumber)
    }

    /// The next 64-bit varint.
    #[inline]
    fn varlong(&mut self) -> Result<i64, Fault> {
        let mut raw = 0u64;
        for index in 0..MAX_VARLONG_BYTES {
            let byte = self.byte()?;
            raw |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(unzigzag64(raw));
            }
        }
        Err(Fault::BadNumber)
    }
}

/// A source of bytes in memory.
#[derive(Debug)]
pub(crate) struct SliceSource<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> SliceSource<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// The number of bytes not passed yet.
    pub(crate) fn left(&self) -> usize {
        self.bytes.len() - self.position
    }
}

impl Source for SliceSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, Fault> {
        let byte = *self.bytes.get(self.position).ok_or(Fault::EndsEarly)?;
        self.position += 1;
        Ok(byte)
    }

    #[inline]
    fn skip(&mut self, count: usize) -> Result<(), Fault> {
        if count > self.bytes.len() - self.position {
            return Err(Fault::EndsEarly);
        }
        self.position += count;
        Ok(())
    }

    #[inline]
    fn position(&self) -> u64 {
        self.position as u64
    }

    fn at_end(&mut self) -> Result<bool, Fault> {
        Ok(self.position == self.bytes.len())
    }

    fn at_hand(&self) -> &[u8] {
        &self.bytes[self.position..]
    }
}

/// The fast path: returns the first record and the bytes after it, if the record is complete and valid and has only
/// short varints. `None` does not mean that the record is invalid.
#[inline(always)]
fn usual_record<'a>(bytes: &'a [u8], limits: &Limits) -> Option<(RecordShape, &'a [u8])> {
    let (length, rest) = small_number(bytes)?;
    // In zigzag encoding, an odd value is negative.
    if length & 1 != 0 || (length >> 1) as usize > limits.max_record_bytes {
        return None;
    }
    // The next record's position depends only on this length, so the CPU can overlap the work on several records.
    let (record, following) = rest.split_at_checked((length >> 1) as usize)?;
    let (_attributes, rest) = record.split_first()?;
    let (timestamp_delta, rest) = small_number(rest)?;
    let (offset_delta, rest) = small_number(rest)?;
    let (has_key, rest) = small_field(rest)?;
    let (_, headers) = small_field(rest)?;
    let shape = RecordShape {
        timestamp_delta: i64::from(unzigzag32(timestamp_delta)),
        offset_delta: unzigzag32(offset_delta),
        has_key,
    };
    (headers == [0] || are_headers(headers, limits)).then_some((shape, following))
}

/// A varint of up to three bytes, still in zigzag, and what follows it.
#[inline(always)]
pub(crate) fn small_number(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let low = |byte: u8| u32::from(byte & 0x7f);
    match *bytes {
        [a @ ..0x80, ref rest @ ..] => Some((low(a), rest)),
        [a, b @ ..0x80, ref rest @ ..] => Some((low(a) | low(b) << 7, rest)),
        [a, b, c @ ..0x80, ref rest @ ..] => Some((low(a) | low(b) << 7 | low(c) << 14, rest)),
        _ => None,
    }
}

/// Whether a key or a value is not null, and what follows it.
#[inline(always)]
fn small_field(bytes: &[u8]) -> Option<(bool, &[u8])> {
    match small_number(bytes)? {
        (length, rest) if length & 1 == 0 => Some((true, rest.get((length >> 1) as usize..)?)),
        (_, rest) => Some((false, rest)),
    }
}

// A separate function, so that it takes no registers from the fast path.
#[inline(never)]
fn are_headers(bytes: &[u8], limits: &Limits) -> bool {
    walk_tail(&mut SliceSource::new(bytes), bytes.len() as u64, limits).is_ok()
}

/// A source of bytes that are decompressed on demand.
pub(crate) struct WindowSource<'a> {
    window: Window<'a>,
    start: usize,
    end: usize,
    failure: Option<RecordsError>,
}

impl<'a> WindowSource<'a> {
    pub(crate) fn new(window: Window<'a>) -> Self {
        Self { window, start: 0, end: 0, failure: None }
    }

    /// Advances to the next piece. Returns `false` at the end of the data.
    fn refill(&mut self) -> Result<bool, Fault> {
        self.start = 0;
        self.end = self.window.advance().map_err(|error| {
            self.failure = Some(error);
            Fault::Source
        })?;
        Ok(self.end > 0)
    }
}

impl Source for WindowSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, Fault> {
        if self.start == self.end && !self.refill()? {
            return Err(Fault::EndsEarly);
        }
        let byte = self.window.bytes()[self.start];
        self.start += 1;
        Ok(byte)
    }

    #[inline]
    fn skip(&mut self, mut count: usize) -> Result<(), Fault> {
        while count > self.end - self.start {
            count -= self.end - self.start;
            self.start = self.end;
            if !self.refill()? {
                return Err(Fault::EndsEarly);
            }
        }
        self.start += count;
        Ok(())
    }

    #[inline]
    fn position(&self) -> u64 {
        self.window.opened_bytes() - (self.end - self.start) as u64
    }

    fn at_end(&mut self) -> Result<bool, Fault> {
        Ok(self.start == self.end && !self.refill()?)
    }

    fn at_hand(&self) -> &[u8] {
        &self.window.bytes()[self.start..self.end]
    }

    fn failure(&mut self) -> Option<RecordsError> {
        self.failure.take()
    }
}

/// The fields of a record that a walk extracts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordShape {
    /// Milliseconds after the batch's base timestamp.
    pub(crate) timestamp_delta: i64,
    /// Offsets after the batch's base offset.
    pub(crate) offset_delta: i32,
    /// Whether the key is not null.
    pub(crate) has_key: bool,
}

/// Walks over exactly `count` records, to the source's end.
///
/// # Errors
/// The first length, number or count that does not add up, or the first error of `visit`.
pub(crate) fn walk<S: Source, E: From<RecordsError>>(
    source: &mut S,
    count: usize,
    limits: &Limits,
    mut visit: impl FnMut(usize, RecordShape) -> Result<(), E>,
) -> Result<(), E> {
    let mut rest = source.at_hand();
    for index in 0..count {
        let shape;
        (shape, rest) = match usual_record(rest, limits) {
            Some(usual) => usual,
            None => {
                let left = rest.len();
                match catch_up(source, left).and_then(|()| walk_record(source, limits)) {
                    Ok(shape) => (shape, source.at_hand()),
                    Err(fault) => return Err(explain(source.failure(), fault, limits).into()),
                }
            }
        };
        visit(index, shape)?;
    }
    let left = rest.len();
    match catch_up(source, left).and_then(|()| source.at_end()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(BYTES_LEFT.into()),
        Err(fault) => Err(explain(source.failure(), fault, limits).into()),
    }
}

/// Skips the bytes in memory, except for the last `left`.
fn catch_up(source: &mut impl Source, left: usize) -> Result<(), Fault> {
    source.skip(source.at_hand().len() - left)
}

#[cold]
fn explain(failure: Option<RecordsError>, fault: Fault, limits: &Limits) -> RecordsError {
    failure.unwrap_or_else(|| fault.into_error(limits))
}

/// The general path, for a record that spans two pieces, has long varints or is invalid.
#[cold]
#[inline(never)]
fn walk_record<S: Source>(source: &mut S, limits: &Limits) -> Result<RecordShape, Fault> {
    let (shape, end) = walk_head(source, limits)?;
    walk_tail(source, end, limits)?;
    Ok(shape)
}

/// Skips the headers, and checks that the record ends after them.
#[inline(always)]
fn walk_tail<S: Source>(source: &mut S, end: u64, limits: &Limits) -> Result<(), Fault> {
    let headers = source.varint()?;
    if headers != 0 {
        walk_headers(source, headers, limits.max_headers, end)?;
    }
    if source.position() != end {
        return Err(Fault::BadLength);
    }
    Ok(())
}

#[inline(always)]
fn walk_head<S: Source>(source: &mut S, limits: &Limits) -> Result<(RecordShape, u64), Fault> {
    let length = u64::try_from(source.varint()?).map_err(|_| Fault::BadLength)?;
    if length > limits.max_record_bytes as u64 {
        return Err(Fault::RecordTooLarge);
    }
    let end = source.position() + length;
    source.skip(1)?;
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let key_length = source.varint()?;
    skip_within(source, key_length, end)?;
    let value_length = source.varint()?;
    skip_within(source, value_length, end)?;
    let shape = RecordShape { timestamp_delta, offset_delta, has_key: key_length >= 0 };
    Ok((shape, end))
}

/// Passes over a nullable field; any negative length is null, as Kafka reads it.
#[inline(always)]
fn skip_within<S: Source>(source: &mut S, length: i32, end: u64) -> Result<(), Fault> {
    if length <= 0 {
        return Ok(());
    }
    // A false length must fail here, before data is decompressed to satisfy it.
    if source.position() + u64::from(length.unsigned_abs()) > end {
        return Err(Fault::BadLength);
    }
    source.skip(length as usize)
}

#[inline(always)]
fn walk_headers<S: Source>(
    source: &mut S,
    count: i32,
    max_headers: usize,
    end: u64,
) -> Result<(), Fault> {
    let room = end.saturating_sub(source.position()) / MIN_RECORD_HEADER_BYTES as u64;
    if count < 0 || u64::from(count.unsigned_abs()) > room {
        return Err(Fault::BadHeader);
    }
    if count as usize > max_headers {
        return Err(Fault::TooManyHeaders);
    }
    for _ in 0..count {
        let key_length = source.varint()?;
        if key_length < 0 {
            return Err(Fault::BadHeader);
        }
        skip_within(source, key_length, end)?;
        let value_length = source.varint()?;
        skip_within(source, value_length, end)?;
    }
    Ok(())
}
