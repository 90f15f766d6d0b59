//! The admin client, its request routing and its topic calls. The submodules add the other calls.
//!
//! A request is retried until the API timeout, so a broker may receive it twice. A failure to connect is not retried.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_model::{ErrorCode, NodeId, PartitionId, TopicId};
use odeon_protocol::Request;
use odeon_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use odeon_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use odeon_protocol::messages::delete_topics_request::DeleteTopicState;
use odeon_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};

use crate::connection::Connection;
use crate::error::check;
use crate::response::{error_message, throttle_time};
use crate::{Client, ClientError, Cluster, Topic};

mod acls;
mod configs;
mod features;
mod goals;
mod group_cleanup;
mod groups;
mod health;
mod mirror;
mod mutation_quota;
mod nodes;
mod offset_reset;
mod quotas;
mod reassignments;
mod records;
mod share_groups;
mod storage;
mod streams_groups;
mod transactions;
mod users;
mod voters;

pub use acls::{AclSettings, Identity};
pub use configs::{ConfigChange, ConfigDetails, ConfigEntry, ConfigResource, ConfigSource};
pub use features::FeatureLevel;
pub use groups::{DescribedGroup, GroupListing, GroupMember};
pub use health::{ClusterHealth, HealthProblem, HealthStatus, ProblemKind};
pub use mirror::Lineages;
pub use nodes::{Placement, QuorumReplica, QuorumState, RegisteredBroker};
pub use offset_reset::{OffsetChange, OffsetResetPlan, OffsetTarget};
pub use quotas::ClientQuotas;
pub use reassignments::{ElectionResults, ElectionType, Reassignment};
pub use share_groups::GroupStatus;
pub use storage::{LogDir, LogDirs, PartitionStats};
pub use transactions::{DescribedTransaction, OpenTransaction, TransactionListing};
pub use users::ScramCredential;

/// A topic to create with [`Admin::create_topics`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The number of partitions. Default: `None`, which uses the broker's `num.partitions`.
    pub partitions: Option<i32>,
    /// The replication factor. Default: `None`, which uses the broker's `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, preferred leader first. Default: empty, which lets the cluster assign
    /// them.
    pub assignment: Vec<(PartitionId, Vec<NodeId>)>,
    /// Topic configuration properties, such as `retention.ms`. Default: none.
    pub configs: Vec<(String, String)>,
}

impl NewTopic {
    /// Describes a topic that uses the broker's defaults.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: None,
            replication_factor: None,
            assignment: Vec::new(),
            configs: Vec::new(),
        }
    }
}

/// A topic that was created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id, or zero if the broker does not report it.
    pub id: TopicId,
    /// The number of partitions, or -1 if the broker does not report it.
    pub partitions: i32,
    /// The replication factor, or -1 if the broker does not report it.
    pub replication_factor: i16,
}

/// One result for each named resource, in the order of the response.
pub type Results<T> = Vec<(String, Result<T, ClientError>)>;

/// Appends an error for each requested topic that has no result.
fn fail_missing_topics<T>(action: &str, mut requested: BTreeSet<&str>, results: &mut Results<T>) {
    for (name, _) in results.iter() {
        requested.remove(name.as_str());
    }
    for name in requested {
        let error = ClientError::no_result(format!("{action} topic '{name}'"));
        results.push((name.to_owned(), Err(error)));
    }
}

/// The admin client: describes and changes topics, groups, configuration and brokers. Group requests go to the
/// group's coordinator; any broker accepts the others.
///
/// A request whose response is lost is retried. If the first attempt succeeded, the retry may fail, for example
/// because the topic to create already exists. Dropping a future does not cancel a change that was already sent.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::{NewTopic, TopicPartition};
///
/// let admin = client.admin();
/// let orders = NewTopic {
///     partitions: Some(3),
///     configs: vec![("retention.ms".to_owned(), "3600000".to_owned())],
///     ..NewTopic::named("orders")
/// };
/// for (name, created) in admin.create_topics(&[orders], false).await? {
///     println!("{name} has {} partitions", created?.partitions);
/// }
/// // The group starts at this offset, or rewinds to it.
/// let begin = (TopicPartition::new("orders", 0), 0);
/// admin.alter_group_offsets("billing", &[begin].into()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Admin {
    client: Client,
}

