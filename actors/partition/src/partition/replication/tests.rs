use bytes::Bytes;
use odeon_mesh::{Chunk, FileRange, MAX_DATA_BYTES, MAX_MESSAGE_BYTES};
use odeon_model::Uuid;
use odeon_records::BatchBuilder;

use super::session::{DeferredWatermarks, Follower, Leader, Next};
use super::wire::{
    Fetch, FetchResponse, MAX_HEAD_BYTES, MAX_PARTS, MAX_REPLY_BYTES, MIN_REPLY_BYTES, Outcome,
    Part, Position,
};

/// A follower in epoch 5 that has all it has on disk.
pub(super) fn at(log_end: i64, last_epoch: i32) -> Position {
    Position {
        leader_epoch: 5,
        log_start: 0,
        log_end,
        flushed: log_end,
        last_epoch,
        has_bytes: 0,
        heard: 7,
        refuses: false,
    }
}

fn leader(end_of_last_epoch: Option<(i32, i64)>) -> Leader {
    Leader {
        leader_epoch: 5,
        log_start: 10,
        sync_to: 0,
        copied_to: 0,
        provenance: Default::default(),
        log_end: 20,
        high_watermark: 15,
        end_of_last_epoch,
        tiers: None,
    }
}

#[test]
fn a_follower_is_sent_its_missing_records_or_the_diverging_epoch() {
    let cases = [
        (at(20, 5), Some((5, 20)), Next::SendOutcome(Outcome::Records)),
        (at(12, 5), Some((5, 20)), Next::Send),
        (at(12, 4), Some((4, 12)), Next::Send),
        (at(14, 4), Some((4, 12)), Next::SendOutcome(Outcome::Diverging(4, 12))),
        (at(14, 4), Some((3, 11)), Next::SendOutcome(Outcome::Diverging(3, 11))),
        (at(14, 4), None, Next::SendOutcome(Outcome::Diverging(-1, 20))),
        (at(0, -1), None, Next::SendOutcome(Outcome::OutOfRange(20))),
        (at(10, -1), None, Next::Send),
    ];
    for (position, end, expected) in cases {
        assert_eq!(Follower::new(position).next(&leader(end)), expected, "{position:?}");
    }
    let old = Position { leader_epoch: 4, ..at(20, 4) };
    assert_eq!(Follower::new(old).next(&leader(None)), Next::SendOutcome(Outcome::NotLeader));
}

#[test]
fn a_busy_follower_is_sent_nothing_and_offsets_are_sent_once() {
    let mut follower = Follower::new(at(12, 5));
    follower.is_busy = true;
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Nothing);
    let mut follower = Follower::new(at(20, 5));
    follower.sent_offsets = (15, 10);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Nothing);
    follower.sent_offsets = (14, 10);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::SendWatermark);
    follower.sent_offsets = (15, 9);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::SendOutcome(Outcome::Records));
}

#[test]
fn a_follower_with_a_divergent_log_does_not_count_until_it_truncates() {
    // It has more of epoch 4 than the leader, whose epoch 5 begins at 12.
    assert!(!Follower::new(at(16, 4)).agrees(&leader(Some((4, 12)))));
    assert!(Follower::new(at(12, 4)).agrees(&leader(Some((4, 12)))));
    assert!(Follower::new(at(20, 5)).agrees(&leader(Some((5, 20)))));
    assert!(Follower::new(at(0, -1)).agrees(&leader(None)));
    assert!(!Follower::new(at(21, -1)).agrees(&leader(None)));
    assert!(!Follower::new(at(14, 4)).agrees(&leader(None)));
    let old = Position { leader_epoch: 4, ..at(12, 4) };
    assert!(!Follower::new(old).agrees(&leader(Some((4, 12)))));
}

#[test]
fn a_report_that_predates_a_part_does_not_resend_it() {
    let mut follower = Follower::new(at(12, 5));
    (follower.sent, follower.is_busy) = (8, true);
    follower.moves(Position { flushed: 11, ..at(12, 5) });
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Nothing);
    let heard = Position { heard: 8, ..at(14, 5) };
    follower.moves(heard);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Send);
    // A restarted follower has not received this part.
    (follower.sent, follower.is_busy) = (9, true);
    follower.moves(Position { heard: 0x9e37_79b9, ..at(14, 5) });
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Send);
    assert_eq!(follower.sent, 0x9e37_79b9);
}

