//! Fetches metadata and merges it into the client's cache. A broker whose metadata may be stale is never the only
//! source while another broker is known.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::clock;
use odeon_model::config::HostPort;
use odeon_model::{ErrorCode, TopicId};
use odeon_protocol::messages::metadata_request::MetadataRequestTopic;
use odeon_protocol::messages::{MetadataRequest, MetadataResponse};

use super::Client;
use crate::connection::Connection;
use crate::error::check;
use crate::retry::to_the_end;
use crate::{ClientError, Cluster, Topic};

/// The timeout of a request that other brokers can serve too.
const RANDOM_BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// The updated metadata, and the errors of single topics.
type Learned = (Arc<Cluster>, HashMap<String, ErrorCode>);

impl Client {
    /// Fetches and caches the brokers and the named topics, or all topics for `None`.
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

    /// As [`Client::refresh_elsewhere`], for topics that are known only by id.
    pub(crate) async fn refresh_by_id(&self, ids: &[TopicId]) -> Result<(), ClientError> {
        let topics = ids.iter().map(|id| MetadataRequestTopic {
            topic_id: *id,
            name: None,
            ..Default::default()
        });
        self.ask_elsewhere(topics.collect()).await?;
        Ok(())
    }

    /// As [`Client::refresh`], from a random broker, because the usual one may be unresponsive or have stale
    /// metadata.
    pub(crate) async fn refresh_elsewhere(&self, topics: &[&str]) -> Result<Learned, ClientError> {
        self.ask_elsewhere(named(topics)).await
    }

    #[inline(never)]
    fn ask_elsewhere(
        &self,
        topics: Vec<MetadataRequestTopic>,
    ) -> BoxFuture<'_, Result<Learned, ClientError>> {
        Box::pin(async move {
            let request = &request(Some(topics), false);
            let ask = |connection| self.metadata_from(connection, request);
            match self.ask_random_broker(ask).await {
                Some(learned) => Ok(learned),
                None => self.ask_for(request.topics.clone(), false).await,
            }
        })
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
        self.ask_one_of(&mut addresses, ask).await
    }

    /// Fetches metadata from up to two random brokers other than the one at `except`, because that one may be listed
    /// under another name. Returns `None` if neither responds soon.
    pub(super) async fn metadata_from_other(
        &self,
        except: &str,
        request: &MetadataRequest,
    ) -> Option<Learned> {
        let cluster = self.cluster();
        let mut addresses: Vec<_> = cluster.brokers.values().map(|one| &one.address).collect();
        addresses.retain(|address| address.to_string() != except);
        for _ in 0..2 {
            let learned =
                self.ask_one_of(&mut addresses, |other| self.metadata_from(other, request)).await;
            if learned.is_some() {
                return learned;
            }
        }
        None
    }

    /// Asks another broker in the background whether `leader` still leads its partitions of `topics`.
    pub(crate) fn verify_leader(&self, leader: &HostPort, topics: &[&str]) {
        let (client, leader, request) =
            (self.clone(), leader.to_string(), request(Some(named(topics)), false));
        odeon_kernel::spawn(
            async move { drop(client.metadata_from_other(&leader, &request).await) },
        );
    }

    /// Removes a random one of `addresses`, and runs `ask` on a connection to it.
    async fn ask_one_of<T, F>(
        &self,
        addresses: &mut Vec<&HostPort>,
        ask: impl FnOnce(Connection) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        if addresses.is_empty() {
            return None;
        }
        let index = self.rng().below(addresses.len() as u64);
        let address = addresses.swap_remove(usize::try_from(index).ok()?);
        let asked = async { ask(self.inner.pool.get(address).await?).await };
        clock::timeout(&**self.clock(), RANDOM_BROKER_TIMEOUT, Box::pin(asked)).await.ok()?.ok()
    }

    /// Fetches a topic's metadata, without waiting for the topic to appear.
    pub(crate) async fn ask_topic(
        &self,
        name: &str,
        auto_create: bool,
    ) -> Result<Arc<Topic>, ClientError> {
        found(&self.refresh(Some(&[name]), auto_create).await?, name)
    }

    /// As [`Client::ask_topic`], from a random broker: see [`Client::refresh_elsewhere`].
    pub(crate) async fn ask_topic_elsewhere(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        found(&self.refresh_elsewhere(&[name]).await?, name)
    }

    #[inline(never)]
    fn ask_for(
        &self,
        topics: Option<Vec<MetadataRequestTopic>>,
        auto_create: bool,
    ) -> BoxFuture<'_, Result<Learned, ClientError>> {
        Box::pin(async move {
            let (client, request) = (self.clone(), request(topics, auto_create));
            let asked = async move { client.patiently(|| client.fetch_metadata(&request)).await };
            to_the_end(Box::pin(asked)).await
        })
    }

    /// One attempt. If the usual broker has no usable metadata, another one may.
    async fn fetch_metadata(&self, request: &MetadataRequest) -> Result<Learned, ClientError> {
        let usual = self.any_broker().await?;
        let learned = self.learn(&usual, usual.call(request).await?, request);
        let other = match &learned {
            Err(error) if error.is_retriable() => {
                self.ask_random_broker(|other| self.metadata_from(other, request)).await
            }
            Ok(_) if usual.is_stale() => self.metadata_from_other(usual.address(), request).await,
            _ => None,
        };
        other.map_or(learned, Ok)
    }

    pub(super) async fn metadata_from(
        &self,
        broker: Connection,
        request: &MetadataRequest,
    ) -> Result<Learned, ClientError> {
        self.learn(&broker, broker.call(request).await?, request)
    }

    /// Merges a response into the cached metadata.
    fn learn(
        &self,
        from: &Connection,
        response: MetadataResponse,
        request: &MetadataRequest,
    ) -> Result<Learned, ClientError> {
        const WHAT: &str = "fetch metadata";
        from.set_stale(response.controller_id < 0);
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
        self.inner.departures.note_listed(&cluster);
        *current = Arc::new(cluster);
        Ok((Arc::clone(&current), errors))
    }
}

/// Returns one of the requested topics, or its error.
pub(crate) fn found((cluster, errors): &Learned, name: &str) -> Result<Arc<Topic>, ClientError> {
    cluster.topic(name).cloned().ok_or_else(|| {
        let code = errors.get(name).copied();
        let code = code.unwrap_or(ErrorCode::UnknownTopicOrPartition);
        ClientError::refused(format!("topic '{name}'"), code.code(), None)
    })
}

pub(super) fn named(topics: &[&str]) -> Vec<MetadataRequestTopic> {
    let topics = topics
        .iter()
        .map(|name| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() });
    topics.collect()
}

pub(super) fn request(
    topics: Option<Vec<MetadataRequestTopic>>,
    auto_create: bool,
) -> MetadataRequest {
    MetadataRequest { topics, allow_auto_topic_creation: auto_create, ..Default::default() }
}
