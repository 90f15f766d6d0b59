//! Groups of every kind, their lag, and resetting their offsets.
//!
//! A lag is never too low: a sum is unknown if the lag of one of its partitions is.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::future::join_all;
use odeon_client::{DescribedGroup, GroupMember, OffsetTarget, TopicPartition};
use odeon_gateway::{Operation, Resource};
use odeon_model::{ErrorCode, PartitionId};
use odeon_protocol::messages::ListGroupsRequest;
use odeon_protocol::messages::list_groups_response::ListedGroup;
use serde::Deserialize;
use serde_json::{Value, json};

use super::offsets::{END, Leaders, Offsets, START};
use super::records::Place;
use super::target::{MAX_ITEMS, Paging, lag_order};
use super::{ApiError, Call, Outcome, history, queues, routes, topics};
use crate::order;

const LIST_GROUPS_VERSION: i16 = 5;
/// How many groups of a list are described concurrently.
const CONCURRENT_GROUPS: usize = 25;
/// The most groups that are sorted by lag, or searched for the consumers of a topic.
const MAX_COMPARED_GROUPS: usize = 10_000;

struct Group {
    described: DescribedGroup,
    /// The partitions that are committed or assigned, with their committed offsets.
    offsets: BTreeMap<TopicPartition, Option<i64>>,
    /// A share group finishes records in any order, so only its coordinator knows the lag.
    share_lags: Option<BTreeMap<TopicPartition, u64>>,
}

impl Group {
    async fn load(call: &Call, id: &str) -> Result<Self, ApiError> {
        let admin = call.admin().await?;
        let status = call.check(Box::pin(admin.group_status(id)).await)?;
        let described = status.group;
        let assigned = described.members.iter().flat_map(|one| &one.assignment);
        let mut offsets: BTreeMap<_, _> = assigned.map(|one| (one.clone(), None)).collect();
        // A member's assignment can name topics that the caller may not see.
        offsets.retain(|one, _| call.may(Operation::Describe, Resource::topic(&one.topic)));
        offsets.extend(status.offsets);
        Ok(Self { described, offsets, share_lags: status.share_lags })
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let mut partitions: Vec<_> = self.offsets.keys().cloned().collect();
        partitions.sort_by(order::partitions);
        partitions
    }

    fn topics(&self) -> Vec<&str> {
        let mut topics: Vec<_> = self.offsets.keys().map(|one| &*one.topic).collect();
        topics.dedup();
        topics.sort_by(|a, b| order::topics(a, b));
        topics
    }

    /// Without a committed offset, a consumer may be anywhere in a partition, so only an empty one has a known lag.
    fn lag(&self, partition: &TopicPartition, bounds: &Bounds) -> Option<u64> {
        let end = bounds.ends.get(partition)?;
        match self.offsets.get(partition)? {
            Some(committed) => match &self.share_lags {
                Some(lags) => lags.get(partition).copied(),
                None => Some(end.saturating_sub(*committed).max(0).unsigned_abs()),
            },
            None => (bounds.starts.get(partition)? == end).then_some(0),
        }
    }

    /// The sum over those of `partitions` that the caller may see. Unknown if there are none.
    fn total_lag(
        &self,
        partitions: &mut dyn Iterator<Item = &TopicPartition>,
        bounds: &Bounds,
    ) -> Option<u64> {
        let visible = partitions.filter(|one| self.offsets.contains_key(*one));
        let lags = visible.map(|one| self.lag(one, bounds));
        lags.reduce(|sum, lag| sum?.checked_add(lag?))?
    }
}

/// The offsets that the lag of some groups depends on.
struct Bounds {
    /// Only of the partitions for which a group has not committed.
    starts: Offsets,
    ends: Offsets,
}

