use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rumqttc::QoS;

use super::*;

const LIMIT: usize = 200;

/// The bytes of messages with these sizes, each followed by a ping response, and the frames that they stand for.
fn stream(messages: &[(bool, usize)]) -> (BytesMut, Vec<Frame>) {
    let (mut bytes, mut frames) = (BytesMut::new(), Vec::new());
    for &(has_id, size) in messages {
        let qos = if has_id {
            QoS::AtLeastOnce
        } else {
            QoS::AtMostOnce
        };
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
        (
            any::<bool>(),
            prop_oneof![0..3_usize, LIMIT - 1..LIMIT + 2, 0..20_000_usize],
        ),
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
        prop_assert_eq!(decode_all(&bytes, piece, LIMIT).unwrap(), frames);
    }

    #[test]
    fn corrupt_input_gives_an_error_or_payloads_within_the_limit(
        messages in messages(),
        changes in prop::collection::vec((0..24_usize, any::<u8>()), 1..4),
    ) {
        let (mut bytes, _) = stream(&messages);
        for (index, byte) in changes {
            let index = index % bytes.len();
            bytes[index] = byte;
        }
        for frame in decode_all(&bytes, 64, LIMIT).unwrap_or_default() {
            prop_assert!(!matches!(frame, Frame::Packet(Packet::Publish(it)) if it.payload.len() > LIMIT));
        }
    }
}

#[test]
fn an_oversized_payload_is_not_buffered() {
    let mut decoder = Decoder::new(LIMIT);
    decoder
        .input
        .extend_from_slice(&[0x30, 0xff, 0xff, 0xff, 0x7f, 0, 1, b'a']);
    assert!(matches!(
        decoder.next(),
        Ok(Some(Frame::Oversized(_, 268_435_452)))
    ));
    decoder.input.extend_from_slice(&[0x30; 1000]);
    assert!(matches!(decoder.next(), Ok(None)) && decoder.input.is_empty());
}
