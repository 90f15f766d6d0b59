//! The group requests that `Admin` lacks: reads of many groups, and writes that name a mirror's state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use odeon_client::{ClientError, CommittedOffset};
use odeon_kernel::locks;
use odeon_model::mirror::{self, MirrorState};
use odeon_model::{ErrorCode, NodeId, TopicPartition, tags};
use odeon_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use odeon_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use odeon_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use odeon_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use odeon_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use odeon_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    OffsetCommitRequest, OffsetFetchRequest,
};
use odeon_protocol::{RawTaggedField, Request};

use super::requests::{RESOURCES_PER_REQUEST, check, concurrently, no_result, retry};
use crate::endpoint::{Endpoint, group};

/// The last version of OffsetFetch and OffsetCommit that names topics.
const OFFSETS_VERSION: i16 = 9;
/// A group can have thousands of offsets, so this limits the size of a response.
const GROUPS_PER_FETCH: usize = 100;
const READ: &str = "read the offsets of group";
const WRITE: &str = "write the offsets of group";

/// A result for each group.
type PerGroup<T> = BTreeMap<String, Result<T, ClientError>>;

/// A group's committed offsets without their epochs, or a share group's start offsets, which may be -1 for none.
pub(crate) type Positions = BTreeMap<TopicPartition, CommittedOffset>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It has no settings.
    #[default]
    Classic,
    Share,
    /// A consumer or streams group.
    Other,
}

/// A group, as its coordinator lists it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) kind: Kind,
    pub(crate) has_members: bool,
    /// False for a group that was only requested by name.
    pub(crate) exists: bool,
}

/// A group of one cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) id: String,
    pub(crate) listed: Listed,
    pub(crate) positions: Positions,
    /// The topics that are assigned to its members. Only a round reads them.
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// Why its positions are unknown.
    pub(crate) error: Option<ClientError>,
}

/// The group coordinators of one cluster.
#[derive(Debug)]
pub(crate) struct Coordinators {
    endpoint: Endpoint,
    /// The coordinators of the groups that were read last.
    known: Mutex<BTreeMap<String, NodeId>>,
}

impl Coordinators {
    pub(crate) fn new(endpoint: &Endpoint) -> Self {
        Self { endpoint: endpoint.clone(), known: Mutex::default() }
    }

    async fn call<R: Request>(
        &self,
        broker: NodeId,
        newest: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.endpoint.call_up_to(Some(broker), newest, request).await
    }

    /// Reads the groups with these ids, or else all, and fails if any cannot be read.
    pub(crate) async fn read_all(&self, ids: Option<&[String]>) -> Result<Vec<Group>, ClientError> {
        let mut listed = self.list().await?;
        if let Some(ids) = ids {
            let wanted = |id: &String| (id.clone(), listed.get(id).copied().unwrap_or_default());
            listed = ids.iter().map(wanted).collect();
        }
        let groups = self.read(listed, false).await?;
        let error = groups.iter().find_map(|group| group.error.clone());
        error.map_or(Ok(groups), Err)
    }

    /// Lists all groups that the client may describe. Fails if a coordinator is known to be offline.
    pub(crate) async fn list(&self) -> Result<BTreeMap<String, Listed>, ClientError> {
        let cluster = self.endpoint.cluster().await?;
        if let Some(topic) = cluster.topic("__consumer_offsets")
            && let Some(offline) = topic.partitions.iter().find(|one| one.leader.is_none())
        {
            return Err(ClientError::NoLeader(TopicPartition::new(
                topic.name.clone(),
                offline.index,
            )));
        }
        let groups = self.endpoint.admin().list_groups().await?;
        let groups = groups.into_iter().map(|one| {
            let kind = match &*one.kind.to_ascii_lowercase() {
                "" | "classic" => Kind::Classic,
                "share" => Kind::Share,
                _ => Kind::Other,
            };
            let has_members = !matches!(&*one.state.to_ascii_lowercase(), "empty" | "dead");
            (one.group_id, Listed { kind, has_members, exists: true })
        });
        Ok(groups.collect())
    }

    async fn find(&self, ids: &[String]) -> Result<PerGroup<NodeId>, ClientError> {
        let mut found = PerGroup::new();
        for chunk in ids.chunks(RESOURCES_PER_REQUEST) {
            let request =
                FindCoordinatorRequest { coordinator_keys: chunk.to_vec(), ..Default::default() };
            for one in self.endpoint.call(None, &request).await?.coordinators {
                let action = "find the coordinator of group";
                let checked = check(action, &one.key, one.error_code, one.error_message);
                found.insert(one.key, checked.map(|()| one.node_id));
            }
        }
        Ok(found)
    }

