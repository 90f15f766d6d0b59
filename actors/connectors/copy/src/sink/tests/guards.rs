//! Each guard, and the remedy that ends it.

use futures_util::FutureExt;
use odeon_connect::Bookmark;
use odeon_connect::copies::TableState::{
    Blocked, Different, Equal, Excluded, Incomplete, NeedsApproval, Waiting,
};
use odeon_connect_cdc::copy::digest::Column;
use odeon_connect_cdc::copy::wire::Body;
use odeon_connect_cdc::copy::wire::Kind::{Repair, Verify};

use super::World;
use super::memory::{REJECTED, ROUNDED};
use crate::sink::state::Presence;

/// A copy of 100 rows, whose source has lost the first `count` without logging that.
fn with_stale(count: i64) -> World {
    let mut world = World::loaded(100);
    world.source.retain(|key, _| *key >= count);
    world
}

/// A repair that has counted five stale rows, and deleted none.
fn about_to_delete() -> World {
    let mut world = with_stale(5);
    world.send_pass(Repair, |_| {});
    world.catch_up();
    assert_eq!(world.target.state.deletion(), Some((2, 5)));
    world
}

#[test]
fn a_verification_counts_differences_without_writing_and_requests_a_repair() {
    let mut world = with_stale(3);
    world.source.extend([(50, 0), (51, 0), (200, 0)]);
    let before = world.target.rows.clone();
    assert_eq!(world.pass(Verify), Different);
    let result = world.state().verification.unwrap();
    assert_eq!((result.missing, result.wrong, result.stale), (1, 2, 3));
    assert!(world.target.rows == before && world.target.state.wants_repair());
    assert_eq!(world.pass(Repair), Equal);
    assert!(world.target.rows == world.source && world.target.marks.is_empty());
}

#[test]
fn a_foreign_table_is_not_written_until_it_is_dropped() {
    let mut world = with_stale(5);
    world.target.presence = Presence::Foreign;
    world.change(50, None);
    assert_eq!((world.pass(Repair), world.target.rows.len()), (Blocked, 100));
    world.target.presence = Presence::Missing;
    assert_eq!((world.settle(), world.target.state.wants_repair()), (Waiting, true));
    assert_eq!((world.pass(Repair), world.target.rows.len()), (Equal, 94));
}

#[test]
fn a_table_that_is_replaced_just_before_a_deletion_keeps_its_rows() {
    let mut world = about_to_delete();
    world.target.is_being_replaced = true;
    assert!(world.maintain(world.state()).is_err());
    assert_eq!((world.settle(), world.target.rows.len()), (Blocked, 100));
}

#[test]
fn a_trigger_stops_a_repair_at_any_stage_until_it_is_dropped() {
    for (received, rows) in [(0, 100), (1, 100), (3, 101)] {
        let mut world = with_stale(5);
        world.source.insert(200, 0);
        world.send_pass(Repair, |_| {});
        (0..received).for_each(|_| world.receive(world.state()).unwrap());
        world.target.obstacle = Some("the trigger audit".into());
        assert_eq!((world.settle(), world.target.rows.len()), (Blocked, rows));
        world.target.obstacle = None;
        assert_eq!((world.settle(), world.target.state.wants_repair()), (Waiting, true));
    }
}

#[test]
fn hidden_rows_are_deleted_only_with_approval_and_never_called_equal() {
    let mut world = with_stale(1);
    world.send_pass(Repair, |body| {
        if let Body::End { hidden, .. } = body {
            *hidden = Some("row security".into());
        }
    });
    assert_eq!((world.settle(), world.target.rows.len()), (NeedsApproval, 100));
    assert_eq!((world.approve(), world.target.rows.len()), (Incomplete, 99));
}

#[test]
fn a_row_whose_key_cannot_be_marked_is_not_deleted() {
    let mut world = with_stale(0);
    world.target.unmarkable = Some(7);
    assert_eq!((world.pass(Repair), world.target.rows.len()), (NeedsApproval, 100));
}

