//! Groups of every kind, their lag, and resetting their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use odeon_client::{GroupMember, OffsetTarget, TopicPartition};
use odeon_gateway::{Operation, Resource};
use odeon_model::{ErrorCode, PartitionId};
use odeon_protocol::messages::ListGroupsRequest;
use odeon_protocol::messages::list_groups_response::ListedGroup;
use serde::Deserialize;
use serde_json::{Value, json};

use super::offsets::Leaders;
use super::records::Place;
use super::target::{MAX_ITEMS, Paging, lag_order};
use super::{ApiError, Call, Outcome, history, queues, routes, topics};
use crate::groups::{Group, Logs, applied_part, review_reset};
use crate::order;

const LIST_GROUPS_VERSION: i16 = 5;
/// How many groups of a list are described concurrently.
const CONCURRENT_GROUPS: usize = 25;
/// The most groups that are sorted by lag, or searched for the consumers of a topic.
const MAX_COMPARED_GROUPS: usize = 10_000;
/// How long a request may spend on finding the ages of unread records.
const AGES_TIME: Duration = Duration::from_secs(1);

impl Group {
    async fn load(call: &Call, id: &str) -> Result<Self, ApiError> {
        let status = call.check(Box::pin(call.admin().await?.group_status(id)).await)?;
        // A member's assignment can name topics that the caller may not see.
        Ok(Self::new(status, |topic| call.may(Operation::Describe, Resource::topic(topic))))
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
}

impl Logs {
    async fn of(call: &Call, groups: &[&Group]) -> Result<Self, ApiError> {
        let mut offsets = groups.iter().flat_map(|group| &group.offsets);
        let all: BTreeSet<_> = offsets.clone().map(|(one, _)| one).collect();
        let mut topics: Vec<&str> = all.iter().map(|one| &*one.topic).collect();
        topics.dedup();
        let client = call.client().await?;
        call.check(Box::pin(client.admin().describe_topics(&topics)).await)?;
        let leaders = Leaders::of(&client.cluster(), all.into_iter().cloned().collect());
        let mut logs = Self::default();
        (logs.starts, logs.ends) = leaders.bounds(call, false).await;
        if offsets
            .any(|(one, offset)| offset.is_none() && logs.ends.get(one) > logs.starts.get(one))
        {
            let message = "a group's lag is unknown until it commits an offset in each assigned partition with records";
            call.warn(message.to_owned());
        }
        Ok(logs)
    }

