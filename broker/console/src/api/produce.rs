//! Producing records.

use std::collections::HashMap;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use odeon_client::{ProducerConfig, Record, RecordHeader};
use odeon_formats::client::{Part, RegistryClient, RegistryError};
use odeon_model::PartitionId;
use odeon_record_tools::schema::Encoder;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::target::MAX_ITEMS;
use super::{ApiError, Call, Outcome, registry, schemas};
use crate::agent::CHANGE_TIMEOUT;

/// The largest record, and the most bytes in one Kafka request. That must fit into a message of the mesh.
const MAX_RECORD_BYTES: usize = 1_000_000;
/// A schema's defaults can make records larger than their request.
const MAX_ENCODED_BYTES: usize = 16 << 20;
const REGISTRY_TIME: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<R> {
    records: Vec<R>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewRecord {
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    partition: Option<PartitionId>,
    timestamp_ms: Option<i64>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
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
    /// JSON for a schema, by default the topic's latest.
    Encode(String),
}

/// Returns the bytes, and whether they are still to be encoded.
fn bytes_of(data: Option<Box<RawValue>>) -> Result<(Option<Bytes>, bool), ApiError> {
    let Some(data) = data else { return Ok((None, false)) };
    let parsed = match data.get().starts_with('"') {
        true => serde_json::from_str(data.get()).map(Data::Text),
        false => serde_json::from_str(data.get()),
    };
    let expected = "a key or value must be a string, null, or an object with one of text, base64, json and encode";
    let bytes = match parsed.map_err(|_| ApiError::invalid(expected))? {
        Data::Encode(json) => return Ok((Some(json.into()), true)),
        Data::Text(text) => text.into(),
        Data::Json(json) => json.get().to_owned().into(),
        Data::Base64(text) => {
            let decoded = BASE64_STANDARD.decode(text.split_ascii_whitespace().collect::<String>());
            (decoded.map_err(|error| ApiError::invalid(format!("invalid base64: {error}")))?).into()
        }
    };
    Ok((Some(bytes), false))
}

pub(super) async fn produce(call: &Call, topic: &str) -> Outcome {
    // Counting the records first takes no memory.
    let body: Body<IgnoredAny> = call.body()?;
    if !(1..=MAX_ITEMS).contains(&body.records.len()) {
        return Err(ApiError::invalid(format!("records must have 1 to {MAX_ITEMS} entries")));
    }
    let records = build(call, topic, call.body::<Body<NewRecord>>()?.records).await?;
    Box::pin(send(call, records)).await
}

/// Turns a request's records into those to send.
pub(super) async fn build(
    call: &Call,
    topic: &str,
    given: Vec<NewRecord>,
) -> Result<Vec<Record>, ApiError> {
    let (mut records, mut unencoded) = (Vec::new(), Vec::new());
    for new in given {
        if new.timestamp_ms.is_some_and(i64::is_negative) {
            return Err(ApiError::invalid("timestamp_ms must not be negative"));
        }
        let headers = new.headers.into_iter().map(|header| match bytes_of(header.value)? {
            (value, false) => Ok(RecordHeader { key: header.key.into(), value }),
            (_, true) => Err(ApiError::invalid("a header has no schema to encode it with")),
        });
        let ((key, encodes_key), (value, encodes_value)) =
            (bytes_of(new.key)?, bytes_of(new.value)?);
        for (part, encodes, id) in [
            (Part::Key, encodes_key, new.key_schema_id),
            (Part::Value, encodes_value, new.value_schema_id),
        ] {
            if encodes {
                unencoded.push((records.len(), part, id));
            } else if id.is_some() {
                return Err(ApiError::invalid(format!(
                    "{part}_schema_id needs a {part} with encode"
                )));
            }
        }
        records.push(Record {
            partition: new.partition,
            key,
            value,
            headers: headers.collect::<Result<_, ApiError>>()?,
            timestamp_ms: new.timestamp_ms,
            ..Record::to(topic)
        });
    }
    if unencoded.is_empty() {
        return Ok(records);
    } else if !schemas::has_topic(call) {
        return Err(ApiError::invalid(format!("{topic} has no schema: the registry is empty")));
    }
    let client = RegistryClient::new(registry::transport(call, REGISTRY_TIME));
    let work = move || encode(&client, &mut records, &unencoded).map(|()| records);
    Box::pin(registry::run(&call.api.decoders, work)).await
}

/// Encodes these parts of one topic's records.
fn encode(
    client: &RegistryClient,
    records: &mut [Record],
    parts: &[(usize, Part, Option<i32>)],
) -> Result<(), ApiError> {
    let (mut encoders, mut bytes) = (HashMap::new(), 0);
    for &(index, part, id) in parts {
        let record = &mut records[index];
        let subject = format!("{}-{part}", record.topic);
        let find = || match id {
            Some(id) => Encoder::with_id(client, part, &subject, id),
            None => Encoder::latest(client, part, &subject),
        };
        let encoder = encoders.entry((part, id)).or_insert_with(find).as_ref().map_err(
            |error| match error {
                RegistryError::Rejected(reason) => ApiError::invalid(reason),
                RegistryError::Unavailable(reason) => ApiError::new(503, reason),
            },
        )?;
        // The id is now in the data.
        record.headers.retain(|header| header.key != part.header());
        encoder
            .encode(record)
            .map_err(|reason| ApiError::invalid(format!("record {}: {reason}", index + 1)))?;
        bytes += record.batch_size_bytes();
        if bytes > MAX_ENCODED_BYTES {
            return Err(ApiError::new(
                413,
                format!("the encoded records exceed {MAX_ENCODED_BYTES} bytes"),
            ));
        }
    }
    Ok(())
}

/// Fails if a record is too large, or if its topic or partition does not exist.
pub(super) async fn check(call: &Call, records: &[Record]) -> Result<(), ApiError> {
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
    Ok(())
}

/// Produces records. Nothing is sent if one fails [`check`].
pub(super) async fn send(call: &Call, records: Vec<Record>) -> Outcome {
    check(call, &records).await?;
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
