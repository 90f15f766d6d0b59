//! One test for each deliberate difference from Kafka Streams that `docs/streams/getting-started.md` lists for
//! the operators.

use super::*;
use crate::{
    DropReason, HOUR, JoinWindow, Nullable, Record, Sessions, Sliding, Stage, Suppress, Tumbling,
};

fn final_counts(plan: &Plan) {
    let windowed =
        plan.stream(&text("a")).group_by_key().windowed(Tumbling::of(ms(10)).grace(ms(5)));
    windowed.count("counts").when_closed().to(&counts());
}

#[test]
fn a_jump_in_time_loses_no_final_result() {
    let mut driver = driver(final_counts);
    send(&mut driver, "a", "k", "", 1000);
    send(&mut driver, "a", "k", "", 1_000_000);
    assert_eq!(read(&mut driver, &counts()), ["k@1000-1010=1"]);
    let kept = driver.windows::<_, i64>("counts", &"k".to_owned()).unwrap();
    assert_eq!(kept.iter().map(|(window, _)| window.start).collect::<Vec<_>>(), [1_000_000]);
}

#[test]
fn a_closed_window_stays_closed_after_a_restart() {
    let mut driver = driver(final_counts);
    send(&mut driver, "a", "k", "", 3);
    send(&mut driver, "a", "k", "", 15);
    driver.crash().unwrap();
    send(&mut driver, "a", "k", "", 4);
    send(&mut driver, "a", "k", "", 25);
    assert_eq!(read(&mut driver, &counts()), ["k@0-10=1", "k@10-20=1"]);
    assert_eq!(driver.counters().dropped(DropReason::Late), 1);
}

#[test]
fn a_closed_session_never_changes_however_long_it_is_retained() {
    let mut driver = driver(|plan| {
        let windowed =
            plan.stream(&text("a")).group_by_key().windowed(Sessions::with_gap(ms(6)).retain(HOUR));
        windowed.count("sessions").when_closed().to(&counts());
    });
    // The record at 15 is within the gap of both sessions, but the first has closed.
    for time in [10, 20, 15, 100] {
        send(&mut driver, "a", "k", "", time);
    }
    assert_eq!(read(&mut driver, &counts()), ["k@10-10=1", "k@15-20=2"]);
}

fn sliding_counts(plan: &Plan) {
    plan.stream(&text("a"))
        .group_by_key()
        .windowed(Sliding::of(ms(10)))
        .count("counts")
        .to(&counts());
}

#[test]
fn a_sliding_window_is_updated_once_for_each_record() {
    let mut driver = driver(sliding_counts);
    send(&mut driver, "a", "k", "", 20);
    send(&mut driver, "a", "k", "", 31);
    // The second record's window is also the one that follows the first record.
    assert_eq!(read(&mut driver, &counts()), ["k@10-20=1", "k@21-31=1"]);
}

#[test]
fn a_late_record_counts_in_sliding_windows_that_are_made_later() {
    let mut driver = driver(sliding_counts);
    send(&mut driver, "a", "other", "", 100);
    send(&mut driver, "a", "k", "", 95);
    send(&mut driver, "a", "k", "", 101);
    assert_eq!(read(&mut driver, &counts())[1..], ["k@91-101=2", "k@96-106=1"]);
}

fn outer_join(plan: &Plan) {
    let window = JoinWindow::of(ms(6)).grace(ms(5));
    plan.stream(&text("a"))
        .outer_join("join", plan.stream(&text("b")), window, pair)
        .to(&text("out"));
}

#[test]
fn an_unmatched_record_comes_out_when_its_window_closes() {
    let mut driver = driver(outer_join);
    send(&mut driver, "a", "k", "x", 100);
    send(&mut driver, "b", "other", "y", 111);
    assert_eq!(read(&mut driver, &text("out")), NOTHING);
    send(&mut driver, "b", "other", "z", 112);
    assert_eq!(read(&mut driver, &text("out")), ["k=x|-"]);
}

#[test]
fn a_record_after_its_window_but_within_the_grace_waits_for_its_partner() {
    let mut driver = driver(outer_join);
    send(&mut driver, "a", "other", "w", 110);
    send(&mut driver, "a", "k", "x", 101);
    send(&mut driver, "b", "k", "y", 102);
    driver.advance_stream_time(1000).unwrap();
    assert_eq!(read(&mut driver, &text("out")), ["k=x|y", "other=w|-"]);
}

#[test]
fn a_null_value_does_not_advance_the_time_of_a_stream_join() {
    let mut driver = driver(outer_join);
    send(&mut driver, "a", "k", "x", 100);
    driver.send_at(&Topic::new("b", Nullable(Text)), "k".to_owned(), None, 1000).unwrap();
    send(&mut driver, "b", "k", "y", 101);
    assert_eq!(read(&mut driver, &text("out")), ["k=x|y"]);
}

#[test]
fn a_left_join_with_a_grace_passes_a_null_key_on_immediately() {
    let mut driver = driver(|plan| {
        let (stream, table) =
            (plan.stream(&text("a")), plan.versioned_table("rows", &text("b"), ms(20)));
        let stream = stream.map_records(|record| record).reorder("waiting", ms(8));
        stream.left_join_table(table, |left, right| pair(Some(left), right)).to(&text("out"));
    });
    driver
        .send_record(&text("a"), Record { key: None, value: "x".to_owned(), timestamp: 5 })
        .unwrap();
    assert_eq!(read(&mut driver, &text("out")), ["-=x|-"]);
}

