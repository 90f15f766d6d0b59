//! Topics, their partitions and their configs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join;
use odeon_client::{ConfigChange, ConfigResource, NewTopic, Partition, Topic, TopicPartition};
use odeon_gateway::{Operation, Resource};
use odeon_model::mirror::{self, MirrorSource, MirrorState};
use odeon_model::{CONTROL_TOPIC_PREFIX, TieredStats, is_user_topic};
use serde::Deserialize;
use serde_json::{Value, json};

use super::offsets::{Leaders, Offsets};
use super::tiering::StoreProblems;
use super::{ApiError, Call, Outcome};
use crate::agent::CHANGE_TIMEOUT;
use crate::order;

#[derive(Default)]
struct Sizes {
    /// The size of each partition's largest replica.
    local: BTreeMap<TopicPartition, u64>,
    tiered: BTreeMap<TopicPartition, TieredStats>,
}

/// The offsets and sizes of the partitions that a response shows.
struct Stats {
    starts: Offsets,
    ends: Offsets,
    sizes: Sizes,
}

impl Stats {
    async fn of(call: &Call, partitions: Vec<TopicPartition>) -> Result<Self, ApiError> {
        let leaders = Leaders::of(&call.client().await?.cluster(), partitions.clone());
        let sizes = Box::pin(sizes(call, Some(&partitions)));
        let ((starts, ends), sizes) = join(leaders.bounds(call, false), sizes).await;
        Ok(Self { starts, ends, sizes: sizes? })
    }

    /// The distance between the start and end offsets.
    fn offsets(&self, partition: &TopicPartition) -> Option<i64> {
        Some((self.ends.get(partition)? - self.starts.get(partition)?).max(0))
    }

    fn topic_json(&self, call: &Call, topic: &Topic, problems: &StoreProblems) -> Value {
        let count = |wanted| topic.partitions.iter().filter(|one| state(one) == wanted).count();
        let size = |one| self.sizes.local.get(&one).copied();
        let offsets: Option<i64> = partitions_of(topic).map(|one| self.offsets(&one)).sum();
        let is_compacted = is_compacted(call, topic);
        json!({
            "name": topic.name,
            "internal": is_protected(topic),
            "user_topic": is_user_topic(&topic.name),
            "partitions": topic.partitions.len(),
            "replication_factor": topic.partitions.iter().map(|one| one.replicas.len()).min(),
            "under_replicated": count(UNDER_REPLICATED),
            "offline": count(OFFLINE),
            "compacted": is_compacted,
            "records": offsets,
            "size_bytes": partitions_of(topic).map(size).sum::<Option<u64>>(),
            "tiered": self.tiered_json(topic),
            "store_problem": problems.worst(topic, &topic.partitions),
            "mirror": mirror_json(call, topic),
        })
    }

    /// A sum is `null` unless every partition's leader has reported its part.
    fn tiered_json(&self, topic: &Topic) -> Option<Value> {
        let all = || partitions_of(topic).map(|one| self.sizes.tiered.get(&one));
        all().flatten().next()?;
        Some(json!({
            "remote_bytes": all().map(|one| one?.remote_bytes).sum::<Option<u64>>(),
            "upload_lag_bytes": all().map(|one| Some(one?.upload_lag_bytes)).sum::<Option<u64>>(),
            "error": all().find_map(|one| one?.error.as_ref()),
        }))
    }
}

fn is_compacted(call: &Call, topic: &Topic) -> bool {
    call.gateway().node.topic_config(&topic.name).cleanup_policy.compact
}

/// Describes a copy that has not been promoted. Its source and error are settings, which need their own permission.
fn mirror_json(call: &Call, topic: &Topic) -> Option<Value> {
    let resource = odeon_metadata::ConfigResource::topic(topic.name.clone());
    let settings = call.gateway().node.image.get().config_map(&resource);
    let state = MirrorState::of(&settings).filter(|state| state.is_read_only())?;
    let error = settings.get(mirror::ERROR);
    let has_details = call.may(Operation::DescribeConfigs, Resource::topic(&topic.name));
    let source = MirrorSource::of(&settings).filter(|_| has_details);
    Some(json!({
        "state": state,
        "stopped": error.is_some(),
        "source_cluster_id": source.map(|source| source.cluster_id),
        "error": error.filter(|_| has_details),
    }))
}

