//! A record's message, and the acknowledgements of the messages that are sent together. It does no I/O.

use bytes::Bytes;
use odeon_connect::{Record, Value};
use rumqttc::{Packet, PubRel, Publish, QoS};

use super::config::{OnNull, SinkConfig};
use crate::broker::{MAX_STRING_BYTES, Version};
use crate::frames::{AckKind, Frame, Limits};

/// The limit of MQTT for the body of a packet.
const MAX_BODY_BYTES: usize = (1 << 28) - 1;
/// The acknowledgements of a flight must fit the socket's buffer, because they are read only after it is written.
const MAX_MESSAGES: u16 = 256;
/// Brokers have a limit with MQTT 3.1.1 too, but do not state it.
const MAX_V3_MESSAGES: usize = 10;

/// The most messages in a flight.
pub(super) fn window(version: Version, qos: QoS, limits: &Limits) -> usize {
    match (version, qos) {
        (Version::V5, _) => {
            limits.receive_maximum.unwrap_or(u16::MAX).clamp(1, MAX_MESSAGES).into()
        }
        // Beyond its limit, Mosquitto acknowledges such a message and drops it.
        (Version::V3, QoS::ExactlyOnce) => 1,
        (Version::V3, _) => MAX_V3_MESSAGES,
    }
}

/// Returns `None` for a tombstone that is skipped. The error is why the broker would not accept the record.
pub(super) fn message(
    record: &Record,
    config: &SinkConfig,
    limits: &Limits,
) -> Result<Option<Publish>, String> {
    let payload = match (&record.value.value, config.behavior_on_null_values) {
        (Value::Null, OnNull::Ignore) => return Ok(None),
        (Value::Null, OnNull::Fail) => {
            return Err(
                "it has no value; set behavior.on.null.values to ignore or write".to_owned()
            );
        }
        (Value::Null, OnNull::Write) => Bytes::new(),
        (Value::Bytes(bytes), _) => bytes.clone(),
        (Value::String(text), _) => text.as_bytes().clone(),
        (other, _) => serde_json::to_vec(other).map_err(|error| error.to_string())?.into(),
    };
    let topic = &*record.topic;
    if !(1..=MAX_STRING_BYTES).contains(&topic.len()) || topic.contains(is_forbidden) {
        return Err(format!(
            "its MQTT topic must have 1 to {MAX_STRING_BYTES} bytes, without +, # and control characters"
        ));
    }
    let message = Publish {
        retain: config.mqtt_retained_enabled,
        ..Publish::from_bytes(topic, config.qos(), payload)
    };
    // MQTT 5 adds the length of the properties.
    let body_bytes = body_bytes(&message) + 1;
    let size = 2 + body_bytes.ilog(128) as usize + body_bytes;
    let limit = limits
        .max_packet_bytes
        .into_iter()
        .chain(config.mqtt_max_packet_bytes)
        .min()
        .map_or(MAX_BODY_BYTES, |limit| MAX_BODY_BYTES.min(limit as usize));
    if size > limit {
        return Err(format!(
            "its MQTT packet has {size} bytes, but the broker accepts at most {limit}"
        ));
    }
    Ok(Some(message))
}

/// The size of the topic with its length, the packet id and the payload.
pub(super) fn body_bytes(message: &Publish) -> usize {
    let id_bytes = 2 * usize::from(message.qos != QoS::AtMostOnce);
    2 + message.topic.len() + id_bytes + message.payload.len()
}

/// A broker may close the connection at a wildcard, a control character or a Unicode non-character.
fn is_forbidden(character: char) -> bool {
    matches!(character, '+' | '#' | '\u{fdd0}'..='\u{fdef}')
        || character.is_control()
        || u32::from(character) & 0xfffe == 0xfffe
}

/// What the broker has done with a message.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Accepted,
    /// It is accepted, but no client will receive it unless it is retained.
    NoSubscribers,
    /// The broker will never accept this message.
    Rejected(&'static str),
    /// The broker does not accept it now.
    Failed(u8),
}

