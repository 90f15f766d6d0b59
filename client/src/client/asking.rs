//! What a client asks the cluster about itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock;
use odeon_model::{ErrorCode, TopicId};
use odeon_protocol::messages::metadata_request::MetadataRequestTopic;
use odeon_protocol::messages::{MetadataRequest, MetadataResponse};

use super::Client;
use crate::connection::Connection;
use crate::error::check;
use crate::retry::to_the_end;
use crate::{ClientError, Cluster, Topic};

/// How long a broker may take for an answer that others have as well.
const ELSEWHERE: Duration = Duration::from_secs(2);

/// The cluster with what was asked for, and the errors of single topics.
type Learned = (Arc<Cluster>, HashMap<String, ErrorCode>);

impl Client {
    /// Asks the cluster for its brokers and for some topics, or all of them with `None`, and keeps
    /// the answer.
    ///
    /// Cancel safe.
    pub(crate) async fn refresh(
        &self,
        topics: Option<&[&str]>,
        auto_create: bool,
    ) -> Result<Learned, ClientError> {
        let wanted = topics.map(named);
        self.ask_for(wanted, auto_create).await
    }

    /// As [`Client::refresh_elsewhere`], for topics of which nothing but the ids is known.
    pub(crate) async fn refresh_by_id(&self, ids: &[TopicId]) -> Result<(), ClientError> {
        let topics = ids.iter().map(|id| MetadataRequestTopic {
            topic_id: *id,
            name: None,
            ..Default::default()
        });
        self.ask_elsewhere(topics.collect()).await?;
        Ok(())
    }

    /// As [`Client::refresh`], from another broker each time, if some are known: the one that is asked mostly may be
    /// silent, or cut off from the others and say what was.
    pub(crate) async fn refresh_elsewhere(&self, topics: &[&str]) -> Result<Learned, ClientError> {
        self.ask_elsewhere(named(topics)).await
    }

    async fn ask_elsewhere(
        &self,
        topics: Vec<MetadataRequestTopic>,
    ) -> Result<Learned, ClientError> {
        let request = &request(Some(topics), false);
        let ask = |connection: Connection| async move {
            self.learn(connection.call(request).await?, request)
        };
        match self.ask_random_broker(ask).await {
            Some(learned) => Ok(learned),
            None => self.ask_for(request.topics.clone(), false).await,
        }
    }

    /// Runs `ask` on a connection to a broker that is chosen at random. Returns `None` if that fails or takes long.
    pub(crate) async fn ask_random_broker<T, F>(
        &self,
        ask: impl FnOnce(Connection) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let cluster = self.cluster();
        let mut addresses: Vec<_> = cluster.brokers.values().map(|one| &one.address).collect();
        if addresses.is_empty() {
            addresses.extend(&self.config().bootstrap);
        }
        let index = self.rng().below(addresses.len() as u64);
        let address = addresses[usize::try_from(index).unwrap_or(0)];
        let asked = async { ask(self.inner.pool.get(address).await?).await };
        clock::timeout(&**self.clock(), ELSEWHERE, Box::pin(asked))
            .await
            .ok()?
            .ok()
    }

    /// A topic as the cluster has it now, asked for once.
    pub(crate) async fn ask_topic(
        &self,
        name: &str,
        auto_create: bool,
    ) -> Result<Arc<Topic>, ClientError> {
        found(&self.refresh(Some(&[name]), auto_create).await?, name)
    }

    /// As [`Client::ask_topic`], from another broker each time: see [`Client::refresh_elsewhere`].
    pub(crate) async fn ask_topic_elsewhere(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        found(&self.refresh_elsewhere(&[name]).await?, name)
    }

    async fn ask_for(
        &self,
        topics: Option<Vec<MetadataRequestTopic>>,
        auto_create: bool,
    ) -> Result<Learned, ClientError> {
        let (client, request) = (self.clone(), request(topics, auto_create));
        let asked = async move { client.patiently(|| client.fetch_metadata(&request)).await };
        to_the_end(Box::pin(asked)).await
    }

    /// One attempt. If the usual broker has no usable metadata, another one may.
    async fn fetch_metadata(&self, request: &MetadataRequest) -> Result<Learned, ClientError> {
        let response = self.any_broker().await?.call(request).await?;
        let learned = self.learn(response, request);
        if !learned.as_ref().is_err_and(ClientError::is_retriable) {
            return learned;
        }
        let ask =
            |other: Connection| async move { self.learn(other.call(request).await?, request) };
        self.ask_random_broker(ask).await.map_or(learned, Ok)
    }

    /// Merges a response into the cached metadata.
    pub(super) fn learn(
        &self,
        response: MetadataResponse,
        request: &MetadataRequest,
    ) -> Result<Learned, ClientError> {
        const WHAT: &str = "fetch metadata";
        if response.error_code == ErrorCode::RebootstrapRequired.code() {
            // KIP-1102: the known addresses no longer lead to the cluster.
            Arc::make_mut(&mut self.lock()).forget_all();
            self.inner.pool.clear();
        }
        check(|| WHAT.to_owned(), response.error_code, None)?;
        let now = self.clock().monotonic();
        let mut current = self.lock();
        // A broker that has not caught up with the metadata log lists no brokers, and denies that topics exist.
        if response.brokers.is_empty() {
            let names_topics = request.topics.as_ref().map(|topics| !topics.is_empty());
            match (names_topics, current.brokers.is_empty()) {
                // The cluster may really have no live broker, and its controllers can still be administered.
                (None | Some(false), true) => {}
                (Some(false), false) => return Ok((Arc::clone(&current), HashMap::new())),
                _ => return Err(ClientError::no_brokers(WHAT)),
            }
        }
        let (cluster, errors) = current.with(response, request.topics.is_none(), now);
        *current = Arc::new(cluster);
        Ok((Arc::clone(&current), errors))
    }
}

/// One of the topics that were asked for, or why it is not there.
pub(crate) fn found((cluster, errors): &Learned, name: &str) -> Result<Arc<Topic>, ClientError> {
    cluster.topic(name).cloned().ok_or_else(|| {
        let code = errors.get(name).copied();
        let code = code.unwrap_or(ErrorCode::UnknownTopicOrPartition);
        ClientError::refused(format!("topic '{name}'"), code.code(), None)
    })
}

pub(super) fn named(topics: &[&str]) -> Vec<MetadataRequestTopic> {
    let topics = topics.iter().map(|name| MetadataRequestTopic {
        name: Some((*name).to_owned()),
        ..Default::default()
    });
    topics.collect()
}

pub(super) fn request(
    topics: Option<Vec<MetadataRequestTopic>>,
    auto_create: bool,
) -> MetadataRequest {
    MetadataRequest {
        topics,
        allow_auto_topic_creation: auto_create,
        ..Default::default()
    }
}
