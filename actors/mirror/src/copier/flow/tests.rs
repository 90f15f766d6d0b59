use std::time::Duration;

use odeon_kernel::sim::{Bug, plant};
use odeon_model::{Offset, TopicPartition};
use odeon_records::{BatchBuilder, Limits, records};

use crate::SCHEMAS;
use crate::copier::Assignment;
use world::{BUFFER_BYTES, REQUEST_BYTES, World, batch, header};

mod world;

fn compacted(topic: &mut Assignment) {
    topic.is_rewritten = true;
    topic.delete_retention_ms = Some(60_000);
}

/// A world in which the first partitions of `a` and `b` have four copied records.
fn copied(adjust: fn(&mut Assignment)) -> World {
    let mut world = World::new(1, &["a", "b"], adjust);
    for topic in ["a", "b"] {
        world.source(topic).push(batch(0..4, b"old"));
    }
    world.settle();
    world
}

/// Copies through failures, restarts and deletions. Each record's value starts with the end of `_schemas` when it was
/// written. Returns whether every record arrived after its schema.
fn copy_under_faults(seed: u64) -> bool {
    let mut world = World::new(seed, &[SCHEMAS, "a", "bb"], |_| {});
    world.failures = seed % 20;
    let keys: Vec<_> = world.sources.keys().cloned().collect();
    for _ in 0..600 {
        let key = &keys[world.rng.below(keys.len() as u64) as usize];
        let mut value = world.source(SCHEMAS).end.to_be_bytes().to_vec();
        value.resize(8 + world.rng.below(200) as usize, 0);
        let log = world.sources.get_mut(key).unwrap();
        match world.rng.below(200) {
            0 => world.restart(),
            1..4 if &*key.topic != SCHEMAS => {
                log.delete_before(log.end - world.rng.below(3) as Offset)
            }
            4..40 => log.push(batch(log.end..log.end + 1 + world.rng.below(3) as Offset, &value)),
            _ => {}
        }
        world.step();
        // The schemas may exceed the budget by two responses, and each response has its entries.
        assert!(world.flow.used_bytes() <= 2 * BUFFER_BYTES + 512, "seed {seed}");
        for batch in world.copies.values().filter_map(|copy| copy.batches.last()) {
            let value = records(batch, Limits::default()).next().unwrap().unwrap().value.unwrap();
            if Offset::from_be_bytes(*value.first_chunk().unwrap()) > world.copy(SCHEMAS).end {
                return false;
            }
        }
    }
    world.settle();
    assert_eq!(world.stopped, [].into(), "seed {seed}");
    for (key, source) in &world.sources {
        let mut copy = world.copies[key].clone();
        copy.delete_before(source.start);
        assert_eq!(copy, *source, "seed {seed}, {key}");
    }
    true
}

#[test]
fn copies_equal_their_sources_within_the_budget_and_get_schemas_first() {
    for seed in 0..60 {
        assert!(copy_under_faults(seed), "seed {seed}");
    }
}

#[test]
fn the_model_finds_records_that_overtake_their_schemas() {
    let _bug = plant(Bug::RecordsBeforeSchemas);
    assert!((0..20).any(|seed| !copy_under_faults(seed)));
}

#[test]
fn records_wait_within_the_budget_while_the_schemas_cannot_be_copied() {
    let mut world = World::new(1, &[SCHEMAS, "a", "b", "c", "d", "e", "f"], |_| {});
    world.assignments.topics.remove(SCHEMAS);
    world.restart();
    for log in world.sources.values_mut() {
        (0..20).for_each(|offset| log.push(batch(offset..offset + 1, &[0; 100])));
    }
    world.settle();
    assert!(world.copies.values().all(|copy| copy.end == 0));
    assert!(world.flow.used_bytes() <= BUFFER_BYTES + 1024);
    let problems = world.flow.summarize(world.now).problems;
    assert_eq!(problems[0].topic.as_deref(), Some(SCHEMAS));
}

#[test]
fn a_huge_partition_does_not_starve_one_with_an_oversized_batch() {
    let mut world = World::new(1, &["a", "b"], |_| {});
    (0..500).for_each(|offset| world.source("a").push(batch(offset..offset + 1, &[0; 100])));
    world.source("b").push(batch(0..1, &[0; BUFFER_BYTES]));
    (0..100).for_each(|_| world.step());
    assert_eq!(world.copy("b").end, 1);
    assert!((1..250).contains(&world.copy("a").end));
}

