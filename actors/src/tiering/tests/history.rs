//! The proof of a manifest's lineage, and the rebuild of a manifest.

use odeon_log::Anchor;
use odeon_records::{BatchBuilder, BatchHeader};

use crate::tiering::lineage::{anchored_end, first_conflict};
use crate::tiering::repair::{GAP, append};
use crate::tiering::{Manifest, RemoteSegment};

fn segment(base_offset: i64, end_offset: i64, attempt: u64) -> RemoteSegment {
    RemoteSegment { base_offset, end_offset, attempt, meta_bytes: 1, ..RemoteSegment::default() }
}

fn batch(base_offset: i64, values: &[&str]) -> BatchHeader {
    let mut batch = BatchBuilder::new();
    for value in values {
        batch.push(1, None, Some(value.as_bytes()), &[]).unwrap();
    }
    BatchHeader { base_offset, ..BatchHeader::parse(&batch.build().unwrap()).unwrap() }
}

#[test]
fn anchors_prove_a_manifest_only_up_to_the_last_segment_that_it_lists() {
    let manifest = Manifest {
        segments: vec![segment(0, 10, 1), segment(10, 20, 2), segment(20, 30, 3)],
        ..Manifest::default()
    };
    let proven = |anchors: &[(u64, i64)], local_start| {
        let anchor = |&(segment_id, end)| Anchor { segment_id, end };
        let anchors: Vec<_> = anchors.iter().map(anchor).collect();
        anchored_end(&manifest, &anchors, local_start)
    };
    assert_eq!(proven(&[(1, 10), (3, 25)], 20), Some(25));
    assert_eq!(proven(&[(1, 10), (7, 20), (8, 30)], 30), Some(10));
    assert_eq!(proven(&[(7, 30)], 30), Some(0));
    assert_eq!(proven(&[(1, 10)], 20), None, "an older release removed 10..20");
}

#[test]
fn batches_agree_despite_compaction_but_not_with_other_records_at_the_same_offsets() {
    let local = [batch(0, &["a", "b"]), batch(2, &["c"])];
    for (own, other) in [(&local[..], &local[..]), (&local, &local[1..]), (&local[1..], &local)] {
        assert_eq!(first_conflict(own, other), None);
    }
    let compacted = BatchHeader { record_count: 1, crc: 0, ..local[0] };
    assert_eq!(first_conflict(&local, &[compacted]), None);
    assert_eq!(first_conflict(&local, &[local[0], batch(2, &["x"])]), Some(2));
    assert_eq!(first_conflict(&local, &[batch(0, &["a"])]), Some(0));
    assert_eq!(first_conflict(&local, &[batch(1, &["b", "c"])]), Some(0));
}

#[test]
fn a_rebuild_takes_the_attempt_that_is_continued_and_lists_uncovered_offsets_as_a_gap() {
    let mut manifest = Manifest { segments: vec![segment(0, 10, 1)], ..Manifest::default() };
    let found = [segment(10, 25, 2), segment(10, 20, 3), segment(20, 30, 5), segment(40, 50, 6)];
    append(&mut manifest, &found);
    manifest.validate().unwrap();
    let attempts: Vec<_> = manifest.segments.iter().map(|one| one.attempt).collect();
    assert_eq!(attempts, [1, 3, 5, GAP, 6]);
}
