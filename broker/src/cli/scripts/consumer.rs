//! `kafka-console-consumer`. Kafka: `ConsoleConsumer`. A group's offsets never pass a record that was not printed.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use odeon_client::{
    Client, Consumer, ConsumerConfig, GroupConfig, GroupProtocol, Isolation, OffsetReset,
    OffsetSpec, Start, TopicPartition,
};
use odeon_kernel::Rng;
use odeon_protocol::messages::MetadataRequest;
use odeon_protocol::messages::metadata_request::MetadataRequestTopic;

use super::connection::{ConnectionArgs, call, client_config, connect};
use super::properties::Properties;
use crate::cli::Failure;
use crate::cli::consume::outage::OutageCheck;
use crate::cli::output::{self, Output};
use crate::cli::signal::Interrupts;

mod formatter;

use formatter::Formatter;

const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("source").required(true)), allow_negative_numbers = true)]
pub(in crate::cli) struct ConsumerArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The topic to read.
    #[arg(long, group = "source")]
    topic: Option<String>,
    /// Read the topics that match this regular expression.
    #[arg(long, alias = "whitelist", group = "source", conflicts_with_all = ["partition", "offset"])]
    include: Option<String>,
    /// The consumer group [default: a new one, which commits no offsets].
    #[arg(long, conflicts_with_all = ["partition", "offset"])]
    group: Option<String>,
    /// Read only this partition, without a group.
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Where to start in --partition: an offset, earliest or latest.
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", value_parser = parse_offset)]
    offset: Option<Start>,
    /// Start at the first record, unless the group has committed an offset.
    #[arg(long)]
    from_beginning: bool,
    /// Stop after this many records.
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<i64>,
    /// Stop when no record arrives for this long.
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// Sets isolation.level: read_committed or read_uncommitted.
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// A property of the consumer. Can be repeated.
    #[arg(long, visible_alias = "consumer-property", value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// Only Kafka's DefaultMessageFormatter.
    #[arg(long, value_name = "CLASS")]
    formatter: Option<String>,
    /// How to print a record: print.timestamp, print.partition, print.offset, print.headers, print.key, print.value,
    /// key.separator, line.separator, headers.separator or null.literal. Can be repeated.
    #[arg(long, visible_alias = "property", value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// A file of formatter properties.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Kafka's deserializer for String, Short, Integer, Long, Float or Double.
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// The same for values.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Skip a record that cannot be deserialized.
    #[arg(long)]
    skip_message_on_error: bool,
}

fn parse_offset(text: &str) -> Result<Start, &'static str> {
    match (text.to_lowercase().as_str(), text.parse::<i64>()) {
        ("earliest", _) => Ok(Start::Find(OffsetSpec::Earliest)),
        ("latest", _) => Ok(Start::Find(OffsetSpec::Latest)),
        (_, Ok(offset @ 0..)) => Ok(Start::At(offset)),
        _ => Err("expected earliest, latest or an offset"),
    }
}

pub(super) async fn run(args: &ConsumerArgs) -> Result<(), Failure> {
    // The exit code of a JVM that a signal ends.
    let stopped = |signal: &str| Failure::silent(if signal == "SIGINT" { 130 } else { 143 });
    let mut interrupts = Interrupts::new()?;
    let mut reader = tokio::select! {
        reader = Reader::new(args) => reader?,
        signal = interrupts.next() => return Err(stopped(signal)),
    };
    let result = tokio::select! {
        result = reader.read(args) => result,
        signal = interrupts.next() => Err(stopped(signal)),
    };
    if let Some((partition, offset)) = &reader.unprinted {
        reader.consumer.seek(partition, Start::At(*offset));
    }
    output::note(&format!("Processed a total of {} messages", reader.count));
    tokio::select! {
        closed = reader.consumer.close() => result.and(closed.map_err(Failure::from)),
        signal = interrupts.next() => Err(stopped(signal)),
    }
}

