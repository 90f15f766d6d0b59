//! A node's problems: stalls, limits, and failures of tiered storage and of users' actors. `odeon cluster health`
//! requests them with [`tags::NODE_PROBLEMS`] in DescribeLogDirs.
//!
//! The request's field has a topic's name, or is empty for all topics. The response's field has a JSON array with one
//! object for each kind and cause. The kinds are those of the client's `ProblemKind`, and [`SCHEMAS`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::impaired_disks::{self, ISOLATION_ENABLE, Impairment};
use odeon_actors::limits::LimitWarning;
use odeon_kernel::stalls::StallReport;
use odeon_model::{PartitionId, TieredStats, tags};
use odeon_protocol::RawTaggedField;
use serde_json::{Value, json};

use crate::context::GatewayState;

/// A shorter failure is no problem, because a retry may still succeed.
const LASTING: Duration = Duration::from_secs(15);

const UPLOAD_STALLED: &str = "upload_stalled";
const HISTORY_UNREADABLE: &str = "history_unreadable";
const NEEDS_TAKE_OVER: &str = "needs_take_over";
const AWAITING_STORE: &str = "awaiting_store";
const ACTOR_FAILING: &str = "actor_failing";
const STALLED: &str = "stalled";
const NEAR_LIMIT: &str = "near_limit";
/// Clients report it as [`UPLOAD_STALLED`], with a text of its own. Its cause includes the remedy.
const SCHEMAS: &str = "schemas";