#[test]
fn what_cannot_be_copied_exactly_stops_only_its_topic() {
    let mut old_format = batch(4..5, b"x").to_vec();
    old_format[16] = 1;
    for (batches, end, cause) in [
        (vec![batch(0..4, b"new")], 4, "other records"),
        (vec![batch(0..6, b"old")], 6, "other records"),
        (vec![batch(0..3, b"old")], 3, "ends at offset 3"),
        (
            vec![batch(0..4, b"old"), batch(4..5, &[0; REQUEST_BYTES])],
            5,
            "socket.request.max.bytes",
        ),
    ] {
        let mut world = copied(|_| {});
        (world.source("a").batches, world.source("a").end) = (batches, end);
        world.source("b").push(batch(4..5, b"more"));
        world.restart();
        world.settle();
        assert!(world.stopped["a"].contains(cause), "{:?}", world.stopped);
        assert_eq!((world.copy("a").end, world.copy("b").end), (4, 5));
    }
    let error = crate::copier::tail::Tail::first_of(&old_format.into(), None).unwrap_err();
    assert!(error.to_string().contains("format 1"));
}

#[test]
fn a_restored_source_is_noticed_after_a_failed_fetch() {
    let mut world = copied(|_| {});
    world.failures = 100;
    (0..50).for_each(|_| world.step());
    world.source("a").batches = vec![batch(0..4, b"new")];
    world.source("a").push(batch(4..5, b"more"));
    world.settle();
    assert!(world.stopped["a"].contains("other records"));
    assert_eq!(world.copy("a").end, 4);
}

#[test]
fn a_compacted_batch_is_compared_by_the_records_that_remain() {
    for (value, is_stopped) in [(b"old", false), (b"new", true)] {
        let mut world = copied(compacted);
        let mut rewritten = BatchBuilder::new().last_offset_delta(3);
        rewritten.push_at(2, 0, None, Some(value), &[]).unwrap();
        world.source("a").batches = vec![rewritten.build().unwrap().into()];
        world.restart();
        world.settle();
        assert_eq!(world.stopped.contains_key("a"), is_stopped);
    }
}

#[test]
fn a_gap_stops_a_compacted_topic_only_after_a_pause_beyond_the_retention_of_tombstones() {
    for (pause_ms, end) in [(10_000, 7), (100_000, 4)] {
        let mut world = copied(compacted);
        (0..5000).for_each(|_| world.step());
        world.now.ms += pause_ms;
        world.source("a").push(batch(6..7, b"after a gap"));
        world.source("b").push(batch(4..5, b"next"));
        world.settle();
        assert_eq!((world.copy("a").end, world.copy("b").end), (end, 5));
        assert_eq!(
            world.stopped.get("a").is_some_and(|cause| cause.contains("delete.retention.ms")),
            end == 4
        );
    }
}

#[test]
fn deleted_records_are_skipped_and_reported_unless_they_predate_the_copy() {
    let mut world = World::new(1, &["a"], |_| {});
    let far = 5_000_000_000;
    world.source("a").push(batch(far..far + 3, b"x"));
    world.source("a").delete_before(far + 1);
    world.settle();
    assert_eq!(
        (world.copy("a").start, header(&world.copy("a").batches[0]).base_offset),
        (far + 1, far)
    );
    assert_eq!(world.skipped, []);
    world.source("a").push(batch(far + 3..far + 9, b"x"));
    world.source("a").delete_before(far + 9);
    world.settle();
    assert_eq!((world.copy("a").start, world.copy("a").end), (far + 9, far + 9));
    assert_eq!(world.skipped.as_slice(), std::slice::from_ref(&(far + 3..far + 9)));
}

#[test]
fn a_held_topic_is_copied_only_up_to_the_requested_end() {
    let mut world = copied(|topic| topic.is_held = true);
    world.source("a").push(batch(4..5, b"later"));
    assert_eq!(world.copy("a").end, 0);
    let mut ends = [(TopicPartition::new("a", 0), 4)].into();
    world.flow.raise_limits(&ends);
    world.flow.remove_reached(&mut ends).unwrap();
    assert_eq!(ends.len(), 1);
    world.settle();
    world.flow.remove_reached(&mut ends).unwrap();
    assert_eq!((ends.len(), world.copy("a").end, world.copy("b").end), (0, 4, 0));
    assert!(world.flow.remove_reached(&mut [(TopicPartition::new("c", 0), 0)].into()).is_err());
}

