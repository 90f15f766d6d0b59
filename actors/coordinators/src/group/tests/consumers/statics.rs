//! Consumers that come back under a name of their own.

use super::*;

fn leave_for_now(bench: &mut Bench, consumer: &mut Consumer) {
    consumer.epoch = LEAVING_FOR_NOW;
    bench.consumer_heartbeat(consumer.request()).unwrap();
}

#[test]
fn who_comes_back_finds_its_partitions_and_nobody_else_notices() {
    let mut bench = Bench::new();
    bench.grow_topic("t", 4);
    let mut all = [Consumer::static_one("a", "i"), Consumer::new("b", &["t"])];
    bench.settle(&mut all);
    let before = bench.describe_consumers();
    let [mut one, mut other] = all;
    leave_for_now(&mut bench, &mut one);
    bench.pass_ms(20_000);
    other.follow(&mut bench);
    let mut back = Consumer::static_one("c", "i");
    back.follow(&mut bench);
    assert_eq!(back.works, one.works);
    let after = bench.describe_consumers();
    assert_eq!((after.state, after.group_epoch), ("Stable", before.group_epoch));
    assert_eq!(one.beat(&mut bench), Err(ErrorCode::FencedInstanceId));
}

#[test]
fn a_name_is_free_only_when_its_holder_has_left() {
    let mut bench = Bench::new();
    bench.grow_topic("t", 1);
    let mut one = Consumer::static_one("a", "i");
    one.follow(&mut bench);
    let mut second = Consumer::static_one("b", "i");
    assert_eq!(second.beat(&mut bench), Err(ErrorCode::UnreleasedInstanceId));
    leave_for_now(&mut bench, &mut one);
    second.follow(&mut bench);
    assert_eq!(second.works, of_t([0]));
}

#[test]
fn who_does_not_come_back_in_time_is_out() {
    let mut bench = Bench::new();
    bench.grow_topic("t", 2);
    let mut all = [Consumer::static_one("a", "i"), Consumer::new("b", &["t"])];
    bench.settle(&mut all);
    let [mut one, mut other] = all;
    leave_for_now(&mut bench, &mut one);
    for _ in 0..10 {
        bench.pass_ms(5_000);
        other.follow(&mut bench);
    }
    assert_eq!(other.works, of_t(0..2));
    assert_eq!(bench.describe_consumers().members.len(), 1);
}