struct Reader {
    client: Client,
    consumer: Consumer,
    formatter: Formatter,
    /// The first polled record that has not reached standard output.
    unprinted: Option<(TopicPartition, i64)>,
    count: i64,
}

impl Reader {
    async fn new(args: &ConsumerArgs) -> Result<Self, Failure> {
        let formatter = Formatter::new(args)?;
        let mut properties = args.connection.properties(&args.command_property)?;
        let config = consumer_config(args, &mut properties)?;
        let group = group_config(args, &mut properties)?;
        let creates_topic = properties.take("allow.auto.create.topics", true)?;
        let mut client = client_config(properties, "console-consumer")?;
        if let Some(limit) = idle_limit(args) {
            client.api_timeout = limit.max(Duration::from_secs(5));
        }
        let client = connect(client, 1).await?;
        if creates_topic && args.topic.is_some() {
            let topic = MetadataRequestTopic { name: args.topic.clone(), ..Default::default() };
            let request = MetadataRequest {
                topics: Some(vec![topic]),
                allow_auto_topic_creation: true,
                ..Default::default()
            };
            // The consumer reports the topic's errors.
            call(&client, None, i16::MAX, &request).await?;
        }
        let mut consumer = client.consumer(config);
        if let Some((topic, index)) = args.topic.as_deref().zip(args.partition) {
            let end = if args.from_beginning { OffsetSpec::Earliest } else { OffsetSpec::Latest };
            consumer.assign([(
                TopicPartition::new(topic, index),
                args.offset.unwrap_or(Start::Find(end)),
            )]);
        } else {
            consumer.subscribe(group);
        }
        Ok(Self { client, consumer, formatter, unprinted: None, count: 0 })
    }

    /// Fails if the reason for a timeout is an outage, so that it does not pass for an empty topic.
    async fn check_reachable(&self, args: &ConsumerArgs) -> Result<(), Failure> {
        self.consumer.coordinator_error().map_or(Ok(()), Err)?;
        let (admin, mut partitions) = (self.client.admin(), self.consumer.assignment());
        let cluster = admin.cluster().await?;
        if partitions.is_empty()
            && let Some(topic) = args.topic.as_deref().and_then(|name| cluster.topic(name))
        {
            partitions.extend(
                topic
                    .partitions
                    .iter()
                    .map(|one| TopicPartition::new(topic.name.clone(), one.index)),
            );
        }
        let ends = partitions.into_iter().map(|one| (one, OffsetSpec::Latest)).collect();
        admin.list_offsets(&ends, Isolation::default()).await?;
        Ok(())
    }

    async fn read(&mut self, args: &ConsumerArgs) -> Result<(), Failure> {
        let max = args.max_messages.filter(|max| *max != -1).unwrap_or(i64::MAX);
        let (clock, mut out) = (self.client.config().clock.clone(), Output::new());
        let mut outage = OutageCheck::new(self.client.admin(), false);
        let mut idle_since = clock.monotonic();
        // The client reports a coordinator's error only after its timeout.
        let join_deadline = idle_since + self.client.config().api_timeout + Duration::from_secs(2);
        let mut has_joined = false;
        while self.count < max && !out.is_closed() {
            let records = self.consumer.poll(POLL).await?;
            outage.polled(|| self.consumer.assignment(), records.is_empty()).await?;
            if !has_joined {
                has_joined = self.consumer.is_assigned() || !records.is_empty();
                idle_since = clock.monotonic();
            }
            let Some(first) = records.first() else {
                if !has_joined && idle_limit(args).is_some() && idle_since > join_deadline {
                    self.consumer.coordinator_error().map_or(Ok(()), Err)?;
                    return Err(Failure::new("the consumer did not join its group in time"));
                }
                if has_joined
                    && idle_limit(args).is_some_and(|limit| clock.monotonic() - idle_since > limit)
                {
                    output::note("No record arrived within --timeout-ms.");
                    return self.check_reachable(args).await;
                }
                out.detect_closed();
                continue;
            };
            if args.include.is_some() && first.partition.is_internal() {
                continue;
            }
            self.unprinted = Some((first.partition.clone(), first.offset));
            let label = self.formatter.timestamp_label(&self.client, &first.partition.topic).await;
            let (mut rest, mut result) = (&records[..], Ok(()));
            while self.count < max
                && let Some((record, later)) = rest.split_first()
            {
                match self.formatter.format(record, &label) {
                    Ok(text) => out.write(&text)?,
                    Err(failure) if args.skip_message_on_error => {
                        output::note(&format!("warning: skipped {failure}"))
                    }
                    Err(failure) => {
                        result = Err(failure);
                        break;
                    }
                }
                (rest, self.count) = (later, self.count + 1);
            }
            out.flush()?;
            if !out.is_closed() {
                self.unprinted = rest.first().map(|next| (next.partition.clone(), next.offset));
            }
            result?;
            idle_since = clock.monotonic();
        }
        Ok(())
    }
}

