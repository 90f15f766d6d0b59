use proptest::prelude::*;

use super::*;
use crate::varint::put_varint;

/// As a producer writes it.
fn record(deltas: [i32; 2], key: Option<usize>, value_bytes: usize) -> Vec<u8> {
    let mut body = vec![0];
    deltas
        .iter()
        .for_each(|delta| put_varint(&mut body, *delta));
    put_varint(&mut body, key.map_or(-1, |bytes| bytes as i32));
    body.resize(body.len() + key.unwrap_or(0), b'k');
    put_varint(&mut body, value_bytes as i32);
    body.resize(body.len() + value_bytes, b'v');
    body.push(0);
    let mut whole = Vec::new();
    put_varint(&mut whole, body.len() as i32);
    whole.extend(body);
    whole
}

proptest! {
    #[test]
    fn usual_records_are_seen_as_such(
        deltas in [0..1 << 20, 0..1 << 20],
        key in proptest::option::of(0usize..20_000),
        value_bytes in 0usize..20_000,
    ) {
        let record = record(deltas, key, value_bytes);
        let shape = RecordShape {
            timestamp_delta: i64::from(deltas[0]),
            offset_delta: deltas[1],
            has_key: key.is_some(),
        };
        prop_assert_eq!(usual_record(&record, &Limits::default()), Some((shape, &[][..])));
    }

    #[test]
    fn a_record_with_a_wrong_byte_is_the_same_to_both_ways(
        deltas in [0..300, 0..300],
        key in proptest::option::of(0usize..5),
        value_bytes in 0usize..80,
        at in any::<prop::sample::Index>(),
        byte in prop_oneof![0u8..8, Just(0x80), any::<u8>()],
    ) {
        let mut bytes = record(deltas, key, value_bytes);
        *at.get_mut(&mut bytes) = byte;
        if let Some((shape, behind)) = usual_record(&bytes, &Limits::default()) {
            let mut general = SliceSource::new(&bytes);
            prop_assert_eq!(walk_record(&mut general, &Limits::default()), Ok(shape));
            prop_assert_eq!(behind, general.at_hand());
        }
    }
}
