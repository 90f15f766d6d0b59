//! One cluster, and the reads that a mirror sends to both of its clusters.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_client::raw::{self, Connections, RawConnection};
use odeon_client::{Admin, Client, ClientError, Cluster, Isolation, NewTopic, OffsetSpec, Topic};
use odeon_kernel::SharedClock;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicId, TopicPartition};
use odeon_protocol::Request;
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_protocol::messages::fetch_response::PartitionData;
use odeon_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use odeon_protocol::messages::{FetchRequest, ListOffsetsRequest};

use crate::{MirrorError, Offsets};

/// The timestamps with which ListOffsets requests the two ends of a log.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;

/// A result for each partition.
pub(crate) type PerPartition<T> = BTreeMap<TopicPartition, Result<T, ClientError>>;

/// A client, and the id of the cluster that it must stay connected to.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) client: Client,
    pub(crate) id: String,
    /// For requests that do not wait long.
    connections: Connections,
    /// A quota or a slow store blocks these, and must not delay the others.
    fetch_connections: Connections,
    /// Whether `socket.request.max.bytes` was unknown at the last attempt, so that the warning is not repeated.
    pub(crate) has_assumed_request_limit: Arc<AtomicBool>,
}

/// Where a partition's requests go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) broker: NodeId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) topic_id: TopicId,
}

/// The current metadata of some topics.
#[derive(Debug)]
pub(crate) struct Metadata {
    cluster: Arc<Cluster>,
    errors: HashMap<String, ErrorCode>,
}

impl Metadata {
    pub(crate) fn topic(&self, name: &str) -> Result<&Arc<Topic>, ClientError> {
        self.cluster.topic(name).ok_or_else(|| {
            let code = self.errors.get(name).copied();
            let code = code.unwrap_or(ErrorCode::UnknownTopicOrPartition);
            rejection(format!("topic '{name}'"), code, None)
        })
    }

    pub(crate) fn leader(&self, partition: &TopicPartition) -> Result<Leader, ClientError> {
        let topic = self.topic(&partition.topic)?;
        let leader = topic.partition(partition.partition).and_then(|found| {
            Some(Leader { broker: found.leader?, epoch: found.leader_epoch, topic_id: topic.id })
        });
        leader.ok_or_else(|| ClientError::NoLeader(partition.clone()))
    }
}

/// A Fetch request with `read_uncommitted` and without a session.
#[derive(Debug, Clone)]
pub(crate) struct Fetch {
    /// The broker serves them in this order.
    pub(crate) partitions: Vec<(TopicPartition, Leader, Offset)>,
    pub(crate) min_bytes: i32,
    pub(crate) max_bytes: i32,
    pub(crate) max_wait_ms: i32,
}

/// The response to a [`Fetch`].
#[derive(Debug)]
pub(crate) struct Fetched {
    /// A result for each requested partition, unless the response is throttled.
    pub(crate) partitions: PerPartition<PartitionData>,
    /// How long a quota delays the next request.
    pub(crate) throttle: Duration,
}

impl Endpoint {
    pub(crate) fn new(client: Client) -> Result<Self, MirrorError> {
        let id = client.cluster().id.clone();
        let missing = || MirrorError::Rejected("a cluster did not report its id".to_owned());
        Ok(Self {
            id: id.ok_or_else(missing)?,
            connections: Connections::new(&client),
            fetch_connections: Connections::new(&client),
            has_assumed_request_limit: Arc::default(),
            client,
        })
    }

    pub(crate) fn admin(&self) -> Admin {
        self.client.admin()
    }

    pub(crate) fn clock(&self) -> &SharedClock {
        &self.client.config().clock
    }

    /// A connection for requests that one broker must serve.
    pub(crate) async fn any_broker(&self) -> Result<RawConnection, ClientError> {
        self.connections.any().await
    }

