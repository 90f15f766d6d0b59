//! Producing, browsing and following records.

use odeon_client::{Record, RecordHeader, TransactionalConfig};
use odeon_node::Node;
use serde_json::{Value, json};

use super::{cluster, column, stop};

const RECORDS: &str = "/topics/orders/records";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_all_nodes_are_browsed_filtered_and_followed() {
    let (nodes, apis) = cluster(Node::builder()).await;
    let api = &apis[0];
    api.create_topic("orders", 3).await;
    let start_ms = nodes[0].handle().clock.now_ms();
    let record = |index: i64| {
        let (value, time_ms) = (format!("V{index}"), start_ms + index);
        json!({"value": value, "partition": index % 3, "timestamp_ms": time_ms})
    };
    let records: Vec<_> = (0..12).map(record).collect();
    let written = api.post(RECORDS, json!({"records": records})).await;
    assert_eq!(written["records"][11], json!({"partition": 2, "offset": 3}));
    let read = async |query: &str| api.get(&format!("{RECORDS}?{query}")).await;
    let values = |page: &Value| column(&page["records"], "/value/text");

    let newest = read("limit=3").await;
    assert_eq!(values(&newest), json!(["V11", "V10", "V9"]));
    let cursor = |page: &Value, field: &str| format!("cursor={}", page[field].as_str().unwrap());
    for (query, expected) in [
        (cursor(&newest, "next") + "&limit=2", json!(["V8", "V7"])),
        ("from=beginning&limit=2".to_owned(), json!(["V0", "V1"])),
        ("from=2&partition=1".to_owned(), json!(["V7", "V10"])),
        (format!("from=@{}", start_ms + 10), json!(["V10", "V11"])),
        ("filter=v1".to_owned(), json!(["V11", "V10", "V1"])),
        (format!("since=@{}&until=@{}", start_ms + 4, start_ms + 6), json!(["V5", "V4"])),
        ("from=end&wait_ms=10".to_owned(), json!([])),
    ] {
        assert_eq!(values(&read(&query).await), expected, "{query}");
    }

    let new = json!({"records": [{
        "key": {"base64": "AAH/"},
        "value": {"json": {"html": "<script>é"}},
        "headers": [{"key": "h", "value": null}],
    }]});
    let follow = cursor(&newest, "follow") + "&wait_ms=20000&truncate=18";
    let (followed, _) = tokio::join!(read(&follow), apis[1].post(RECORDS, new));
    let record = &followed["records"][0];
    assert_eq!(record["key"], json!({"base64": "AAH/", "size": 3, "truncated": false}));
    assert_eq!(
        record["value"],
        json!({"text": r#"{"html":"<script>"#, "size": 21, "truncated": true})
    );
    assert_eq!(record["headers"], json!([{"key": "h", "value": null}]));
    assert_eq!(values(&read(&cursor(&followed, "next")).await), json!([]));

    for (query, status) in [("partition=3", 404), ("from=soon", 400), ("cursor=x", 400)] {
        let path = format!("{RECORDS}?{query}");
        assert_eq!(api.status("GET", &path, Value::Null).await, status, "{query}");
    }
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_larger_than_a_message_of_the_mesh_is_read_and_transactions_show_their_outcome() {
    let (nodes, apis) =
        cluster(Node::builder().set("transaction.state.log.num.partitions", "1")).await;
    let topic =
        json!({"name": "orders", "partitions": 1, "configs": {"max.message.bytes": 2000000}});
    apis[0].post("/topics", topic).await;
    let leader = &apis[0].get("/topics/orders/partitions").await["items"][0]["leader"];
    let api = &apis[leader.as_u64().unwrap() as usize % 3];
    let of_size = |bytes| json!({"records": [{"value": "x".repeat(bytes)}]});
    assert_eq!(api.status("POST", RECORDS, of_size(1_000_001)).await, 413);
    api.post(RECORDS, of_size(999_000)).await;

    let client = nodes[0].client().await.unwrap();
    let mut config = TransactionalConfig::new("t");
    config.producer.max_request_bytes = 2_000_000;
    let mut producer = client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let large = Record::to("orders").value(vec![b'y'; 1_200_000]);
    transaction.send(large).await.unwrap();
    transaction.abort().await.unwrap();
    api.post(RECORDS, of_size(1)).await;

    let path = format!("{RECORDS}?truncate=0&isolation=read_committed");
    let committed = api.until(&path, "/records/0/value/size", json!(1)).await;
    assert_eq!(column(&committed["records"], "/value/size"), json!([1, 999_000]));
    let all = api.get(&format!("{RECORDS}?truncate=0")).await;
    assert_eq!(column(&all["records"], "/value/size"), json!([1, 1_200_000, 999_000]));

    let transaction = producer.begin().await.unwrap();
    transaction.send(Record::to("orders")).await.unwrap();
    let outcomes = async |from: &str| {
        let page = api.get(&format!("{RECORDS}?truncate=0&from={from}")).await;
        column(&page["records"], "/transaction")
    };
    assert_eq!(outcomes("newest").await, json!(["pending", null, "aborted", null]));
    assert_eq!(outcomes("1").await, json!(["aborted", null, "pending"]));
    transaction.commit().await.unwrap();
    api.until(&path, "/records/0/transaction", json!("committed")).await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_would_take_too_much_memory_are_limited_with_a_reason() {
    let (nodes, apis) = cluster(Node::builder()).await;
    let api = &apis[0];
    api.create_topic("orders", 1).await;
    let client = nodes[0].client().await.unwrap();
    let producer = client.producer(Default::default()).unwrap();
    let mut record = Record::to("orders");
    record.headers = vec![RecordHeader::new("", ""); 100_000];
    producer.send(record.clone()).await.unwrap();
    producer.send(record).await.unwrap();
    let page = api.get(RECORDS).await;
    assert_eq!(column(&page["records"], "/offset"), json!([1]));
    assert_eq!(page["records"][0]["headers"].as_array().unwrap().len(), 10_000);
    assert!(page["more"] == true && page["warnings"].to_string().contains("100000 headers"));
    stop(nodes).await;
}
