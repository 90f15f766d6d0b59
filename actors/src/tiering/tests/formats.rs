//! The stored formats, and reading batches from blocks.

use bytes::Bytes;
use odeon_model::Uuid;
use odeon_records::BatchBuilder;
use proptest::prelude::*;

use crate::tiering::span::Span;
use crate::tiering::{
    Block, FormatError, Manifest, RemoteSegment, SegmentMeta, TopicFile, envelope, fuzz_objects,
};

const SEGMENT: RemoteSegment = RemoteSegment {
    base_offset: 0,
    end_offset: 100,
    leader_epoch: 2,
    attempt: 0,
    size_bytes: 200,
    meta_bytes: 40,
    max_timestamp: -1,
    newest_ms: 1_000,
};
const MANIFEST: &str = "4f444d46019607c41000000000000000000000000000000001030592920005920232\
    919800640200ccc828ffcd03e899e559faa5c0d1a8";
const META: &str = "4f44534d01940091955a00ccc8ff099194040a7879c4020102e332fab31d1c9309";
const TOPIC: &str = r#"{"version":1,"checksum":"52584d047c4b1746","topic":
    {"name":"t","cluster_id":"c","partitions":2,"replication_factor":3,"settings":{"retention.ms":"-1"}}}"#;

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

#[test]
fn version_1_of_each_format_is_pinned() {
    let manifest = Manifest {
        number: 7,
        owner: Uuid::ONE,
        leader_epoch: 3,
        log_start: 5,
        epochs: vec![(0, 5), (2, 50)],
        segments: vec![SEGMENT],
    };
    assert_eq!(manifest.encode(), unhex(MANIFEST));
    assert_eq!(Manifest::decode(&unhex(MANIFEST)), Ok(manifest));
    let block =
        Block { end_offset: 90, position: 0, size_bytes: 200, max_timestamp: -1, checksum: 9 };
    let meta = SegmentMeta {
        attempt: 0,
        blocks: vec![block],
        aborted: vec![(4, 10, 120, 121)],
        producers: vec![1, 2],
    };
    assert_eq!(meta.encode(), unhex(META));
    assert_eq!(SegmentMeta::decode(&unhex(META), &SEGMENT), Ok(meta));
    let topic = TopicFile::decode(TOPIC.as_bytes()).unwrap();
    assert_eq!((&*topic.name, topic.partitions, topic.replication_factor), ("t", 2, 3));
    assert_eq!(TopicFile::decode(&topic.encode()), Ok(topic));
    assert_eq!(SEGMENT.name(), "00000000000000000000-2-0000000000000000");
}

#[test]
fn any_flipped_bit_is_rejected_and_breaks_no_parser_behind_the_checksum() {
    for intact in [unhex(MANIFEST), unhex(META), TOPIC.as_bytes().to_vec()] {
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Manifest::decode(&bytes).is_err() && SegmentMeta::decode(&bytes, &SEGMENT).is_err()
            );
            assert!(TopicFile::decode(&bytes).is_err(), "bit {bit}");
            fuzz_objects(&bytes[5..bytes.len() - 8]);
        }
    }
}

#[test]
fn a_gap_an_overlap_and_a_later_version_are_rejected() {
    for base_offset in [99, 101] {
        let segments = vec![SEGMENT, RemoteSegment { base_offset, end_offset: 200, ..SEGMENT }];
        let manifest = Manifest { segments, ..Manifest::default() };
        let expected = FormatError::Invalid("its segments have a gap or overlap");
        assert_eq!(Manifest::decode(&manifest.encode()), Err(expected));
    }
    let later = TOPIC.replace("\"version\":1", "\"version\":2");
    assert_eq!(TopicFile::decode(later.as_bytes()), Err(FormatError::Version(2)));
}

fn batch_at(offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    builder.push(0, None, None, &[]).unwrap();
    let mut bytes = Bytes::from(builder.build().unwrap()).to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn spans_return_exactly_the_batches_before_a_corrupt_block(
        offsets in prop::collection::btree_set(0..100_i64, 0..20),
        (from, span_bytes, read_bytes, corrupt) in (0..100_i64, 0..900_usize, 70..400_usize, 0..14_usize),
    ) {
        let offsets: Vec<i64> = offsets.into_iter().collect();
        let (mut meta, mut object, mut expected) = (SegmentMeta::default(), Vec::new(), Vec::new());
        let mut must_fail = false;
        for (index, offsets) in offsets.chunks(3).enumerate() {
            let mut bytes: Vec<u8> = offsets.iter().copied().flat_map(batch_at).collect();
            let end_offset = offsets[offsets.len() - 1] + 1;
            let (position, size_bytes) = (object.len() as u32, bytes.len() as u32);
            let checksum = envelope::checksum(&bytes);
            meta.blocks.push(Block { end_offset, position, size_bytes, max_timestamp: 0, checksum });
            bytes[7] ^= u8::from(index == corrupt);
            must_fail |= index == corrupt && end_offset > from;
            expected.extend(offsets.iter().copied().filter(|at| *at >= from && !must_fail).flat_map(batch_at));
            object.extend(bytes);
        }
        let (mut offset, mut found) = (from, Vec::new());
        while offset < SEGMENT.end_offset {
            let span = Span::new(&SEGMENT, &meta, offset, span_bytes);
            let bytes = Bytes::copy_from_slice(&object[span.range().start as usize..span.range().end as usize]);
            let Ok(content) = span.verify(bytes) else { break };
            while content.has_records_from(offset) {
                let read = content.read(offset, read_bytes, i64::MAX);
                prop_assert!((1..=read_bytes).contains(&read.records.len()));
                found.extend_from_slice(&read.records);
                offset = read.next_offset;
            }
            offset = content.span.end;
        }
        prop_assert_eq!((found, offset < SEGMENT.end_offset), (expected, must_fail));
    }
}