#[test]
fn another_database_writes_nothing_before_approval() {
    let mut world = with_stale(5);
    world.origin = "other".into();
    world.change(50, None);
    assert_eq!((world.pass(Repair), world.target.rows.len()), (NeedsApproval, 100));
    assert_eq!((world.approve(), world.target.state.wants_repair()), (Waiting, true));
    assert_eq!((world.pass(Repair), world.target.rows.len()), (Equal, 94));
}

#[test]
fn a_new_table_of_another_database_is_not_created() {
    let mut world = World { origin: "other".into(), ..World::default() };
    world.target.state.inherit_origin(&["first".to_owned()], "other");
    assert_eq!((world.pass(Repair), world.target.presence), (NeedsApproval, Presence::Missing));
}

#[test]
fn deleting_more_than_a_quarter_needs_an_approval_of_that_pass() {
    assert_eq!(with_stale(25).pass(Repair), Equal);
    let mut world = with_stale(26);
    // The rows that the repair adds do not raise its limit.
    world.source.extend((200..300).map(|key| (key, 0)));
    assert_eq!(world.pass(Repair), NeedsApproval);
    let token = world.target.state.approval().unwrap();
    world.send_pass(Repair, |_| {});
    world.send(Body::Approve { token });
    assert_eq!((world.settle(), world.target.rows.len()), (NeedsApproval, 200));
    assert_eq!((world.approve(), world.target.rows.len()), (Equal, 174));
}

#[test]
fn deletions_add_up_until_a_clean_verification() {
    for (between, expected) in [(Repair, NeedsApproval), (Verify, Equal)] {
        let mut world = with_stale(15);
        assert_eq!((world.pass(Repair), world.pass(between)), (Equal, Equal));
        world.source.retain(|key, _| *key >= 30);
        assert_eq!(world.pass(Repair), expected);
    }
}

#[test]
fn a_repair_deletes_no_more_rows_than_it_counted() {
    let mut world = about_to_delete();
    world.target.rows.extend((200..300).map(|key| (key, 0)));
    assert_eq!((world.settle(), world.target.rows.len()), (Waiting, 195));
}

#[test]
fn a_pass_that_lacks_a_key_deletes_nothing() {
    let mut world = with_stale(0);
    world.send_pass(Repair, |body| {
        if let Body::Chunk { entries, .. } = body {
            entries.pop();
        }
    });
    assert_eq!((world.settle(), world.target.rows.len()), (Waiting, 100));
}

#[test]
fn a_gap_or_lost_marks_cancel_a_deletion() {
    let mut world = about_to_delete();
    world.change(0, Some(1));
    world.restart(1);
    assert_eq!((world.settle(), world.target.rows.len()), (Waiting, 100));
    let mut world = about_to_delete();
    world.target.marks.clear();
    assert_eq!((world.settle(), world.target.rows.len()), (Waiting, 100));
}

#[test]
fn a_key_that_returns_during_the_deletion_stays_and_the_next_pass_waits() {
    let mut world = about_to_delete();
    world.change(0, Some(1));
    assert_eq!((world.pass(Verify), world.target.rows.len()), (Equal, 96));
}

#[test]
fn a_replaced_task_at_the_same_offset_cannot_delete() {
    let mut world = about_to_delete();
    let replaced = world.state();
    world.restart(0);
    assert!(world.maintain(replaced).is_err());
    assert_eq!(world.target.rows.len(), 100);
}

#[test]
fn a_changed_key_blocks_the_table_until_its_copy_is_dropped() {
    let mut world = with_stale(5);
    for (presence, expected) in [(Presence::Own, (Blocked, 100)), (Presence::Missing, (Equal, 95))]
    {
        world.target.presence = presence;
        world.send_pass(Repair, |body| {
            if let Body::Begin { shape, .. } | Body::Chunk { shape, .. } = body {
                shape.key = vec![0, 1];
            }
        });
        assert_eq!((world.settle(), world.target.rows.len()), expected);
    }
}

