//! Transactions as coordinators and partitions see them, and those that hang (KIP-664).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_model::{NodeId, Offset, TopicPartition};
use odeon_protocol::messages::describe_producers_request::TopicRequest;
use odeon_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use odeon_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, ListTransactionsRequest,
    WriteTxnMarkersRequest,
};

use super::Admin;
use crate::ClientError;
use crate::coordinator::{Coordinated, Coordinator};
use crate::error::{check, check_complete, first_result};
use crate::metadata::by_topic;

/// A transactional id as returned by [`Admin::list_transactions`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
    /// The producer id.
    pub producer_id: i64,
    /// The state, such as `Ongoing`.
    pub state: String,
}

/// The current transaction of a transactional id, as its coordinator sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedTransaction {
    /// The transactional id.
    pub transactional_id: String,
    /// The state, such as `Ongoing`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// When the transaction started, in milliseconds since the Unix epoch.
    pub start_time_ms: Option<i64>,
    /// The partitions in the transaction.
    pub partitions: Vec<TopicPartition>,
}

/// A transaction that has written to a partition and has not ended there. `read_committed` consumers cannot read
/// beyond its start offset.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The epoch of the coordinator that wrote the producer's last marker, or -1.
    pub coordinator_epoch: i32,
    /// The offset of the transaction's first record.
    pub start_offset: Offset,
    /// The timestamp of the producer's last record, in milliseconds since the Unix epoch.
    pub last_timestamp_ms: i64,
}

impl Admin {
    /// Lists the transactional ids of all brokers, sorted by id.
    ///
    /// # Errors
    /// A broker rejects the request or does not respond. The list is never partial.
    pub async fn list_transactions(&self) -> Result<Vec<TransactionListing>, ClientError> {
        self.client.patiently(|| self.list_transactions_once()).await
    }

    async fn list_transactions_once(&self) -> Result<Vec<TransactionListing>, ClientError> {
        let (cluster, _) = self.client.refresh(Some(&[]), false).await?;
        if cluster.brokers.is_empty() {
            return Err(ClientError::no_brokers("list transactions"));
        }
        let request = ListTransactionsRequest::default();
        let mut listings = BTreeMap::new();
        for broker in cluster.brokers.keys() {
            let response = self.client.broker(*broker).await?.call(&request).await?;
            let what = || format!("list the transactions of broker {broker}");
            check(what, response.error_code, None)?;
            for one in response.transaction_states {
                let listing = TransactionListing {
                    transactional_id: one.transactional_id.clone(),
                    coordinator: *broker,
                    producer_id: one.producer_id,
                    state: one.transaction_state,
                };
                listings.insert(one.transactional_id, listing);
            }
        }
        Ok(listings.into_values().collect())
    }

    /// Describes the current transaction of a transactional id.
    ///
    /// # Errors
    /// The id does not exist, or the coordinator rejects the request or does not respond.
    pub async fn describe_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<DescribedTransaction, ClientError> {
        let kind = Coordinated::TransactionalId;
        let mut coordinator = Coordinator::of(kind, self.client.clone(), transactional_id);
        let timeout = self.client.config().request_timeout;
        let request = |_| DescribeTransactionsRequest {
            transactional_ids: vec![transactional_id.to_owned()],
            ..Default::default()
        };
        let response = coordinator
            .call::<DescribeTransactionsRequest>(i16::MAX, timeout, request, |response| {
                let states = &response.transaction_states;
                states.first().map_or(0, |one| one.error_code)
            })
            .await?;
        let what = || format!("describe transactional id '{transactional_id}'");
        let state = response.transaction_states.into_iter().next();
        let state = state.ok_or_else(|| ClientError::no_result(what()))?;
        check(what, state.error_code, None)?;
        let mut partitions = Vec::new();
        for topic in state.topics {
            let name: Arc<str> = topic.topic.into();
            let indexes = topic.partitions.into_iter();
            partitions.extend(indexes.map(|index| TopicPartition::new(name.clone(), index)));
        }
        partitions.sort();
        Ok(DescribedTransaction {
            transactional_id: state.transactional_id,
            state: state.transaction_state,
            producer_id: state.producer_id,
            producer_epoch: state.producer_epoch,
            timeout_ms: state.transaction_timeout_ms,
            start_time_ms: Some(state.transaction_start_time_ms).filter(|time| *time >= 0),
            partitions,
        })
    }

    /// Returns the open transactions of partitions, as their leaders see them.
    ///
    /// # Errors
    /// A partition has no leader, or a leader rejects the request or does not respond.
    pub async fn open_transactions(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        self.client.patiently(|| self.open_transactions_once(partitions)).await
    }

