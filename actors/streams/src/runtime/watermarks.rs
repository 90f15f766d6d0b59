//! Computes the watermarks of the instance's tasks from the group's committed offsets and the topics' end offsets.
//!
//! - Supervised by: the instance.
//! - Owns: nothing durable. While its requests fail, time does not advance.
//! - Receives: the tasks' reports. It sends no requests unless a task waits for a watermark.
//!
//! Every task commits the time of each input partition with its offsets. What it wrote before that commit is below
//! the end offsets that are read *afterwards*. So the order of the requests matters: upstream commits first, then the
//! ends of the topics that they feed.
//!
//! The watermark is the lowest time of the input partitions that are short of their ends, and at most the time that the
//! operator had seen 250 ms earlier.
//!
//! Watermarks are not records in the repartition topics. Those would cost a record for each pair of tasks in every
//! commit, and idle tasks would have to keep writing them, because "idle" from before a restart says nothing about a
//! backlog after it. The same steps confirm idle input for `advance_when_idle`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_client::{ClientError, CommittedOffset, TopicPartition};

use super::Phase;
use super::instance::Instance;
use super::layout::log_ranges;
use crate::engine::times::{Times, clock_name, source_clock};
use crate::engine::{WarningLimit, Watermark};
use crate::topology::Upstream;
use crate::{Error, TaskId, TopicId};

/// The time between two checks. It is also how long a producer may take to write older records to another partition
/// before that partition counts as caught up.
const INTERVAL: Duration = Duration::from_millis(250);
/// A request that takes longer is an outage, during which producers may have been unable to write.
const OUTAGE_MS: i64 = 1000;

/// How long an upstream task may hold time back without progress before a warning, and between two warnings.
const STALL_MS: i64 = 30_000;

type Commits = BTreeMap<TopicPartition, CommittedOffset>;
/// The end offsets of the partitions that have records.
type Ends = BTreeMap<TopicPartition, i64>;

/// Serves the local tasks of one sub-topology.
struct Tracker<'a> {
    instance: &'a Instance,
    sub_topology: usize,
    upstream: Upstream,
    /// The topics whose readers may be waiting for this sub-topology, so that it must not wait for their time.
    downstream: Vec<TopicId>,
    reachable_since: i64,
    /// The partition that holds time back, its committed offset, and when that was first seen or last logged.
    slowest: Option<(TopicPartition, Option<i64>, i64)>,
    warnings: WarningLimit,
}

pub(super) async fn run(instance: Arc<Instance>) -> Result<(), Error> {
    let topology = &instance.context.topology;
    let trackers = (0..topology.programs.len()).map(|sub_topology| Tracker {
        instance: &instance,
        sub_topology,
        upstream: topology.upstream(sub_topology, &instance.layout.counts),
        downstream: topology.description().sources_from(sub_topology),
        reachable_since: instance.now_ms(),
        slowest: None,
        warnings: WarningLimit::default(),
    });
    join_all(trackers.map(Tracker::run)).await;
    Ok(())
}

