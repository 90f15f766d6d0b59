//! The sink: it batches consecutive records with the same target, and sends one request at a time.
//!
//! After a failure it sends nothing more, but reports the failure only when the accepted records are committed.
//! Otherwise every restart would send those again.

use odeon_connect::data::Bytes;
use odeon_connect::{
    Access, ConfigError, ConnectError, Offsets, Result, Sink, SinkRecord, TaskContext,
    TopicPartition,
};
use reqwest::Method;

use crate::body::BodyEncoder;
use crate::client::{Client, Outcome};
use crate::config::{HttpConfig, OnError, OnNull};
use crate::target::{DELETE_NEEDS_KEY, Target, TargetTemplate};

/// A batch is sent when its body and its records take this much memory.
const MAX_BATCH_BYTES: usize = 16 << 20;

struct Batch {
    target: Target,
    /// Each record with its encoded value.
    records: Vec<(SinkRecord, Bytes)>,
    bytes: usize,
}

pub(crate) struct HttpSink {
    task: TaskContext,
    targets: TargetTemplate,
    body: BodyEncoder,
    client: Client,
    on_null: OnNull,
    on_error: OnError,
    batch: Option<Batch>,
    /// The offsets after the requests that have finished since the last flush.
    sent: Offsets,
    failure: Option<ConnectError>,
    /// The partitions that have been set aside since the last `put` began.
    aside: Vec<TopicPartition>,
    /// The offset at which each partition was last set aside.
    blocked: Offsets,
}

impl Sink for HttpSink {
    const NAME: &str = "io.confluent.connect.http.HttpSinkConnector";
    const ALIASES: &[&str] = &[
        "HTTP",
        "io.aiven.kafka.connect.http.HttpSinkConnector",
        "uk.co.threefi.connect.http.HttpSinkConnector",
    ];
    type Config = HttpConfig;

    fn validate(config: &HttpConfig, access: &Access) -> Result<(), ConfigError> {
        BodyEncoder::new(config)?;
        Client::new(config, &TargetTemplate::new(config, access)?.base, access).map(drop)
    }

    async fn check(config: HttpConfig, task: &TaskContext) -> Vec<ConfigError> {
        let checked = async {
            let sink = Self::new(config, task)?;
            // Not in `validate`, so that a stored connector keeps running until it meets a tombstone.
            if sink.on_null == OnNull::Delete && !sink.targets.has_key {
                return Err(ConfigError::new("behavior.on.null.values", DELETE_NEEDS_KEY));
            }
            sink.client.check().await
        };
        checked.await.err().into_iter().collect()
    }

    async fn open(config: HttpConfig, task: &TaskContext) -> Result<Self> {
        Self::new(config, task).map_err(ConnectError::fatal)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.aside.clear();
        for record in records {
            if self.failure.is_none() && !self.is_aside(record) {
                self.failure = self.add(record).await.err();
            }
        }
        self.report_failure()
    }

    async fn flush(&mut self, offsets: Offsets) -> Result<Offsets> {
        if self.failure.is_none() {
            self.failure = self.send_batch().await.err();
        }
        self.report_failure()?;
        let sent = std::mem::take(&mut self.sent);
        Ok(if self.failure.is_some() { sent } else { offsets })
    }

    async fn revoked(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.sent.retain(|partition, _| !partitions.contains(partition));
        self.blocked.retain(|partition, _| !partitions.contains(partition));
        if let Some(batch) = &mut self.batch {
            batch.records.retain(|(record, _)| !partitions.contains(&record.original().partition));
        }
        self.report_failure()
    }
}

impl HttpSink {
    fn new(config: HttpConfig, task: &TaskContext) -> Result<Self, ConfigError> {
        let config = config.complete(task.properties())?;
        let mut targets = TargetTemplate::new(&config, task.access())?;
        if task.predates_0_1_2() {
            targets.accept_header_as_key();
        }
        Ok(Self {
            task: task.clone(),
            body: BodyEncoder::new(&config)?,
            client: Client::new(&config, &targets.base, task.access())?,
            targets,
            on_null: config.behavior_on_null_values.unwrap_or_default(),
            on_error: config.behavior_on_error,
            batch: None,
            sent: Offsets::new(),
            failure: None,
            aside: Vec::new(),
            blocked: Offsets::new(),
        })
    }

    fn report_failure(&self) -> Result<()> {
        self.failure.clone().filter(|_| self.sent.is_empty()).map_or(Ok(()), Err)
    }

    fn is_aside(&self, record: &SinkRecord) -> bool {
        self.aside.contains(&record.original().partition)
    }

