//! Ids, offsets and epochs, with Kafka's names and ranges.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A broker's or controller's id, 0 or more; -1 means none.
pub type NodeId = i32;
/// A partition's index within its topic, from 0.
pub type PartitionId = i32;
/// A record's position in its partition, from 0.
pub type Offset = i64;
/// Counts the leaders of one partition; -1 means unknown.
pub type LeaderEpoch = i32;
/// Counts the registrations of a broker; -1 means unknown.
pub type BrokerEpoch = i64;
/// An idempotent producer's id; -1 means none.
pub type ProducerId = i64;
/// Counts the incarnations of one producer id; -1 means none.
pub type ProducerEpoch = i16;
/// A topic's id, never reused.
pub type TopicId = Uuid;

/// A 128-bit id, shown as Kafka shows it: 22 characters of URL-safe base64 without padding.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Uuid(pub [u8; 16]);

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

impl Uuid {
    /// All zeros: "no id".
    pub const ZERO: Self = Self([0; 16]);
    /// The id of the metadata topic, and of the first voter directory: 0...01.
    pub const ONE: Self = Self([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

    /// Whether this is [`Uuid::ZERO`].
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }

    /// A version 4 id made of sixteen random bytes. Its text never starts with `-`, so that it can
    /// be a command line's argument.
    pub fn from_random(mut bytes: [u8; 16]) -> Self {
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        if bytes[0] >> 2 == 62 {
            bytes[0] ^= 0x80;
        }
        Self(bytes)
    }
}

/// Its sixteen bytes.
impl Serialize for Uuid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Uuid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Sixteen;
        impl Visitor<'_> for Sixteen {
            type Value = Uuid;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("sixteen bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Uuid, E> {
                let bytes = bytes.try_into();
                bytes.map(Uuid).map_err(|_| E::custom("not sixteen bytes"))
            }
        }
        deserializer.deserialize_bytes(Sixteen)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(22);
        for chunk in self.0.chunks(3) {
            let mut group = 0u32;
            for index in 0..3 {
                group = (group << 8) | u32::from(chunk.get(index).copied().unwrap_or(0));
            }
            for index in 0..=chunk.len() {
                let sextet = (group >> (18 - 6 * index)) & 63;
                text.push(char::from(ALPHABET[sextet as usize]));
            }
        }
        f.write_str(&text)
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not 22 characters of URL-safe base64.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid id '{0}': expected 22 characters of URL-safe base64")]
pub struct InvalidUuid(String);

impl FromStr for Uuid {
    type Err = InvalidUuid;

    fn from_str(text: &str) -> Result<Self, InvalidUuid> {
        let invalid = || InvalidUuid(text.chars().take(64).collect());
        let text_bytes = text.trim_end_matches('=').as_bytes();
        if text_bytes.len() != 22 {
            return Err(invalid());
        }
        let mut bits = 0u128;
        for (index, character) in text_bytes.iter().enumerate() {
            let sextet = ALPHABET.iter().position(|c| c == character).ok_or_else(invalid)? as u128;
            bits = if index == 21 { (bits << 2) | (sextet >> 4) } else { (bits << 6) | sextet };
        }
        Ok(Self(bits.to_be_bytes()))
    }
}

/// A partition by name, as clients see it. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: PartitionId,
}

impl TopicPartition {
    /// Names a partition.
    pub fn new(topic: impl Into<Arc<str>>, partition: PartitionId) -> Self {
        Self { topic: topic.into(), partition }
    }

    /// Whether its topic [`is_internal`].
    pub fn is_internal(&self) -> bool {
        is_internal(&self.topic)
    }
}

/// The name prefix of Connect's control topics.
pub const CONTROL_TOPIC_PREFIX: &str = "odeon-connect-";

/// Whether a topic is one that a broker keeps for itself; clients may read it but not write.
pub fn is_internal(topic: &str) -> bool {
    matches!(topic, "__consumer_offsets" | "__transaction_state" | "__share_group_state")
}

/// Whether a topic has users' records, and not the state of the brokers or of another part of Odeon.
///
/// The console and the CLI call all other topics internal: they hide them, or put them last. Kafka's protocol marks
/// only those that [`is_internal`] names.
pub fn is_user_topic(topic: &str) -> bool {
    !(is_internal(topic)
        || topic.starts_with(CONTROL_TOPIC_PREFIX)
        || topic == crate::mirror::REPORT_TOPIC
        || matches!(topic, "_schemas" | "connect-offsets" | "odeon-singletons"))
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_id_is_shown_as_kafka_shows_it() {
        assert_eq!(Uuid::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(Uuid::ONE.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
    }

    #[test]
    fn a_random_id_never_starts_with_a_dash() {
        for first in 0..=255 {
            let mut bytes = [7; 16];
            bytes[0] = first;
            assert!(!Uuid::from_random(bytes).to_string().starts_with('-'));
        }
    }

    proptest! {
        #[test]
        fn the_text_of_an_id_reads_back(bytes: [u8; 16]) {
            let id = Uuid(bytes);
            prop_assert_eq!(id.to_string().parse::<Uuid>(), Ok(id));
        }
    }
}
