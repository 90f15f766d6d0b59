//! Reads the topics and their settings from both clusters.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use futures_util::future::{join_all, try_join};
use odeon_client::ClientError;
use odeon_model::ErrorCode;
use odeon_protocol::messages::DescribeConfigsRequest;
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::plan::{Pair, Side};
use super::settings::translate_timestamps;
use crate::Mirror;
use crate::endpoint::Endpoint;
use crate::target::{own, partition_count};

/// How many topics' settings are in memory at a time.
pub(crate) const TOPICS_PER_SURVEY: usize = 200;
const BROKER_RESOURCE: i8 = 4;
/// The default of `socket.request.max.bytes`.
const DEFAULT_REQUEST_BYTES: usize = 100 * 1024 * 1024;

pub(crate) async fn pairs(mirror: &Mirror, names: &[&str]) -> Result<Vec<Pair>, ClientError> {
    let both = try_join(sides(&mirror.source, names), sides(&mirror.target.endpoint, names));
    let (sources, copies) = both.await?;
    let pairs = names.iter().zip(sources).zip(copies).map(|((name, source), copy)| Pair {
        name: (*name).to_owned(),
        source,
        copy,
    });
    Ok(pairs.collect())
}

/// Topics are requested by name, because a list of all topics hides the difference between a deletion and lost rights.
pub(crate) async fn sides(
    cluster: &Endpoint,
    names: &[&str],
) -> Result<Vec<Result<Option<Side>, ClientError>>, ClientError> {
    let metadata = cluster.metadata(names.to_vec()).await?;
    let mut existing = names.to_vec();
    existing.retain(|name| metadata.topic(name).is_ok());
    let mut settings = BTreeMap::from_iter(cluster.admin().topics_configs(&existing, &[]).await?);
    let sides = names.iter().map(|name| match (metadata.topic(name), settings.remove(*name)) {
        (Ok(topic), Some(settings)) => settings.map(|all| {
            let replicas = topic.partitions.iter().map(|one| one.replicas.len());
            Some(translate_timestamps(Side {
                // A partition that is being reassigned has more.
                replication_factor: replicas.min().and_then(|count| count.try_into().ok()),
                id: topic.id,
                partition_count: partition_count(topic),
                own: own(&all),
                effective: all.into_iter().filter_map(|one| Some((one.name, one.value?))).collect(),
            }))
        }),
        (Err(error), _) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Err(error),
        _ => Ok(None),
    });
    Ok(sides.collect())
}

/// The lowest `socket.request.max.bytes` of the brokers that report theirs. If a broker with a lower one does not, it
/// closes the connection, which the report shows. If none does, the default is assumed, with a warning.
pub(super) async fn max_request_bytes(target: &Endpoint) -> usize {
    let mut calls = Vec::new();
    for broker in target.client.cluster().brokers.keys().copied() {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: BROKER_RESOURCE,
                resource_name: broker.to_string(),
                configuration_keys: Some(vec!["socket.request.max.bytes".to_owned()]),
                ..Default::default()
            }],
            ..Default::default()
        };
        calls.push(async move { target.call(Some(broker), &request).await });
    }
    let results = join_all(calls).await.into_iter().flatten().flat_map(|response| response.results);
    let limits =
        results.flat_map(|result| result.configs).filter_map(|config| config.value?.parse().ok());
    let lowest: Option<usize> = limits.min();
    let was_assumed = target.has_assumed_request_limit.swap(lowest.is_none(), Ordering::Relaxed);
    if lowest.is_none() && !was_assumed {
        tracing::warn!(
            assumed_bytes = DEFAULT_REQUEST_BYTES,
            "no broker of the mirror's target returned socket.request.max.bytes, so the mirror assumes the default; \
             if the limit is lower, large writes fail. Check that the mirror has DescribeConfigs on the target cluster"
        );
    }
    lowest.unwrap_or(DEFAULT_REQUEST_BYTES)
}
