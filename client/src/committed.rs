//! Fetches and commits a group's offsets at its coordinator.
//!
//! A commit names topics by id where it can, so that an offset of a deleted topic is not stored for its successor.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use odeon_model::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use odeon_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use odeon_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use odeon_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse};

use crate::coordinator::Coordinator;
use crate::error::{check, check_complete};
use crate::metadata::by_topic;
use crate::{ClientError, Cluster};

/// The last version of OffsetCommit and OffsetFetch that identifies topics by name instead of by id.
const LAST_VERSION_WITH_NAMES: i16 = 9;

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the last record read, or -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Application-defined text that is stored with the offset.
    pub metadata: String,
}

impl CommittedOffset {
    /// Creates a committed offset without a leader epoch or metadata.
    pub fn at(offset: Offset) -> Self {
        Self { offset, leader_epoch: -1, metadata: String::new() }
    }
}

pub(crate) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;
/// The topics that offsets were read from, where known.
pub(crate) type TopicIds = BTreeMap<TopicPartition, TopicId>;
/// For each partition, its committed offset if it has one, or the coordinator's error.
pub(crate) type PartitionResults =
    BTreeMap<TopicPartition, Result<Option<CommittedOffset>, ClientError>>;

/// The member identity that a commit carries.
#[derive(Debug, Clone)]
pub(crate) struct Committer {
    pub(crate) generation: i32,
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
}

impl Committer {
    /// The identity of a client outside the group. The coordinator rejects its commits while the group has members.
    pub(crate) fn outsider() -> Self {
        Self { generation: -1, member_id: String::new(), instance_id: None }
    }
}

/// A consumer's identity in its group, for committing offsets in a transaction. The coordinator uses it to
/// reject commits from a consumer that has lost its partitions (KIP-447). See [`Consumer::group_metadata`].
///
/// [`Consumer::group_metadata`]: crate::Consumer::group_metadata
#[derive(Debug, Clone)]
pub struct GroupMetadata {
    pub(crate) coordinator: Coordinator,
    pub(crate) committer: Committer,
    pub(crate) topic_ids: TopicIds,
}

impl GroupMetadata {
    /// Returns the group id.
    pub fn group_id(&self) -> &str {
        &self.coordinator.key
    }

    /// Returns the group's committed offsets of these partitions, omitting those that have none. Waits for open
    /// transactions that commit offsets of them.
    ///
    /// # Errors
    /// The coordinator rejects the request or does not respond.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        fetch(&mut self.coordinator.clone(), Some(partitions)).await
    }

    /// Commits offsets with their metadata, outside a transaction.
    ///
    /// # Errors
    /// The group has a newer generation, or the coordinator rejects the request or does not respond.
    pub async fn commit(
        &self,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), ClientError> {
        commit(&mut self.coordinator.clone(), &self.committer, offsets, &self.topic_ids).await
    }
}

/// Fetches the committed offsets of `partitions`, or all of the group's for `None`. Partitions without an offset are
/// omitted. A caller that names partitions will resume from their offsets, so the call then waits for open transactions
/// that commit them.
#[inline(never)]
pub(crate) fn fetch<'a>(
    coordinator: &'a mut Coordinator,
    partitions: Option<&'a [TopicPartition]>,
) -> BoxFuture<'a, Result<Offsets, ClientError>> {
    Box::pin(async move {
        let group = Arc::clone(&coordinator.key);
        // Before version 8, an empty response means that the group has no offsets.
        let lists_groups = AtomicBool::new(false);
        let request = |version: i16| {
            lists_groups.store(version >= 8, Ordering::Relaxed);
            fetch_request(&group, partitions, version)
        };
        let response = coordinator
            .call_patiently::<OffsetFetchRequest>(LAST_VERSION_WITH_NAMES, request, first_error)
            .await?;
        if partitions.is_none()
            && lists_groups.load(Ordering::Relaxed)
            && response.groups.is_empty()
        {
            let what = format!("read the offsets of group '{group}'");
            return Err(ClientError::no_result(what));
        }
        let answers = read(response, &group, partitions.unwrap_or_default())?.into_iter();
        let known = answers.filter_map(|(partition, answer)| {
            let committed = answer.transpose()?;
            Some(committed.map(|committed| (partition, committed)))
        });
        known.collect()
    })
}