    /// Reads groups, in the order of their ids. A group that does not exist has no positions. With `require_stable`, a
    /// group has an error while a transaction is committing its offsets.
    pub(crate) async fn read(
        &self,
        groups: BTreeMap<String, Listed>,
        require_stable: bool,
    ) -> Result<Vec<Group>, ClientError> {
        let (mut results, mut known) = (PerGroup::new(), BTreeMap::new());
        let (mut consumers, mut shares) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let ids = Vec::from_iter(groups.keys().cloned());
        for (id, broker) in self.find(&ids).await? {
            known.extend(broker.iter().map(|broker| (id.clone(), *broker)));
            match (broker, groups.get(&id).map(|listed| listed.kind)) {
                (Err(error), _) => drop(results.insert(id, Err(error))),
                (Ok(broker), Some(Kind::Share)) => {
                    shares.push(async move { (id.clone(), self.start_offsets(&id, broker).await) })
                }
                (Ok(broker), _) => consumers.entry(broker).or_default().push(id),
            }
        }
        *locks::lock(&self.known) = known;
        let mut fetches = Vec::new();
        for (broker, ids) in &consumers {
            fetches.extend(
                ids.chunks(GROUPS_PER_FETCH).map(|ids| self.fetch(*broker, ids, require_stable)),
            );
        }
        for fetched in concurrently(fetches).await {
            results.extend(fetched?);
        }
        results.extend(concurrently(shares).await);
        let groups = groups.into_iter().map(|(id, listed)| {
            let result = results.remove(&id).unwrap_or_else(|| Err(no_result(READ, &id)));
            Group {
                id,
                listed,
                topics: BTreeSet::new(),
                error: result.as_ref().err().cloned(),
                positions: result.unwrap_or_default(),
            }
        });
        Ok(groups.collect())
    }

    async fn fetch(
        &self,
        broker: NodeId,
        ids: &[String],
        require_stable: bool,
    ) -> Result<PerGroup<Positions>, ClientError> {
        let mut request = OffsetFetchRequest { require_stable, ..Default::default() };
        request.groups.extend(ids.iter().map(|id| OffsetFetchRequestGroup {
            group_id: id.clone(),
            topics: None,
            ..Default::default()
        }));
        let groups = self.call(broker, OFFSETS_VERSION, &request).await?.groups;
        Ok(groups.into_iter().map(|one| (one.group_id.clone(), committed(one))).collect())
    }

    async fn start_offsets(&self, id: &str, broker: NodeId) -> Result<Positions, ClientError> {
        const ACTION: &str = "read the offsets of share group";
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup {
                group_id: id.to_owned(),
                topics: None,
                ..Default::default()
            }],
            ..Default::default()
        };
        let result = self.call(broker, i16::MAX, &request).await?.groups.pop();
        let result = result.ok_or_else(|| no_result(ACTION, id))?;
        check(ACTION, id, result.error_code, result.error_message)?;
        let mut positions = Positions::new();
        for topic in result.topics {
            for one in topic.partitions {
                check(ACTION, id, one.error_code, one.error_message)?;
                let partition = TopicPartition::new(&*topic.topic_name, one.partition_index);
                positions.insert(partition, CommittedOffset::at(one.start_offset));
            }
        }
        Ok(positions)
    }

    /// Writes positions of a group that has the `expected` state. An offset of -1 removes a committed offset.
    pub(crate) async fn commit(
        &self,
        id: &str,
        kind: Kind,
        positions: &Positions,
        expected: MirrorState,
    ) -> Result<(), ClientError> {
        let send = |broker| async move {
            if kind == Kind::Share {
                return self.send_starts(broker, alter_share(id, positions, expected)).await;
            }
            self.send_commit(broker, offset_commit(id, positions, expected)).await
        };
        // A full coordinator has the same error code as one that has not seen the state yet, but needs no retry.
        let attempt = || async {
            match self.at_coordinator(id, send).await {
                Err(error) if error.code() == Some(mirror::WRONG_STATE) => Ok(Err(error)),
                result => result.map(Ok),
            }
        };
        if retry(&self.endpoint, attempt).await?.is_ok() {
            return Ok(());
        }
        self.confirm(id, positions, expected).await?;
        retry(&self.endpoint, attempt).await?
    }

    /// Checks that the coordinator knows the `expected` state, and that the client may commit `positions`. Nothing is
    /// written: the commit is from a member that does not exist, which the coordinator checks last.
    pub(crate) async fn confirm(
        &self,
        id: &str,
        positions: &Positions,
        expected: MirrorState,
    ) -> Result<(), ClientError> {
        let send = |broker| async move {
            let request = OffsetCommitRequest {
                generation_id_or_member_epoch: i32::MAX,
                ..offset_commit(id, positions, expected)
            };
            let sent = self.send_commit(broker, request).await;
            sent.or_else(|error| match error.code() {
                Some(ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound) => Ok(()),
                _ => Err(error),
            })
        };
        let confirmed = retry(&self.endpoint, || self.at_coordinator(id, send)).await;
        confirmed.or_else(|error| match error.code() {
            Some(mirror::WRONG_STATE) => {
                let message = format!("its state is not '{expected}'");
                check(WRITE, id, ErrorCode::InvalidRequest.code(), Some(message))
            }
            _ => Err(error),
        })
    }

    async fn at_coordinator<F: Future<Output = Result<(), ClientError>>>(
        &self,
        id: &str,
        send: impl Fn(NodeId) -> F,
    ) -> Result<(), ClientError> {
        // It is removed, so that a retry looks it up again.
        let mut broker = locks::lock(&self.known).remove(id);
        if broker.is_none() {
            broker = self.find(&[id.to_owned()]).await?.remove(id).transpose()?;
        }
        send(broker.ok_or_else(|| no_result(WRITE, id))?).await
    }

    async fn send_commit(
        &self,
        broker: NodeId,
        request: OffsetCommitRequest,
    ) -> Result<(), ClientError> {
        let topics = self.call(broker, OFFSETS_VERSION, &request).await?.topics;
        let codes = topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code);
        let count = request.topics.iter().map(|topic| topic.partitions.len());
        check_all(&request.group_id, codes.collect(), count.sum())
    }

    async fn send_starts(
        &self,
        broker: NodeId,
        request: AlterShareGroupOffsetsRequest,
    ) -> Result<(), ClientError> {
        let (id, response) = (&request.group_id, self.call(broker, i16::MAX, &request).await?);
        check(WRITE, id, response.error_code, response.error_message)?;
        let codes =
            response.responses.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code);
        let count = request.topics.iter().map(|topic| topic.partitions.len());
        check_all(id, codes.collect(), count.sum())
    }
}