#[test]
fn positions_in_a_topic_of_any_name_wait_for_a_request_and_for_its_records() {
    let mut world = copied(compacted);
    let mut position = BatchBuilder::new().base_offset(4);
    position.push(0, Some(&br#"["notes",{"file":"a"}]"#[..]), Some(&b"{}"[..]), &[]).unwrap();
    world.source("a").push(position.build().unwrap().into());
    world.settle();
    assert!(world.flow.summarize(world.now).position_topics.iter().eq(["a"]));
    world.source("b").push(batch(4..5, b"line"));
    let mut ends = ["a", "b"].map(|name| (TopicPartition::new(name, 0), 5)).into();
    for expected in [4, 5] {
        world.flow.remove_reached(&mut ends).unwrap();
        world.flow.raise_limits(&ends);
        world.settle();
        assert_eq!((world.copy("a").end, world.copy("b").end), (expected, 5));
    }
}

/// A world whose source has 500 records of about 1 KB.
fn backlog() -> World {
    let mut world = World::new(1, &["a"], |_| {});
    (0..500).for_each(|offset| world.source("a").push(batch(offset..offset + 1, &[0; 930])));
    world
}

/// Runs for a minute, and returns the causes of the problems.
fn causes(world: &mut World) -> String {
    world.settle();
    world.flow.summarize(world.now);
    world.settle();
    let problems = world.flow.summarize(world.now).problems;
    problems.into_iter().map(|one| one.cause).collect()
}

#[test]
fn a_throttled_fetch_waits_and_is_a_problem_only_without_progress() {
    let mut world = backlog();
    world.throttle = Duration::from_secs(10);
    assert!(causes(&mut world).ends_with("the source throttles the copier"));
    assert_eq!(world.fetches, 12, "six for each broker");
    world.throttle = Duration::ZERO;
    assert_eq!(causes(&mut world), "");
    assert!(world.copy("a").end > 100);
}

#[test]
fn a_slow_store_is_reported_and_gets_smaller_fetches_with_the_configured_wait() {
    let mut world = backlog();
    world.serves = |fetch| fetch.max_wait_ms >= 8_000 && fetch.max_bytes <= 100_000;
    assert!(causes(&mut world).ends_with("the source returns no records"));
    (world.config.fetch_wait_ms, world.config.buffer_bytes) = (8_000, 32 << 20);
    world.restart();
    assert_eq!(causes(&mut world), "");
    assert_eq!(world.copy("a").end, 500);
}

#[test]
fn a_full_target_is_reported_without_interruption_until_space_is_freed() {
    let mut world = backlog();
    (0..100).for_each(|_| world.step());
    world.is_full = true;
    world.settle();
    // Health names a problem only after it has had the same remedy for a minute.
    for _ in 0..70 {
        (0..50).for_each(|_| world.step());
        let problems = world.flow.summarize(world.now).problems;
        assert!(problems.iter().any(|one| one.remedy.starts_with("free space")), "{problems:?}");
    }
    world.is_full = false;
    assert_eq!(causes(&mut world), "");
    assert!(world.copy("a").end > 100);
}

#[test]
fn an_error_that_does_not_recur_does_not_hide_the_next_cause_of_a_lag() {
    let mut world = backlog();
    world.is_full = true;
    assert!(causes(&mut world).starts_with("cannot copy records"));
    world.serves = |_| false;
    assert!(causes(&mut world).ends_with("the source returns no records"));
}

#[test]
fn a_first_copy_keeps_to_the_rate_limit() {
    let mut world = backlog();
    world.config.bytes_per_second = Some(2_000);
    world.restart();
    assert_eq!(causes(&mut world), "");
    assert!((115..=123).contains(&world.copy("a").end));
}

#[test]
fn a_rate_limit_that_stalls_a_partition_is_reported_until_it_is_raised() {
    let mut world = backlog();
    for (limit, is_stalled) in [(10, true), (100_000, false)] {
        world.config.bytes_per_second = Some(limit);
        world.restart();
        assert_eq!(causes(&mut world).ends_with("rate limit"), is_stalled);
    }
    assert!(world.copy("a").end > 100);
}

#[test]
fn a_copy_with_its_own_retention_keeps_its_records_when_the_source_passes_its_end() {
    let mut world = copied(|topic| topic.keeps_records = true);
    world.source("a").push(batch(4..9, b"missed"));
    world.source("a").delete_before(9);
    world.settle();
    assert_eq!((world.copy("a").start, world.copy("a").end), (0, 9));
    assert_eq!(world.skipped.first(), Some(&(4..9)));
}

#[test]
fn an_idle_copy_that_loses_records_gets_them_again_unless_it_may_have_missed_tombstones() {
    let mut world = copied(compacted);
    let backup = world.copies.clone();
    world.source("a").push(batch(6..7, b"after a gap"));
    world.source("b").push(batch(4..5, b"next"));
    (0..3).for_each(|_| world.settle());
    assert_eq!((world.copy("a").end, world.copy("b").end), (7, 5));
    world.copies = backup;
    world.settle();
    assert_eq!((world.copy("a").end, world.copy("b").end), (4, 5));
    assert!(world.stopped["a"].contains("delete.retention.ms"));
}
