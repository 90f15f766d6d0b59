//! `odeon consume`: prints records. A group's offsets never pass a record that failed to print or decode, unless the
//! user chose to skip it.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use odeon_client::{
    Admin, Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, GroupConfig, Isolation,
    OffsetReset, Start,
};
use odeon_kernel::{Clock, SystemClock};
use odeon_model::TopicPartition;
use odeon_record_tools::filter::Query;
use odeon_record_tools::lines;

use super::format::{FORMAT_HELP, Format};
use super::offset_spec::{POSITION_HELP, Position};
use super::output::{self, Output};
use super::signal::Interrupts;
use super::{ClusterArgs, Failure, diagnosis};

mod gaps;
pub(super) mod outage;
mod queue;
mod selection;

use outage::OutageCheck;
use selection::{Selection, SelectionArgs};

/// The timeout of a poll, which bounds how late the end of a partition is noticed.
const POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(super) struct ConsumeArgs {
    /// Topics to read.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, help = from_help())]
    from: Option<Position>,
    /// Read as a member of this consumer group. Members divide the partitions among themselves and resume from
    /// the group's committed offsets.
    #[arg(long, short = 'g', value_name = "GROUP")]
    group: Option<String>,
    /// Read as a member of this share group, and accept each record after printing it. The group's settings
    /// determine where it starts: see `odeon group config`.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "from", "partitions", "until_end", "committed"])]
    queue: Option<String>,
    /// Read only these partitions.
    #[arg(
        long,
        short = 'p',
        value_name = "NUMBER,...",
        value_delimiter = ',',
        conflicts_with = "group"
    )]
    partitions: Vec<i32>,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "COUNT")]
    max: Option<u64>,
    /// Stop at the end offsets that the partitions had when the command started.
    #[arg(long, short = 'e')]
    until_end: bool,
    /// Skip aborted records, and read only up to the first open transaction (isolation.level=read_committed).
    #[arg(long)]
    committed: bool,
    #[arg(long, value_name = "PATTERN", default_value = "%s\\n", conflicts_with = "json", help = format_help())]
    format: Format,
    /// Print each record as a line of JSON, which `odeon produce --import` reads.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selection: SelectionArgs,
}

impl ConsumeArgs {
    async fn connect(&self, query: &Query) -> Result<(Client, Selection), Failure> {
        let settings = self.cluster.settings()?;
        let selection = Selection::new(self, query, &settings)?;
        Ok((diagnosis::connect(self.cluster.config_of(settings)?).await?, selection))
    }

    /// Replaces `text` with the record in the selected format.
    fn render(&self, record: &ConsumedRecord, text: &mut Vec<u8>) {
        text.clear();
        if self.json {
            let TopicPartition { topic, partition } = &record.partition;
            let mut line = lines::to_json(topic, *partition, record.offset, record.into());
            lines::mark_decoded(&mut line, self.selection.decoded());
            text.extend_from_slice(line.to_string().as_bytes());
            text.push(b'\n');
        } else {
            self.format.write(record, text);
        }
    }
}

fn from_help() -> String {
    format!(
        "Where to start: {POSITION_HELP} [default: end; beginning for a search with --until or --until-end]. \
         With --group, only `beginning` and `end` are allowed, and apply to partitions without a committed offset"
    )
}

fn format_help() -> String {
    format!("Output format for each record: {FORMAT_HELP}")
}

pub(super) async fn run(mut args: ConsumeArgs) -> Result<(), Failure> {
    let mut interrupts = Interrupts::new()?;
    if let Some(group) = &args.queue {
        return Box::pin(queue::run(&args, group, interrupts)).await;
    }
    let clock = SystemClock::new();
    let query = args.selection.query(args.from, clock.now_ms())?;
    if args.from.is_none() && args.group.is_none() {
        match (query.is_empty(), args.until_end || query.until_ms.is_some()) {
            (false, true) => args.from = Some(Position::Beginning),
            (false, false) => {
                output::note("Waiting for new records. Add --until-end to search the stored ones.")
            }
            (true, true) => output::note(
                "Reading starts at the end. Add --from beginning to read the stored records.",
            ),
            (true, false) => {}
        }
    }
    let set_up = async {
        let (client, selection) = args.connect(&query).await?;
        let reader = Reader::new(&args, &client, selection).await?;
        Ok::<_, Failure>((client, reader))
    };
    let (_client, mut reader) = tokio::select! {
        result = set_up => result?,
        _ = interrupts.next() => return Err(Failure::interrupted()),
    };
    let started = clock.monotonic();
    let result = tokio::select! {
        result = reader.read(&args, query.until_ms) => result,
        // A signal is the usual way to stop following a topic, so it is not an error.
        _ = interrupts.next() => Ok(()),
    };
    reader.bar.finish_and_clear();
    let flushed = reader.out.flush();
    let took = clock.monotonic().saturating_sub(started);
    let (count, bytes) = (reader.count, reader.bytes);
    if let Some((partition, offset)) = reader.unprinted.take() {
        // Unprinted records must not be committed, so that the group's next member reads them.
        reader.consumer.seek(&partition, Start::At(offset));
    }
    let closed = tokio::select! {
        closed = reader.consumer.close() => closed.map_err(Failure::from),
        _ = interrupts.next() => Err(Failure::interrupted()),
    };
    result.and(flushed)?;
    output::note(&(output::summary(count, bytes, took) + &reader.selection.summary()));
    closed
}

