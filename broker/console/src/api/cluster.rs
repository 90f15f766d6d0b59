//! The overview, the nodes and their supervision trees.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};
use odeon_client::{
    ClusterHealth, ConfigResource, HealthProblem, HealthStatus, LogDir, ProblemKind,
};
use odeon_gateway::{Operation, Resource};
use odeon_kernel::locks;
use odeon_model::{CONTROL_TOPIC_PREFIX, NodeId, is_user_topic};
use serde_json::{Value, json};

use super::target::{DEFAULT_ITEMS, MAX_ITEMS};
use super::{ApiError, Call, Outcome, connectors, tiering, topics};
use crate::agent::samples::{INTERVAL_MS, MAX_POINTS, Sample, rounded};
use crate::agent::{NodeStatus, QUERY_TIMEOUT, Task, TreeFilter};

/// How long after the end of an interval all nodes have their sample of it.
const SAMPLE_DELAY_MS: i64 = 250;

/// The samples that nodes have reported, by time and node. A chart thus keeps the past of a node that is down.
#[derive(Default)]
pub(super) struct NodeHistory(BTreeMap<(i64, NodeId), Sample>);

impl NodeHistory {
    /// The sums of all nodes, or the samples of one.
    fn json(&self, node: Option<NodeId>, now_ms: i64) -> Value {
        let mut sums: BTreeMap<i64, Sample> = BTreeMap::new();
        for ((time_ms, id), sample) in &self.0 {
            if node.is_none_or(|node| node == *id) && time_ms + SAMPLE_DELAY_MS <= now_ms {
                sums.entry(*time_ms).or_default().add(sample);
            }
        }
        sums.values().map(Sample::json).collect()
    }
}

/// What is known of the cluster and its nodes.
struct Survey {
    health: ClusterHealth,
    statuses: BTreeMap<NodeId, Result<NodeStatus, ApiError>>,
}

/// The registered brokers and the voters.
fn node_ids(call: &Call) -> BTreeSet<NodeId> {
    let node = &call.gateway().node;
    let mut ids: BTreeSet<_> = node.image.get().brokers().map(|one| one.id).collect();
    ids.extend(node.quorum.status().voters.iter().map(|one| one.node_id));
    ids.insert(node.node_id);
    ids
}

fn authorize(call: &Call) -> Result<(), ApiError> {
    Ok((call.api.access).authorize(&call.caller, Operation::Describe)?)
}

async fn status(call: &Call, node: NodeId) -> Result<NodeStatus, ApiError> {
    let reply = call.link.run(node, Task::Status).await?;
    let status: NodeStatus = serde_json::from_slice(&reply).map_err(ApiError::internal)?;
    let history = &mut locks::lock(&call.api.node_history).0;
    history.extend(status.samples.iter().map(|one| ((one.time_ms, node), one.clone())));
    let (now_ms, span_ms) = (call.now_ms(), INTERVAL_MS * MAX_POINTS as i64);
    history.retain(|(time_ms, _), _| (now_ms - span_ms..now_ms + span_ms).contains(time_ms));
    Ok(status)
}

impl Survey {
    async fn take(call: &Call) -> Result<Self, ApiError> {
        authorize(call)?;
        let (admin, ids) = (call.admin().await?, node_ids(call));
        let statuses = join_all(ids.iter().map(|id| status(call, *id)));
        let (health, statuses) = join(Box::pin(admin.health(QUERY_TIMEOUT)), statuses).await;
        let mut health = call.check(health)?;
        let statuses: BTreeMap<_, _> = ids.into_iter().zip(statuses).collect();
        // The client saw only a lost connection. A node of an older release serves its clients, so it is no problem.
        health.problems.retain_mut(|problem| {
            let status = problem.nodes.first().and_then(|node| statuses.get(node));
            match (problem.kind, status) {
                (ProblemKind::NodeUnreachable, Some(Err(error))) => {
                    problem.message = sentence(&error.message);
                    !error.is_old_release
                }
                _ => true,
            }
        });
        let errors = statuses.values().filter_map(|one| one.as_ref().err());
        for error in errors.filter(|error| error.is_old_release) {
            call.warn(error.message.clone());
        }
        for error in &health.skipped {
            call.warn(format!("a health check was skipped: {error}"));
        }
        Ok(Self { health, statuses })
    }

