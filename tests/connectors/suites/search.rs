//! The Elasticsearch and OpenSearch sink, against either server.

mod errors;
mod gateway;

use std::collections::BTreeMap;

use odeon_client::Record;
use serde_json::{Value, json};

use self::gateway::Gateway;
use crate::harness::{
    Certificates, Odeon, OpenSearch, PASSWORD, Postgres, Proxy, SourceDatabase, USER, free_port,
    merged, wait_for, wait_until,
};

/// A sink of schemaless JSON, whose connector is to have the name of its topic.
fn sink(server: &OpenSearch, topic: &str, changes: Value) -> Value {
    let base = json!({
        "connector.class": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
        "connection.url": server.url,
        "topics": topic,
        "type.name": "_doc",
        "schema.ignore": "true",
        "key.converter": "org.apache.kafka.connect.json.JsonConverter",
        "key.converter.schemas.enable": "false",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
        "errors.retry.delay.max.ms": "500",
    });
    merged(base, changes)
}

fn dead_letters(topic: &str) -> Value {
    json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": topic,
        "errors.deadletterqueue.topic.replication.factor": "1",
        "errors.deadletterqueue.context.headers.enable": "true",
    })
}

async fn start() -> (&'static OpenSearch, Odeon) {
    (OpenSearch::shared().await, Odeon::start().await)
}

/// Waits until the sink has committed everything, and returns the documents of `index` as one object.
async fn written(odeon: &Odeon, name: &str, index: &str) -> Value {
    odeon.wait_caught_up(name).await;
    json!(OpenSearch::shared().await.documents(index).await)
}

