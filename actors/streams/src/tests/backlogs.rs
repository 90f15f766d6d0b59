//! A backlog that is in order gives the same results after a repartition, however its partitions interleave.

use odeon_kernel::Rng;

use super::*;
use crate::{DropReason, JoinWindow, Sessions, Sliding, Stream, Tumbling};

type Operator = fn(Stream<'_, String, String>);

fn results(operator: Operator, partitions: u32, seed: u64) -> Vec<String> {
    let mut driver = cached(driver(|plan| {
        operator(plan.stream(&text("a")).select_key(|_, value| value.clone()))
    }))
    .partitions(partitions);
    let (rng, mut time) = (Rng::from_seed(seed), 0);
    driver.pause();
    for _ in 0..150 {
        time += 1 + rng.below(2 + seed * 6).cast_signed();
        send(&mut driver, "a", &rng.below(20).to_string(), &rng.below(2).to_string(), time);
    }
    driver.resume().unwrap();
    driver.advance_stream_time(time + 1000).unwrap();
    assert_eq!(driver.counters().dropped(DropReason::Late), 0);
    let mut results = read(&mut driver, &counts());
    results.sort();
    results
}

#[test]
fn windows_and_joins_agree_with_a_single_partition() {
    let operators: [Operator; 4] = [
        |stream| {
            stream
                .group_by_key()
                .windowed(Tumbling::of(ms(10)))
                .count("s")
                .when_closed()
                .to(&counts())
        },
        |stream| {
            stream
                .group_by_key()
                .windowed(Sliding::of(ms(10)))
                .count("s")
                .when_closed()
                .to(&counts())
        },
        |stream| {
            stream
                .group_by_key()
                .windowed(Sessions::with_gap(ms(8)))
                .count("s")
                .when_closed()
                .to(&counts())
        },
        |stream| {
            let right = stream.filter(|_, value| value == "0").select_key(|_, _| "1".to_owned());
            let pairs = stream.outer_join("j", right, JoinWindow::of(ms(5)), pair);
            let grouped = pairs.group_by("g", |_, pair| pair.clone());
            grouped
                .windowed(Tumbling::of(ms(10)).grace(ms(500)))
                .count("s")
                .when_closed()
                .to(&counts());
        },
    ];
    for (index, operator) in operators.into_iter().enumerate() {
        for seed in 0..3 {
            let expected = results(operator, 1, seed);
            assert!(!expected.is_empty());
            assert_eq!(results(operator, 4, seed), expected, "operator {index}, seed {seed}");
        }
    }
}
