//! Workers in the nodes of a cluster.

use std::collections::BTreeSet;

use odeon_mesh::LocalNetwork;
use odeon_node::{MeshSource, NodeOptions};

use super::*;

fn workers(details: &Value) -> BTreeSet<&str> {
    let running =
        details["tasks"].as_array().unwrap().iter().filter(|task| task["state"] == "RUNNING");
    running.map(|task| task["worker_id"].as_str().unwrap()).collect()
}

/// Three nodes that never time each other out. Only those in `with_counter` have the plugin.
async fn start(with_counter: &[usize]) -> (LocalNetwork, Vec<Node>) {
    let network = LocalNetwork::new(std::sync::Arc::new(odeon_kernel::SystemClock::new()));
    let addresses =
        [1, 3, 5].map(|port| odeon_node::HostPort { host: "127.0.0.1".to_owned(), port });
    let start = |id| {
        let mut properties = odeon_node::cluster_properties(&addresses, id, "memory").unwrap();
        let settings = [
            ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "3"),
            ("odeon.connect.worker.missed.heartbeats", "100000"),
        ];
        properties.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let options = NodeOptions {
            mesh: MeshSource::Local(network.clone()),
            memory_bytes: Some(1 << 30),
            ..NodeOptions::new(odeon_node::BrokerConfig::from_properties(&properties).unwrap().0)
        };
        let plugins = with_counter.contains(&id).then(counter);
        tokio::spawn(Box::pin(Node::start_with_plugins(options, plugins.into_iter().collect())))
    };
    let mut nodes = Vec::new();
    for starting in [1, 2, 3].map(start) {
        nodes.push(starting.await.unwrap().unwrap());
    }
    (network, nodes)
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_run_only_where_their_plugin_is_and_a_stopping_node_hands_them_over() {
    let (_, mut nodes) = start(&[2, 3]).await;
    let (api, client) =
        (Api(nodes[0].connect().unwrap().clone()), nodes[0].client().await.unwrap());
    let config =
        json!({"connector.class": "Counter", "tasks.max": 2, "value.converter": "StringConverter"});
    until(async || {
        let response = api.send("PUT", "/connectors/c/config", config.clone()).await;
        if response.status < 300 { Ok(()) } else { Err(response) }
    })
    .await;
    api.until("c", |details| workers(details) == ["node-2", "node-3"].into()).await;
    nodes.pop().unwrap().stop().await;
    let on_node_2 = |task: &Value| task["state"] == "RUNNING" && task["worker_id"] == "node-2";
    api.until("c", |details| details["tasks"].as_array().unwrap().iter().all(on_node_2)).await;
    for topic in ["c-0", "c-1"] {
        let written = assert_counts(&client, topic, 1).await;
        assert_counts(&client, topic, written + 15).await;
    }
    for node in nodes {
        node.abandon().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_meshs_notice_of_a_dead_node_removes_its_worker_without_a_heartbeat_timeout() {
    let (network, nodes) = start(&[1, 2, 3]).await;
    let api = Api(nodes[0].connect().unwrap().clone());
    api.put("c", json!({"connector.class": "Counter", "tasks.max": 3})).await;
    api.until("c", |details| workers(details).len() == 3).await;
    // The node keeps serving clients as a deposed leader, and its worker keeps running as a zombie.
    network.crash(3);
    until(async || {
        // A new client each time, because an old one may keep reading from the deposed leader.
        let control =
            consume(&nodes[0].client().await.unwrap(), "odeon-connect-connect-cluster", 1).await;
        let is_removal = |record: &ConsumedRecord| {
            text(record.key.as_ref()).starts_with("worker/node-3-") && record.value.is_none()
        };
        control.iter().any(is_removal).then_some(()).ok_or("node 3 is still registered")
    })
    .await;
    for node in nodes {
        node.abandon().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_control_topic_comes_back_compacted_and_all_workers_rejoin() {
    const CONTROL: &str = "odeon-connect-connect-cluster";
    let (_network, nodes) = start(&[1, 2, 3]).await;
    let api = Api(nodes[0].connect().unwrap().clone());
    let config = json!({"connector.class": "Counter", "tasks.max": 3});
    api.put("old", config.clone()).await;
    api.until("old", |details| workers(details).len() == 3).await;
    let admin = nodes[0].client().await.unwrap().admin();
    admin.delete_topics(&[CONTROL]).await.unwrap().remove(0).1.unwrap();
    let configs = until(async || admin.topic_configs(CONTROL).await).await;
    let policy = configs.iter().find(|one| one.name == "cleanup.policy").unwrap();
    assert_eq!(policy.value.as_deref(), Some("compact"));
    until(async || {
        let response = api.send("GET", "/connectors", Value::Null).await;
        (response.body == json!([])).then_some(()).ok_or(response)
    })
    .await;
    api.put("new", config).await;
    api.until("new", |details| workers(details).len() == 3).await;
    for node in nodes {
        node.abandon().await;
    }
}
