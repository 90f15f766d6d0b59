//! The sink: it spools records, rotates partitions, and keeps a task within its limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_connect::{
    Access, ConfigError, ConnectError, Offsets, Result, Sink, SinkRecord, TaskContext,
    TopicPartition,
};

use crate::config::{OnNull, S3Config};
use crate::encoder::{Encoded, Encoder};
use crate::partition::{Partition, Usage, spooled_bytes};
use crate::rotation::Rotation;
use crate::spool::Spool;
use crate::store::{self, Store};
use crate::upload::Uploader;

/// Each record takes 16 bytes of memory until its object is written.
const MAX_OPEN_RECORDS: usize = 1_000_000;
/// Each open object takes up to a block of the spool in memory.
const MAX_OPEN_OBJECTS: usize = 10_000;
const WEAKER_GUARANTEE: &str = "the store ignores If-None-Match, so the sink looks for each object before it writes \
    it; a replaced task's late upload can lose or repeat records if its successor cannot list and abort it";

pub(crate) struct S3Sink {
    encoder: Encoder,
    open: OpenObjects,
    on_null: OnNull,
    tolerates_errors: bool,
    /// Whether a rejected record is about to fail the task. No object may skip it meanwhile.
    is_halted: bool,
    /// Whether ignored tombstones become dead letters.
    reports_tombstones: bool,
}

/// The open objects of all partitions.
struct OpenObjects {
    partitions: BTreeMap<TopicPartition, Partition>,
    rotation: Rotation,
    spool: Arc<Spool>,
    uploader: Uploader,
    usage: Usage,
    max_bytes: usize,
}

impl Sink for S3Sink {
    const NAME: &'static str = "io.confluent.connect.s3.S3SinkConnector";
    const ALIASES: &'static [&'static str] = &["S3"];
    type Config = S3Config;

    fn validate(config: &S3Config, access: &Access) -> Result<(), ConfigError> {
        config.check_supported()?;
        Encoder::new(config)?;
        Rotation::new(config)?;
        store::validate(config, access)
    }

    async fn check(config: S3Config, task: &TaskContext) -> Vec<ConfigError> {
        let probed = async {
            let naming = Arc::clone(Encoder::new(&config)?.naming());
            Store::new(&config, task)?.probe(naming.prefix()).await
        };
        probed.await.err().into_iter().collect()
    }

    async fn open(mut config: S3Config, task: &TaskContext) -> Result<Self> {
        // Parsing trims values, which would remove a separator such as a newline.
        if let Some(separator) = task.properties().get("format.bytearray.separator") {
            config.format_bytearray_separator.clone_from(separator);
        }
        let encoder = Encoder::new(&config).map_err(ConnectError::fatal)?;
        let store = Store::new(&config, task).map_err(ConnectError::fatal)?;
        // Without this, a task that cannot write would count as running until its first rotation.
        store.probe(encoder.naming().prefix()).await?;
        let open = OpenObjects {
            partitions: BTreeMap::new(),
            rotation: Rotation::new(&config).map_err(ConnectError::fatal)?,
            spool: Spool::create()?,
            uploader: Uploader {
                store,
                naming: Arc::clone(encoder.naming()),
                part_bytes: config.s3_part_size as usize,
                task: task.clone(),
            },
            usage: Usage::default(),
            max_bytes: usize::try_from(config.s3_spool_max_bytes).unwrap_or(usize::MAX),
        };
        open.report();
        let tolerance = task.properties().get("errors.tolerance");
        let tolerates_errors = tolerance.is_some_and(|it| it.trim().eq_ignore_ascii_case("all"));
        let dead_letters = task.properties().get("errors.deadletterqueue.topic.name");
        Ok(Self {
            encoder,
            open,
            on_null: config.behavior_on_null_values,
            tolerates_errors,
            reports_tombstones: config.report_null_values_to_dlq
                && tolerates_errors
                && dead_letters.is_some_and(|topic| !topic.trim().is_empty()),
            is_halted: false,
        })
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        for record in records {
            if self.is_halted {
                break;
            }
            if record.value.value.is_null() && !self.writes_tombstone(record)? {
                continue;
            }
            let now_ms = self.open.now_ms();
            let encoded = self.encoder.encode(record, now_ms);
            match encoded
                .and_then(|encoded| self.open.check_key(record, &encoded).map(|()| encoded))
            {
                Ok(encoded) => self.open.add(record, &encoded, now_ms).await?,
                Err(reason) => {
                    record.reject(reason);
                    self.is_halted = !self.tolerates_errors;
                }
            }
        }
        Ok(())
    }

    async fn flush(&mut self, delivered: Offsets) -> Result<Offsets> {
        let mut safe = Offsets::new();
        for (name, position) in delivered.into_iter().filter(|_| !self.is_halted) {
            let now_ms = self.open.now_ms();
            let partition = self.open.partition(&name);
            partition.ledger.advance(position);
            if partition.is_due(now_ms, None) {
                self.open.rotate(&name).await?;
            }
            safe.extend(self.open.partition(&name).ledger.safe().map(|offset| (name, offset)));
        }
        self.open.report();
        Ok(safe)
    }

    async fn revoked(&mut self, names: &[TopicPartition]) -> Result<()> {
        for partition in names.iter().filter_map(|name| self.open.partitions.remove(name)) {
            self.open.usage = self.open.usage.combine(partition.usage, usize::saturating_sub);
        }
        self.open.report();
        Ok(())
    }
}

