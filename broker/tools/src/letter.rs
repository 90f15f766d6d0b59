//! Reads the headers of a dead letter, and turns it back into the record that has failed.

use odeon_client::{ConsumedRecord, Record, RecordHeader};

/// Why [`restore`] needs a target for a record without a [`Context`].
pub const NO_CONTEXT: &str =
    "not a dead letter, or from a sink without errors.deadletterqueue.context.headers.enable";
/// Why [`restore`] leaves out a letter that never was a record of a topic.
pub const SOURCE_INPUT: &str = "the unconverted input of a source connector";

/// The names of the headers that one kind of writer adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Writer {
    prefix: &'static str,
    /// The prefix of `topic`, `partition`, `offset` and `timestamp`.
    origin: &'static str,
    error: &'static str,
    stage: &'static str,
    /// Whether it may write numbers as big-endian bytes.
    is_spring: bool,
}

impl Writer {
    const fn kafka(prefix: &'static str, error: &'static str, stage: &'static str) -> Self {
        Self { prefix, origin: prefix, error, stage, is_spring: false }
    }

    const fn spring(prefix: &'static str, origin: &'static str) -> Self {
        Self { prefix, origin, error: "message", stage: "fqcn", is_spring: true }
    }

    fn wrote(&self, name: &[u8]) -> bool {
        name.starts_with(self.prefix.as_bytes()) || name.starts_with(self.origin.as_bytes())
    }
}

const STREAMS: Writer = Writer::kafka("__streams.errors.", "message", "exception");
const CONNECT: Writer = Writer::kafka("__connect.errors.", "exception.message", "stage");
/// Spring's retry topics can append themselves to the real origin. Any other writer's earlier origin is inherited,
/// and may be that of another record.
const RETRY_ORIGIN: &str = "kafka_original-";
const WRITERS: [Writer; 9] = [
    STREAMS,
    CONNECT,
    // Typed consumers and pools, and queues.
    Writer::kafka("__consumer.errors.", "message", "stage"),
    Writer::kafka("__dlq.errors.", "message", "stage"),
    // Spring's DeadLetterPublishingRecoverer, its retry topics, and Spring Cloud Stream.
    Writer::spring("kafka_dlt-exception-", "kafka_dlt-original-"),
    Writer::spring("kafka_dlt-key-exception-", "kafka_dlt-original-"),
    Writer::spring("kafka_exception-", RETRY_ORIGIN),
    Writer::spring("kafka_key-exception-", RETRY_ORIGIN),
    Writer::spring("x-exception-", "x-original-"),
];
/// The headers in which Spring counts attempts and notes a failed deserialization.
const SPRING_STATE: [&str; 3] = ["retry_topic-", "springDeserializerException", "kafka_dlt-"];

/// What the last writer of a dead letter has noted about the failure.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    headers: &'a [RecordHeader],
    writer: Writer,
}

