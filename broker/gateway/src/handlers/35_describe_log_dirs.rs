//! DescribeLogDirs (key 35).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served |
//! | 2 | flexible |
//! | 3 | top-level error |
//! | 4 | total and usable bytes (KIP-827) |
//! | 5 | cordoned (KIP-1066) |
//!
//! Deviations: from version 2, a directory with lost records lists them in a tagged field of Odeon's own. The
//! leader of a tiered partition reports its remote size and upload lag in another. A request with that tag gets only
//! the node's problems, as `support/node_problems.rs` describes.
//! A request with a third tag gets only the Balancer's status.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use odeon_actors::balancer;
use odeon_actors::broker::peer_reports;
use odeon_actors::node::NodeHandle;
use odeon_log::Log;
use odeon_model::{ErrorCode, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use odeon_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use odeon_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

use super::node_problems;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=5;

/// The most losses that are listed for one directory.
const MAX_LOSSES: usize = 1_000;

/// Describes the log directories and their replicas.
pub async fn handle(
    context: &RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if !context.allows_cluster(Operation::Describe) {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return DescribeLogDirsResponse { error_code, ..Default::default() };
    }
    let tag = tags::BALANCER;
    if request.unknown_tagged_fields.iter().any(|one| one.tag == tag) {
        let report = Box::pin(balancer::report(context.node())).await;
        let value = serde_json::json!(report).to_string().into();
        return DescribeLogDirsResponse {
            unknown_tagged_fields: vec![RawTaggedField { tag, value }],
            ..Default::default()
        };
    }
    let mut fields = request.unknown_tagged_fields.into_iter();
    let Some(field) = fields.find(|field| field.tag == tags::NODE_PROBLEMS) else {
        return directories(context, request.topics).await;
    };
    let gateway = context.gateway.clone();
    let problems = move || node_problems::describe(&gateway, &field);
    DescribeLogDirsResponse {
        unknown_tagged_fields: Vec::from_iter(context.node().blocking.run(problems).await),
        ..Default::default()
    }
}

async fn directories(
    context: &RequestContext,
    requested: Option<Vec<DescribableLogDirTopic>>,
) -> DescribeLogDirsResponse {
    let wanted: Option<BTreeMap<String, BTreeSet<i32>>> = requested.map(|topics| {
        topics
            .into_iter()
            .map(|topic| (topic.topic, topic.partitions.into_iter().collect()))
            .collect()
    });
    let (node, has_tags) = (context.node().clone(), context.api_version >= 2);
    let results = context.node().blocking.run(move || {
        let (logs, moves) = (node.logs.logs(), node.logs.moves());
        // A move can complete meanwhile. Read each log's directory once, so that each replica is listed exactly once.
        let directories: BTreeMap<_, _> =
            logs.iter().map(|log| (log.partition(), log.directory())).collect();
        node.logs
            .directories()
            .map(|dir| {
                let is_here = |log: &Log| {
                    let found = directories.get(log.partition());
                    found.is_some_and(|found| Arc::ptr_eq(found, dir))
                };
                let mine = logs.iter().filter(|log| is_here(log));
                let lost = mine
                    .clone()
                    .flat_map(|log| peer_reports::list(&node.image.get(), &node.routing, log));
                let lost: String = lost.take(MAX_LOSSES).map(|loss| loss.to_line()).collect();
                let lost = (has_tags && !lost.is_empty())
                    .then(|| RawTaggedField { tag: tags::RECORD_LOSS, value: lost.into() });
                let mine = mine.map(|log| (log, None));
                let coming = moves.iter().filter(|one| {
                    Arc::ptr_eq(&one.future.directory(), dir) && !is_here(&one.current)
                });
                let coming = coming.map(|one| (&one.future, Some(&one.current)));
                let offline = dir.is_offline();
                let (free, total) = node.logs.space_bytes(dir).unwrap_or((u64::MAX, u64::MAX));
                DescribeLogDirsResult {
                    error_code: if offline { ErrorCode::KafkaStorageError.code() } else { 0 },
                    log_dir: absolute(dir.path()),
                    topics: if offline {
                        Vec::new()
                    } else {
                        topics(mine.chain(coming), wanted.as_ref(), has_tags.then_some(&node))
                    },
                    total_bytes: i64::try_from(total).unwrap_or(-1),
                    usable_bytes: i64::try_from(free).unwrap_or(-1),
                    unknown_tagged_fields: lost.into_iter().collect(),
                    ..Default::default()
                }
            })
            .collect()
    });
    DescribeLogDirsResponse { results: results.await, ..Default::default() }
}

fn absolute(path: &std::path::Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

/// Describes a tiered partition that this broker leads.
fn tiered_field(node: &NodeHandle, log: &Log) -> Option<RawTaggedField> {
    let (tiering, name) = (node.tiering.as_ref()?, log.partition());
    let topic_id = node.image.get().topic(&name.topic)?.id;
    let stats = tiering.stats(&node.routing.get(topic_id, name.partition)?.view)?;
    Some(RawTaggedField {
        tag: tags::TIERED_STORAGE,
        value: serde_json::json!(stats).to_string().into(),
    })
}

/// The logs of a directory by topic. A future replica is paired with the log that it will replace.
fn topics<'a>(
    logs: impl Iterator<Item = (&'a Log, Option<&'a Log>)>,
    wanted: Option<&BTreeMap<String, BTreeSet<i32>>>,
    tags_from: Option<&NodeHandle>,
) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (log, current) in logs {
        let name = log.partition();
        let asked = wanted.is_none_or(|wanted| {
            wanted.get(&*name.topic).is_some_and(|partitions| partitions.contains(&name.partition))
        });
        if asked {
            let tiered = tags_from.and_then(|node| tiered_field(node, log));
            topics.entry(name.topic.clone()).or_default().push(DescribeLogDirsPartition {
                partition_index: name.partition,
                partition_size: i64::try_from(log.reader().size_bytes()).unwrap_or(i64::MAX),
                offset_lag: current.map_or(0, |current| {
                    let lag = current.view().log_end() - log.view().log_end();
                    lag.max(0)
                }),
                is_future_key: current.is_some(),
                unknown_tagged_fields: tiered.into_iter().collect(),
            });
        }
    }
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: name.to_string(), partitions, ..Default::default() }
    });
    topics.collect()
}
