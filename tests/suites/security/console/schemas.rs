//! Decoded records and the pages of the schema registry.

use std::sync::Arc;

use odeon_client::Acl;
use odeon_client::AclOperation::All;
use odeon_client::AclResourceType::Topic;
use odeon_registry::{Request, Unrestricted};
use serde_json::{Value, json};

use super::super::acls::{CLASS, CLASS_KEY};
use super::super::http::{builder, when_healthy};
use super::{Api, column, stop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_decoded_and_versions_compared_with_the_users_rights() {
    let node = builder("SASL_PLAINTEXT").console(0).set(CLASS_KEY, CLASS);
    let (node, http) = when_healthy(node.start().await.unwrap()).await;
    let acls = vec![Acl::allow("User:alice", All, Topic, "orders")];
    node.handle().controller.create_acls(acls).await.unwrap();
    let api = Api(http).user("alice");
    api.create_topic("orders", 1).await;
    // A schema id and the Avro number 21. The last record ends after its id.
    let values = ["AAAAAAEq", "AAAAAAIq", "AAAAAAMq", "AAAAAAkq", "AAAAAAE="];
    // The keys are the 64-bit number 2^24, which starts like schema 1.
    let key = json!({"base64": "AAAAAAEAAAA="});
    let records = values.map(|value| json!({"key": key, "value": {"base64": value}}));
    api.post("/topics/orders/records", json!({"records": records})).await;
    let path = "/topics/orders/records?from=beginning&decode=true";
    let plain = json!({"base64": values[0], "size": 6, "truncated": false});
    assert_eq!(api.get(path).await["records"][0]["value"], plain);
    assert_eq!(api.get("/schemas").await["total"], 0);
    let registry = &node.gateway().registry;
    assert_eq!(registry.statistics().responses, [0; 3]);

    for (subject, field) in [("orders-value", "a"), ("orders-value", "b"), ("secret-value", "c")] {
        let field = json!({"name": field, "type": "int", "default": 0});
        let schema =
            json!({"type": "record", "name": "Order", "doc": "<marquee>", "fields": [field]});
        let body = json!({"schema": schema.to_string()}).to_string();
        let request = Request::new("POST", &format!("/subjects/{subject}/versions"), body);
        let response = Box::pin(registry.request(request, Arc::new(Unrestricted))).await;
        assert_eq!(response.status, 200, "{}", response.body);
    }
    let records = api.get(path).await["records"].take();
    assert_eq!(column(&records, "/value/base64"), json!(values));
    let texts = json!([r#"{"a":21}"#, r#"{"b":21}"#, null, null, null]);
    assert_eq!(column(&records, "/value/decoded/text"), texts);
    let error = records[0]["key"]["decode_error"].as_str().unwrap();
    assert!(error.contains("64-bit number"), "{error}");
    for (index, reason) in [(2_usize, "needs Describe"), (3, "not found"), (4, "cannot read")] {
        let error = records[index]["value"]["decode_error"].as_str().unwrap();
        assert!(error.contains(reason), "{error}");
    }

    // Of the three records with the number 21, the user may not decode the last one.
    let found = api.get(&format!("{path}&filter=21")).await;
    assert_eq!(column(&found["records"], "/offset"), json!([0, 1]));
    // The keys are numbers, and only the last two values are rejected.
    assert_eq!(found["undecoded"]["records"], 2);
    let warning = found["warnings"][0].as_str().unwrap();
    assert!(warning.contains("needs Describe"), "{warning}");

    let subjects = json!([{"name": "orders-value", "version": 2, "id": 2, "format": "AVRO"}]);
    assert_eq!(api.get("/schemas").await["items"], subjects);
    assert_eq!(api.status("GET", "/schemas/secret-value", Value::Null).await, 403);
    let page = api.0.get("/schemas/orders-value").await.text;
    let counts = ["<del>", "<ins>", "<marquee>"].map(|tag| page.matches(tag).count());
    assert_eq!(counts, [1, 1, 0], "{page}");
    stop(vec![node]).await;
}
