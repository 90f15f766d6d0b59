//! Joining, fencing, endpoints, shutdown, changes of the group type, and the stored format.

use odeon_schema::group::{Endpoint, KeyValue};

use super::*;
use crate::group::consumer::hash::group_hash;

#[test]
fn nothing_is_written_before_the_feature_is_enabled() {
    let mut harness = Harness::new();
    assert_eq!(Thread::new("a", "p").beat(&mut harness), Err(ErrorCode::UnsupportedVersion));
    assert!(harness.log.is_empty() && harness.groups.is_empty());
}

#[test]
fn invalid_and_oversized_requests_leave_no_group() {
    let changes: [fn(&mut StreamsHeartbeat); 8] = [
        |request| request.member_id.clear(),
        |request| request.topology = None,
        |request| request.owned = None,
        |request| request.rebalance_timeout_ms = None,
        |request| request.member_epoch = 1,
        |request| (request.member_epoch, request.topology) = (-2, None),
        |request| request.process_id = Some("p".repeat(1_025)),
        |request| request.tags = Some(vec![KeyValue::default(); 33]),
    ];
    let mut harness = harness(1);
    for change in changes {
        let mut request = Thread::new("a", "p").join;
        change(&mut request);
        assert_eq!(send(&mut harness, &request), Err(ErrorCode::InvalidRequest), "{request:?}");
    }
    harness.config.max_batch_bytes = 170;
    harness = harness.reloaded();
    assert_eq!(Thread::new("a", "p").beat(&mut harness), Err(ErrorCode::StreamsInvalidTopology));
    assert!(harness.log.is_empty() && harness.groups.is_empty());
}

#[test]
fn a_full_group_admits_only_its_own_members() {
    let mut harness = harness(1);
    harness.config.streams_max_size = 1;
    harness = harness.reloaded();
    Thread::new("a", "p").beat(&mut harness).unwrap();
    assert_eq!(Thread::new("b", "p").beat(&mut harness), Err(ErrorCode::GroupMaxSizeReached));
    Thread::new("a", "p").beat(&mut harness).unwrap();
}

#[test]
fn the_first_assignment_waits_for_the_initial_delay() {
    let mut harness = harness(4);
    configure(&mut harness, "streams.initial.rebalance.delay.ms", "3000");
    let mut threads = [Thread::new("a", "p"), Thread::new("b", "q")];
    for thread in &mut threads {
        assert_eq!(statuses(&thread.beat(&mut harness).unwrap()), [Status::AssignmentDelayed]);
        harness.pass_ms(1_500);
    }
    for thread in &mut threads {
        assert!(thread.beat(&mut harness).unwrap().statuses.is_empty());
        thread.apply();
        assert_eq!(thread.partitions(Role::Active).len(), 2);
    }
}

#[test]
fn an_old_epoch_commits_only_for_tasks_that_have_been_active_since() {
    let mut harness = harness(2);
    configure(&mut harness, "streams.num.standby.replicas", "1");
    let mut threads = [Thread::new("a", "p"), Thread::new("b", "q")];
    settle(&mut harness, &mut threads[..1]);
    let old = threads[0].epoch;
    settle(&mut harness, &mut threads);
    assert_eq!(threads[1].partitions(Role::Standby), [0]);
    for (member, epoch, expected) in [
        ("a", old, ErrorCode::None),
        ("a", old - 1, ErrorCode::StaleMemberEpoch),
        ("a", threads[0].epoch + 1, ErrorCode::StaleMemberEpoch),
        ("b", old, ErrorCode::StaleMemberEpoch),
        ("", -1, ErrorCode::UnknownMemberId),
    ] {
        let mut request = commit("t", member, epoch, 5);
        request.knows_member_epochs = true;
        request.topics[0].partitions[0].partition = 0;
        let result = harness.act(|groups, now, effects| groups.commit(now, request, effects));
        let code = result.map_or_else(|code| code, |topics| topics[0].partitions[0].1);
        assert_eq!(code, expected, "{member} in epoch {epoch}");
    }
}

