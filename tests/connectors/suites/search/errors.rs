//! Which of the server's errors may drop a record.

use super::*;

#[tokio::test]
#[ignore = "needs servers"]
async fn only_errors_of_the_document_itself_drop_it() {
    let (server, odeon) = start().await;
    let create = async |name: &str, index: Value, method: &str| {
        server.expect("PUT", &format!("/{name}"), Some(index)).await;
        let changes = json!({"behavior.on.malformed.documents": "ignore", "max.retries": "0", "write.method": method});
        odeon.create(name, sink(server, name, changes)).await;
    };
    let template =
        json!([{"t": {"match": "*", "mapping": {"type": "text", "analyzer": "{name}"}}}]);
    for (name, index, expected) in [
        ("routing", json!({"mappings": {"_routing": {"required": true}}}), "routing_missing"),
        ("sourceless", json!({"mappings": {"_source": {"enabled": false}}}), "source_missing"),
        ("full", json!({"settings": {"mapping.total_fields.limit": 1}}), "Limit of total fields"),
        ("analyzer", json!({"mappings": {"dynamic_templates": template}}), "analyzer [a]"),
    ] {
        odeon.produce(name, ["x", "y"].map(|text| (json!(1), json!({"a": text})))).await;
        create(name, index, "upsert").await;
        let trace = odeon.wait_state(name, "FAILED").await;
        assert!(trace.contains(expected), "{trace}");
        assert_ne!(odeon.describe(name).await["lag"], 0);
        odeon.delete(name).await;
    }

    let documents = [
        json!({"keyword": "valid"}),
        json!({"keyword": "x".repeat(40_000)}),
        json!({"keyword": {"a": 1}}),
        json!({"strict": {"a": 1}}),
        json!({"strict": 1}),
        json!({"mixed": [1, "a"]}),
        json!({"first": [1, {"a": 1}]}),
        json!({"second": [{"a": 1}, 1]}),
        json!({"": 1}),
        (0..25).fold(json!(1), |inner, _| json!({"deep": inner})),
    ];
    odeon.produce("own", (0..).map(Value::from).zip(documents)).await;
    let fields =
        json!({"keyword": {"type": "keyword"}, "strict": {"type": "object", "dynamic": "strict"}});
    create("own", json!({"mappings": {"properties": fields}}), "insert").await;
    assert_eq!(written(&odeon, "own", "own").await, json!({"0": {"keyword": "valid"}}));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn search_and_http_scenarios() {
    use crate::scenarios::{Server, run};
    run("search", Server::Search(crate::harness::OpenSearch::shared().await)).await;
}
