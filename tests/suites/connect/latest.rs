//! A sink with `auto.offset.reset=latest`.

use std::sync::Mutex;

use odeon_connect::{ConnectError, Sink, SinkRecord, TaskContext};

use super::*;

/// Fails in every call.
struct Down;

/// The first offset of each call.
static OFFERED: Mutex<Vec<i64>> = Mutex::new(Vec::new());

impl Sink for Down {
    const NAME: &str = "Down";
    type Config = NoKeys;

    async fn open(_: NoKeys, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> odeon_connect::Result<()> {
        OFFERED.lock().unwrap().push(records[0].original().offset);
        Err(ConnectError::retriable("the target is down"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_before_the_first_flush_skips_no_record() {
    let bench = Bench::start(Node::builder().plugin(Plugin::sink::<Down>())).await;
    bench.produce("in", &["old"]).await;
    let config = json!({"connector.class": "Down", "topics": "in", "consumer.override.auto.offset.reset": "latest"});
    bench.api.put("down", config).await;
    let [first, again] = until(async || {
        bench.produce("in", &["new"]).await;
        OFFERED.lock().unwrap().first_chunk::<2>().copied().ok_or("no restart yet")
    })
    .await;
    assert!(first > 0);
    assert_eq!(again, first);
}
