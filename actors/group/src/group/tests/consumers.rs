//! Groups under the consumer protocol, and clients that behave as Kafka's do.

mod heartbeats;
mod migration;
mod offsets;
mod patterns;
mod properties;
mod statics;

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{ErrorCode, Uuid};

use super::harness::*;
use crate::group::consumer::partitions::{Partitions, each};
use crate::group::message::*;

/// A consumer of the new protocol.
#[derive(Debug, Clone)]
struct Consumer {
    id: String,
    instance_id: Option<String>,
    topics: Option<BTreeSet<String>>,
    pattern: Option<String>,
    epoch: i32,
    /// The partitions that it consumes.
    running: Partitions,
    /// An assignment that it has received and not yet applied.
    pending: Option<Partitions>,
    /// The partitions that it last reported as owned.
    reported: Option<Partitions>,
    interval_ms: i32,
}

impl Consumer {
    fn new(id: &str, topics: &[&str]) -> Self {
        Self {
            id: id.to_owned(),
            instance_id: None,
            topics: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
            pattern: None,
            epoch: JOINING,
            running: Partitions::new(),
            pending: None,
            reported: None,
            interval_ms: 0,
        }
    }

    fn static_one(id: &str, instance_id: &str) -> Self {
        Self { instance_id: Some(instance_id.to_owned()), ..Self::new(id, &["t"]) }
    }

    /// The next heartbeat: all fields when joining, and otherwise the changes. It reports no owned partitions while an
    /// assignment is pending, or it would seem to have revoked those that it is about to start. (Java's client can do
    /// that after two lost responses, and then shares a partition for one heartbeat.)
    fn request(&self) -> ConsumerHeartbeatRequest {
        let all = self.reported.is_none();
        let is_news = self.pending.is_none() && self.reported.as_ref() != Some(&self.running);
        ConsumerHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            client_id: "c".to_owned(),
            client_host: "/10.0.0.1".to_owned(),
            rebalance_timeout_ms: all.then_some(60_000),
            topics: self.topics.clone().filter(|_| all),
            pattern: self.pattern.clone().filter(|_| all),
            owned: is_news.then(|| self.running.clone()),
            ..ConsumerHeartbeatRequest::default()
        }
    }

    /// Sends a heartbeat and receives the response, without applying its assignment.
    fn beat(&mut self, harness: &mut Harness) -> Result<(), ErrorCode> {
        let request = self.request();
        self.reported = request.owned.clone().or(self.reported.take());
        let answer = harness.consumer_heartbeat(request);
        match answer {
            Ok(reply) => {
                self.epoch = reply.member_epoch;
                self.interval_ms = reply.heartbeat_interval_ms;
                if let Some(assignment) = reply.assignment {
                    let topics = assignment.into_iter();
                    let topics = topics.map(|(id, indexes)| (id, indexes.into_iter().collect()));
                    self.pending = Some(topics.collect());
                }
                Ok(())
            }
            Err(error) => {
                self.reset();
                Err(error)
            }
        }
    }

    /// Drops all partitions, and rejoins with the next heartbeat.
    fn reset(&mut self) {
        (self.epoch, self.reported, self.pending) = (JOINING, None, None);
        self.running.clear();
    }

    /// Applies the pending assignment.
    fn apply_assignment(&mut self) {
        if let Some(pending) = self.pending.take() {
            self.running = pending;
        }
    }

    /// Sends a heartbeat and applies its assignment.
    fn follow(&mut self, harness: &mut Harness) {
        self.beat(harness).unwrap();
        self.apply_assignment();
    }

    fn count(&self) -> usize {
        each(&self.running).count()
    }
}

impl Harness {
    fn consumer_heartbeat(
        &mut self,
        request: ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let unique = Uuid(u128::from(self.token()).to_be_bytes());
        self.act(|groups, now, effects| groups.consumer_heartbeat(now, request, unique, effects))
    }

    /// Sends heartbeats until the group is stable.
    fn settle(&mut self, consumers: &mut [Consumer]) {
        for _ in 0..20 {
            self.pass_ms(1_000);
            for consumer in &mut *consumers {
                consumer.follow(self);
            }
            if self.describe_consumers().state == "Stable" {
                return;
            }
        }
        panic!("{:?}", self.describe_consumers());
    }

    fn describe_consumers(&self) -> DescribedConsumerGroup {
        self.groups.describe_consumer(GROUP)
    }
}

/// Partitions of the topic `t`.
fn of_t(indexes: impl IntoIterator<Item = i32>) -> Partitions {
    BTreeMap::from([(topic_id("t"), indexes.into_iter().collect())])
}
