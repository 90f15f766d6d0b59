//! Producing records.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use odeon_client::{ProducerConfig, Record, RecordHeader};
use odeon_model::PartitionId;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::target::MAX_ITEMS;
use super::{ApiError, Call, Outcome};
use crate::agent::CHANGE_TIMEOUT;

/// The largest record, and the most bytes in one Kafka request. That must fit into a message of the mesh.
const MAX_RECORD_BYTES: usize = 1_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<R> {
    records: Vec<R>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    partition: Option<PartitionId>,
    timestamp_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    key: String,
    value: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Data {
    Text(String),
    Base64(String),
    /// Kept as it was written, with its order of keys and its digits.
    Json(Box<RawValue>),
}

fn bytes_of(data: Option<Box<RawValue>>) -> Result<Option<Bytes>, ApiError> {
    let Some(data) = data else { return Ok(None) };
    let parsed = match data.get().starts_with('"') {
        true => serde_json::from_str(data.get()).map(Data::Text),
        false => serde_json::from_str(data.get()),
    };
    let expected =
        r#"a key or value must be a string, null, {"text": ...}, {"base64": ...} or {"json": ...}"#;
    Ok(Some(match parsed.map_err(|_| ApiError::invalid(expected))? {
        Data::Text(text) => text.into(),
        Data::Json(json) => json.get().to_owned().into(),
        Data::Base64(text) => {
            let decoded = BASE64_STANDARD.decode(text.split_ascii_whitespace().collect::<String>());
            (decoded.map_err(|error| ApiError::invalid(format!("invalid base64: {error}")))?).into()
        }
    }))
}

pub(super) async fn produce(call: &Call, topic: &str) -> Outcome {
    // Counting the records first takes no memory.
    let body: Body<IgnoredAny> = call.body()?;
    if !(1..=MAX_ITEMS).contains(&body.records.len()) {
        return Err(ApiError::invalid(format!("records must have 1 to {MAX_ITEMS} entries")));
    }
    let mut records = Vec::new();
    for new in call.body::<Body<NewRecord>>()?.records {
        if new.timestamp_ms.is_some_and(i64::is_negative) {
            return Err(ApiError::invalid("timestamp_ms must not be negative"));
        }
        let headers = new.headers.into_iter().map(|header| {
            let (key, value) = (header.key.into(), bytes_of(header.value)?);
            Ok(RecordHeader { key, value })
        });
        records.push(Record {
            partition: new.partition,
            key: bytes_of(new.key)?,
            value: bytes_of(new.value)?,
            headers: headers.collect::<Result<_, ApiError>>()?,
            timestamp_ms: new.timestamp_ms,
            ..Record::to(topic)
        });
    }
    Box::pin(send(call, records)).await
}

/// Produces records to topics that exist. Nothing is sent if one is too large or has no such partition.
pub(super) async fn send(call: &Call, records: Vec<Record>) -> Outcome {
    for same_topic in records.chunk_by(|a, b| a.topic == b.topic) {
        let topic = call.topic(&same_topic[0].topic).await?;
        for record in same_topic {
            if let Some(index) = record.partition.filter(|one| topic.partition(*one).is_none()) {
                let message = format!("there is no partition {}-{index}", topic.name);
                return Err(ApiError::new(404, message));
            }
            if record.batch_size_bytes() > MAX_RECORD_BYTES {
                return Err(ApiError::new(
                    413,
                    format!("a record exceeds {MAX_RECORD_BYTES} bytes"),
                ));
            }
        }
    }
    let producer = call.check(call.client().await?.producer(ProducerConfig {
        // Every request would otherwise leave the state of one more producer id in the partition.
        idempotence: Some(false),
        max_in_flight: 1,
        linger: Duration::ZERO,
        max_request_bytes: MAX_RECORD_BYTES,
        request_timeout: CHANGE_TIMEOUT,
        delivery_timeout: CHANGE_TIMEOUT,
        max_block: CHANGE_TIMEOUT,
        ..ProducerConfig::default()
    }))?;
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(Box::pin(producer.enqueue(record)).await);
    }
    let (mut results, mut failure) = (Vec::<Value>::new(), None);
    for delivery in deliveries {
        let result = match delivery {
            Ok(mut delivery) => delivery.wait().await,
            Err(error) => Err(error),
        };
        results.push(match call.check(result) {
            Ok(written) => json!({"partition": written.partition, "offset": written.offset}),
            Err(error) => {
                let result = json!({"error": error.message});
                failure.get_or_insert(error);
                result
            }
        });
    }
    match failure {
        None => Ok(json!({"records": results})),
        Some(error) => Err(ApiError { records: results, ..error }),
    }
}
