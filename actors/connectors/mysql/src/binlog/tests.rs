use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::dump::FileState;
use super::event::{Event, HEADER_BYTES, Header, RawEvent};
use super::json;
use super::rows::{self, Layout};
use super::table_map::{self, TableMap};
use crate::cell::{Cell, Civil};
use crate::charset::Charsets;
use crate::reader::Reader;

/// The events of `fixtures/events.sql`, without the file's magic number.
const EVENTS: &[u8] = include_bytes!("../../fixtures/events.binlog").split_at(4).1;

fn read(mut bytes: &[u8]) -> Vec<RawEvent> {
    let (mut file, mut events) = (FileState::default(), Vec::new());
    while let Ok(header) = Header::read(bytes) {
        let event = bytes.split_off(..header.size as usize).unwrap();
        events.push(file.event(header, Bytes::copy_from_slice(event)).unwrap());
    }
    events
}

#[test]
fn a_real_binlog_gives_its_gtids_columns_and_rows() {
    let events = read(EVENTS);
    let gtids = events.iter().filter_map(|raw| match raw.parse().unwrap() {
        Event::Start(start) => start.gtid.map(|gtid| gtid.to_string()),
        _ => None,
    });
    assert_eq!(gtids.collect::<Vec<_>>()[1], "00000000-0000-0000-0000-0000000000ff:batch:300");

    let of_type = |code| events.iter().find(|raw| raw.header.code == code).unwrap();
    let (name, rest) = table_map::name(&of_type(19).body).unwrap();
    let mut map = TableMap::parse(rest, &Charsets::default(), false).unwrap();
    map.describe(&Charsets::default());
    let table = map.described.unwrap();
    assert_eq!((name.to_string(), table.key()), ("test.t".to_owned(), vec![0]));
    assert_eq!(table.columns[9].labels, ["a", "b"]);
    let layout = map.storage.iter().zip(&table.columns);
    let layout: Vec<_> = layout
        .map(|(storage, column)| Layout { storage: *storage, is_unsigned: column.unsigned })
        .collect();

    let update = of_type(39).rows().unwrap();
    let (mut reader, mut before, mut after) = (Reader::new(&update.images), Vec::new(), Vec::new());
    rows::image(&mut reader, &layout, &mut before).unwrap();
    rows::partial_image(&mut reader, &layout, &before, &mut after).unwrap();
    let expected = [
        Cell::Integer(-2),
        Cell::Integer(-1),
        Cell::Decimal("-1234567890.0000000001".into()),
        Cell::Float(1.5),
        Cell::Integer(257),
        Cell::Micros(-1_500_000),
        Cell::Civil(Civil { year: 2024, month: 2, day: 29, micros: 3_723_000_004 }),
        Cell::Integer(2024),
        Cell::Bytes("é".as_bytes()),
        Cell::Integer(2),
        Cell::Integer(1),
    ];
    assert_eq!(before[..11], expected);
    assert_eq!(after[12], Cell::Json(r#"{"a":[2.50,0.001,"2020-01-02"],"b c":null}"#.to_owned()));
    assert_eq!(crate::fuzz::binlog(EVENTS).0, 3);
}

/// All events as one compressed transaction, which claims to hold `extra` more bytes than it does.
fn compressed(extra: u16) -> Vec<u8> {
    let packed = zstd::encode_all(EVENTS, 1).unwrap();
    let field = |id, value: u16| [&[id, 3, 252][..], &value.to_le_bytes()].concat();
    let fields = [
        field(1, packed.len() as u16),
        field(2, 0),
        field(3, EVENTS.len() as u16 + extra),
        vec![0],
    ]
    .concat();
    let size = (HEADER_BYTES + fields.len() + packed.len()) as u32;
    [&[0, 0, 0, 0, 40, 0, 0, 0, 0][..], &size.to_le_bytes(), &[0; 6], &fields, &packed].concat()
}

#[test]
fn a_compressed_transaction_is_unpacked_or_rejected_but_never_skipped() {
    assert_eq!(
        crate::fuzz::binlog(&compressed(0)),
        (3, "the server closed the connection".to_owned())
    );
    let mut corrupt = compressed(0);
    corrupt[HEADER_BYTES + 16] ^= 1;
    for bytes in [corrupt, compressed(100)] {
        assert!(crate::fuzz::binlog(&bytes).1.contains("cannot be unpacked"));
    }
}

/// MariaDB 11.4 does not fill in the positions of the events inside a transaction.
#[test]
fn events_with_the_position_zero_are_placed_by_their_sizes() {
    let places = |bytes| read(bytes).iter().map(|raw| (raw.start, raw.end)).collect::<Vec<_>>();
    let mut zeroed = EVENTS.to_vec();
    for raw in read(EVENTS).iter().filter(|raw| matches!(raw.header.code, 2 | 19 | 30 | 39)) {
        zeroed[raw.start as usize - 4..][13..17].fill(0);
    }
    assert_eq!(places(&zeroed), places(EVENTS));
    assert_eq!(places(EVENTS).last().unwrap().1, EVENTS.len() as u64 + 4);
}

#[test]
fn positions_continue_beyond_four_gibibytes() {
    let mut file = FileState::default();
    let mut end_of = |end| {
        let header = Header { code: 16, size: HEADER_BYTES as u32, end, ..Header::default() };
        file.event(header, Bytes::from_static(&[0; HEADER_BYTES])).unwrap().end
    };
    assert_eq!([end_of(u32::MAX - 9), end_of(9)], [(1 << 32) - 10, (1 << 32) + 9]);
}

#[test]
fn json_that_contains_itself_is_rejected() {
    // An array whose two members are both the array.
    let error = json::to_text(&[2, 2, 0, 10, 0, 2, 0, 0, 2, 0, 0]).unwrap_err();
    assert!(error.to_string().contains("refers to itself"), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn mutated_events_and_responses_never_panic(edits in prop::collection::vec(any::<(Index, u8)>(), 1..6)) {
        let mutated = |bytes: &[u8]| {
            let mut bytes = bytes.to_vec();
            edits.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
            bytes
        };
        crate::fuzz::binlog(&mutated(EVENTS));
        crate::fuzz::responses(&mutated(b"\x01\ndef\n\xfe\n\x02ab\n\xfe\n2024-02-29 01:02:03.4\n7:1-5:tag:2,0-1-2"));
    }
}
