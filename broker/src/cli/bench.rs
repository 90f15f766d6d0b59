//! `odeon bench`: a short load test on a temporary topic.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use odeon_client::{Admin, Codec, Compression, NewTopic, ProducerConfig};
use odeon_kernel::rng::unpredictable;
use odeon_model::ErrorCode;
use serde_json::{Value, json};

use super::produce::{AcksArg, parse_codec};
use super::signal::Interrupts;
use super::units::parse_setting;
use super::units::{parse_bytes, parse_duration};
use super::{ClusterArgs, Failure, output};

mod latencies;
mod load;

use latencies::Latencies;
use load::{Measured, Workload};

const MAX_DURATION: Duration = Duration::from_secs(3600);
/// Limits the records that wait in the producer, and with them the latency at full speed.
const BUFFER_BYTES: usize = 8 << 20;
const PERCENTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

const AFTER_HELP: &str = "\
One producer and one consumer use a new topic, odeon-bench-*, which is deleted afterwards, also after
Ctrl-C. Values are random bytes, which do not compress. The load competes with the cluster's other
clients. Without --rate, latency is mostly the time in the producer's queue.

Examples:
  odeon bench
  odeon bench --rate 10000 --record-size 200 --duration 30s";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct BenchArgs {
    /// How long to produce, up to 1h.
    #[arg(long, short = 'd', value_name = "DURATION", default_value = "10s", value_parser = parse_run_time)]
    duration: Duration,
    /// Stop early after this many bytes of values. Each replica stores them.
    #[arg(long, value_name = "BYTES", default_value = "1GiB", value_parser = parse_bytes)]
    max_bytes: u64,
    /// Records per second [default: as many as possible].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Size of each value, from 8 bytes to 1MB.
    #[arg(long, short = 's', value_name = "BYTES", default_value = "1KiB", value_parser = parse_record_size)]
    record_size: usize,
    /// Number of partitions (1 to 1000).
    #[arg(long, short = 'p', value_name = "COUNT", default_value_t = 6)]
    #[arg(value_parser = clap::value_parser!(i32).range(1..=1000))]
    partitions: i32,
    /// Number of replicas of each partition [default: the broker's default.replication.factor].
    #[arg(long, short = 'r', value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a configuration property of the topic. Can be repeated.
    #[arg(long = "config", short = 'c', value_name = "KEY=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// Acknowledgements to wait for.
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// Compression codec (compression.type): none, gzip, snappy, lz4 or zstd.
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none", value_parser = parse_codec)]
    compression: Compression,
    /// How long a batch waits for more records, in milliseconds (linger.ms).
    #[arg(long, value_name = "MS", default_value_t = 1, value_parser = clap::value_parser!(u64).range(..=10_000))]
    linger_ms: u64,
    /// Print the results as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn parse_run_time(text: &str) -> Result<Duration, String> {
    let duration =
        Some(parse_duration(text)?).filter(|time| !time.is_zero() && *time <= MAX_DURATION);
    duration.ok_or_else(|| "expected more than 0 and at most 1h".to_owned())
}

fn parse_record_size(text: &str) -> Result<usize, String> {
    match parse_bytes(text)? {
        size @ 8..=1_000_000 => Ok(size as usize),
        _ => Err("expected 8 to 1000000 bytes".to_owned()),
    }
}