impl<'a> Context<'a> {
    /// Returns `None` if no known writer has added a header.
    pub fn of(headers: &'a [RecordHeader]) -> Option<Self> {
        // Some of Spring's names are shared or common, so they count only beside the original topic.
        let all = WRITERS.into_iter().map(|writer| Self { headers, writer });
        let all = all.filter(|one| !one.writer.is_spring || one.topic().is_some());
        let ranked = all.filter_map(|one| {
            let last = headers.iter().rposition(|header| one.writer.wrote(&header.key))?;
            Some(((last, one.error().or(one.stage()).is_some()), one))
        });
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, context)| context)
    }

    fn find(self, prefix: &str, name: &str, takes_first: bool) -> Option<&'a [u8]> {
        let is_named = |key: &[u8]| key.strip_prefix(prefix.as_bytes()) == Some(name.as_bytes());
        let mut named = self.headers.iter().filter(|header| is_named(&header.key));
        let header = if takes_first { named.next() } else { named.next_back() };
        header?.value.as_deref()
    }

    /// A header of the writer, by its name without the prefix.
    pub fn field(self, name: &str) -> Option<&'a str> {
        str::from_utf8(self.find(self.writer.prefix, name, false)?).ok()
    }

    fn origin(self, name: &str) -> Option<&'a [u8]> {
        self.find(self.writer.origin, name, self.writer.origin == RETRY_ORIGIN)
    }

    fn number(self, name: &str) -> Option<i64> {
        let bytes = self.origin(name)?;
        // Other applications write text under the same names.
        let text = str::from_utf8(bytes).ok().and_then(|text| text.parse::<i64>().ok());
        match (self.writer.is_spring && text.is_none(), bytes.len()) {
            (true, 4) => Some(i32::from_be_bytes(bytes.try_into().ok()?).into()),
            (true, 8) => Some(i64::from_be_bytes(bytes.try_into().ok()?)),
            _ => text,
        }
    }

    /// The error's message.
    pub fn error(self) -> Option<&'a str> {
        self.field(self.writer.error)
    }

    /// The step that has failed, or the class of the exception.
    pub fn stage(self) -> Option<&'a str> {
        self.field(self.writer.stage)
    }

    /// The failed record's topic.
    pub fn topic(self) -> Option<&'a str> {
        str::from_utf8(self.origin("topic")?).ok()
    }

    /// The failed record's partition.
    pub fn partition(self) -> Option<i32> {
        self.number("partition")?.try_into().ok()
    }

    /// The failed record's offset.
    pub fn offset(self) -> Option<i64> {
        self.number("offset")
    }

    pub(crate) fn timestamp_ms(self) -> Option<i64> {
        self.number("timestamp")
    }

    /// Whether a header describes this failure or an earlier one.
    pub fn describes_failure(self, name: &[u8]) -> bool {
        const ORIGIN: [&str; 6] =
            ["topic", "partition", "offset", "timestamp", "timestamp-type", "consumer-group"];
        let starts = |prefix: &&str| name.starts_with(prefix.as_bytes());
        let origin = name.strip_prefix(self.writer.origin.as_bytes());
        let mut related =
            WRITERS.iter().filter(|one| !one.is_spring || one.origin == self.writer.origin);
        related.any(|writer| starts(&writer.prefix))
            || ORIGIN.iter().any(|one| origin == Some(one.as_bytes()))
            || self.writer.is_spring && SPRING_STATE.iter().any(starts)
    }
}

pub(crate) fn header<'a>(letter: &'a ConsumedRecord, name: &str) -> Option<&'a str> {
    str::from_utf8(letter.header(name)?).ok()
}

/// Returns the record to send for a letter: to the topic `to`, or else to its own. In its own topic it keeps its
/// partition. `answered` allows a durable actor's command whose caller was told that it had no effect.
///
/// # Errors
/// The reason why the letter must be left out.
pub fn restore(
    letter: &ConsumedRecord,
    to: Option<&str>,
    answered: bool,
) -> Result<Record, &'static str> {
    let queue = &*letter.partition.topic;
    let copy = |topic: &str| Record {
        key: letter.key.clone(),
        value: letter.value.clone(),
        headers: letter.headers.clone(),
        ..Record::to(topic)
    };
    if letter.key.is_none() && letter.value.is_none() {
        return Err("without a key or a value");
    }
    if header(letter, "odeon-call").is_some() {
        return Err("the argument of a call");
    }
    let Some(context) = Context::of(&letter.headers) else {
        return to.filter(|to| *to != queue).map(copy).ok_or(NO_CONTEXT);
    };
    let writer = context.writer;
    if writer == CONNECT && context.field("truncated.from.bytes").is_some() {
        return Err("truncated");
    }
    if writer == CONNECT && context.field("offset").is_none() {
        return Err(SOURCE_INPUT);
    }
    let actors = queue.strip_suffix("-dead-letters").filter(|_| writer == STREAMS);
    let commands = actors.map(|name| format!("{name}-commands"));
    // The dead letter of a timer or of a held command names no topic.
    let source = context.topic().or(commands.as_deref());
    let is_command = source.is_some() && source == commands.as_deref();
    if is_command && header(letter, "reply-to").is_some() && !answered {
        return Err("answered to a caller (see --answered)");
    }
    let mut record = copy(to.or(source).ok_or("without a topic (see --to)")?);
    record.partition = context.partition().filter(|_| source == Some(&*record.topic));
    if writer == STREAMS && !is_command {
        // The letter has the event time.
        record = record.timestamp_ms(letter.timestamp_ms);
    }
    // An actor would ignore a command whose failure it remembers under the request id.
    let is_id_used = header(letter, "odeon-retriable").is_none();
    let is_stale = |name: &[u8]| {
        context.describes_failure(name)
            || is_command
                && (name == b"reply-to"
                    || name == b"odeon-retriable"
                    || name == b"request-id" && is_id_used)
    };
    record.headers.retain(|header| !is_stale(&header.key));
    Ok(record)
}
