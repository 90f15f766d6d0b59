//! Consumers that come back under a name of their own.

use super::*;

fn leave_for_now(harness: &mut Harness, consumer: &mut Consumer) {
    consumer.epoch = LEAVING_FOR_NOW;
    harness.consumer_heartbeat(consumer.request()).unwrap();
}

#[test]
fn who_comes_back_finds_its_partitions_and_nobody_else_notices() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 4);
    let mut all = [Consumer::static_one("a", "i"), Consumer::new("b", &["t"])];
    harness.settle(&mut all);
    let before = harness.describe_consumers();
    let [mut one, mut other] = all;
    leave_for_now(&mut harness, &mut one);
    harness.pass_ms(20_000);
    other.follow(&mut harness);
    let mut back = Consumer::static_one("c", "i");
    back.follow(&mut harness);
    assert_eq!(back.running, one.running);
    let after = harness.describe_consumers();
    assert_eq!((after.state, after.group_epoch), ("Stable", before.group_epoch));
    assert_eq!(one.beat(&mut harness), Err(ErrorCode::FencedInstanceId));
}

#[test]
fn a_name_is_free_only_when_its_holder_has_left() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut one = Consumer::static_one("a", "i");
    one.follow(&mut harness);
    let mut second = Consumer::static_one("b", "i");
    assert_eq!(second.beat(&mut harness), Err(ErrorCode::UnreleasedInstanceId));
    leave_for_now(&mut harness, &mut one);
    second.follow(&mut harness);
    assert_eq!(second.running, of_t([0]));
}

#[test]
fn who_does_not_come_back_in_time_is_out() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let mut all = [Consumer::static_one("a", "i"), Consumer::new("b", &["t"])];
    harness.settle(&mut all);
    let [mut one, mut other] = all;
    leave_for_now(&mut harness, &mut one);
    for _ in 0..10 {
        harness.pass_ms(5_000);
        other.follow(&mut harness);
    }
    assert_eq!(other.running, of_t(0..2));
    assert_eq!(harness.describe_consumers().members.len(), 1);
}
