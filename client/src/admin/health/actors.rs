//! Finds stopped durable actors and torn Streams tasks from their topics and offsets, without a host's help.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_model::{ErrorCode, TopicPartition};
use serde_json::Value;

use super::problems::{list, problem};
use super::{HealthProblem, ProblemKind};
use crate::state_reader::StateReader;
use crate::{
    Admin, ClientError, Cluster, CommittedOffset, ConsumerConfig, Isolation, OffsetReset,
    OffsetSpec, Start, Topic,
};

/// How long a command may stay unhandled. It is twice the default timeout of an ask.
const MAX_AGE_MS: i64 = 60_000;
/// How many applications are checked concurrently.
const CONCURRENCY: usize = 32;
const POLL: Duration = Duration::from_millis(10);

enum Finding {
    Problem(String),
    Hint(String),
}

impl Admin {
    /// Sends no request to a cluster without durable actors and reports of torn state.
    pub(super) async fn actor_problems(
        &self,
        cluster: &Cluster,
        limit: Duration,
    ) -> (Vec<HealthProblem>, Vec<String>) {
        let (topics, mut problems, mut hints) = (cluster.topics(), Vec::new(), Vec::new());
        let names =
            Vec::from_iter(topics.iter().filter_map(|one| one.name.strip_suffix("-topology")));
        for names in names.chunks(CONCURRENCY) {
            let checks =
                Vec::from_iter(names.iter().map(|name| self.finding_within(cluster, name, limit)));
            for finding in join_all(checks).await.into_iter().flatten() {
                match finding {
                    Finding::Problem(text) => {
                        problems.push(problem(ProblemKind::ActorFailing, text, Vec::new()))
                    }
                    Finding::Hint(text) => hints.push(text),
                }
            }
        }
        (problems, hints)
    }

    async fn finding_within(
        &self,
        cluster: &Cluster,
        name: &str,
        limit: Duration,
    ) -> Option<Finding> {
        let what = || "its topics and its group".to_owned();
        let found = self.within(limit, what, Box::pin(self.finding(cluster, name))).await;
        found.unwrap_or_else(|error| {
            let text =
                format!("It is unknown whether the application {name} has stopped: {error}.");
            Some(Finding::Hint(text))
        })
    }

