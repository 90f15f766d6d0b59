//! Records in Connect's own topics that a worker cannot read.

use super::*;

const CONTROL: &str = "odeon-connect-connect-cluster";

async fn start() -> Bench {
    let bench = Bench::start(Node::builder().plugin(counter())).await;
    bench
        .api
        .put("c", json!({"connector.class": "Counter"}))
        .await;
    assert_counts(&bench.client, "c-0", 1).await;
    bench
}

/// Writes a value that is not JSON, and returns how an error names the record.
async fn damage(bench: &Bench, topic: &str, key: &str) -> String {
    let producer = bench.client.producer(Default::default()).unwrap();
    let written = producer
        .send(Record::to(topic).key(key.to_owned()).value("{"))
        .await
        .unwrap();
    format!(
        "offset {} of {topic}-{} is unreadable",
        written.offset, written.partition
    )
}

async fn until_failed(api: &Api, record: &str) {
    let has_failed =
        |task: &Value| task["state"] == "FAILED" && task["trace"].to_string().contains(record);
    api.until_task("c", has_failed).await;
}

async fn change(api: &Api, method: &str, route: &str, body: Value) {
    let response = api
        .send(method, &format!("/connectors/c/{route}"), body)
        .await;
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
        api.until("c", |details| details["tasks"] == json!([]))
            .await;
        let record = damage(&bench, "connect-offsets", r#"["c",{"task":0}]"#).await;
        change(api, "PUT", "resume", Value::Null).await;
        until_failed(api, &record).await;
        assert_eq!(
            api.send("GET", "/connectors/c/offsets", Value::Null)
                .await
                .status,
            500
        );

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
    for (key, route, body) in [
        ("config/c", "config", config),
        ("target/c", "resume", Value::Null),
    ] {
        until_failed(api, &damage(&bench, CONTROL, key).await).await;
        change(api, "PUT", route, body).await;
        api.until_task("c", |task| task["state"] == "RUNNING").await;
    }
    for key in [
        "assignment/c/0",
        "status/c/0",
        "status/c/x",
        "newer/c",
        "config/other",
    ] {
        damage(&bench, CONTROL, key).await;
    }
    assert_eq!(
        api.send("GET", "/connectors/other", Value::Null)
            .await
            .status,
        500
    );
    let written = assert_counts(&bench.client, "c-0", 1).await;
    assert_counts(&bench.client, "c-0", written + 15).await;
}
