//! `odeon topic redrive`: sends dead letters again, each at most once.

use std::collections::BTreeMap;

use clap::Args;
use odeon_client::{ConsumedRecord, ErrorCode, Record};
use odeon_record_tools::letter::{Context, NO_CONTEXT, restore};
use odeon_record_tools::redrive::{Error, Event, Options, send_topic};
use serde_json::{Value, json};

use crate::cli::actor::KeyType;
use crate::cli::printable::printable;
use crate::cli::produce::{KeyHash, crc32_partition};
use crate::cli::{ClusterArgs, Failure, output};

/// The most letters that are listed.
const MAX_LISTED: usize = 100;
const REJECTED: &str = "rejected by the target (see --skip-rejected)";

#[derive(Debug, Args)]
pub(in crate::cli) struct RedriveArgs {
    /// The dead letter topic of durable actors, a Streams application, a typed consumer, a pool, a queue, a sink or a
    /// Spring application.
    #[arg(value_name = "TOPIC")]
    name: String,
    /// Only the letters with this key.
    #[arg(long, allow_negative_numbers = true)]
    key: Option<String>,
    /// The type of --key.
    #[arg(long, value_enum, default_value = "text", value_name = "TYPE", requires = "key")]
    key_type: KeyType,
    /// Only the letters at this offset of the dead letter topic. Can be repeated.
    #[arg(long = "offset", value_name = "OFFSET")]
    offsets: Vec<i64>,
    /// Send them to this topic [default: the topic that each came from, where every group reads it again].
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Also send the records that lack a dead letter's headers.
    #[arg(long, requires = "to")]
    without_origin: bool,
    /// The hash that places a key in another topic: `murmur2` as in Java, or `crc32` as in librdkafka and kcat.
    #[arg(long, value_enum, value_name = "HASH", default_value = "murmur2", requires = "to")]
    partitioner: KeyHash,
    /// Also send the commands of durable actors whose caller was told that they had no effect.
    #[arg(long)]
    answered: bool,
    /// Also send letters that replace another value of their key in a compacted topic.
    #[arg(long)]
    overwrite: bool,
    /// Leave out the letters that their target rejects, and send the others [default: stop at the first].
    #[arg(long)]
    skip_rejected: bool,
    /// Send the letters.
    #[arg(long)]
    execute: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: RedriveArgs) -> Result<(), Failure> {
    let key = args.key.as_ref().map(|key| args.key_type.encode(key)).transpose()?;
    let client = args.cluster.connect().await?;
    client.topic(&args.name, false).await?;
    let target = match &args.to {
        Some(to) if args.partitioner == KeyHash::Crc32 => Some(client.topic(to, false).await?),
        // The run reports a target that cannot be found.
        Some(to) => client.topic(to, false).await.ok(),
        None => None,
    };
    let exists = |index: &i32| target.as_ref().is_none_or(|to| to.partition(*index).is_some());
    let select = |letter: &ConsumedRecord| {
        let is_selected = key.as_deref().is_none_or(|key| letter.key.as_deref() == Some(key))
            && (args.offsets.is_empty() || args.offsets.contains(&letter.offset));
        is_selected.then(|| {
            if !args.without_origin && Context::of(&letter.headers).is_none() {
                return Err(NO_CONTEXT);
            }
            let record = restore(letter, args.to.as_deref(), args.answered)?;
            let hashed = target.as_deref().filter(|_| args.partitioner == KeyHash::Crc32);
            let partition =
                record.partition.filter(exists).or_else(|| crc32_partition(&record, hashed?));
            Ok(Record { partition, ..record })
        })
    };
    let (mut count, mut listed, mut left) = (0, Vec::new(), BTreeMap::<&str, u64>::new());
    let note = |letter: &ConsumedRecord, event: Event<'_>| match event {
        Event::Sent(record, _) => {
            count += 1;
            listed.extend((count <= MAX_LISTED).then(|| describe(letter, record)));
        }
        Event::LeftOut(reason) => *left.entry(reason).or_default() += 1,
        Event::Rejected(message) => {
            output::note(&printable(&message));
            *left.entry(REJECTED).or_default() += 1;
        }
        Event::Warning(message) => output::note(&printable(&message)),
    };
    let RedriveArgs { execute, overwrite, skip_rejected, .. } = args;
    let options = Options { execute, overwrite, skip_rejected };
    let result = Box::pin(send_topic(&client, &args.name, options, select, note)).await;
    let hint = format!("{count} letters were sent; running the command again sends none twice");
    result
        .map_err(explain)
        .map_err(|failure| if execute { failure.also_hint(&hint) } else { failure })?;
    if left.contains_key(NO_CONTEXT) && !args.without_origin {
        output::note(
            "Use --to TOPIC --without-origin to send the records whose headers do not say where they came from.",
        );
    }
    report(&args, count, listed, &left)
}

fn explain(error: Error) -> Failure {
    let fenced = [ErrorCode::ProducerFenced, ErrorCode::InvalidProducerEpoch];
    match error {
        Error::Client(error) if error.code().is_some_and(|code| fenced.contains(&code)) => {
            Failure::new(format!(
                "another redrive of this topic has started, or the transaction has timed out: {error}"
            ))
        }
        Error::Client(error) => error.into(),
        Error::ConfigsDenied(error) => Failure::from(error)
            .hint("Allow DescribeConfigs, or add --overwrite if it is not compacted."),
        Error::Rejected(message) => {
            Failure::new(message).hint("Add --skip-rejected to send the other letters.")
        }
        Error::Unreadable(message) => Failure::new(message),
    }
}

fn describe(letter: &ConsumedRecord, record: &Record) -> Value {
    let start = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(100)]).into_owned();
    json!({
        "partition": letter.partition.partition,
        "offset": letter.offset,
        "key": letter.key.as_deref().map(start),
        "to": &*record.topic,
        "error": Context::of(&letter.headers).and_then(Context::error),
    })
}

fn report(
    args: &RedriveArgs,
    count: usize,
    listed: Vec<Value>,
    left: &BTreeMap<&str, u64>,
) -> Result<(), Failure> {
    if args.json {
        return output::json(
            &json!({"executed": args.execute, "count": count, "letters": listed, "left_out": left}),
        );
    }
    let is_empty = count == 0;
    if !is_empty {
        output::objects(false, &["partition", "offset", "key", "to", "error"], listed)?;
    }
    for (reason, count) in left {
        let reason = if args.skip_rejected || is_empty {
            reason.trim_end_matches(" (see --skip-rejected)")
        } else {
            *reason
        };
        output::line(&format!("left out, {reason}: {count}"))?;
    }
    let letters = output::count(count, "dead letter");
    output::line(&if args.execute {
        format!("sent {letters}")
    } else if is_empty {
        format!("would send {letters}")
    } else if left.contains_key(REJECTED) && !args.skip_rejected {
        format!("would send {letters}; add --skip-rejected --execute")
    } else {
        format!("would send {letters}; add --execute")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_run_names_the_other_redrive() {
        let error = odeon_client::ClientError::Refused {
            what: "commit".into(),
            code: ErrorCode::ProducerFenced,
            message: None,
        };
        let failure = explain(error.into());
        assert!(failure.to_string().starts_with("another redrive"));
    }
}
