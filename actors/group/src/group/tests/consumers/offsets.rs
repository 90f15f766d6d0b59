//! Which members may commit and fetch offsets in a consumer group.

use super::*;

fn commit_as(harness: &mut Harness, member: &str, epoch: i32) -> ErrorCode {
    let mut request = commit("t", member, epoch, 5);
    request.topics[0].topic_id = topic_id("t");
    request.knows_member_epochs = true;
    match harness.act(|groups, now, effects| groups.commit(now, request, effects)) {
        Ok(topics) => topics[0].partitions[0].1,
        Err(error) => error,
    }
}

#[test]
fn a_member_commits_in_its_epoch_or_in_one_in_which_it_had_the_partition() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    assert_eq!(commit_as(&mut harness, "", -1), ErrorCode::None);
    let mut one = Consumer::new("a", &["t"]);
    one.follow(&mut harness);
    let first = one.epoch;
    harness.grow_topic("t", 2);
    harness.pass_ms(2_000);
    one.follow(&mut harness);
    assert!(one.epoch > first);
    let cases = [
        ("a", one.epoch, ErrorCode::None),
        ("a", first, ErrorCode::None),
        ("a", first - 1, ErrorCode::StaleMemberEpoch),
        ("a", one.epoch + 1, ErrorCode::StaleMemberEpoch),
        ("b", one.epoch, ErrorCode::UnknownMemberId),
        ("", -1, ErrorCode::UnknownMemberId),
    ];
    for (member, epoch, expected) in cases {
        let answer = commit_as(&mut harness, member, epoch);
        assert_eq!(answer, expected, "{member} {epoch}");
    }
}

#[test]
fn a_member_that_lost_a_partition_cannot_commit_for_it_in_its_old_epoch() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let mut all = [Consumer::new("a", &["t"]), Consumer::new("b", &["t"])];
    all[0].follow(&mut harness);
    let first = all[0].epoch;
    harness.settle(&mut all);
    let holder = all.iter().position(|one| one.running[&topic_id("t")].contains(&0));
    let lost = if holder == Some(0) { "b" } else { "a" };
    assert_eq!(commit_as(&mut harness, lost, first), ErrorCode::StaleMemberEpoch);
}

#[test]
fn a_client_without_member_epochs_cannot_commit_for_a_member() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut one = Consumer::new("a", &["t"]);
    one.follow(&mut harness);
    assert_eq!(harness.commit("a", one.epoch), ErrorCode::UnsupportedVersion);
}

#[test]
fn a_member_fetches_offsets_in_its_epoch_and_administrators_do_so_always() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut one = Consumer::new("a", &["t"]);
    one.follow(&mut harness);
    assert_eq!(commit_as(&mut harness, "a", one.epoch), ErrorCode::None);
    let fetch = |member: Option<(&str, i32)>| {
        let request = FetchRequest {
            group_id: GROUP.to_owned(),
            topics: Some(vec![partitions()]),
            member: member.map(|(id, epoch)| (id.to_owned(), epoch)),
            ..FetchRequest::default()
        };
        let found = harness.groups.fetch(&request);
        found.map(|topics| topics[0].partitions[0].offset)
    };
    assert_eq!(fetch(None), Ok(5));
    assert_eq!(fetch(Some(("a", one.epoch))), Ok(5));
    assert_eq!(fetch(Some(("a", one.epoch + 1))), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(fetch(Some(("b", one.epoch))), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn offsets_of_an_idle_partition_age_from_when_the_last_member_left() {
    const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut one = Consumer::new("a", &["t"]);
    one.follow(&mut harness);
    assert_eq!(commit_as(&mut harness, "a", one.epoch), ErrorCode::None);
    for _ in 0..(10 * DAY_MS / 30_000) {
        harness.pass_ms(30_000);
        one.follow(&mut harness);
    }
    harness.pass_ms(6 * DAY_MS);
    assert_eq!(harness.describe_consumers().members.len(), 0);
    assert_eq!(harness.fetch("t"), 5);
    harness.pass_ms(2 * DAY_MS);
    assert_eq!(harness.fetch("t"), -1);
}
