//! Describes log directories and the offsets and sizes of partitions, and accepts reported record losses.
//!
//! An unresponsive broker does not fail a description: its part is reported as an error or as unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, join3};
use odeon_kernel::clock::timeout;
use odeon_model::{ErrorCode, NodeId, Offset, RecordLoss, TieredStats, TopicPartition, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use odeon_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use odeon_protocol::messages::elect_leaders_request::TopicPartitions;
use odeon_protocol::messages::{CreateTopicsRequest, DescribeLogDirsRequest, ElectLeadersRequest};

use super::Admin;
use crate::error::check;
use crate::metadata::by_topic;
use crate::offsets::{Found, Wanted};
use crate::retry::to_the_end;
use crate::{ClientError, Isolation, OffsetSpec};

/// A log directory of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogDir {
    /// The absolute path.
    pub path: String,
    /// The reason, if the directory is offline.
    pub error: Option<ErrorCode>,
    /// The size of its file system, if the broker reports it.
    pub total_bytes: Option<u64>,
    /// The free space of its file system, if the broker reports it.
    pub usable_bytes: Option<u64>,
    /// The size of each replica in bytes, without copies that are being moved into the directory.
    pub replica_sizes: BTreeMap<TopicPartition, u64>,
    /// The lost and unreadable records of its replicas, up to 1,000 entries. Only Odeon reports them.
    pub losses: Vec<RecordLoss>,
    /// The tiered partitions that the broker leads. Only Odeon reports them.
    pub tiered: BTreeMap<TopicPartition, TieredStats>,
}

/// The log directories of each live broker, or why the broker did not report them.
pub type LogDirs = BTreeMap<NodeId, Result<Vec<LogDir>, ClientError>>;

/// The offsets and the size of a partition. A value is `None` if no broker reported it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStats {
    /// The log start offset.
    pub start_offset: Option<Offset>,
    /// The high watermark.
    pub end_offset: Option<Offset>,
    /// The size of the leader's replica in bytes, or of the largest replica if the leader did not report one.
    pub size_bytes: Option<u64>,
    /// The size of each replica that was reported, in bytes.
    pub replica_sizes: BTreeMap<NodeId, u64>,
    /// The state in tiered storage, if the partition uses it. The other sizes count only local segments.
    pub tiered: Option<TieredStats>,
}

/// How often offsets are requested. A leader rejects the request for a moment after its election.
const OFFSET_ATTEMPTS: usize = 4;

impl LogDir {
    /// Returns `None` if one of Odeon's tagged fields is malformed.
    fn read(result: DescribeLogDirsResult) -> Option<Self> {
        let losses =
            result.unknown_tagged_fields.iter().find(|field| field.tag == tags::RECORD_LOSS);
        let losses = str::from_utf8(losses.map_or(&[], |field| &field.value)).ok()?;
        let (mut replica_sizes, mut tiered) = (BTreeMap::new(), BTreeMap::new());
        for topic in result.topics {
            let name: Arc<str> = topic.name.into();
            for one in topic.partitions.iter().filter(|one| !one.is_future_key) {
                let partition = TopicPartition::new(name.clone(), one.partition_index);
                if let Some(json) = tiering_field(&one.unknown_tagged_fields) {
                    tiered.insert(partition.clone(), serde_json::from_slice(&json).ok()?);
                }
                replica_sizes.insert(partition, u64::try_from(one.partition_size).unwrap_or(0));
            }
        }
        Some(Self {
            path: result.log_dir,
            error: (result.error_code != 0).then(|| ErrorCode::from_code(result.error_code)),
            total_bytes: u64::try_from(result.total_bytes).ok(),
            usable_bytes: u64::try_from(result.usable_bytes).ok(),
            replica_sizes,
            tiered,
            losses: losses.lines().map(RecordLoss::from_line).collect::<Option<_>>()?,
        })
    }
}

fn tiering_field(fields: &[RawTaggedField]) -> Option<Bytes> {
    let field = fields.iter().find(|field| field.tag == tags::TIERED_STORAGE)?;
    Some(field.value.clone())
}