impl Bounds {
    async fn of(call: &Call, groups: &[&Group]) -> Result<Self, ApiError> {
        let offsets = groups.iter().flat_map(|group| &group.offsets);
        let all: BTreeSet<_> = offsets.clone().map(|(one, _)| one).collect();
        let uncommitted = offsets.filter_map(|(one, offset)| offset.is_none().then_some(one));
        let mut topics: Vec<&str> = all.iter().map(|one| &*one.topic).collect();
        topics.dedup();
        let client = call.client().await?;
        call.check(Box::pin(client.admin().describe_topics(&topics)).await)?;
        let [uncommitted, all] = [uncommitted.collect(), all]
            .map(|set| Leaders::of(&client.cluster(), set.into_iter().cloned().collect()));
        let starts = uncommitted.offsets(call, START, false).await;
        let ends = all.offsets(call, END, false).await;
        if starts.iter().any(|(one, start)| ends.get(one) > Some(start)) {
            let message = "a group's lag is unknown until it commits an offset in each assigned partition with records";
            call.warn(message.to_owned());
        }
        Ok(Self { starts, ends })
    }
}

/// The groups of all brokers that match the search, by id.
async fn find(call: &Call, paging: &Paging) -> Result<Vec<ListedGroup>, ApiError> {
    let (cluster, request) = (call.client().await?.cluster(), ListGroupsRequest::default());
    let brokers = cluster.brokers.keys();
    let requests = brokers.map(|id| call.link.call(*id, LIST_GROUPS_VERSION, &request));
    let mut listed = BTreeMap::new();
    for response in join_all(requests).await.into_iter().filter_map(|one| call.optional(one)) {
        if response.error_code != 0 {
            let code = ErrorCode::from_code(response.error_code);
            call.warn(ApiError::of_code("some groups are missing", code).message);
        }
        let matching = response.groups.into_iter().filter(|one| paging.matches(&one.group_id));
        listed.extend(matching.map(|group| (group.group_id.clone(), group)));
    }
    let mut listed: Vec<_> = listed.into_values().collect();
    listed.sort_by(|a, b| order::natural(&a.group_id, &b.group_id));
    Ok(listed)
}

/// The entries of a list. With `topic`, only those of its consumers, and with their lag in that topic.
async fn summaries(
    call: &Call,
    listed: &[ListedGroup],
    topic: Option<&str>,
) -> Result<Vec<Value>, ApiError> {
    let groups: Vec<Option<Group>> = futures_util::stream::iter(listed)
        .map(|one| Box::pin(Group::load(call, &one.group_id)))
        .buffered(CONCURRENT_GROUPS)
        .map(|group| {
            let mut group = call.optional(group)?;
            group.offsets.retain(|one, _| topic.is_none_or(|name| *one.topic == *name));
            (topic.is_none() || !group.offsets.is_empty()).then_some(group)
        })
        .collect()
        .await;
    let bounds = Bounds::of(call, &Vec::from_iter(groups.iter().flatten())).await?;
    let shown = listed.iter().zip(&groups).filter(|(_, group)| topic.is_none() || group.is_some());
    let items = shown.map(|(listed, group)| {
        let group = group.as_ref();
        let lag = group.and_then(|group| group.total_lag(&mut group.offsets.keys(), &bounds));
        json!({
            "id": listed.group_id,
            "state": listed.group_state,
            "type": listed.group_type,
            "protocol_type": listed.protocol_type,
            "members": group.map(|group| group.described.members.len()),
            "topics": group.map(Group::topics).unwrap_or_default(),
            "lag": lag,
        })
    });
    Ok(items.collect())
}

