//! `odeon produce`: sends each line as a record. It stops at the first line that it cannot read or encode.

use std::cell::Cell;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use odeon_client::partitioner::Partitioner;
use odeon_client::{
    Acks, Client, Codec, Compression, ErrorCode, ProducerConfig, Record, RecordHeader, Topic,
};
use odeon_kernel::{Clock, SystemClock};
use odeon_record_tools::array::Splitter;
use serde_json::json;

use super::actor::KeyType;
use super::input::{Framing, Lines};
use super::schema::records::{EncodeArgs, Encoders};
use super::signal::Interrupts;
use super::{ClusterArgs, Failure, diagnosis, format, output, suggestion};

mod import;
mod ranges;
mod run;

use import::Import;
use ranges::Ranges;
pub(super) use run::Run;

/// The room for a record's key, headers and framing, on top of its line.
const OVERHEAD_BYTES: usize = 64 * 1024;

/// The hash that places a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum KeyHash {
    #[value(aliases = ["murmur2_random", "java"])]
    Murmur2,
    #[value(aliases = ["consistent_random", "librdkafka"])]
    Crc32,
}

/// The acknowledgements that the producer waits for.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum AcksArg {
    /// Do not wait for an acknowledgement; records may be lost.
    #[value(name = "0")]
    Zero,
    /// Wait for the leader.
    #[value(name = "1")]
    One,
    /// Wait for all in-sync replicas.
    #[value(name = "all", alias = "-1")]
    All,
}

impl From<AcksArg> for Acks {
    fn from(acks: AcksArg) -> Self {
        match acks {
            AcksArg::Zero => Self::None,
            AcksArg::One => Self::Leader,
            AcksArg::All => Self::All,
        }
    }
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("keys").multiple(true)))]
pub(super) struct ProduceArgs {
    /// Topic to write to. A missing topic is created if the cluster has auto.create.topics.enable=true.
    topic: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Read this file instead of standard input.
    #[arg(long, short = 'f', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Send the exact bytes between line feeds. By default the input is text: CRLF and CR also end a line, a byte
    /// order mark is dropped, and UTF-16 is converted to UTF-8.
    #[arg(long)]
    raw: bool,
    /// Read the records that `odeon consume --json` or the console has exported, with their keys, headers, times and
    /// partitions. The topic must exist.
    #[arg(long, group = "keys", conflicts_with_all = ["key_separator", "null_value", "whole_file"])]
    import: bool,
    /// Give imported records the current time.
    #[arg(long, requires = "import")]
    new_timestamps: bool,
    /// Send the whole input as one record, byte for byte.
    #[arg(long, conflicts_with_all = ["key_separator", "json_array"])]
    whole_file: bool,
    /// Read one JSON array, and treat each element as a line.
    #[arg(long, conflicts_with = "key_separator")]
    json_array: bool,
    /// Send only these lines or array elements, such as `2,5-7,10-`. A run that stops early prints those that are left.
    #[arg(long, value_name = "RANGES", conflicts_with = "whole_file")]
    lines: Option<Ranges>,
    /// The key of every record.
    #[arg(
        long,
        short = 'k',
        allow_negative_numbers = true,
        group = "keys",
        conflicts_with = "key_separator"
    )]
    key: Option<String>,
    /// The type of --key.
    #[arg(long, value_enum, default_value = "text", value_name = "TYPE", requires = "key")]
    key_type: KeyType,
    /// Separator between the key and the value of a line; `\t` means a tab. A line without the separator has no
    /// key.
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = parse_separator, group = "keys")]
    key_separator: Option<Separator>,
    /// Write to this partition [default: chosen by the key's hash; records without a key are spread over all
    /// partitions].
    #[arg(long, short = 'p', value_name = "NUMBER")]
    partition: Option<i32>,
    /// The hash that places a key: `murmur2` as in Java, or `crc32` as in librdkafka and kcat [default: murmur2;
    /// imported records keep their partitions].
    #[arg(long, value_enum, value_name = "HASH", conflicts_with = "partition")]
    partitioner: Option<KeyHash>,
    /// Add a header to every record. Can be repeated.
    #[arg(long = "header", short = 'H', value_name = "KEY=VALUE")]
    headers: Vec<String>,
    /// Send this value as null (a tombstone), which deletes the key from a compacted topic.
    #[arg(long, value_name = "TEXT")]
    null_value: Option<String>,
    /// Acknowledgements to wait for: `0` (none), `1` (the leader) or `all` (all in-sync replicas).
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// Compression codec (compression.type): none, gzip, snappy, lz4 or zstd.
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none", value_parser = parse_codec)]
    compression: Compression,
    /// How long a batch waits for more records, in milliseconds (linger.ms).
    #[arg(long, value_name = "MS", default_value_t = 5)]
    linger_ms: u64,
    /// Maximum size of a batch, in bytes (batch.size).
    #[arg(long, value_name = "BYTES", default_value_t = 64 * 1024)]
    batch_bytes: usize,
    /// Maximum size of a record, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 1024 * 1024)]
    max_record_bytes: usize,
    /// Print a summary as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    encoding: EncodeArgs,
}

