//! Sinks that cannot handle a whole backlog in one call.

use std::sync::atomic::{AtomicI64, Ordering};

use odeon_connect::{Offsets, Sink, SinkRecord, TaskContext};

use super::*;

/// For each of the two sinks, the offset before which it has written every record.
static WRITTEN: [AtomicI64; 2] = [AtomicI64::new(0), AtomicI64::new(0)];

/// Takes 2 ms for each record, in `flush` if it buffers and otherwise in `put`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Slow {
    buffers: bool,
    #[serde(skip)]
    pending: Vec<i64>,
}

impl Slow {
    async fn write(&mut self) {
        tokio::time::sleep(Duration::from_millis(2 * self.pending.len() as u64)).await;
        let written = &WRITTEN[usize::from(self.buffers)];
        for offset in self.pending.drain(..) {
            let _ =
                written.compare_exchange(offset, offset + 1, Ordering::SeqCst, Ordering::SeqCst);
        }
    }
}

impl Sink for Slow {
    const NAME: &str = "Slow";
    type Config = Self;

    async fn open(config: Self, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(config)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> odeon_connect::Result<()> {
        self.pending.extend(records.iter().map(|record| record.original().offset));
        if !self.buffers {
            self.write().await;
        }
        Ok(())
    }

    async fn flush(&mut self, offsets: Offsets) -> odeon_connect::Result<Offsets> {
        self.write().await;
        Ok(offsets)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_is_slow_in_put_or_in_flush_commits_its_whole_backlog() {
    let bench = Bench::start(Node::builder().plugin(Plugin::sink::<Slow>())).await;
    let producer = bench.client.producer(Default::default()).unwrap();
    for _ in 0..199 {
        drop(producer.enqueue(Record::to("in").value("x")).await.unwrap());
    }
    producer.send(Record::to("in").value("x")).await.unwrap();
    for buffers in ["false", "true"] {
        let config = json!({
            "connector.class": "Slow", "topics": "in", "buffers": buffers,
            "odeon.call.timeout.ms": 300, "odeon.flush.interval.ms": 100,
        });
        bench.api.put(buffers, config).await;
    }
    for (name, written) in ["false", "true"].into_iter().zip(&WRITTEN) {
        bench.api.until(name, |details| details["lag"] == 0).await;
        assert_eq!(written.load(Ordering::SeqCst), 200);
    }
}