pub(super) async fn list(call: &Call) -> Outcome {
    let (mut paging, by_lag) = (call.target.paging()?, call.target.sorts_by_lag()?);
    let topic = call.target.text("topic");
    if let Some(name) = topic {
        call.topic(name).await?;
    }
    let (listed, needs_all) = (find(call, &paging).await?, by_lag || topic.is_some());
    let mut items = Vec::new();
    for chunk in paging.candidates(&listed, needs_all, MAX_COMPARED_GROUPS)?.chunks(MAX_ITEMS) {
        items.extend(summaries(call, chunk, topic).await?);
    }
    if by_lag {
        items.sort_by_key(|item| lag_order(item["lag"].as_u64()));
    }
    if needs_all {
        items = paging.select(&items).to_vec();
    }
    for item in &items {
        if let (None, Some(id)) = (topic, item["id"].as_str()) {
            history::record(call, "groups", id, item["lag"].as_u64(), None);
        }
    }
    Ok(paging.json(items, call.warnings()))
}

pub(super) async fn describe(call: &Call, id: &str) -> Outcome {
    let group = Group::load(call, id).await?;
    let bounds = Bounds::of(call, &[&group]).await?;
    let member = |member: &GroupMember| {
        let mut assignment = member.assignment.clone();
        assignment.sort_by(order::partitions);
        let assignment = assignment.chunk_by(|a, b| a.topic == b.topic).map(|all| {
            let partitions: BTreeSet<_> = all.iter().map(|one| one.partition).collect();
            json!({"topic": all[0].topic, "partitions": partitions})
        });
        json!({
            "member_id": member.member_id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "host": member.host,
            "partitions": member.assignment.len(),
            "lag": match member.assignment.is_empty() {
                true => Some(0),
                false => group.total_lag(&mut member.assignment.iter(), &bounds),
            },
            "assignment": assignment.collect::<Value>(),
        })
    };
    let mut members: Vec<_> = group.described.members.iter().collect();
    members.sort_by(|a, b| order::natural(&a.client_id, &b.client_id));
    let partitions = group.partitions();
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|partitions| {
        let lag = group.total_lag(&mut partitions.iter(), &bounds);
        json!({"topic": partitions[0].topic, "partitions": partitions.len(), "lag": lag})
    });
    let lag = group.total_lag(&mut group.offsets.keys(), &bounds);
    let points = history::record(call, "groups", id, lag, None);
    history::watch(call, "groups", id);
    let mut json = json!({
        "id": id,
        "share": group.share_lags.is_some(),
        "state": group.described.state,
        "assignor": group.described.assignor,
        "lag": lag,
        "allowed": call.allowed(Resource::group(id)),
        "members": members.into_iter().map(member).collect::<Value>(),
        "topics": topics.collect::<Value>(),
        "history": points.iter().map(history::Point::json).collect::<Value>(),
        "in_flight": null,
        "dead_letter_topic": null,
        "configs": null,
    });
    if group.share_lags.is_some() && !call.is_background {
        Box::pin(queues::add_details(call, id, partitions, &mut json)).await?;
    }
    json["warnings"] = call.warnings().into();
    Ok(json)
}

pub(super) async fn offsets(call: &Call, id: &str) -> Outcome {
    let (mut paging, mut group) = (call.target.paging()?, Group::load(call, id).await?);
    group.offsets.retain(|one, _| paging.matches(&one.topic));
    let mut matching = group.partitions();
    let by_lag = call.target.sorts_by_lag()?;
    if !by_lag {
        let shown: BTreeSet<_> = paging.select(&matching).iter().collect();
        group.offsets.retain(|one, _| shown.contains(one));
    }
    let bounds = Bounds::of(call, &[&group]).await?;
    if by_lag {
        matching.sort_by_cached_key(|one| lag_order(group.lag(one, &bounds)));
    }
    let shown = paging.select(&matching);
    let in_flight = match group.share_lags {
        Some(_) => Box::pin(queues::in_flight(call, id, shown.to_vec())).await?,
        None => BTreeMap::new(),
    };
    let mut owners = BTreeMap::<&TopicPartition, Vec<&GroupMember>>::new();
    for member in &group.described.members {
        for partition in &member.assignment {
            owners.entry(partition).or_default().push(member);
        }
    }
    let items = shown.iter().map(|partition| {
        let readers = owners.get(partition);
        let owner = readers.and_then(|readers| readers.last());
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "offset": group.offsets[partition],
            "end_offset": bounds.ends.get(partition),
            "lag": group.lag(partition, &bounds),
            "in_flight": in_flight.get(partition),
            "members": readers.map_or(0, Vec::len),
            "member_id": owner.map(|member| &member.member_id),
            "client_id": owner.map(|member| &member.client_id),
        })
    });
    Ok(paging.json(items.collect(), call.warnings()))
}

