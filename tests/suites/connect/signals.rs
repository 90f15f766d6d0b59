//! Signals to a source, through the REST API and through a topic.

use std::sync::atomic::{AtomicBool, Ordering};

use odeon_connect::{ConnectError, Source, SourceBatch, TaskContext};

use super::*;

/// Writes each signal to the topic `echo`. It rejects `0`, and fails at the first delivery of `2`.
struct Echo(TaskContext);

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

impl Source for Echo {
    const NAME: &str = "Echo";
    const SIGNALS: bool = true;
    type Config = NoKeys;

    async fn open(_: NoKeys, task: &TaskContext) -> odeon_connect::Result<Self> {
        assert!(task.positions().is_empty() && !task.has_legacy_defaults());
        task.read_signals_from("signals", "mine");
        Ok(Self(task.clone()))
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        let mut batch = SourceBatch::new();
        let Some(signal) = self.0.next_signal() else {
            return Ok(batch);
        };
        match signal.value() {
            b"0" => batch.acknowledge(&signal, Err("no table for hunter2".to_owned())),
            b"2" if !HAS_FAILED.swap(true, Ordering::Relaxed) => {
                return Err(ConnectError::retriable("lost"));
            }
            value => {
                batch.push(odeon_connect::Record::to("echo").value(value));
                batch.acknowledge(&signal, Ok(()));
            }
        }
        Ok(batch)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_signal_takes_effect_once_across_failures_and_stops() {
    let builder = Node::builder().plugin(counter());
    let bench = Bench::start(builder.plugin(Plugin::source::<Echo>())).await;
    let (api, producer) = (&bench.api, bench.client.producer(Default::default()).unwrap());
    let post = async |value: Value| api.send("POST", "/connectors/e/signals", value).await;
    let produce = async |key: &'static str, value: &'static str| {
        producer.send(Record::to("signals").key(key).value(value)).await.unwrap();
    };
    produce("other", "9").await;
    produce("mine", "1").await;
    api.put("e", json!({"connector.class": "Echo", "password": "hunter2"})).await;
    consume(&bench.client, "echo", 1).await;
    assert_eq!(post(json!(2)).await.body["state"], "accepted");
    let rejected = post(json!(0)).await;
    assert_eq!(rejected.body["message"], "Connector e rejected the signal: no table for [hidden]");
    assert_eq!(post(json!("x".repeat(70_000))).await.status, 413);
    api.until_task("e", |task| task["counts"]["rejected signals"] == 1).await;

    api.send("PUT", "/connectors/e/stop", Value::Null).await;
    api.until("e", |details| details["tasks"] == json!([])).await;
    let queued = post(json!(3)).await;
    assert_eq!(queued.status, 202);
    api.send("PUT", "/connectors/e/resume", Value::Null).await;
    api.until("e", |details| details["signals"][2]["state"] == "accepted").await;
    produce("mine", "4").await;
    assert_eq!(values(&consume(&bench.client, "echo", 4).await), ["1", "2", "3", "4"]);

    // Later versions must still read these.
    let topic_id = bench.client.topic("signals", false).await.unwrap().id.to_string();
    let stored = json!([
        {"partition": {"odeon.signals": "rest"}, "offset": {"id": queued.body["id"]}},
        {
            "partition": {"odeon.signals": "topic", "topic": "signals", "partition": 0},
            "offset": {"topic_id": topic_id, "next": 3},
        },
    ]);
    assert_eq!(api.get("/connectors/e/offsets").await["offsets"], stored);

    api.put("c", json!({"connector.class": "Counter"})).await;
    let unsupported = api.send("POST", "/connectors/c/signals", json!(1)).await;
    assert_eq!(unsupported.status, 400, "{}", unsupported.body);
}