/// The failures by kind and [`signature`].
#[derive(Default)]
struct Failures(BTreeMap<(&'static str, String), Failure>);

struct Failure {
    /// The error of the first partition.
    cause: String,
    partitions: BTreeMap<Arc<str>, Vec<PartitionId>>,
}

/// Returns the response's field for the request's, or `None` if this broker has no store and no failure.
pub(super) fn describe(gateway: &GatewayState, request: &RawTaggedField) -> Option<RawTaggedField> {
    let mut failures = of_store(gateway, request);
    let actors = gateway.user_actors.get().filter(|_| request.value.is_empty());
    for (actor, cause) in actors.into_iter().flat_map(|actors| actors.problems()) {
        let partitions = BTreeMap::new();
        let Failures(all) = failures.get_or_insert_default();
        all.insert((ACTOR_FAILING, actor), Failure { cause, partitions });
    }
    let mut others = Vec::new();
    if request.value.is_empty() {
        others.extend(gateway.node.stalls.reports().iter().map(of_stall));
        others.extend(of_disks(gateway));
        others.extend(gateway.node.limits.warnings().iter().map(of_limit));
    }
    if !others.is_empty() {
        failures.get_or_insert_default();
    }
    let mut json = failures?.into_json();
    json.as_array_mut()?.extend(others);
    Some(RawTaggedField { tag: tags::NODE_PROBLEMS, value: json.to_string().into() })
}

/// Clients show a slow or full disk like a stall.
fn of_disks(gateway: &GatewayState) -> Vec<Value> {
    let (node, image) = (&gateway.node, gateway.node.image.get());
    let mut problems = Vec::new();
    for dir in node.logs.directories() {
        let impairment = impaired_disks::of_directory(&image, node.node_id, dir.id());
        let slowness = dir.slowness();
        let (cause, remedy) = match (impairment, slowness.as_deref()) {
            (None, None) => continue,
            (None, Some(evidence)) => (
                evidence,
                "Writes wait for it. Repair the disk, give the volume more bandwidth or IOPS, or reduce the load."
                    .to_owned(),
            ),
            (Some(Impairment::Slow), _) => (
                "syncs have taken far longer than on the other nodes",
                format!(
                    "Its replicas leave each ISR that has enough other members. Repair the disk; they return when \
                     it has been fast for 30 s. `{ISOLATION_ENABLE}=false` makes writes wait for them."
                ),
            ),
            (Some(Impairment::Full), _) => (
                "followers have had no space for records",
                "Its replicas leave each ISR that has enough other members. Writes with acks=all to its other \
                 partitions fail. Free some space; the replicas return about 10 s later."
                    .to_owned(),
            ),
        };
        // The signature is unique, so that clients merge no two disks into one problem.
        let signature = format!(
            "has a {} disk at {} (id {})",
            impairment.unwrap_or(Impairment::Slow).name(),
            dir.path().display(),
            dir.id()
        );
        problems.push(json!({
            "kind": STALLED,
            "signature": signature,
            "cause": cause,
            "remedy": remedy,
            "partitions": {},
        }));
    }
    problems
}

fn of_limit(warning: &LimitWarning) -> Value {
    let verb = if warning.is_reached { "reached" } else { "neared" };
    json!({
        "kind": NEAR_LIMIT,
        "signature": format!("{verb} the limit {}", warning.kind.setting),
        "cause": warning.text,
        "remedy": warning.kind.advice(),
        "partitions": {},
    })
}

/// The signature of a stall is its symptom.
fn of_stall(stall: &StallReport) -> Value {
    let others = match stall.count {
        1 => String::new(),
        count => format!(", as {} more do", count - 1),
    };
    let (cause, seconds) = (stall.cause.trim_end_matches('.'), stall.duration.as_secs());
    json!({
        "kind": STALLED,
        "signature": stall.kind.symptom,
        "cause": format!("{cause} (it has failed for {seconds} s{others})"),
        "remedy": stall.kind.remedy,
        "partitions": {},
    })
}

fn of_store(gateway: &GatewayState, request: &RawTaggedField) -> Option<Failures> {
    let node = &gateway.node;
    let tiering = node.tiering.as_ref()?;
    let (image, mut failures) = (node.image.get(), Failures::default());
    let is_wanted = |name: &str| request.value.is_empty() || request.value == name.as_bytes();
    for topic in image.topics().filter(|topic| is_wanted(&topic.name)) {
        let partitions = topic.partitions.iter();
        for (&index, _) in partitions.filter(|(_, one)| one.leader == node.node_id) {
            if let Some(route) = node.routing.get(topic.id, index) {
                let stats = tiering.stats(&route.view).unwrap_or_default();
                let cause = stats.error.as_deref().unwrap_or_default();
                kinds(&stats).for_each(|kind| failures.add(kind, cause, &topic.name, index));
            } else if let Some(cause) = tiering.awaited(topic.id, index, LASTING) {
                failures.add(AWAITING_STORE, &cause, &topic.name, index);
            }
        }
    }
    // A failed check counts immediately, so that a rolling restart stops at the first node with a wrong key.
    let schemas = || Some((SCHEMAS, gateway.registry.store_failure(LASTING)?));
    let own = tiering.problem().map(|cause| (UPLOAD_STALLED, cause));
    if let Some((kind, cause)) = own.or_else(schemas).filter(|_| request.value.is_empty()) {
        failures.entry(kind, &cause, "");
    }
    Some(failures)
}

impl Failures {
    fn add(&mut self, kind: &'static str, cause: &str, topic: &Arc<str>, index: PartitionId) {
        let partitions = &mut self.entry(kind, cause, topic).partitions;
        partitions.entry(topic.clone()).or_default().push(index);
    }

    fn entry(&mut self, kind: &'static str, cause: &str, topic: &str) -> &mut Failure {
        let entry = self.0.entry((kind, signature(cause, topic)));
        entry.or_insert_with(|| Failure { cause: cause.to_owned(), partitions: BTreeMap::new() })
    }

    fn into_json(self) -> Value {
        let failures = self.0.into_iter().map(|((kind, signature), failure)| {
            let topics = failure.partitions.into_iter();
            let partitions: Value = topics.map(|(topic, all)| (topic.to_string(), all)).collect();
            json!({"kind": kind, "signature": signature, "cause": failure.cause, "partitions": partitions})
        });
        failures.collect()
    }
}

/// Returns the problems of a partition. Stalled uploads count only if they are its only one.
fn kinds(stats: &TieredStats) -> impl Iterator<Item = &'static str> {
    let lasts = stats.error.is_some() && Duration::from_millis(stats.failing_ms) >= LASTING;
    let kinds = [
        (stats.needs_take_over).then_some(NEEDS_TAKE_OVER),
        (lasts && stats.is_unreadable).then_some(HISTORY_UNREADABLE),
        (lasts && !stats.is_unreadable && !stats.needs_take_over).then_some(UPLOAD_STALLED),
    ];
    kinds.into_iter().flatten()
}

/// Returns the words of an error without those that differ between partitions: keys, offsets, ids and the topic.
fn signature(cause: &str, topic: &str) -> String {
    let is_specific = |word: &str| {
        word.contains(|letter: char| letter.is_ascii_digit() || letter == '/')
            || word.trim_matches(['`', ',', ';', ':']) == topic
    };
    let words = cause.split_whitespace().filter(|word| !is_specific(word));
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_a_problem_once_it_lasts_and_a_needed_take_over_immediately() {
        let found = |failing_ms, is_unreadable, needs_take_over| {
            let mut stats = TieredStats::default();
            stats.error = Some("denied".to_owned());
            stats.failing_ms = failing_ms;
            stats.is_unreadable = is_unreadable;
            stats.needs_take_over = needs_take_over;
            kinds(&stats).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(kinds(&TieredStats::default()).next(), None);
        assert_eq!(found(14_999, true, false), "");
        assert_eq!(found(15_000, false, false), "upload_stalled");
        assert_eq!(found(15_000, true, false), "history_unreadable");
        assert_eq!(found(0, false, true), "needs_take_over");
        assert_eq!(found(15_000, false, true), "needs_take_over");
        assert_eq!(found(15_000, true, true), "needs_take_over history_unreadable");
    }

    #[test]
    fn an_outage_of_30_000_partitions_is_one_small_failure_apart_from_other_causes() {
        let mut failures = Failures::default();
        for number in 0..300 {
            let topic: Arc<str> = format!("topic-{}", "x".repeat(number % 30 + 1)).into();
            for index in (0..100).map(|index| index + 100 * (number / 30) as PartitionId) {
                let cause =
                    format!("the request for id/{index}/manifest of {topic} failed: denied");
                failures.add(UPLOAD_STALLED, &cause, &topic, index);
            }
        }
        failures.add(UPLOAD_STALLED, "the disk is full", &"t".into(), 0);
        let json = failures.into_json();
        assert_eq!(json.as_array().unwrap().len(), 2);
        assert_eq!(json[0]["partitions"], json!({"t": [0]}));
        assert_eq!(json[1]["signature"], "the request for of failed: denied");
        assert!(json.to_string().len() < 150_000);
    }
}
