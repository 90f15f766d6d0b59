//! Reading the headers of dead letters, and listing and resending those of a connector.

use odeon_client::{Record, RecordHeader, RecordView};
use odeon_model::PartitionId;
use serde::Deserialize;
use serde_json::{Value, json};

use super::records::{self, Reader};
use super::{ApiError, Call, Outcome, connectors, produce};

/// The start of the names of the headers that a Connect worker adds.
const CONTEXT_PREFIX: &[u8] = b"__connect.errors.";
/// The same for Connect, queues, Streams and typed consumers, with their headers for the error and the stage.
const KINDS: [(&[u8], [&str; 2]); 4] = [
    (CONTEXT_PREFIX, ["exception.message", "stage"]),
    (b"__dlq.errors.", ["message", "stage"]),
    (b"__streams.errors.", ["message", "exception"]),
    (b"__consumer.errors.", ["message", "stage"]),
];
const MAX_RESENT: usize = 100;
/// The most bytes that one request sends again.
const MAX_RESENT_BYTES: usize = 16 << 20;

/// A context header. A writer's come after any of the same name that the record had.
fn header<'a>(headers: &'a [RecordHeader], prefix: &[u8], name: &str) -> Option<&'a str> {
    let is_named = |key: &[u8]| key.strip_prefix(prefix) == Some(name.as_bytes());
    let header = headers.iter().rfind(|header| is_named(&header.key))?;
    str::from_utf8(header.value.as_ref()?).ok()
}

fn context<'a>(record: &'a RecordView, name: &str) -> Option<&'a str> {
    header(&record.headers, CONTEXT_PREFIX, name)
}

fn add_context(
    headers: &[RecordHeader],
    (prefix, [error, stage]): (&[u8], [&str; 2]),
    json: &mut Value,
) {
    let text = |name| header(headers, prefix, name);
    let number = |name| text(name)?.parse::<i64>().ok();
    let origin = |topic| json!({"topic": topic, "partition": number("partition"), "offset": number("offset")});
    json["error"] = text(error).into();
    json["stage"] = text(stage).into();
    json["origin"] = text("topic").map(origin).into();
}

/// Adds `error`, `stage` and `origin` to a dead letter of any kind. If it failed repeatedly, the last writer counts.
pub(super) fn describe(headers: &[RecordHeader], json: &mut Value) {
    let kind = |header: &RecordHeader| {
        KINDS.into_iter().find(|(prefix, _)| header.key.starts_with(prefix))
    };
    if let Some(kind) = headers.iter().rev().find_map(kind) {
        add_context(headers, kind, json);
    }
}

/// Connectors can share a queue.
fn is_of(record: &RecordView, connector: &str) -> bool {
    context(record, "connector.name").is_none_or(|name| name == connector)
}

