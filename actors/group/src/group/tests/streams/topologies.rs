//! Validating topologies, and deriving their internal topics.

use odeon_schema::group::CopartitionGroup;

use super::*;

/// Repartitions `t`, and joins it with `u`.
fn joining(repartition_count: i32) -> Vec<Subtopology> {
    let first =
        Subtopology { repartition_sink_topics: vec!["keyed".to_owned()], ..reading("0", &["t"]) };
    let second = Subtopology {
        repartition_source_topics: vec![internal("keyed", repartition_count)],
        state_changelog_topics: vec![internal("store", 0)],
        copartition_groups: vec![CopartitionGroup {
            source_topics: vec![0],
            repartition_source_topics: vec![0],
            ..Default::default()
        }],
        ..reading("1", &["u"])
    };
    vec![first, second]
}

#[test]
fn tasks_are_assigned_only_while_all_topics_have_the_right_partition_counts() {
    let mut harness = harness(4);
    let mut threads = [Thread::with("a", "p", joining(0))];
    let reply = threads[0].beat(&mut harness).unwrap();
    assert_eq!(
        reply.statuses,
        [(Status::MissingSourceTopics, "Source topics u are missing.".to_owned())]
    );
    assert_eq!(reply.heartbeat_interval_ms, 5_000);
    let group = describe(&harness);
    assert_eq!((group.state, group.topology.subtopologies().len()), ("NotReady", 2));

    harness.grow_topic("u", 3);
    let missing = threads[0].beat(&mut harness).unwrap().missing_topics;
    let missing: Vec<_> = missing
        .iter()
        .map(|one| (&*one.name, one.num_partitions, one.replication_factor))
        .collect();
    assert_eq!(missing, [("keyed", 3, -1), ("store", 3, -1)]);
    harness.grow_topic("keyed", 3);
    harness.grow_topic("store", 3);
    settle(&mut harness, &mut threads);
    assert_eq!(threads[0].partitions(Role::Active), [0, 1, 2, 3, 0, 1, 2]);

    harness.grow_topic("u", 5);
    harness.pass_ms(1_000);
    let reply = threads[0].beat(&mut harness).unwrap();
    assert_eq!(statuses(&reply), [Status::IncorrectlyPartitionedTopics]);
    assert_eq!(reply.assignment, Some(Tasks::new()));
}

#[test]
fn a_fixed_repartition_count_must_match_the_joined_topic() {
    let mut harness = harness(4);
    harness.grow_topic("u", 3);
    let reply = Thread::with("a", "p", joining(2)).beat(&mut harness).unwrap();
    assert!(
        reply.statuses[0].1.contains("keyed=2, u=3") && reply.missing_topics.is_empty(),
        "{reply:?}"
    );
}

#[test]
fn an_invalid_topology_is_rejected_with_its_reason() {
    type Change = fn(&mut Vec<Subtopology>);
    let cases: [(&str, Change); 11] = [
        ("unique", |all| all[1].subtopology_id = "0".to_owned()),
        ("no source", |all| all[0].source_topics.clear()),
        ("more than once", |all| all[1].source_topics.push("t".to_owned())),
        ("not valid", |all| all[0].source_topics.push("a b".to_owned())),
        ("internal", |all| all[0].source_topics.push("__consumer_offsets".to_owned())),
        ("patterns", |all| all[0].source_topic_regex.push(".*".to_owned())),
        ("leads to", |all| all[0].repartition_sink_topics.clear()),
        ("changelog", |all| all[1].state_changelog_topics[0].partitions = 1),
        ("negative", |all| all[1].repartition_source_topics[0].partitions = -1),
        ("out of range", |all| all[1].copartition_groups[0].source_topics.push(-1)),
        ("at most 1000", |all| all.resize(1_001, Subtopology::default())),
    ];
    for (reason, change) in cases {
        let mut subtopologies = joining(0);
        change(&mut subtopologies);
        let error = topology(subtopologies).unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn the_topology_changes_only_while_the_application_is_stopped() {
    let mut harness = harness(2);
    harness.grow_topic("u", 1);
    let mut old = Thread::new("a", "p");
    old.join.instance_id = Some("i".to_owned());
    old.beat(&mut harness).unwrap();
    let mut new = [Thread::with("b", "p", vec![reading("0", &["u"])])];
    assert_eq!(new[0].beat(&mut harness), Err(ErrorCode::InvalidRequest));
    old.leave(&mut harness);
    settle(&mut harness, &mut new);
    assert_eq!(new[0].partitions(Role::Active), [0]);
}
