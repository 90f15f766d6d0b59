//! Splits the server's bytes into messages.

use bytes::{Buf, Bytes, BytesMut};
use odeon_connect::{ConnectError, Result};

use crate::connection::server_error;

/// The largest message that is kept in memory. A row change is one message, with the old and the new row as text.
pub(crate) const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// What is kept of a larger message: enough to identify its table.
const HEAD_BYTES: usize = 64;
const READ_BYTES: usize = 128 << 10;
/// The tag and the length.
const HEADER_BYTES: usize = 5;

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) tag: u8,
    pub(crate) body: Bytes,
    /// The whole length, if it is over [`MAX_MESSAGE_BYTES`] and `body` has only the start.
    pub(crate) oversized: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Frames {
    buffer: BytesMut,
    /// The bytes of an oversized message that are still to be skipped.
    skip: usize,
    /// The bytes that the next message lacks.
    missing: usize,
}

impl Frames {
    /// The buffer, with capacity to read into.
    pub(crate) fn spare(&mut self) -> &mut BytesMut {
        if self.buffer.capacity() - self.buffer.len() < self.missing.max(READ_BYTES / 16) {
            // `reserve` would keep the capacity of the largest message so far.
            let mut buffer = BytesMut::with_capacity(self.buffer.len() + self.missing + READ_BYTES);
            buffer.extend_from_slice(&self.buffer);
            self.buffer = buffer;
        }
        &mut self.buffer
    }

    pub(crate) fn next(&mut self) -> Result<Option<Message>> {
        let skipped = self.skip.min(self.buffer.len());
        self.buffer.advance(skipped);
        (self.skip, self.missing) = (self.skip - skipped, 0);
        let Some(&[tag, length @ ..]) = self.buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(i32::from_be_bytes(length)).ok();
        let Some(length) = length.and_then(|length| length.checked_sub(4)) else {
            return Err(ConnectError::retriable("the server does not speak PostgreSQL's protocol"));
        };
        let oversized = (length > MAX_MESSAGE_BYTES).then_some(length);
        let kept = oversized.map_or(length, |_| HEAD_BYTES);
        self.missing = (HEADER_BYTES + kept).saturating_sub(self.buffer.len());
        if self.missing > 0 {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        self.skip = length - kept;
        let body = self.buffer.split_to(kept).freeze();
        Ok(Some(Message { tag, body, oversized }))
    }
}

/// An error response or a notice. The detail is left out unless it concerns the server's state: it may quote a row.
#[derive(Debug, Default)]
pub(crate) struct Notice {
    pub(crate) code: String,
    pub(crate) message: String,
    /// The server's function that reported it.
    pub(crate) routine: String,
    detail: String,
    hint: String,
}

impl Notice {
    pub(crate) fn parse(body: &[u8]) -> Self {
        let mut notice = Self::default();
        for (tag, text) in body.split(|byte| *byte == 0).filter_map(<[u8]>::split_first) {
            let field = match tag {
                b'C' => &mut notice.code,
                b'M' => &mut notice.message,
                b'R' => &mut notice.routine,
                b'D' => &mut notice.detail,
                b'H' => &mut notice.hint,
                _ => continue,
            };
            *field = String::from_utf8_lossy(text).into_owned();
        }
        notice
    }

    pub(crate) fn into_error(self) -> ConnectError {
        let shows_detail = self.code.starts_with("55") || self.code == "42501";
        let detail = if shows_detail { &*self.detail } else { "" };
        let advice = format!("{detail} {}", self.hint);
        let advice = Some(advice.trim()).filter(|advice| !advice.is_empty());
        server_error(&self.code, &self.message, advice)
    }
}
