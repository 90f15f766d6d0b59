//! A transactional producer and a `read_committed` reader. Like Kafka's clients, the producer retries after a lost
//! response or a retriable error, and returns other errors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::Request;
use odeon_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use odeon_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use odeon_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FetchRequest,
    FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, TxnOffsetCommitRequest,
};
use odeon_records::{BatchBuilder, Limits, RecordView, records, split_batches};

use super::ops::AttemptError;
use super::topic::Retries;
use super::{ClusterClient, Lost, TestCluster};
use crate::node::produce_request;
use crate::requests::fetch_request;

/// The version of the transaction protocol that a producer uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Before KIP-890: it adds partitions itself, and keeps its epoch.
    Classic,
    /// Transactions version 2.
    Second,
}

/// How long a request is retried. A simulation's faults end sooner.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The key types of FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// A producer with a transactional id.
#[derive(Debug)]
pub struct TransactionalProducer {
    client: ClusterClient,
    id: String,
    protocol: Protocol,
    /// Its producer id and epoch.
    producer: (i64, i16),
    /// The next sequence of each partition.
    sequences: BTreeMap<(String, i32), i32>,
    /// The partitions that it has explicitly added to the open transaction.
    added: BTreeSet<(String, i32)>,
    /// The request that ended its last transaction.
    last_end: Option<EndTxnRequest>,
}

impl TransactionalProducer {
    /// Creates a producer that has no producer id yet.
    pub fn new(cluster: &TestCluster, id: &str, protocol: Protocol) -> Self {
        Self {
            client: cluster.client(id),
            id: id.to_owned(),
            protocol,
            producer: (-1, -1),
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
            last_end: None,
        }
    }

    /// Its producer id and epoch.
    pub fn producer(&self) -> (i64, i16) {
        self.producer
    }

    /// Sends InitProducerId, which aborts the id's open transaction and fences its earlier producers.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub async fn take_over(&mut self, timeout_ms: i32) -> Result<(), ErrorCode> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let taken = self.call(5, &request, |response| response.error_code).await?;
        self.added.clear();
        self.last_end = None;
        self.begin_as((taken.producer_id, taken.producer_epoch));
        Ok(())
    }

    fn begin_as(&mut self, producer: (i64, i16)) {
        if std::mem::replace(&mut self.producer, producer) != producer {
            self.sequences.clear();
        }
    }

    /// Writes a value in the transaction, and returns its offset.
    ///
    /// # Errors
    /// An error that is not retriable.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: i32,
        value: &str,
    ) -> Result<i64, ErrorCode> {
        let target = (topic.to_owned(), partition);
        if self.protocol == Protocol::Classic && !self.added.contains(&target) {
            self.add(topic, partition).await?;
            self.added.insert(target.clone());
        }
        let (id, epoch) = self.producer;
        let sequence = *self.sequences.entry(target.clone()).or_default();
        let mut batch = BatchBuilder::new().producer(id, epoch, sequence).transactional(true);
        // The value is also the key, so that compaction keeps the record.
        let bytes = Some(value.as_bytes());
        batch.push(1_000, bytes, bytes, &[]).expect("it is small");
        let batch = batch.build().expect("it has a record").into();
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            ..produce_request(topic, partition, batch)
        };
        let version = match self.protocol {
            Protocol::Classic => 11,
            Protocol::Second => 12,
        };
        let cluster = self.client.cluster().clone();
        let mut retries = Retries::new(&cluster, topic).with_timeout(TIMEOUT);
        loop {
            let via = retries.next().await;
            let leader = match self.client.find_leader(via, topic, partition).await {
                Ok(leader) => leader,
                Err(error) => {
                    retries.error = Some(error);
                    continue;
                }
            };
            let response = self.client.call(leader, version, &request).await;
            retries.error = match response {
                Err(Lost) => Some(AttemptError::Lost),
                Ok(mut response) => {
                    let found = response.responses.remove(0).partition_responses.remove(0);
                    match ErrorCode::from_code(found.error_code) {
                        ErrorCode::None => {
                            self.sequences.insert(target, sequence + 1);
                            return Ok(found.base_offset);
                        }
                        code if code.is_retriable() => Some(AttemptError::Code(code)),
                        code => return Err(code),
                    }
                }
            };
        }
    }

    /// AddPartitionsToTxn, as producers did before KIP-890.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub async fn add(&mut self, topic: &str, partition: i32) -> Result<(), ErrorCode> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code = |response: &odeon_protocol::messages::AddPartitionsToTxnResponse| {
            let topic = response.results_by_topic_v3_and_below.first();
            topic.map_or(0, |topic| topic.results_by_partition[0].partition_error_code)
        };
        self.call(3, &request, code).await.map(drop)
    }

    /// Commits a group's offset in the transaction.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub async fn commit_offset(
        &mut self,
        group: &str,
        (topic, partition): (&str, i32),
        offset: i64,
    ) -> Result<(), ErrorCode> {
        let (producer_id, producer_epoch) = self.producer;
        if self.protocol == Protocol::Classic {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id.clone(),
                producer_id,
                producer_epoch,
                group_id: group.to_owned(),
                ..Default::default()
            };
            self.call(3, &request, |response| response.error_code).await?;
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: group.to_owned(),
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: topic.to_owned(),
                partitions: vec![TxnOffsetCommitRequestPartition {
                    partition_index: partition,
                    committed_offset: offset,
                    committed_leader_epoch: -1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let version = match self.protocol {
            Protocol::Classic => 4,
            Protocol::Second => 5,
        };
        self.call_coordinator((GROUP, group), version, &request, |response| {
            response.topics[0].partitions[0].error_code
        })
        .await
        .map(drop)
    }

    /// Commits or aborts the transaction.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub async fn end(&mut self, commit: bool) -> Result<(), ErrorCode> {
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed: commit,
            ..Default::default()
        };
        let version = match self.protocol {
            Protocol::Classic => 4,
            Protocol::Second => 5,
        };
        let ended = self.call(version, &request, |response| response.error_code).await?;
        self.added.clear();
        if self.protocol == Protocol::Second {
            self.begin_as((ended.producer_id, ended.producer_epoch));
            self.last_end = Some(request);
        }
        Ok(())
    }

    /// Sends the last EndTxn again with the opposite result, like a delayed request, and returns the response's code.
    /// Only transactions version 2 can distinguish it from a request for the next transaction.
    pub async fn send_late_opposite_end(&mut self) -> Option<ErrorCode> {
        let late = self.last_end.take()?;
        let late = EndTxnRequest { committed: !late.committed, ..late };
        let (id, via) = (self.id.clone(), *self.client.cluster().running().first()?);
        let coordinator = self.coordinator(via, TRANSACTION, &id).await?;
        let response = self.client.call(coordinator, 5, &late).await.ok()?;
        Some(ErrorCode::from_code(response.error_code))
    }

    /// Sends a request to the transaction coordinator, with retries.
    async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        let id = self.id.clone();
        self.call_coordinator((TRANSACTION, &id), version, request, code).await
    }

    async fn call_coordinator<R: Request>(
        &mut self,
        (key_type, key): (i8, &str),
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        let cluster = self.client.cluster().clone();
        let mut retries = Retries::new(&cluster, key).with_timeout(TIMEOUT);
        loop {
            let via = retries.next().await;
            let Some(coordinator) = self.coordinator(via, key_type, key).await else {
                continue;
            };
            retries.error = match self.client.call(coordinator, version, request).await {
                Err(Lost) => Some(AttemptError::Lost),
                Ok(response) => match ErrorCode::from_code(code(&response)) {
                    ErrorCode::None => return Ok(response),
                    code if code.is_retriable() => Some(AttemptError::Code(code)),
                    code => return Err(code),
                },
            };
        }
    }

    async fn coordinator(&mut self, via: NodeId, key_type: i8, key: &str) -> Option<NodeId> {
        let request =
            FindCoordinatorRequest { key: key.to_owned(), key_type, ..Default::default() };
        let response = self.client.call(via, 3, &request).await.ok()?;
        (response.error_code == 0).then_some(response.node_id)
    }
}