pub(super) async fn list(call: &Call, name: &str) -> Outcome {
    let details = connectors::details(call, name).await?;
    let topic = connectors::dead_letter_topic(&details);
    let extend = |record: &RecordView, json: &mut Value| {
        add_context(&record.headers, KINDS[0], json);
        is_of(record, name)
    };
    let page = match topic {
        Some(topic) => Some(records::read(call, topic, true, &extend).await),
        None => None,
    };
    // The queue is created when a task starts.
    let page = page
        .filter(|page| !page.as_ref().is_err_and(|one| one.status == 404 && one.code.is_some()));
    let mut page = page.transpose()?.unwrap_or_else(|| {
        json!({
            "records": [], "next": null, "follow": null, "more": false, "scanned": 0, "undecoded": null, "warnings": [],
        })
    });
    page["topic"] = topic.into();
    Ok(page)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Resend {
    records: Vec<Position>,
    topic: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Position {
    partition: PartitionId,
    offset: i64,
}

pub(super) async fn resend(call: &Call, name: &str) -> Outcome {
    let body: Resend = call.body()?;
    if !(1..=MAX_RESENT).contains(&body.records.len()) {
        return Err(ApiError::invalid(format!("records must have 1 to {MAX_RESENT} entries")));
    }
    let details = connectors::details(call, name).await?;
    let queue = connectors::dead_letter_topic(&details);
    let queue =
        queue.ok_or_else(|| ApiError::new(404, "the connector has no dead letter queue"))?;
    let (reader, mut resent, mut bytes) = (Reader::new(call, queue)?, Vec::new(), 0);
    for Position { partition, offset } in body.records {
        let mut letter = reader.one(partition, offset).await?;
        let reject = |reason: &str| {
            ApiError::new(
                409,
                format!("the dead letter at {offset} of {queue}-{partition} {reason}"),
            )
        };
        if !is_of(&letter, name) {
            return Err(reject("belongs to another connector"));
        } else if context(&letter, "truncated.from.bytes").is_some() {
            return Err(reject("was truncated"));
        } else if crate::secrets::is_hidden(&letter) {
            return Err(reject("is a connector's configuration"));
        }
        let origin = origin(&details, context(&letter, "topic"));
        let topic = body.topic.as_deref().or(origin);
        let topic =
            topic.ok_or_else(|| reject("is not from one of a sink's topics; name a topic"))?;
        let record = Record::to(topic);
        bytes += letter.size_bytes + size_of_val(&letter.headers[..]);
        if bytes > MAX_RESENT_BYTES {
            return Err(ApiError::new(
                413,
                format!("the dead letters exceed {MAX_RESENT_BYTES} bytes"),
            ));
        }
        letter.headers.retain(|header| !header.key.starts_with(CONTEXT_PREFIX));
        resent.push(Record {
            key: letter.key,
            value: letter.value,
            headers: letter.headers,
            ..record
        });
    }
    Box::pin(produce::send(call, resent)).await
}

/// The sink's topic that a dead letter came from. Any producer can forge the header, so it only selects among them.
fn origin<'a>(details: &'a Value, header: Option<&str>) -> Option<&'a str> {
    let configured = details["config"]["topics"].as_str().unwrap_or_default();
    let mut topics: Vec<&str> = configured.split(',').map(str::trim).collect();
    topics.retain(|topic| !topic.is_empty());
    if topics.is_empty() {
        let used = details["topics"].as_array().into_iter().flatten();
        topics.extend(used.filter_map(Value::as_str));
    }
    match (header, &topics[..]) {
        _ if details["type"] != "sink" => None,
        (Some(header), _) => topics.into_iter().find(|topic| *topic == header),
        (None, [only]) => Some(only),
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_dead_letter_has_the_error_and_origin_of_its_last_failure() {
        let mut headers = Vec::new();
        for (kind, error) in [
            ("connect", "exception.message"),
            ("dlq", "message"),
            ("streams", "message"),
            ("consumer", "message"),
        ] {
            for (name, value) in
                [(error, kind), ("topic", kind), ("partition", "1"), ("offset", "7")]
            {
                headers.push(RecordHeader::new(format!("__{kind}.errors.{name}"), value));
            }
            let mut json = json!({});
            describe(&headers, &mut json);
            let origin = json!({"topic": kind, "partition": 1, "offset": 7});
            assert_eq!(json, json!({"error": kind, "stage": null, "origin": origin}));
        }
    }

    #[test]
    fn a_header_cannot_direct_a_dead_letter_to_a_topic_that_the_sink_does_not_read() {
        let sink = |topics| json!({"type": "sink", "config": {"topics": topics}});
        assert_eq!(origin(&sink("a, b"), Some("b")), Some("b"));
        assert_eq!(origin(&sink("a, b"), Some("payments")), None);
        assert_eq!(origin(&sink("a, b"), None), None);
        assert_eq!(origin(&sink("a"), None), Some("a"));
        assert_eq!(origin(&json!({"type": "source", "topics": ["a"]}), Some("a")), None);
    }
}
