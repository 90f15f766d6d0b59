//! Sends selected dead letters again, with those guards of `odeon topic redrive` that the caller's rights allow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_client::{Client, ConsumedRecord, ProducerConfig, Record, TopicPartition};
use odeon_gateway::{Operation, Resource};
use odeon_kernel::clock::timeout;
use odeon_model::{ErrorCode, PartitionId};
use odeon_record_tools::letter::restore;
use odeon_record_tools::redrive::{self, Access, Event, Options, Restored};
use serde::Deserialize;
use serde_json::{Value, json};

use super::produce::{self, NewRecord};
use super::records::Reader;
use super::{ApiError, Call, Outcome};

const MAX_LETTERS: usize = 100;
const MAX_BYTES: usize = 16 << 20;
/// Includes reading the marks and a compacted target.
const TIMEOUT: Duration = Duration::from_secs(35);
/// A cluster that cannot run transactions reports only retriable errors.
const PRODUCER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    records: Vec<Entry>,
    topic: Option<String>,
    #[serde(default)]
    overwrite: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    partition: PartitionId,
    offset: i64,
    edited: Option<NewRecord>,
}

/// Returns the record to send for a letter and the request's topic, or why there is none.
pub(super) type Restore<'a> =
    &'a dyn Fn(&ConsumedRecord, Option<&str>) -> Result<Record, &'static str>;

/// Any producer can forge a letter's origin, so the request must name the target.
pub(super) async fn from_topic(call: &Call, queue: &str) -> Outcome {
    let restore: Restore<'_> =
        &|letter, to| restore(letter, Some(to.ok_or("name a topic")?), false);
    Box::pin(resend(call, queue, restore)).await
}

pub(super) async fn resend(call: &Call, queue: &str, restore: Restore<'_>) -> Outcome {
    let body: Body = call.body()?;
    if !(1..=MAX_LETTERS).contains(&body.records.len()) {
        return Err(ApiError::invalid(format!("records must have 1 to {MAX_LETTERS} entries")));
    }
    let (reader, mut letters, mut bytes) = (Reader::new(call, queue)?, Vec::new(), 0);
    for Entry { partition, offset, edited } in body.records {
        let stored = reader.one(partition, offset).await?;
        bytes += stored.size_bytes + size_of_val(&stored.headers[..]);
        if bytes > MAX_BYTES {
            return Err(ApiError::new(413, format!("the dead letters exceed {MAX_BYTES} bytes")));
        }
        let is_hidden = crate::secrets::is_hidden(&stored);
        let letter = ConsumedRecord {
            partition: TopicPartition::new(queue, partition),
            offset,
            timestamp_ms: stored.timestamp,
            key: stored.key,
            value: stored.value,
            headers: stored.headers,
        };
        let reject = |reason| ApiError::new(409, left_out(&letter, reason));
        if is_hidden {
            return Err(reject("it is a connector's configuration"));
        }
        let mut record = restore(&letter, body.topic.as_deref()).map_err(reject)?;
        let target = call.topic(&record.topic).await?;
        record.partition = record.partition.filter(|index| target.partition(*index).is_some());
        if let Some(edited) = edited {
            let edited = produce::build(call, &record.topic, vec![edited]).await?.remove(0);
            record = with_edit(&letter, &record, edited);
        }
        require_write(call, &record.topic)?;
        produce::check(call, std::slice::from_ref(&record)).await?;
        letters.push((letter, record));
    }
    let options = Options { execute: true, overwrite: body.overwrite, skip_rejected: true };
    Box::pin(send(call, queue, options, letters)).await
}

/// A denial within the transaction would abort it, and readers of uncommitted records would still get the letters.
fn require_write(call: &Call, topic: &str) -> Result<(), ApiError> {
    if call.api.access.allows(&call.caller, Operation::Write, Resource::topic(topic)) {
        return Ok(());
    }
    Err(ApiError::of_code(format!("write to topic '{topic}'"), ErrorCode::TopicAuthorizationFailed))
}

/// An edited letter loses the same headers as a restored one, and keeps the partition unless its key has changed.
fn with_edit(letter: &ConsumedRecord, restored: &Record, mut edited: Record) -> Record {
    let names = letter.headers.iter().map(|header| &header.key[..]);
    let mut stale: BTreeSet<_> = names.collect();
    for header in &restored.headers {
        stale.remove(&header.key[..]);
    }
    edited.headers.retain(|header| !stale.contains(&header.key[..]));
    edited.partition =
        edited.partition.or(restored.partition.filter(|_| edited.key == restored.key));
    edited.timestamp_ms = edited.timestamp_ms.or(restored.timestamp_ms);
    edited
}

