//! Splits the bytes from a broker into packets, and discards the payload of a message that is too large.
//!
//! A client that closes the connection at such a message gets it again in a persistent session, indefinitely.

#[cfg(test)]
mod tests;

use bytes::{Buf, BytesMut};
use rumqttc::{Error, Packet, Publish};

const PUBLISH: u8 = 3;
/// No other packet from a broker is larger: a SUBACK has one byte for each topic filter.
const MAX_CONTROL_BYTES: usize = 64 << 10;

#[derive(Debug, PartialEq)]
pub(crate) enum Frame {
    Packet(Packet),
    /// A message without its payload, and the payload's size.
    Oversized(Publish, usize),
}

pub(crate) struct Decoder {
    /// The bytes that have arrived and are not decoded.
    pub(crate) input: BytesMut,
    max_payload_bytes: usize,
    /// The bytes of an oversized payload that have yet to arrive.
    skipping: usize,
}

impl Decoder {
    pub(crate) fn new(max_payload_bytes: usize) -> Self {
        Self {
            input: BytesMut::new(),
            max_payload_bytes,
            skipping: 0,
        }
    }

    /// Returns `None` if the next packet is not complete.
    pub(crate) fn next(&mut self) -> Result<Option<Frame>, Error> {
        let skipped = self.skipping.min(self.input.len());
        self.input.advance(skipped);
        self.skipping -= skipped;
        let Some((header_bytes, body_bytes)) = self.lengths()? else {
            return Ok(None);
        };
        let first = self.input[0];
        if first >> 4 != PUBLISH {
            return self.whole(MAX_CONTROL_BYTES);
        }
        let Some(&[high, low]) = self.input.get(header_bytes..header_bytes + 2) else {
            return Ok(None);
        };
        let id_bytes = if first & 0b110 == 0 { 0 } else { 2 };
        let before_payload = 2 + usize::from(u16::from_be_bytes([high, low])) + id_bytes;
        let payload_bytes = body_bytes.saturating_sub(before_payload);
        if payload_bytes <= self.max_payload_bytes {
            return self.whole(body_bytes);
        }
        if self.input.len() < header_bytes + before_payload {
            return Ok(None);
        }
        let head = self.input.split_to(header_bytes + before_payload).freeze();
        self.skipping = payload_bytes;
        let header = rumqttc::FixedHeader::new(first, header_bytes - 1, before_payload);
        Ok(Some(Frame::Oversized(
            Publish::read(header, head)?,
            payload_bytes,
        )))
    }

    fn whole(&mut self, max_bytes: usize) -> Result<Option<Frame>, Error> {
        match Packet::read(&mut self.input, max_bytes) {
            Err(Error::InsufficientBytes(_)) => Ok(None),
            read => read.map(|packet| Some(Frame::Packet(packet))),
        }
    }

    /// The sizes of the next packet's fixed header and of the rest of it.
    fn lengths(&self) -> Result<Option<(usize, usize)>, Error> {
        let mut body_bytes = 0;
        for index in 0..4 {
            let Some(byte) = self.input.get(1 + index) else {
                return Ok(None);
            };
            body_bytes |= usize::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                return Ok(Some((index + 2, body_bytes)));
            }
        }
        Err(Error::MalformedRemainingLength)
    }
}

/// Decodes bytes that arrive in pieces of the given size.
pub(crate) fn decode_all(
    bytes: &[u8],
    piece_bytes: usize,
    max_payload_bytes: usize,
) -> Result<Vec<Frame>, Error> {
    let (mut decoder, mut frames) = (Decoder::new(max_payload_bytes), Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        decoder.input.extend_from_slice(piece);
        while let Some(frame) = decoder.next()? {
            frames.push(frame);
        }
    }
    Ok(frames)
}
