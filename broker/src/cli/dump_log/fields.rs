//! The fields of the lines of `odeon dump-log`, which are printed as text or as JSON.

use odeon_log::{Dumped, ProducerEntry};
use odeon_records::{BatchHeader, TimestampType};
use serde_json::Value;

/// Names and values, in the order of the text.
pub(super) type Fields = Vec<(&'static str, Value)>;

/// Returns `name: value` for each field.
pub(super) fn text(fields: &Fields) -> String {
    let field = |(name, value): &(&str, Value)| {
        let separator = if *name == "batches" { ", " } else { "," };
        let value = match value {
            Value::Null => "none".to_owned(),
            Value::String(text) => text.clone(),
            Value::Array(items) => {
                let items: Vec<_> = items.iter().filter_map(Value::as_str).collect();
                format!("[{}]", items.join(separator))
            }
            other => other.to_string(),
        };
        match *name {
            "decoded" | "partition" => value,
            _ => format!("{name}: {value}"),
        }
    };
    fields.iter().map(field).collect::<Vec<_>>().join(" ")
}

pub(super) fn timestamp_name(header: &BatchHeader) -> &'static str {
    match header.timestamp_type() {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

pub(super) fn batch_fields(position: u64, header: &BatchHeader) -> Fields {
    let codec = match header.compression() {
        Ok(compression) => compression.name().to_owned(),
        Err(error) => error.to_string(),
    };
    vec![
        ("baseOffset", header.base_offset.into()),
        ("lastOffset", header.last_offset().into()),
        ("count", header.record_count.into()),
        ("baseSequence", header.base_sequence.into()),
        ("lastSequence", header.last_sequence().into()),
        ("producerId", header.producer_id.into()),
        ("producerEpoch", header.producer_epoch.into()),
        ("partitionLeaderEpoch", header.partition_leader_epoch.into()),
        ("isTransactional", header.is_transactional().into()),
        ("isControl", header.is_control().into()),
        ("deleteHorizonMs", header.delete_horizon_ms().into()),
        ("position", position.into()),
        (timestamp_name(header), header.max_timestamp.into()),
        ("size", header.size_bytes().into()),
        ("magic", 2.into()),
        ("compresscodec", codec.into()),
        ("crc", header.crc.into()),
        ("isvalid", true.into()),
    ]
}

/// The fields of an entry of an index, a snapshot or a checkpoint.
pub(super) fn entry_fields(dumped: &Dumped) -> Fields {
    match dumped {
        Dumped::Position { offset, position } => {
            vec![("offset", (*offset).into()), ("position", (*position).into())]
        }
        Dumped::Time { timestamp, offset } => {
            vec![("timestamp", (*timestamp).into()), ("offset", (*offset).into())]
        }
        Dumped::Aborted(txn) => vec![
            ("producerId", txn.producer_id.into()),
            ("firstOffset", txn.first_offset.into()),
            ("lastOffset", txn.last_offset.into()),
            ("lastStableOffset", txn.last_stable_offset.into()),
        ],
        Dumped::Producer { producer_id, entry } => producer_fields(*producer_id, entry),
        Dumped::Epoch(entry) => {
            vec![("epoch", entry.epoch.into()), ("startOffset", entry.start_offset.into())]
        }
        Dumped::TopicId(id) => vec![("topicId", id.to_string().into())],
        Dumped::Checkpoint { partition, offset } => {
            vec![("partition", partition.to_string().into()), ("offset", (*offset).into())]
        }
        // Shown elsewhere.
        Dumped::Batch { .. } | Dumped::Fault(_) => Vec::new(),
    }
}

fn producer_fields(producer_id: i64, entry: &ProducerEntry) -> Fields {
    let batches = entry.batches().iter().map(|batch| {
        let first = batch.last_offset - i64::from(batch.offset_delta);
        format!("{first}..={} to sequence {}", batch.last_offset, batch.last_sequence)
    });
    vec![
        ("producerId", producer_id.into()),
        ("producerEpoch", entry.epoch.into()),
        ("coordinatorEpoch", entry.coordinator_epoch.into()),
        ("currentTxnFirstOffset", entry.current_txn_first_offset.into()),
        ("lastTimestamp", entry.last_timestamp.into()),
        ("batches", batches.collect()),
    ]
}