/// A part of epoch 5 whose other fields have their longest encoding.
fn part<R>(records: R) -> Part<R> {
    let max = i64::MAX;
    Part {
        key: (Uuid([255; 16]), i32::MAX),
        leader_epoch: 5,
        outcome: Outcome::Diverging(i32::MAX, max),
        high_watermark: max - 4,
        log_start: max - 5,
        sync_to: max - 6,
        copied_to: max - 1,
        provenance: odeon_log::Provenance {
            removed_to: max - 2,
            removal_id: i64::MIN,
            imported_to: max - 3,
        },
        tiered: Some((Uuid([255; 16]), max, Some(u64::MAX))),
        number: u32::MAX,
        after: (max, u32::MAX),
        records,
        is_piece: true,
    }
}

fn encode(parts: Vec<Part<Chunk>>) -> Vec<Chunk> {
    FetchResponse { known: true, parts }.into_chunks().unwrap()
}

#[test]
fn a_response_round_trips_and_truncated_ones_are_rejected() {
    let records = ["one", "", "three"].map(Bytes::from);
    let parts = records.clone().map(Chunk::Memory).map(part);
    let bytes = Chunk::concat(&encode(parts.into())).unwrap();
    let parsed = FetchResponse::parse(bytes.clone()).unwrap();
    assert_eq!(parsed.parts, records.map(part));
    for len in 0..bytes.len() {
        assert!(FetchResponse::parse(bytes.slice(..len)).is_err(), "{len}");
    }
}

#[derive(Debug)]
struct InFile(usize);

impl FileRange for InFile {
    fn size_bytes(&self) -> usize {
        self.0
    }

    fn send(&mut self, _: std::os::fd::BorrowedFd<'_>) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

#[test]
fn records_from_a_file_are_rejected_if_a_batch_of_another_epoch_has_replaced_one() {
    let batch = |epoch: i32| {
        let mut builder = BatchBuilder::new();
        builder.push(1, None, Some(b"x"), &[]).unwrap();
        let mut bytes = builder.build().unwrap().to_vec();
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        bytes
    };
    for (epochs, is_accepted) in [([5, 5], true), ([5, 6], false), ([4, 5], false)] {
        let records = Bytes::from(epochs.map(batch).concat());
        let mut chunks = encode(vec![part(Chunk::File(Box::new(InFile(records.len()))))]);
        *chunks.last_mut().unwrap() = Chunk::Memory(records);
        let parsed = FetchResponse::parse(Chunk::concat(&chunks).unwrap());
        assert_eq!(parsed.is_ok(), is_accepted, "{epochs:?}");
    }
}

#[test]
fn the_records_of_a_response_fit_the_request_and_the_connection() {
    for (max_bytes, limit_bytes, expected) in [
        (0, MAX_DATA_BYTES, MIN_REPLY_BYTES),
        (500_000, MAX_DATA_BYTES, 500_000),
        (usize::MAX, MAX_DATA_BYTES, MAX_REPLY_BYTES),
        (usize::MAX, MAX_MESSAGE_BYTES, 384 * 1024 - 4),
    ] {
        let fetch = Fetch { progress: Default::default(), max_wait_ms: 0, max_bytes };
        assert_eq!(fetch.records_bytes(limit_bytes), expected);
    }
}

#[test]
fn the_largest_response_head_fits_its_limit() {
    let largest =
        |_| Part { leader_epoch: i32::MAX, ..part(Chunk::File(Box::new(InFile(usize::MAX)))) };
    let chunks = encode((0..MAX_PARTS).map(largest).collect());
    assert!(chunks[1].size_bytes() <= MAX_HEAD_BYTES);
}

#[test]
fn a_deferred_high_watermark_is_sent_after_the_interval_or_in_an_idle_response() {
    let (ms, key) = (std::time::Duration::from_millis, (Uuid::ONE, 0));
    let mut watermarks = DeferredWatermarks::default();
    watermarks.defer(key);
    assert!(watermarks.take_due(ms(99), false).is_empty());
    assert_eq!(watermarks.age(ms(99)), ms(99));
    assert_eq!(watermarks.take_due(ms(100), false), [key].into());
    assert_eq!(watermarks.age(ms(110)), ms(0));
    watermarks.defer(key);
    assert_eq!(watermarks.take_due(ms(110), true), [key].into());
}
