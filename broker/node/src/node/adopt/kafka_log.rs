//! Reads the topics and configurations in Apache Kafka's metadata log.
//!
//! ```text
//! __cluster_metadata-0/00000000000000007228-0000000001.checkpoint   the state before offset 7228
//! __cluster_metadata-0/00000000000000000000.log                     segments
//! ```
//!
//! Both kinds of file are sequences of record batches whose values are metadata records. They are read one batch at
//! a time. Kafka: `KafkaMetadataLog`, `MetadataBatchLoader`.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use bytes::Bytes;
use odeon_kernel::{DiskFile, OpenMode, SharedDisk};
use odeon_metadata::MetadataRecord;
use odeon_model::config::ConfigMap;
use odeon_model::{Offset, TopicId};
use odeon_records::{BatchHeader, HEADER_BYTES, Limits, check_crc, records};
use odeon_schema::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, ConfigRecord, EndTransactionRecord,
    RemoveTopicRecord, TopicRecord,
};
use odeon_schema::{Decoder, Record};

/// Kafka's limit is 8 MiB.
const MAX_BATCH_BYTES: usize = 64 << 20;
/// Kafka's `ConfigResource.Type`.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// The records that matter. Others are skipped undecoded, so those of newer Kafka versions do no harm.
const READ: [i16; 6] = [
    TopicRecord::API_KEY,
    RemoveTopicRecord::API_KEY,
    ConfigRecord::API_KEY,
    BeginTransactionRecord::API_KEY,
    EndTransactionRecord::API_KEY,
    AbortTransactionRecord::API_KEY,
];

/// The topics and dynamic configurations at the end of a metadata log.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct KafkaMetadata {
    pub(super) end_offset: Offset,
    pub(super) topics: HashMap<TopicId, String>,
    pub(super) topic_configs: BTreeMap<String, ConfigMap>,
    pub(super) group_configs: BTreeMap<String, ConfigMap>,
    /// By broker id. The empty name stands for the whole cluster.
    pub(super) broker_configs: BTreeMap<String, ConfigMap>,
    /// The records of a transaction that has not ended.
    pending: Option<Vec<MetadataRecord>>,
}