    fn log_dirs(&self, id: NodeId) -> Option<&Vec<LogDir>> {
        self.health.log_dirs.get(&id)?.as_ref().ok()
    }

    fn nodes(&self, call: &Call) -> Vec<Value> {
        let mut counts: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
        for topic in self.health.cluster.topics() {
            for partition in &topic.partitions {
                for id in &partition.replicas {
                    let (leaders, replicas) = counts.entry(*id).or_default();
                    *leaders += usize::from(partition.leader == Some(*id));
                    *replicas += 1;
                }
            }
        }
        let node = &call.gateway().node;
        let (image, voters) = (node.image.get(), node.quorum.status().voters);
        let controller = self.health.quorum.as_ref().map(|quorum| quorum.leader);
        let describe = |(&id, result): (&NodeId, &Result<NodeStatus, ApiError>)| {
            let (broker, status) = (image.broker(id), result.as_ref().ok());
            let voter = voters.iter().find(|voter| voter.node_id == id);
            let endpoint = broker.and_then(|broker| broker.endpoints.first());
            let address = endpoint
                .map(|one| odeon_client::HostPort { host: one.host.clone(), port: one.port });
            let roles = [broker.map(|_| "broker"), voter.map(|_| "controller")];
            let (leaders, replicas) = counts.get(&id).copied().unwrap_or_default();
            let sample = status.and_then(|status| status.samples.last());
            let disk = |bytes: fn(&LogDir) -> Option<u64>| {
                self.log_dirs(id)?.iter().map(bytes).sum::<Option<u64>>()
            };
            json!({
                "id": id,
                "state": match result {
                    Err(error) if !error.is_old_release && error.status == 503 => "down",
                    _ if broker.is_some_and(|broker| !broker.is_active()) => "fenced",
                    _ => "up",
                },
                "error": result.as_ref().err().map(|error| &error.message),
                "address": address.map(|one| one.to_string()).or(voter.map(|one| one.endpoint.clone())),
                "rack": broker.and_then(|broker| broker.rack.as_ref()),
                "roles": roles.into_iter().flatten().collect::<Vec<_>>(),
                "is_controller": controller == Some(id),
                "version": status.map(|status| &status.version),
                "uptime_ms": status.map(|status| status.uptime_ms),
                "leaders": leaders,
                "replicas": replicas,
                "size_bytes": status.map(|status| status.size_bytes),
                "disk_total_bytes": disk(|dir| dir.total_bytes),
                "disk_free_bytes": disk(|dir| dir.usable_bytes),
                "connections": status.map(|status| status.connections),
                "restarts": status.map(|status| status.restarts),
                "bytes_in_per_s": sample.map(|sample| rounded(sample.bytes_in)),
                "bytes_out_per_s": sample.map(|sample| rounded(sample.bytes_out)),
            })
        };
        self.statuses.iter().map(describe).collect()
    }

    /// The brokers' health, and that of the connectors.
    async fn health_json(&self, call: &Call) -> Value {
        let mut problems: Vec<Value> = self.health.problems.iter().map(problem_json).collect();
        let is_control = |name: &str| name.starts_with(CONTROL_TOPIC_PREFIX);
        let has_connect =
            call.gateway().node.image.get().topics().any(|topic| is_control(&topic.name));
        if has_connect {
            match connectors::problems(call).await {
                Ok(found) => problems.extend(found),
                Err(error) => call.warn(format!("connectors were not checked: {}", error.message)),
            }
        }
        let status = match self.health.status() {
            HealthStatus::Healthy if !problems.is_empty() => HealthStatus::Degraded,
            status => status,
        };
        let summary = match problems.first() {
            Some(worst) => worst["message"].clone(),
            None if call.warnings().is_empty() => "No problems were found.".into(),
            None => "Not everything could be checked.".into(),
        };
        json!({"status": status.name(), "summary": summary, "problems": problems, "hints": self.health.hints})
    }
}

pub(super) fn problem_json(problem: &HealthProblem) -> Value {
    json!({
        "kind": problem.kind.name(),
        "severity": problem.severity.name(),
        "message": problem.message,
        "nodes": problem.nodes,
    })
}