fn check_all(id: &str, codes: Vec<i16>, expected_count: usize) -> Result<(), ClientError> {
    if codes.len() < expected_count {
        return Err(no_result(WRITE, id));
    }
    codes.iter().try_for_each(|code| check(WRITE, id, *code, None))
}

fn committed(group: OffsetFetchResponseGroup) -> Result<Positions, ClientError> {
    check(READ, &group.group_id, group.error_code, None)?;
    let mut positions = Positions::new();
    for topic in group.topics {
        for one in topic.partitions {
            check(READ, &group.group_id, one.error_code, None)?;
            // A consumer receives nothing while its offset has a higher epoch than the copy's leader.
            let mut position = CommittedOffset::at(one.committed_offset);
            position.metadata = one.metadata.unwrap_or_default();
            if position.offset >= 0 {
                positions.insert(TopicPartition::new(&*topic.name, one.partition_index), position);
            }
        }
    }
    Ok(positions)
}

fn tag(expected: MirrorState) -> Vec<RawTaggedField> {
    vec![RawTaggedField { tag: tags::MIRROR, value: expected.encode().into() }]
}

fn offset_commit(id: &str, positions: &Positions, expected: MirrorState) -> OffsetCommitRequest {
    let topics = group(positions, |(partition, _)| partition.topic.to_string());
    let topics = topics.into_iter().map(|(name, positions)| {
        let partitions =
            positions.into_iter().map(|(one, position)| OffsetCommitRequestPartition {
                partition_index: one.partition,
                committed_offset: position.offset,
                committed_leader_epoch: position.leader_epoch,
                committed_metadata: Some(position.metadata.clone()),
                ..Default::default()
            });
        OffsetCommitRequestTopic { name, partitions: partitions.collect(), ..Default::default() }
    });
    OffsetCommitRequest {
        group_id: id.to_owned(),
        topics: topics.collect(),
        unknown_tagged_fields: tag(expected),
        ..Default::default()
    }
}

fn alter_share(
    id: &str,
    positions: &Positions,
    expected: MirrorState,
) -> AlterShareGroupOffsetsRequest {
    let topics = group(positions, |(partition, _)| partition.topic.to_string());
    let topics = topics.into_iter().map(|(topic_name, positions)| {
        let partitions =
            positions.into_iter().map(|(one, position)| AlterShareGroupOffsetsRequestPartition {
                partition_index: one.partition,
                start_offset: position.offset,
                ..Default::default()
            });
        AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    AlterShareGroupOffsetsRequest {
        group_id: id.to_owned(),
        topics: topics.collect(),
        unknown_tagged_fields: tag(expected),
    }
}
