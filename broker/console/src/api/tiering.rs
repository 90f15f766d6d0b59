//! The problems of tiered storage, for the pages of topics.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{HealthProblem, Partition, ProblemKind, Topic, TopicPartition};
use odeon_gateway::{Operation, Resource};
use serde_json::Value;

use super::cluster::problem_json;
use super::{ApiError, Call};
use crate::agent::QUERY_TIMEOUT;

#[derive(Default)]
pub(super) struct StoreProblems {
    /// Worst first.
    problems: Vec<HealthProblem>,
    /// The index of each partition's worst problem.
    worst: BTreeMap<TopicPartition, usize>,
}

impl StoreProblems {
    /// Returns the problems of one topic or of all, and none if the caller may not describe the cluster.
    pub(super) async fn of(call: &Call, topic: Option<&str>) -> Result<Self, ApiError> {
        let node = &call.gateway().node;
        let may_be_tiered = match topic {
            Some(name) => node.topic_config(name).tiering.is_some(),
            // A node that is only a controller opens no store.
            None => node.tiering.is_some() || node.image.get().broker(node.node_id).is_none(),
        };
        if !may_be_tiered || !call.may(Operation::Describe, Resource::CLUSTER) {
            return Ok(Self::default());
        }
        let admin = call.admin().await?;
        let found = Box::pin(admin.tiering_problems(topic, QUERY_TIMEOUT)).await;
        let (problems, errors) = call.check(found)?;
        for error in errors {
            call.optional(call.check::<()>(Err(error)));
        }
        let mut worst = BTreeMap::new();
        for (index, problem) in problems.iter().enumerate().rev() {
            worst.extend(problem.partitions.iter().map(|one| (one.clone(), index)));
        }
        Ok(Self { problems, worst })
    }

    /// Returns the kind of the worst problem of some of a topic's partitions.
    pub(super) fn worst<'a>(
        &self,
        topic: &Topic,
        partitions: impl IntoIterator<Item = &'a Partition>,
    ) -> Option<&'static str> {
        let index_of =
            |one: &Partition| self.worst.get(&TopicPartition::new(topic.name.clone(), one.index));
        let index = partitions.into_iter().filter_map(index_of).min()?;
        Some(self.problems[*index].kind.name())
    }

    pub(super) fn json(&self) -> Value {
        self.problems.iter().map(problem_json).collect()
    }
}

/// Counts the partitions that have a problem of tiered storage.
pub(super) fn count_partitions(problems: &[HealthProblem]) -> usize {
    use ProblemKind::{AwaitingStore, HistoryUnreadable, NeedsTakeOver, UploadStalled};

    let kinds = [AwaitingStore, HistoryUnreadable, NeedsTakeOver, UploadStalled];
    let problems = problems.iter().filter(|one| kinds.contains(&one.kind));
    BTreeSet::from_iter(problems.flat_map(|one| &one.partitions)).len()
}
