//! The copier's part of the report.

use std::sync::Arc;
use std::time::Duration;

use odeon_model::TopicPartition;
use odeon_model::mirror::MirrorProblem;

use super::Flow;
use crate::copier::Now;
use crate::copier::partition::Partition;
use crate::progress::{Summary, request_problem};
use crate::{SCHEMAS, problem};

/// Shorter failures are normal while a leader moves.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// How long a partition with lag may make no progress.
const STALLED_AFTER: Duration = Duration::from_secs(20);

impl Flow {
    /// Sums up the partitions, and the bytes that were copied since the last call.
    pub(in crate::copier) fn summarize(&mut self, now: Now) -> Summary {
        let mut summary = Summary {
            partitions: self.partitions.len() as u64,
            copied_bytes: std::mem::take(&mut self.copied_bytes),
            problems: self.schemas_problem(now).into_iter().collect(),
            ..Summary::default()
        };
        for partition in self.partitions.values_mut() {
            partition.watch_lag(now);
        }
        let sizes: Vec<_> =
            self.partitions.values().filter_map(|one| one.bytes_per_offset).collect();
        let usual_size =
            (!sizes.is_empty()).then(|| sizes.iter().sum::<f64>() / sizes.len() as f64);
        let mut remaining = 0.0;
        for (key, partition) in &self.partitions {
            summary.lag += partition.lag();
            remaining +=
                partition.lag() as f64 * partition.bytes_per_offset.or(usual_size).unwrap_or(0.0);
            let complete = summary.complete_ms.entry(Arc::clone(&key.topic)).or_insert(i64::MAX);
            *complete = partition.complete_ms().min(*complete);
            if partition.is_in_first_copy() && summary.first_copy.last() != Some(&key.topic) {
                summary.first_copy.push(Arc::clone(&key.topic));
            }
            let last_topic = summary.problems.last().and_then(|last| last.topic.as_deref());
            if last_topic != Some(&*key.topic) {
                summary.problems.extend(self.partition_problem(key, partition, now));
            }
        }
        summary.remaining_bytes =
            (usual_size.is_some() || summary.lag == 0).then_some(remaining as u64);
        summary
    }

    fn partition_problem(
        &self,
        key: &TopicPartition,
        partition: &Partition,
        now: Now,
    ) -> Option<MirrorProblem> {
        if let Some(failure) = &partition.failure
            && let Some(error) = &failure.error
            && now.monotonic >= failure.since + REPORT_AFTER
        {
            return Some(request_problem(Some(&key.topic), "copy records", error));
        }
        let (offset, since) = partition.lags_at?;
        let waited = now.monotonic.saturating_sub(since);
        if waited < STALLED_AFTER || self.schemas_problem(now).is_some() {
            return None;
        }
        let location = partition.location();
        let pace = location.and_then(|at| self.paces.get(&at.source.broker));
        let pace = pace.copied().unwrap_or_default();
        let recently = Some(now.monotonic.saturating_sub(STALLED_AFTER));
        let (reason, remedy) = if location.is_none_or(|at| at.end > offset) {
            ("its requests do not finish", "check both clusters and the network")
        } else if pace.throttled_until > recently {
            ("the source throttles the copier", "raise the copier's quota at the source, or wait")
        } else if self.rate.paid_at > now.monotonic {
            ("the copier is at its rate limit", "raise max.bytes.per.second, or wait")
        } else if pace.served_at > recently {
            (
                "the source returns only other partitions' records",
                "wait for those to catch up; if they have, check that a consumer can read this offset",
            )
        } else {
            (
                "the source returns no records",
                "check that a consumer can read this offset; for tiered storage, raise the mirror's fetch.max.wait.ms",
            )
        };
        let seconds = waited.as_secs();
        let cause = format!(
            "{key} has lag, and has made no progress at offset {offset} for {seconds} s: {reason}"
        );
        Some(problem(Some(&key.topic), cause, remedy))
    }

    fn schemas_problem(&self, now: Now) -> Option<MirrorProblem> {
        self.gate.closed_since.filter(|since| now.monotonic >= *since + REPORT_AFTER)?;
        let cause = match &self.gate.error {
            Some(error) => {
                format!("all records wait, because the end of {SCHEMAS} is unknown: {error}")
            }
            None => format!("all records wait for schemas that the copy of {SCHEMAS} lacks"),
        };
        let remedy = "solve the problem of that topic, or add it to topics.exclude and move the schemas another way";
        Some(problem(Some(SCHEMAS), cause, remedy))
    }
}