struct Reader {
    consumer: Consumer,
    admin: Admin,
    selection: Selection,
    outage: OutageCheck,
    /// The offset at which reading stops in each partition. It is looked up at the start, or once a group's assignment
    /// is known.
    ends: Option<BTreeMap<TopicPartition, i64>>,
    /// The position of the first polled record, until all polled records are printed.
    unprinted: Option<(TopicPartition, i64)>,
    left: u64,
    count: u64,
    bytes: u64,
    out: Output,
    bar: indicatif::ProgressBar,
}

impl Reader {
    async fn new(
        args: &ConsumeArgs,
        client: &Client,
        selection: Selection,
    ) -> Result<Self, Failure> {
        let admin = client.admin();
        let reset = match (reset(args)?, &args.group) {
            (OffsetReset::Latest, Some(group)) => {
                Box::pin(gaps::group_reset(&admin, group, &args.topics)).await?
            }
            (reset, _) => reset,
        };
        let config = ConsumerConfig {
            isolation: if args.committed {
                Isolation::ReadCommitted
            } else {
                Isolation::ReadUncommitted
            },
            reset,
            ..Default::default()
        };
        let mut consumer = client.consumer(config);
        let mut ends = None;
        match &args.group {
            Some(group) => {
                if args.until_end {
                    // A group waits for missing topics. With `--until-end`, a missing topic would look like an empty
                    // one.
                    for topic in &args.topics {
                        client.topic(topic, false).await?;
                    }
                }
                consumer.subscribe(GroupConfig::new(group, args.topics.clone()));
            }
            None => {
                consumer.assign(starts(args, client).await?);
                if args.until_end {
                    ends = Some(consumer.end_offsets().await?);
                }
            }
        }
        Ok(Self {
            consumer,
            admin,
            selection,
            outage: OutageCheck::new(
                client.admin(),
                args.until_end || args.max.is_some() || args.selection.until.is_some(),
            ),
            ends,
            unprinted: None,
            left: args.max.unwrap_or(u64::MAX),
            count: 0,
            bytes: 0,
            out: Output::new(),
            // No progress bar is needed while the records are printed to the terminal.
            bar: if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
                indicatif::ProgressBar::hidden()
            } else {
                output::progress(None)
            },
        })
    }

    async fn read(&mut self, args: &ConsumeArgs, until_ms: Option<i64>) -> Result<(), Failure> {
        let (mut text, clock) = (Vec::new(), SystemClock::new());
        self.warn_of_open_transactions(args).await?;
        while self.left > 0 && !self.out.is_closed() && !self.is_at_end() {
            // Times need not rise with offsets, so a later record does not end the search.
            if self.ends.is_none() && until_ms.is_some_and(|until| until <= clock.now_ms()) {
                self.ends = Some(self.consumer.end_offsets().await?);
                self.warn_of_open_transactions(args).await?;
            }
            let count_before = self.count;
            let records = self.consumer.poll(POLL).await?;
            self.outage.polled(|| self.consumer.assignment(), records.is_empty()).await?;
            let first = records.first();
            self.unprinted = first.map(|first| (first.partition.clone(), first.offset));
            for (partition, offsets) in self.consumer.take_expired() {
                let skipped = output::count(offsets.end.abs_diff(offsets.start), "offset");
                output::note(&format!(
                    "warning: skipped {skipped} of {partition}, because offset {} was deleted",
                    offsets.start
                ));
            }
            if records.is_empty() {
                self.out.detect_closed();
                // Once the consumer has joined, it waits out any outage.
                if self.consumer.metrics().rebalances == 0 {
                    self.consumer.coordinator_error().map_or(Ok(()), Err)?;
                }
            }
            if args.until_end && args.group.is_some() {
                self.find_ends_of_assignment(args).await?;
            }
            for mut record in records {
                let record = &mut record;
                if !self.is_wanted(record) {
                    self.end(record);
                    continue;
                }
                if self.left == 0 {
                    // This record and the later ones are left for the group's next member.
                    self.consumer.seek(&record.partition, Start::At(record.offset));
                    break;
                }
                let value = record.value.as_ref().map_or(0, |value| value.len() as u64);
                if !self.select(record).await? {
                    continue;
                }
                self.left -= 1;
                self.count += 1;
                self.bytes += value;
                self.bar.inc(value);
                args.render(record, &mut text);
                self.out.write(&text)?;
            }
            if args.group.is_none() && self.count == count_before {
                // A search may print nothing more after `head` has closed the pipe.
                self.out.detect_closed();
            }
            self.bar.set_message(format!("{} records{}", self.count, self.selection.summary()));
            self.out.flush()?;
            if !self.out.is_closed() {
                self.unprinted = None;
            }
        }
        Ok(())
    }

    /// Returns whether to print the record. After a failure, a group resumes at this record.
    async fn select(&mut self, record: &mut ConsumedRecord) -> Result<bool, Failure> {
        let result = self.selection.apply(record).await;
        if result.is_err() && self.out.flush().is_ok() && !self.out.is_closed() {
            self.unprinted = Some((record.partition.clone(), record.offset));
        }
        result
    }

    async fn warn_of_open_transactions(&mut self, args: &ConsumeArgs) -> Result<(), ClientError> {
        let Some(ends) = self.ends.as_ref().filter(|_| args.committed) else { return Ok(()) };
        Box::pin(gaps::warn_of_open_transactions(&self.admin, ends)).await
    }

    fn is_wanted(&self, record: &ConsumedRecord) -> bool {
        let end = self.ends.as_ref().and_then(|ends| ends.get(&record.partition));
        end.is_none_or(|end| record.offset < *end)
    }

    /// Leaves `record`, which is after its partition's end, and those that follow for the group's next member. The
    /// end itself may be lower than the committed offset, if a deposed leader reported it.
    fn end(&mut self, record: &ConsumedRecord) {
        let partition = &record.partition;
        if self.consumer.position(partition) > Some(record.offset) {
            self.consumer.seek(partition, Start::At(record.offset));
            self.consumer.pause([partition]);
        }
    }

    fn is_at_end(&self) -> bool {
        let Some(ends) = &self.ends else { return false };
        ends.iter().all(|(partition, end)| {
            let position = self.consumer.position(partition);
            *end == 0 || position.is_some_and(|position| position >= *end)
        })
    }

    /// Looks up the end offsets of a group member's assignment, which is known after its first poll and changes with a
    /// rebalance.
    async fn find_ends_of_assignment(&mut self, args: &ConsumeArgs) -> Result<(), ClientError> {
        if !self.consumer.is_assigned() {
            return Ok(());
        }
        let assigned = self.consumer.assignment();
        let known = self.ends.as_ref();
        if known.is_none_or(|ends| !ends.keys().eq(assigned.iter())) {
            let mut ends = self.consumer.end_offsets().await?;
            for (partition, end) in self.ends.take().into_iter().flatten() {
                ends.entry(partition).and_modify(|now| *now = end);
            }
            self.ends = Some(ends);
            self.warn_of_open_transactions(args).await?;
        }
        Ok(())
    }
}