impl S3Sink {
    fn writes_tombstone(&self, record: &SinkRecord) -> Result<bool> {
        match self.on_null {
            OnNull::Write => Ok(true),
            OnNull::Ignore => {
                self.open.uploader.task.count_event("tombstones ignored", 1);
                if self.reports_tombstones {
                    record.reject("it is a tombstone, and report.null.values.to.dlq is true");
                }
                Ok(false)
            }
            OnNull::Fail => Err(ConnectError::fatal(format!(
                "the record at offset {} of {} is a tombstone; set behavior.on.null.values to ignore or write",
                record.original().offset,
                record.original().partition
            ))),
        }
    }
}

impl OpenObjects {
    fn now_ms(&self) -> i64 {
        self.uploader.task.clock().now_ms()
    }

    fn partition(&mut self, name: &TopicPartition) -> &mut Partition {
        self.partitions.entry(name.clone()).or_insert_with(Partition::new)
    }

    /// Checks the keys of a directory at its first record.
    fn check_key(&self, source: &SinkRecord, record: &Encoded<'_>) -> Result<(), String> {
        let (name, directory) = (&source.original().partition, record.directory);
        if self.partitions.get(name).is_some_and(|it| it.ledger.chains.contains_key(directory)) {
            return Ok(());
        }
        let mut endings = record.pieces.iter().map(|piece| &piece.format.ending);
        endings.try_for_each(|ending| self.uploader.naming.check(directory, name, ending))
    }

    async fn add(&mut self, source: &SinkRecord, record: &Encoded<'_>, now_ms: i64) -> Result<()> {
        let (name, offset) = (&source.original().partition, source.original().offset);
        let partition = self.partition(name);
        if offset < partition.ledger.position() {
            let message = format!(
                "{name} went back to offset {offset}: the topic was truncated or recreated"
            );
            return Err(ConnectError::retriable(message));
        }
        partition.ledger.advance(offset);
        if partition.rotates_before(record, offset, now_ms) {
            self.rotate(name).await?;
        }
        while let Some(largest) = self.over_limit(spooled_bytes(record)) {
            self.uploader.task.count_event("rotations at a limit", 1);
            self.rotate(&largest).await?;
        }
        // A rotation may have taken long, and the deadlines count from now.
        let now_ms = self.now_ms();
        let partition = self.partitions.entry(name.clone()).or_insert_with(Partition::new);
        let added = partition.add(source, record, (&self.spool, &self.rotation), now_ms)?;
        self.usage = self.usage.combine(added, usize::saturating_add);
        if self.rotation.is_full(partition.usage.records) {
            self.rotate(name).await?;
        }
        Ok(())
    }

    /// If a record of `bytes` would exceed a limit, returns the partition that uses the most of it.
    fn over_limit(&self, bytes: usize) -> Option<TopicPartition> {
        let measure: fn(&Usage) -> usize = if self.usage.bytes + bytes > self.max_bytes {
            |usage| usage.bytes
        } else if self.usage.records >= MAX_OPEN_RECORDS {
            |usage| usage.records
        } else if self.usage.objects >= MAX_OPEN_OBJECTS {
            |usage| usage.objects
        } else {
            return None;
        };
        let (name, largest) = self.partitions.iter().max_by_key(|(_, it)| measure(&it.usage))?;
        (measure(&largest.usage) > 0).then(|| name.clone())
    }

    async fn rotate(&mut self, name: &TopicPartition) -> Result<()> {
        if let Some(partition) = self.partitions.get_mut(name) {
            let released = Box::pin(partition.rotate(name, &self.uploader)).await?;
            self.usage = self.usage.combine(released, usize::saturating_sub);
        }
        Ok(())
    }

    fn report(&self) {
        let Usage { records, bytes, objects } = self.usage;
        let mut notes = Vec::new();
        if records > 0 {
            notes.push(format!(
                "{records} records ({bytes} bytes) in {objects} open objects wait for the next rotation"
            ));
        }
        if self.uploader.store.ignores_conditions() {
            notes.push(WEAKER_GUARANTEE.to_owned());
        }
        self.uploader.task.set_progress(notes.join("; "));
    }
}