fn idle_limit(args: &ConsumerArgs) -> Option<Duration> {
    u32::try_from(args.timeout_ms?).ok().map(|ms| Duration::from_millis(ms.into()))
}

fn consumer_config(
    args: &ConsumerArgs,
    properties: &mut Properties,
) -> Result<ConsumerConfig, Failure> {
    properties.set("isolation.level", args.isolation_level.as_ref());
    let isolation = properties.take_with("isolation.level", |text| match text {
        "read_committed" => Some(Isolation::ReadCommitted),
        "read_uncommitted" => Some(Isolation::ReadUncommitted),
        _ => None,
    })?;
    let reset = properties.take_with("auto.offset.reset", |text| match text {
        "earliest" => Some(OffsetReset::Earliest),
        "latest" => Some(OffsetReset::Latest),
        "none" => Some(OffsetReset::Error),
        _ => None,
    })?;
    let reset = match (args.from_beginning, reset) {
        (false, reset) => reset.unwrap_or_default(),
        (true, None | Some(OffsetReset::Earliest)) => OffsetReset::Earliest,
        (true, _) => {
            return Err(Failure::new("--from-beginning contradicts auto.offset.reset"));
        }
    };
    Ok(ConsumerConfig { isolation: isolation.unwrap_or_default(), reset, ..Default::default() })
}

fn group_config(args: &ConsumerArgs, properties: &mut Properties) -> Result<GroupConfig, Failure> {
    let id = properties
        .0
        .remove("group.id")
        .map(|id| id.trim().to_owned())
        .or_else(|| args.group.clone());
    if args.group.is_some() && id != args.group || id.is_some() && args.partition.is_some() {
        return Err(Failure::new("group.id contradicts --group or --partition"));
    }
    let commits = properties.take("enable.auto.commit", id.is_some())?;
    let interval = properties.millis("auto.commit.interval.ms", Duration::from_secs(5))?;
    let protocol = properties.take_with("group.protocol", |text| match text {
        "classic" if args.include.is_none() => Some(GroupProtocol::Classic),
        "consumer" => Some(GroupProtocol::Consumer),
        _ => None,
    })?;
    // The client subscribes to a pattern only with the consumer protocol.
    let protocol = protocol.or(args.include.as_ref().map(|_| GroupProtocol::Consumer));
    let id =
        id.unwrap_or_else(|| format!("console-consumer-{}", Rng::from_entropy().below(1 << 31)));
    let default = GroupConfig::new(id, args.topic.iter().cloned().collect());
    Ok(GroupConfig {
        protocol: protocol.unwrap_or_default(),
        topic_pattern: args.include.clone(),
        instance_id: properties.0.remove("group.instance.id"),
        session_timeout: properties.millis("session.timeout.ms", default.session_timeout)?,
        auto_commit_interval: commits.then_some(interval),
        ..default
    })
}