impl Admin {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    fn timeout_ms(&self) -> i32 {
        let timeout = self.client.config().request_timeout;
        i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// Sends a request to any broker, with retries. `request` builds it for the negotiated version.
    async fn ask<R: Request>(
        &self,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let attempt = || async { self.call(self.client.any_broker().await?, &request).await };
        self.client.patiently(attempt).await
    }

    /// Sends a request to one broker. Fails without retries if the broker is down.
    async fn ask_broker<R: Request>(
        &self,
        broker: NodeId,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let attempt = || async {
            if self.client.cluster().address(broker).is_none() {
                self.client.refresh(Some(&[]), false).await?;
            }
            self.call(self.client.broker(broker).await?, &request).await
        };
        self.client.patiently(attempt).await
    }

    /// Sends a request to the controller, because the brokers of a ZooKeeper cluster do not forward it. Other clusters
    /// name one of their brokers as the controller. `code` returns the response's first error code, which is enough
    /// because `NOT_CONTROLLER` applies to all entries.
    async fn ask_controller<R: Request>(
        &self,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let attempt = || async {
            let (cluster, _) = self.client.refresh(Some(&[]), false).await?;
            let controller = match cluster.controller {
                Some(controller) => self.client.broker(controller).await.ok(),
                None => None,
            };
            let connection = match controller {
                Some(connection) => connection,
                None => self.client.any_broker().await?,
            };
            let answer = self.call(connection, &request).await?;
            let code = ErrorCode::from_code(code(&answer));
            // Either nothing was changed, because the controller has moved or is being elected, or the broker lost the
            // controller's response. That is retried like a response that the client lost.
            if matches!(code, ErrorCode::NotController | ErrorCode::RequestTimedOut) {
                return Err(ClientError::refused(
                    format!("send {:?} to the controller", R::KEY),
                    code.code(),
                    error_message(&answer),
                ));
            }
            Ok(answer)
        };
        self.client.patiently(attempt).await
    }

    async fn call<R: Request>(
        &self,
        connection: Connection,
        request: &impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let version = connection.version_up_to::<R>(i16::MAX)?;
        let timeout = self.client.config().request_timeout;
        connection.call_at(&request(version), version, timeout).await
    }

    /// Fetches current metadata for the cluster and all its topics.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn cluster(&self) -> Result<Arc<Cluster>, ClientError> {
        Ok(self.client.refresh(None, false).await?.0)
    }

