//! The consumer's side of a fetch session with one broker (KIP-227). Pure.
//!
//! The first request lists all partitions and creates the session. Later ones list only what has changed, and the
//! broker omits partitions without news from its responses. At most one request is in flight.
//!
//! Kafka: `org.apache.kafka.clients.FetchSessionHandler`.

use std::collections::BTreeMap;

use odeon_model::{ErrorCode, Offset, PartitionId, TopicId, TopicPartition};
use odeon_protocol::messages::fetch_request::{FetchPartition, ForgottenTopic};
use odeon_protocol::messages::{FetchRequest, FetchResponse};

const NO_SESSION: i32 = 0;
/// The epoch of a full request. It closes the session that it names, and asks for a new one.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request that only closes its session.
const FINAL_EPOCH: i32 = -1;

/// What a broker remembers of this consumer's fetches.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    /// The epoch of the request in flight, or else of the next one.
    epoch: i32,
    topics: BTreeMap<String, SessionTopic>,
}

#[derive(Debug)]
struct SessionTopic {
    id: TopicId,
    partitions: BTreeMap<PartitionId, SessionPartition>,
}

#[derive(Debug)]
struct SessionPartition {
    sent: FetchPartition,
    high_watermark: Option<Offset>,
}

impl FetchSession {
    /// Turns a request that lists all wanted partitions into the session's next request.
    pub(super) fn prepare(&mut self, request: &mut FetchRequest) {
        if self.has_other_topic_ids(request) {
            self.epoch = INITIAL_EPOCH;
        }
        let mut before = std::mem::take(&mut self.topics);
        if self.epoch == INITIAL_EPOCH {
            before.clear();
        }
        for topic in &mut request.topics {
            let mut old = before.get_mut(&topic.topic);
            let new = self.topics.entry(topic.topic.clone()).or_insert_with(|| SessionTopic {
                id: topic.topic_id,
                partitions: BTreeMap::new(),
            });
            topic.partitions.retain(|wanted| {
                let old = old.as_mut().and_then(|old| old.partitions.remove(&wanted.partition));
                let partition = SessionPartition {
                    sent: wanted.clone(),
                    high_watermark: old.as_ref().and_then(|old| old.high_watermark),
                };
                new.partitions.insert(wanted.partition, partition);
                old.is_none_or(|old| old.sent != *wanted)
            });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let removed = before.into_iter().filter(|(_, topic)| !topic.partitions.is_empty());
        let removed = removed.map(|(name, topic)| ForgottenTopic {
            topic: name,
            topic_id: topic.id,
            partitions: topic.partitions.into_keys().collect(),
            ..Default::default()
        });
        request.forgotten_topics_data = removed.collect();
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
    }

    /// Whether a topic was recreated, or the request switches between topic names and topic ids.
    fn has_other_topic_ids(&self, request: &FetchRequest) -> bool {
        let used_names = self.topics.values().any(|topic| topic.id.is_zero());
        let uses_names = request.topics.iter().any(|topic| topic.topic_id.is_zero());
        used_names != uses_names
            || request.topics.iter().any(|topic| {
                let old = self.topics.get(&topic.topic);
                old.is_some_and(|old| old.id != topic.topic_id)
            })
    }

    /// Completes the request in flight with its response, or with `None` if there was none. Returns whether the broker
    /// rejected only the session, so that a full request can follow without a backoff.
    pub(super) fn complete(&mut self, response: Option<&FetchResponse>) -> bool {
        let epoch = std::mem::replace(&mut self.epoch, INITIAL_EPOCH);
        let Some(response) = response else {
            return false;
        };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                self.id = response.session_id;
                if self.id != NO_SESSION {
                    self.epoch = epoch.checked_add(1).unwrap_or(1);
                }
                false
            }
            ErrorCode::FetchSessionIdNotFound => {
                self.id = NO_SESSION;
                epoch != INITIAL_EPOCH
            }
            ErrorCode::InvalidFetchSessionEpoch | ErrorCode::FetchSessionTopicIdError => {
                epoch != INITIAL_EPOCH
            }
            _ => false,
        }
    }

    /// Remembers a high watermark, which the broker does not report again until it changes.
    pub(super) fn set_high_watermark(&mut self, of: &TopicPartition, offset: Offset) {
        let topic = self.topics.get_mut(&*of.topic);
        if let Some(partition) = topic.and_then(|topic| topic.partitions.get_mut(&of.partition)) {
            partition.high_watermark = (offset >= 0).then_some(offset);
        }
    }

    pub(super) fn high_watermark(&self, of: &TopicPartition) -> Option<Offset> {
        self.topics.get(&*of.topic)?.partitions.get(&of.partition)?.high_watermark
    }

    /// Returns the request that closes the session, if there is one.
    pub(super) fn close_request(&self) -> Option<FetchRequest> {
        (self.id != NO_SESSION).then(|| FetchRequest {
            session_id: self.id,
            session_epoch: FINAL_EPOCH,
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests;
