//! A rolling upgrade from a released commit to this build, under load from librdkafka.

use std::process::Command;

use odeon_client::{Admin, ConfigResource, ConfigSource, Isolation, Record};
use odeon_model::ErrorCode;
use odeon_protocol::messages::UpdateFeaturesRequest;
use odeon_protocol::messages::update_features_request::FeatureUpdateKey;
use odeon_tests::RawConnection;
use odeon_tests::process::{NodeProcess, binary, run_json};
use serde_json::json;
use tokio::runtime::Runtime;

use super::kills::acked_beyond;
use super::load::{Load, Shape};
use super::rolling::until_in_sync;
use crate::share_groups::{fill_queue, progress, work};
use crate::upgrade::{
    Release, connect, describe, eventually, read_partition, released_binary, start_released_cluster,
};

/// The number of records that must be acknowledged with each mix of versions.
const RECORDS_PER_STEP: u64 = 2_000;

#[test]
#[ignore = "needs the released binary: cargo xtask upgrade"]
fn a_rolling_upgrade_loses_no_record_and_keeps_all_state() {
    let release = Release::of_binary();
    let mut cluster = start_released_cluster(release);
    let runtime = Runtime::new().unwrap();
    let expected = runtime.block_on(release.populate(&cluster));
    let shape = Shape {
        partitions: 6,
        replicas: 3,
        retention_bytes: 100_000_000,
        rate: 1_000,
        torn: false,
        defaults: true,
        groups: 1,
    };
    let mut load = Load::start(&cluster.bootstrap(), shape);
    acked_beyond(&mut load, RECORDS_PER_STEP, || ());
    for id in 1..=3 {
        let node = cluster.node(id);
        let (status, _) = node.stop("TERM");
        assert!(status.success(), "node {id}: {status}");
        node.set_binary(binary());
        node.start_again();
        let found = runtime.block_on(async { describe(&connect(&cluster).await).await });
        assert_eq!(found, expected, "after the upgrade of node {id}");
        let acknowledged = load.count("acked");
        acked_beyond(&mut load, acknowledged + RECORDS_PER_STEP, || ());
    }
    eprintln!("upgraded three nodes: {}", load.finish());
    runtime.block_on(release.check_upgraded(&cluster));
}

