use odeon_model::Uuid;

use super::session::{DeferredWatermarks, Follower, Leader, Next};
use super::wire::{FetchResponse, Outcome, Part, Position};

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
fn a_follower_is_sent_what_it_lacks_and_told_when_histories_differ() {
    let cases = [
        (
            at(20, 5),
            Some((5, 20)),
            Next::SendOutcome(Outcome::Records),
        ),
        (at(12, 5), Some((5, 20)), Next::Send),
        (at(12, 4), Some((4, 12)), Next::Send),
        (
            at(14, 4),
            Some((4, 12)),
            Next::SendOutcome(Outcome::Diverging(4, 12)),
        ),
        (
            at(14, 4),
            Some((3, 11)),
            Next::SendOutcome(Outcome::Diverging(3, 11)),
        ),
        (
            at(14, 4),
            None,
            Next::SendOutcome(Outcome::Diverging(-1, 20)),
        ),
        (at(0, -1), None, Next::SendOutcome(Outcome::OutOfRange(20))),
        (at(10, -1), None, Next::Send),
    ];
    for (position, end, expected) in cases {
        assert_eq!(
            Follower::new(position).next(&leader(end)),
            expected,
            "{position:?}"
        );
    }
    let old = Position {
        leader_epoch: 4,
        ..at(20, 4)
    };
    assert_eq!(
        Follower::new(old).next(&leader(None)),
        Next::SendOutcome(Outcome::NotLeader)
    );
}

#[test]
fn a_follower_is_sent_nothing_while_it_works_and_told_offsets_once() {
    let mut follower = Follower::new(at(12, 5));
    follower.is_busy = true;
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Nothing);
    let mut follower = Follower::new(at(20, 5));
    follower.told = (15, 10);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Nothing);
    follower.told = (14, 10);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::SendWatermark);
    follower.told = (15, 9);
    assert_eq!(
        follower.next(&leader(Some((5, 20)))),
        Next::SendOutcome(Outcome::Records)
    );
}

#[test]
fn a_follower_with_a_divergent_log_does_not_count_until_it_truncates() {
    // It has more of epoch 4 than the leader, who begins epoch 5 at 12.
    assert!(!Follower::new(at(16, 4)).agrees(&leader(Some((4, 12)))));
    assert!(Follower::new(at(12, 4)).agrees(&leader(Some((4, 12)))));
    assert!(Follower::new(at(20, 5)).agrees(&leader(Some((5, 20)))));
    assert!(Follower::new(at(0, -1)).agrees(&leader(None)));
    assert!(!Follower::new(at(21, -1)).agrees(&leader(None)));
    assert!(!Follower::new(at(14, 4)).agrees(&leader(None)));
    let old = Position {
        leader_epoch: 4,
        ..at(12, 4)
    };
    assert!(!Follower::new(old).agrees(&leader(Some((4, 12)))));
}

#[test]
fn a_report_that_predates_a_part_does_not_resend_it() {
    let mut follower = Follower::new(at(12, 5));
    (follower.sent, follower.is_busy) = (8, true);
    follower.moves(Position {
        flushed: 11,
        ..at(12, 5)
    });
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Nothing);
    let heard = Position {
        heard: 8,
        ..at(14, 5)
    };
    follower.moves(heard);
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Send);
    // A restarted follower has not received this part.
    (follower.sent, follower.is_busy) = (9, true);
    follower.moves(Position {
        heard: 0x9e37_79b9,
        ..at(14, 5)
    });
    assert_eq!(follower.next(&leader(Some((5, 20)))), Next::Send);
    assert_eq!(follower.sent, 0x9e37_79b9);
}

#[test]
fn a_response_round_trips_and_truncated_ones_are_rejected() {
    let part = |partition, records: &'static str| Part {
        key: (Uuid([7; 16]), partition),
        leader_epoch: 5,
        outcome: Outcome::Diverging(3, 4),
        high_watermark: 1,
        log_start: 2,
        sync_to: 4,
        copied_to: 0,
        provenance: Default::default(),
        tiered: None,
        number: 3,
        after: (4, 5),
        records: records.into(),
        is_piece: partition == 1,
    };
    let response = FetchResponse {
        known: true,
        parts: vec![part(0, "one"), part(1, ""), part(2, "three")],
    };
    let bytes = response.to_bytes().unwrap();
    assert_eq!(FetchResponse::parse(bytes.clone()).unwrap(), response);
    for len in 0..bytes.len() {
        assert!(FetchResponse::parse(bytes.slice(..len)).is_err(), "{len}");
    }
}

#[test]
fn the_largest_response_head_fits_its_limit() {
    let max = i64::MAX;
    let part = Part {
        key: (Uuid([255; 16]), i32::MAX),
        leader_epoch: i32::MAX,
        outcome: Outcome::Diverging(i32::MAX, max),
        high_watermark: max,
        log_start: max,
        sync_to: max,
        copied_to: max - 1,
        provenance: odeon_log::Provenance {
            removed_to: max - 2,
            removal_id: i64::MIN,
            imported_to: max - 3,
        },
        tiered: Some((Uuid([255; 16]), max, Some(u64::MAX))),
        number: u32::MAX,
        after: (max, u32::MAX),
        records: bytes::Bytes::new(),
        is_piece: false,
    };
    let response = FetchResponse {
        known: true,
        parts: vec![part; super::wire::MAX_PARTS],
    };
    assert_eq!(
        FetchResponse::parse(response.to_bytes().unwrap()).unwrap(),
        response
    );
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
