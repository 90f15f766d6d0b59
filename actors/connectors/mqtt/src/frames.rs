//! Splits the bytes from a broker into packets, and discards the payload of a message that is too large.
//!
//! A client that closes the connection at such a message gets it again in a persistent session, indefinitely.

#[cfg(test)]
mod tests;

use bytes::{Buf, BytesMut};
use rumqttc::{Error, Packet, Publish};

use crate::broker::Version;
use crate::v5;

const PUBLISH: u8 = 3;
/// No other packet from a broker is larger: a SUBACK has one byte for each topic filter.
const MAX_CONTROL_BYTES: usize = 256 << 10;

#[derive(Debug, PartialEq)]
pub(crate) enum Frame {
    Packet(Packet),
    /// A message without its payload, and the payload's size.
    Oversized(Publish, usize),
    /// The response to a login, with the code of either version.
    ConnAck {
        has_resumed: bool,
        code: u8,
        limits: Limits,
    },
    /// A response to a message that the client has published. The code of MQTT 3.1.1 is always 0.
    Ack {
        kind: AckKind,
        id: u16,
        code: u8,
    },
    /// The broker closes the connection with this reason code.
    Disconnect(u8),
}

/// PUBACK, PUBREC or PUBCOMP.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum AckKind {
    Acknowledged,
    Received,
    Completed,
}

/// What a broker states in its response to a login. With MQTT 3.1.1 it states nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Limits {
    pub(crate) keep_alive_seconds: Option<u16>,
    /// The most unacknowledged messages of the client.
    pub(crate) receive_maximum: Option<u16>,
    pub(crate) max_qos: Option<u8>,
    pub(crate) max_packet_bytes: Option<u32>,
    pub(crate) rejects_retained: bool,
}

pub(crate) struct Decoder {
    /// The bytes that have arrived and are not decoded.
    pub(crate) input: BytesMut,
    version: Version,
    max_payload_bytes: usize,
    /// The bytes of properties, or of an oversized payload, that have yet to be discarded.
    skipping: usize,
    /// A message whose payload is next, and the payload's size.
    awaited: Option<(Publish, usize)>,
}

impl Decoder {
    pub(crate) fn new(version: Version, max_payload_bytes: usize) -> Self {
        Self { input: BytesMut::new(), version, max_payload_bytes, skipping: 0, awaited: None }
    }

    /// Returns `None` if the next packet is not complete.
    pub(crate) fn next(&mut self) -> Result<Option<Frame>, Error> {
        let skipped = self.skipping.min(self.input.len());
        self.input.advance(skipped);
        self.skipping -= skipped;
        if self.awaited.is_some() {
            let complete = self.awaited.take_if(|(_, size)| *size <= self.input.len());
            return Ok(complete.map(|(message, size)| {
                let payload = self.input.split_to(size).freeze();
                Frame::Packet(Packet::Publish(Publish { payload, ..message }))
            }));
        }
        match variable_integer(&self.input, 1)? {
            None => Ok(None),
            Some((width, body_bytes)) if self.input[0] >> 4 == PUBLISH => {
                self.message(1 + width, body_bytes)
            }
            Some((width, body_bytes)) => self.control(1 + width, body_bytes),
        }
    }

    fn message(&mut self, header_bytes: usize, body_bytes: usize) -> Result<Option<Frame>, Error> {
        let Some(&[high, low]) = self.input.get(header_bytes..header_bytes + 2) else {
            return Ok(None);
        };
        let first = self.input[0];
        let id_bytes = if first & 0b110 == 0 { 0 } else { 2 };
        let topic_and_id = 2 + usize::from(u16::from_be_bytes([high, low])) + id_bytes;
        let head_bytes = header_bytes + topic_and_id;
        let rest = body_bytes.checked_sub(topic_and_id).ok_or(Error::MalformedPacket)?;
        let property_bytes = match self.version {
            Version::V3 => (self.input.len() >= head_bytes).then_some(0),
            Version::V5 => {
                variable_integer(&self.input, head_bytes)?.map(|(width, length)| width + length)
            }
        };
        let Some(property_bytes) = property_bytes else {
            return Ok(None);
        };
        let payload_bytes = rest.checked_sub(property_bytes).ok_or(Error::MalformedPacket)?;
        let header = rumqttc::FixedHeader::new(first, header_bytes - 1, topic_and_id);
        let message = Publish::read(header, self.input.split_to(head_bytes).freeze())?;
        if payload_bytes > self.max_payload_bytes {
            self.skipping = rest;
            return Ok(Some(Frame::Oversized(message, payload_bytes)));
        }
        (self.skipping, self.awaited) = (property_bytes, Some((message, payload_bytes)));
        self.next()
    }

    fn control(&mut self, header_bytes: usize, body_bytes: usize) -> Result<Option<Frame>, Error> {
        if body_bytes > MAX_CONTROL_BYTES {
            return Err(Error::PayloadSizeLimitExceeded(body_bytes));
        }
        if self.input.len() < header_bytes + body_bytes {
            return Ok(None);
        }
        let mut bytes = self.input.split_to(header_bytes + body_bytes);
        if let Some(ack) = acknowledgement(bytes[0], &bytes[header_bytes..]) {
            return Ok(Some(ack));
        }
        Ok(Some(match self.version {
            Version::V5 => {
                v5::read(bytes[0], &bytes[header_bytes..]).ok_or(Error::MalformedPacket)?
            }
            Version::V3 => match Packet::read(&mut bytes, MAX_CONTROL_BYTES)? {
                Packet::ConnAck(it) => Frame::ConnAck {
                    has_resumed: it.session_present,
                    code: it.code as u8,
                    limits: Limits::default(),
                },
                packet => Frame::Packet(packet),
            },
        }))
    }
}

fn acknowledgement(first: u8, body: &[u8]) -> Option<Frame> {
    let kind = match first {
        0x40 => AckKind::Acknowledged,
        0x50 => AckKind::Received,
        0x70 => AckKind::Completed,
        _ => return None,
    };
    let id = u16::from_be_bytes(*body.first_chunk()?);
    // MQTT 5 may omit the code of success.
    let code = body.get(2).copied().unwrap_or(0);
    Some(Frame::Ack { kind, id, code })
}

/// The width and the value of the variable-length integer at `start`, or `None` if it is not complete.
pub(crate) fn variable_integer(
    bytes: &[u8],
    start: usize,
) -> Result<Option<(usize, usize)>, Error> {
    let mut value = 0;
    for index in 0..4 {
        let Some(byte) = bytes.get(start + index) else {
            return Ok(None);
        };
        value |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((index + 1, value)));
        }
    }
    Err(Error::MalformedRemainingLength)
}

/// Decodes bytes that arrive in pieces of the given size.
pub(crate) fn decode_all(
    bytes: &[u8],
    version: Version,
    piece_bytes: usize,
    max_payload_bytes: usize,
) -> Result<Vec<Frame>, Error> {
    let (mut decoder, mut frames) = (Decoder::new(version, max_payload_bytes), Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        decoder.input.extend_from_slice(piece);
        while let Some(frame) = decoder.next()? {
            frames.push(frame);
        }
    }
    Ok(frames)
}