async fn wait_count(odeon: &Odeon, name: &str, counter: &str, expected: u64) {
    wait_for(counter, async || {
        let task = odeon.describe(name).await["tasks"][0].take();
        (task["counts"][counter] == expected).then_some(()).ok_or(task)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_replay_changes_nothing_and_counts_its_conflicts() {
    let (server, odeon) = start().await;
    let odd = "a/../_doc?x=\"\n}";
    let records = [
        (json!(1), json!({"v": "old"})),
        (json!(odd), json!({"v": "odd"})),
        (json!(2), json!({"v": "deleted"})),
        (json!(1), json!({"v": "new"})),
        (json!(2), json!(null)),
        (json!("never written"), json!(null)),
    ];
    odeon.produce("Replay", records).await;
    server.expect("PUT", "/replay", Some(json!({"settings": {"gc_deletes": "1h"}}))).await;
    let changes = json!({"behavior.on.null.values": "DELETE", "connection.compression": "true"});
    odeon.create("replay", sink(server, "Replay", changes)).await;
    let expected = json!({"1": {"v": "new"}, odd: {"v": "odd"}});
    assert_eq!(written(&odeon, "replay", "replay").await, expected);
    assert_eq!(server.expect("GET", "/replay/_doc/1", None).await["_version"], 3);

    odeon.stop_connector("replay").await;
    odeon.expect("DELETE", "/connectors/replay/offsets", None).await;
    odeon.resume_connector("replay").await;
    wait_count(&odeon, "replay", "version_conflicts", 2).await;
    assert_eq!(written(&odeon, "replay", "replay").await, expected);
    assert_eq!(odeon.log().matches("recreated or repartitioned").count(), 1);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn upserts_merge_fields_and_deletes_apply_in_order() {
    let (server, odeon) = start().await;
    let records = [
        (json!("gone"), json!({"a": 1})),
        (json!("gone"), json!(null)),
        (json!("merged"), json!({"a": 1, "b": 1})),
        (json!("merged"), json!({"b": null, "c": 2})),
        (json!("again"), json!({"a": 1})),
        (json!("again"), json!(null)),
        (json!("again"), json!({"b": 2})),
    ];
    odeon.produce("upserts", records).await;
    let changes = json!({"write.method": "upsert", "behavior.on.null.values": "delete"});
    odeon.create("upserts", sink(server, "upserts", changes)).await;
    let expected = json!({"merged": {"a": 1, "b": null, "c": 2}, "again": {"b": 2}});
    assert_eq!(written(&odeon, "upserts", "upserts").await, expected);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_version_header_decides_which_record_wins() {
    let (server, odeon) = start().await;
    let record = |version: u8| {
        let record = Record::to("versions").key("1").value(json!({"v": version}).to_string());
        record.header("version", version.to_string())
    };
    odeon.produce_records([record(20), record(30), record(25)]).await;
    odeon
        .create("versions", sink(server, "versions", json!({"external.version.header": "version"})))
        .await;
    assert_eq!(written(&odeon, "versions", "versions").await, json!({"1": {"v": 30}}));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_schema_creates_the_mapping_and_a_null_survives() {
    let (server, odeon) = start().await;
    let decimal = "org.apache.kafka.connect.data.Decimal";
    let fields = json!([
        {"field": "name", "type": "string"},
        {"field": "level", "type": "int16", "optional": true, "default": 3},
        {"field": "price", "type": "bytes", "name": decimal, "parameters": {"scale": "2"}},
        {"field": "at", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"},
        {"field": "flags", "type": "array", "items": {"type": "boolean"}},
        {"field": "codes", "type": "map", "keys": {"type": "int32"}, "values": {"type": "bytes"}},
    ]);
    let payload = json!({"name": "a", "level": null, "price": "BOI=", "at": 86400000, "flags": [true], "codes": [[1, "AA=="]]});
    let value = json!({"schema": {"type": "struct", "fields": fields}, "payload": payload});
    let own = json!({"properties": {"name": {"type": "keyword"}}});
    let template = json!({"index_patterns": ["templated"], "template": {"mappings": own}});
    server.expect("PUT", "/_index_template/templated", Some(template)).await;
    for topic in ["mapped", "templated"] {
        odeon.produce(topic, [(json!(null), value.clone())]).await;
    }
    let changes = json!({
        "key.ignore": "true",
        "schema.ignore": "false",
        "value.converter.schemas.enable": "true",
        "value.converter.replace.null.with.default": "false",
    });
    odeon.create("mapped", sink(server, "mapped,templated", changes)).await;
    let document = merged(payload, json!({"price": 12.5, "codes": [{"key": 1, "value": "AA=="}]}));
    let mut found = written(&odeon, "mapped", "mapped").await["mapped+0+0"].take();
    assert_eq!(found.as_object_mut().unwrap().remove("level"), Some(json!(null)));
    assert_eq!(found, document);
    let mappings = server.expect("GET", "/mapped,templated/_mapping", None).await;
    let expected = json!({
        "name": {"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}},
        "level": {"type": "short"},
        "price": {"type": "double"},
        "at": {"type": "date"},
        "flags": {"type": "boolean"},
        "codes": {"properties": {"key": {"type": "integer"}, "value": {"type": "binary"}}},
    });
    assert_eq!(mappings["mapped"]["mappings"]["properties"], expected);
    assert_eq!(mappings["templated"]["mappings"]["properties"]["name"], json!({"type": "keyword"}));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_rejected_document_fails_the_task_or_is_dropped_or_becomes_a_dead_letter() {
    let (server, odeon) = start().await;
    let values = [json!({"n": 1}), json!({"n": "confidential"}), json!({"n": 3})];
    odeon.produce("malformed", (0..).map(Value::from).zip(values)).await;
    let into = |index: &str, changes| {
        let config =
            sink(server, "malformed", json!({"topic.index.map": format!("malformed:{index}")}));
        merged(config, changes)
    };
    odeon.create("fails", into("fails", json!({}))).await;
    let trace = odeon.wait_fatal("fails").await;
    assert!(
        trace.contains("_parsing_exception: ") && trace.contains("failed to parse field [n]"),
        "{trace}"
    );
    assert!(!trace.contains("confidential"), "{trace}");

    let good = json!({"0": {"n": 1}, "2": {"n": 3}});
    odeon.create("drops", into("drops", json!({"behavior.on.malformed.documents": "warn"}))).await;
    assert_eq!(written(&odeon, "drops", "drops").await, good);
    assert!(odeon.log().contains("search sink dropped a record"));

    odeon
        .produce(
            "malformed",
            [(json!(""), json!({})), (json!(4), json!([4])), (json!(5), json!({"_id": 1}))],
        )
        .await;
    odeon.create("keeps", into("keeps", dead_letters("dead"))).await;
    assert_eq!(written(&odeon, "keeps", "keeps").await, good);
    let mut keys: Vec<_> =
        odeon.consume_all("dead").await.iter().map(|event| event.key.to_string()).collect();
    keys.sort();
    assert_eq!(keys, ["\"\"", "1", "4", "5"]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_blocked_or_closed_index_fails_the_task_until_it_recovers_and_loses_nothing() {
    let (server, odeon) = start().await;
    odeon.create_topic("blocked", 1).await;
    server.expect("PUT", "/blocked", None).await;
    let changes =
        merged(dead_letters("dead"), json!({"write.method": "upsert", "max.retries": "2"}));
    odeon.create("blocked", sink(server, "blocked", changes)).await;
    let set = async |block: &str, is_set: bool| {
        server
            .expect(
                "PUT",
                "/blocked/_settings",
                Some(json!({format!("index.blocks.{block}"): is_set})),
            )
            .await;
    };
    let fail_with = async |round: u32, expected: &str| {
        let updates = (0..20).map(|step| (json!(step % 2), json!({"v": round * 100 + step})));
        odeon.produce("blocked", updates).await;
        let trace = odeon.wait_state("blocked", "FAILED").await;
        assert!(trace.contains(expected), "{trace}");
    };
    let recover = async |round: u32| {
        let expected = json!({"0": {"v": round * 100 + 18}, "1": {"v": round * 100 + 19}});
        assert_eq!(written(&odeon, "blocked", "blocked").await, expected);
        odeon.wait_state("blocked", "RUNNING").await;
    };
    for (round, block, status) in [(1, "read_only_allow_delete", 429), (2, "write", 403)] {
        set(block, true).await;
        fail_with(round, &format!("blocked responded with {status} cluster_block_exception")).await;
        set(block, false).await;
        recover(round).await;
    }
    server.expect("POST", "/blocked/_close", None).await;
    fail_with(3, "index_closed_exception").await;
    server.expect("POST", "/blocked/_open", None).await;
    recover(3).await;
    assert_eq!(odeon.describe("blocked").await["tasks"][0]["skipped"], 0);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_outage_is_shown_and_a_lost_response_creates_no_duplicate() {
    let (server, odeon) = start().await;
    let proxy = Proxy::to(server.port).await;
    let urls = format!("http://127.0.0.1:{},http://127.0.0.1:{}/", free_port(), proxy.port);
    odeon.produce("outage", [(json!(null), json!({"n": 0}))]).await;
    odeon
        .create(
            "outage",
            sink(server, "outage", json!({"connection.url": urls, "key.ignore": "true"})),
        )
        .await;
    odeon.wait_caught_up("outage").await;

    proxy.block_responses();
    odeon.produce("outage", [(json!(null), json!({"n": 1}))]).await;
    wait_until("the unacknowledged write", async || server.documents("outage").await.len() == 2)
        .await;
    proxy.reject();
    let trace = odeon.wait_state("outage", "FAILED").await;
    assert!(trace.contains("the request to http://127.0.0.1:"), "{trace}");
    proxy.heal();
    let expected = json!({"outage+0+0": {"n": 0}, "outage+0+1": {"n": 1}});
    assert_eq!(written(&odeon, "outage", "outage").await, expected);
    odeon.wait_state("outage", "RUNNING").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_request_that_is_too_large_is_split_and_such_a_document_is_rejected() {
    let (server, odeon) = start().await;
    let quarter = OpenSearch::MAX_REQUEST_BYTES / 4;
    let document = |size| json!({"text": " ".repeat(size)});
    let sizes = [quarter, quarter, quarter * 5, quarter, quarter, quarter, quarter];
    odeon.produce("large", (0..).map(Value::from).zip(sizes.map(document))).await;
    odeon.create("large", sink(server, "large", dead_letters("dead"))).await;
    odeon.wait_caught_up("large").await;
    assert_eq!(
        Vec::from_iter(server.documents("large").await.into_keys()),
        ["0", "1", "3", "4", "5", "6"]
    );
    let dead = odeon.consume_all("dead").await;
    assert_eq!(Vec::from_iter(dead.iter().map(|event| &event.key)), [2]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_data_stream_needs_a_template_and_gets_each_record_once() {
    let (server, odeon) = start().await;
    let changes = json!({
        "key.ignore": "true",
        "data.stream.type": "logs",
        "data.stream.dataset": "shop",
        "data.stream.timestamp.field": "at",
    });
    let config = sink(server, "Clicks", changes);
    let errors = odeon.validate(config.clone()).await;
    assert!(
        errors.contains("logs-shop-clicks cannot be created; create an index template"),
        "{errors}"
    );
    if server.elasticsearch == Some(7) {
        // Its minimal distribution has no data streams.
        return;
    }
    let template = json!({"index_patterns": ["logs-shop-*"], "data_stream": {}});
    server.expect("PUT", "/_index_template/clicks", Some(template)).await;
    if server.elasticsearch.is_some() {
        // The minimal distribution lacks the API that creates a data stream, but even a rejected document does so.
        server.request("POST", "/logs-shop-clicks/_doc", Some(json!({}))).await;
    }
    odeon.produce("Clicks", [(json!(null), json!({"at": "2026-01-02T03:04:05Z"}))]).await;
    for name in ["first", "replay"] {
        odeon.create(name, config.clone()).await;
        let expected = json!({"at": "2026-01-02T03:04:05Z", "@timestamp": "2026-01-02T03:04:05Z"});
        assert_eq!(
            written(&odeon, name, "logs-shop-clicks").await,
            json!({"Clicks+0+0": expected})
        );
    }
    let found = server.expect("GET", "/_resolve/index/logs-shop-*", None).await;
    assert_eq!(found["data_streams"][0]["name"], "logs-shop-clicks");
    wait_count(&odeon, "replay", "version_conflicts", 1).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_external_resource_must_exist() {
    let (server, odeon) = start().await;
    let changes = json!({"external.resource.usage": "ALIAS_INDEX", "topic.to.external.resource.mapping": "t:current"});
    let config = sink(server, "t", changes);
    let errors = odeon.validate(config.clone()).await;
    assert_eq!(
        errors,
        "topic.to.external.resource.mapping: current does not exist; create it first\n"
    );
    server.expect("PUT", "/aliased", Some(json!({"aliases": {"current": {}}}))).await;
    odeon.produce("t", [(json!(1), json!({"a": 1}))]).await;
    odeon.create("t", config).await;
    assert_eq!(written(&odeon, "t", "aliased").await, json!({"1": {"a": 1}}));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_index_name_from_a_transform_stays_a_name() {
    let (server, odeon) = start().await;
    let mut expected = BTreeMap::new();
    for (name, topic) in
        [("percent", "routed%2Fa+b&é"), ("pattern", "routed*"), ("path", "routed/_doc/1")]
    {
        let route = json!({
            "transforms": "route",
            "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
            "transforms.route.regex": ".*",
            "transforms.route.replacement": topic,
        });
        odeon.produce(name, [(json!(1), json!({"a": 1}))]).await;
        odeon.create(name, sink(server, name, route)).await;
        if name == "percent" {
            odeon.wait_caught_up(name).await;
            expected.insert(topic.to_lowercase(), json!({"aliases": {}}));
        } else {
            let trace = odeon.wait_fatal(name).await;
            assert!(trace.contains("has no index: a name must not contain"), "{trace}");
        }
    }
    assert_eq!(server.expect("GET", "/routed*/_alias", None).await, json!(expected));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_names_what_is_wrong_with_tls_and_the_login() {
    let (server, odeon) = start().await;
    let (certificates, other) = (Certificates::for_hosts(&["localhost"]), Certificates::new());
    let gateway = Gateway::start(server.port, &certificates).await;
    let secured = json!({
        "connection.url": format!("https://localhost:{}", gateway.port),
        "connection.username": USER,
        "connection.password": PASSWORD,
        "elastic.security.protocol": "SSL",
        "elastic.https.ssl.truststore.location": certificates.ca,
        "elastic.https.ssl.truststore.type": "PEM",
        "elastic.https.ssl.keystore.location": certificates.client_store,
    });
    let config = sink(server, "secured", secured);
    let by_address = json!({"connection.url": format!("https://127.0.0.1:{}", gateway.port)});
    for (changes, expected) in [
        (json!({"connection.password": "wrong"}), "connection.username: https://localhost"),
        (
            json!({"elastic.https.ssl.truststore.location": other.ca}),
            "truststore.location its issuer",
        ),
        (json!({"elastic.https.ssl.keystore.location": null}), "connection.url: "),
        (by_address.clone(), "certificate must name the host"),
        (json!({"kerberos.keytab.path": "k"}), "kerberos.keytab.path"),
    ] {
        let errors = odeon.validate(merged(config.clone(), changes)).await;
        assert!(errors.contains(expected), "{expected}: {errors}");
    }
    let any_host =
        merged(by_address, json!({"elastic.https.ssl.endpoint.identification.algorithm": ""}));
    assert_eq!(odeon.validate(merged(config.clone(), any_host)).await, "");
    odeon.produce("secured", [(json!(1), json!({"a": 1}))]).await;
    odeon.create("secured", config).await;
    assert_eq!(written(&odeon, "secured", "secured").await, json!({"1": {"a": 1}}));
    assert!(!odeon.log().contains(PASSWORD));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_rejects_a_url_without_a_search_server() {
    let (server, odeon) = start().await;
    let endless = Gateway::endless().await;
    for (url, expected) in [
        (format!("http://127.0.0.1:{}", free_port()), "check that the server runs at this URL"),
        (odeon.urls[0].clone(), "neither Elasticsearch nor OpenSearch"),
        (format!("http://127.0.0.1:{}", endless.port), "larger than the limit of 16777216 bytes"),
    ] {
        let errors = odeon.validate(sink(server, "t", json!({"connection.url": url}))).await;
        assert!(errors.starts_with("connection.url: ") && errors.contains(expected), "{errors}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_full_replica_identity_and_a_snapshot_replace_a_stored_placeholder() {
    let (server, odeon) = start().await;
    let database = SourceDatabase::Postgres(Postgres::start_with(&[], None).await);
    let create = "CREATE TABLE t (id int PRIMARY KEY, v int, w text); ALTER TABLE t ALTER w SET STORAGE EXTERNAL;
                  INSERT INTO t VALUES (1, 0, repeat('x', 5000))";
    database.sql(create).await;
    let topic = "toast.public.t";
    odeon.create_topic(topic, 1).await;
    odeon.create("source", database.source("toast", database.port())).await;
    let changes = json!({
        "key.converter.schemas.enable": "true",
        "value.converter.schemas.enable": "true",
        "transforms": "key",
        "transforms.key.type": "ExtractField$Key",
        "transforms.key.field": "id",
    });
    odeon.create("toast", sink(server, topic, changes)).await;
    wait_until("the snapshot", async || !odeon.consume_all(topic).await.is_empty()).await;
    database.sql("UPDATE t SET v = 1").await;
    let report = odeon.wait_reported("toast", "REPLICA IDENTITY FULL, and take a snapshot").await;
    database.sql("ALTER TABLE t REPLICA IDENTITY FULL").await;
    odeon.run_printed(&format!("`odeon connector snapshot source public.t` {report}")).await;
    for number in [1, 2] {
        let row = json!({"id": 1, "v": number, "w": "x".repeat(5000)});
        wait_until("the row", async || written(&odeon, "toast", topic).await["1"]["after"] == row)
            .await;
        database.sql("UPDATE t SET v = 2").await;
    }
    odeon.wait_unreported("toast", "lack the value").await;
}
