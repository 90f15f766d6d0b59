//! A producer's cached topics, and the choice of a partition for each record.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_kernel::Rng;
use odeon_model::{ErrorCode, PartitionId, TopicPartition};

use super::{ProducerConfig, Record};
use crate::partitioner::{Sticky, partition_for_key};
use crate::{ClientError, Topic};

/// The most bytes for one partition before another is chosen, so that a slow producer still spreads its records.
const STICKY_BYTES: usize = 16 * 1024;

/// The topics that a producer writes to. The previous record's topic is checked first, because it usually matches.
#[derive(Debug, Default)]
pub(super) struct Routes {
    recent: Option<Route>,
    others: HashMap<Arc<str>, Sticky>,
}

#[derive(Debug)]
struct Route {
    topic: Arc<Topic>,
    /// Where records go that name neither partition nor key.
    sticky: Sticky,
}

impl Routes {
    /// Chooses a record's partition. `newest` is the topic's current metadata. Without it, the result is `None` if
    /// the cached metadata is missing or insufficient.
    pub(super) fn choose(
        &mut self,
        record: &Record,
        newest: Option<&Arc<Topic>>,
        config: &ProducerConfig,
        rng: &Rng,
    ) -> Result<Option<PartitionId>, ClientError> {
        let route = match (newest, &mut self.recent) {
            (Some(topic), _) => self.turn_to(topic),
            (None, Some(recent)) if recent.topic.name == record.topic => recent,
            (None, _) => return Ok(None),
        };
        match route.choose(record, config, rng) {
            Ok(partition) => Ok(Some(partition)),
            Err(_) if newest.is_none() => Ok(None),
            Err(index) => {
                let topic = &route.topic;
                let last = topic.partitions.last().map_or(-1, |one| one.index);
                let partition = TopicPartition::new(Arc::clone(&topic.name), index);
                Err(ClientError::refused(
                    format!("write to {partition}"),
                    ErrorCode::UnknownTopicOrPartition.code(),
                    Some(format!("the topic has partitions 0 to {last}")),
                ))
            }
        }
    }

    /// Makes the next record look up the client's metadata again, which may be newer.
    pub(super) fn forget(&mut self) {
        if let Some(Route { topic, sticky }) = self.recent.take() {
            self.others.insert(Arc::clone(&topic.name), sticky);
        }
    }

    fn turn_to(&mut self, topic: &Arc<Topic>) -> &mut Route {
        self.forget();
        let sticky = self.others.remove(&topic.name);
        self.recent
            .insert(Route { topic: Arc::clone(topic), sticky: sticky.unwrap_or_else(Sticky::new) })
    }
}

impl Route {
    /// The partition, or the index of one that the topic does not have.
    fn choose(
        &mut self,
        record: &Record,
        config: &ProducerConfig,
        rng: &Rng,
    ) -> Result<PartitionId, PartitionId> {
        let topic = &*self.topic;
        let own = || config.partitioner.as_ref()?.choose(record, topic);
        if let Some(index) = record.partition.or_else(own) {
            let partition = topic.partition(index);
            return partition.map(|one| one.index).ok_or(index);
        }
        let count = u32::try_from(topic.partitions.len()).unwrap_or(0);
        match &record.key {
            _ if count == 0 => Err(0),
            Some(key) => Ok(partition_for_key(key, count)),
            None => {
                let (bytes, limit) = (record.size_bytes(), config.batch_bytes.min(STICKY_BYTES));
                self.sticky.choose(topic, bytes, limit, rng).ok_or(0)
            }
        }
    }
}