    async fn add_ages(&mut self, call: &Call, groups: &[&Group]) -> Result<(), ApiError> {
        if !call.is_background {
            let mut offsets: Vec<_> =
                groups.iter().flat_map(|group| group.next_offsets(self)).collect();
            offsets.retain(|(one, _)| call.may(Operation::Read, Resource::topic(&one.topic)));
            Box::pin(call.api.record_times.find_ages(
                call.client().await?,
                offsets,
                self,
                AGES_TIME,
            ))
            .await;
        }
        Ok(())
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
    with_ages: bool,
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
    let loaded = Vec::from_iter(groups.iter().flatten());
    let mut logs = Logs::of(call, &loaded).await?;
    if with_ages {
        logs.add_ages(call, &loaded).await?;
    }
    let shown = listed.iter().zip(&groups).filter(|(_, group)| topic.is_none() || group.is_some());
    let items = shown.map(|(listed, group)| {
        let group = group.as_ref();
        let lag = group.map(|group| group.total(group.offsets.keys(), &logs)).unwrap_or_default();
        json!({
            "id": listed.group_id,
            "state": listed.group_state,
            "type": listed.group_type,
            "protocol_type": listed.protocol_type,
            "members": group.map(|group| group.described.members.len()),
            "topics": group.map(Group::topics).unwrap_or_default(),
            "lag": lag.records,
            "deleted_unread": lag.deleted,
            "oldest_unread_age_ms": lag.age_ms,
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
    // Ages cost reads, so of many compared groups, only those on the page get them.
    let (mut items, defers_ages) = (Vec::new(), needs_all && listed.len() > CONCURRENT_GROUPS);
    for chunk in paging.candidates(&listed, needs_all, MAX_COMPARED_GROUPS)?.chunks(MAX_ITEMS) {
        items.extend(summaries(call, chunk, topic, !defers_ages).await?);
    }
    if by_lag {
        items.sort_by_key(|item| lag_order(item["lag"].as_u64()));
    }
    if needs_all {
        items = paging.select(&items).to_vec();
    }
    if defers_ages {
        let by_id: BTreeMap<_, _> = listed.iter().map(|one| (one.group_id.as_str(), one)).collect();
        let shown = items.iter().filter_map(|item| by_id.get(item["id"].as_str()?).copied());
        items = summaries(call, &Vec::from_iter(shown.cloned()), topic, true).await?;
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
    let mut logs = Logs::of(call, &[&group]).await?;
    logs.add_ages(call, &[&group]).await?;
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
                false => group.total(&member.assignment, &logs).records,
            },
            "assignment": assignment.collect::<Value>(),
        })
    };
    let mut members: Vec<_> = group.described.members.iter().collect();
    members.sort_by(|a, b| order::natural(&a.client_id, &b.client_id));
    let partitions = group.partitions();
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|partitions| {
        let lag = group.total(partitions, &logs).records;
        json!({"topic": partitions[0].topic, "partitions": partitions.len(), "lag": lag})
    });
    let lag = group.total(group.offsets.keys(), &logs);
    let points = history::record(call, "groups", id, lag.records, None);
    history::watch(call, "groups", id);
    let mut json = json!({
        "id": id,
        "share": group.share_lags.is_some(),
        "state": group.described.state,
        "assignor": group.described.assignor,
        "lag": lag.records,
        "deleted_unread": lag.deleted,
        "oldest_unread_age_ms": lag.age_ms,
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
    let mut logs = Logs::of(call, &[&group]).await?;
    if by_lag {
        matching.sort_by_cached_key(|one| lag_order(group.lag(one, &logs).records));
    }
    let shown = paging.select(&matching);
    let on_page: BTreeSet<_> = shown.iter().collect();
    group.offsets.retain(|one, _| on_page.contains(one));
    logs.add_ages(call, &[&group]).await?;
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
        let (readers, lag) = (owners.get(partition), group.lag(partition, &logs));
        let owner = readers.and_then(|readers| readers.last());
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "offset": group.offsets[partition],
            "start_offset": logs.starts.get(partition),
            "end_offset": logs.ends.get(partition),
            "lag": lag.records,
            "deleted_unread": lag.deleted,
            "oldest_unread_age_ms": lag.age_ms,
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

pub(super) async fn delete_offsets(call: &Call, id: &str) -> Outcome {
    let topic = call.target.text("topic").ok_or_else(|| ApiError::invalid("name a topic"))?;
    let group = Group::load(call, id).await?;
    if group.partitions_of(topic).is_empty() {
        return Err(ApiError::new(404, format!("the group has no offsets in the topic {topic}")));
    }
    call.check(group.delete_offsets(&call.admin().await?, topic).await)?;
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
    let warning = review_reset(&plan, target).map_err(ApiError::invalid)?;
    if !reset.dry_run {
        if plan.active_members > 0 {
            let message = "the group has active members; stop its consumers first";
            return Err(ApiError::new(409, message));
        }
        if let Err(mut error) = call.check(Box::pin(admin.apply_offset_reset(&plan)).await) {
            if let Some(moved) = applied_part(&admin, &plan).await {
                error.message = format!("{}. {moved}", error.message.trim_end_matches('.'));
            }
            return Err(error);
        }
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
        "warnings": warning.as_slice(),
        "changes": changes.collect::<Value>(),
    }))
}