pub(super) async fn run(args: BenchArgs) -> Result<(), Failure> {
    super::warn_if_unoptimized();
    let mut interrupts = Interrupts::new()?;
    let client = tokio::select! {
        biased;
        _ = interrupts.next() => return Err(Failure::interrupted()),
        client = args.cluster.connect() => client?,
    };
    let timeout = args.cluster.timeout();
    let workload = Workload {
        topic: format!("odeon-bench-{:012x}", u64::from_le_bytes(unpredictable()) >> 16).into(),
        partitions: args.partitions,
        duration: args.duration,
        max_records: (args.max_bytes / args.record_size as u64).max(1),
        rate: args.rate,
        record_size: args.record_size,
        timeout,
        producer: ProducerConfig {
            acks: args.acks.into(),
            compression: Codec::from(args.compression),
            linger: Duration::from_millis(args.linger_ms),
            buffer_bytes: BUFFER_BYTES,
            request_timeout: timeout,
            delivery_timeout: timeout,
            max_block: timeout,
            ..Default::default()
        },
    };
    let admin = client.admin();
    let left_behind =
        format!("If topic {0} remains, delete it with `odeon topic delete {0}`.", workload.topic);
    // An interrupt during the creation is handled after it, so that the deletion cannot overtake it.
    let replicas = create(&admin, &workload.topic, &args).await?;
    let measured = tokio::select! {
        biased;
        _ = interrupts.next() => Err(Failure::interrupted()),
        measured = Box::pin(workload.run(&client)) => measured,
    };
    let deleted = tokio::select! {
        biased;
        _ = interrupts.next() => Err(Failure::interrupted()),
        deleted = delete(&admin, &workload.topic) => deleted,
    };
    let mut failure = measured.and_then(|measured| report(&args, replicas, &measured)).err();
    if let Err(error) = deleted {
        error.hint(left_behind).supersede(&mut failure);
    }
    failure.map_or(Ok(()), Err)
}

/// Returns the replication factor.
async fn create(admin: &Admin, name: &str, args: &BenchArgs) -> Result<i16, Failure> {
    let mut configs = args.configs.clone();
    // If this process is killed, the records expire.
    if !configs.iter().any(|(key, _)| key == "retention.ms") {
        configs.push(("retention.ms".to_owned(), (2 * MAX_DURATION).as_millis().to_string()));
    }
    let topic = NewTopic {
        partitions: Some(args.partitions),
        replication_factor: args.replication_factor,
        configs,
        ..NewTopic::named(name)
    };
    match admin.create_topics(&[topic], false).await?.pop() {
        Some((_, created)) => Ok(created?.replication_factor),
        None => Err(Failure::new(format!("the cluster did not create topic {name}"))),
    }
}

async fn delete(admin: &Admin, name: &str) -> Result<(), Failure> {
    match admin.delete_topics(&[name]).await?.pop() {
        Some((_, Err(error))) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            Err(error.into())
        }
        _ => Ok(()),
    }
}

fn report(args: &BenchArgs, replicas: i16, measured: &Measured) -> Result<(), Failure> {
    let sides = [("produce", &measured.produced), ("end_to_end", &measured.consumed)];
    let mut result = json!({
        "records": measured.records,
        "record_size_bytes": args.record_size,
        "partitions": args.partitions,
        "replication_factor": replicas,
    });
    let mut rows = Vec::new();
    for (name, (took, latencies)) in sides {
        let rate = measured.records as f64 / took.as_secs_f64().max(1e-6);
        let bytes_rate = (rate * args.record_size as f64) as u64;
        let percentiles = percentiles_ms(latencies);
        let mut row = vec![
            name.replace('_', " "),
            format!("{rate:.0}"),
            format!("{}/s", HumanBytes(bytes_rate)),
        ];
        row.extend(percentiles.iter().map(|(_, ms)| format!("{ms:.1} ms")));
        rows.push(row);
        result[name] = json!({
            "took_ms": took.as_millis() as u64,
            "records_per_second": rate.round() as u64,
            "bytes_per_second": bytes_rate,
            "latency_ms": percentiles.into_iter().collect::<Value>(),
        });
    }
    if args.json {
        return output::json(&result);
    }
    output::line(&format!(
        "{} of {} in {:.1} s; {}, replication factor {replicas}",
        output::count(measured.records, "record"),
        HumanBytes(args.record_size as u64),
        measured.produced.0.as_secs_f64(),
        output::count(args.partitions, "partition"),
    ))?;
    output::table(&["", "RECORDS/S", "THROUGHPUT", "P50", "P95", "P99", "P99.9", "MAX"], &rows)
}

fn percentiles_ms(latencies: &Latencies) -> [(&'static str, f64); 5] {
    PERCENTILES.map(|(name, quantile)| (name, latencies.quantile_us(quantile) as f64 / 1000.0))
}