impl KafkaMetadata {
    /// Reads the newest snapshot in `dir` and the segments after it. Returns `None` if `dir` has no segments of
    /// Kafka. Blocks.
    pub(super) fn read(disk: &SharedDisk, dir: &Path) -> Result<Option<Self>, String> {
        if !disk.exists(dir) {
            return Ok(None);
        }
        let files = disk.read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let with_suffix = |suffix: &'static str| {
            let named = files.iter().filter(move |file| file.name.ends_with(suffix));
            named.filter_map(|file| {
                Some((file.name.get(..20)?.parse::<Offset>().ok()?, dir.join(&file.name)))
            })
        };
        let segments: Vec<_> = with_suffix(".log").collect();
        if segments.is_empty() {
            return Ok(None);
        }
        let mut metadata = Self::default();
        let mut read = |path: &Path, kind| {
            let file = disk.open(path, OpenMode::Read).map_err(|error| error.to_string());
            let read = file.and_then(|file| metadata.read_file(&*file, kind));
            read.map_err(|error| format!("{}: {error}", path.display()))
        };
        let mut start = 0;
        if let Some((end_offset, path)) = with_suffix(".checkpoint").max() {
            read(&path, File::Snapshot { end_offset })?;
            start = end_offset;
        }
        for (index, (base, path)) in segments.iter().enumerate() {
            let next = segments.get(index + 1).map(|(next, _)| *next);
            if next.is_none_or(|next| next > start) {
                read(path, File::Segment { base: *base, is_last: next.is_none() })?;
            }
        }
        Ok(Some(metadata))
    }

    fn read_file(&mut self, file: &dyn DiskFile, kind: File) -> Result<(), String> {
        let len = file.len().map_err(|error| error.to_string())?;
        if matches!(kind, File::Segment { base, .. } if base > self.end_offset) {
            return Err(format!("the records from offset {} on are missing", self.end_offset));
        }
        let may_be_torn = matches!(kind, File::Segment { is_last: true, .. });
        let (mut position, mut ends_with_control) = (0, false);
        let mut next_offset = match kind {
            File::Snapshot { .. } => None,
            File::Segment { base, .. } => Some(base),
        };
        while position < len {
            let (header, batch) = match read_batch(file, position, len) {
                Ok(read) => read,
                Err(BadBatch::Incomplete) if may_be_torn => break,
                Err(BadBatch::Incomplete) => {
                    return Err(format!("the batch at byte {position} is incomplete"));
                }
                Err(BadBatch::Unreadable(error)) => {
                    return Err(format!("the read at byte {position} failed: {error}"));
                }
                Err(BadBatch::Corrupt(why)) => return Err(format!("at byte {position}: {why}")),
            };
            // The checksum does not cover the base offset, and Kafka never compacts this log.
            if let Some(expected) = next_offset.filter(|next| *next != header.base_offset) {
                return Err(format!(
                    "the batch at byte {position} does not start at offset {expected}"
                ));
            }
            next_offset = next_offset.map(|_| header.next_offset());
            let from = match kind {
                File::Snapshot { .. } => Offset::MIN,
                File::Segment { .. } => self.end_offset,
            };
            if !header.is_control() {
                self.apply_batch(&batch, from)
                    .map_err(|why| format!("at byte {position}: {why}"))?;
            }
            if matches!(kind, File::Segment { .. }) {
                self.end_offset = self.end_offset.max(header.next_offset());
            }
            ends_with_control = header.is_control();
            position += batch.len() as u64;
        }
        if let File::Snapshot { end_offset } = kind {
            if !ends_with_control {
                return Err("the snapshot has no footer".to_owned());
            }
            self.end_offset = end_offset;
        }
        Ok(())
    }

    fn apply_batch(&mut self, batch: &Bytes, from: Offset) -> Result<(), String> {
        for record in records(batch, Limits::default()) {
            let record = record.map_err(|error| error.to_string())?;
            let Some(frame) = record.value.filter(|_| record.offset >= from) else {
                continue;
            };
            let mut head = Decoder::new(frame.clone());
            let api_key = head.uvarint().and_then(|_frame_version| head.uvarint());
            let api_key = api_key.map_err(|error| error.to_string())?;
            if i16::try_from(api_key).is_ok_and(|key| READ.contains(&key)) {
                self.apply(MetadataRecord::decode(frame).map_err(|error| error.to_string())?);
            }
        }
        Ok(())
    }

    fn apply(&mut self, record: MetadataRecord) {
        match (record, &mut self.pending) {
            (MetadataRecord::BeginTransaction(_), pending) => *pending = Some(Vec::new()),
            (MetadataRecord::AbortTransaction(_), pending) => *pending = None,
            (MetadataRecord::EndTransaction(_), pending) => {
                for record in pending.take().unwrap_or_default() {
                    self.apply(record);
                }
            }
            (record, Some(pending)) => pending.push(record),
            (MetadataRecord::Topic(topic), None) => {
                self.topics.insert(topic.topic_id, topic.name);
            }
            (MetadataRecord::RemoveTopic(topic), None) => {
                if let Some(name) = self.topics.remove(&topic.topic_id) {
                    self.topic_configs.remove(&name);
                }
            }
            (MetadataRecord::Config(config), None) => {
                let resources = match config.resource_type {
                    TOPIC => &mut self.topic_configs,
                    GROUP => &mut self.group_configs,
                    BROKER => &mut self.broker_configs,
                    _ => return,
                };
                let configs = resources.entry(config.resource_name).or_default();
                match config.value {
                    Some(value) => configs.insert(config.name, value),
                    None => configs.remove(&config.name),
                };
            }
            _ => {}
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum File {
    Snapshot { end_offset: Offset },
    Segment { base: Offset, is_last: bool },
}

pub(super) enum BadBatch {
    /// What a writer that was killed can leave at the end of a file.
    Incomplete,
    Corrupt(String),
    /// The read failed, so the batch may be intact.
    Unreadable(std::io::Error),
}

pub(super) fn read_batch(
    file: &dyn DiskFile,
    position: u64,
    len: u64,
) -> Result<(BatchHeader, Bytes), BadBatch> {
    let read = |size: usize| {
        let mut bytes = vec![0; size];
        match file.read_at(&mut bytes, position) {
            Ok(read) if read == size => Ok(bytes),
            Ok(_) => Err(BadBatch::Incomplete),
            Err(error) => Err(BadBatch::Unreadable(error)),
        }
    };
    let head = read(HEADER_BYTES)?;
    if head.iter().all(|byte| *byte == 0) {
        return Err(BadBatch::Incomplete);
    }
    let header = BatchHeader::parse(&head).map_err(|error| BadBatch::Corrupt(error.to_string()))?;
    let size = header.size_bytes();
    if size > MAX_BATCH_BYTES {
        let text = format!("a batch of {size} bytes exceeds the limit of {MAX_BATCH_BYTES}");
        return Err(BadBatch::Corrupt(text));
    }
    if position + size as u64 > len {
        return Err(BadBatch::Incomplete);
    }
    let batch = read(size)?;
    check_crc(&batch).map_err(|error| BadBatch::Corrupt(error.to_string()))?;
    if !(0..Offset::MAX - Offset::from(i32::MAX)).contains(&header.base_offset) {
        return Err(BadBatch::Corrupt("the base offset is out of range".to_owned()));
    }
    Ok((header, batch.into()))
}
