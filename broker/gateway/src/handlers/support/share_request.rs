//! What ShareFetch and ShareAcknowledge have in common: finding a request's partitions, and acknowledging records.
//!
//! Every request is authorized for each topic that it reads or acknowledges.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use odeon_actors::controller::Refusal;
use odeon_actors::share_partition::{AcknowledgeType, Acknowledgement, Delivery, ShareMember};
use odeon_metadata::TopicImage;
use odeon_model::{ErrorCode, NodeId, TopicId, tags};
use odeon_protocol::RawTaggedField;

use super::lookup::{self, Leader};
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::share_sessions::{
    CLOSE_EPOCH, MAX_SESSION_PARTITIONS, PartitionKey, ShareSession, too_many_partitions,
};

/// One partition of a request, and its results.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// Whether the request names the partition. The response includes others only for records or an error.
    pub(super) is_named: bool,
    pub(super) is_fetched: bool,
    pub(super) member: Option<Arc<ShareMember>>,
    pub(super) error: Option<Refusal>,
    acknowledgements: Vec<Acknowledgement>,
    pub(super) acknowledge_error: Option<Refusal>,
    pub(super) records: Vec<Bytes>,
    pub(super) deliveries: Vec<Delivery>,
}

impl Part {
    /// Adds an acknowledgement batch, which has one type for all its offsets or one for each.
    pub(super) fn add_batch(
        &mut self,
        first: i64,
        last: i64,
        types: &[i8],
        fields: &[RawTaggedField],
        may_renew: bool,
    ) {
        let is_uncounted = fields.iter().any(|field| field.tag == tags::UNCOUNTED_RELEASE);
        if let Err(message) = self.try_add_batch(first, last, types, is_uncounted, may_renew) {
            self.acknowledge_error = Some(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    }

    fn try_add_batch(
        &mut self,
        mut first: i64,
        last: i64,
        types: &[i8],
        is_uncounted: bool,
        may_renew: bool,
    ) -> Result<(), &'static str> {
        let previous_end = self.acknowledgements.last().map_or(0, |(offsets, _)| offsets.end);
        if !(previous_end..=last).contains(&first) || last == i64::MAX {
            return Err("Acknowledged offsets must ascend without overlap.");
        }
        if types.len() != 1 && types.len() as i64 != last - first + 1 {
            return Err("An acknowledgement batch needs one type, or one for each offset.");
        }
        for run in types.chunk_by(|a, b| a == b) {
            let kind = match run[0] {
                // 0 marks an offset without a record.
                0 | 1 => AcknowledgeType::Accept,
                2 if is_uncounted => AcknowledgeType::GiveBack,
                2 => AcknowledgeType::Release,
                3 => AcknowledgeType::Reject,
                4 if may_renew => AcknowledgeType::Renew,
                _ => {
                    return Err(
                        "The acknowledgement type is unknown, or is a renewal without IsRenewAck.",
                    );
                }
            };
            let end = if types.len() == 1 { last + 1 } else { first + run.len() as i64 };
            self.acknowledgements.push((first..end, kind));
            first = end;
        }
        Ok(())
    }

    pub(super) fn has_acknowledgements(&self) -> bool {
        !self.acknowledgements.is_empty() || self.acknowledge_error.is_some()
    }

    fn needs_verification(&self) -> bool {
        self.is_fetched && self.member.as_ref().is_some_and(|member| !member.is_verified())
    }

    async fn synchronize(&mut self) {
        let acknowledgements = take(&mut self.acknowledgements);
        if !acknowledgements.is_empty() && self.acknowledge_error.is_none() {
            self.acknowledge_error = match &self.member {
                Some(member) => member.acknowledge(acknowledgements).await.err(),
                None => Some(self.error.clone().unwrap_or(ErrorCode::InvalidRecordState.into())),
            };
        }
        if self.needs_verification()
            && let Some(member) = &self.member
        {
            self.error = member.verify().await.err();
        }
    }
}

/// A ShareFetch or ShareAcknowledge in progress.
#[derive(Debug, Default)]
pub(super) struct ShareRequest {
    pub(super) parts: BTreeMap<PartitionKey, Part>,
    pub(super) lock_duration_ms: i32,
    pub(super) read_committed: bool,
    /// The members of the session that this request closes.
    leaving: Vec<Arc<ShareMember>>,
}

impl ShareRequest {
    /// Adds a partition that the request names.
    pub(super) fn named(&mut self, key: PartitionKey) -> Result<&mut Part, Refusal> {
        if self.parts.len() >= MAX_SESSION_PARTITIONS {
            return Err(too_many_partitions());
        }
        let part = self.parts.entry(key).or_default();
        part.is_named = true;
        Ok(part)
    }