    /// Fetches current metadata for the named topics. Each topic has its own result.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn describe_topics(
        &self,
        names: &[&str],
    ) -> Result<Results<Arc<Topic>>, ClientError> {
        let (cluster, errors) = self.client.refresh(Some(names), false).await?;
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let results = names.iter().map(|name| {
            let result = cluster.topic(name).cloned().ok_or_else(|| {
                let code = errors.get(*name).copied().unwrap_or(unknown);
                ClientError::refused(format!("topic '{name}'"), code.code(), None)
            });
            ((*name).to_owned(), result)
        });
        Ok(results.collect())
    }

    /// Creates topics or, with `validate_only`, checks that they can be created. Each topic has its own result.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Results<CreatedTopic>, ClientError> {
        let attempt = |topics| self.create_topics_once(topics, validate_only);
        self.within_mutation_quota(topics.to_vec(), |topic| &topic.name, attempt).await
    }

    #[inline(never)]
    fn create_topics_once(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> BoxFuture<'_, Result<(Results<CreatedTopic>, Duration), ClientError>> {
        Box::pin(async move {
            let creatable = topics.iter().map(|topic| CreatableTopic {
                name: topic.name.clone(),
                num_partitions: topic.partitions.unwrap_or(-1),
                replication_factor: topic.replication_factor.unwrap_or(-1),
                assignments: topic
                    .assignment
                    .iter()
                    .map(|(index, brokers)| CreatableReplicaAssignment {
                        partition_index: *index,
                        broker_ids: brokers.clone(),
                        ..Default::default()
                    })
                    .collect(),
                configs: topic
                    .configs
                    .iter()
                    .map(|(name, value)| CreatableTopicConfig {
                        name: name.clone(),
                        value: Some(value.clone()),
                        ..Default::default()
                    })
                    .collect(),
                ..Default::default()
            });
            let request = CreateTopicsRequest {
                topics: creatable.collect(),
                timeout_ms: self.timeout_ms(),
                validate_only,
                ..Default::default()
            };
            let response = self
                .ask_controller::<CreateTopicsRequest>(
                    |_| request.clone(),
                    |response| response.topics.first().map_or(0, |one| one.error_code),
                )
                .await?;
            let throttle = throttle_time(&response);
            let results = response.topics.into_iter().map(|topic| {
                let what = || format!("create topic '{}'", topic.name);
                let created = check(what, topic.error_code, topic.error_message.as_ref());
                let created = created.map(|()| CreatedTopic {
                    id: topic.topic_id,
                    partitions: topic.num_partitions,
                    replication_factor: topic.replication_factor,
                });
                (topic.name.clone(), created)
            });
            Ok((results.collect(), throttle))
        })
    }

    /// Deletes topics. Each topic has its own result.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn delete_topics(&self, names: &[&str]) -> Result<Results<()>, ClientError> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        self.within_mutation_quota(names, String::as_str, |names| self.delete_topics_once(names))
            .await
    }

    async fn delete_topics_once(
        &self,
        names: Vec<String>,
    ) -> Result<(Results<()>, Duration), ClientError> {
        let request = |version| {
            let mut request =
                DeleteTopicsRequest { timeout_ms: self.timeout_ms(), ..Default::default() };
            let names = names.iter().cloned();
            if version >= 6 {
                let topics =
                    names.map(|name| DeleteTopicState { name: Some(name), ..Default::default() });
                request.topics = topics.collect();
            } else {
                request.topic_names = names.collect();
            }
            request
        };
        let response = self
            .ask_controller::<DeleteTopicsRequest>(request, |response| {
                response.responses.first().map_or(0, |one| one.error_code)
            })
            .await?;
        let throttle = throttle_time(&response);
        let results = response.responses.into_iter().map(|answer| {
            let name = answer.name.unwrap_or_default();
            let what = || format!("delete topic '{name}'");
            let deleted = check(what, answer.error_code, answer.error_message.as_ref());
            if deleted.is_ok() {
                self.client.forget_topic(&name);
            }
            (name, deleted)
        });
        Ok((results.collect(), throttle))
    }

    /// Increases a topic's number of partitions to `count`.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn create_partitions(&self, topic: &str, count: i32) -> Result<(), ClientError> {
        let attempt = |_| self.create_partitions_once(topic, count);
        let results =
            self.within_mutation_quota(vec![topic.to_owned()], String::as_str, attempt).await?;
        results.into_iter().try_for_each(|(_, result)| result)?;
        self.client.forget_topic(topic);
        Ok(())
    }

    async fn create_partitions_once(
        &self,
        topic: &str,
        count: i32,
    ) -> Result<(Results<()>, Duration), ClientError> {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: topic.to_owned(),
                count,
                assignments: None,
                ..Default::default()
            }],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self
            .ask_controller::<CreatePartitionsRequest>(
                |_| request.clone(),
                |response| response.results.first().map_or(0, |one| one.error_code),
            )
            .await?;
        let results = response.results.iter().map(|result| {
            let what = || format!("add partitions to topic '{topic}'");
            (topic.to_owned(), check(what, result.error_code, result.error_message.as_ref()))
        });
        Ok((results.collect(), throttle_time(&response)))
    }
}