    fn set_aside(&mut self, record: &SinkRecord, error: ConnectError) -> Result<()> {
        let original = record.original();
        if !self.is_aside(record) {
            self.task.set_aside(&original.partition, original.offset, error)?;
            self.aside.push(original.partition.clone());
            self.blocked.insert(original.partition.clone(), original.offset);
        }
        Ok(())
    }

    async fn add(&mut self, record: &SinkRecord) -> Result<()> {
        let encoded = match record.value.value.is_null().then_some(self.on_null) {
            None | Some(OnNull::Delete) => {
                self.targets.of(record).and_then(|target| Ok((target, self.body.encode(record)?)))
            }
            Some(OnNull::Fail) => {
                Err("it has no value; set behavior.on.null.values to ignore or delete".to_owned())
            }
            Some(behavior) => {
                self.skip(
                    record,
                    "tombstones ignored",
                    (behavior == OnNull::Log).then_some("it has no value"),
                );
                return Ok(());
            }
        };
        if self.batch.as_ref().map(|batch| &batch.target)
            != encoded.as_ref().ok().map(|(target, _)| target)
        {
            self.send_batch().await?;
        }
        let (target, value) = match encoded {
            _ if self.is_aside(record) => return Ok(()),
            Ok(encoded) => encoded,
            Err(reason) => return self.reject(record, &reason),
        };
        let batch = self.batch.get_or_insert(Batch { target, records: Vec::new(), bytes: 0 });
        batch.bytes += value.len() + self.body.separator.len() + record.size_bytes();
        batch.bytes += record.original().value.as_ref().map_or(0, Bytes::len);
        batch.records.push((record.clone(), value));
        if batch.records.len() >= self.body.max_records
            || batch.bytes >= MAX_BATCH_BYTES
            || batch.target.method == Method::DELETE
        {
            self.send_batch().await?;
        }
        Ok(())
    }

    /// Halves a rejected request until the rejected records are alone.
    async fn send_batch(&mut self) -> Result<()> {
        let Some(batch) = self.batch.take().filter(|batch| !batch.records.is_empty()) else {
            return Ok(());
        };
        let mut parts = vec![Vec::from_iter(&batch.records)];
        while let Some(mut part) = parts.pop() {
            part.retain(|(record, _)| !self.is_aside(record));
            if part.is_empty() {
                continue;
            }
            let body =
                self.body.join(&part.iter().map(|(_, value)| &value[..]).collect::<Vec<_>>());
            let first = part[0].0.original();
            let was_blocked = self.blocked.get(&first.partition) == Some(&first.offset);
            let sending =
                self.client.send(&self.task, &batch.target, body, part.len() > 1, was_blocked);
            let outcome = Box::pin(sending).await?;
            match (outcome, &part[..]) {
                (Outcome::Accepted, _) => {}
                (Outcome::Rejected(reason), [(record, _)]) => self.reject(record, &reason)?,
                (Outcome::Rejected(_), _) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second.to_vec(), first.to_vec()]);
                    continue;
                }
                (Outcome::Blocked(reason), _) => {
                    for (record, _) in &part {
                        let (partition, offset) =
                            (&record.original().partition, record.original().offset);
                        let text = format!("at offset {offset} of {partition}, the sink {reason}");
                        self.set_aside(record, ConnectError::retriable(text))?;
                    }
                }
            }
            part.retain(|(record, _)| !self.is_aside(record));
            let originals = part.iter().map(|(record, _)| record.original());
            self.sent.extend(
                originals.map(|original| (original.partition.clone(), original.offset + 1)),
            );
        }
        Ok(())
    }

    fn reject(&mut self, record: &SinkRecord, reason: &str) -> Result<()> {
        let tolerance = self.task.properties().get("errors.tolerance");
        if tolerance.is_some_and(|tolerance| tolerance.trim().eq_ignore_ascii_case("all")) {
            record.reject(reason);
        } else if self.on_error == OnError::Fail {
            let (partition, offset) = (&record.original().partition, record.original().offset);
            let error = ConnectError::fatal(format!(
                "the record at offset {offset} of {partition} is rejected: {reason}. Set errors.tolerance=all to skip \
                 such records"
            ));
            return self.set_aside(record, error);
        }
        self.skip(record, "records rejected", (self.on_error == OnError::Log).then_some(reason));
        Ok(())
    }

    /// Counts a skipped record. With a reason, it logs the first hundred, and then ever fewer.
    fn skip(&self, record: &SinkRecord, counter: &'static str, reason: Option<&str>) {
        let total = self.task.count_event(counter, 1);
        if reason.is_some() && (total <= 100 || total.is_power_of_two()) {
            let (partition, offset) = (&record.original().partition, record.original().offset);
            let connector = self.task.connector();
            tracing::warn!(connector, %partition, offset, total, reason, "the HTTP sink skipped a record");
        }
    }
}
