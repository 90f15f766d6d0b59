//! Encodes and decodes the records of `__consumer_offsets`, in Kafka's format.
//!
//! | key's version | key | value |
//! |---|---|---|
//! | 0, 1 | group, topic, partition | an offset; versions 0 to 4 |
//! | 2 | group | a classic group: generation, protocol, leader, members; versions 0 to 4 |
//! | 3 to 8, 16 | a consumer group and its members | see [`ConsumerRecord`] |
//! | 10 to 15, 10000 | a share group and its delivery state | see [`ShareRecord`] |
//! | 17, 19 to 23 | a streams group and its topology | see [`StreamsRecord`] |
//! | others | other kinds of groups | skipped here |
//!
//! A record without a value is a tombstone. As in Kafka 4.4 (`GroupCoordinatorRecordHelpers`), classic groups are
//! written in version 3, and offsets in version 4, or in version 1 if they have their own expiry time.

use bytes::Bytes;
use odeon_schema::group::{
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, LegacyOffsetCommitValue,
    OffsetCommitKey, OffsetCommitValue,
};
use odeon_schema::{DecodeError, Decoder, EncodeError, Message, Record};

use super::consumer::ConsumerRecord;
use super::offsets::CommittedOffset;
use super::share::ShareRecord;
use super::streams::StreamsRecord;
use crate::coordinators::CoordinatorRecord;
use crate::coordinators::record::{read_value, record_bytes, split_prefix};

/// A decoded record. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum GroupRecord {
    Offset {
        group: String,
        topic: String,
        partition: i32,
        value: Option<CommittedOffset>,
    },
    /// A classic group.
    Group {
        group: String,
        value: Option<GroupMetadataValue>,
    },
    Share {
        group: String,
        record: ShareRecord,
    },
    Streams {
        group: String,
        record: StreamsRecord,
    },
    Consumer {
        group: String,
        record: ConsumerRecord,
    },
}

impl GroupRecord {
    pub(crate) fn group(&self) -> &str {
        match self {
            Self::Offset { group, .. }
            | Self::Group { group, .. }
            | Self::Share { group, .. }
            | Self::Streams { group, .. }
            | Self::Consumer { group, .. } => group,
        }
    }
}

const GROUP_VALUE_VERSION: i16 = 3;
const OFFSET_VALUE_VERSION: i16 = 4;
const EXPIRING_OFFSET_VALUE_VERSION: i16 = 1;
/// Later versions only add tagged fields, so they are decoded as this version.
const NEWEST_VALUE_VERSION: i16 = 4;

/// Encodes a committed offset, or a tombstone for `None`.
pub(crate) fn offset_record(
    group: &str,
    topic: &str,
    partition: i32,
    value: Option<&CommittedOffset>,
) -> Result<CoordinatorRecord, EncodeError> {
    let key = OffsetCommitKey { group: group.to_owned(), topic: topic.to_owned(), partition };
    let version = match value.and_then(|value| value.expire_timestamp_ms) {
        Some(_) => EXPIRING_OFFSET_VALUE_VERSION,
        None => OFFSET_VALUE_VERSION,
    };
    let value = value.map(|value| OffsetCommitValue {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata.clone(),
        commit_timestamp: value.commit_timestamp_ms,
        expire_timestamp: value.expire_timestamp_ms.unwrap_or(-1),
        topic_id: value.topic_id,
        unknown_tagged_fields: Vec::new(),
    });
    record_bytes(&key, value.as_ref(), version)
}

/// Encodes a classic group, or a tombstone for `None`.
pub(crate) fn group_record(
    group: &str,
    value: Option<&GroupMetadataValue>,
) -> Result<CoordinatorRecord, EncodeError> {
    let key = GroupMetadataKey { group: group.to_owned() };
    record_bytes(&key, value, GROUP_VALUE_VERSION)
}