#[test]
fn rejected_and_altered_rows_are_reported_without_endless_repairs() {
    let mut world = with_stale(0);
    world.change(1, Some(REJECTED));
    world.change(2, Some(ROUNDED));
    assert_eq!((world.settle(), world.pass(Repair)), (Different, Different));
    assert_eq!((world.target.state.faults, world.target.state.wants_repair()), (2, false));
    world.change(1, Some(1));
    world.change(2, Some(2));
    assert_eq!((world.pass(Repair), world.status(0).1), (Equal, false));
}

#[test]
fn unchecked_rows_and_columns_are_not_called_equal() {
    for is_row in [true, false] {
        let mut world = with_stale(0);
        world.send_pass(Verify, |body| match body {
            Body::Chunk { entries, .. } if is_row => entries[0].digest = None,
            Body::Begin { columns, .. } if !is_row => {
                columns.push(Column { name: "v".into(), rule: None, is_key: false })
            }
            _ => {}
        });
        assert_eq!((world.settle(), world.target.state.last_equal_ms), (Incomplete, Some(1)));
    }
}

#[test]
fn overdue_and_unavailable_tables_are_unhealthy() {
    let mut world = with_stale(0);
    assert_eq!((world.status(62_000).1, world.status(62_001).1), (false, true));
    world.send(Body::Unavailable { reason: "it was dropped".into() });
    assert_eq!((world.settle(), world.status(0).1), (Blocked, true));
    assert_eq!((world.approve(), world.status(0).1), (Excluded, false));
}

#[test]
fn a_small_table_loses_at_most_half_of_its_rows_without_approval() {
    for (rows, stale, expected) in
        [(1, 1, NeedsApproval), (8, 5, NeedsApproval), (8, 4, Equal), (30, 11, NeedsApproval)]
    {
        let mut world = World::loaded(rows);
        world.source.retain(|key, _| *key >= stale);
        assert_eq!(world.pass(Repair), expected, "{stale} of {rows}");
    }
}

#[test]
fn a_deletion_scans_its_table_at_most_eight_times() {
    let mut world = with_stale(24);
    world.send_pass(Repair, |_| {});
    world.catch_up();
    (0..8).for_each(|_| world.maintain(world.state()).unwrap());
    assert_eq!(world.target.rows, world.source);
}

#[test]
fn a_table_is_equal_as_of_the_start_of_its_pass() {
    let mut world = World::loaded(0);
    world.begin(Verify);
    world.change(1, Some(ROUNDED));
    world.send(Body::End { pass: 2, keys: 0, hidden: None });
    assert_eq!((world.settle(), world.target.state.last_equal_ms), (Equal, Some(2)));
    assert_eq!((world.pass(Verify), world.target.state.last_equal_ms), (Different, Some(2)));
}

#[test]
fn an_unreadable_record_or_one_of_another_table_cancels_a_deletion() {
    for (is_readable, expected) in [(false, Waiting), (true, Blocked)] {
        let mut world = about_to_delete();
        world.change(50, None);
        let (mut state, mut message) = (world.state(), world.log.last().unwrap().0.clone());
        message.table.table = "other".into();
        let last = Bookmark { offset: state.next_offset, checksum: 0 };
        let message = is_readable.then_some(&message);
        world
            .copier(&mut state)
            .receive(message, last.offset, last)
            .now_or_never()
            .unwrap()
            .unwrap();
        assert_eq!((world.settle(), world.target.rows.len()), (expected, 100));
    }
}

#[test]
fn a_trigger_stops_a_load_that_begins_again() {
    let mut world = World { source: [(1, 1)].into(), ..World::default() };
    world.begin(Repair);
    world.catch_up();
    world.target.obstacle = Some("the trigger audit".into());
    assert_eq!((world.pass(Repair), world.target.rows.len()), (Blocked, 0));
}
