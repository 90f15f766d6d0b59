//! Looks up offsets by position or timestamp at each partition's leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition};
use odeon_protocol::messages::ListOffsetsRequest;
use odeon_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use crate::metadata::by_topic;
use crate::retry::{Deadline, to_the_end};
use crate::{Client, ClientError, Isolation, Topic};

/// Selects the offset to look up in a partition.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # let producer = client.producer(Default::default())?;
/// # producer.send(odeon_client::Record::to("orders").value("paid")).await?;
/// use odeon_client::{Isolation, OffsetSpec, TopicPartition};
///
/// let orders = TopicPartition::new("orders", 0);
/// let wanted = [(orders.clone(), OffsetSpec::Timestamp(1_700_000_000_000))].into();
/// let found = client.admin().list_offsets(&wanted, Isolation::default()).await?;
/// assert_eq!(found[&orders].map(|found| found.offset), Some(0));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset after the last readable record.
    Latest,
    /// The offset of the record with the largest timestamp.
    MaxTimestamp,
    /// The first offset whose timestamp is at or after this time, in milliseconds since the Unix epoch.
    Timestamp(i64),
}

impl OffsetSpec {
    const fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::Timestamp(timestamp_ms) => timestamp_ms,
        }
    }
}

/// The result of an offset lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset.
    pub offset: Offset,
    /// The record's timestamp for a lookup by timestamp; otherwise -1.
    pub timestamp_ms: i64,
    /// The epoch of the leader that wrote the record, or -1 if the broker does not report it.
    pub leader_epoch: LeaderEpoch,
}

/// Partitions and what is asked about them.
pub(crate) type Wanted = BTreeMap<TopicPartition, OffsetSpec>;
pub(crate) type Found = BTreeMap<TopicPartition, Option<FoundOffset>>;

impl Client {
    /// Finds offsets; partitions without a record as late as asked for have none. Tries again
    /// while leaders move.
    ///
    /// # Errors
    /// A topic or partition does not exist, or the cluster does not answer in time.
    pub(crate) async fn list_offsets(
        &self,
        wanted: &Wanted,
        isolation: Isolation,
    ) -> Result<Found, ClientError> {
        let deadline = Deadline::after(self.clock(), self.config().api_timeout);
        let mut backoff = self.backoff();
        let mut found = Found::new();
        loop {
            let mut last = None;
            let mut by_leader: BTreeMap<NodeId, Wanted> = BTreeMap::new();
            for (partition, spec) in wanted.iter().filter(|(tp, _)| !found.contains_key(*tp)) {
                match self.leader_of(partition).await {
                    Ok(leader) => {
                        let asked = by_leader.entry(leader).or_default();
                        asked.insert(partition.clone(), *spec);
                    }
                    Err(error) if matches!(error, ClientError::NoLeader(_)) => last = Some(error),
                    Err(error) => return Err(error),
                }
            }
            let limit = self.config().api_timeout;
            let asked = self.ask_leaders(&by_leader, isolation, limit, &mut found);
            let passing = asked.await?;
            let Some(error) = passing.or(last) else {
                return Ok(found);
            };
            if !self.pause(&mut backoff, &deadline).await {
                return Err(error.after_retries(deadline.timeout()));
            }
            // The usual broker may have stale metadata. If this fails, the next attempt reports why.
            let missing = wanted.keys().filter(|one| !found.contains_key(*one));
            let mut topics: Vec<&str> = missing.map(|one| &*one.topic).collect();
            topics.dedup();
            let _ = Box::pin(self.refresh_elsewhere(&topics)).await;
        }
    }

    /// Makes sure that the cached leaders of replicated partitions are not deposed, as far as the replicas respond.
    /// A deposed leader reports an end offset that is too low, and a new client has no epoch to notice that by.
    pub(crate) async fn confirm_leaders(&self, wanted: &Wanted) -> Result<(), ClientError> {
        let mut replicated = Vec::new();
        for (partition, _) in wanted.iter().filter(|(_, spec)| **spec != OffsetSpec::Earliest) {
            let topic = self.topic(&partition.topic, false).await?;
            if topic.partition(partition.partition).is_some_and(|one| one.replicas.len() > 1) {
                replicated.push(partition.clone());
            }
        }
        self.refresh_from_replicas(&replicated).await;
        Ok(())
    }

    /// Asks each leader once, for at most `limit`, and adds what is found. Returns what may go better the
    /// next time.
    pub(crate) async fn ask_leaders(
        &self,
        by_leader: &BTreeMap<NodeId, Wanted>,
        isolation: Isolation,
        limit: Duration,
        found: &mut Found,
    ) -> Result<Option<ClientError>, ClientError> {
        let asks = by_leader.iter().map(|(leader, asked)| async move {
            let asked = self.ask_offsets(*leader, asked, isolation);
            let in_time = clock::timeout(&**self.clock(), limit, asked).await;
            in_time.unwrap_or_else(|_| {
                Err(ClientError::Timeout {
                    what: format!("offsets from broker {leader}"),
                    timeout_ms: limit.as_millis(),
                })
            })
        });
        let (mut last, mut failure) = (None, Ok(()));
        for (answer, asked) in join_all(asks).await.into_iter().zip(by_leader.values()) {
            match self.take_answer(answer, asked, found) {
                Err(error) if error.is_transient() => last = Some(error),
                taken => failure = failure.and(taken),
            }
        }
        failure.map(|()| last)
    }

