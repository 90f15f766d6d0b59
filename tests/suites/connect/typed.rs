//! Connectors with the user's own types: functions, and sinks that return the error of `to_serde`.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_connect::{ConnectError, Keyed, Sink, SinkMessage, SinkRecord, TaskContext};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::*;

/// Creates a connector without naming a converter.
pub(super) async fn create(bench: &Bench, name: &str, config: Value) {
    let response = bench.api.send("PUT", &format!("/connectors/{name}/config"), config).await;
    assert_eq!(response.status, 201, "{}", response.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_function_writes_plain_json_and_resumes_only_at_a_committed_position() {
    let has_failed = AtomicBool::new(false);
    let source = Plugin::source_fn("Numbers", async move |_: &(), last: &mut u64| {
        if *last == 3 {
            return Ok(Vec::new());
        }
        *last += 1;
        if *last == 2 && !has_failed.swap(true, Ordering::Relaxed) {
            return Err(ConnectError::retriable("the position has changed"));
        }
        Ok(vec![Keyed::new(*last, (*last < 3).then_some([*last, u64::MAX]))])
    });
    let renamed = Plugin::source_fn("Names", async |_: &(), is_done: &mut bool| {
        Ok(Vec::from_iter((!std::mem::replace(is_done, true)).then_some("a".to_owned())))
    });
    let bench = Bench::start(Node::builder().plugin(source).plugin(renamed)).await;
    create(&bench, "s", json!({"connector.class": "Numbers", "topic": "t", "tasks.max": 4})).await;
    let records = consume(&bench.client, "t", 3).await;
    let decoded = records.iter().map(|record| record.json::<Option<[u64; 2]>>().unwrap());
    assert_eq!(Vec::from_iter(decoded), [Some([1, u64::MAX]), Some([2, u64::MAX]), None]);
    assert_eq!(text(records[2].key.as_ref()), "3");
    assert!(records[2].value.is_none());

    // This also sets value.converter=StringConverter.
    bench.api.put("s", json!({"connector.class": "Names", "topic": "names"})).await;
    let names_remedy = |task: &Value| task["trace"].to_string().contains("reset-offsets");
    assert_eq!(bench.api.until_task("s", names_remedy).await["retrying"], false);
    bench.api.send("PUT", "/connectors/s/stop", Value::Null).await;
    until(async || {
        let response = bench.api.send("DELETE", "/connectors/s/offsets", Value::Null).await;
        if response.status == 200 { Ok(()) } else { Err(response.body) }
    })
    .await;
    bench.api.send("PUT", "/connectors/s/resume", Value::Null).await;
    assert_eq!(values(&consume(&bench.client, "names", 1).await), ["a"]);
    bench.node.stop().await;
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Archive {
    path: String,
}

impl Archive {
    fn append(&self, numbers: &[u8]) -> odeon_connect::Result<()> {
        let mut file = std::fs::File::options().create(true).append(true).open(&self.path)?;
        Ok(numbers.iter().try_for_each(|number| write!(file, "{number}"))?)
    }
}

/// It writes nothing of a batch that has a bad record.
impl Sink for Archive {
    const NAME: &str = "Trait";
    type Config = Self;

    async fn open(config: Self, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(config)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> odeon_connect::Result<()> {
        let numbers = records.iter().map(|record| record.value.to_serde::<u8>());
        self.append(&numbers.collect::<Result<Vec<_>, _>>()?)
    }
}

/// It loses its buffer at a bad record.
#[derive(Clone)]
struct Buffering;

#[ractor::async_trait]
impl Actor for Buffering {
    type Msg = SinkMessage;
    type State = (Archive, Vec<u8>);
    type Arguments = (Archive, TaskContext);

    async fn pre_start(
        &self,
        _: ActorRef<SinkMessage>,
        arguments: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok((arguments.0, Vec::new()))
    }

    async fn handle(
        &self,
        _: ActorRef<SinkMessage>,
        message: SinkMessage,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let (archive, buffer) = state;
        match message {
            SinkMessage::Put(records, reply) => {
                for record in records {
                    buffer.push(record.value.to_serde()?);
                }
                reply.send(Ok(()));
            }
            SinkMessage::Flush(offsets, reply) => {
                reply.send(archive.append(&std::mem::take(buffer)).map(|()| offsets));
            }
            other => other.reply_with_default(),
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_of_another_type_is_a_bad_record_in_a_function_a_trait_and_an_actor() {
    let builder = Node::builder()
        .plugin(Plugin::sink_fn("Function", async |to: &Archive, all: Vec<u8>| to.append(&all)))
        .plugin(Plugin::sink::<Archive>().plain_json())
        .plugin(Plugin::sink_actor("Actor", Buffering).plain_json());
    let bench = Bench::start(builder).await;
    bench.produce("t", &["1", "2", "true", "3", "[]", "{}", "4"]).await;
    for name in ["Function", "Trait", "Actor"] {
        let config = json!({"connector.class": name, "topics": "t", "path": bench.path(name)});
        create(&bench, name, config).await;
        let task = bench.api.until_task(name, |task| task["state"] == "FAILED").await;
        assert!(task["trace"].to_string().contains("offset 2 of t-0"), "{task}");
        assert_eq!(task["retrying"], false);
        bench.until_file_is(name, "12").await;

        let tolerant =
            json!({"errors.tolerance": "all", "errors.deadletterqueue.topic.name": name});
        bench.api.send("PATCH", &format!("/connectors/{name}/config"), tolerant).await;
        bench.until_file_is(name, "1234").await;
        assert_eq!(values(&consume(&bench.client, name, 3).await), ["true", "[]", "{}"]);
    }
    bench.node.stop().await;
}
