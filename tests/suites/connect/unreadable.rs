//! Records in Connect's own topics that a worker cannot read.

use super::*;

const CONTROL: &str = "odeon-connect-connect-cluster";

async fn start() -> Bench {
    let bench = Bench::start(Node::builder().plugin(counter())).await;
    bench.api.put("c", json!({"connector.class": "Counter"})).await;
    assert_counts(&bench.client, "c-0", 1).await;
    bench
}

/// Writes a value that is not JSON, and returns how an error names the record.
async fn damage(bench: &Bench, topic: &str, key: &str) -> String {
    let producer = bench.client.producer(Default::default()).unwrap();
    let written = producer.send(Record::to(topic).key(key.to_owned()).value("{")).await.unwrap();
    format!("offset {} of {topic}-{} is unreadable", written.offset, written.partition)
}

async fn until_failed(api: &Api, name: &str, record: &str) {
    until(async || {
        let listed = api.get("/connectors?expand=status").await;
        let task = &listed[name]["status"]["tasks"][0];
        let has_failed = task["state"] == "FAILED" && task["trace"].to_string().contains(record);
        has_failed.then_some(()).ok_or(listed)
    })
    .await;
}

async fn change(api: &Api, method: &str, route: &str, body: Value) {
    let response = api.send(method, &format!("/connectors/c/{route}"), body).await;
    assert!(response.status < 300, "{route}: {}", response.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_position_fails_only_its_connector_until_it_is_altered_or_reset() {
    let bench = start().await;
    let api = &bench.api;
    damage(&bench, "connect-offsets", "no position's key").await;
    damage(&bench, "connect-offsets", r#"["other",{"task":0}]"#).await;
    let altered = json!([{"partition": {"task": 0}, "offset": {"next": 1_000_000}}]);
    for (method, offsets) in [("PATCH", altered), ("DELETE", json!([]))] {
        change(api, "PUT", "stop", Value::Null).await;
        api.until("c", |details| details["tasks"] == json!([])).await;
        let record = damage(&bench, "connect-offsets", r#"["c",{"task":0}]"#).await;
        change(api, "PUT", "resume", Value::Null).await;
        until_failed(api, "c", &record).await;
        assert_eq!(api.send("GET", "/connectors/c/offsets", Value::Null).await.status, 500);

        change(api, "PUT", "stop", Value::Null).await;
        change(api, method, "offsets", json!({"offsets": offsets})).await;
        assert_eq!(api.get("/connectors/c/offsets").await["offsets"], offsets);
        change(api, "PUT", "resume", Value::Null).await;
        api.until_task("c", |task| task["state"] == "RUNNING").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unreadable_configuration_or_target_needs_an_operator() {
    let bench = start().await;
    let api = &bench.api;
    let config = api.get("/connectors/c/config").await;
    for (key, route, body) in [("config/c", "config", config), ("target/c", "resume", Value::Null)]
    {
        let record = damage(&bench, CONTROL, key).await;
        until_failed(api, "c", &record).await;
        for method in ["GET", "PATCH"] {
            let response = api.send(method, "/connectors/c/config", json!({})).await;
            let is_error = response.status == 500 && response.body.to_string().contains(&record);
            assert_eq!(is_error, key == "config/c", "{method}: {response:?}");
        }
        change(api, "PUT", route, body).await;
        api.until_task("c", |task| task["state"] == "RUNNING").await;
    }
    for key in ["assignment/c/0", "status/c/0", "status/c/x", "newer/c"] {
        damage(&bench, CONTROL, key).await;
    }
    let written = assert_counts(&bench.client, "c-0", 1).await;
    assert_counts(&bench.client, "c-0", written + 15).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_without_a_readable_configuration_exists_and_keeps_its_target() {
    let bench = start().await;
    let api = &bench.api;
    for name in ["deleted", "stopped"] {
        let record = damage(&bench, CONTROL, &format!("config/{name}")).await;
        until_failed(api, name, &record).await;
    }
    let metrics = api.0.task_metrics();
    assert_eq!(metrics.iter().filter(|task| task.state == "FAILED").count(), 2);
    let config = json!({"connector.class": "Counter"});
    let new = json!({"name": "stopped", "config": config});
    for (method, path, body, status) in [
        ("GET", "/connectors/stopped", &Value::Null, 500),
        ("POST", "/connectors", &new, 409),
        ("PUT", "/connectors/stopped/stop", &Value::Null, 204),
        ("PUT", "/connectors/stopped/config", &config, 200),
        ("DELETE", "/connectors/deleted", &Value::Null, 204),
    ] {
        let response = api.send(method, path, body.clone()).await;
        assert_eq!(response.status, status, "{method} {path}: {response:?}");
    }
    assert_eq!(api.get("/connectors").await, json!(["c", "stopped"]));
    let status = api.get("/connectors/stopped/status").await;
    assert_eq!(status["connector"]["state"], "STOPPED");
}
