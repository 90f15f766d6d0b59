//! What a client asks the cluster about itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock;
use odeon_model::{ErrorCode, TopicId};
use odeon_protocol::messages::metadata_request::MetadataRequestTopic;
use odeon_protocol::messages::{MetadataRequest, MetadataResponse};

use super::Client;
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

    /// As [`Client::refresh`], for topics of which nothing but the ids is known.
    pub(crate) async fn refresh_by_id(&self, ids: &[TopicId]) -> Result<(), ClientError> {
        let topics = ids.iter().map(|id| MetadataRequestTopic {
            topic_id: *id,
            name: None,
            ..Default::default()
        });
        self.ask_for(Some(topics.collect()), false).await?;
        Ok(())
    }

    /// As [`Client::refresh`], from another broker each time, if some are known: the one that is asked mostly may be
    /// silent, or cut off from the others and say what was.
    pub(crate) async fn refresh_elsewhere(&self, topics: &[&str]) -> Result<Learned, ClientError> {
        let cluster = self.cluster();
        let index = self.rng().below(cluster.brokers.len().max(1) as u64);
        let index = usize::try_from(index).unwrap_or(0);
        if let Some(broker) = cluster.brokers.values().nth(index) {
            let request = request(Some(named(topics)), false);
            let asked = async {
                let connection = self.inner.pool.get(&broker.address).await?;
                connection.call(&request).await
            };
            let answer = clock::timeout(&**self.clock(), ELSEWHERE, asked).await;
            if let Ok(Ok(response)) = answer {
                return self.learn(response, false);
            }
        }
        self.refresh(Some(topics), false).await
    }

    /// A topic as the cluster has it now, asked for once.
    pub(crate) async fn ask_topic(
        &self,
        name: &str,
        auto_create: bool,
    ) -> Result<Arc<Topic>, ClientError> {
        found(self.refresh(Some(&[name]), auto_create).await?, name)
    }

    /// As [`Client::ask_topic`], from another broker each time: see [`Client::refresh_elsewhere`].
    pub(crate) async fn ask_topic_elsewhere(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        found(self.refresh_elsewhere(&[name]).await?, name)
    }

    async fn ask_for(
        &self,
        topics: Option<Vec<MetadataRequestTopic>>,
        auto_create: bool,
    ) -> Result<Learned, ClientError> {
        let (client, all) = (self.clone(), topics.is_none());
        let asked = async move {
            let response = client.call_any(&request(topics, auto_create)).await?;
            client.learn(response, all)
        };
        to_the_end(asked).await
    }

    fn learn(&self, response: MetadataResponse, all: bool) -> Result<Learned, ClientError> {
        check(|| "fetch metadata".to_owned(), response.error_code, None)?;
        let now = self.clock().monotonic();
        let mut current = self.lock();
        let (cluster, errors) = current.with(response, all, now);
        *current = Arc::new(cluster);
        Ok((Arc::clone(&current), errors))
    }
}

/// One of the topics that were asked for, or why it is not there.
fn found((cluster, errors): Learned, name: &str) -> Result<Arc<Topic>, ClientError> {
    cluster.topic(name).cloned().ok_or_else(|| {
        let code = errors.get(name).copied();
        let code = code.unwrap_or(ErrorCode::UnknownTopicOrPartition);
        ClientError::refused(format!("topic '{name}'"), code.code(), None)
    })
}

fn named(topics: &[&str]) -> Vec<MetadataRequestTopic> {
    let topics = topics.iter().map(|name| MetadataRequestTopic {
        name: Some((*name).to_owned()),
        ..Default::default()
    });
    topics.collect()
}

fn request(topics: Option<Vec<MetadataRequestTopic>>, auto_create: bool) -> MetadataRequest {
    MetadataRequest {
        topics,
        allow_auto_topic_creation: auto_create,
        ..Default::default()
    }
}
