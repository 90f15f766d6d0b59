//! `odeon produce --import`: turns the lines of an export into records, and reports what the topic will not keep.

use std::cell::Cell;
use std::sync::Arc;

use odeon_client::partitioner::partition_for_key;
use odeon_client::{Client, ConfigResource, ErrorCode, Record, Topic};
use odeon_formats::client::Part;
use odeon_kernel::{Clock, SystemClock};
use odeon_record_tools::lines::{Line, parse};

use super::{ProduceArgs, Template, crc32_partition};
use crate::cli::schema::records::Encoders;
use crate::cli::{Failure, output};

pub(super) struct Import<'a> {
    args: &'a ProduceArgs,
    topic: Arc<Topic>,
    has_reported_placement: Cell<bool>,
    /// The time before which the topic deletes records, until that has been reported.
    expiry_ms: Cell<Option<i64>>,
}

/// Whether a line is one that `odeon consume --json` or the console has exported.
pub(super) fn is_export(line: &[u8]) -> bool {
    let line = parse(line, "".into());
    line.is_ok_and(|line| line.record.partition.is_some() && line.record.timestamp_ms.is_some())
}

impl<'a> Import<'a> {
    pub(super) async fn new(args: &'a ProduceArgs, client: &Client) -> Result<Self, Failure> {
        let name = &args.topic;
        let topic = match client.topic(name, false).await {
            // An export does not say how many partitions its topic has.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Err(Failure::new(format!("topic '{name}' does not exist")).hint(format!(
                    "Create it with the source's count: `odeon topic create {name} --partitions COUNT`."
                )));
            }
            topic => topic?,
        };
        let import = Self {
            args,
            topic,
            has_reported_placement: Cell::new(false),
            expiry_ms: Cell::new(None),
        };
        if args.new_timestamps {
            return Ok(import);
        }
        // A user may write without DescribeConfigs, and another node may not know a new topic yet.
        let harmless = [ErrorCode::TopicAuthorizationFailed, ErrorCode::UnknownTopicOrPartition];
        let configs =
            match client.admin().describe_configs(&ConfigResource::Topic(name.clone())).await {
                Err(error) if error.code().is_some_and(|code| harmless.contains(&code)) => {
                    output::note(&format!(
                        "note: the retention of {name} was not checked: {error}"
                    ));
                    return Ok(import);
                }
                configs => configs?,
            };
        let value = |key: &str| configs.iter().find(|one| one.name == key)?.value.as_deref();
        if value("message.timestamp.type") == Some("LogAppendTime") {
            output::note(&format!(
                "warning: {name} replaces the records' times, because it uses LogAppendTime"
            ));
        } else if value("cleanup.policy").is_some_and(|policy| policy.contains("delete"))
            && let Some(Ok(retention_ms @ 0..)) = value("retention.ms").map(str::parse::<i64>)
        {
            import.expiry_ms.set(Some(SystemClock::new().now_ms() - retention_ms));
        }
        Ok(import)
    }

    /// Returns `None` for a blank line. The options of the command line override the line's fields.
    pub(super) fn record(
        &self,
        line: &[u8],
        template: &Template,
        encoders: &Encoders,
    ) -> Result<Option<Record>, Failure> {
        let (args, template) = (self.args, &template.record);
        if line.trim_ascii().is_empty() {
            return Ok(None);
        }
        let Line { mut record, mut decoded, json } = parse(line, template.topic.clone()).map_err(|reason| {
            Failure::new(reason).hint(match line.trim_ascii_start().starts_with(b"[") && !args.json_array {
                true => "Add --json-array to import an array of records.",
                false => "--import takes one record on each line, as `odeon consume --json` prints them.",
            })
        })?;
        for (part, json) in json.into_iter().filter(|(part, _)| encoders.has(*part)) {
            match part {
                Part::Key => record.key = Some(json),
                Part::Value => record.value = Some(json),
            }
            decoded.push(part);
        }
        for part in decoded {
            encoders.require(part)?;
            record.headers.retain(|header| header.key != part.header());
        }
        record.headers.extend_from_slice(&template.headers);
        record.key = template.key.clone().or(record.key);
        record.timestamp_ms = record.timestamp_ms.filter(|_| !args.new_timestamps);
        let own =
            record.partition.filter(|_| args.partitioner.is_none() && args.partition.is_none());
        let partitions = self.topic.partitions.len();
        if let Some(index) = own.filter(|index| !(0..partitions as i32).contains(index)) {
            let (name, count) = (&args.topic, output::count(partitions, "partition"));
            let message = format!("the record is from partition {index}, but {name} has {count}");
            return Err(Failure::new(message)
                .hint(format!(
                "Give it the source's count with `odeon topic alter {name} --partitions COUNT`, or import all \
                 records into an empty topic with --partitioner murmur2, which places them by their keys."
)));
        }
        // A key that is still to be encoded has another hash.
        if let (Some(index), Some(key), false) = (own, &record.key, encoders.has(Part::Key))
            && index != partition_for_key(key, partitions as u32)
            && crc32_partition(&record, &self.topic).is_some_and(|other| other != index)
            && !self.has_reported_placement.replace(true)
        {
            output::note(&format!(
                "warning: some keys keep a partition that producers would not choose in {}; if the source has \
                 another partition count, use --partitioner murmur2",
                args.topic
            ));
        }
        record.partition = args.partition.or(own);
        let times = record.timestamp_ms.zip(self.expiry_ms.get());
        if times.is_some_and(|(time, expiry)| (0..expiry).contains(&time)) {
            self.expiry_ms.set(None);
            output::note(&format!(
                "warning: some records are older than the retention.ms of {}, which may delete them within minutes; \
                 raise it, or use --new-timestamps",
                args.topic
            ));
        }
        Ok(Some(record))
    }
}
