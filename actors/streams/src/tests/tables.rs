//! Operators and cases that the comparison with Kafka Streams does not cover.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::{Sessions, Sliding, Suppress, Tumbling, WhenFull};

#[test]
fn rows_expire_by_stream_time_with_and_without_a_cache() {
    for configure in [cached, std::convert::identity] {
        let mut driver = configure(driver(|plan| {
            plan.stream(&text("a"))
                .group_by_key()
                .count("counts")
                .expire_after(ms(10))
                .to(&numbers("out"));
        }));
        for (key, time) in [("idle", 0), ("busy", 1), ("busy", 9), ("other", 11), ("busy", 19)] {
            send(&mut driver, "a", key, "", time);
            driver.crash().unwrap();
        }
        assert!(read(&mut driver, &numbers("out")).contains(&"idle=-".to_owned()));
        assert_eq!(
            driver.rows("counts").unwrap(),
            [("busy".to_owned(), 1_i64), ("other".to_owned(), 1)]
        );
        driver.advance_stream_time(29).unwrap();
        assert_eq!(read(&mut driver, &numbers("out")), ["other=-", "busy=-"]);
    }
}

#[test]
fn a_null_deletes_a_row_even_if_the_format_is_nullable() {
    let topic = Topic::new("a", crate::Nullable(Text));
    let mut driver = driver(|plan| _ = plan.table("rows", &topic));
    driver.send(&topic, 1, Some("x".to_owned())).unwrap();
    driver.send(&topic, 1, None).unwrap();
    assert_eq!(driver.rows::<i32, Option<String>>("rows").unwrap(), []);
}

fn bounded(when_full: WhenFull) -> Driver {
    driver(|plan| {
        let settings = Suppress::for_time(ms(100)).max_keys(2, when_full);
        plan.table("rows", &text("a")).suppress("held", settings).to(&text("out"));
    })
}

#[test]
fn a_full_suppression_emits_its_oldest_key_or_fails() {
    let (mut early, mut failing) = (bounded(WhenFull::EmitEarly), bounded(WhenFull::Fail));
    for (time, key) in ["y", "x", "y"].into_iter().enumerate() {
        send(&mut early, "a", key, &time.to_string(), time as i64);
        send(&mut failing, "a", key, "", time as i64);
    }
    early.crash().unwrap();
    send(&mut early, "a", "z", "", 3);
    assert_eq!(read(&mut early, &text("out")), ["y=2"]);
    let error =
        failing.send_at(&text("a"), "z".to_owned(), String::new(), 3).unwrap_err().to_string();
    assert!(error.contains("holds more than 2 keys"), "{error}");
}

#[test]
fn a_join_sees_a_suppressed_table_as_it_was_last_passed_on() {
    let mut driver = driver(|plan| {
        let slow = plan.table("rows", &text("b")).suppress("held", Suppress::for_time(ms(10)));
        plan.stream(&text("a"))
            .left_join_table(slow, |left, right| pair(Some(left), right))
            .to(&text("out"));
    });
    for (topic, key, value, time) in [
        ("b", "k", "1", 0),
        ("a", "k", "x", 1),
        ("b", "l", "", 10),
        ("b", "k", "2", 11),
        ("a", "k", "y", 12),
    ] {
        send(&mut driver, topic, key, value, time);
    }
    assert_eq!(read(&mut driver, &text("out")), ["k=x|-", "k=y|1"]);
}

#[test]
fn joins_and_regroupings_ignore_old_versions() {
    let mut driver = driver(|plan| {
        let versioned = plan.versioned_table("a", &text("a"), ms(100));
        versioned
            .left_join(plan.table("b", &text("b")), |left, right| pair(Some(left), right))
            .to(&text("out"));
        versioned
            .group_by("values", |_, value| (value.clone(), ()))
            .count("counts")
            .to(&numbers("counts"));
    });
    [("new", 20), ("old", 10), ("newest", 30)]
        .iter()
        .for_each(|(value, time)| send(&mut driver, "a", "k", value, *time));
    assert_eq!(read(&mut driver, &text("out")), ["k=new|-", "k=newest|-"]);
    assert_eq!(read(&mut driver, &numbers("counts")), ["new=1", "new=0", "newest=1"]);
}

