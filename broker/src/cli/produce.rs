//! `odeon produce`: sends each line as a record. It stops at the first line that it cannot read or encode.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use indicatif::ProgressBar;
use odeon_client::{
    Acks, Codec, Compression, Delivery, Producer, ProducerConfig, Record, RecordHeader,
};
use odeon_kernel::{Clock, SystemClock};
use serde_json::json;

use super::input::Lines;
use super::schema::records::{EncodeArgs, Encoder};
use super::signal::Interrupts;
use super::{ClusterArgs, Failure, diagnosis, format, output};

/// The most records in flight.
const MAX_PENDING: usize = 100_000;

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
    /// Separator between the key and the value of a line; `\t` means a tab. A line without the separator has no
    /// key.
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = parse_separator)]
    key_separator: Option<Separator>,
    /// Write to this partition [default: chosen by the key's hash; records without a key are spread over all
    /// partitions].
    #[arg(long, short = 'p', value_name = "NUMBER")]
    partition: Option<i32>,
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

/// The records in flight, in the order of their lines.
pub(super) struct Run {
    /// Each delivery has the number of its line.
    pending: VecDeque<(u64, Delivery)>,
    lines: u64,
    bytes: u64,
    written: u64,
    bar: ProgressBar,
    /// Whether each record must be acknowledged before the next is sent.
    is_sync: bool,
}

/// Turns a line into a record, or skips it.
type Convert<'a> = &'a dyn Fn(Vec<u8>) -> Result<Option<Record>, Failure>;

impl Run {
    pub(super) fn new(bar: ProgressBar, is_sync: bool) -> Self {
        Self { pending: VecDeque::new(), lines: 0, bytes: 0, written: 0, bar, is_sync }
    }

    /// Sends the lines and waits for their acknowledgements. Returns the reason if the input was not read to its end.
    pub(super) async fn send(
        &mut self,
        producer: &Producer,
        lines: &mut Lines,
        convert: Convert<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Failure>, Failure> {
        let cut_short = tokio::select! {
            result = pump(producer, convert, lines, self) => result?,
            _ = interrupts.next() => Some(Failure::interrupted()),
        };
        // What was read is sent, also after Ctrl-C or an invalid line. A second Ctrl-C abandons it.
        tokio::select! {
            () = producer.flush() => {}
            _ = interrupts.next() => return Err(Failure::interrupted()),
        }
        let settled = self.collect_acks(true).await;
        self.bar.finish_and_clear();
        settled.map(|()| cut_short)
    }

    /// Collects acknowledgements. Waits while too much is in flight, or with `all` until nothing is.
    async fn collect_acks(&mut self, all: bool) -> Result<(), Failure> {
        while let Some((line, first)) = self.pending.front_mut() {
            let line = *line;
            let outcome = match first.now() {
                Some(outcome) => outcome,
                None if all || self.pending.len() > MAX_PENDING => match self.pending.front_mut() {
                    Some((_, first)) => first.wait().await,
                    None => return Ok(()),
                },
                None => break,
            };
            outcome.map_err(|error| {
                Failure::new(format!("line {line}: {error}"))
                    .hint(format!("{} records before this line were written.", self.written))
            })?;
            self.written += 1;
            self.pending.pop_front();
        }
        self.bar.set_message(format!("{} records", self.written));
        Ok(())
    }
}

pub(super) async fn run(args: ProduceArgs) -> Result<(), Failure> {
    let template = Template::new(&args)?;
    let mut lines = Lines::open(args.file.as_deref(), args.max_record_bytes, args.raw)?;
    let mut interrupts = Interrupts::new()?;
    let clock = SystemClock::new();
    let set_up = async {
        let settings = args.cluster.settings()?;
        let encoder = Encoder::new(&args.encoding, &args.topic, &args.cluster, &settings).await?;
        let client = diagnosis::connect(args.cluster.config_of(settings)?).await?;
        Ok::<_, Failure>((client, encoder))
    };
    let (client, encoder) = tokio::select! {
        result = set_up => result?,
        _ = interrupts.next() => return Err(Failure::interrupted()),
    };
    let producer = client.producer(config(&args))?;
    let started = clock.monotonic();
    let mut run = Run::new(output::progress(lines.size_bytes()), false);
    let convert = |line| {
        let mut record = template.record(line);
        if encoder.skips(&record) {
            return Ok(None);
        }
        encoder.encode(&mut record).map(|()| Some(record))
    };
    let cut_short = run.send(&producer, &mut lines, &convert, &mut interrupts).await?;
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
        output::note(&output::summary(run.written, run.bytes, took));
    }
    producer.close().await;
    cut_short.map_or(Ok(()), Err)
}

/// Sends the input's lines. Returns the input's error, if one ended the reading.
async fn pump(
    producer: &Producer,
    convert: Convert<'_>,
    lines: &mut Lines,
    run: &mut Run,
) -> Result<Option<Failure>, Failure> {
    loop {
        let burst = match lines.next().await {
            Ok(burst) => burst,
            Err(error) => return Ok(Some(error)),
        };
        for line in burst.lines {
            let bytes = line.len() as u64;
            run.lines += 1;
            run.bar.inc(bytes + 1);
            let number = run.lines;
            let record = match convert(line) {
                Ok(Some(record)) => record,
                Ok(None) => continue,
                Err(failure) => return Ok(Some(failure.prefix(&format!("line {number}")))),
            };
            match producer.enqueue(record).await {
                Ok(delivery) => run.pending.push_back((number, delivery)),
                Err(error) => return Ok(Some(Failure::new(format!("line {number}: {error}")))),
            }
            run.bytes += bytes;
            if run.is_sync {
                run.collect_acks(true).await?;
            }
        }
        run.collect_acks(false).await?;
        if burst.is_last {
            return Ok(None);
        }
    }
}

fn config(args: &ProduceArgs) -> ProducerConfig {
    let timeout = args.cluster.timeout();
    // A record's key, headers and framing come on top of its line.
    let largest = args.max_record_bytes.saturating_add(64 * 1024);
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