    /// Returns a partition's leader. An unknown topic is looked up once, at another broker each time, because an
    /// isolated leader names itself indefinitely.
    pub(crate) async fn leader_now(
        &self,
        partition: &TopicPartition,
    ) -> Result<NodeId, ClientError> {
        let topic = match self.known_topic(&partition.topic) {
            Some(topic) => topic,
            None => Box::pin(self.ask_topic_elsewhere(&partition.topic)).await?,
        };
        self.leader_in(&topic, partition)
    }

    /// The leader of a partition. A topic that is not there is waited for.
    async fn leader_of(&self, partition: &TopicPartition) -> Result<NodeId, ClientError> {
        let topic = self.topic(&partition.topic, false).await?;
        self.leader_in(&topic, partition)
    }

    fn leader_in(&self, topic: &Topic, partition: &TopicPartition) -> Result<NodeId, ClientError> {
        let Some(found) = topic.partition(partition.partition) else {
            // It may have been added since.
            self.forget_topic(&partition.topic);
            let code = ErrorCode::UnknownTopicOrPartition.code();
            return Err(ClientError::refused(format!("partition {partition}"), code, None));
        };
        found.leader.ok_or_else(|| {
            self.forget_topic(&partition.topic);
            ClientError::NoLeader(partition.clone())
        })
    }

    async fn ask_offsets(
        &self,
        leader: NodeId,
        asked: &Wanted,
        isolation: Isolation,
    ) -> Result<Vec<(TopicPartition, i16, FoundOffset)>, ClientError> {
        let cluster = self.cluster();
        let entries = asked.iter().map(|(partition, spec)| {
            let entry = ListOffsetsPartition {
                partition_index: partition.partition,
                current_leader_epoch: cluster.leader_epoch(partition),
                timestamp: spec.timestamp(),
                ..Default::default()
            };
            (partition, entry)
        });
        let topics = by_topic(entries).into_iter();
        let topics = topics.map(|(name, partitions)| ListOffsetsTopic {
            name: name.to_string(),
            partitions,
            ..Default::default()
        });
        let timeout_ms = i32::try_from(self.config().request_timeout.as_millis());
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation.code(),
            topics: topics.collect(),
            timeout_ms: timeout_ms.unwrap_or(i32::MAX),
            ..Default::default()
        };
        let client = self.clone();
        let asked = async move { client.broker(leader).await?.call(&request).await };
        let response = to_the_end(asked).await?;
        let answers = response.topics.into_iter().flat_map(|topic| {
            let name: std::sync::Arc<str> = topic.name.into();
            topic.partitions.into_iter().map(move |answer| {
                let partition = TopicPartition::new(name.clone(), answer.partition_index);
                let found = FoundOffset {
                    offset: answer.offset,
                    timestamp_ms: answer.timestamp,
                    leader_epoch: answer.leader_epoch,
                };
                (partition, answer.error_code, found)
            })
        });
        Ok(answers.collect())
    }

    fn take_answer(
        &self,
        answer: Result<Vec<(TopicPartition, i16, FoundOffset)>, ClientError>,
        asked: &Wanted,
        found: &mut Found,
    ) -> Result<(), ClientError> {
        let forget_all = || asked.keys().for_each(|one| self.forget_topic(&one.topic));
        let answers = answer.inspect_err(|_| forget_all())?;
        let mut failure = None;
        for (partition, code, offset) in answers {
            // Every log has a start and an end. Only a search by timestamp can find nothing.
            let is_bound =
                matches!(asked.get(&partition), Some(OffsetSpec::Earliest | OffsetSpec::Latest));
            let code = match code {
                0 if is_bound && offset.offset < 0 => ErrorCode::OffsetNotAvailable.code(),
                code => code,
            };
            if code == 0 {
                found.insert(partition, Some(offset).filter(|found| found.offset >= 0));
                continue;
            }
            self.forget_topic(&partition.topic);
            let what = format!("find an offset of {partition}");
            // A permanent error must not be hidden by one that is retried.
            if failure.as_ref().is_none_or(ClientError::is_transient) {
                failure = Some(ClientError::refused(what, code, None));
            }
        }
        let missing = asked.keys().find(|one| !found.contains_key(*one));
        match (failure, missing) {
            (Some(error), _) => Err(error),
            (None, Some(partition)) => Err(ClientError::NoLeader(partition.clone())),
            (None, None) => Ok(()),
        }
    }
}
