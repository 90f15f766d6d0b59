//! The differences of MQTT 5 from the 3.1.1 packets of `rumqttc`: properties and reason codes.
//!
//! The source uses MQTT 5 to request a large window of unacknowledged messages, and the sink to learn which messages
//! the broker rejects. Neither enables topic aliases or a maximum packet size, at which the broker would silently
//! discard messages.

use bytes::{BufMut, BytesMut};
use rumqttc::{Error, Packet, PubRel, QoS, SubAck, SubscribeReasonCode, UnsubAck};

use crate::frames::{Frame, Limits, variable_integer};

const SESSION_EXPIRY: u8 = 0x11;
const SERVER_KEEP_ALIVE: u8 = 0x13;
const RECEIVE_MAXIMUM: u8 = 0x21;
const MAXIMUM_QOS: u8 = 0x24;
const RETAIN_AVAILABLE: u8 = 0x25;
const USER_PROPERTY: u8 = 0x26;
const MAXIMUM_PACKET_SIZE: u8 = 0x27;

/// Appends a client's packet in the form of MQTT 5.
pub(crate) fn write(
    packet: &Packet,
    receive_maximum: u16,
    out: &mut BytesMut,
) -> Result<(), Error> {
    const VERSION_AT: usize = 6;
    let (at, properties) = match packet {
        Packet::Connect(connect) => {
            let expiry = if connect.clean_session { 0 } else { u32::MAX }.to_be_bytes();
            (
                10,
                [
                    &[SESSION_EXPIRY][..],
                    &expiry,
                    &[RECEIVE_MAXIMUM],
                    &receive_maximum.to_be_bytes(),
                ]
                .concat(),
            )
        }
        Packet::Publish(message) => {
            let id_bytes = if message.qos == QoS::AtMostOnce { 0 } else { 2 };
            (2 + message.topic.len() + id_bytes, Vec::new())
        }
        Packet::Subscribe(_) | Packet::Unsubscribe(_) => (2, Vec::new()),
        _ => return packet.write(out, usize::MAX).map(drop),
    };
    let mut plain = BytesMut::new();
    packet.write(&mut plain, usize::MAX)?;
    let (width, _) = variable_integer(&plain, 1)?.ok_or(Error::MalformedPacket)?;
    let (before, after) = plain[1 + width..].split_at(at);
    let mut body = [before, &[properties.len() as u8], &properties, after].concat();
    if matches!(packet, Packet::Connect(_)) {
        body[VERSION_AT] = 5;
    }
    out.put_u8(plain[0]);
    let mut length = body.len();
    while length >= 0x80 {
        out.put_u8(length as u8 | 0x80);
        length >>= 7;
    }
    out.put_u8(length as u8);
    out.put_slice(&body);
    Ok(())
}

/// Reads a broker's packet other than a message, from its first byte and its body. Returns `None` if it is malformed.
pub(crate) fn read(first: u8, body: &[u8]) -> Option<Frame> {
    let id = || body.first_chunk().copied().map(u16::from_be_bytes);
    Some(Frame::Packet(match (first, body) {
        (0x20, &[flags, code, ..]) => {
            // A broker that has only 3.1.1 rejects the connection without properties.
            let limits = match code {
                0 => limits(split_properties(body)?.0)?,
                _ => Limits::default(),
            };
            return Some(Frame::ConnAck { has_resumed: flags & 1 == 1, code, limits });
        }
        (0x62, _) => Packet::PubRel(PubRel::new(id()?)),
        (0x90, _) => {
            let codes = split_properties(body)?.1.iter();
            let codes = codes.map(|&code| code.try_into().unwrap_or(SubscribeReasonCode::Failure));
            Packet::SubAck(SubAck::new(id()?, codes.collect()))
        }
        (0xb0, _) => Packet::UnsubAck(UnsubAck::new(id()?)),
        (0xd0, _) => Packet::PingResp,
        (0xe0, _) => return Some(Frame::Disconnect(body.first().copied().unwrap_or(0))),
        _ => return None,
    }))
}

/// Returns the properties that follow the first two bytes, and the rest.
fn split_properties(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let (width, length) = variable_integer(body, 2).ok()??;
    body[2 + width..].split_at_checked(length)
}

/// Reads the properties of a CONNACK. Returns `None` if they are malformed.
fn limits(mut properties: &[u8]) -> Option<Limits> {
    let mut limits = Limits::default();
    while let [id, rest @ ..] = properties {
        let number = |at: usize| rest.get(at..)?.first_chunk().copied().map(u16::from_be_bytes);
        let string_end = |at: usize| Some(at + 2 + usize::from(number(at)?));
        match *id {
            SERVER_KEEP_ALIVE => limits.keep_alive_seconds = number(0),
            RECEIVE_MAXIMUM => limits.receive_maximum = number(0),
            MAXIMUM_QOS => limits.max_qos = rest.first().copied(),
            RETAIN_AVAILABLE => limits.rejects_retained = rest.first() == Some(&0),
            MAXIMUM_PACKET_SIZE => {
                limits.max_packet_bytes = rest.first_chunk().copied().map(u32::from_be_bytes)
            }
            _ => {}
        }
        let length = match *id {
            MAXIMUM_QOS | RETAIN_AVAILABLE | 0x28..=0x2a => 1,
            SERVER_KEEP_ALIVE | RECEIVE_MAXIMUM | 0x22 => 2,
            SESSION_EXPIRY | MAXIMUM_PACKET_SIZE => 4,
            0x12 | 0x15 | 0x16 | 0x1a | 0x1c | 0x1f => string_end(0)?,
            USER_PROPERTY => string_end(string_end(0)?)?,
            _ => return None,
        };
        properties = rest.get(length..)?;
    }
    Some(limits)
}