fn reset(args: &ConsumeArgs) -> Result<OffsetReset, Failure> {
    match (args.from, &args.group) {
        (Some(Position::Beginning), _) => Ok(OffsetReset::Earliest),
        (None | Some(Position::End), _) => Ok(OffsetReset::Latest),
        (Some(_), None) => Ok(OffsetReset::Earliest),
        (Some(_), Some(_)) => Err(Failure::usage(
            "with --group, --from must be `beginning` or `end`; it applies only to partitions \
                 without a committed offset",
        )
        .hint("Use `odeon group reset-offsets` to change a group's offsets.")),
    }
}

/// Returns the position at which reading starts in each partition.
async fn starts(
    args: &ConsumeArgs,
    client: &Client,
) -> Result<Vec<(TopicPartition, Start)>, Failure> {
    let from = args.from.unwrap_or(Position::End);
    let mut partitions = Vec::new();
    for name in &args.topics {
        let topic = client.topic(name, false).await?;
        for index in &args.partitions {
            if topic.partition(*index).is_none() {
                let count = topic.partitions.len();
                let message = format!(
                    "topic '{name}' has no partition {index}; its partition count is {count}"
                );
                return Err(Failure::usage(message));
            }
        }
        let indexes = topic.partitions.iter().map(|one| one.index);
        let wanted = |index: &i32| args.partitions.is_empty() || args.partitions.contains(index);
        let wanted = indexes.filter(wanted);
        partitions.extend(wanted.map(|index| TopicPartition::new(name.as_str(), index)));
    }
    let Some(spec) = from.spec() else {
        let partitions = partitions.into_iter().collect();
        let offsets = client.admin().resolve_offsets(&partitions, from.target()).await?;
        let starts = offsets.into_iter();
        return Ok(starts.map(|(one, offset)| (one, Start::At(offset))).collect());
    };
    let starts = partitions.into_iter();
    Ok(starts.map(|one| (one, Start::Find(spec))).collect())
}
