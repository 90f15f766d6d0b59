//! A topic of the target that a failback creates, fills or deletes.

use futures_util::FutureExt;
use odeon_client::{ClientError, NewTopic};
use odeon_model::config::{ConfigMap, REMOTE_OWNER};
use odeon_model::mirror::{self, MirrorAppend, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, Offset, TopicPartition};

use crate::endpoint::rejection;
use crate::positions::requests::{Changes, TOPIC, alter, retry, validate};
use crate::target::{Append, partitions};
use crate::topics::take_over::log::{Log, fetch};
use crate::topics::{Side, sides};
use crate::{MirroredTopic, Target};

pub(crate) struct Topic {
    pub(crate) target: Target,
    pub(crate) name: String,
    pub(crate) side: Side,
}

impl Topic {
    /// Returns `None` only if the controller confirms that, because a broker's metadata can be stale.
    pub(crate) async fn find(target: &Target, name: &str) -> Result<Option<Self>, ClientError> {
        let cluster = &target.endpoint;
        let attempt = || async {
            if let Some(side) = sides(cluster, &[name]).await?.pop().transpose()?.flatten() {
                return Ok(Some(side));
            }
            let change = [(name.to_owned(), vec![(mirror::ERROR.to_owned(), None)])];
            match validate(cluster, TOPIC, &change).await {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
                result => result.and(Err(changed(name))),
            }
        };
        let side = retry(cluster, || attempt().boxed()).await?;
        Ok(side.map(|side| Self { target: target.clone(), name: name.to_owned(), side }))
    }

    /// Waits briefly until a broker shows the result of a change.
    pub(crate) async fn wait_for(
        target: &Target,
        name: &str,
        test: &(dyn Fn(&Side) -> bool + Sync),
    ) -> Result<Self, ClientError> {
        let attempt = || async {
            Self::find(target, name)
                .await?
                .filter(|one| test(&one.side))
                .ok_or_else(|| changed(name))
        };
        retry(&target.endpoint, attempt).await
    }

    /// Creates a topic on the replicas of this one's first `count` partitions. Returns `false` if the name is taken.
    pub(crate) async fn create_like(
        &self,
        name: &str,
        count: i32,
        mut settings: ConfigMap,
    ) -> Result<bool, ClientError> {
        let target = &self.target.endpoint;
        let metadata = target.metadata(vec![&*self.name]).boxed().await?;
        let mut topic = NewTopic::named(name);
        for one in &metadata.topic(&self.name)?.partitions {
            topic.assignment.extend((one.index < count).then(|| (one.index, one.replicas.clone())));
        }
        // The controller accepts only an assignment in which all partitions have as many replicas.
        if topic.assignment.windows(2).any(|pair| pair[0].1.len() != pair[1].1.len()) {
            topic.assignment.clear();
            (topic.partitions, topic.replication_factor) =
                (Some(count), self.side.replication_factor);
        }
        settings.remove(REMOTE_OWNER);
        topic.configs = settings.into_iter().collect();
        let results = target.admin().create_topics(&[topic], false).boxed().await?;
        match results.into_iter().try_for_each(|(_, result)| result.map(drop)) {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
            result => result.map(|()| true),
        }
    }

    pub(crate) async fn delete(&self) -> Result<(), ClientError> {
        self.target.delete(&self.name, self.side.id).boxed().await
    }

    pub(crate) async fn delete_with_acls(&self) -> Result<(), ClientError> {
        self.delete().await?;
        super::acls::remove(&self.target, &self.name).await
    }

    pub(crate) async fn alter(&self, changes: Changes) -> Result<(), ClientError> {
        alter(&self.target.endpoint, TOPIC, &[(self.name.clone(), changes)]).boxed().await
    }

    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        partitions(&self.name, self.side.partition_count).collect()
    }

    /// Waits until each leader has the topic with this id, because offsets and appends are requested by name.
    pub(crate) async fn logs(&self) -> Result<Vec<Log>, ClientError> {
        let target = &self.target.endpoint;
        for one in self.partitions() {
            match retry(target, || fetch(target, &one, self.side.id, 0, false).boxed()).await {
                Err(error) if error.code() != Some(ErrorCode::OffsetOutOfRange) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        Log::open(target, &self.name, &self.side).await
    }

    pub(crate) fn as_copy(&self) -> Result<MirroredTopic, ClientError> {
        Ok(MirroredTopic {
            name: self.name.clone(),
            partition_count: self.side.partition_count,
            state: MirrorState::Copying,
            source: MirrorSource::of(&self.side.own).ok_or_else(|| changed(&self.name))?,
            error: None,
        })
    }

    /// The tag of a write that changes nothing.
    pub(crate) fn probe(&self) -> Result<MirrorAppend, ClientError> {
        Ok(MirrorAppend::probe(MirrorState::Copying, self.as_copy()?.source))
    }

    /// Returns the committed log ends, and fails unless each leader rejects applications.
    pub(crate) async fn fenced_ends(&self) -> Result<Vec<Offset>, ClientError> {
        Ok(self.target.probe(&[self.as_copy()?]).boxed().await?.into_values().collect())
    }

    /// Returns the committed log end.
    pub(crate) async fn append(
        &self,
        partition: &TopicPartition,
        tag: MirrorAppend,
        batches: Vec<u8>,
    ) -> Result<Offset, ClientError> {
        let append = Append { partition: partition.clone(), tag, batches: batches.into() };
        let mut ends = self.target.append(vec![append]).boxed().await?;
        ends.remove(partition).ok_or_else(|| changed(&self.name))
    }
}

/// The error after which a topic's state is read again.
pub(crate) fn changed(name: &str) -> ClientError {
    let message = "another client has changed it; run the command again".to_owned();
    rejection(format!("topic '{name}'"), mirror::WRONG_STATE, Some(message))
}
