//! Tests which problems a health check finds in given observations.

use odeon_model::{ErrorCode, TopicId};

use super::*;
use crate::admin::health::balancer::Report;
use crate::admin::health::full_disks::unwritable;
use crate::{Broker, ClientError, HostPort, Partition};

/// Topic `t`, with `min.insync.replicas=2`, on brokers 1 to 4.
struct Facts {
    topics: Vec<Arc<Topic>>,
    brokers: Vec<RegisteredBroker>,
    log_dirs: LogDirs,
}

impl Facts {
    /// Takes the replicas and the in-sync replicas of each partition.
    fn new(partitions: &[(&[NodeId], &[NodeId])]) -> Self {
        let partition = |(index, (replicas, isr)): (i32, &(&[NodeId], &[NodeId]))| Partition {
            index,
            leader: isr.first().copied(),
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            offline_replicas: Vec::new(),
        };
        let topic = Topic {
            name: "t".into(),
            id: TopicId::default(),
            internal: false,
            partitions: (0..).zip(partitions).map(partition).collect(),
        };
        let broker = |id| RegisteredBroker {
            broker: Broker { id, address: HostPort { host: "h".to_owned(), port: 1 }, rack: None },
            fenced: false,
        };
        Self {
            topics: vec![Arc::new(topic)],
            brokers: (1..=4).map(broker).collect(),
            log_dirs: LogDirs::new(),
        }
    }

    fn observations(&self) -> Observations<'_> {
        Observations {
            topics: &self.topics,
            brokers: &self.brokers,
            has_controller: true,
            quorum: None,
            last_fetch_ms: BTreeMap::new(),
            log_dirs: &self.log_dirs,
            min_isr: [("t".to_owned(), 2)].into(),
            adding: BTreeMap::new(),
            store_problems: Vec::new(),
        }
    }
}

fn found(observations: &Observations<'_>) -> Vec<String> {
    let problems = observations.problems().into_iter();
    problems
        .map(|one| format!("{} {:?} {}", one.kind.name(), one.nodes, one.partitions.len()))
        .collect()
}

#[test]
fn each_partition_counts_for_its_worst_problem_and_the_worst_problem_comes_first() {
    let facts = Facts::new(&[(&[1, 2, 3], &[1, 2]), (&[1, 2, 3], &[1]), (&[5], &[]), (&[1], &[1])]);
    let expected = [
        "offline_partitions [5] 1",
        "under_min_isr [2, 3] 1",
        "node_down [5] 0",
        "under_replicated [3] 1",
    ];
    assert_eq!(found(&facts.observations()), expected);
}

#[test]
fn a_problem_names_user_topics_before_internal_ones() {
    let mut facts = Facts::new(&[(&[1, 2], &[1])]);
    let names = [
        "__consumer_offsets",
        "_schemas",
        "connect-offsets",
        "odeon-connect-etl",
        "odeon-singletons",
        "odeon-trial",
        "orders",
    ];
    let named = |name: &str| Topic { name: name.into(), ..Topic::clone(&facts.topics[0]) };
    facts.topics = names.map(named).map(Arc::new).into();
    let problem = &facts.observations().problems()[0];
    assert_eq!(
        problem.message,
        "7 partitions have a replica that is out of sync: odeon-trial-0, orders-0, __consumer_offsets-0, \
         _schemas-0, connect-offsets-0 and 2 more. Check node 2."
    );
    assert_eq!(problem.partitions[1], TopicPartition::new("orders", 0));
}

#[test]
fn a_replica_that_is_being_added_is_not_a_problem() {
    let facts = Facts::new(&[(&[4, 1], &[1]), (&[4, 2, 3, 1], &[1, 2])]);
    let adding = [0, 1].map(|index| (TopicPartition::new("t", index), vec![4]));
    let observations = Observations { adding: adding.into(), ..facts.observations() };
    assert_eq!(found(&observations), ["under_replicated [3] 1"]);
}

#[test]
fn an_offline_partition_names_an_added_replica_only_if_its_node_is_down() {
    let facts = Facts::new(&[(&[3, 6, 5], &[])]);
    let observations = Observations {
        adding: [(TopicPartition::new("t", 0), vec![3, 6])].into(),
        ..facts.observations()
    };
    assert_eq!(found(&observations)[0], "offline_partitions [5, 6] 1");
}

#[test]
fn failed_and_full_disks_and_silent_nodes_are_problems_but_a_denial_is_not() {
    let dir = |error, usable| LogDir {
        path: "/data".to_owned(),
        error,
        total_bytes: Some(1000),
        usable_bytes: Some(usable),
        replica_sizes: BTreeMap::new(),
        losses: Vec::new(),
        tiered: Default::default(),
    };
    let denied =
        ClientError::refused("describe", ErrorCode::ClusterAuthorizationFailed.code(), None);
    let mut facts = Facts::new(&[]);
    facts.log_dirs = LogDirs::from([
        (1, Ok(vec![dir(None, 50), dir(None, 49)])),
        (2, Ok(vec![dir(Some(ErrorCode::KafkaStorageError), 0)])),
        (3, Err(ClientError::Closed)),
        (4, Err(denied)),
    ]);
    let expected = ["disk_almost_full [1] 0", "log_dir_offline [2] 0", "node_unreachable [3] 0"];
    assert_eq!(found(&facts.observations()), expected);
}