impl Outcome {
    fn of(code: u8) -> Self {
        match code {
            0x10 => Self::NoSubscribers,
            ..0x80 => Self::Accepted,
            0x90 => Self::Rejected("the MQTT broker does not accept the name of its topic"),
            0x95 => Self::Rejected("it is too large for the MQTT broker"),
            0x99 => Self::Rejected("the MQTT broker does not accept the format of its payload"),
            _ => Self::Failed(code),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Awaiting(AckKind),
    /// QoS 0 has no acknowledgement, but the response to a later ping shows that the broker has read the message.
    AwaitingPing,
    Finished(Outcome),
}

/// The state of each message, by its packet id minus 1. The next flight starts when all are finished.
#[derive(Debug)]
pub(super) struct Flight(Vec<State>);

impl Flight {
    /// Returns the packets to send. The messages must have the same QoS.
    pub(super) fn start(messages: Vec<Publish>) -> (Self, Vec<Packet>) {
        let states = messages.iter().map(|message| match message.qos {
            QoS::AtMostOnce => State::AwaitingPing,
            QoS::AtLeastOnce => State::Awaiting(AckKind::Acknowledged),
            QoS::ExactlyOnce => State::Awaiting(AckKind::Received),
        });
        let states: Vec<_> = states.collect();
        let ping = states.contains(&State::AwaitingPing).then_some(Packet::PingReq);
        let numbered =
            (1..).zip(messages).map(|(pkid, message)| Packet::Publish(Publish { pkid, ..message }));
        (Self(states), numbered.chain(ping).collect())
    }

    /// Returns the packet to respond with.
    pub(super) fn receive(&mut self, frame: &Frame) -> Result<Option<Packet>, &'static str> {
        const UNEXPECTED: &str = "it sent an unexpected packet";
        match *frame {
            Frame::Packet(Packet::PingResp) if self.0.contains(&State::AwaitingPing) => {
                self.0.fill(State::Finished(Outcome::Accepted));
            }
            Frame::Ack { kind, id, code } => {
                let state = id.checked_sub(1).and_then(|index| self.0.get_mut(usize::from(index)));
                let state =
                    state.filter(|state| **state == State::Awaiting(kind)).ok_or(UNEXPECTED)?;
                // A broker may forward the message only when it is released.
                if kind == AckKind::Received && code < 0x80 {
                    *state = State::Awaiting(AckKind::Completed);
                    return Ok(Some(Packet::PubRel(PubRel::new(id))));
                }
                *state = State::Finished(Outcome::of(code));
            }
            _ => return Err(UNEXPECTED),
        }
        Ok(None)
    }

    /// The outcome of the message at `index`, once it has one.
    pub(super) fn outcome(&self, index: usize) -> Option<Outcome> {
        match self.0[index] {
            State::Finished(outcome) => Some(outcome),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_connect::{Data, json};

    use super::*;

    fn config(key: &str, value: &str) -> SinkConfig {
        let keys = [("mqtt.server.uri", "tcp://127.0.0.1:1"), (key, value)];
        odeon_connect::data::config::parse(
            &keys.map(|(key, value)| (key.into(), value.into())).into(),
        )
        .unwrap()
    }

    #[test]
    fn a_value_is_its_payload_and_a_tombstone_is_one_only_on_request() {
        let payload = |on_null, value: Data| {
            let config = config("behavior.on.null.values", on_null);
            let message = message(&Record::to("a/b").value(value), &config, &Limits::default());
            message.map(|message| message.map(|message| message.payload))
        };
        assert_eq!(payload("fail", json!("é").into()), Ok(Some("é".into())));
        assert_eq!(payload("fail", json!({"a": [1]}).into()), Ok(Some(r#"{"a":[1]}"#.into())));
        assert_eq!(payload("ignore", Data::NULL), Ok(None));
        assert_eq!(payload("write", Data::NULL), Ok(Some(Bytes::new())));
        assert!(payload("fail", Data::NULL).is_err());
    }

    #[test]
    fn a_record_that_would_close_the_connection_is_rejected() {
        let config = config("mqtt.qos", "1");
        for topic in ["", "a/+", "#", "a\0", "\u{ffff}", &"a".repeat(65_536)] {
            assert!(message(&Record::to(topic).value("v"), &config, &Limits::default()).is_err());
        }
        for length in [0, 121, 122, 20_000] {
            let record = Record::to("t").value("v".repeat(length));
            let within = |limit| {
                message(&record, &config, &Limits { max_packet_bytes: limit, ..Limits::default() })
            };
            let (_, packets) = Flight::start(Vec::from_iter(within(None).unwrap()));
            let mut bytes = bytes::BytesMut::new();
            crate::v5::write(&packets[0], 1, &mut bytes).unwrap();
            let size = bytes.len() as u32;
            assert!(within(Some(size)).is_ok() && within(Some(size - 1)).is_err(), "{length}");
        }
    }

    #[test]
    fn a_message_is_finished_only_by_the_last_packet_of_its_qos() {
        let start = |qos| Flight::start(vec![Publish::new("t", qos, "v"); 2]);
        let ack = |kind, id, code| Frame::Ack { kind, id, code };
        let (mut flight, _) = start(QoS::ExactlyOnce);
        for (kind, id) in [
            (AckKind::Completed, 1),
            (AckKind::Acknowledged, 1),
            (AckKind::Received, 0),
            (AckKind::Received, 3),
        ] {
            assert!(flight.receive(&ack(kind, id, 0)).is_err());
        }
        assert_eq!(flight.receive(&ack(AckKind::Received, 2, 0x87)), Ok(None));
        assert_eq!(
            flight.receive(&ack(AckKind::Received, 1, 0)),
            Ok(Some(Packet::PubRel(PubRel::new(1))))
        );
        assert_eq!([flight.outcome(0), flight.outcome(1)], [None, Some(Outcome::Failed(0x87))]);
        assert_eq!(flight.receive(&ack(AckKind::Completed, 1, 0)), Ok(None));
        assert_eq!(flight.outcome(0), Some(Outcome::Accepted));

        let (mut flight, packets) = start(QoS::AtMostOnce);
        assert!(packets[2] == Packet::PingReq && flight.outcome(1).is_none());
        assert_eq!(flight.receive(&Frame::Packet(Packet::PingResp)), Ok(None));
        assert_eq!(flight.outcome(1), Some(Outcome::Accepted));
    }
}