/// Decodes a record. Returns `None` if its key type is unknown.
pub(crate) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<GroupRecord>, DecodeError> {
    let (kind, key) = split_prefix(key)?;
    let decoded = match kind {
        LegacyOffsetCommitKey::API_KEY | OffsetCommitKey::API_KEY => {
            // Both keys have the same layout, and their values share one sequence of versions.
            let key = OffsetCommitKey::decode(&mut Decoder::new(key), 0)?;
            let value = value.map(offset_value).transpose()?;
            GroupRecord::Offset {
                group: key.group,
                topic: key.topic,
                partition: key.partition,
                value,
            }
        }
        GroupMetadataKey::API_KEY => {
            let key = GroupMetadataKey::decode(&mut Decoder::new(key), 0)?;
            let value = value.map(|bytes| read_value(bytes, NEWEST_VALUE_VERSION)).transpose()?;
            GroupRecord::Group { group: key.group, value }
        }
        kind => {
            if let Some((group, record)) = ShareRecord::decode(kind, key.clone(), value)? {
                return Ok(Some(GroupRecord::Share { group, record }));
            }
            if let Some((group, record)) = StreamsRecord::decode(kind, key.clone(), value)? {
                return Ok(Some(GroupRecord::Streams { group, record }));
            }
            let consumer = ConsumerRecord::decode(kind, key, value)?;
            return Ok(consumer.map(|(group, record)| GroupRecord::Consumer { group, record }));
        }
    };
    Ok(Some(decoded))
}