    async fn finding(&self, cluster: &Cluster, name: &str) -> Result<Option<Finding>, ClientError> {
        let Some((symptom, advice)) = Box::pin(self.symptom_and_advice(cluster, name)).await?
        else {
            return Ok(None);
        };
        let has_host = match self.describe_group(name).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => false,
            group => !group?.members.is_empty(),
        };
        // A standby cluster and a retired application have no host, which is no fault.
        Ok(Some(if has_host {
            Finding::Problem(format!("{symptom}. {advice}"))
        } else {
            Finding::Hint(format!("{symptom}, and no host is running."))
        }))
    }

    async fn symptom_and_advice(
        &self,
        cluster: &Cluster,
        name: &str,
    ) -> Result<Option<(String, String)>, ClientError> {
        let topic = |suffix: &str| cluster.topic(&format!("{name}-{suffix}"));
        if let Some(reports) = topic("torn") {
            let tasks = Box::pin(self.torn_tasks(&reports.name)).await?;
            if tasks > 0 {
                return Ok(Some((
                    format!("A torn state has stopped {tasks} of the tasks of {name}"),
                    format!(
                        "`odeon actor accept {name}` lists the keys that may be affected, and --execute resumes the \
                         tasks."
                    ),
                )));
            }
        }
        let Some(commands) = topic("timers-changelog").and(topic("commands")) else {
            return Ok(None);
        };
        let committed = self.group_offsets(name).await?;
        let overdue = Box::pin(self.overdue_partitions(&committed, commands)).await?;
        if !overdue.is_empty() {
            let symptom = format!(
                "Commands for the durable actors {name} have waited for over a minute in {}",
                list(&overdue)
            );
            let advice = "A task has failed, a handler does not return, or the hosts are behind. Check their logs.";
            return Ok(Some((symptom, advice.to_owned())));
        }
        let now_ms = self.client.clock().now_ms();
        if !committed.values().any(|commit| has_lasting_wait(&commit.metadata, now_ms)) {
            return Ok(None);
        }
        Ok(Some((
            format!("Durable actors of {name} have waited for another release for over a minute"),
            format!(
                "`odeon actor list {name}` lists their held commands, and the hosts log the asks that wait. Deploy a \
                 release that can handle them."
            ),
        )))
    }

    /// Counts the tasks whose last report is not accepted. `odeon_streams::torn` defines the records.
    async fn torn_tasks(&self, topic: &str) -> Result<usize, ClientError> {
        let mut reader = StateReader::open(&self.client, topic, POLL).await?;
        let mut are_stopped = BTreeMap::new();
        while !reader.is_at_end() {
            for (record, _) in reader.poll(|_| Ok(())).await? {
                let is_stopped = record.value.is_some_and(|report| {
                    !serde_json::from_slice::<Value>(&report)
                        .is_ok_and(|report| report["is_accepted"] == true)
                });
                are_stopped.insert(record.key.unwrap_or_default().to_vec(), is_stopped);
            }
        }
        Ok(are_stopped.into_values().filter(|is_stopped| *is_stopped).count())
    }

    /// The partitions whose first unhandled command is too old. The lag would also count aborted records and markers.
    async fn overdue_partitions(
        &self,
        committed: &BTreeMap<TopicPartition, CommittedOffset>,
        commands: &Topic,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let isolation = Isolation::ReadCommitted;
        let oldest_ms = self.client.clock().now_ms() - MAX_AGE_MS;
        let latest = BTreeMap::from_iter(commands.partitions.iter().map(|one| {
            (TopicPartition::new(commands.name.clone(), one.index), OffsetSpec::Latest)
        }));
        let ends = self.list_offsets(&latest, isolation).await?;
        let mut unread = BTreeMap::new();
        for (partition, end) in ends {
            let end = end.ok_or_else(|| ClientError::NoLeader(partition.clone()))?.offset;
            let start = committed.get(&partition).map_or(0, |commit| commit.offset);
            unread.extend((start < end).then_some((partition, start..end)));
        }
        let mut consumer = self.client.consumer(ConsumerConfig {
            isolation,
            max_wait: POLL,
            max_partition_bytes: 16 << 10,
            reset: OffsetReset::Earliest,
            ..ConsumerConfig::default()
        });
        consumer.assign(unread.iter().map(|(one, range)| (one.clone(), Start::At(range.start))));
        let mut overdue = Vec::new();
        while !unread.is_empty() {
            for record in consumer.poll(POLL).await? {
                if unread.remove(&record.partition).is_some() {
                    consumer.pause([&record.partition]);
                    overdue.extend((record.timestamp_ms < oldest_ms).then_some(record.partition));
                }
            }
            unread.retain(|one, range| consumer.position(one).is_none_or(|next| next < range.end));
        }
        overdue.sort();
        Ok(overdue)
    }
}

/// Reads the word `wSINCE+UNTIL` of a task's commit, which `engine/times.rs` of `odeon_streams` defines.
fn has_lasting_wait(metadata: &str, now_ms: i64) -> bool {
    let word = metadata.split(' ').find_map(|word| word.strip_prefix('w')?.split_once('+'));
    word.is_some_and(|(since, until)| {
        since.parse::<i64>().is_ok_and(|since| since < now_ms - MAX_AGE_MS)
            && until.parse::<i64>().is_ok_and(|until| until > now_ms)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_wait_counts_after_a_minute_and_until_it_expires() {
        let lasts = |now_ms| super::has_lasting_wait("1 a=64 w0+600000 @id", now_ms);
        assert_eq!([60_000, 60_001, 600_000].map(lasts), [false, true, false]);
    }
}