#[test]
fn sliding_windows_have_final_results() {
    let mut driver = driver(|plan| {
        let windowed = plan.stream(&text("a")).group_by_key().windowed(Sliding::of(ms(10)));
        windowed.count("counts").when_closed().to(&counts());
    });
    [20, 25].iter().for_each(|time| send(&mut driver, "a", "k", "", *time));
    assert_eq!(read(&mut driver, &counts()), ["k@10-20=1"]);
    driver.advance_stream_time(32).unwrap();
    assert_eq!(read(&mut driver, &counts()), ["k@15-25=2", "k@21-31=1"]);
}

#[test]
fn cogrouped_streams_share_windows_and_sessions() {
    let mut driver = driver(|plan| {
        let (a, b) =
            (plan.stream(&text("a")).group_by_key(), plan.stream(&numbers("b")).group_by_key());
        let both = || {
            a.cogroup(|sum: &mut i64, text| *sum += text.len() as i64)
                .cogroup(b, |sum, number| *sum += number)
        };
        both().aggregate_windows("windows", Tumbling::of(ms(10)), || 0).when_closed().to(&counts());
        let sessions = both().aggregate_sessions(
            "sessions",
            Sessions::with_gap(ms(5)),
            || 0,
            |sum, other| *sum += other,
        );
        sessions.when_closed().to(&counts());
    });
    send(&mut driver, "a", "k", "abc", 8);
    driver.send_at(&numbers("b"), "k".to_owned(), 100, 12).unwrap();
    driver.advance_stream_time(18).unwrap();
    assert_eq!(read(&mut driver, &counts()), ["k@0-10=3", "k@8-12=103"]);
}

#[test]
fn windowed_tables_can_be_joined() {
    let mut driver = driver(|plan| {
        let count = |topic| {
            plan.stream(&text(topic)).group_by_key().windowed(Tumbling::of(ms(10))).count(topic)
        };
        count("a").join(*count("b"), |a, b| a * 10 + b).to(&counts());
    })
    .partitions(3);
    [("a", 1), ("a", 2), ("b", 3), ("b", 13)]
        .iter()
        .for_each(|(topic, time)| send(&mut driver, topic, "k", "", *time));
    assert_eq!(read(&mut driver, &counts()), ["k@0-10=21"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Each step updates or deletes a row of either table, and may commit or crash afterwards.
    #[test]
    fn foreign_key_joins_over_several_partitions_end_as_a_join_of_the_last_rows(
        steps in prop::collection::vec((any::<bool>(), 0..4_i64, prop::option::weighted(0.8, 0..12_i64), 0..6_u8), 1..40),
        cache in prop::sample::select(vec![0, 600, 1 << 20]),
    ) {
        let topic = |name| Topic::<i64, i64>::new(name, BigEndian);
        let target = |left: &i64| Some(left % 6).filter(|key| *key < 5);
        let mut driver = driver(|plan| {
            let (left, right) = (plan.table("a", &topic("a")), plan.table("b", &topic("b")));
            left.join_by("inner", right, target, |left, right| (*left, Some(*right)));
            left.left_join_by("left", right, target, |left, right| (*left, right.copied()));
        })
        .topic_partitions("a", 2)
        .topic_partitions("b", 3)
        .configure(|config| (config.cache_bytes, config.bundle_bytes) = (cache, 400));
        let mut tables = [BTreeMap::new(), BTreeMap::new()];
        for (right, key, value, then) in steps {
            let (topic, rows) = (topic(if right { "b" } else { "a" }), &mut tables[usize::from(right)]);
            driver.pause();
            match value {
                Some(value) => (rows.insert(key, value), driver.send(&topic, key, value)?),
                None => (rows.remove(&key), driver.delete(&topic, key)?),
            };
            match then {
                0 => driver.resume()?,
                1 => driver.crash()?,
                _ => {}
            }
        }
        driver.resume()?;
        let join = |(key, left): (&i64, &i64)| (*key, (*left, target(left).and_then(|key| tables[1].get(&key).copied())));
        let mut expected: Vec<_> = tables[0].iter().map(join).collect();
        prop_assert_eq!(&driver.rows("left")?, &expected);
        expected.retain(|(_, (_, right))| right.is_some());
        prop_assert_eq!(driver.rows("inner")?, expected);
    }
}
