//! Turns a dead letter back into the record that has failed.

use odeon_client::{ConsumedRecord, Record};

use super::RedriveArgs;

const STREAMS: &str = "__streams.errors.";
const CONNECT: &str = "__connect.errors.";
/// The prefixes of the headers that durable actors and Streams, typed consumers and pools, queues, and Connect add.
const PREFIXES: [&str; 4] = [STREAMS, "__consumer.errors.", "__dlq.errors.", CONNECT];

pub(super) fn header<'a>(letter: &'a ConsumedRecord, name: &str) -> Option<&'a str> {
    str::from_utf8(letter.header(name)?).ok()
}

/// The prefix of the headers that the letter's last writer added.
fn writer(letter: &ConsumedRecord) -> Option<&'static str> {
    let mut names = letter.headers.iter().rev().map(|header| &header.key);
    names.find_map(|name| PREFIXES.into_iter().find(|prefix| name.starts_with(prefix.as_bytes())))
}

/// A header that the letter's last writer added, such as `offset`.
pub(super) fn field<'a>(letter: &'a ConsumedRecord, name: &str) -> Option<&'a str> {
    header(letter, &format!("{}{name}", writer(letter)?))
}

/// Returns the record to send for a letter, or why there is none.
pub(super) fn restore(letter: &ConsumedRecord, args: &RedriveArgs) -> Result<Record, &'static str> {
    let prefix = writer(letter).ok_or(
        "not a dead letter, or from a sink without errors.deadletterqueue.context.headers.enable",
    )?;
    let own = |name: &str| field(letter, name);
    if letter.key.is_none() && letter.value.is_none() {
        return Err("without a key or a value");
    }
    if header(letter, "odeon-call").is_some() {
        return Err("the argument of a call");
    }
    if prefix == CONNECT && own("truncated.from.bytes").is_some() {
        return Err("truncated");
    }
    if prefix == CONNECT && own("offset").is_none() {
        return Err("the unconverted input of a source connector");
    }
    let actors = args.name.strip_suffix("-dead-letters").filter(|_| prefix == STREAMS);
    let commands = actors.map(|name| format!("{name}-commands"));
    // The dead letter of a timer or of a held command names no topic.
    let source = own("topic").or(commands.as_deref());
    let is_command = source.is_some() && source == commands.as_deref();
    if is_command && header(letter, "reply-to").is_some() && !args.answered {
        return Err("answered to a caller (see --answered)");
    }
    let mut record = Record::to(args.to.as_deref().or(source).ok_or("without a topic (see --to)")?);
    if let Some(partition) =
        own("partition").filter(|_| args.to.is_none()).and_then(|text| text.parse().ok())
    {
        record = record.partition(partition);
    }
    if prefix == STREAMS && !is_command {
        // The letter has the event time.
        record = record.timestamp_ms(letter.timestamp_ms);
    }
    // An actor would ignore a command whose failure it remembers under the request id.
    let is_id_used = header(letter, "odeon-retriable").is_none();
    let is_stale = |name: &[u8]| {
        PREFIXES.iter().any(|prefix| name.starts_with(prefix.as_bytes()))
            || is_command
                && (name == b"reply-to"
                    || name == b"odeon-retriable"
                    || name == b"request-id" && is_id_used)
    };
    record.headers =
        letter.headers.iter().filter(|header| !is_stale(&header.key)).cloned().collect();
    (record.key, record.value) = (letter.key.clone(), letter.value.clone());
    Ok(record)
}
