//! `odeon mirror promote` and `odeon mirror failover`.

use std::time::Duration;

use odeon_kernel::{Clock, SystemClock};
use odeon_mirror::failover::{Failover, Outcome};
use odeon_mirror::promote::{self, Part, Promotion};
use odeon_mirror::status::reports;
use odeon_mirror::{Mirror, MirrorError};
use serde_json::json;

use super::settings::Settings;
use super::status::{SHOWN, first, ignored_settings, missing, section};
use super::{FailoverArgs, INTERRUPTED, PartArgs, PromoteArgs};
use crate::cli::acl::text::acl_json;
use crate::cli::printable::printable;
use crate::cli::{Failure, output};

const RETRY_DELAY: Duration = Duration::from_millis(200);

const AFTER_FAILOVER: [&str; 9] = [
    "Records within the lag are lost. Consumers and source connectors resume at their copied positions.",
    "They repeat work. A group that was not copied yet starts where its auto.offset.reset says.",
    "A copied group reads from the start of each partition in which it had committed no offset.",
    "Work is not repeated if its output went to a stopped topic, or its input is gone, as from a replication slot.",
    "A transaction can be committed in one partition and aborted in another.",
    "Exactly-once applications may count twice. Delete the state directories of Kafka Streams before starting it.",
    "Durable actors and odeon-streams stop if their state is torn. Start them, then run `odeon actor accept NAME`.",
    "Keep applications away from the source if it returns.",
    "To go back to an Odeon source, start it with `odeon start --await-failback`, and run `odeon mirror failback`.",
];

impl From<PartArgs> for Part {
    fn from(args: PartArgs) -> Self {
        Self {
            topics: args.topics.into_iter().collect(),
            groups: args.groups.into_iter().collect(),
        }
    }
}

fn unfinished(error: MirrorError, execute: bool) -> Failure {
    let is_interrupted = execute && matches!(error, MirrorError::Client(_));
    Failure::from(error).hint(if is_interrupted { INTERRUPTED } else { "" })
}

pub(super) async fn promote(args: PromoteArgs) -> Result<(), Failure> {
    let mut settings = Settings::read(&args.mirror)?;
    settings.config.accepted.extend(args.accepted.accept);
    let mirror = settings.mirror().await?;
    let result =
        retry(&mirror, &args.part.into(), args.execute, args.wait.unwrap_or_default()).await;
    let result = result.map_err(|error| unfinished(error, args.execute))?;
    let is_empty = result.topics.is_empty() && result.groups.is_empty();
    if args.json {
        output::json(&json!({
            "executed": result.sealed.is_some(),
            "topics": result.topics,
            "groups": result.groups,
            "obstacles": result.obstacles,
            "notes": result.notes,
            "missing_acls": Vec::from_iter(result.missing.acls.iter().map(acl_json)),
            "missing_quotas": result.missing.quotas,
            "missing_users": result.missing.users,
            "sealed_ms": result.sealed.map(|time| time.as_millis() as u64),
        }))?;
    } else {
        if !is_empty || result.obstacles.is_empty() {
            list(result.sealed.is_some(), &result.topics, &result.groups)?;
        }
        if !args.execute {
            let mut reports = reports(mirror.target()).await?;
            reports.retain(|report| report.source_cluster_id == mirror.source_id());
            ignored_settings(&reports, SHOWN)?;
        }
        missing(&result.missing, SHOWN)?;
        section("Notes", first(SHOWN, result.notes.clone()))?;
        section("What prevents it", result.obstacles.iter().cloned())?;
    }
    match result.sealed {
        None if args.execute => {
            let hint = "--wait DURATION retries while the source is in use.";
            Err(Failure::new("nothing was promoted")
                .hint(if result.is_blocked || args.wait.is_some() { "" } else { hint }))
        }
        _ if args.json || !result.obstacles.is_empty() || is_empty => Ok(()),
        None => output::line("Nothing prevents it. Add --execute to promote."),
        Some(_) if result.topics.is_empty() => {
            output::line("Start their members with the target's address.")
        }
        Some(_) => output::line(
            "Applications can use them now. Deny writes at the source, which are no longer copied.",
        ),
    }
}