/// As [`fetch`], with a single attempt, so that the caller can read other partitions while a transaction is open.
pub(crate) async fn fetch_now(
    coordinator: &mut Coordinator,
    partitions: &[TopicPartition],
) -> Result<PartitionResults, ClientError> {
    let group = Arc::clone(&coordinator.key);
    let request = |version| fetch_request(&group, Some(partitions), version);
    let response = coordinator
        .call_now::<OffsetFetchRequest>(LAST_VERSION_WITH_NAMES, request, first_error)
        .await?;
    read(response, &group, partitions)
}

fn first_error(response: &OffsetFetchResponse) -> i16 {
    let groups = response.groups.iter();
    let of_groups = groups.flat_map(|group| {
        let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
        once(group.error_code).chain(partitions.map(|one| one.error_code))
    });
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes =
        once(response.error_code).chain(of_groups).chain(partitions.map(|one| one.error_code));
    codes.find(|code| *code != 0).unwrap_or(0)
}

fn fetch_request(
    group: &str,
    partitions: Option<&[TopicPartition]>,
    version: i16,
) -> OffsetFetchRequest {
    let topics = partitions.map(|partitions| {
        let indexes = partitions.iter().map(|one| (one, one.partition));
        by_topic(indexes).into_iter()
    });
    let require_stable = version >= 7 && partitions.is_some();
    if version >= 8 {
        let topics = topics.map(|topics| {
            let topics = topics.map(|(name, indexes)| OffsetFetchRequestTopics {
                name: name.to_string(),
                partition_indexes: indexes,
                ..Default::default()
            });
            topics.collect()
        });
        return OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: group.to_owned(),
                topics,
                ..Default::default()
            }],
            require_stable,
            ..Default::default()
        };
    }
    let topics = topics.map(|topics| {
        let topics = topics.map(|(name, indexes)| OffsetFetchRequestTopic {
            name: name.to_string(),
            partition_indexes: indexes,
            ..Default::default()
        });
        topics.collect()
    });
    OffsetFetchRequest { group_id: group.to_owned(), topics, require_stable, ..Default::default() }
}

/// Fails unless every `requested` partition has a result. A broker reports one without a commit as offset -1.
fn read(
    response: OffsetFetchResponse,
    group: &str,
    requested: &[TopicPartition],
) -> Result<PartitionResults, ClientError> {
    let what = || format!("read the offsets of group '{group}'");
    check(what, response.error_code, None)?;
    for answer in &response.groups {
        check(what, answer.error_code, None)?;
    }
    let mut answers = PartitionResults::new();
    let mut add = |topic: &str, index, offset, leader_epoch, metadata: Option<String>, code| {
        let committed =
            CommittedOffset { offset, leader_epoch, metadata: metadata.unwrap_or_default() };
        let answer = check(|| format!("{} ({topic}-{index})", what()), code, None);
        let answer = answer.map(|()| Some(committed).filter(|one| one.offset >= 0));
        answers.insert(TopicPartition::new(topic, index), answer);
    };
    for topic in response.groups.into_iter().flat_map(|group| group.topics) {
        for one in topic.partitions {
            let (offset, epoch) = (one.committed_offset, one.committed_leader_epoch);
            let index = one.partition_index;
            add(&topic.name, index, offset, epoch, one.metadata, one.error_code);
        }
    }
    for topic in response.topics {
        for one in topic.partitions {
            let (offset, epoch) = (one.committed_offset, one.committed_leader_epoch);
            let index = one.partition_index;
            add(&topic.name, index, offset, epoch, one.metadata, one.error_code);
        }
    }
    let missing = requested.iter().filter(|one| !answers.contains_key(*one));
    check_complete(what, &missing.collect())?;
    Ok(answers)
}

/// The offsets of a commit, grouped as in its request.
#[derive(Default)]
pub(crate) struct CommitTopics<'a> {
    /// By topic name and id. The id is zero if it is unknown.
    pub(crate) topics: BTreeMap<(&'a str, TopicId), Vec<(i32, &'a CommittedOffset)>>,
    /// A partition that is omitted because its topic was recreated. Older brokers cannot check this themselves.
    pub(crate) recreated: Option<&'a TopicPartition>,
}