impl Tracker<'_> {
    async fn run(mut self) {
        let instance = self.instance;
        let program = &instance.context.topology.programs[self.sub_topology];
        let checks_idleness =
            instance.config().engine.advance_when_idle.is_some() && !program.hooks.is_empty();
        if !checks_idleness && !self.upstream.holds_time {
            return;
        }
        loop {
            let tasks = self.tasks();
            let target = tasks.iter().filter_map(|(_, held)| *held).max();
            instance.sleep(INTERVAL).await;
            if tasks.is_empty() || target.is_none() && !checks_idleness {
                continue;
            }
            if let Err(error) = Box::pin(self.advance_to(target.unwrap_or(-1))).await {
                self.note_outage(&error.to_string());
            }
        }
    }

    /// The running tasks, each with the time that it waits for.
    fn tasks(&self) -> Vec<(TaskId, Option<i64>)> {
        let reports = self.instance.reports.borrow();
        let running = reports.iter().filter(|(id, report)| {
            id.sub_topology == self.sub_topology && report.status.phase == Phase::Running
        });
        running.map(|(id, report)| (*id, report.held_time)).collect()
    }

    /// Sends watermarks until each input partition has reached the time `target`, or the end that it has now.
    async fn advance_to(&mut self, target: i64) -> Result<(), ClientError> {
        self.slowest = None;
        let checked_at = self.instance.now_ms();
        let partitions = self.partitions(&self.upstream.inputs);
        let mut inputs = self.ends(partitions).await?;
        loop {
            let mut upstream_time = self.input_time(&inputs).await?;
            for topic in self.upstream.repartitions.clone() {
                upstream_time = upstream_time.min(self.wait_for_readers(topic).await?);
            }
            let (plan, tasks) = (self.instance.context.topology.description(), self.tasks());
            let mut sources = self.partitions(&plan.sub_topologies[self.sub_topology].sources);
            sources.retain(|source| tasks.iter().any(|(id, _)| id.partition == source.partition));
            let ends = self.ends(sources).await?;
            for (id, _) in &tasks {
                let own = ends.iter().filter(|(source, _)| source.partition == id.partition);
                let offsets =
                    own.filter_map(|(source, end)| Some((plan.topic(&source.topic)?, *end)));
                self.instance.watermarks[id].send_replace(Watermark {
                    offsets: offsets.collect(),
                    time: target.min(upstream_time),
                    upstream_time,
                    checked_at,
                    reachable_since: self.reachable_since,
                });
            }
            if upstream_time >= target || tasks.is_empty() {
                return Ok(());
            }
            self.pause(&mut inputs).await?;
        }
    }

    /// The lowest committed time of the input partitions that are not processed up to `ends`.
    async fn input_time(&mut self, ends: &Ends) -> Result<i64, ClientError> {
        if ends.is_empty() {
            return Ok(i64::MAX);
        }
        let commits = self.commits().await?;
        let time = |(partition, end): (&TopicPartition, &i64)| {
            let Some(commit) = commits.get(partition) else {
                return -1;
            };
            match Times::decode([&*commit.metadata], &[clock_name(&source_clock(&partition.topic))])
            {
                times if times.has_backlog => -1,
                _ if commit.offset >= *end => i64::MAX,
                times => times.clocks[0],
            }
        };
        let slowest = ends.iter().map(|end| (time(end), end.0)).min();
        let Some((time, partition)) = slowest.filter(|(time, _)| *time < i64::MAX) else {
            return Ok(i64::MAX);
        };
        self.note_waiting(partition, &commits);
        Ok(time)
    }

    /// Waits until the records that a repartition topic has now are processed. Returns the lowest time of its readers'
    /// operators that wait for a watermark themselves.
    async fn wait_for_readers(&mut self, topic: TopicId) -> Result<i64, ClientError> {
        let partitions = self.partitions(&[topic]);
        let mut ends = self.ends(partitions.clone()).await?;
        let mut commits = self.commits().await?;
        while let Some((partition, _)) = ends.iter().find(|(partition, end)| {
            commits.get(partition).is_none_or(|commit| commit.offset < **end)
        }) {
            self.note_waiting(partition, &commits);
            self.pause(&mut ends).await?;
            commits = self.commits().await?;
        }
        if self.downstream.contains(&topic) {
            return Ok(i64::MAX);
        }
        let names = &self.instance.context.topology.programs[self.sub_topology].clocks;
        let commits = partitions.iter().filter_map(|partition| commits.get(partition));
        let limits = commits.flat_map(|commit| {
            let times = Times::decode([&*commit.metadata], names);
            times.limits.into_iter().chain(times.has_backlog.then_some(-1))
        });
        Ok(limits.fold(i64::MAX, i64::min))
    }

    /// Waits for the next check, and forgets the partitions whose records have all been deleted meanwhile.
    async fn pause(&mut self, ends: &mut Ends) -> Result<(), ClientError> {
        self.instance.sleep(INTERVAL).await;
        let left = self.ends(ends.keys().cloned().collect()).await?;
        ends.retain(|partition, _| left.contains_key(partition));
        Ok(())
    }

    fn note_waiting(&mut self, partition: &TopicPartition, commits: &Commits) {
        let (offset, now) =
            (commits.get(partition).map(|commit| commit.offset), self.instance.now_ms());
        if let Some((known, at, since)) = &self.slowest
            && (known, *at) == (partition, offset)
        {
            if now - since < STALL_MS {
                return;
            }
            let application = self.instance.application();
            tracing::warn!(application, %partition, offset, "windows stay open: an upstream task makes no progress");
        }
        self.slowest = Some((partition.clone(), offset, now));
    }

    fn note_outage(&mut self, reason: &str) {
        self.reachable_since = self.instance.now_ms();
        if self.warnings.count(self.reachable_since).is_some() {
            let application = self.instance.application();
            tracing::warn!(
                application,
                reason,
                "offsets could not be read in time; windows close later"
            );
        }
    }

    fn partitions(&self, topics: &[TopicId]) -> Vec<TopicPartition> {
        self.instance.layout.partitions(self.instance.context.topology.description(), topics)
    }

    async fn commits(&mut self) -> Result<Commits, ClientError> {
        let instance = self.instance;
        let admin = instance.context.client.admin();
        let mut commits = self.timed(admin.group_offsets(instance.application())).await?;
        commits.retain(|partition, commit| instance.layout.is_current(partition, commit));
        Ok(commits)
    }

    /// Waits for a request, and notes an outage if it is slow.
    async fn timed<T>(&mut self, request: impl Future<Output = T>) -> T {
        let started = self.instance.now_ms();
        let (response, now) = (request.await, self.instance.now_ms());
        if now - started > OUTAGE_MS {
            self.note_outage("a request took more than a second");
        }
        response
    }

    async fn ends(&mut self, partitions: Vec<TopicPartition>) -> Result<Ends, ClientError> {
        let client = &self.instance.context.client;
        let ranges = self.timed(log_ranges(client, &partitions)).await?;
        let ranges = partitions.into_iter().zip(ranges);
        Ok(ranges
            .filter(|(_, range)| !range.is_empty())
            .map(|(partition, range)| (partition, range.end))
            .collect())
    }
}
