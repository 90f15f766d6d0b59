//! Directed tests of goals and the rates of moves, through the command line.

use std::time::Duration;

use odeon_actors::controller::{FeatureUpdate, UpdateType};
use odeon_actors::goals;
use odeon_kernel::clock::timeout;
use odeon_kernel::spawn;
use odeon_metadata::{ConfigResource, OPERATIONS_VERSION_FEATURE};
use odeon_model::NodeId;
use odeon_tests::TestCluster;

use super::commands::Command;
use super::maintenance::{pass, problems, run, scenario};

const LIST: &str = "leader.replication.throttled.replicas";

/// The sorted replicas of `t-0`.
fn replicas(cluster: &TestCluster) -> Vec<NodeId> {
    let mut replicas = cluster.newest_image().unwrap().partition("t", 0).unwrap().replicas.clone();
    replicas.sort_unstable();
    replicas
}

/// Writes more than one fetch returns, so that a copy at 1 B/s never ends.
async fn fill(cluster: &TestCluster, topic: &str, partition: i32) {
    for _ in 0..4 {
        cluster.topic(topic).produce(partition, &"x".repeat(600_000)).await;
    }
}

/// Starts a command that moves `t-0` at 1 B/s, and interrupts it.
async fn interrupt(cluster: &TestCluster, line: &str) {
    fill(cluster, "t", 0).await;
    let command = Command::start(cluster, &format!("{line} --throttle 1"));
    assert!(timeout(&*cluster.clock(), Duration::from_secs(4), command).await.is_err());
    assert!(cluster.newest_image().unwrap().partition("t", 0).unwrap().is_reassigning());
}

/// Sets the feature level of a cluster that has not been upgraded.
async fn disable_goals(cluster: &TestCluster) {
    let controller = cluster.with_node(1, |node| node.handle().controller.clone()).unwrap();
    let name = OPERATIONS_VERSION_FEATURE.to_owned();
    let update = FeatureUpdate { name, level: 0, update: UpdateType::SafeDowngrade };
    Box::pin(controller.update_features(vec![update], false)).await.unwrap();
    pass(cluster, 1).await;
}

async fn assert_at_rest(cluster: &TestCluster) {
    pass(cluster, 5).await;
    let image = cluster.newest_image().unwrap();
    assert_eq!(goals::list(&image).pending, []);
    assert_eq!(goals::moves(&image), []);
    assert_eq!(problems(cluster).await, "");
}

/// Runs the first command that a message names.
async fn run_remedy(cluster: &TestCluster, message: &str) {
    let (_, rest) = message.split_once("`odeon ").expect(message);
    run(cluster, rest.split('`').next().unwrap()).await;
}

#[test]
fn a_goal_outlives_its_command_and_the_controller_and_takes_a_new_rate() {
    scenario(|cluster| async move {
        run(&cluster, "cluster config set odeon.balancer.mode=off").await;
        interrupt(&cluster, "topic alter t --replication-factor 4").await;
        // This is the stored form, which later releases must read.
        let stored =
            cluster.newest_image().unwrap().config_map(&ConfigResource::topic("odeon:goals"));
        assert_eq!(stored["replicas:t"], "1 4");
        cluster.stop(1).await;
        Box::pin(cluster.restart(1)).await;
        pass(&cluster, 5).await;
        run(&cluster, "partition reassignments --throttle 1GiB --wait").await;
        assert_at_rest(&cluster).await;
        assert_eq!(replicas(&cluster).len(), 4);
    });
}

#[test]
fn a_later_reassignment_overrides_a_decommission_until_that_is_repeated() {
    scenario(|cluster| async move {
        interrupt(&cluster, "node decommission 3").await;
        run(&cluster, "partition reassign t:0 --replicas 2,3").await;
        run(&cluster, "partition reassignments --throttle 1GiB").await;
        pass(&cluster, 3).await;
        assert_eq!(replicas(&cluster), [2, 3]);
        run_remedy(&cluster, &problems(&cluster).await).await;
        assert!(!replicas(&cluster).contains(&3));
        assert_at_rest(&cluster).await;
    });
}

#[test]
fn an_undrain_takes_back_a_decommission_and_two_nodes_can_leave_together() {
    scenario(|cluster| async move {
        interrupt(&cluster, "node decommission 3").await;
        run(&cluster, "node undrain 3").await;
        assert_at_rest(&cluster).await;
        assert_eq!(replicas(&cluster), [2, 3]);
        run(&cluster, "node decommission 2 3").await;
        assert_eq!(replicas(&cluster), [1, 4]);
    });
}

#[test]
fn a_blocked_drain_is_reported_until_it_is_cancelled_as_advised() {
    scenario(|cluster| async move {
        run(&cluster, "topic alter t --replication-factor 1").await;
        let error = Command::start(&cluster, "node drain 2").await.unwrap_err();
        assert!(problems(&cluster).await.contains("drain:2 cannot proceed"));
        run_remedy(&cluster, &error).await;
        assert_at_rest(&cluster).await;
    });
}

