use odeon_connect::{Offsets, Result, Sink, SinkRecord, Source, SourceBatch, TaskContext};

use super::*;

const COUNT: u64 = 30;

fn numbers() -> impl Iterator<Item = String> {
    (0..COUNT).map(|number| number.to_string())
}

/// Counts. It resumes `error` places after its position.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Counter {
    error: i64,
    #[serde(skip)]
    next: u64,
}

impl Source for Counter {
    const NAME: &str = "Counter";
    type Config = Self;

    async fn open(mut counter: Self, task: &TaskContext) -> Result<Self> {
        if let Some(position) = task.position(&json!({})) {
            counter.next = position["next"].as_u64().unwrap().saturating_add_signed(counter.error);
        }
        Ok(counter)
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let mut batch = SourceBatch::new();
        if self.next < COUNT {
            batch.push(odeon_connect::Record::to("t").value(self.next.to_string()));
            self.next += 1;
            batch.set_position(json!({}), json!({"next": self.next}));
        }
        Ok(batch)
    }
}

fn counter(error: &str) -> ConnectorReport {
    ConnectorTest::new(Plugin::source::<Counter>())
        .seed(1)
        .set("error", error)
        .assert_source_delivers("t", numbers())
}

#[test]
fn a_source_that_resumes_at_its_position_passes() {
    let report = counter("0");
    assert!(report.crashes >= 3, "{report:?}");
    assert_eq!(report.values, owned(numbers()));
}

#[test]
#[should_panic(expected = "values are missing")]
fn a_source_that_skips_a_record_after_a_crash_fails() {
    counter("1");
}

#[test]
#[should_panic(expected = "values are duplicated")]
fn a_source_that_repeats_a_record_after_a_crash_fails() {
    counter("-1");
}

/// What was stored, by the key `flushes`.
static STORED: Mutex<Vec<(bool, String)>> = Mutex::new(Vec::new());

/// Stores records in groups of seven, and the rest at a flush only if it `flushes`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Buffer {
    flushes: bool,
    #[serde(skip)]
    buffer: Vec<(bool, String)>,
}

impl Sink for Buffer {
    const NAME: &str = "Buffer";
    type Config = Self;

    async fn open(config: Self, _: &TaskContext) -> Result<Self> {
        Ok(config)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.buffer.extend(records.iter().map(|record| (self.flushes, record.value.to_string())));
        if self.buffer.len() >= 7 {
            STORED.lock().unwrap().append(&mut self.buffer);
        }
        Ok(())
    }

    async fn flush(&mut self, offsets: Offsets) -> Result<Offsets> {
        if self.flushes {
            STORED.lock().unwrap().append(&mut self.buffer);
        }
        Ok(offsets)
    }

    async fn close(&mut self) -> Result<()> {
        STORED.lock().unwrap().append(&mut self.buffer);
        Ok(())
    }
}

fn buffer(flushes: bool) -> ConnectorReport {
    let stored = || {
        STORED.lock().unwrap().clone().into_iter().filter(|one| one.0 == flushes).map(|one| one.1)
    };
    let test =
        ConnectorTest::new(Plugin::sink::<Buffer>()).seed(1).set("flushes", flushes.to_string());
    test.assert_sink_keeps(numbers(), stored)
}

#[test]
fn a_sink_that_flushes_passes() {
    assert!(buffer(true).crashes >= 2);
}

#[test]
#[should_panic(expected = "values are missing")]
fn a_sink_that_commits_what_it_still_buffers_fails() {
    buffer(false);
}