impl<'a> CommitTopics<'a> {
    pub(crate) fn new(offsets: &'a Offsets, ids: &TopicIds, cluster: &Cluster) -> Self {
        let mut commit = Self::default();
        let needs_ids = offsets.keys().any(|one| ids.contains_key(one));
        for (partition, offset) in offsets {
            let cached = cluster.topic_id(&partition.topic).filter(|_| needs_ids);
            let id = ids.get(partition).copied().or(cached);
            if cached.is_some() && cached != id {
                commit.recreated = Some(partition);
                continue;
            }
            let topic = commit.topics.entry((&partition.topic, id.unwrap_or(TopicId::ZERO)));
            topic.or_default().push((partition.partition, offset));
        }
        commit
    }

    /// The newest version of the request that can carry the topics.
    pub(crate) fn newest_version(&self, last_with_names: i16) -> i16 {
        match self.topics.keys().any(|(_, id)| id.is_zero()) {
            true => last_with_names,
            false => i16::MAX,
        }
    }

    /// Fails if the response has fewer results than the request has partitions.
    pub(crate) fn check_result_count(&self, group: &str, count: usize) -> Result<(), ClientError> {
        if count < self.topics.values().map(Vec::len).sum::<usize>() {
            let what = format!("commit offsets for group '{group}'");
            return Err(ClientError::no_result(what));
        }
        Ok(())
    }

    /// Fails if an offset was omitted from the request.
    pub(crate) fn check(&self, group: &str) -> Result<(), ClientError> {
        let Some(partition) = self.recreated else {
            return Ok(());
        };
        Err(ClientError::refused(
            format!("commit {partition} for group '{group}'"),
            ErrorCode::UnknownTopicOrPartition.code(),
            Some("the topic was deleted and created again".to_owned()),
        ))
    }
}

/// Gives a deleted topic the same error code in all versions of a commit request.
pub(crate) fn commit_code(code: i16) -> i16 {
    match ErrorCode::from_code(code) {
        ErrorCode::UnknownTopicId => ErrorCode::UnknownTopicOrPartition.code(),
        _ => code,
    }
}

/// Commits offsets, and returns the error of the first partition that failed. The others may be committed.
#[inline(never)]
pub(crate) fn commit<'a>(
    coordinator: &'a mut Coordinator,
    committer: &'a Committer,
    offsets: &'a Offsets,
    ids: &'a TopicIds,
) -> BoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        let group = Arc::clone(&coordinator.key);
        let commit = CommitTopics::new(offsets, ids, &coordinator.client.cluster());
        if commit.topics.is_empty() {
            return commit.check(&group);
        }
        let timeout = coordinator.client.config().request_timeout;
        let mut topics = Vec::new();
        for (&(name, topic_id), offsets) in &commit.topics {
            let partitions =
                offsets.iter().map(|(index, committed)| OffsetCommitRequestPartition {
                    partition_index: *index,
                    committed_offset: committed.offset,
                    committed_leader_epoch: committed.leader_epoch,
                    committed_metadata: Some(committed.metadata.clone()),
                    ..Default::default()
                });
            topics.push(OffsetCommitRequestTopic {
                name: name.to_owned(),
                topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
        let newest = commit.newest_version(LAST_VERSION_WITH_NAMES);
        let request = |version| OffsetCommitRequest {
            group_id: group.to_string(),
            generation_id_or_member_epoch: committer.generation,
            member_id: committer.member_id.clone(),
            group_instance_id: committer.instance_id.clone().filter(|_| version >= 7),
            topics: topics.clone(),
            ..Default::default()
        };
        let response = coordinator
            .call::<OffsetCommitRequest>(newest, timeout, request, |response| {
                let topics = response.topics.iter();
                let mut codes =
                    topics.flat_map(|topic| &topic.partitions).map(|one| one.error_code);
                codes.find(|code| *code != 0).unwrap_or(0)
            })
            .await?;
        for topic in &response.topics {
            for one in &topic.partitions {
                let what = || {
                    let sent = topics
                        .iter()
                        .find(|sent| topic.name.is_empty() && sent.topic_id == topic.topic_id);
                    let name = sent.map_or(&topic.name, |sent| &sent.name);
                    format!("commit {name}-{} for group '{group}'", one.partition_index)
                };
                check(what, commit_code(one.error_code), None)?;
            }
        }
        let results = response.topics.iter().map(|one| one.partitions.len());
        commit.check_result_count(&group, results.sum())?;
        commit.check(&group)
    })
}