#[test]
fn a_voter_that_has_stopped_fetching_is_behind_although_it_has_the_whole_log() {
    let voter = |node| QuorumReplica { node, log_end_offset: 7, last_caught_up_ms: 60_000 };
    let quorum = QuorumState {
        leader: 1,
        leader_epoch: 1,
        high_watermark: 7,
        voters: (1..=3).map(voter).collect(),
        observers: Vec::new(),
        addresses: Vec::new(),
    };
    let facts = Facts::new(&[]);
    let observations = Observations {
        quorum: Some(&quorum),
        last_fetch_ms: [(2, 59_000), (3, 49_000)].into(),
        ..facts.observations()
    };
    assert_eq!(found(&observations), ["voter_behind [3] 0"]);
}

#[test]
fn a_failed_voter_is_reported_with_the_failures_that_the_cluster_still_survives() {
    let mut facts = Facts::new(&[]);
    facts.brokers[2].fenced = true;
    for (count, behind, expected) in [
        (2, 0, "Node 3 is down."),
        (3, 3, "2 of its 3 voters, so the cluster survives 0 more failures of a voter."),
        (4, 0, "survives 0 more failures of a voter."),
        (5, 0, "survives 1 more failure of a voter."),
        (7, 7, "5 of its 7 voters, so the cluster survives 1 more failure of a voter."),
    ] {
        let voter = |node| QuorumReplica {
            node,
            log_end_offset: 7,
            last_caught_up_ms: if node == behind { 0 } else { 60_000 },
        };
        let quorum = QuorumState {
            leader: 1,
            leader_epoch: 1,
            high_watermark: 7,
            voters: (1..=count).map(voter).collect(),
            observers: Vec::new(),
            addresses: Vec::new(),
        };
        let observations = Observations {
            quorum: Some(&quorum),
            last_fetch_ms: (1..=count).map(|node| (node, 60_000)).collect(),
            ..facts.observations()
        };
        let message = observations.problems().pop().unwrap().message;
        assert!(message.ends_with(expected), "{message}");
    }
}

#[test]
fn the_balancer_is_suggested_only_where_another_mode_would_help() {
    let hints = |facts: &Facts, mode: &str, excluded: &[NodeId]| {
        let status = odeon_model::BalancerStatus {
            mode: mode.to_owned(),
            excluded: excluded.to_vec(),
            ..Default::default()
        };
        facts.observations().hints(&Report { status, ..Report::default() }).join("\n")
    };
    let mut facts = Facts::new(&[(&[1, 2, 3], &[1, 2]), (&[1, 2, 3], &[1, 2])]);
    assert!(hints(&facts, "repair", &[]).contains("mode=balance` would give node 4"));
    assert_eq!(hints(&facts, "balance", &[]), "");
    facts.brokers[2].fenced = true;
    assert!(
        hints(&facts, "off", &[]).contains("mode=repair` would rebuild the replicas of node 3")
    );
    assert!(!hints(&facts, "off", &[3]).contains("mode=repair"));
    assert_eq!(hints(&facts, "off", &[4]), "");
    for one in &mut facts.brokers[..3] {
        one.broker.rack = Some(one.broker.id.to_string());
    }
    let text = hints(&facts, "repair", &[]);
    assert!(text.starts_with("Node 4 has no broker.rack") && !text.contains("its share"));
}

fn report(drained: &[NodeId], decommissioned: &[NodeId]) -> Report {
    let restrictions = serde_json::json!({"decommissioned": decommissioned});
    let report =
        serde_json::json!({"mode": "off", "excluded": drained, "restrictions": restrictions});
    serde_json::from_value(report).unwrap()
}

#[test]
fn nodes_out_of_service_are_named_and_are_offered_no_replicas() {
    let mut facts = Facts::new(&[(&[1, 2, 3], &[1, 2]), (&[1, 2, 3], &[1, 2])]);
    assert_eq!(facts.observations().hints(&report(&[], &[4])).concat(), "");
    facts.brokers[2].fenced = true;
    let hints = facts.observations().out_of_service(&report(&[2, 3, 4, 9], &[4]));
    let states: Vec<_> = hints.iter().filter_map(|hint| hint.split(['.', ',']).next()).collect();
    assert_eq!(
        states,
        ["Node 2 is drained", "Node 3 is drained and down", "Node 4 is being decommissioned"]
    );
}

#[test]
fn a_shared_rack_is_a_problem_until_an_available_rack_has_a_complete_copy() {
    let mut facts = Facts::new(&[(&[1, 2, 4], &[1]), (&[1, 2], &[1]), (&[1, 2, 3, 4], &[1])]);
    let short = |observations: Observations<'_>, decommissioned: &[NodeId]| {
        let problem = observations.rack_spread(&report(&[], decommissioned));
        problem.map_or_else(String::new, |problem| list(&problem.partitions))
    };
    assert_eq!(short(facts.observations(), &[]), "");
    for (one, rack) in facts.brokers.iter_mut().zip(["a", "b", "c", "a"]) {
        one.broker.rack = Some(rack.to_owned());
    }
    assert_eq!(short(facts.observations(), &[]), "t-0");
    let adding = BTreeMap::from([(TopicPartition::new("t", 2), vec![3])]);
    assert_eq!(short(Observations { adding, ..facts.observations() }, &[]), "t-0, t-2");
    assert_eq!(short(facts.observations(), &[3]), "");
    assert!(facts.observations().rack_spread(&report(&[3], &[])).is_none());
    facts.brokers[2].fenced = true;
    assert_eq!(short(facts.observations(), &[]), "");
}

#[test]
fn a_full_disk_stops_only_partitions_without_an_in_sync_replica_that_has_space() {
    let facts = Facts::new(&[(&[1, 2], &[1]), (&[1, 2], &[1, 2]), (&[1], &[1])]);
    let full = BTreeSet::from([0, 1].map(|index| (1, TopicPartition::new("t", index))));
    assert_eq!(list(&unwritable(&facts.topics, &full).unwrap().partitions), "t-0");
}
