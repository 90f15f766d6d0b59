//! Fails batches at their delivery timeout, with the reason why they were not delivered.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_model::NodeId;

use super::Sender;
use crate::ClientError;
use crate::producer::batch::Batch;

/// The failures that currently keep batches from being sent.
#[derive(Debug, Default)]
pub(super) struct Obstacles {
    /// Why the producer has no producer id.
    pub(super) identity: Option<ClientError>,
    /// Why the last metadata refresh did not find a topic.
    pub(super) topics: HashMap<Arc<str>, ClientError>,
    /// Why there is no connection to a broker.
    pub(super) brokers: HashMap<NodeId, ClientError>,
}

impl Sender {
    pub(super) fn expire(&mut self, now: Duration) {
        let expired = self.shared.lock().expire(now, &self.shared.rules);
        for batch in expired {
            let error = ClientError::Expired {
                partition: batch.partition.clone(),
                timeout_ms: self.config.delivery_timeout.as_millis(),
                last: self.last_cause(&batch, now),
            };
            self.give_up(batch, error);
        }
    }

    /// What keeps a batch from being sent now, or else the error of its last attempt.
    fn last_cause(&self, batch: &Batch, now: Duration) -> Option<String> {
        let (cluster, obstacles) = (self.client.cluster(), &self.obstacles);
        let partition = cluster.last_known_partition(&batch.partition);
        let leader =
            cluster.leader(&batch.partition.topic, batch.partition.partition).map(|(id, _)| id);
        let obstacle = obstacles.identity.as_ref().or_else(|| match leader {
            Some(leader) => obstacles.brokers.get(&leader),
            // A failed connection makes the producer forget the leader.
            None => obstacles.topics.get(&batch.partition.topic).or_else(|| {
                partition?.replicas.iter().find_map(|replica| obstacles.brokers.get(replica))
            }),
        });
        if let Some(cause) = obstacle.map(ToString::to_string).or_else(|| batch.last_error.clone())
        {
            return Some(cause);
        }
        let Some(leader) = leader else {
            return Some(ClientError::NoLeader(batch.partition.clone()).to_string());
        };
        let connection = self.nodes.get(&leader).and_then(|node| node.connection.as_ref());
        match connection.is_some_and(|connection| connection.throttled_until() > now) {
            true => Some(format!("broker {leader} throttles this client, which exceeds a quota")),
            // The batch waited behind others.
            false => self.shared.lock().last_error.clone(),
        }
    }
}
