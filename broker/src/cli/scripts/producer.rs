//! `kafka-console-producer`. Kafka: `ConsoleProducer`. Unlike Kafka's, it fails if any record is not written.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use indicatif::ProgressBar;
use odeon_client::{Acks, Codec, Compression, ProducerConfig, Record};

use super::connection::{ConnectionArgs, client_config, connect};
use super::properties::Properties;
use crate::cli::Failure;
use crate::cli::input::Lines;
use crate::cli::output::Output;
use crate::cli::produce::{AcksArg, Run};
use crate::cli::signal::Interrupts;

pub(super) mod reader;

#[derive(Debug, Args)]
pub(in crate::cli) struct ProducerArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The topic to write to.
    #[arg(long)]
    topic: String,
    /// A property of the producer. Can be repeated.
    #[arg(long, visible_alias = "producer-property", value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// How to read a line: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator, null.marker or ignore.error. Can be repeated.
    #[arg(long, visible_alias = "property", value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// A file of reader properties.
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Wait for each record's acknowledgement before sending the next.
    #[arg(long)]
    sync: bool,
    /// Sets compression.type: none, gzip (without a value), snappy, lz4 or zstd.
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// Sets acks: 0, 1, -1 or all.
    #[arg(long, value_name = "ACKS", allow_negative_numbers = true)]
    request_required_acks: Option<String>,
    /// Sets batch.size.
    #[arg(long, alias = "max-partition-memory-bytes", value_name = "BYTES")]
    batch_size: Option<u32>,
    /// Sets linger.ms.
    #[arg(long, value_name = "MS")]
    timeout: Option<u32>,
    /// Sets request.timeout.ms.
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<u32>,
    /// Sets max.block.ms.
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<u32>,
}

pub(super) async fn run(args: &ProducerArgs) -> Result<(), Failure> {
    let reader = reader::LineReader::new(Properties::load(
        args.reader_config.as_deref(),
        &args.reader_property,
    )?)?;
    let mut properties = args.connection.properties(&args.command_property)?;
    let mut config = producer_config(args, &mut properties)?;
    let mut client = client_config(properties, "console-producer")?;
    (client.api_timeout, config.request_timeout) = (config.max_block, client.request_timeout);
    let mut interrupts = Interrupts::new()?;
    let client = tokio::select! {
        client = connect(client, 1) => client?,
        _ = interrupts.next() => return Err(Failure::interrupted()),
    };
    let mut lines = Lines::open(None, config.max_request_bytes, false)?;
    let producer = client.producer(config)?;
    let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
    let prompt = || {
        if !is_interactive {
            return Ok(());
        }
        let mut out = Output::new();
        out.write(b">").and_then(|()| out.flush())
    };
    prompt()?;
    let empty = Record::to(args.topic.as_str());
    let convert =
        |line: Vec<u8>| prompt().and_then(|()| reader.read(line.into(), empty.clone()).map(Some));
    // At a terminal, an error must show before the next line is typed.
    let mut run = Run::new(ProgressBar::hidden(), args.sync || is_interactive);
    let cut_short = run.send(&producer, &mut lines, &convert, &mut interrupts).await?;
    producer.close().await;
    // This replaces the hints that name flags of `odeon produce`.
    cut_short.map_or(Ok(()), |failure| Err(failure.hint("All earlier lines were written.")))
}

fn producer_config(
    args: &ProducerArgs,
    properties: &mut Properties,
) -> Result<ProducerConfig, Failure> {
    properties.set("compression.type", args.compression_codec.as_ref());
    properties.set("acks", args.request_required_acks.as_ref());
    properties.set("batch.size", args.batch_size);
    properties.set("linger.ms", args.timeout);
    properties.set("request.timeout.ms", args.request_timeout_ms);
    properties.set("max.block.ms", args.max_block_ms);
    let acks = properties.take_with("acks", |text| AcksArg::from_str(text, true).ok())?;
    let compression = properties.take_with("compression.type", Compression::from_name)?;
    let default = ProducerConfig::default();
    Ok(ProducerConfig {
        acks: acks.map_or(Acks::All, Acks::from),
        compression: compression.map(Codec::from).unwrap_or_default(),
        idempotence: properties.take_with("enable.idempotence", |text| text.parse().ok())?,
        linger: properties.millis("linger.ms", default.linger)?,
        batch_bytes: properties.take("batch.size", 16_usize << 10)?.max(1),
        buffer_bytes: properties.take("buffer.memory", default.buffer_bytes)?,
        max_request_bytes: properties.take("max.request.size", default.max_request_bytes)?,
        delivery_timeout: properties.millis("delivery.timeout.ms", default.delivery_timeout)?,
        max_block: properties.millis("max.block.ms", default.max_block)?,
        ..default
    })
}
