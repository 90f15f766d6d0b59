//! The status and the lag of an idle connector.

use odeon_client::TransactionalConfig;
use odeon_connect::{Offsets, Sink, SinkRecord, TaskContext};

use super::*;

/// Writes one record in a transaction, which takes two offsets.
async fn transact(client: &Client, topic: &str, value: &'static str, commits: bool) {
    let config = TransactionalConfig::new("clerk");
    let mut producer = client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = Record::to(topic).value(value);
    transaction.send(record).await.unwrap();
    match commits {
        true => transaction.commit().await.unwrap(),
        false => transaction.abort().await.unwrap(),
    }
}

/// Waits until the group of the sink `s` has committed exactly these offsets, in the order of their topics.
async fn until_committed(bench: &Bench, expected: &[i64]) {
    until(async || {
        let offsets = bench.client.admin().group_offsets("connect-s").await;
        let offsets: Vec<_> = offsets.iter().flatten().map(|it| it.1.offset).collect();
        (offsets == expected).then_some(()).ok_or(offsets)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_commits_past_transaction_markers_and_aborted_records() {
    let bench = Bench::start(Node::builder()).await;
    transact(&bench.client, "t", "aborted", false).await;
    let config = json!({"connector.class": "FileStreamSink", "topics": "t", "file": "out"});
    bench.api.put("s", config).await;
    until_committed(&bench, &[2]).await;
    transact(&bench.client, "t", "committed", true).await;
    until_committed(&bench, &[4]).await;
    transact(&bench.client, "t", "aborted", false).await;
    until_committed(&bench, &[6]).await;
    bench.until_file_is("out", "committed\n").await;
}

/// Never makes the records of the topic `held` durable. It returns the offsets of other topics only once it has been
/// offered the end of `held`.
struct Holding;

impl Sink for Holding {
    const NAME: &str = "Holding";
    type Config = NoKeys;

    async fn open(_: NoKeys, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self)
    }

    async fn put(&mut self, _: &[SinkRecord]) -> odeon_connect::Result<()> {
        Ok(())
    }

    async fn flush(&mut self, mut offsets: Offsets) -> odeon_connect::Result<Offsets> {
        if offsets.remove(&TopicPartition::new("held", 0)) != Some(2) {
            offsets.clear();
        }
        Ok(offsets)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_after_an_unflushed_record_is_not_committed() {
    let bench = Bench::start(Node::builder().plugin(Plugin::sink::<Holding>())).await;
    transact(&bench.client, "held", "a", true).await;
    bench.produce("other", &["b"]).await;
    let config = json!({"connector.class": "Holding", "topics": "held,other"});
    bench.api.put("s", config).await;
    until_committed(&bench, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_source_names_the_file_that_it_waits_for() {
    let bench = Bench::start(Node::builder()).await;
    let matching = "a file that matches";
    let sources = [
        ("FileStreamSource", "file", "in.txt", "in.txt", "the file"),
        ("FileSource", "path", "one.txt", "one.txt", matching),
        ("FileSource", "path", "dir/*", "dir/a", matching),
        ("FileSource", "path", "*/*.log", "logs/a.log", matching),
    ];
    for (index, (class, key, value, file, what)) in sources.into_iter().enumerate() {
        let (name, file) = (format!("s{index}"), bench.path(file));
        let config = json!({"connector.class": class, key: value, "topic": "t"});
        bench.api.put(&name, config).await;
        let waiting = format!("waiting for {what} {}", bench.path(value).display());
        let is_waiting = |task: &Value| task["state"] == "RUNNING" && task["progress"] == waiting;
        bench.api.until_task(&name, is_waiting).await;
        let status = bench.api.get(&format!("/connectors/{name}/status")).await;
        assert!(is_waiting(&status["tasks"][0]), "{status}");
        assert_eq!(status["tasks"][0].get("trace"), None);

        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "a\n").unwrap();
        let has_read = |task: &Value| task["records"] == 1 && task["progress"].is_null();
        bench.api.until_task(&name, has_read).await;
        let status = bench.api.get(&format!("/connectors/{name}/status")).await;
        assert_eq!(status["tasks"][0].get("progress"), None);

        std::fs::remove_file(&file).unwrap();
        bench.api.until_task(&name, is_waiting).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_topic_and_a_missing_newline_are_named_until_they_appear() {
    let bench = Bench::start(Node::builder()).await;
    let sink = json!({"connector.class": "FileStreamSink", "topics": "late", "file": "out.txt"});
    bench.api.put("out", sink).await;
    let waiting = "waiting for the topic late, which does not exist";
    bench.api.until_task("out", |task: &Value| task["progress"] == waiting).await;

    std::fs::write(bench.path("in.txt"), "one\ntwo").unwrap();
    let source = json!({"connector.class": "FileStreamSource", "file": "in.txt", "topic": "late"});
    bench.api.put("in", source).await;
    bench
        .api
        .until_task("in", |task: &Value| task["progress"].to_string().contains("newline"))
        .await;
    let mut file = std::fs::File::options().append(true).open(bench.path("in.txt")).unwrap();
    std::io::Write::write_all(&mut file, b"\n").unwrap();
    bench
        .api
        .until_task("in", |task: &Value| task["records"] == 2 && task["progress"].is_null())
        .await;
    bench.api.until_task("out", |task: &Value| task["progress"].is_null()).await;
}
