//! ElectLeaders (key 43).
//!
//! | version | changes |
//! |---|---|
//! | 0 | preferred leaders (KIP-183) |
//! | 1 | unclean elections (KIP-460) |
//! | 2 | flexible |
//!
//! Deviations: with a tagged field of Odeon's own, the broker accepts the losses of its replicas instead.

use std::ops::RangeInclusive;

use odeon_actors::broker::{peer_reports, transfer};
use odeon_actors::controller::{Election, ElectionResult};
use odeon_actors::partition::{log_error_code, losses};
use odeon_actors::schemas_topic;
use odeon_log::Log;
use odeon_model::{ErrorCode, LossKind, PartitionId, TopicPartition, tags};
use odeon_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use odeon_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::audited;
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Elects leaders; each partition has its own result.
pub async fn handle(
    context: &RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let partitions = request.topic_partitions.map(|topics| {
        let topics = topics.into_iter();
        let each = topics.flat_map(|topic| {
            let partitions = topic.partitions.into_iter();
            partitions.map(move |partition| (topic.topic.clone(), partition))
        });
        each.collect::<Vec<_>>()
    });
    let named = partitions.clone().unwrap_or_default();
    let failed = |code: ErrorCode| match context.api_version {
        // Version 0 has no top-level error code.
        0 => refuse_each(named, code),
        _ => ElectLeadersResponse { error_code: code.code(), ..Default::default() },
    };
    if !context.allows_cluster(Operation::Alter) {
        return failed(ErrorCode::ClusterAuthorizationFailed);
    }
    if request.unknown_tagged_fields.iter().any(|field| field.tag == tags::RECORD_LOSS) {
        return accept_losses(context, partitions.unwrap_or_default()).await;
    }
    let election = match request.election_type {
        0 => Election::Preferred,
        1 => Election::Unclean,
        _ => return failed(ErrorCode::InvalidRequest),
    };
    let node = context.node();
    let kind = if request.election_type == 0 { "preferred" } else { "unclean" };
    let results = match election {
        Election::Preferred => {
            Box::pin(transfer::elect_preferred(
                &node.controller,
                &*node.mesh,
                &node.image,
                partitions,
            ))
            .await
        }
        Election::Unclean => node.controller.elect_leaders(election, partitions).await,
    };
    match &results {
        Ok(results) => {
            for one in results {
                audited::audit(context, "leader_elected", one.error, |event| {
                    audited::partition(event, &one.topic, one.partition).with("election", kind)
                });
            }
        }
        Err(_) => audited::outcome(context, "leader_elected", &results, |event| {
            event.with("election", kind)
        }),
    }
    match results {
        Ok(results) => ElectLeadersResponse {
            replica_election_results: by_topic(results),
            ..Default::default()
        },
        Err(refusal) => failed(refusal.code),
    }
}

/// Stops at the first error, which becomes the response's.
async fn accept_losses(
    context: &RequestContext,
    partitions: Vec<(String, PartitionId)>,
) -> ElectLeadersResponse {
    let node = context.node();
    for (topic, partition) in partitions {
        let log = node.logs.get(&TopicPartition::new(&*topic, partition));
        let image = node.image.get();
        let Some(log) =
            log.filter(|log| !peer_reports::list(&image, &node.routing, log).is_empty())
        else {
            continue;
        };
        if topic == schemas_topic::NAME && !may_clear_schemas_loss(context, &log).await {
            continue;
        }
        let routing = node.routing.clone();
        let accepted =
            node.blocking.run(move || peer_reports::accept(&image, &routing, &log)).await;
        let code = accepted.map_or_else(|error| log_error_code(&error), |()| ErrorCode::None);
        audited::audit(context, "loss_accepted", code, |event| {
            audited::partition(event, &topic, partition)
        });
        if code.is_error() {
            return ElectLeadersResponse { error_code: code.code(), ..Default::default() };
        }
    }
    ElectLeadersResponse::default()
}

/// The report of a loss is what makes the registry skip the ids that it may have forgotten, so it stays until that is
/// done. Corruption, or a replica that a conflict keeps out of the ISR, can prevent the skip. Those are accepted
/// without one, which causes a new report.
async fn may_clear_schemas_loss(context: &RequestContext, log: &Log) -> bool {
    let losses = losses::of_replica(&context.node().routing, log);
    let has = |kind| losses.iter().any(|loss| loss.kind == kind);
    if has(LossKind::Corrupt) {
        return true;
    }
    let skipped = Box::pin(context.gateway.registry.skip_lost_ids()).await;
    if has(LossKind::Conflict) {
        return true;
    }
    if let Err(reason) = &skipped {
        tracing::warn!(
            reason,
            "the loss in _schemas is not accepted yet, because the registry cannot skip its lost ids"
        );
    }
    skipped.is_ok()
}

fn refuse_each(partitions: Vec<(String, PartitionId)>, error: ErrorCode) -> ElectLeadersResponse {
    let results = partitions.into_iter().map(|(topic, partition)| ElectionResult {
        topic,
        partition,
        error,
        message: None,
    });
    ElectLeadersResponse {
        replica_election_results: by_topic(results.collect()),
        ..Default::default()
    }
}

fn by_topic(results: Vec<ElectionResult>) -> Vec<ReplicaElectionResult> {
    let mut topics: Vec<ReplicaElectionResult> = Vec::new();
    for result in results {
        let code = result.error;
        let message = result.message;
        let message = message.or_else(|| code.is_error().then(|| code.message().to_owned()));
        let partition = PartitionResult {
            partition_id: result.partition,
            error_code: code.code(),
            error_message: message.map(brief),
            ..Default::default()
        };
        match topics.last_mut() {
            Some(last) if last.topic == result.topic => last.partition_result.push(partition),
            _ => topics.push(ReplicaElectionResult {
                topic: result.topic,
                partition_result: vec![partition],
                ..Default::default()
            }),
        }
    }
    topics
}
