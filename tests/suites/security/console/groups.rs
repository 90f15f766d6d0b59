//! Groups, their lag, and resetting their offsets.

use odeon_node::Node;
use serde_json::{Value, json};

use super::{cluster, column, stop};
use crate::deadlines::in_time;
use crate::share_groups::{fill_queue, work};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_is_previewed_and_then_changes_a_groups_lag() {
    let (nodes, apis) = cluster(Node::builder()).await;
    let api = &apis[2];
    api.create_topic("orders", 3).await;
    let records: Vec<_> = (0..9).map(|index| json!({"partition": index % 3})).collect();
    api.post("/topics/orders/records", json!({"records": records})).await;
    let group = "/groups/a%2F%3Cb%3E";
    let reset = format!("{group}/reset");
    api.post(&reset, json!({"to": "beginning", "topic": "orders"})).await;
    let list = api.until("/groups", "/items/0/lag", json!(9)).await;
    assert_eq!(list["items"][0]["id"], "a/<b>");
    assert_eq!(list["items"][0]["topics"], json!(["orders"]));

    let preview = api.post(&reset, json!({"shift": 2, "dry_run": true})).await;
    assert_eq!(column(&preview["changes"], "/new_offset"), json!([2, 2, 2]));
    assert_eq!(api.get(group).await["history"][0]["lag"], 9);
    api.post(&reset, json!({"to": 99, "topic": "orders", "partitions": [1]})).await;
    let offsets = api.get(&format!("{group}/offsets")).await;
    assert_eq!(column(&offsets["items"], "/lag"), json!([3, 0, 3]));

    let client = nodes[0].client().await.unwrap();
    let mut consumer = client.consumer(Default::default());
    let config = odeon_client::GroupConfig::new("a/<b>", vec!["orders".to_owned()]);
    consumer.subscribe(config);
    in_time(async {
        while consumer.assignment().is_empty() {
            consumer.poll(std::time::Duration::from_millis(50)).await.unwrap();
        }
    })
    .await;
    api.until(group, "/members/0/partitions", json!(3)).await;
    assert_eq!(api.status("POST", &reset, json!({"to": "end"})).await, 409);
    assert_eq!(api.status("DELETE", group, Value::Null).await, 409);
    consumer.close().await.unwrap();
    api.until(group, "/state", json!("Empty")).await;
    api.ok("DELETE", group, Value::Null).await;
    assert_eq!(api.status("GET", group, Value::Null).await, 404);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_is_unknown_without_a_commit_and_lists_are_sorted_by_it_across_pages() {
    let (nodes, apis) = cluster(Node::builder()).await;
    let api = &apis[0];
    for topic in ["orders", "returns"] {
        api.create_topic(topic, 2).await;
        let records = json!({"records": [{"partition": 1}, {"partition": 1}]});
        api.post(&format!("/topics/{topic}/records"), records).await;
    }
    for (group, topic, partition, offset) in [
        ("a", "orders", 1, 2),
        ("b", "orders", 0, 0),
        ("c", "returns", 1, 1),
        ("d", "orders", 1, 1),
        ("d", "returns", 1, 0),
    ] {
        let reset = json!({"to": offset, "topic": topic, "partitions": [partition]});
        api.post(&format!("/groups/{group}/reset"), reset).await;
    }
    let mut consumer = nodes[0].client().await.unwrap().consumer(Default::default());
    let mut config = odeon_client::GroupConfig::new("b", vec!["orders".to_owned()]);
    config.auto_commit_interval = None;
    consumer.subscribe(config);
    in_time(async {
        while consumer.assignment().is_empty() {
            consumer.poll(std::time::Duration::from_millis(50)).await.unwrap();
        }
    })
    .await;
    let group = api.until("/groups/b", "/members/0/partitions", json!(2)).await;
    for pointer in ["/lag", "/members/0/lag", "/topics/0/lag"] {
        assert_eq!(group.pointer(pointer), Some(&Value::Null), "{pointer}");
    }
    for (path, lags) in [
        ("/groups", json!([0, null, 1, 3])),
        ("/groups?sort=lag&per_page=3", json!([3, 1, null])),
        ("/groups?topic=returns", json!([1, 2])),
        ("/groups?topic=orders&sort=lag", json!([1, null, 0])),
        ("/groups/d/offsets?sort=lag&per_page=1", json!([2])),
    ] {
        assert_eq!(column(&api.get(path).await["items"], "/lag"), lags, "{path}");
    }
    assert_eq!(api.status("GET", "/groups?topic=none", Value::Null).await, 404);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_shows_its_unfinished_records_as_lag_and_is_reset() {
    let (nodes, apis) = cluster(Node::builder()).await;
    let (api, at) = (&apis[1], nodes[0].bootstrap());
    api.create_topic("jobs", 3).await;
    fill_queue(&at);
    work(&at, 10, &[2, 7]).await;
    let list = api.until("/groups", "/items/0/lag", json!(2)).await;
    assert_eq!(list["items"][0]["type"], "share");
    assert_eq!(api.get("/groups/workers/offsets").await["items"][0]["offset"], 2);
    let mut metrics = String::new();
    for node in &nodes {
        metrics += &node.metrics().await;
    }
    assert!(metrics.contains("odeon_group_lag_records{group=\"workers\",topic=\"jobs\"} 2\n"));

    api.post("/groups/workers/reset", json!({"to": "beginning"})).await;
    let offsets = api.get("/groups/workers/offsets").await;
    assert_eq!(column(&offsets["items"], "/lag"), json!([10, 0, 0]));
    api.ok("DELETE", "/groups/workers", Value::Null).await;
    assert_eq!(api.status("GET", "/groups/workers", Value::Null).await, 404);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_age_is_that_of_the_first_record_that_was_neither_read_nor_deleted() {
    const DAY_MS: i64 = 86_400_000;
    let (nodes, apis) = cluster(Node::builder()).await;
    let (api, client) = (&apis[0], nodes[0].client().await.unwrap());
    api.create_topic("orders", 1).await;
    let now_ms = client.config().clock.now_ms();
    let records = [4, 3, 2, 1].map(|days| json!({"timestamp_ms": now_ms - days * DAY_MS}));
    api.post("/topics/orders/records", json!({"records": records})).await;
    api.post("/groups/g/reset", json!({"to": 1, "topic": "orders"})).await;
    for (start, deleted, days) in [(1, 0, 3), (3, 2, 1), (4, 3, 0)] {
        let before = [(odeon_client::TopicPartition::new("orders", 0), start)].into();
        client.admin().delete_records(&before).await.unwrap();
        api.until("/groups", "/items/0/deleted_unread", json!(deleted)).await;
        let age_ms = in_time(async {
            loop {
                if let Some(age_ms) = api.get("/groups/g").await["oldest_unread_age_ms"].as_i64() {
                    break age_ms;
                }
            }
        });
        assert_eq!(age_ms.await / DAY_MS, days);
    }
    let mut metrics = String::new();
    for node in &nodes {
        metrics += &node.metrics().await;
    }
    assert!(
        metrics.contains("odeon_group_deleted_unread_records{group=\"g\",topic=\"orders\"} 3\n")
    );
    assert_eq!(api.status("POST", "/groups/g/reset", json!({"to": now_ms})).await, 400);
    api.ok("DELETE", "/groups/g/offsets?topic=orders", Value::Null).await;
    assert_eq!(api.status("DELETE", "/groups/g/offsets?topic=orders", Value::Null).await, 404);
    stop(nodes).await;
}