#[test]
fn a_rate_ends_with_its_move_and_a_users_throttle_settings_stay() {
    scenario(|cluster| async move {
        run(&cluster, &format!("topic alter t --set {LIST}=0:2")).await;
        interrupt(&cluster, "partition reassign t:0 --replicas 2,4").await;
        run(&cluster, "partition reassignments --throttle 1GiB --wait").await;
        assert_at_rest(&cluster).await;
        assert!(cluster.newest_image().unwrap().topic_config("t").contains_key(LIST));
    });
}

#[test]
fn a_cancelled_goal_fails_its_command_and_running_it_again_reaches_it() {
    scenario(|cluster| async move {
        interrupt(&cluster, "node decommission 3").await;
        let waiting = spawn(Command::start(&cluster, "node decommission 3"));
        pass(&cluster, 2).await;
        run(&cluster, "partition cancel").await;
        let error = waiting.await.unwrap().unwrap_err();
        assert!(error.contains("decommission:3 was cancelled"), "{error}");
        assert_at_rest(&cluster).await;
        assert_eq!(replicas(&cluster), [2, 3]);
        run(&cluster, "node decommission 3").await;
        assert!(!replicas(&cluster).contains(&3));

        let error = Command::start(&cluster, "topic alter t -r 4 -p 9").await.unwrap_err();
        assert!(error.contains("from 1 to 3"), "{error}");
        assert!(cluster.newest_image().unwrap().partition("t", 8).is_none());

        let waiting = spawn(Command::start(&cluster, "topic alter t -r 3 --throttle 1"));
        pass(&cluster, 4).await;
        run(&cluster, "partition cancel t:0").await;
        let error = waiting.await.unwrap().unwrap_err();
        assert!(error.contains("without replication factor 3: t-0"), "{error}");
        run(&cluster, "topic alter t --replication-factor 3").await;
        assert_eq!(replicas(&cluster), [1, 2, 4]);
    });
}

#[test]
fn a_later_batch_keeps_a_changed_partition_and_a_changed_rate() {
    // The second batch has u-99 and u-100.
    const PLAN: &str = "partition reassign t u --replicas 1,4 --throttle 1";
    for has_goals in [false, true] {
        scenario(move |cluster| async move {
            if !has_goals {
                disable_goals(&cluster).await;
            }
            cluster.create_topic("u", 101, 1).await;
            fill(&cluster, "t", 0).await;
            fill(&cluster, "u", 99).await;
            let of = |index: i32| {
                cluster.newest_image().unwrap().partition("u", index).unwrap().replicas.clone()
            };
            let command = spawn(Command::start(&cluster, PLAN));
            pass(&cluster, 2).await;
            assert_eq!(of(99).len(), 1);
            run(&cluster, "partition reassign u:100 --replicas 1,4,2 --no-wait").await;
            run(&cluster, "partition reassignments --throttle 1GiB").await;
            let ended = timeout(&*cluster.clock(), Duration::from_secs(60), command).await;
            let error = ended.unwrap().unwrap().unwrap_err();
            assert!(error.contains("u-100 has been reassigned"), "{error}");
            assert_eq!(of(99), [1, 4]);
            assert_eq!(of(100), [1, 4, 2]);
            run(&cluster, PLAN).await;
            assert_eq!(of(100), [1, 4]);
        });
    }
}

#[test]
fn a_throttle_without_goals_sets_rates_only_on_the_nodes_of_its_moves() {
    const RATE: &str = "leader.replication.throttled.rate";
    scenario(|cluster| async move {
        disable_goals(&cluster).await;
        run(&cluster, &format!("cluster config set --node 1 {RATE}=777")).await;
        interrupt(&cluster, "partition reassign t:0 --replicas 2,4").await;
        let image = cluster.newest_image().unwrap();
        for (node, rate) in [(1, "777"), (2, "1"), (3, "1"), (4, "1")] {
            assert_eq!(image.config_map(&ConfigResource::broker(node))[RATE], rate);
        }
    });
}

#[test]
fn an_upgrade_turns_the_throttle_of_an_interrupted_command_into_the_rate_of_its_move() {
    scenario(|cluster| async move {
        disable_goals(&cluster).await;
        run(&cluster, &format!("topic create own -p 1 -r 1 -c {LIST}=*")).await;
        interrupt(&cluster, "partition reassign t:0 --replicas 2,4").await;
        assert!(cluster.newest_image().unwrap().topic_config("t").contains_key(LIST));
        let error = Command::start(&cluster, "cluster goals").await.unwrap_err();
        run_remedy(&cluster, &error).await;
        pass(&cluster, 2).await;
        let image = cluster.newest_image().unwrap();
        assert!(!image.topic_config("t").contains_key(LIST));
        assert!(image.topic_config("own").contains_key(LIST));
        assert!(image.config_map(&ConfigResource::broker(2)).is_empty());
        assert_eq!(goals::Terms::of(&image, (image.topic("t").unwrap().id, 0)).rate, Some(1));
        run(&cluster, "partition reassignments --throttle 1GiB --wait").await;
        assert_at_rest(&cluster).await;
        assert_eq!(replicas(&cluster), [2, 4]);
    });
}