/// Returns no sizes if the caller may not see them.
async fn sizes(call: &Call, partitions: Option<&[TopicPartition]>) -> Result<Sizes, ApiError> {
    let mut sizes = Sizes::default();
    if partitions.is_some_and(<[_]>::is_empty) || !call.may(Operation::Describe, Resource::CLUSTER)
    {
        return Ok(sizes);
    }
    let admin = call.admin().await?;
    let by_node = call.check(Box::pin(admin.log_dirs(partitions, CHANGE_TIMEOUT)).await)?;
    for dirs in by_node.into_values() {
        let dirs = call.optional(call.check(dirs)).into_iter().flatten();
        for dir in dirs {
            sizes.tiered.extend(dir.tiered);
            for (partition, size) in dir.replica_sizes {
                let largest = sizes.local.entry(partition).or_default();
                *largest = size.max(*largest);
            }
        }
    }
    Ok(sizes)
}

pub(super) fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    (topic.partitions.iter()).map(|one| TopicPartition::new(topic.name.clone(), one.index))
}

const HEALTHY: &str = "healthy";
pub(super) const UNDER_REPLICATED: &str = "under_replicated";
pub(super) const OFFLINE: &str = "offline";

pub(super) fn state(partition: &Partition) -> &'static str {
    match partition.leader {
        None => OFFLINE,
        Some(_) if partition.isr.len() < partition.replicas.len() => UNDER_REPLICATED,
        Some(_) => HEALTHY,
    }
}

/// Whether a topic belongs to the brokers or to Connect's workers. The API calls these `internal`, and the pages offer
/// no changes to them. [`is_user_topic`] decides what the pages hide.
pub(super) fn is_protected(topic: &Topic) -> bool {
    topic.internal || topic.name.starts_with(CONTROL_TOPIC_PREFIX)
}

pub(super) async fn list(call: &Call) -> Outcome {
    let (target, mut paging) = (&call.target, call.target.paging()?);
    let (with_internal, only_unhealthy) = (target.flag("internal")?, target.flag("unhealthy")?);
    let only_users = target.flag("user_topic")?;
    let sort = target.choice("sort", &["name", "partitions", "size"])?;
    let admin = call.admin().await?;
    let mut topics: Vec<Arc<Topic>> = call.check(Box::pin(admin.cluster()).await)?.topics();
    let problems = StoreProblems::of(call, None).await?;
    let is_unhealthy = |topic: &Topic| {
        topic.partitions.iter().any(|one| state(one) != HEALTHY)
            || problems.worst(topic, &topic.partitions).is_some()
            || mirror_json(call, topic).is_some_and(|mirror| mirror["stopped"] == true)
    };
    topics.retain(|topic| {
        (with_internal || !is_protected(topic))
            && (!only_users || is_user_topic(&topic.name))
            && paging.matches(&topic.name)
            && (!only_unhealthy || is_unhealthy(topic))
    });
    let sizes = match sort {
        "size" => sizes(call, None).await?,
        _ => Sizes::default(),
    };
    topics.sort_by(|a, b| order::topics(&a.name, &b.name));
    topics.sort_by_cached_key(|topic| {
        let weight = match sort {
            "size" => partitions_of(topic).filter_map(|one| sizes.local.get(&one)).sum(),
            "partitions" => topic.partitions.len() as u64,
            _ => 0,
        };
        Reverse(weight)
    });
    let shown = paging.select(&topics);
    let partitions = shown.iter().flat_map(|topic| partitions_of(topic));
    let stats = Stats::of(call, partitions.collect()).await?;
    let items = shown.iter().map(|topic| stats.topic_json(call, topic, &problems));
    Ok(paging.json(items.collect(), call.warnings()))
}

pub(super) async fn describe(call: &Call, name: &str) -> Outcome {
    let topic = call.topic(name).await?;
    let stats = Stats::of(call, partitions_of(&topic).collect()).await?;
    let problems = StoreProblems::of(call, Some(name)).await?;
    let mut json = stats.topic_json(call, &topic, &problems);
    json["store_problems"] = problems.json();
    json["id"] = topic.id.to_string().into();
    json["allowed"] = call.allowed(Resource::topic(name)).into();
    json["warnings"] = call.warnings().into();
    Ok(json)
}

