//! The pending acknowledgements of one connection, and what the task stores about its session. It does no I/O.
//!
//! Packet identifiers are reused, and a broker may have restarted, so an acknowledgement is valid only on the
//! connection that delivered the message. A lost connection therefore ends the task, and this state with it. The
//! broker then sends the unacknowledged messages again.

use std::collections::VecDeque;

use odeon_connect::{ConnectError, Position, Result, json};
use rumqttc::{Packet, PubAck, PubRec, Publish, QoS};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::broker::Version;

/// The source partition of a session.
pub(crate) fn partition(client_id: &str) -> Json {
    json!({"client.id": client_id})
}

/// The offset of a session.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stored {
    /// The number of messages that were received.
    pub(crate) messages: u64,
    /// The filters of a persistent session. The next start unsubscribes from those that are no longer configured.
    pub(crate) subscriptions: Vec<String>,
    /// Whether the broker should keep messages while the task is not connected.
    pub(crate) durable: bool,
    /// Some brokers do not resume a session with another version. Offsets of Odeon 0.1.0 lack it, and mean 3.1.1.
    #[serde(default)]
    pub(crate) version: Version,
    /// Whether the broker has lost an earlier session, and no operator has accepted that yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lost: bool,
}

impl Stored {
    pub(crate) fn read(offset: &Json) -> Result<Self> {
        Self::deserialize(offset).map_err(|error| {
            ConnectError::fatal(format!(
                "the stored offset of the MQTT session is unreadable: {error}"
            ))
        })
    }
}

/// The messages that are not acknowledged yet.
#[derive(Debug, Default)]
pub(crate) struct Unacknowledged(VecDeque<(u64, Packet)>);

impl Unacknowledged {
    /// `number` counts the messages up to and including this one.
    pub(crate) fn received(&mut self, number: u64, message: &Publish) {
        match message.qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => {
                self.0.push_back((number, Packet::PubAck(PubAck::new(message.pkid))))
            }
            QoS::ExactlyOnce => {
                self.0.push_back((number, Packet::PubRec(PubRec::new(message.pkid))))
            }
        }
    }

    /// Removes the acknowledgements of the committed messages, in the order of arrival as MQTT requires.
    pub(crate) fn committed(
        &mut self,
        positions: &[Position],
    ) -> impl Iterator<Item = Packet> + use<'_> {
        let numbers = positions.iter().filter_map(|position| position.offset["messages"].as_u64());
        let committed = numbers.max().unwrap_or(0);
        let count = self.0.partition_point(|(number, _)| *number <= committed);
        self.0.drain(..count).map(|(_, packet)| packet)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_with_and_without_a_version_are_read_and_any_other_is_an_error() {
        let mut offset = json!({"messages": 7, "subscriptions": ["a"], "durable": true});
        assert_eq!(Stored::read(&offset).unwrap().version, Version::V3);
        offset["version"] = json!("5");
        assert_eq!(json!(Stored::read(&offset).unwrap()), offset);
        offset["lost"] = json!(true);
        assert_eq!(json!(Stored::read(&offset).unwrap()), offset);
        offset["durable"] = json!("yes");
        for unreadable in [offset, json!({}), json!({"messages": 7})] {
            assert!(Stored::read(&unreadable).unwrap_err().is_fatal());
        }
    }

    #[test]
    fn only_committed_messages_are_acknowledged_in_order_and_once() {
        let mut pending = Unacknowledged::default();
        let messages = [
            (QoS::AtLeastOnce, 9),
            (QoS::AtMostOnce, 0),
            (QoS::ExactlyOnce, 2),
            (QoS::AtLeastOnce, 3),
        ];
        for (number, (qos, pkid)) in (11..).zip(messages) {
            pending.received(number, &Publish { pkid, ..Publish::new("a", qos, "") });
        }
        let mut commit = |messages| {
            let offset = json!(Stored { messages, ..Stored::default() });
            pending.committed(&[Position { partition: partition("a"), offset }]).collect::<Vec<_>>()
        };
        assert_eq!(commit(10), []);
        assert_eq!(commit(13), [Packet::PubAck(PubAck::new(9)), Packet::PubRec(PubRec::new(2))]);
        assert_eq!(commit(13), []);
        assert_eq!(commit(14), [Packet::PubAck(PubAck::new(3))]);
    }
}
