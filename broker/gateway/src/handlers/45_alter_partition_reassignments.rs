//! AlterPartitionReassignments (key 45).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-455) |
//! | 1 | whether the replication factor may change (KIP-860) |
//!
//! Deviations: the tagged field [`tags::GOALS`] carries Odeon's goals and rates.

use std::ops::RangeInclusive;

use odeon_actors::controller::{Reassignment, Refusal};
use odeon_model::goal::GoalRequest;
use odeon_model::{ErrorCode, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use odeon_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

use super::audited;
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;
const MAX_GOAL_BYTES: usize = 32 << 10;

/// Starts or cancels reassignments. Each partition has its own result.
pub async fn handle(
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_change = request.allow_replication_factor_change;
    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change,
        ..Default::default()
    };
    let failed = |refusal: Refusal| AlterPartitionReassignmentsResponse {
        error_code: refusal.code.code(),
        error_message: refusal.message.map(brief),
        ..response.clone()
    };
    let field = request.unknown_tagged_fields.iter().find(|field| field.tag == tags::GOALS);
    let about_goals: Option<GoalRequest> = field
        .filter(|field| field.value.len() <= MAX_GOAL_BYTES)
        .and_then(|field| serde_json::from_slice(&field.value).ok());
    let only_lists = about_goals == Some(GoalRequest::List);
    if !context.allows_cluster(if only_lists { Operation::Describe } else { Operation::Alter }) {
        return failed(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let rate = match about_goals {
        None if field.is_none() => None,
        Some(change) if request.topics.is_empty() => {
            return match Box::pin(audited::goals(context, change)).await {
                Ok(goals) => {
                    let value = serde_json::json!(goals).to_string().into();
                    let unknown_tagged_fields = vec![RawTaggedField { tag: tags::GOALS, value }];
                    AlterPartitionReassignmentsResponse {
                        unknown_tagged_fields,
                        ..response.clone()
                    }
                }
                Err(refusal) => failed(refusal),
            };
        }
        Some(GoalRequest::Throttle(rate)) => Some(rate),
        _ => {
            let message = format!("The goal is invalid, or exceeds {MAX_GOAL_BYTES} bytes.");
            return failed(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    };
    let mut wanted = Vec::new();
    let mut shape = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        shape.push((topic.name.clone(), topic.partitions.len()));
        let each = topic.partitions.into_iter();
        wanted.extend(each.map(|partition| Reassignment {
            topic: topic.name.clone(),
            partition: partition.partition_index,
            replicas: partition.replicas,
        }));
    }
    let indexes: Vec<i32> = wanted.iter().map(|one| one.partition).collect();
    let results = match audited::reassign(context, wanted, may_change, rate).await {
        Ok(results) => results,
        Err(refusal) => return failed(refusal),
    };
    let mut results = indexes.into_iter().zip(results).map(one);
    let topics = shape.into_iter().map(|(name, count)| ReassignableTopicResponse {
        name,
        partitions: results.by_ref().take(count).collect(),
        ..Default::default()
    });
    AlterPartitionReassignmentsResponse { responses: topics.collect(), ..response.clone() }
}

fn one((partition_index, result): (i32, Result<(), Refusal>)) -> ReassignablePartitionResponse {
    let refusal = result.err();
    ReassignablePartitionResponse {
        partition_index,
        error_code: refusal.as_ref().map_or(0, |refusal| refusal.code.code()),
        error_message: refusal.map(|refusal| {
            let code = refusal.code;
            brief(refusal.message.unwrap_or_else(|| code.message().to_owned()))
        }),
        ..Default::default()
    }
}