#[test]
fn standbys_are_in_another_zone_and_take_over_after_a_failure() {
    let mut harness = harness(4);
    configure(&mut harness, "streams.num.standby.replicas", "1");
    configure(&mut harness, "streams.rack.aware.assignment.tags", "zone");
    let mut threads = [("a", "x"), ("b", "x"), ("c", "y"), ("d", "y")].map(|(id, zone)| {
        let mut thread = Thread::new(id, id);
        thread.join.tags = Some(vec![KeyValue {
            key: "zone".to_owned(),
            value: zone.to_owned(),
            ..Default::default()
        }]);
        thread
    });
    settle(&mut harness, &mut threads);
    let task = threads[0].partitions(Role::Active)[0];
    let standby =
        threads.iter().position(|thread| thread.partitions(Role::Standby).contains(&task)).unwrap();
    assert!(standby >= 2, "{threads:?}");
    settle(&mut harness, &mut threads[1..]);
    assert!(threads[standby].partitions(Role::Active).contains(&task));
}

#[test]
fn a_static_member_returns_to_its_tasks_without_a_rebalance() {
    let mut harness = harness(4);
    let mut threads = [Thread::new("a", "p"), Thread::new("b", "q")];
    threads[0].join.instance_id = Some("i".to_owned());
    settle(&mut harness, &mut threads);
    let mut old = threads[0].clone();
    threads[0].leave(&mut harness);
    threads[0].join.member_id = "next".to_owned();
    settle(&mut harness, &mut threads);
    assert_eq!((threads[0].epoch, &threads[0].running), (old.epoch, &old.running));
    assert_eq!(old.beat(&mut harness), Err(ErrorCode::FencedInstanceId));
    assert_eq!(harness.leave("", Some("i")), ErrorCode::None);
    assert_eq!(describe(&harness).members.len(), 1);
}

#[test]
fn endpoints_list_each_partition_of_all_threads_even_during_a_rebalance() {
    let mut harness = harness(4);
    harness.grow_topic("small", 1);
    let mut threads = ["a", "b"].map(|id| {
        let mut thread = Thread::with(id, "p", vec![reading("0", &["t", "small"])]);
        thread.join.endpoint =
            Some(Endpoint { host: "h".to_owned(), port: 1, ..Default::default() });
        thread
    });
    settle(&mut harness, &mut threads);
    let endpoints = threads[0].beat(&mut harness).unwrap().endpoints.unwrap();
    let [active, ..] =
        by_role(&endpoints.partitions[&("h".to_owned(), 1)], |topic, indexes| (topic, indexes));
    assert_eq!(active, [("small".to_owned(), vec![0]), ("t".to_owned(), vec![0, 1, 2, 3])]);
    compact_and_reload(&mut harness);
    assert_eq!(describe(&harness).state, "Stable");
    assert_eq!(threads[0].beat(&mut harness).unwrap().endpoints.unwrap(), endpoints);
    configure(&mut harness, "streams.assignment.interval.ms", "15000");
    threads[1].leave(&mut harness);
    assert_eq!(threads[0].beat(&mut harness).unwrap().endpoints, None);
    settle(&mut harness, &mut threads[..1]);
    harness.pass_ms(15_000);
    threads[1].join.endpoint.as_mut().unwrap().port = 2;
    threads[1].beat(&mut harness).unwrap();
    let moving = threads[0].beat(&mut harness).unwrap().endpoints.unwrap();
    assert_eq!(describe(&harness).state, "Reconciling");
    assert_ne!(moving.epoch, endpoints.epoch);
    assert_eq!(moving.partitions.values().flat_map(each).count(), 5);
}

