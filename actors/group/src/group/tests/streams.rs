//! Streams groups, with simulated stream threads.

mod membership;
mod properties;
mod restarts;
mod topologies;

use std::collections::BTreeMap;

use odeon_metadata::MetadataRecord;
use odeon_model::ErrorCode;
use odeon_schema::group::streams_group_topology_value::TopicInfo;
use odeon_schema::group::{StreamsGroupTopologyValue, Subtopology};
use odeon_schema::metadata::{ConfigRecord, FeatureLevelRecord};

use super::harness::*;
use crate::controller::Refusal;
use crate::group::reconciled::partitions::each;
use crate::group::streams::*;

/// A coordinator with streams groups enabled, and the topics of [`counting`].
fn harness(partitions: i32) -> Harness {
    let mut harness = Harness::new();
    harness.change([MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: "streams.version".to_owned(),
        feature_level: 1,
        ..Default::default()
    })]);
    configure(&mut harness, "streams.initial.rebalance.delay.ms", "0");
    harness.grow_topic("t", partitions);
    harness.grow_topic("changelog", partitions);
    harness
}

fn configure(harness: &mut Harness, name: &str, value: &str) {
    harness.change([MetadataRecord::Config(ConfigRecord {
        resource_type: 32,
        resource_name: GROUP.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    })]);
}

fn internal(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo { name: name.to_owned(), partitions, ..Default::default() }
}

fn reading(id: &str, sources: &[&str]) -> Subtopology {
    Subtopology {
        subtopology_id: id.to_owned(),
        source_topics: sources.iter().map(|topic| (*topic).to_owned()).collect(),
        ..Default::default()
    }
}

/// A stateful subtopology that reads `t`.
fn counting() -> Subtopology {
    Subtopology { state_changelog_topics: vec![internal("changelog", 0)], ..reading("0", &["t"]) }
}

fn topology(subtopologies: Vec<Subtopology>) -> Result<Topology, Refusal> {
    Topology::new(StreamsGroupTopologyValue { subtopologies, ..Default::default() })
}

fn send(
    harness: &mut Harness,
    request: &StreamsHeartbeat,
) -> Result<StreamsHeartbeatReply, ErrorCode> {
    harness
        .act(|groups, now, effects| groups.streams_heartbeat(now, request, effects))
        .map_err(|refusal| refusal.code)
}

fn describe(harness: &Harness) -> DescribedStreamsGroup {
    harness.groups.describe_streams(GROUP).unwrap()
}

fn statuses(reply: &StreamsHeartbeatReply) -> Vec<Status> {
    reply.statuses.iter().map(|(status, _)| *status).collect()
}

/// Restarts the coordinator from a compacted log.
fn compact_and_reload(harness: &mut Harness) {
    let keys = harness.log.iter().enumerate().map(|(index, record)| (record.key.clone(), index));
    let latest: BTreeMap<_, _> = keys.collect();
    let log = std::mem::take(&mut harness.log).into_iter().enumerate();
    let kept =
        log.filter(|(index, record)| latest[&record.key] == *index && record.value.is_some());
    harness.log = kept.map(|(_, record)| record).collect();
    let before = harness.groups.kept_consumers();
    *harness = harness.reloaded();
    assert_eq!(harness.groups.kept_consumers(), before);
}

/// A stream thread. Like Java's, it reports its tasks only after a change or a failed heartbeat.
#[derive(Debug, Clone)]
struct Thread {
    join: StreamsHeartbeat,
    epoch: i32,
    running: Tasks,
    /// An assignment that the thread has received and not yet applied.
    pending: Option<Tasks>,
    reported: Option<Tasks>,
}

impl Thread {
    fn new(id: &str, process: &str) -> Self {
        Self::with(id, process, vec![counting()])
    }

    fn with(id: &str, process: &str, subtopologies: Vec<Subtopology>) -> Self {
        let join = StreamsHeartbeat {
            group_id: GROUP.to_owned(),
            member_id: id.to_owned(),
            process_id: Some(process.to_owned()),
            rebalance_timeout_ms: Some(60_000),
            topology: Some(topology(subtopologies).unwrap()),
            owned: Some(Tasks::new()),
            ..Default::default()
        };
        Self { join, epoch: 0, running: Tasks::new(), pending: None, reported: None }
    }

    fn request(&self) -> StreamsHeartbeat {
        if self.epoch == 0 {
            return self.join.clone();
        }
        let has_news = self.pending.is_none() && self.reported.as_ref() != Some(&self.running);
        StreamsHeartbeat {
            group_id: GROUP.to_owned(),
            member_id: self.join.member_id.clone(),
            instance_id: self.join.instance_id.clone(),
            shutdown: self.join.shutdown,
            member_epoch: self.epoch,
            owned: has_news.then(|| self.running.clone()),
            ..Default::default()
        }
    }

    fn beat(&mut self, harness: &mut Harness) -> Result<StreamsHeartbeatReply, ErrorCode> {
        let request = self.request();
        let reply = send(harness, &request).inspect_err(|_| self.reset())?;
        self.epoch = reply.member_epoch;
        self.reported = request.owned.or(self.reported.take());
        if reply.assignment.is_some() {
            self.apply();
            self.pending = reply.assignment.clone().filter(|tasks| *tasks != self.running);
        }
        Ok(reply)
    }

    fn apply(&mut self) {
        if let Some(tasks) = self.pending.take() {
            (self.running, self.reported) = (tasks, None);
        }
    }

    fn leave(&mut self, harness: &mut Harness) {
        self.epoch = if self.join.instance_id.is_some() { -2 } else { -1 };
        let _ = send(harness, &self.request());
        self.reset();
    }

    fn reset(&mut self) {
        (self.epoch, self.pending, self.reported) = (0, None, None);
        self.running.clear();
    }

    fn partitions(&self, role: Role) -> Vec<i32> {
        each(&self.running).filter(|(key, _)| key.0 == role).map(|(_, index)| index).collect()
    }
}

/// Sends heartbeats until exactly these threads form a stable group.
fn settle(harness: &mut Harness, threads: &mut [Thread]) {
    for _ in 0..40 {
        harness.pass_ms(5_000);
        for thread in &mut *threads {
            thread.apply();
            let _ = thread.beat(harness);
            thread.apply();
        }
        let group = describe(harness);
        if group.state == "Stable"
            && group.members.len() == threads.len()
            && threads.iter().all(|thread| thread.epoch == group.group_epoch)
        {
            return;
        }
    }
    panic!("the group does not become stable: {:?}", describe(harness));
}
