use proptest::prelude::*;

use super::*;
use crate::varint::put_varint;

/// As a producer writes it.
fn record(deltas: [i32; 2], key: Option<usize>, value_bytes: usize) -> Vec<u8> {
    let mut body = vec![0];
    deltas.iter().for_each(|delta| put_varint(&mut body, *delta));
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

#[test]
fn a_walk_visits_every_record_and_rejects_a_wrong_count() {
    let records = (0..10).map(|offset_delta| record([7, offset_delta], None, 100));
    let bytes = records.collect::<Vec<_>>().concat();
    let offset_deltas = |count| {
        let mut deltas = Vec::new();
        let visit = |_, shape: RecordShape| {
            deltas.push(shape.offset_delta);
            Ok::<_, RecordsError>(())
        };
        let mut source = SliceSource::new(&bytes);
        walk(&mut source, count, &Limits::default(), visit).map(|()| deltas)
    };
    assert_eq!(offset_deltas(10), Ok((0..10).collect()));
    assert_eq!(offset_deltas(9), Err(BYTES_LEFT));
    assert_eq!(offset_deltas(11), Err(ENDS_EARLY));
}

proptest! {
    #[test]
    fn usual_records_take_the_fast_path(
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
    fn the_fast_and_general_paths_agree_on_a_corrupt_record(
        deltas in [0..300, 0..300],
        key in proptest::option::of(0usize..5),
        value_bytes in 0usize..80,
        at in any::<prop::sample::Index>(),
        byte in prop_oneof![0u8..8, Just(0x80), any::<u8>()],
    ) {
        let mut bytes = record(deltas, key, value_bytes);
        *at.get_mut(&mut bytes) = byte;
        if let Some((shape, following)) = usual_record(&bytes, &Limits::default()) {
            let mut general = SliceSource::new(&bytes);
            prop_assert_eq!(walk_record(&mut general, &Limits::default()), Ok(shape));
            prop_assert_eq!(following, general.at_hand());
        }
    }
}