    /// Sends a request once to a broker, or to any broker for `None`.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: Option<NodeId>,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_up_to(broker, i16::MAX, request).await
    }

    /// As [`Endpoint::call`], in a version of at most `newest`.
    pub(crate) async fn call_up_to<R: Request>(
        &self,
        broker: Option<NodeId>,
        newest: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let connection = match broker {
            Some(broker) => self.connections.to(broker).await?,
            None => self.connections.any().await?,
        };
        let timeout = self.client.config().request_timeout;
        connection.call(newest, request, timeout).await
    }

    /// Fetches the metadata of all topics that the client may describe. Fails if it is another cluster's.
    pub(crate) async fn cluster(&self) -> Result<Arc<Cluster>, ClientError> {
        let cluster = self.admin().cluster().await?;
        self.check_id(cluster.id.as_deref()).map(|()| cluster)
    }

    /// Fetches the metadata of some topics. Fails if it is another cluster's.
    pub(crate) async fn metadata<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Result<Metadata, ClientError> {
        let topics = Vec::from_iter(BTreeSet::from_iter(topics));
        let (cluster, errors) = raw::refresh(&self.client, &topics).await?;
        self.check_id(cluster.id.as_deref())?;
        Ok(Metadata { cluster, errors })
    }

    pub(crate) fn check_id(&self, id: Option<&str>) -> Result<(), ClientError> {
        match id {
            Some(id) if id != self.id => Err(rejection(
                format!("cluster {}", self.id),
                ErrorCode::InconsistentClusterId,
                Some(format!("its address now leads to cluster {id}")),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the log starts or ends of all partitions, from confirmed leaders, or fails after the API timeout.
    pub(crate) async fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
        isolation: Isolation,
    ) -> Result<Offsets, ClientError> {
        let wanted = partitions.iter().map(|one| (one.clone(), spec)).collect();
        let found = self.admin().list_offsets(&wanted, isolation).await?;
        self.check_id(self.client.cluster().id.as_deref())?;
        let offsets = partitions.iter().map(|one| match found.get(one) {
            Some(Some(found)) => Ok((one.clone(), found.offset)),
            _ => Err(ClientError::NoLeader(one.clone())),
        });
        offsets.collect()
    }

    /// Requests [`EARLIEST`] or [`LATEST`] from each leader once. Each partition has its own result.
    pub(crate) async fn offsets_once(
        &self,
        leaders: &BTreeMap<TopicPartition, Leader>,
        timestamp: i64,
    ) -> PerPartition<Offset> {
        let by_broker = group(leaders, |(_, leader)| leader.broker);
        let calls = by_broker.iter().map(|(broker, led)| async move {
            let topics = led.chunk_by(|a, b| a.0.topic == b.0.topic).map(|run| {
                let partitions = run.iter().map(|(one, leader)| ListOffsetsPartition {
                    partition_index: one.partition,
                    current_leader_epoch: leader.epoch,
                    timestamp,
                    ..Default::default()
                });
                ListOffsetsTopic {
                    name: run[0].0.topic.to_string(),
                    partitions: partitions.collect(),
                    ..Default::default()
                }
            });
            let request = ListOffsetsRequest {
                replica_id: -1,
                topics: topics.collect(),
                timeout_ms: self.timeout_ms(),
                ..Default::default()
            };
            let results = self.call(Some(*broker), &request).await.map(|response| {
                let mut results = PerPartition::new();
                for topic in response.topics {
                    for one in topic.partitions {
                        let partition = TopicPartition::new(&*topic.name, one.partition_index);
                        let mut result =
                            check("find an offset of", &partition, one.error_code, None);
                        if result.is_ok() && one.offset < 0 {
                            result = Err(ClientError::NoLeader(partition.clone()));
                        }
                        results.insert(partition, result.map(|()| one.offset));
                    }
                }
                results
            });
            complete(led.iter().map(|(one, _)| *one), results)
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Creates the topics that do not exist. With `may_lower`, a topic gets fewer replicas if the nodes are too few.
    pub(crate) async fn create_topics(
        &self,
        mut topics: Vec<NewTopic>,
        may_lower: bool,
    ) -> Result<BTreeMap<String, Result<(), ClientError>>, ClientError> {
        let mut results = BTreeMap::new();
        while !topics.is_empty() {
            let mut unplaced = BTreeSet::new();
            for (name, result) in self.admin().create_topics(&topics, false).await? {
                let code = result.as_ref().err().and_then(ClientError::code);
                if may_lower && code == Some(ErrorCode::InvalidReplicationFactor) {
                    unplaced.insert(name.clone());
                }
                let exists = code == Some(ErrorCode::TopicAlreadyExists);
                results.insert(name, if exists { Ok(()) } else { result.map(drop) });
            }
            // Only the controller can tell, because metadata omits the nodes that are down.
            let live = i16::try_from(self.client.cluster().brokers.len()).unwrap_or(i16::MAX);
            topics.retain_mut(|topic| {
                topic.replication_factor = topic.replication_factor.map(|factor| factor - 1);
                unplaced.contains(&topic.name) && topic.replication_factor >= Some(live.max(1))
            });
        }
        Ok(results)
    }

    /// Sends a fetch for records that exist, and repeats it while a quota leaves the response empty.
    pub(crate) async fn fetch(
        &self,
        broker: NodeId,
        fetch: &Fetch,
    ) -> Result<PerPartition<PartitionData>, ClientError> {
        let deadline = self.clock().monotonic() + self.client.config().api_timeout;
        while self.clock().monotonic() < deadline {
            let connection = self.fetch_connections.to(broker).await?;
            let fetched = self.fetch_on(&connection, fetch).await?;
            if !fetched.partitions.is_empty() {
                return Ok(fetched.partitions);
            }
            self.clock().sleep(fetched.throttle).await;
        }
        Err(rejection("fetch".to_owned(), ErrorCode::ThrottlingQuotaExceeded, None))
    }

    /// Sends a fetch once.
    pub(crate) async fn fetch_on(
        &self,
        connection: &RawConnection,
        fetch: &Fetch,
    ) -> Result<Fetched, ClientError> {
        let mut names = BTreeMap::new();
        let mut request = FetchRequest {
            max_wait_ms: fetch.max_wait_ms,
            min_bytes: fetch.min_bytes,
            max_bytes: fetch.max_bytes,
            ..Default::default()
        };
        for run in fetch.partitions.chunk_by(|a, b| a.0.topic == b.0.topic) {
            let (first, leader, _) = &run[0];
            names.insert(leader.topic_id, &first.topic);
            let partitions = run.iter().map(|(one, leader, offset)| FetchPartition {
                partition: one.partition,
                current_leader_epoch: leader.epoch,
                fetch_offset: *offset,
                partition_max_bytes: fetch.max_bytes,
                ..Default::default()
            });
            request.topics.push(FetchTopic {
                topic: first.topic.to_string(),
                topic_id: leader.topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
        let wait = Duration::from_millis(fetch.max_wait_ms.unsigned_abs().into());
        let timeout = self.client.config().request_timeout + wait;
        let response = connection.call(i16::MAX, &request, timeout).await?;
        if response.error_code != 0 {
            let code = ErrorCode::from_code(response.error_code);
            return Err(rejection("fetch".to_owned(), code, None));
        }
        let mut results = PerPartition::new();
        for topic in response.responses {
            // A response has the id from version 13, and the name before.
            let name = names.get(&topic.topic_id);
            let name = name.map_or_else(|| topic.topic.into(), |name| Arc::clone(name));
            for data in topic.partitions {
                let partition = TopicPartition::new(Arc::clone(&name), data.partition_index);
                let result = check("fetch", &partition, data.error_code, None);
                results.insert(partition, result.map(|()| data));
            }
        }
        let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        if throttle.is_zero() {
            results = complete(fetch.partitions.iter().map(|(one, ..)| one), Ok(results));
        }
        Ok(Fetched { partitions: results, throttle })
    }

    pub(crate) fn timeout_ms(&self) -> i32 {
        i32::try_from(self.client.config().request_timeout.as_millis()).unwrap_or(i32::MAX)
    }
}

/// Groups items by a key, and keeps their order.
pub(crate) fn group<K: Ord, T>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> BTreeMap<K, Vec<T>> {
    let mut groups = BTreeMap::<K, Vec<T>>::new();
    for item in items {
        groups.entry(key(&item)).or_default().push(item);
    }
    groups
}

/// Returns exactly one result for each requested partition, also if the request failed or the response lacks it.
pub(crate) fn complete<'a, T>(
    requested: impl Iterator<Item = &'a TopicPartition>,
    mut response: Result<PerPartition<T>, ClientError>,
) -> PerPartition<T> {
    let results = requested.map(|partition| {
        let result = match &mut response {
            Ok(results) => results.remove(partition),
            Err(error) => Some(Err(error.clone())),
        };
        let missing = || Err(ClientError::NoLeader(partition.clone()));
        (partition.clone(), result.unwrap_or_else(missing))
    });
    results.collect()
}

/// Converts the error code that a response has for a partition.
pub(crate) fn check(
    action: &str,
    partition: &TopicPartition,
    code: i16,
    message: Option<String>,
) -> Result<(), ClientError> {
    if code == 0 {
        return Ok(());
    }
    let what = format!("{action} {partition}");
    Err(rejection(what, ErrorCode::from_code(code), message))
}

pub(crate) fn rejection(what: String, code: ErrorCode, message: Option<String>) -> ClientError {
    ClientError::Refused { what, code, message }
}