/// Promotes, and tries again within `wait` while the obstacles may pass.
async fn retry(
    mirror: &Mirror,
    part: &Part,
    execute: bool,
    wait: Duration,
) -> Result<Promotion, MirrorError> {
    let clock = SystemClock::new();
    let (started, mut shown) = (clock.monotonic(), String::new());
    loop {
        let result = Box::pin(promote::promote(mirror, part, execute)).await;
        let cause = match &result {
            Ok(promotion) if !promotion.is_blocked => promotion.obstacles.first().cloned(),
            Err(MirrorError::Client(error)) if error.is_retriable() => Some(error.to_string()),
            _ => None,
        };
        let Some(cause) = cause.filter(|_| clock.monotonic().saturating_sub(started) < wait) else {
            return result;
        };
        if cause != shown {
            output::note(&format!("waiting: {}", printable(&cause)));
            shown = cause;
        }
        clock.sleep(RETRY_DELAY).await;
    }
}

fn list(is_done: bool, topics: &[String], groups: &[String]) -> Result<(), Failure> {
    if topics.is_empty() && groups.is_empty() {
        return output::line("No topic or group is waiting to be promoted.");
    }
    let verb = if is_done { "Promoted" } else { "Would promote" };
    section(
        &format!("{verb} {}", output::count(topics.len(), "topic")),
        first(SHOWN, topics.to_vec()),
    )?;
    section(
        &format!("{verb} {}", output::count(groups.len(), "group")),
        first(SHOWN, groups.to_vec()),
    )
}

pub(super) async fn failover(args: FailoverArgs) -> Result<(), Failure> {
    let settings = Settings::read_without_source(&args.mirror)?;
    let target = settings.target().await?;
    let plan = Box::pin(Failover::plan(&target, &settings.config, &args.part.into())).await?;
    if !args.json {
        section("Before the failover", plan.warnings.iter().cloned())?;
    }
    let mut outcome = Outcome::default();
    if args.execute {
        outcome = Box::pin(plan.execute(&target)).await.map_err(|error| unfinished(error, true))?;
    }
    let topics = Vec::from_iter(plan.topics.iter().map(|topic| topic.name.clone()));
    if args.json {
        let ends = outcome.ends.iter();
        let ends = ends.map(|(one, end)| json!({"topic": &*one.topic, "partition": one.partition, "end_offset": end}));
        let aborted = outcome.aborted.iter().map(|one| {
            json!({
                "topic": &*one.partition.topic,
                "partition": one.partition.partition,
                "producer_id": one.producer_id,
                "first_offset": one.start_offset,
            })
        });
        return output::json(&json!({
            "executed": args.execute,
            "topics": topics,
            "groups": plan.groups,
            "warnings": plan.warnings,
            "partitions": Vec::from_iter(ends),
            "aborted": Vec::from_iter(aborted),
            "saved": outcome.saved,
        }));
    }
    list(args.execute, &topics, &plan.groups)?;
    section("Saved records are in", outcome.saved.iter().cloned())?;
    if topics.is_empty() && plan.groups.is_empty() {
        return Ok(());
    }
    section(
        "The copied records end at",
        outcome.ends.iter().map(|(partition, end)| format!("{partition}: {end}")),
    )?;
    let aborted = outcome.aborted.iter();
    let aborted = aborted.map(|one| {
        format!("{}: producer {}, from offset {}", one.partition, one.producer_id, one.start_offset)
    });
    section("Aborted transactions", aborted)?;
    section("After a failover", AFTER_FAILOVER.map(str::to_owned))?;
    if !args.execute {
        output::line("Add --execute to fail over.")?;
    }
    Ok(())
}
