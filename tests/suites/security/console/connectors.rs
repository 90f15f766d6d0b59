//! Connectors and their dead letters.

use odeon_node::Node;
use serde_json::{Value, json};

use super::{cluster, column, stop};
use crate::security::pki::{Pki, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_is_managed_without_showing_secrets_and_its_dead_letter_is_sent_again() {
    let files = Pki::new();
    let builder = Node::builder().set("odeon.connect.file.dirs", files.path(""));
    let (nodes, apis) = cluster(builder).await;
    let api = &apis[1];
    assert_eq!(api.get("/connectors").await["total"], 0);
    let plugin = api.get("/plugins/FileStreamSink").await;
    assert!(column(&plugin["keys"], "/name").as_array().unwrap().contains(&json!("topics")));
    let mut connector = json!({"name": "to/file", "config": {
        "connector.class": "FileStreamSink",
        "file": "out.txt",
        "value.converter": "JsonConverter",
        "value.converter.schemas.enable": false,
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.context.headers.enable": true,
        "some.password": "hunter2",
    }});
    let validated = api.post("/plugins/FileStreamSink/validate", connector.clone()).await;
    assert_eq!(
        (&validated["valid"], &validated["errors"][0]["key"]),
        (&json!(false), &json!("topics"))
    );

    api.create_topic("orders", 1).await;
    let bad =
        json!({"records": [{"value": "not json", "headers": [{"key": "own", "value": "1"}]}]});
    api.post("/topics/orders/records", bad).await;
    connector["config"]["topics"] = "orders".into();
    assert_eq!(api.post("/connectors", connector).await, json!({}));
    let path = "/connectors/to%2Ffile";
    // Not its counters, which start again if the task moves.
    let described = api.until(path, "/lag", json!(0)).await;
    assert_eq!(described["config"]["some.password"], "[hidden]");
    let list = api.get("/connectors").await;
    assert_eq!(list["items"][0]["dead_letter_topic"], "dead");
    assert!(!format!("{described}{list}{validated}").contains("hunter2"));
    let topics = column(&api.get("/topics").await["items"], "/name").to_string();
    assert!(!topics.contains("odeon-connect-"), "{topics}");
    let control = "/topics/odeon-connect-connect-cluster/records?from=beginning&filter";
    for (filter, values) in [("config/to", json!(["[hidden]"])), ("hunter", json!([]))] {
        let page = api.get(&format!("{control}={filter}")).await;
        assert_eq!(column(&page["records"], "/value/text"), values);
    }
    let letters = api.get(&format!("{path}/dead-letters")).await;
    let origin = json!({"topic": "orders", "partition": 0, "offset": 0});
    assert_eq!(letters["records"][0]["origin"], origin);

    let change =
        json!({"config": {"value.converter": "StringConverter", "some.password": "[hidden]"}});
    api.post(&format!("{path}/pause"), json!({})).await;
    api.until(path, "/tasks/0/state", json!("PAUSED")).await;
    api.ok("PATCH", path, change).await;
    let stored = odeon_connect::Request::new("GET", &format!("{path}/config"));
    let stored = nodes[1].connect().unwrap().request(stored).await;
    assert_eq!(stored.body["some.password"], "hunter2");
    let resend = format!("{path}/dead-letters/resend");
    let at = |offset| json!({"records": [{"partition": 0, "offset": offset}]});
    assert_eq!(api.status("POST", &resend, at(7)).await, 404);
    assert_eq!(api.post(&resend, at(0)).await["records"][0]["offset"], 1);
    assert_eq!(api.status("POST", &resend, at(0)).await, 409);
    let resent = &api.get("/topics/orders/records").await["records"][0];
    assert_eq!(column(&resent["headers"], "/key"), json!(["own"]));
    api.post(&format!("{path}/resume"), json!({})).await;
    until("the sink has the record", async || files.read("out.txt") == "not json\n").await;

    api.post(&format!("{path}/restart"), json!({})).await;
    api.ok("DELETE", path, Value::Null).await;
    assert_eq!(api.status("GET", path, Value::Null).await, 404);
    stop(nodes).await;
}