#[test]
#[ignore = "needs the released binary: cargo xtask upgrade"]
fn a_released_broker_restarts_against_upgraded_controllers() {
    // These settings need no cluster secret, which the added brokers lack.
    let mut cluster = start_released_cluster(Release::FIRST);
    let mut broker = NodeProcess::prepare_broker(4, cluster.nodes());
    broker.set_binary(&released_binary());
    broker.start_again();
    for id in 1..=3 {
        until_in_sync(&cluster);
        let node = cluster.node(id);
        assert!(node.stop("TERM").0.success(), "node {id}");
        node.set_binary(binary());
        node.start_again();
    }
    assert!(broker.stop("TERM").0.success());
    let logged = broker.log().len();
    broker.start_again();
    // The first release asks the controllers, and would hide a failure by falling back on its own metadata log.
    if Release::of_binary() == Release::FIRST {
        let log = broker.log_since(logged);
        assert!(log.contains("found the voters"), "{log}");
    }

    // A new broker has no metadata log to fall back on.
    let mut added = NodeProcess::prepare_broker(5, cluster.nodes());
    added.set_binary(&released_binary());
    added.start_again();
    Runtime::new().unwrap().block_on(async {
        let client = connect(&cluster).await;
        assert!(client.cluster().brokers.contains_key(&4));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary: cargo xtask upgrade"]
async fn reassignments_continue_through_a_rolling_upgrade() {
    const MOVES: [(&str, &str, &str); 2] = [("single", "1", "2"), ("pair", "2,3", "3,1")];
    const RECORDS: usize = 100;
    let mut cluster = start_released_cluster(Release::FIRST);
    let at = &cluster.bootstrap();
    let run = |command: &str| run_json(at, &Vec::from_iter(command.split(' '))).unwrap();
    let client = connect(&cluster).await;
    let producer = client.producer(Default::default()).unwrap();
    let value = |number: usize| format!("{number:05}").repeat(20_000);
    let write = async |topic: &str, number| {
        let record = Record::to(topic).value(value(number));
        producer.send(record).await.unwrap();
    };
    for (topic, from, _) in MOVES {
        run(&format!("topic create {topic} --partitions=1 -c min.insync.replicas=1"));
        run(&format!("partition reassign {topic}:0 --replicas={from}"));
        for number in 0..RECORDS {
            write(topic, number).await;
        }
    }
    for (topic, _, to) in MOVES {
        run(&format!("partition reassign {topic}:0 --replicas={to} --throttle=10KiB --no-wait"));
    }
    for id in 1..=3 {
        let node = cluster.node(id);
        assert!(node.stop("TERM").0.success(), "node {id}");
        node.set_binary(binary());
        node.start_again();
        for (topic, ..) in MOVES {
            write(topic, RECORDS + id as usize - 1).await;
        }
        assert_eq!(client.admin().list_reassignments().await.unwrap().len(), 2);
    }
    run("partition reassignments --throttle=100MiB --wait");
    for (topic, _, to) in MOVES {
        eventually("the new replicas", async || {
            let replicas =
                run(&format!("topic describe {topic}"))[0]["partitions"][0]["replicas"].to_string();
            (replicas == format!("[{to}]")).then_some(())
        })
        .await;
        let records = read_partition(&client, topic, 0, Isolation::ReadCommitted).await;
        let values = records.into_iter().map(|record| record.value.unwrap());
        assert!(values.eq((0..RECORDS + 3).map(value)), "{topic}");
    }
    cluster.until_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary: cargo xtask upgrade"]
async fn queues_are_enabled_only_after_every_node_is_upgraded() {
    let mut cluster = start_released_cluster(Release::FIRST);
    let at = &cluster.bootstrap();
    until_in_sync(&cluster);
    cluster.run_json(&["topic", "create", "jobs", "--partitions", "3"]);
    fill_queue(at);
    let level = FeatureUpdateKey {
        feature: "share.version".to_owned(),
        max_version_level: 1,
        ..Default::default()
    };
    let enable = UpdateFeaturesRequest { feature_updates: vec![level], ..Default::default() };
    for id in 1..=3 {
        let mut connection = RawConnection::open(cluster.node(1).address()).await;
        let response = connection.call(2, &enable).await;
        assert_eq!(response.error_code, ErrorCode::InvalidUpdateVersion.code(), "{response:?}");
        let node = cluster.node(id);
        assert!(node.stop("TERM").0.success(), "node {id}");
        node.set_binary(binary());
        node.start_again();
        until_in_sync(&cluster);
    }
    let reset: Vec<_> =
        "group reset-offsets workers -t jobs --to 0 --share --execute".split(' ').collect();
    let error = run_json(at, &reset).unwrap_err();
    assert!(error.contains("odeon cluster upgrade"), "{error}");

    let raised = cluster.run_json(&["cluster", "upgrade"]).to_string();
    assert!(raised.contains("share.version") && raised.contains("streams.version"), "{raised}");
    until_in_sync(&cluster);
    work(at, 10, &[2, 7]).await;
    for id in 1..=3 {
        cluster.node(id).kill();
    }
    cluster.start_all();
    until_in_sync(&cluster);
    assert_eq!(progress(at), [Some(2), Some(2)]);
    assert_eq!(work(at, 2, &[]).await, [2, 7]);
}

/// The number of Kafka's throttle settings on the nodes and on the topic `moving`.
async fn throttle_count(admin: &Admin) -> usize {
    let topic = ConfigResource::Topic("moving".to_owned());
    let mut configs = Vec::new();
    for resource in (1..=3).map(ConfigResource::Broker).chain([topic]) {
        configs.extend(admin.describe_configs(&resource).await.unwrap());
    }
    configs.retain(|one| one.name.contains("replication.throttled"));
    configs.iter().filter(|one| one.source != ConfigSource::Default).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary: cargo xtask upgrade"]
async fn a_drain_and_a_throttled_move_outlast_the_upgrade_to_goals() {
    const TOPICS: [&str; 2] = ["moving", "shared"];
    const RECORDS: usize = 100;
    let mut cluster = start_released_cluster(Release::FIRST);
    let at = &cluster.bootstrap();
    let run = |command: &str| run_json(at, &Vec::from_iter(command.split(' '))).unwrap();
    let run_released = |command: &str| {
        let mut process = Command::new(released_binary());
        let output = process.args(command.split(' ')).arg("-b").arg(at).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
    };
    let client = connect(&cluster).await;
    let admin = client.admin();
    let producer = client.producer(Default::default()).unwrap();
    let value = |number: usize| format!("{number:05}").repeat(20_000);
    let write = async |number: usize| {
        for topic in TOPICS {
            producer.send(Record::to(topic).partition(0).value(value(number))).await.unwrap();
        }
    };
    let partitions = |topic: &str| {
        run(&format!("topic describe {topic}"))[0]["partitions"].as_array().unwrap().clone()
    };
    let node_3_leads = || partitions("shared").iter().any(|one| one["leader"] == 3);
    let node_3_is = |service: &str| run("node list")[2]["service"] == service;

    run_released("topic create shared -p 3 -r 3");
    run_released("topic create moving -p 1 -r 1 -c min.insync.replicas=1");
    run_released("partition reassign moving:0 --replicas=1");
    for number in 0..RECORDS {
        write(number).await;
    }
    run_released("node drain 3");
    run_released("partition reassign moving:0 --replicas=2 --throttle=10KiB --no-wait");
    for id in 1..=3 {
        let node = cluster.node(id);
        assert!(node.stop("TERM").0.success(), "node {id}");
        node.set_binary(binary());
        node.start_again();
        write(RECORDS + id as usize - 1).await;
        eventually("the restarted replicas", async || {
            let metadata = admin.cluster().await.ok()?;
            let topic = metadata.topic("shared")?;
            topic.partitions.iter().all(|one| one.isr.len() == 3).then_some(())
        })
        .await;
    }
    assert!(throttle_count(&admin).await > 0);
    let raised = run("cluster upgrade").to_string();
    assert!(raised.contains("odeon.operations.version"), "{raised}");
    assert_eq!(admin.list_reassignments().await.unwrap().len(), 1);

    run("partition reassignments --throttle=100MiB --wait");
    eventually("the end of the move and of its throttle", async || {
        let has_moved = partitions("moving")[0]["replicas"] == json!([2]);
        (has_moved && throttle_count(&admin).await == 0).then_some(())
    })
    .await;
    eventually("the drained node", async || node_3_is("drained").then_some(())).await;
    assert!(!node_3_leads());
    run("node undrain 3");
    eventually("its return", async || (node_3_is("active") && node_3_leads()).then_some(())).await;
    for topic in TOPICS {
        let records = read_partition(&client, topic, 0, Isolation::ReadCommitted).await;
        let values = records.into_iter().map(|record| record.value.unwrap());
        assert!(values.eq((0..RECORDS + 3).map(value)), "{topic}");
    }
    cluster.until_healthy();
}