fn left_out(letter: &ConsumedRecord, reason: &str) -> String {
    let reason = reason.replace("see --overwrite", "choose overwrite to replace it");
    let reason = reason.replace("see --", "see odeon topic redrive --");
    format!("the dead letter at {} of {} was left out: {reason}", letter.offset, letter.partition)
}

async fn access(call: &Call, client: &Client, queue: &str, letters: &[Restored]) -> Access {
    let (node, marks) = (&call.gateway().node, redrive::marks_topic(queue));
    let reads_marks = call.may(Operation::Read, Resource::topic(&marks));
    let mut producer = None;
    if reads_marks && call.may(Operation::Write, Resource::topic(&marks)) {
        // The console's requests cross the mesh, which limits their size and does not keep their order.
        let config = ProducerConfig {
            max_request_bytes: 1_000_000,
            max_in_flight: 1,
            ..ProducerConfig::default()
        };
        let open = Box::pin(redrive::open_producer(client, queue, config));
        producer = timeout(&*node.clock, PRODUCER_TIMEOUT, open).await.ok().and_then(Result::ok);
    }
    let targets = letters.iter().map(|(_, record)| record.topic.clone());
    let compacted = targets.filter(|name| node.topic_config(name).cleanup_policy.compact).collect();
    Access { producer, reads_marks, compacted: Some(compacted) }
}

async fn send(call: &Call, queue: &str, options: Options, letters: Vec<Restored>) -> Outcome {
    let position = |letter: &ConsumedRecord| (letter.partition.partition, letter.offset);
    let order: Vec<_> = letters.iter().map(|(letter, _)| position(letter)).collect();
    let (mut results, mut unmarked) = (BTreeMap::new(), BTreeMap::new());
    let report = |letter: &ConsumedRecord, event: Event<'_>| {
        let result = match event {
            Event::Sent(_, Some(at)) => json!({"partition": at.partition, "offset": at.offset}),
            Event::LeftOut(reason) => json!({"error": left_out(letter, reason)}),
            Event::Rejected(message) => json!({"error": message}),
            Event::Sent(record, None) => {
                unmarked.insert(position(letter), record.clone());
                return;
            }
            Event::Warning(_) => return,
        };
        results.insert(position(letter), result);
    };
    let client = call.client().await?;
    let access = Box::pin(access(call, client, queue, &letters)).await;
    let run = Box::pin(redrive::send_letters(client, queue, options, access, letters, report));
    let mut failure = match timeout(&*call.gateway().node.clock, TIMEOUT, run).await {
        Ok(Ok(())) => None,
        Ok(Err(redrive::Error::Client(error) | redrive::Error::ConfigsDenied(error))) => {
            let mut error = call.link.explain(error);
            if error.status == 403 {
                error.message = format!(
                    "{}. A compacted target may have newer values: allow Read on it, or choose overwrite",
                    error.message.trim_end_matches('.')
                );
            }
            Some(error)
        }
        Ok(Err(error)) => Some(ApiError::new(409, error.to_string())),
        Err(_) => Some(ApiError::new(
            503,
            format!("sending took over {TIMEOUT:?}; try again or use odeon topic redrive"),
        )),
    };
    if !unmarked.is_empty() {
        let sent = Box::pin(produce::send(call, unmarked.values().cloned().collect())).await;
        let written = match &sent {
            Ok(body) => body["records"].as_array().cloned().unwrap_or_default(),
            Err(error) => error.records.clone(),
        };
        for (letter, mut result) in unmarked.into_keys().zip(written) {
            result["marked"] = false.into();
            results.insert(letter, result);
        }
        failure = failure.or(sent.err());
    }
    let unknown = json!({"error": failure.as_ref().map(|error| &error.message)});
    let records: Vec<Value> =
        order.iter().map(|one| results.get(one).unwrap_or(&unknown).clone()).collect();
    let first = records.iter().find_map(|one| one["error"].as_str());
    match failure.or(first.map(|message| ApiError::new(409, message))) {
        None => Ok(json!({"records": records})),
        Some(error) => Err(ApiError { records, ..error }),
    }
}
