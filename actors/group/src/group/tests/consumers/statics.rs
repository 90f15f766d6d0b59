//! Static members of consumer groups.

use super::*;

fn leave_for_now(harness: &mut Harness, consumer: &mut Consumer) {
    consumer.epoch = LEAVING_FOR_NOW;
    harness.consumer_heartbeat(consumer.request()).unwrap();
}

#[test]
fn a_returning_static_member_keeps_its_partitions_without_a_rebalance() {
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
fn an_instance_id_is_free_only_after_its_member_has_left() {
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
fn a_static_member_that_does_not_return_in_time_is_removed() {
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