    async fn open_transactions_once(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let mut open = Vec::new();
        let mut missing: BTreeSet<_> = partitions.iter().cloned().collect();
        for (leader, led) in self.by_current_leader(partitions).await? {
            let topics = by_topic(led.iter().map(|one| (one, one.partition))).into_iter();
            let topics = topics.map(|(name, partition_indexes)| TopicRequest {
                name: name.to_string(),
                partition_indexes,
                ..Default::default()
            });
            let request =
                DescribeProducersRequest { topics: topics.collect(), ..Default::default() };
            let response = self.client.broker(leader).await?.call(&request).await?;
            for topic in response.topics {
                for one in topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), one.partition_index);
                    missing.remove(&partition);
                    let what = || format!("describe the producers of {partition}");
                    check(what, one.error_code, one.error_message.as_ref())?;
                    let producers = one.active_producers.iter();
                    let producers = producers.filter(|state| state.current_txn_start_offset >= 0);
                    open.extend(producers.map(|state| OpenTransaction {
                        partition: partition.clone(),
                        producer_id: state.producer_id,
                        producer_epoch: i16::try_from(state.producer_epoch).unwrap_or(i16::MAX),
                        coordinator_epoch: state.coordinator_epoch,
                        start_offset: state.current_txn_start_offset,
                        last_timestamp_ms: state.last_timestamp,
                    }));
                }
            }
        }
        check_complete(|| "describe producers".to_owned(), &missing)?;
        open.sort_by_key(|one| (one.partition.clone(), one.start_offset));
        Ok(open)
    }

    async fn by_current_leader(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<NodeId, Vec<TopicPartition>>, ClientError> {
        let topics: BTreeSet<&str> = partitions.iter().map(|one| &*one.topic).collect();
        let topics: Vec<&str> = topics.into_iter().collect();
        let (cluster, _) = self.client.refresh(Some(&topics), false).await?;
        let mut led: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for one in partitions {
            let leader = cluster.leader(&one.topic, one.partition);
            let (leader, _) = leader.ok_or_else(|| ClientError::NoLeader(one.clone()))?;
            led.entry(leader).or_default().push(one.clone());
        }
        Ok(led)
    }

    /// Returns the open transactions that no coordinator will end, among those whose last record is at least `min_age`
    /// old. The caller needs the `Describe` permission on all transactional ids: a transaction whose id is hidden
    /// from the caller appears to hang.
    ///
    /// # Errors
    /// A partition has no leader, or a broker rejects a request or does not respond.
    pub async fn hanging_transactions(
        &self,
        partitions: &[TopicPartition],
        min_age: Duration,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let min_age_ms = i64::try_from(min_age.as_millis()).unwrap_or(i64::MAX);
        let latest_ms = self.client.clock().now_ms().saturating_sub(min_age_ms);
        let mut candidates = Box::pin(self.open_transactions(partitions)).await?;
        candidates.retain(|one| min_age.is_zero() || one.last_timestamp_ms <= latest_ms);
        if candidates.is_empty() {
            return Ok(candidates);
        }
        Box::pin(self.check_coordinators_are_online()).await?;
        let producers: BTreeSet<i64> = candidates.iter().map(|one| one.producer_id).collect();
        let mut coordinated = BTreeSet::new();
        for listing in Box::pin(self.list_transactions()).await? {
            if producers.contains(&listing.producer_id) {
                let id = &listing.transactional_id;
                for partition in Box::pin(self.describe_transaction(id)).await?.partitions {
                    coordinated.insert((listing.producer_id, partition));
                }
            }
        }
        candidates.retain(|one| !coordinated.contains(&(one.producer_id, one.partition.clone())));
        // A transaction may have ended normally between the requests.
        let partitions: BTreeSet<_> = candidates.iter().map(|one| one.partition.clone()).collect();
        let partitions: Vec<_> = partitions.into_iter().collect();
        let still_open = Box::pin(self.open_transactions(&partitions)).await?;
        let still_open: BTreeSet<_> =
            still_open.into_iter().map(|one| (one.partition, one.start_offset)).collect();
        candidates.retain(|one| still_open.contains(&(one.partition.clone(), one.start_offset)));
        Ok(candidates)
    }

    /// No broker lists the transactions of an offline coordinator, so they would appear to hang.
    async fn check_coordinators_are_online(&self) -> Result<(), ClientError> {
        const TOPIC: &str = "__transaction_state";
        let (cluster, _) = self.client.refresh(Some(&[TOPIC]), false).await?;
        let partitions = cluster.topic(TOPIC).map_or(&[][..], |one| &one.partitions);
        match partitions.iter().find(|one| one.leader.is_none()) {
            Some(one) => Err(ClientError::NoLeader(TopicPartition::new(TOPIC, one.index))),
            None => Ok(()),
        }
    }

    /// Aborts a transaction in one partition, without its coordinator. Use it only for a transaction that
    /// [hangs](Admin::hanging_transactions): any other may still be committed in its other partitions.
    ///
    /// # Errors
    /// The partition's leader rejects the request or does not respond.
    pub async fn abort_transaction(&self, open: &OpenTransaction) -> Result<(), ClientError> {
        self.client.patiently(|| self.abort_transaction_once(open)).await
    }

    async fn abort_transaction_once(&self, open: &OpenTransaction) -> Result<(), ClientError> {
        let partition = &open.partition;
        let request = WriteTxnMarkersRequest {
            markers: vec![WritableTxnMarker {
                producer_id: open.producer_id,
                producer_epoch: open.producer_epoch,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: partition.topic.to_string(),
                    partition_indexes: vec![partition.partition],
                    ..Default::default()
                }],
                coordinator_epoch: open.coordinator_epoch.max(0),
                ..Default::default()
            }],
            ..Default::default()
        };
        let leaders = self.by_current_leader(std::slice::from_ref(partition));
        for leader in leaders.await?.into_keys() {
            let response = self.client.broker(leader).await?.call(&request).await?;
            let what = || format!("abort a transaction in {partition}");
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let result = first_result(what, topics.flat_map(|topic| &topic.partitions))?;
            check(what, result.error_code, None)?;
        }
        Ok(())
    }
}
