//! Records that fail: the error handler and dead letters.

use super::*;
use crate::{Bytes, DropReason, Error, Json, OnError, RawRecord, RecordHeader, Stage};

fn doubled(plan: &Plan) {
    plan.stream(&Topic::<String, i64>::new("a", Json))
        .map_values(|number| number * 2)
        .to(&numbers("out"));
}

fn raw(value: &str) -> RawRecord {
    RawRecord::new(Some(b"k"), Some(value.as_bytes()), 7)
}

#[test]
fn without_a_handler_a_bad_record_stops_the_task_and_names_its_position() {
    let mut driver = driver(doubled);
    driver.send_raw("a", raw("\u{feff}1\r\n")).unwrap();
    let error = driver.send_raw("a", raw("one")).unwrap_err().to_string();
    assert!(
        error.starts_with("source-0 failed at topic a, partition 0, offset 1 (decode): expected"),
        "{error}"
    );
    assert_eq!(driver.send_raw("a", raw("2")).unwrap_err().to_string(), error);
    assert_eq!(driver.crash().unwrap_err().to_string(), error);
    assert_eq!(read(&mut driver, &numbers("out")), ["k=2"]);
}

#[test]
fn a_dead_letter_has_the_bytes_and_headers_of_its_record() {
    let mut driver = driver(|plan| {
        plan.dead_letters("dead");
        doubled(plan);
    });
    let mut bad = raw("[");
    bad.headers.push(RecordHeader::new("trace", "t1"));
    let mut good = bad.clone();
    good.value = Some(Bytes::from("2"));
    driver.send_raw("a", bad.clone()).unwrap();
    driver.send_raw("a", good.clone()).unwrap();
    let letter = driver.read_raw("dead").unwrap().remove(0);
    assert_eq!((&letter.key, &letter.value, letter.timestamp), (&bad.key, &bad.value, 7));
    for (name, value) in
        [("exception", "decode"), ("topic", "a"), ("partition", "0"), ("offset", "0")]
    {
        assert_eq!(letter.header(&format!("__streams.errors.{name}")), Some(value));
    }
    assert_eq!(letter.header("trace"), Some("t1"));
    assert_eq!(driver.read_raw("out").unwrap()[0].headers, good.headers);
    assert_eq!(
        (driver.counters().dead_letters, driver.counters().dropped(DropReason::Failed)),
        (1, 1)
    );
}

#[test]
fn a_skipped_panic_leaves_the_row_unchanged_and_other_branches_running() {
    for configure in [cached, std::convert::identity] {
        let mut driver = configure(driver(|plan| {
            plan.on_error(|failure| {
                if failure.stage == Stage::Panic { OnError::Skip } else { OnError::Fail }
            });
            let stream = plan.stream(&text("a"));
            stream.group_by_key().aggregate("all", String::new, |all, value| {
                all.push_str(value);
                assert_ne!(value, "!");
            });
            stream.to(&text("out"));
        }));
        ["a", "!", "b"].iter().for_each(|value| send(&mut driver, "a", "k", value, 0));
        assert_eq!(driver.get("all", &"k".to_owned()).unwrap(), Some("ab".to_owned()));
        assert_eq!(read(&mut driver, &text("out")), ["k=a", "k=!", "k=b"]);
        let not_text = RawRecord::new(Some(b"\xff"), Some(b""), 0);
        assert!(
            matches!(driver.send_raw("a", not_text), Err(Error::Record(failure)) if failure.stage == Stage::Decode)
        );
    }
}

#[test]
fn a_failure_after_the_cache_names_the_last_record_of_the_row() {
    let mut driver = cached(driver(|plan| {
        let counts = plan.stream(&text("a")).group_by_key().count("counts").to_stream();
        counts.try_map_values(|_| Err::<i64, _>("no")).to(&numbers("out"));
    }));
    driver.pause();
    ["k", "k", "l"].iter().for_each(|key| send(&mut driver, "a", key, "", 0));
    let error = driver.resume().unwrap_err().to_string();
    assert_eq!(error, "map-values-3 failed at topic a, partition 0, offset 1 (process): no");
}

#[test]
fn times_out_of_range_fail_and_a_negative_time_of_a_function_drops() {
    let mut driver = driver(|plan| {
        plan.on_error(|_| OnError::Skip);
        plan.stream(&text("a")).to(&text("out"));
        plan.stream(&numbers("b").timed_by(|time| *time)).to(&numbers("timed"));
    });
    [-1, i64::MIN, i64::MAX].iter().for_each(|time| send(&mut driver, "a", "k", "", *time));
    [-5, 5]
        .iter()
        .for_each(|time| driver.send_at(&numbers("b"), "k".to_owned(), *time, -1).unwrap());
    driver.delete(&text("a"), "k".to_owned()).unwrap();
    assert_eq!(read(&mut driver, &text("out")), NOTHING);
    assert_eq!(driver.records(&numbers("timed")).unwrap()[0].timestamp, 5);
    let dropped = [DropReason::Failed, DropReason::NegativeTime, DropReason::NullValue];
    assert_eq!(dropped.map(|reason| driver.counters().dropped(reason)), [3, 1, 1]);
}

#[test]
fn an_output_that_is_too_large_fails_and_a_dead_letter_that_is_loses_its_bytes() {
    let mut driver = driver(|plan| {
        plan.dead_letters("dead");
        plan.stream(&text("a")).map_values(|value| value.repeat(10)).to(&text("out"));
    })
    .configure(|config| config.max_record_bytes = 5000);
    [400, 500, 5000].iter().for_each(|length| send(&mut driver, "a", "k", &"x".repeat(*length), 0));
    assert_eq!(driver.values(&text("out")).unwrap(), ["x".repeat(4000)]);
    let letters = driver.read_raw("dead").unwrap();
    let letters = letters.iter().map(|letter| {
        (letter.value.as_ref().map(Bytes::len), letter.header("__streams.errors.offset"))
    });
    assert_eq!(letters.collect::<Vec<_>>(), [(Some(500), Some("1")), (None, Some("2"))]);
}

#[test]
fn a_bad_global_row_is_skipped_or_stops_the_task_and_never_costs_a_good_record() {
    for decision in [OnError::Skip, OnError::Fail] {
        let mut driver = driver(|plan| {
            plan.dead_letters("dead");
            plan.on_error(move |_| decision);
            let table = plan.global_table("g", &Topic::<String, i64>::new("b", Json));
            plan.stream(&text("a"))
                .join_global(table, |key, _| key.cloned(), |_, row| *row)
                .to(&numbers("out"));
        });
        driver.send_raw("b", raw("1")).unwrap();
        driver.send_raw("b", raw("{")).unwrap();
        let joined = driver.send_raw("a", raw(""));
        match decision {
            OnError::Skip => assert_eq!(read(&mut driver, &numbers("out")), ["k=1"]),
            OnError::Fail => assert!(matches!(joined, Err(Error::Store { .. }))),
        }
        assert_eq!(driver.read_raw("dead").unwrap(), []);
    }
}

#[test]
fn warnings_are_limited_in_each_minute() {
    let mut limit = crate::engine::WarningLimit::default();
    let logged = Vec::from_iter((0..500).filter_map(|now| limit.count(now)));
    assert_eq!(logged, [1, 2, 3, 4, 5, 10, 100]);
    assert_eq!(limit.count(60_000), Some(501));
}