pub(super) async fn partitions(call: &Call, name: &str) -> Outcome {
    let (mut paging, only_unhealthy) = (call.target.paging()?, call.target.flag("unhealthy")?);
    let topic = call.topic(name).await?;
    let problems = StoreProblems::of(call, Some(name)).await?;
    let store_problem = |one: &Partition| problems.worst(&topic, [one]);
    let matching: Vec<_> = (topic.partitions.iter())
        .filter(|one| !only_unhealthy || state(one) != HEALTHY || store_problem(one).is_some())
        .filter(|one| paging.matches(&one.index.to_string()))
        .collect();
    let shown = paging.select(&matching);
    let id = |one: &Partition| TopicPartition::new(topic.name.clone(), one.index);
    let stats = Stats::of(call, shown.iter().map(|one| id(one)).collect()).await?;
    let items = shown.iter().map(|one| {
        let id = id(one);
        json!({
            "partition": one.index,
            "leader": one.leader,
            "leader_epoch": one.leader_epoch,
            "replicas": one.replicas,
            "isr": one.isr,
            "offline_replicas": one.offline_replicas,
            "state": state(one),
            "start_offset": stats.starts.get(&id),
            "end_offset": stats.ends.get(&id),
            "records": stats.offsets(&id),
            "size_bytes": stats.sizes.local.get(&id),
            "tiered": stats.sizes.tiered.get(&id),
            "store_problem": store_problem(one),
        })
    });
    Ok(paging.json(items.collect(), call.warnings()))
}

/// A config's value may be written as a JSON number or boolean too.
fn config_text(key: &str, value: Value) -> Result<Option<String>, ApiError> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        Value::Number(_) | Value::Bool(_) => Ok(Some(value.to_string())),
        _ => Err(ApiError::invalid(format!("the value of {key} must be a string"))),
    }
}

pub(super) async fn create(call: &Call) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        name: String,
        partitions: Option<i32>,
        replication_factor: Option<i16>,
        #[serde(default)]
        configs: BTreeMap<String, Value>,
    }
    let body: Body = call.body()?;
    let mut topic = NewTopic {
        partitions: body.partitions,
        replication_factor: body.replication_factor,
        ..NewTopic::named(body.name)
    };
    for (key, value) in body.configs {
        topic.configs.extend(config_text(&key, value)?.map(|value| (key, value)));
    }
    let admin = call.admin().await?;
    for (_, result) in call.check(Box::pin(admin.create_topics(&[topic], false)).await)? {
        call.check(result)?;
    }
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call, name: &str) -> Outcome {
    let admin = call.admin().await?;
    for (_, result) in call.check(Box::pin(admin.delete_topics(&[name])).await)? {
        call.check(result)?;
    }
    Ok(json!({}))
}

pub(super) async fn add_partitions(call: &Call, name: &str) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        count: i32,
    }
    let (body, admin): (Body, _) = (call.body()?, call.admin().await?);
    call.check(Box::pin(admin.create_partitions(name, body.count)).await)?;
    Ok(json!({}))
}

pub(super) async fn configs(call: &Call, name: &str) -> Outcome {
    let items = configs_of(call, &ConfigResource::Topic(name.to_owned())).await?;
    Ok(json!({"items": items}))
}

/// The configs of a topic, a group or a node.
pub(super) async fn configs_of(call: &Call, resource: &ConfigResource) -> Outcome {
    let admin = call.admin().await?;
    let configs = call.check(Box::pin(admin.describe_configs(resource)).await)?;
    let configs = configs.iter().map(|config| {
        let source = config.source.name();
        let is_set = match resource {
            ConfigResource::Topic(_) => source == "topic",
            ConfigResource::Group(_) => source == "group",
            _ => source != "default",
        };
        let default = if is_set { &config.inherited_value } else { &config.value };
        json!({
            "name": config.name,
            "value": config.value.as_ref().filter(|_| !config.is_sensitive),
            "is_set": is_set,
            "source": source,
            "default": default.as_ref().filter(|_| !config.is_sensitive),
            "read_only": config.is_read_only,
            "sensitive": config.is_sensitive,
            "documentation": config.documentation,
        })
    });
    Ok(configs.collect())
}

pub(super) async fn alter_configs(call: &Call, name: &str) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        configs: BTreeMap<String, Value>,
    }
    let mut changes = Vec::new();
    for (key, value) in call.body::<Body>()?.configs {
        changes.push(match config_text(&key, value)? {
            Some(value) => ConfigChange::Set(key, value),
            None => ConfigChange::Unset(key),
        });
    }
    let admin = call.admin().await?;
    call.check(Box::pin(admin.alter_topic_configs(name, &changes)).await)?;
    Ok(json!({}))
}