/// At least one byte.
#[derive(Debug, Clone)]
struct Separator(Vec<u8>);

fn parse_separator(text: &str) -> Result<Separator, String> {
    let bytes = format::unescape(text)?;
    if bytes.is_empty() {
        return Err("the separator is empty".to_owned());
    }
    Ok(Separator(bytes))
}

pub(super) fn parse_codec(text: &str) -> Result<Compression, String> {
    let unknown = || "expected none, gzip, snappy, lz4 or zstd".to_owned();
    Compression::from_name(text).ok_or_else(unknown)
}

/// The settings that turn a line into a record.
struct Template {
    record: Record,
    separator: Option<Vec<u8>>,
    null_value: Option<Vec<u8>>,
}

impl Template {
    fn new(args: &ProduceArgs) -> Result<Self, Failure> {
        let mut record = Record::to(args.topic.as_str());
        record.partition = args.partition;
        record.key =
            args.key.as_ref().map(|key| args.key_type.encode(key)).transpose()?.map(Into::into);
        for header in &args.headers {
            let (key, value) = header.split_once('=').ok_or_else(|| {
                Failure::usage(format!("invalid header '{header}': expected KEY=VALUE"))
            })?;
            let (key, value) = (key.to_owned(), value.to_owned());
            record.headers.push(RecordHeader::new(key, value));
        }
        Ok(Self {
            record,
            separator: args.key_separator.clone().map(|separator| separator.0),
            null_value: args.null_value.clone().map(String::into_bytes),
        })
    }

    fn record(&self, mut line: Vec<u8>) -> Record {
        let mut record = self.record.clone();
        if let Some(separator) = &self.separator
            && let Some(at) = find(&line, separator)
        {
            let value = line.split_off(at + separator.len());
            line.truncate(at);
            record = record.key(line);
            line = value;
        }
        if self.null_value.as_ref() == Some(&line) {
            return record;
        }
        record.value(line)
    }
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

pub(super) async fn run(args: ProduceArgs) -> Result<(), Failure> {
    let template = Template::new(&args)?;
    let mut lines = open(&args)?;
    let mut interrupts = Interrupts::new()?;
    let clock = SystemClock::new();
    let set_up = async {
        let settings = args.cluster.settings()?;
        let encoders = Encoders::new(&args.encoding, &args.topic, &args.cluster, &settings).await?;
        let client = diagnosis::connect(args.cluster.config_of(settings)?).await?;
        let (import, created) = match args.import {
            true => (Some(Import::new(&args, &client).await?), None),
            false => (None, creation_note(&client, &args.topic).await),
        };
        Ok::<_, Failure>((client, encoders, import, created))
    };
    let (client, encoders, import, created) = tokio::select! {
        result = Box::pin(set_up) => result?,
        _ = interrupts.next() => return Err(Failure::interrupted()),
    };
    let producer = client.producer(config(&args))?;
    let started = clock.monotonic();
    let mut run = Run::new(output::progress(lines.size_bytes()), false);
    run.first_note = created;
    run.selected = args.lines.clone().unwrap_or_else(Ranges::all);
    let is_first = Cell::new(true);
    let convert = |line: Vec<u8>| {
        if is_first.take()
            && let Some(doubt) = doubt(&args, &line)
        {
            output::note(&format!("warning: {doubt}"));
        }
        let is_blank =
            |record: &Record| record.key == template.record.key && encoders.skips(record);
        let record = match &import {
            Some(import) => import.record(&line, &template, &encoders)?,
            None => Some(template.record(line)).filter(|record| !is_blank(record)),
        };
        record.map(|mut record| encoders.encode(&mut record).map(|()| record)).transpose()
    };
    let result = run.send(&producer, &mut lines, &convert, &mut interrupts).await;
    let cut_short = match result {
        // After a second Ctrl-C, it is not known what was written.
        Err(failure) if !failure.is_operational() => return Err(failure),
        result => result.unwrap_or_else(Some),
    };
    let took = clock.monotonic().saturating_sub(started);
    if args.json {
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        output::json(&json!({
            "topic": args.topic,
            "records": run.written,
            "bytes": run.bytes,
            "took_ms": took_ms,
        }))?;
    } else {
        let summary = output::summary(run.written, run.bytes, took);
        output::note(&format!("{summary}, sent to {}", args.topic));
    }
    producer.close().await;
    // Typed lines cannot be read again.
    let is_typed = args.file.is_none() && std::io::stdin().is_terminal();
    cut_short.map_or(Ok(()), |failure| {
        Err(if is_typed { failure } else { run.with_continuation(failure) })
    })
}

fn open(args: &ProduceArgs) -> Result<Lines, Failure> {
    let longest = match args.import {
        // JSON may take six bytes for one. The producer limits the record itself.
        true => args.max_record_bytes.saturating_add(OVERHEAD_BYTES).saturating_mul(6),
        false => args.max_record_bytes,
    };
    let is_raw = args.raw || args.whole_file && args.encoding.encode.is_none();
    Ok(Lines::open(args.file.as_deref(), longest, is_raw)?.framed(
        match (args.whole_file, args.json_array) {
            (true, _) => Framing::Whole,
            (_, true) => Framing::Array(Splitter::new(longest)),
            _ => Framing::Lines,
        },
    ))
}

/// Returns a warning if the first line suggests that an option is missing.
fn doubt(args: &ProduceArgs, line: &[u8]) -> Option<&'static str> {
    match line.trim_ascii() {
        _ if args.import || args.whole_file || args.raw => None,
        b"[" | b"[{" => {
            Some("each line becomes a record; --json-array sends each element of an array")
        }
        b"{" => Some("each line becomes a record; --whole-file sends the input as one"),
        _ => import::is_export(line).then_some(
            "each line of this export becomes a value; --import restores the exported records",
        ),
    }
}

