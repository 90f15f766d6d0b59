use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rumqttc::QoS;

use super::*;

const LIMIT: usize = 200;
/// A CONNACK, a message and a SUBACK with properties, and a DISCONNECT.
const VERSION_5: &[u8] = b"\x20\x0d\x01\0\x0a\x26\0\x01k\0\x01v\x13\0\x09\
    \x32\x0a\0\x01t\0\x07\x02\x01\x01hi\x90\x08\0\x01\x03\x1f\0\0\x01\x87\xe0\x01\x8e";

/// The bytes of messages with these sizes, each followed by a ping response, and the frames that they stand for.
fn stream(messages: &[(bool, usize)]) -> (BytesMut, Vec<Frame>) {
    let (mut bytes, mut frames) = (BytesMut::new(), Vec::new());
    for &(has_id, size) in messages {
        let qos = if has_id { QoS::AtLeastOnce } else { QoS::AtMostOnce };
        let message = |size| Publish {
            pkid: u16::from(has_id) * 300,
            ..Publish::new("a/b", qos, vec![0x30; size])
        };
        for packet in [Packet::Publish(message(size)), Packet::PingResp] {
            packet.write(&mut bytes, usize::MAX).unwrap();
        }
        frames.push(match size > LIMIT {
            true => Frame::Oversized(message(0), size),
            false => Frame::Packet(Packet::Publish(message(size))),
        });
        frames.push(Frame::Packet(Packet::PingResp));
    }
    (bytes, frames)
}

fn messages() -> impl Strategy<Value = Vec<(bool, usize)>> {
    prop::collection::vec(
        (any::<bool>(), prop_oneof![0..3_usize, LIMIT - 1..LIMIT + 2, 0..20_000_usize]),
        1..6,
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(32), ..ProptestConfig::default() })]

    #[test]
    fn packets_after_an_oversized_message_are_decoded_however_the_bytes_arrive(
        messages in messages(),
        piece in prop_oneof![1..10_usize, 1..5_000_usize],
    ) {
        let (bytes, frames) = stream(&messages);
        prop_assert_eq!(decode_all(&bytes, Version::V3, piece, LIMIT).unwrap(), frames);
    }

    #[test]
    fn corrupt_input_gives_an_error_or_payloads_within_the_limit(
        messages in messages(),
        changes in prop::collection::vec((0..48_usize, any::<u8>()), 1..4),
        version in prop::sample::select(&[Version::V3, Version::V5][..]),
    ) {
        let mut bytes = if version == Version::V3 { stream(&messages).0 } else { VERSION_5.into() };
        for (index, byte) in changes {
            let index = index % bytes.len();
            bytes[index] = byte;
        }
        for frame in decode_all(&bytes, version, 64, LIMIT).unwrap_or_default() {
            prop_assert!(!matches!(frame, Frame::Packet(Packet::Publish(it)) if it.payload.len() > LIMIT));
        }
    }
}

#[test]
fn an_oversized_payload_is_not_buffered() {
    let mut decoder = Decoder::new(Version::V3, LIMIT);
    decoder.input.extend_from_slice(&[0x30, 0xff, 0xff, 0xff, 0x7f, 0, 1, b'a']);
    assert!(matches!(decoder.next(), Ok(Some(Frame::Oversized(_, 268_435_452)))));
    decoder.input.extend_from_slice(&[0x30; 1000]);
    assert!(matches!(decoder.next(), Ok(None)) && decoder.input.is_empty());
}

#[test]
fn the_properties_of_mqtt_5_are_skipped_however_the_bytes_arrive() {
    use rumqttc::SubscribeReasonCode::{Failure, Success};
    let expected = [
        Frame::ConnAck {
            has_resumed: true,
            code: 0,
            limits: Limits { keep_alive_seconds: Some(9), ..Limits::default() },
        },
        Frame::Packet(Packet::Publish(Publish {
            pkid: 7,
            ..Publish::new("t", QoS::AtLeastOnce, "hi")
        })),
        Frame::Packet(Packet::SubAck(rumqttc::SubAck::new(
            1,
            vec![Success(QoS::AtLeastOnce), Failure],
        ))),
        Frame::Disconnect(0x8e),
    ];
    for piece in 1..VERSION_5.len() {
        assert_eq!(decode_all(VERSION_5, Version::V5, piece, 2).unwrap(), expected);
    }
}

#[test]
fn a_publisher_gets_the_limits_and_the_reason_codes_of_mqtt_5() {
    let bytes =
        b"\x20\x0f\0\0\x0c\x21\0\x14\x24\x01\x25\0\x27\0\0\x01\0\x40\x02\0\x01\x50\x04\0\x02\x87\0";
    let limits = Limits {
        keep_alive_seconds: None,
        receive_maximum: Some(20),
        max_qos: Some(1),
        max_packet_bytes: Some(256),
        rejects_retained: true,
    };
    let expected = [
        Frame::ConnAck { has_resumed: false, code: 0, limits },
        Frame::Ack { kind: AckKind::Acknowledged, id: 1, code: 0 },
        Frame::Ack { kind: AckKind::Received, id: 2, code: 0x87 },
    ];
    assert_eq!(decode_all(bytes, Version::V5, 3, 0).unwrap(), expected);
}
