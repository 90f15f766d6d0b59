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

/// Records that are alike, from offset delta 0 on; perhaps with a header of three bytes.
fn alike(count: i32, key: Option<usize>, value_bytes: usize, has_header: bool) -> Vec<Vec<u8>> {
    let one = |offset_delta| {
        let mut record = record([7, offset_delta], key, value_bytes);
        if has_header {
            let (_, body) = small_number(&record).unwrap();
            let body = [&body[..body.len() - 1], &[2, 2, b'h', 0]].concat();
            record.clear();
            put_varint(&mut record, body.len() as i32);
            record.extend(body);
        }
        record
    };
    (0..count).map(one).collect()
}

/// The shapes that a walk shows, by index.
fn seen(
    bytes: &[u8],
    count: usize,
    may_pass: bool,
) -> Result<Vec<Option<RecordShape>>, RecordsError> {
    let mut shapes = vec![None; count];
    let visit = |index: usize, shape| {
        shapes[index] = Some(shape);
        Ok::<_, RecordsError>(may_pass)
    };
    walk(
        &mut SliceSource::new(bytes),
        count,
        &Limits::default(),
        visit,
    )?;
    Ok(shapes)
}

#[test]
fn of_records_that_are_alike_one_in_a_run_is_seen_unless_all_are_asked_for() {
    for (key, has_header) in [(None, false), (Some(70), false), (Some(3), true)] {
        let bytes = alike(8_300, key, 100, has_header).concat();
        let shapes = seen(&bytes, 8_300, true).unwrap();
        let shown = shapes.iter().flatten().map(|shape| shape.offset_delta);
        assert!(shown.eq((0..8_300).step_by(RUN_RECORDS)));
        let shapes = seen(&bytes, 8_300, false).unwrap();
        assert!(shapes.iter().all(Option::is_some));
    }
}

#[test]
fn a_run_ends_with_the_record_count() {
    let bytes = alike(10, None, 100, false).concat();
    assert_eq!(seen(&bytes, 9, true), Err(BYTES_LEFT));
    assert_eq!(seen(&bytes, 11, true), Err(ENDS_EARLY));
}

#[test]
fn whatever_byte_of_a_run_is_wrong_nothing_passes_unseen_that_differs() {
    for (key, has_header) in [(None, false), (Some(2), true)] {
        // The second run has an offset delta of two bytes.
        let records = alike(67, key, 9, has_header);
        let (good, places) = (records.concat(), records[64..].concat().len());
        for at in (0..records[..3].concat().len()).chain(good.len() - places..good.len()) {
            for bit in 0..8 {
                let mut bytes = good.clone();
                bytes[at] ^= 1 << bit;
                let passed = seen(&bytes, 67, true).map(|mut shapes| {
                    for index in 1..shapes.len() {
                        let next = shapes[index - 1].map(|before| RecordShape {
                            offset_delta: before.offset_delta + 1,
                            ..before
                        });
                        shapes[index] = shapes[index].or(next);
                    }
                    shapes
                });
                assert_eq!(passed, seen(&bytes, 67, false), "bit {bit} of {at}");
            }
        }
    }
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