fn offset_value(bytes: &Bytes) -> Result<CommittedOffset, DecodeError> {
    let (version, rest) = split_prefix(bytes)?;
    let mut decoder = Decoder::new(rest);
    if version == 0 {
        let value = LegacyOffsetCommitValue::decode(&mut decoder, 0)?;
        return Ok(CommittedOffset {
            offset: value.offset,
            leader_epoch: -1,
            metadata: value.metadata,
            commit_timestamp_ms: value.commit_timestamp,
            expire_timestamp_ms: None,
            topic_id: odeon_model::Uuid::ZERO,
        });
    }
    let value = OffsetCommitValue::decode(&mut decoder, version.min(NEWEST_VALUE_VERSION))?;
    Ok(CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata,
        commit_timestamp_ms: value.commit_timestamp,
        expire_timestamp_ms: (value.expire_timestamp != -1).then_some(value.expire_timestamp),
        topic_id: value.topic_id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use odeon_model::Uuid;
    use odeon_schema::group::MemberMetadata;

    fn committed() -> CommittedOffset {
        CommittedOffset {
            offset: 42,
            leader_epoch: 7,
            metadata: "m".to_owned(),
            commit_timestamp_ms: 1_000,
            expire_timestamp_ms: None,
            topic_id: Uuid::ONE,
        }
    }

    fn from_hex(text: &str) -> Bytes {
        let digit = |index| u8::from_str_radix(&text[index..index + 2], 16).unwrap();
        (0..text.len()).step_by(2).map(digit).collect()
    }

    /// Key and value as Kafka 4.4.0 writes them (`GroupCoordinatorRecordSerde`).
    #[test]
    fn records_have_the_bytes_that_kafka_writes() {
        let offset_key = "000100036772700005746f70696300000003";
        let table = [
            (
                Some(CommittedOffset {
                    metadata: "meta".to_owned(),
                    topic_id: Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9]),
                    ..committed()
                }),
                "0004000000000000002a00000007056d65746100000000000003e8\
                 01001000000000000000000000000000000009",
            ),
            (
                Some(CommittedOffset {
                    leader_epoch: -1,
                    metadata: String::new(),
                    topic_id: Uuid::ZERO,
                    ..committed()
                }),
                "0004000000000000002affffffff0100000000000003e800",
            ),
            (
                Some(CommittedOffset {
                    metadata: "meta".to_owned(),
                    expire_timestamp_ms: Some(2_000),
                    topic_id: Uuid::ZERO,
                    ..committed()
                }),
                "0001000000000000002a00046d65746100000000000003e800000000000007d0",
            ),
            (None, ""),
        ];
        for (value, wanted) in table {
            let record = offset_record("grp", "topic", 3, value.as_ref()).unwrap();
            assert_eq!(record.key, from_hex(offset_key));
            assert_eq!(record.value, value.map(|_| from_hex(wanted)));
        }
        let group = GroupMetadataValue {
            protocol_type: "consumer".to_owned(),
            generation: 4,
            protocol: Some("range".to_owned()),
            leader: Some("m".to_owned()),
            current_state_timestamp: 5,
            members: vec![MemberMetadata {
                member_id: "m".to_owned(),
                group_instance_id: Some("i".to_owned()),
                client_id: "c".to_owned(),
                client_host: "/h".to_owned(),
                rebalance_timeout: 60_000,
                session_timeout: 10_000,
                subscription: Bytes::from_static(&[1, 2]),
                assignment: Bytes::from_static(&[3]),
                ..MemberMetadata::default()
            }],
            ..GroupMetadataValue::default()
        };
        let record = group_record("grp", Some(&group)).unwrap();
        assert_eq!(record.key, from_hex("00020003677270"));
        let wanted = "00030008636f6e73756d657200000004000572616e676500016d0000000000000005\
                      0000000100016d00016900016300022f680000ea60000027100000000201020000000103";
        assert_eq!(record.value, Some(from_hex(wanted)));
        assert_eq!(group_record("grp", None).unwrap().key, from_hex("00020003677270"));
    }

    #[test]
    fn an_offset_reads_back_and_has_kafkas_bytes() {
        let record = offset_record("g", "t", 3, Some(&committed())).unwrap();
        assert_eq!(&record.key[..], b"\0\x01\0\x01g\0\x01t\0\0\0\x03");
        let value = record.value.clone().unwrap();
        assert_eq!(&value[..2], b"\0\x04");
        assert_eq!(&value[2..16], b"\0\0\0\0\0\0\0\x2a\0\0\0\x07\x02m");
        let decoded = decode(&record.key, record.value.as_ref()).unwrap().unwrap();
        let (group, topic) = ("g".to_owned(), "t".to_owned());
        let wanted = GroupRecord::Offset { group, topic, partition: 3, value: Some(committed()) };
        assert_eq!(decoded, wanted);
    }

    #[test]
    fn an_offset_with_its_own_expiry_is_written_in_version_1() {
        let value = CommittedOffset { expire_timestamp_ms: Some(9), ..committed() };
        let record = offset_record("g", "t", 3, Some(&value)).unwrap();
        assert_eq!(&record.value.as_ref().unwrap()[..2], b"\0\x01");
        let decoded = decode(&record.key, record.value.as_ref()).unwrap().unwrap();
        let GroupRecord::Offset { value: Some(read), .. } = decoded else { panic!("{decoded:?}") };
        assert_eq!(read.expire_timestamp_ms, Some(9));
    }

    #[test]
    fn a_group_reads_back() {
        let value = GroupMetadataValue {
            protocol_type: "consumer".to_owned(),
            generation: 4,
            protocol: Some("range".to_owned()),
            leader: Some("a".to_owned()),
            current_state_timestamp: 5,
            members: vec![MemberMetadata {
                member_id: "a".to_owned(),
                subscription: Bytes::from_static(b"s"),
                assignment: Bytes::from_static(b"x"),
                ..MemberMetadata::default()
            }],
            ..GroupMetadataValue::default()
        };
        let record = group_record("g", Some(&value)).unwrap();
        assert_eq!(&record.key[..], b"\0\x02\0\x01g");
        assert_eq!(&record.value.as_ref().unwrap()[..2], b"\0\x03");
        let decoded = decode(&record.key, record.value.as_ref()).unwrap();
        assert_eq!(decoded, Some(GroupRecord::Group { group: "g".to_owned(), value: Some(value) }));
    }

    #[test]
    fn unknown_records_are_skipped_and_malformed_ones_are_rejected() {
        assert_eq!(decode(&Bytes::from_static(b"\0\x09\0\x01g"), None), Ok(None));
        assert!(decode(&Bytes::from_static(b"\0"), None).is_err());
        assert!(decode(&Bytes::from_static(b"\0\x01\0\x09g"), None).is_err());
        let key = group_record("g", None).unwrap().key;
        assert!(decode(&key, Some(&Bytes::from_static(b"\0\x03\0"))).is_err());
    }

    #[test]
    fn a_name_too_long_for_the_format_is_rejected() {
        assert!(group_record(&"g".repeat(40_000), None).is_err());
    }
}