#[test]
fn a_shutdown_request_reaches_all_members_and_ends_with_the_last() {
    let mut harness = harness(2);
    let mut threads = [Thread::new("a", "p"), Thread::new("b", "q")];
    settle(&mut harness, &mut threads);
    threads[0].join.shutdown = true;
    threads[0].leave(&mut harness);
    assert_eq!(statuses(&threads[1].beat(&mut harness).unwrap()), [Status::ShutdownApplication]);
    threads[1].leave(&mut harness);
    harness.pass_ms(1_000);
    assert!(threads[1].beat(&mut harness).unwrap().statuses.is_empty());
}

#[test]
fn only_an_empty_group_changes_its_protocol_and_it_keeps_its_offsets() {
    let mut harness = harness(4);
    let classic = harness.stable_group(1).remove(0);
    assert_eq!(harness.commit(&classic, harness.generation()), ErrorCode::None);
    let mut thread = Thread::new("a", "p");
    assert_eq!(thread.beat(&mut harness), Err(ErrorCode::GroupIdNotFound));
    harness.leave(&classic, None);
    thread.beat(&mut harness).unwrap();
    compact_and_reload(&mut harness);
    assert_eq!(harness.groups.list(&Default::default())[0].group_type, "streams");
    assert_eq!(harness.join_now(old_style()).error, ErrorCode::InconsistentGroupProtocol);
    thread.leave(&mut harness);
    harness.stable_group(1);
    compact_and_reload(&mut harness);
    assert_eq!(harness.groups.list(&Default::default())[0].group_type, "classic");
    assert_eq!(harness.fetch("t"), 5);
}

#[test]
fn a_classic_group_of_an_older_release_replaces_an_imported_streams_group() {
    let (mut imported, mut older) = (harness(1), Harness::new());
    Thread::new("a", "p").beat(&mut imported).unwrap();
    older.stable_group(1);
    imported.log.extend(older.log);
    let upgraded = imported.reloaded();
    assert_eq!(upgraded.groups.describe(GROUP).members.len(), 1);
    assert!(upgraded.replayed().kept_consumers().is_empty());
}

#[test]
fn offsets_expire_only_after_the_application_stops_and_then_no_record_remains() {
    let mut harness = harness(4);
    harness.config.offsets_retention_ms = 1_000;
    harness.config.offsets_retention_check_interval_ms = 1_000;
    harness.commit("", -1);
    Thread::new("a", "p").beat(&mut harness).unwrap();
    compact_and_reload(&mut harness);
    harness.pass_ms(40_000);
    assert_eq!(harness.fetch("t"), 5);
    harness.pass_ms(10_000);
    assert!(harness.replayed().is_empty());
    compact_and_reload(&mut harness);
    assert_eq!(harness.log, []);
}

#[test]
fn records_have_kafkas_format() {
    let mut harness = harness(1);
    Thread::with("a", "p", vec![reading("0", &["t"])]).beat(&mut harness).unwrap();
    let hex =
        |bytes: &[u8]| bytes.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    let (hash, setting) = (group_hash(&harness.image, ["t"]), hex(b"num.standby.replicas"));
    let epoch = format!(
        "0011 000167 = 0000 00000002 {hash:016x} 02 0004 00000000 0119 02 15{setting} 0230 00"
    );
    let expected = [
        "0017 000167 = 0000 00000000 02 0230 020274 01 01 01 01 01 00 00",
        "0013 000167 000161 = 0000 00 00 01 01 0000ea60 00000000 0270 ff 01 00",
        epoch.as_str(),
        "0015 000167 000161 = 0000 02 0230 02 00000000 00 01 01 00",
        "0014 000167 = 0000 00000002 01 0008 00000000000f4240",
        "0016 000167 000161 = 0000 00000002 00000000 01 02 0230 02 00000000 01 0005 02 00000002 01 01 01 01 01 00",
    ];
    let log = harness.log.iter();
    let found: Vec<_> =
        log.map(|one| format!("{}={}", hex(&one.key), hex(one.value.as_ref().unwrap()))).collect();
    assert_eq!(found, expected.map(|record| record.replace(' ', "")));
}
