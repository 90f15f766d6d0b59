//! Reading the headers of dead letters, and listing and resending those of a connector.

use odeon_client::{ConsumedRecord, RecordHeader, RecordView};
use odeon_record_tools::letter::{Context, restore};
use serde_json::{Value, json};

use super::{ApiError, Call, Outcome, connectors, records};

fn add_context(context: Option<Context<'_>>, json: &mut Value) {
    let origin = |one: Context<'_>| {
        let topic = one.topic()?;
        Some(json!({"topic": topic, "partition": one.partition(), "offset": one.offset()}))
    };
    json["error"] = context.and_then(Context::error).into();
    json["stage"] = context.and_then(Context::stage).into();
    json["origin"] = context.and_then(origin).into();
}

/// Adds `error`, `stage` and `origin` to a dead letter of any kind.
pub(super) fn describe(headers: &[RecordHeader], json: &mut Value) {
    if let context @ Some(_) = Context::of(headers) {
        add_context(context, json);
    }
}

/// Connectors can share a queue.
fn is_of(context: Option<Context<'_>>, connector: &str) -> bool {
    context.and_then(|one| one.field("connector.name")).is_none_or(|name| name == connector)
}

pub(super) async fn list(call: &Call, name: &str) -> Outcome {
    let details = connectors::details(call, name).await?;
    let topic = connectors::dead_letter_topic(&details);
    let extend = |record: &RecordView, json: &mut Value| {
        let context = Context::of(&record.headers);
        add_context(context, json);
        is_of(context, name)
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
            "records": [], "next": null, "follow": null, "more": false, "scanned": 0, "remaining": 0,
            "undecoded": null, "warnings": [],
        })
    });
    page["topic"] = topic.into();
    Ok(page)
}

pub(super) async fn resend(call: &Call, name: &str) -> Outcome {
    let details = connectors::details(call, name).await?;
    let queue = connectors::dead_letter_topic(&details);
    let queue =
        queue.ok_or_else(|| ApiError::new(404, "the connector has no dead letter queue"))?;
    let restore = |letter: &ConsumedRecord, to: Option<&str>| {
        let context = Context::of(&letter.headers);
        if !is_of(context, name) {
            return Err("it belongs to another connector");
        }
        let to = to.or(origin(&details, context.and_then(Context::topic)));
        let to = to.ok_or("it is not from one of a sink's topics; name a topic")?;
        let mut letter = letter.clone();
        // The command leaves out a source's unconverted input. Here the user has chosen it, and its topic.
        if details["type"] == "source"
            && context.is_some_and(|one| one.field("truncated.from.bytes").is_none())
        {
            letter.headers.retain(|header| !header.key.starts_with(b"__connect.errors."));
        }
        restore(&letter, Some(to), false)
    };
    Box::pin(super::resend::resend(call, queue, &restore)).await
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
