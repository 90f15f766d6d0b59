//! Goals, their limits, and what a cluster brings along when it gains them.

use odeon_metadata::{Feature, OPERATIONS_VERSION_FEATURE};
use odeon_model::BalancerStatus;
use odeon_model::goal::{Goal, GoalRequest, Goals};

use super::*;
use crate::balancer_moves::{BalancerRequest, Key, Step};
use crate::goals::{self, Terms};
use crate::restrictions::Restrictions;

/// Four brokers without goals. The topic `t` is on broker 1.
fn before_upgrade() -> Cluster {
    let mut settings = ControllerSettings::new(Arc::default());
    settings.features.push(Feature {
        name: OPERATIONS_VERSION_FEATURE,
        min: 0,
        max: 1,
        initial: 0,
    });
    let mut cluster = Cluster::with_settings(settings);
    (1..=4).for_each(|id| cluster.start(id));
    cluster.create_on("t", &[1]);
    cluster
}

fn upgrade(cluster: &mut Cluster) {
    let name = OPERATIONS_VERSION_FEATURE.to_owned();
    let updates = [FeatureUpdate { name, level: 1, update: UpdateType::Upgrade }];
    cluster.decide(|d, draft, _| d.update_features(draft, &updates, &[], false)).unwrap();
}

fn request(cluster: &mut Cluster, request: GoalRequest) -> Result<Goals, Refusal> {
    cluster.decide(|d, draft, _| d.alter_goals(draft, &request))
}

fn assert_rejected(cluster: &mut Cluster, goal: Goal, part: &str) {
    let before = cluster.image.clone();
    let message = request(cluster, GoalRequest::Set(goal, None)).unwrap_err().message.unwrap();
    assert!(message.contains(part), "{message}");
    assert_eq!(cluster.image, before);
}

fn reassign(cluster: &mut Cluster, replicas: &[NodeId], rate: Option<u64>) -> Key {
    let moves =
        [Reassignment { topic: "t".to_owned(), partition: 0, replicas: Some(replicas.to_vec()) }];
    let results = cluster.decide(|d, draft, _| d.reassign_at(draft, &moves, true, rate));
    assert_eq!(results, Ok(vec![Ok(())]));
    (cluster.image.topic("t").unwrap().id, 0)
}

#[test]
fn invalid_goals_are_rejected_and_the_largest_list_fits_in_a_message() {
    let mut cluster = before_upgrade();
    assert_rejected(&mut cluster, Goal::Drain(1), "odeon cluster upgrade");
    upgrade(&mut cluster);
    assert_rejected(&mut cluster, Goal::Decommission(5), "not registered");
    for (topic, factor, part) in [("t", 0, "1 to 4"), ("t", 5, "1 to 4"), ("u", 1, "not exist")] {
        let goal = Goal::ReplicationFactor { topic: topic.to_owned(), factor };
        assert_rejected(&mut cluster, goal, part);
    }
    // The goal's name has 12 bytes before the digits.
    let rebalance = |index: usize, digits: usize, excluded: usize| Goal::Rebalance {
        topics: vec![format!("t:{index:0digits$}")],
        exclude: vec![NodeId::MAX; excluded],
    };
    assert_rejected(&mut cluster, rebalance(0, 7_989, 0), "at most 8000 bytes");
    assert_rejected(&mut cluster, rebalance(0, 1, 501), "at most 500 nodes");
    // The last request replaces a goal, which the limit permits.
    for index in (0..64).chain([0]) {
        request(&mut cluster, GoalRequest::Set(rebalance(index, 7_988, 500), None)).unwrap();
    }
    odeon_mesh::encode(&goals::list(&cluster.image), odeon_mesh::MAX_MESSAGE_BYTES).unwrap();
    assert_rejected(&mut cluster, Goal::Drain(1), "At most 64 goals");
    request(&mut cluster, GoalRequest::Cancel(rebalance(0, 7_988, 500))).unwrap();
    let all = request(&mut cluster, GoalRequest::Set(Goal::Drain(1), None)).unwrap();
    assert_eq!((all.pending.len(), all.cancelled.len()), (64, 0));
}

#[test]
fn a_node_that_was_drained_before_the_upgrade_stays_drained_until_it_is_undrained() {
    let mut cluster = before_upgrade();
    cluster.set(ConfigResource::default_broker(), BalancerStatus::EXCLUDED_NODES, "2,3");
    upgrade(&mut cluster);
    request(&mut cluster, GoalRequest::Cancel(Goal::Drain(2))).unwrap();
    assert_eq!(Vec::from_iter(Restrictions::of(&cluster.image, &ConfigMap::new()).drained), [3]);
}

#[test]
fn the_upgrade_turns_a_commands_throttle_into_a_rate_and_keeps_a_users() {
    for (users_list, kept_rates) in [(None, 0), (Some("*"), 0), (Some("0:2"), 2)] {
        let mut cluster = before_upgrade();
        cluster.create_on("finished", &[2]);
        cluster.create_on("own", &[2]);
        for (side, entry) in [("leader", "0:1"), ("follower", "0:2")] {
            let rate = format!("{side}.replication.throttled.rate");
            assert_eq!(cluster.set(ConfigResource::broker(2), &rate, "70").message, None);
            let list = format!("{side}.replication.throttled.replicas");
            let own = users_list.map(|value| ("own", value));
            for (topic, value) in [("t", entry), ("finished", entry)].into_iter().chain(own) {
                assert_eq!(cluster.set(ConfigResource::topic(topic), &list, value).message, None);
            }
        }
        let key = reassign(&mut cluster, &[2], None);
        upgrade(&mut cluster);
        assert_eq!(Terms::of(&cluster.image, key).rate, Some(70));
        let count = |of: ConfigResource| {
            cluster.image.config_map(&of).keys().filter(|name| name.contains("throttled")).count()
        };
        let kept = if users_list.is_some() { 2 } else { 0 };
        assert_eq!(["t", "finished", "own"].map(ConfigResource::topic).map(count), [0, 0, kept]);
        assert_eq!(count(ConfigResource::broker(2)), kept_rates);
        reassign(&mut cluster, &[1], None);
        assert!(goals::moves(&cluster.image).is_empty());
    }
}

#[test]
fn an_operators_move_that_a_goal_redirects_keeps_its_rate_and_outlives_the_goal() {
    let mut cluster = before_upgrade();
    upgrade(&mut cluster);
    let key = reassign(&mut cluster, &[1, 2, 3], Some(70));
    request(&mut cluster, GoalRequest::Set(Goal::Decommission(3), None)).unwrap();
    let redirect = BalancerRequest {
        key,
        partition_epoch: cluster.image.partition("t", 0).unwrap().partition_epoch,
        step: Step::Assign(Goal::Decommission(3), vec![1, 2, 4]),
    };
    cluster.decide(|d, draft, _| d.balancer_step(draft, &redirect)).unwrap();
    request(&mut cluster, GoalRequest::Cancel(Goal::Decommission(3))).unwrap();
    assert_eq!(cluster.image.partition("t", 0).unwrap().replicas, [1, 2, 4]);
    // This is the stored form, which later releases must read.
    let stored = cluster.image.config_map(&ConfigResource::topic("odeon:move-terms"));
    assert_eq!(stored[&format!("{}:0", key.0)], "70 -");
}