impl Admin {
    /// Describes the log directories of all live brokers, with the sizes of `partitions`, or of all partitions for
    /// `None`. Each broker is queried once, has `limit` to respond, and has its own result.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn log_dirs(
        &self,
        partitions: Option<&[TopicPartition]>,
        limit: Duration,
    ) -> Result<LogDirs, ClientError> {
        let (cluster, _) = self.client.refresh(Some(&[]), false).await?;
        let brokers = cluster.brokers.keys().copied().collect();
        Ok(self.log_dirs_of(brokers, partitions, limit).await)
    }

    pub(super) async fn log_dirs_of(
        &self,
        brokers: Vec<NodeId>,
        partitions: Option<&[TopicPartition]>,
        limit: Duration,
    ) -> LogDirs {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().map(|one| (one, one.partition))).into_iter();
            let topics = topics.map(|(topic, partitions)| DescribableLogDirTopic {
                topic: topic.to_string(),
                partitions,
                ..Default::default()
            });
            topics.collect()
        });
        let request = Arc::new(DescribeLogDirsRequest { topics, ..Default::default() });
        let mut requests = Vec::with_capacity(brokers.len());
        for broker in &brokers {
            requests.push(self.log_dirs_of_broker(*broker, Arc::clone(&request), limit));
        }
        brokers.into_iter().zip(join_all(requests).await).collect()
    }

    async fn log_dirs_of_broker(
        &self,
        broker: NodeId,
        request: Arc<DescribeLogDirsRequest>,
        limit: Duration,
    ) -> Result<Vec<LogDir>, ClientError> {
        let client = self.client.clone();
        let call = async move { client.broker(broker).await?.call(&*request).await };
        let what = || format!("the log directories of broker {broker}");
        let response = self.within(limit, what, to_the_end(Box::pin(call))).await?;
        check(|| format!("describe {}", what()), response.error_code, None)?;
        let dirs: Option<_> = response.results.into_iter().map(LogDir::read).collect();
        dirs.ok_or_else(|| ClientError::Malformed {
            address: format!("broker {broker}").into(),
            reason: "invalid list of lost records or tiered partitions".into(),
        })
    }

    /// Accepts the [losses](LogDir::losses) that a broker has reported for `partitions`, and clears the reports.
    ///
    /// **This can destroy records.** A follower discards those that its leader lacks, and a leader without other
    /// in-sync replicas skips those that are corrupt. They do so in the background, and report it as a new loss.
    ///
    /// # Errors
    /// The broker is unreachable or lacks this feature, or the caller lacks `Alter` on the cluster.
    pub async fn accept_losses(
        &self,
        broker: NodeId,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let topics = by_topic(partitions.iter().map(|one| (one, one.partition))).into_iter();
        let topics = topics.map(|(topic, partitions)| TopicPartitions {
            topic: topic.to_string(),
            partitions,
            ..Default::default()
        });
        let request = ElectLeadersRequest {
            // An invalid type, so that a broker which does not know the tag elects nothing.
            election_type: -1,
            topic_partitions: Some(topics.collect()),
            timeout_ms: self.timeout_ms(),
            unknown_tagged_fields: vec![RawTaggedField {
                tag: tags::RECORD_LOSS,
                value: Default::default(),
            }],
        };
        let client = self.client.clone();
        let call = async move { client.broker(broker).await?.call(&request).await };
        let response = to_the_end(Box::pin(call)).await?;
        check(|| format!("accept the losses of broker {broker}"), response.error_code, None)
    }

    /// Sends a request of `odeon topic restore` to any broker. Returns `None` if the broker lacks that feature.
    #[doc(hidden)]
    pub async fn restore_request(
        &self,
        json: Bytes,
        limit: Duration,
    ) -> Result<Option<Bytes>, ClientError> {
        let request = CreateTopicsRequest {
            unknown_tagged_fields: vec![RawTaggedField { tag: tags::TIERED_STORAGE, value: json }],
            ..Default::default()
        };
        let attempt = || async {
            let connection = self.client.any_broker().await?;
            let version = connection.version_up_to::<CreateTopicsRequest>(i16::MAX)?;
            connection.call_at(&request, version, limit).await
        };
        let response = self.client.patiently(attempt).await?;
        Ok(tiering_field(&response.unknown_tagged_fields))
    }

    /// Fails with a timeout if `call` takes longer than `limit`.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        what: impl FnOnce() -> String,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let result = timeout(&**self.client.clock(), limit, Box::pin(call)).await;
        result.unwrap_or_else(|_| {
            Err(ClientError::Timeout { what: what(), timeout_ms: limit.as_millis() })
        })
    }

    /// Returns the offsets and sizes of partitions, with an entry for each. The call does not wait for a partition
    /// without a leader, and each broker has `limit` to respond. Sizes need the `Describe` permission on the cluster.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn partition_stats(
        &self,
        partitions: &[TopicPartition],
        limit: Duration,
    ) -> Result<BTreeMap<TopicPartition, PartitionStats>, ClientError> {
        let topics: BTreeSet<&str> = partitions.iter().map(|one| &*one.topic).collect();
        let topics: Vec<&str> = topics.into_iter().collect();
        let (cluster, _) = self.client.refresh(Some(&topics), false).await?;
        let mut leaders = BTreeMap::new();
        for one in partitions {
            if let Some((leader, _)) = cluster.leader(&one.topic, one.partition) {
                leaders.insert(one.clone(), leader);
            }
        }
        let brokers = cluster.brokers.keys().copied().collect();
        let (starts, ends, log_dirs) = join3(
            Box::pin(self.available_offsets(&leaders, OffsetSpec::Earliest, limit)),
            Box::pin(self.available_offsets(&leaders, OffsetSpec::Latest, limit)),
            Box::pin(self.log_dirs_of(brokers, Some(partitions), limit)),
        )
        .await;
        let mut stats = BTreeMap::new();
        for partition in partitions {
            let offset = |found: &Found| Some(found.get(partition).copied().flatten()?.offset);
            let size_on = |(broker, dirs): (&NodeId, &Result<Vec<LogDir>, ClientError>)| {
                let mut dirs = dirs.iter().flatten();
                let size = dirs.find_map(|dir| dir.replica_sizes.get(partition))?;
                Some((*broker, *size))
            };
            let replica_sizes: BTreeMap<_, _> = log_dirs.iter().filter_map(size_on).collect();
            let of_leader = leaders.get(partition).and_then(|id| replica_sizes.get(id));
            let leader_dirs = leaders.get(partition).and_then(|id| log_dirs.get(id)?.as_ref().ok());
            let mut leader_dirs = leader_dirs.into_iter().flatten();
            let one = PartitionStats {
                tiered: leader_dirs.find_map(|dir| dir.tiered.get(partition).cloned()),
                start_offset: offset(&starts),
                end_offset: offset(&ends),
                size_bytes: of_leader.or(replica_sizes.values().max()).copied(),
                replica_sizes,
            };
            stats.insert(partition.clone(), one);
        }
        Ok(stats)
    }

    /// The offsets that the given leaders report.
    async fn available_offsets(
        &self,
        leaders: &BTreeMap<TopicPartition, NodeId>,
        spec: OffsetSpec,
        limit: Duration,
    ) -> Found {
        let (mut found, mut backoff) = (Found::new(), self.client.backoff());
        for attempt in 1..=OFFSET_ATTEMPTS {
            let mut by_leader: BTreeMap<NodeId, Wanted> = BTreeMap::new();
            for (partition, leader) in leaders {
                if !found.contains_key(partition) {
                    let wanted = by_leader.entry(*leader).or_default();
                    wanted.insert(partition.clone(), spec);
                }
            }
            let client = &self.client;
            let result = client.ask_leaders(&by_leader, Isolation::default(), limit, &mut found);
            let may_pass = matches!(result.await, Ok(Some(ClientError::Refused { .. })));
            if !may_pass || attempt == OFFSET_ATTEMPTS {
                break;
            }
            let pause = backoff.next_delay();
            client.clock().sleep(pause).await;
        }
        found
    }
}
