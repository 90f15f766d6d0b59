//! Subscriptions by a pattern, which the coordinator matches.

use super::*;

fn matching(pattern: &str) -> Consumer {
    Consumer { topics: None, pattern: Some(pattern.to_owned()), ..Consumer::new("a", &[]) }
}

#[test]
fn a_pattern_matches_existing_and_future_topics() {
    let mut harness = Harness::new();
    harness.grow_topic("t-1", 1);
    harness.grow_topic("u", 1);
    let mut one = matching("t-.*");
    one.follow(&mut harness);
    assert_eq!(one.running.keys().collect::<Vec<_>>(), [&topic_id("t-1")]);
    harness.grow_topic("t-2", 1);
    harness.pass_ms(11_000);
    one.follow(&mut harness);
    assert_eq!(one.count(), 2);
    let reloaded = harness.reloaded();
    assert_eq!(reloaded.describe_consumers(), harness.describe_consumers());
}

#[test]
fn a_pattern_and_names_add_up_and_an_empty_pattern_ends_it() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    harness.grow_topic("u", 1);
    let mut one = matching("u.*");
    one.topics = Some(["t".to_owned()].into());
    one.follow(&mut harness);
    assert_eq!(one.count(), 2);
    one.pattern = Some(String::new());
    one.reported = None;
    harness.pass_ms(2_000);
    one.follow(&mut harness);
    one.follow(&mut harness);
    assert_eq!(one.running, of_t([0]));
    assert_eq!(harness.describe_consumers().state, "Stable");
}

#[test]
fn a_pattern_matches_only_authorized_topics() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    harness.grow_topic("secret", 1);
    let request = ConsumerHeartbeatRequest {
        may_describe: TopicFilter::new(|topic| topic != "secret"),
        ..matching(".*").request()
    };
    let reply = harness.consumer_heartbeat(request).unwrap();
    assert_eq!(reply.assignment, Some(vec![(topic_id("t"), vec![0])]));
}

#[test]
fn a_malformed_pattern_is_rejected() {
    let refused = matching("(").beat(&mut Harness::new());
    assert_eq!(refused, Err(ErrorCode::InvalidRegularExpression));
}