/// Returns what to say once a topic that is missing now has been created. The producer reports any error itself.
async fn creation_note(client: &Client, name: &str) -> Option<String> {
    let (_, found) = client.admin().describe_topics(&[name]).await.ok()?.pop()?;
    found.err().filter(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))?;
    let known = client.admin().cluster().await.map(|all| all.topics()).unwrap_or_default();
    let similar = suggestion::closest(name, known.iter().map(|topic| &*topic.name));
    let question = similar.map(|similar| format!("; did you mean '{similar}'?"));
    Some(format!("created topic '{name}'{}", question.unwrap_or_default()))
}

/// librdkafka's `consistent_random`, which hashes only keys that are not empty.
pub(super) fn crc32_partition(record: &Record, topic: &Topic) -> Option<i32> {
    let hash = crc32fast::hash(record.key.as_ref().filter(|key| !key.is_empty())?);
    (hash as usize).checked_rem(topic.partitions.len())?.try_into().ok()
}

fn config(args: &ProduceArgs) -> ProducerConfig {
    let timeout = args.cluster.timeout();
    let largest = args.max_record_bytes.saturating_add(OVERHEAD_BYTES);
    ProducerConfig {
        acks: args.acks.into(),
        compression: Codec::from(args.compression),
        linger: Duration::from_millis(args.linger_ms),
        batch_bytes: args.batch_bytes.max(1),
        max_request_bytes: largest.max(args.batch_bytes),
        buffer_bytes: (64 * 1024 * 1024).max(largest),
        request_timeout: timeout,
        delivery_timeout: timeout,
        max_block: timeout,
        partitioner: (args.partitioner == Some(KeyHash::Crc32))
            .then(|| Partitioner::new(crc32_partition)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(separator: Option<&str>, null_value: Option<&str>) -> Template {
        Template {
            record: Record::to("t"),
            separator: separator.map(|text| text.as_bytes().to_vec()),
            null_value: null_value.map(|text| text.as_bytes().to_vec()),
        }
    }

    fn parts(template: &Template, line: &str) -> (Option<String>, Option<String>) {
        let record = template.record(line.as_bytes().to_vec());
        let text = |bytes: Option<bytes::Bytes>| {
            bytes.map(|bytes| String::from_utf8(bytes.to_vec()).unwrap())
        };
        (text(record.key), text(record.value))
    }

    #[test]
    fn a_line_is_a_value_and_with_a_separator_a_key_as_well() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(parts(&template(None, None), "a:b"), (None, some("a:b")));
        let template = template(Some("::"), Some("NULL"));
        assert_eq!(parts(&template, "a::b::c"), (some("a"), some("b::c")));
        assert_eq!(parts(&template, "a"), (None, some("a")));
        assert_eq!(parts(&template, "::b"), (some(""), some("b")));
        assert_eq!(parts(&template, "a::NULL"), (some("a"), None));
    }
}