fn sentence(message: &str) -> String {
    let mut letters = message.chars();
    let first = letters.next().unwrap_or_default().to_ascii_uppercase();
    format!("{first}{}.", letters.as_str())
}

pub(super) async fn overview(call: &Call) -> Outcome {
    let survey = Survey::take(call).await?;
    let (nodes, topics) = (survey.nodes(call), survey.health.cluster.topics());
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    let count = |state| partitions().filter(|one| topics::state(one) == state).count();
    let users = || topics.iter().filter(|topic| is_user_topic(&topic.name));
    let statuses = survey.statuses.values().flatten();
    Ok(json!({
        "health": survey.health_json(call).await,
        "totals": {
            "nodes": nodes.len(),
            "nodes_up": nodes.iter().filter(|node| node["state"] == "up").count(),
            "topics": topics.iter().filter(|topic| !super::topics::is_protected(topic)).count(),
            "user_topics": users().count(),
            "internal_topics": topics.len() - users().count(),
            "partitions": partitions().count(),
            "user_partitions": users().map(|topic| topic.partitions.len()).sum::<usize>(),
            "under_replicated": count(topics::UNDER_REPLICATED),
            "offline": count(topics::OFFLINE),
    "store_problems": tiering::count_partitions(&survey.health.problems),
            "size_bytes": statuses.map(|status| status.size_bytes).sum::<u64>(),
        },
        "nodes": nodes,
        "balancer": survey.health.balancer,
        "history": locks::lock(&call.api.node_history).json(None, call.now_ms()),
        "warnings": call.warnings(),
    }))
}

pub(super) async fn nodes(call: &Call) -> Outcome {
    let nodes = Survey::take(call).await?.nodes(call);
    Ok(json!({"items": nodes, "warnings": call.warnings()}))
}

fn known_node(call: &Call, id: &str) -> Result<NodeId, ApiError> {
    let id = id.parse().ok().filter(|id| node_ids(call).contains(id));
    id.ok_or_else(|| ApiError::new(404, "there is no such node"))
}

pub(super) async fn node(call: &Call, id: &str) -> Outcome {
    let survey = Survey::take(call).await?;
    let id = known_node(call, id)?;
    let node = survey.nodes(call).into_iter().find(|node| node["id"] == id);
    let mut node = node.ok_or_else(ApiError::not_found)?;
    let dirs = survey.log_dirs(id);
    let describe = |dir: &LogDir| {
        json!({
            "path": dir.path,
            "error": dir.error.map(|code| code.message()),
            "total_bytes": dir.total_bytes,
            "free_bytes": dir.usable_bytes,
        })
    };
    node["log_dirs"] = dirs.into_iter().flatten().map(describe).collect();
    node["configs"] = json!([]);
    if dirs.is_some()
        && call.may(Operation::DescribeConfigs, Resource::CLUSTER)
        && let Some(configs) =
            call.optional(topics::configs_of(call, &ConfigResource::Broker(id)).await)
    {
        node["configs"] = configs;
    }
    node["history"] = locks::lock(&call.api.node_history).json(Some(id), call.now_ms());
    node["warnings"] = call.warnings().into();
    Ok(node)
}

pub(super) async fn actors(call: &Call) -> Outcome {
    authorize(call)?;
    let filter = &TreeFilter {
        search: call.target.needle("search")?.trim().to_lowercase(),
        children: (call.target.number("children", 1..=MAX_ITEMS)?).unwrap_or(DEFAULT_ITEMS),
    };
    let ids = match call.target.text("node") {
        Some(id) => [known_node(call, id)?].into(),
        None => node_ids(call),
    };
    let nodes = ids.into_iter().map(|id| async move {
        let reply = call.link.run(id, Task::Actors(filter.clone())).await;
        let tree = reply.and_then(|json| serde_json::from_slice(&json).map_err(ApiError::internal));
        let mut node = json!({"id": id, "error": tree.as_ref().err().map(|error| &error.message)});
        node["tree"] = tree.unwrap_or(Value::Null);
        node
    });
    Ok(Value::from_iter([("nodes", join_all(nodes).await)]))
}