#[test]
fn suppressed_updates_survive_a_crash_in_their_store() {
    let mut driver = driver(|plan| {
        plan.table("rows", &text("a"))
            .suppress("held", Suppress::for_time(ms(10)))
            .to(&text("out"));
    });
    send(&mut driver, "a", "k", "1", 0);
    driver.crash().unwrap();
    send(&mut driver, "a", "k", "2", 9);
    driver.crash().unwrap();
    send(&mut driver, "a", "other", "3", 10);
    assert_eq!(read(&mut driver, &text("out")), ["k=2"]);
}

#[test]
fn a_far_future_timestamp_fails_its_record_and_closes_no_window() {
    let mut driver = driver(|plan| {
        plan.dead_letters("dead");
        final_counts(plan);
    })
    .configure(|config| config.max_future = Some(HOUR));
    for time in [1, 3_600_001, 2, 15] {
        send(&mut driver, "a", "k", "", time);
    }
    assert_eq!(read(&mut driver, &counts()), ["k@0-10=2"]);
    let [letter] = &driver.read_raw("dead").unwrap()[..] else {
        panic!("expected one dead letter")
    };
    assert_eq!(letter.header("__streams.errors.exception"), Some(Stage::Timestamp.name()));
    assert_eq!(letter.timestamp, 0, "a broker would reject the record's own timestamp");
}

#[test]
fn late_records_are_a_stream() {
    let mut driver = driver(|plan| {
        let windowed =
            plan.stream(&text("a")).map(|_, value| (value.clone(), value)).group_by_key();
        let windowed = windowed.windowed(Tumbling::of(ms(10)));
        // Also if it is used before the aggregation that feeds it exists.
        windowed.late().to(&text("late"));
        windowed.count("counts");
    });
    for (value, time) in [("first", 10), ("late", 9), ("last", 10)] {
        send(&mut driver, "a", "k", value, time);
    }
    assert_eq!(read(&mut driver, &text("late")), ["late=late"]);
}

#[test]
fn windows_close_on_idle_input_only_if_that_is_enabled() {
    for (idle, expected) in [(None, &[][..]), (Some(ms(5)), &["k@0-10=1"])] {
        let mut driver = driver(final_counts).configure(|config| config.advance_when_idle = idle);
        send(&mut driver, "a", "k", "", 3);
        driver.advance_wall_clock(ms(11)).unwrap();
        assert_eq!(read(&mut driver, &counts()), NOTHING);
        driver.advance_wall_clock(ms(1)).unwrap();
        assert_eq!(read(&mut driver, &counts()), expected);
    }
}

#[test]
fn a_regrouped_join_stays_right_when_both_sides_change_in_one_commit() {
    let mut driver = cached(driver(|plan| {
        let joined =
            plan.table("a", &numbers("a")).join(plan.table("b", &numbers("b")), |a, b| a * b);
        let grouped = joined.group_by("all", |_, product| ((), *product));
        grouped.reduce("sum", |sum, value| *sum += value, |sum, value| *sum -= value);
    }));
    for (a, b) in [(2, 3), (5, 7)] {
        driver.pause();
        driver.send(&numbers("a"), "k".to_owned(), a).unwrap();
        driver.send(&numbers("b"), "k".to_owned(), b).unwrap();
        driver.resume().unwrap();
        assert_eq!(driver.get("sum", &()).unwrap(), Some(a * b));
    }
}

#[test]
fn a_foreign_key_join_deletes_its_result_although_the_response_that_says_so_is_stale() {
    let mut driver = driver(|plan| {
        let (left, right) = (plan.table("a", &text("a")), plan.table("b", &text("b")));
        left.join_by("joined", right, |left| Some(left[..1].to_owned()), |_, right| right.clone())
            .to(&text("out"));
    });
    send(&mut driver, "b", "x", "found", 0);
    send(&mut driver, "a", "k", "x", 0);
    driver.pause();
    send(&mut driver, "a", "k", "y1", 1);
    send(&mut driver, "a", "k", "y2", 2);
    driver.resume().unwrap();
    assert_eq!(read(&mut driver, &text("out")), ["k=found", "k=-"]);
}

/// The first three cases are what Kafka Streams 4.3.1 does. In the last, it keeps the deletion.
#[test]
fn a_deletion_with_the_time_of_the_newest_version_stays_only_if_it_ends_an_older_value() {
    let cases: [(&[_], &str); 4] = [
        (&[(Some("new"), 6)], "k=x|late"),
        (&[(Some("old"), 2), (Some("new"), 6)], "k=x|-"),
        (&[(None, 3), (Some("new"), 6)], "k=x|late"),
        (&[(Some("new"), 6), (None, 3)], "k=x|late"),
    ];
    for (versions, expected) in cases {
        let mut driver = driver(|plan| {
            let table = plan.versioned_table("rows", &text("b"), ms(20));
            plan.stream(&text("a"))
                .left_join_table(table, |left, right| pair(Some(left), right))
                .to(&text("out"));
        });
        for (value, time) in versions.iter().chain(&[(None, 6), (Some("late"), 4)]) {
            let record = crate::RawRecord::new(Some(b"k"), value.map(str::as_bytes), *time);
            driver.send_raw("b", record).unwrap();
        }
        send(&mut driver, "a", "k", "x", 6);
        assert_eq!(read(&mut driver, &text("out")), [expected], "{versions:?}");
    }
}