pub(super) async fn delete(call: &Call, id: &str) -> Outcome {
    call.check(Box::pin(call.admin().await?.delete_group(id)).await)?;
    history::forget(call, "groups", id);
    Ok(json!({}))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    to: Option<Value>,
    shift: Option<i64>,
    topic: Option<String>,
    partitions: Option<Vec<PartitionId>>,
    #[serde(default)]
    dry_run: bool,
}

impl Reset {
    fn target(&self) -> Result<OffsetTarget, ApiError> {
        let place = match (&self.to, self.shift) {
            (Some(Value::String(text)), None) => Place::parse(text)?,
            (Some(other), None) => Place::parse(&other.to_string())?,
            (None, Some(count)) => return Ok(OffsetTarget::Shift(count)),
            _ => return Err(ApiError::invalid("a reset needs either to or shift")),
        };
        Ok(match place {
            Place::Beginning => OffsetTarget::Earliest,
            Place::End => OffsetTarget::Latest,
            Place::Offset(offset) => OffsetTarget::Offset(offset),
            Place::Time(time_ms) => OffsetTarget::Timestamp(time_ms),
        })
    }

    /// Empty for all partitions that the group has committed.
    async fn partitions(&self, call: &Call) -> Result<BTreeSet<TopicPartition>, ApiError> {
        let topic = match (&self.topic, &self.partitions) {
            (None, None) => return Ok(BTreeSet::new()),
            (None, Some(_)) => return Err(ApiError::invalid("partitions needs a topic")),
            (_, Some(indexes)) if indexes.is_empty() => {
                return Err(ApiError::invalid("partitions must not be empty"));
            }
            (Some(name), _) => call.topic(name).await?,
        };
        let Some(indexes) = &self.partitions else {
            return Ok(topics::partitions_of(&topic).collect());
        };
        let partitions = indexes.iter().map(|&index| {
            let id = TopicPartition::new(topic.name.clone(), index);
            match topic.partition(index) {
                Some(_) => Ok(id),
                None => Err(ApiError::new(404, format!("there is no partition {id}"))),
            }
        });
        partitions.collect()
    }
}

pub(super) async fn reset(call: &Call, id: &str) -> Outcome {
    let reset: Reset = call.body()?;
    if !reset.dry_run {
        routes::check_writable(call)?;
    }
    let (target, partitions) = (reset.target()?, reset.partitions(call).await?);
    let admin = call.admin().await?;
    let plan = call.check(Box::pin(admin.plan_offset_reset(id, &partitions, target)).await)?;
    if plan.changes.is_empty() {
        return Err(ApiError::new(404, "the group has no committed offsets; name a topic"));
    }
    if !reset.dry_run {
        if plan.active_members > 0 {
            let message = "the group has active members; stop its consumers first";
            return Err(ApiError::new(409, message));
        }
        call.check(Box::pin(admin.apply_offset_reset(&plan)).await)?;
    }
    let mut changes: Vec<_> = plan.changes.iter().collect();
    changes.sort_by(|a, b| order::partitions(&a.partition, &b.partition));
    let changes = changes.iter().map(|change| {
        json!({
            "topic": change.partition.topic,
            "partition": change.partition.partition,
            "old_offset": change.old_offset,
            "new_offset": change.new_offset,
            "start_offset": change.start_offset,
            "end_offset": change.end_offset,
        })
    });
    Ok(json!({
        "applied": !reset.dry_run,
        "active_members": plan.active_members,
        "changes": changes.collect::<Value>(),
    }))
}