    /// Finds the member or the error for each partition. If the request `fetches`, adds the session's partitions.
    pub(super) fn resolve(
        &mut self,
        context: &RequestContext,
        session: &mut ShareSession,
        epoch: i32,
        fetches: bool,
    ) {
        let image = context.node().image.get();
        let config = session.config(context, &image);
        self.lock_duration_ms =
            i32::try_from(config.share_record_lock_duration_ms).unwrap_or(i32::MAX);
        self.read_committed = config.share_read_committed;
        for (key, partition) in &session.partitions {
            if epoch == CLOSE_EPOCH {
                self.leaving.extend(partition.member.clone());
            } else if fetches && partition.is_fetched {
                self.parts.entry(*key).or_default().is_fetched = true;
            }
        }
        let permitted = |id: TopicId| match image.topic_by_id(id) {
            Some(topic) if context.allows_topic(Operation::Read, &topic.name) => Ok(topic),
            Some(_) => Err(ErrorCode::TopicAuthorizationFailed),
            None => Err(ErrorCode::UnknownTopicId),
        };
        let mut last_topic: Option<(TopicId, Result<&Arc<TopicImage>, ErrorCode>)> = None;
        for (key, part) in &mut self.parts {
            last_topic.take_if(|(id, _)| *id != key.0);
            let (_, topic) = *last_topic.get_or_insert_with(|| (key.0, permitted(key.0)));
            match topic.and_then(|topic| member(context, session, topic, *key, part.is_fetched)) {
                Ok(member) => part.member = member,
                Err(code) => part.error = Some(code.into()),
            }
        }
    }

    /// Waits until the acknowledgements are stored and the partitions to fetch are loaded. If the request closes the
    /// session, then releases the member's other records.
    pub(super) async fn synchronize(&mut self) {
        let mut calls = Vec::new();
        for part in self.parts.values_mut() {
            if part.has_acknowledgements() || part.needs_verification() {
                calls.push(part.synchronize());
            }
        }
        join_all(calls).await;
        for member in take(&mut self.leaving) {
            member.release().await;
        }
    }
}

/// The session's member in a partition that this node leads. Only a fetch adds one.
fn member(
    context: &RequestContext,
    session: &mut ShareSession,
    topic: &TopicImage,
    key: PartitionKey,
    is_fetched: bool,
) -> Result<Option<Arc<ShareMember>>, ErrorCode> {
    let partition = session.partitions.get_mut(&key);
    if let Some(member) = partition
        .as_ref()
        .and_then(|partition| partition.member.clone())
        .filter(|member| !member.is_closed())
    {
        return Ok(Some(member));
    }
    let log = lookup::route(context, topic, key.1)?.view;
    let Some(partition) = partition.filter(|_| is_fetched) else {
        return Ok(None);
    };
    partition.member = Some(Arc::new(context.gateway.shares.join(&session.group, log)));
    Ok(partition.member.clone())
}

/// The error code and message of a response.
pub(super) fn error_fields(error: Option<Refusal>) -> (i16, Option<String>) {
    error.map_or((0, None), |error| (error.code.code(), error.message))
}

/// The leaders to which a response redirects the client (KIP-951).
#[derive(Debug, Default)]
pub(super) struct Redirects(BTreeSet<NodeId>);

impl Redirects {
    /// Returns a partition's leader, if the partition failed because this node is not its leader.
    pub(super) fn add(
        &mut self,
        context: &RequestContext,
        key: PartitionKey,
        part: &Part,
    ) -> Leader {
        let mut errors = part.error.iter().chain(&part.acknowledge_error);
        if errors.any(|error| error.code == ErrorCode::NotLeaderOrFollower)
            && let Some(topic) = context.node().image.get().topic_by_id(key.0)
        {
            let leader = lookup::leader(context, topic, key.1);
            self.0.insert(leader.id);
            return leader;
        }
        Leader { id: -1, epoch: -1 }
    }

    /// The leaders' ids, each with its host, port and rack.
    pub(super) fn endpoints(
        self,
        context: &RequestContext,
    ) -> impl Iterator<Item = (NodeId, (String, i32, Option<String>))> {
        let endpoint = move |id| {
            Some((id, lookup::endpoint(&context.node().image.get(), id, &context.peer.listener)?))
        };
        self.0.into_iter().filter_map(endpoint)
    }
}