/// The values that a `read_committed` consumer reads from a partition: up to the last stable offset, without aborted
/// transactions. `None` if a request fails.
pub async fn read_committed(
    client: &mut ClusterClient,
    via: NodeId,
    topic: &str,
    partition: i32,
) -> Option<Vec<String>> {
    let leader = client.find_leader(via, topic, partition).await.ok()?;
    let (records, _) = committed_records(client, leader, (topic, partition), 0).await?;
    let text =
        |one: RecordView| String::from_utf8_lossy(&one.value.unwrap_or_default()).into_owned();
    Some(records.into_iter().map(text).collect())
}

/// Returns the committed records from the offset `next` on, and whether they reach the high watermark. `None` if a
/// request fails.
///
/// # Panics
/// A batch cannot be decoded.
pub async fn committed_records(
    client: &mut ClusterClient,
    leader: NodeId,
    target: (&str, i32),
    mut next: i64,
) -> Option<(Vec<RecordView>, bool)> {
    let mut committed = Vec::new();
    // The producers that are inside an aborted transaction at the current offset.
    let mut aborted: BTreeSet<i64> = BTreeSet::new();
    loop {
        let request =
            FetchRequest { isolation_level: 1, ..fetch_request(target, next, 0, 1 << 20) };
        let mut response = client.call(leader, 12, &request).await.ok()?;
        let found = response.responses.pop()?.partitions.pop()?;
        if found.error_code != 0 {
            return None;
        }
        let mut begins = found.aborted_transactions.unwrap_or_default();
        begins.sort_by_key(|one| one.first_offset);
        let mut begins = begins.into_iter().peekable();
        let set = Some(found.records.unwrap_or_default()).filter(crate::records::is_intact)?;
        let before = next;
        for batch in split_batches(set) {
            let (header, bytes) = batch.expect("whole batches");
            while let Some(begun) = begins.next_if(|one| one.first_offset <= header.last_offset()) {
                aborted.insert(begun.producer_id);
            }
            next = header.next_offset();
            if header.is_control() {
                aborted.remove(&header.producer_id);
            } else if !(header.is_transactional() && aborted.contains(&header.producer_id)) {
                let all =
                    records(&bytes, Limits::default()).map(|one| one.expect("a whole record"));
                committed.extend(all.filter(|one| one.offset >= before));
            }
        }
        if next == before {
            return Some((committed, next >= found.high_watermark));
        }
    }
}
