//! Collects the problems that nodes report about themselves, and adds a remedy to each: stalls, limits, and failures
//! of tiered storage and of users' actors.
//!
//! The brokers select and group the failures, so a response grows only with the partitions that are affected. Apache
//! Kafka and Odeon 0.1.1 ignore the request's tag, and report none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use odeon_model::{NodeId, PartitionId, TopicPartition, tags};
use odeon_protocol::RawTaggedField;
use serde::Deserialize;

use super::problems::{list, problem, user_topics_first};
use super::{HealthProblem, ProblemKind};
use crate::{Admin, ClientError};

/// How many causes of one kind are problems of their own. One more problem has the partitions of all others.
const MAX_CAUSES: usize = 3;
/// The same for stalls and limits, of which each has another remedy.
const MAX_STALLS: usize = 32;
const MAX_CAUSE_CHARS: usize = 1_000;

const REPAIR: &str = "Repair the store or the access to it; the nodes retry by themselves. New keys and settings need \
     a restart. Restart these nodes first, and let the health check between restarts pass with \
     `--ignore upload_stalled --ignore history_unreadable --ignore awaiting_store`.";

/// A failure that a broker reports for some of the partitions that it leads, or for itself if there are none.
#[derive(Debug, Deserialize)]
pub(super) struct NodeProblem {
    /// The [name](ProblemKind::name) of a kind.
    kind: String,
    /// Equal for failures with the same cause.
    signature: String,
    /// The error of the first partition.
    cause: String,
    partitions: BTreeMap<String, Vec<PartitionId>>,
    /// For a stall or a limit, whose signature is its symptom.
    #[serde(default)]
    remedy: String,
}

/// The failures of each broker, or why it did not report them.
pub(super) type NodeProblems = BTreeMap<NodeId, Result<Vec<NodeProblem>, ClientError>>;

impl Admin {
    /// Returns the problems of tiered storage that [`health`](Self::health) finds, for one topic or for all, and the
    /// errors of the brokers that did not respond within `limit`.
    #[doc(hidden)]
    pub async fn tiering_problems(
        &self,
        topic: Option<&str>,
        limit: Duration,
    ) -> Result<(Vec<HealthProblem>, Vec<ClientError>), ClientError> {
        let (cluster, _) = self.client.refresh(Some(&[]), false).await?;
        let brokers = cluster.brokers.keys().copied().collect();
        let failures = self.node_problems(brokers, topic, limit).await;
        let mut problems = problems(&failures);
        problems.retain(|one| {
            !matches!(
                one.kind,
                ProblemKind::ActorFailing | ProblemKind::Stalled | ProblemKind::NearLimit
            )
        });
        let errors = failures.into_values().filter_map(Result::err);
        Ok((problems, errors.collect()))
    }

    pub(super) async fn node_problems(
        &self,
        brokers: Vec<NodeId>,
        topic: Option<&str>,
        limit: Duration,
    ) -> NodeProblems {
        let mut requests = Vec::with_capacity(brokers.len());
        for broker in &brokers {
            requests.push(self.node_problems_of(*broker, topic, limit));
        }
        brokers.into_iter().zip(join_all(requests).await).collect()
    }

    async fn node_problems_of(
        &self,
        broker: NodeId,
        topic: Option<&str>,
        limit: Duration,
    ) -> Result<Vec<NodeProblem>, ClientError> {
        let what = format!("the tiered partitions of broker {broker}");
        let topic = Bytes::from(topic.unwrap_or_default().to_owned());
        let request = RawTaggedField { tag: tags::NODE_PROBLEMS, value: topic };
        let Some(field) = self.describe_tagged(broker, request, &what, limit).await? else {
            return Ok(Vec::new());
        };
        serde_json::from_slice(&field.value).map_err(|_| ClientError::Malformed {
            address: format!("broker {broker}").into(),
            reason: "invalid list of failures of tiered storage".into(),
        })
    }
}

/// The failures of all brokers that have one kind and one cause.
struct Group<'a> {
    kind: ProblemKind,
    /// `None` for the causes after the first [`MAX_CAUSES`].
    signature: Option<&'a str>,
    /// The failure whose cause the message quotes, and its broker.
    example: (NodeId, &'a NodeProblem),
    nodes: BTreeSet<NodeId>,
    partitions: BTreeSet<TopicPartition>,
}

/// Returns the problems, worst first.
pub(super) fn problems(failures: &NodeProblems) -> Vec<HealthProblem> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for (node, failures) in failures {
        for failure in failures.iter().flatten() {
            let index = group_of(&mut groups, *node, failure);
            groups[index].nodes.insert(*node);
            for (topic, indexes) in &failure.partitions {
                let topic: Arc<str> = topic.as_str().into();
                let named = |index: &PartitionId| TopicPartition::new(topic.clone(), *index);
                groups[index].partitions.extend(indexes.iter().map(named));
            }
        }
    }
    let mut problems: Vec<_> = groups.into_iter().map(Group::into_problem).collect();
    problems.sort_by_key(|one| std::cmp::Reverse(one.severity));
    problems
}

/// Returns the index of a failure's group, which it adds if necessary.
fn group_of<'a>(groups: &mut Vec<Group<'a>>, node: NodeId, failure: &'a NodeProblem) -> usize {
    // A kind that a later release adds is still a problem.
    let mut kinds = ProblemKind::ALL.iter().copied();
    let kind =
        (kinds.find(|kind| kind.name() == failure.kind)).unwrap_or(ProblemKind::UploadStalled);
    let find = |signature| {
        let mut groups = groups.iter();
        groups.position(|one| one.kind == kind && one.signature == signature)
    };
    let own = Some(failure.signature.as_str());
    let causes = groups.iter().filter(|one| one.kind == kind).count();
    let max_causes = match kind {
        ProblemKind::Stalled | ProblemKind::NearLimit => MAX_STALLS,
        _ => MAX_CAUSES,
    };
    let signature = own.filter(|_| causes < max_causes);
    if let Some(index) = find(own).or(find(signature)) {
        return index;
    }
    groups.push(Group {
        kind,
        signature,
        example: (node, failure),
        nodes: BTreeSet::new(),
        partitions: BTreeSet::new(),
    });
    groups.len() - 1
}

impl Group<'_> {
    fn into_problem(self) -> HealthProblem {
        let (symptom, remedy) = match self.kind {
            ProblemKind::AwaitingStore => (
                "cannot be read or written until the leader reaches tiered storage",
                REPAIR.to_owned(),
            ),
            ProblemKind::HistoryUnreadable => (
                "cannot serve older records from tiered storage",
                format!(
                    "If other in-sync replicas can read the store, let one lead: run `odeon partition elect`, or \
                     `odeon node drain {}` if that node is the preferred leader. If an object is missing or corrupt \
                     for all of them, put it back, or give it up with all earlier records by \
                     `odeon topic delete-records`. {REPAIR}",
                    self.example.0
                ),
            ),
            ProblemKind::NeedsTakeOver => (
                "cannot upload to tiered storage until `odeon topic restore --take-over` is run",
                "If this cluster is a copy that runs beside its original, do not take over, and pass \
                 `--ignore needs_take_over`."
                    .to_owned(),
            ),
            ProblemKind::ActorFailing => (
                "cannot run an actor of the embedding service",
                "Repair the cause. A singleton that fails to start moves to another node that adds it.".to_owned(),
            ),
            ProblemKind::Stalled | ProblemKind::NearLimit => {
                (&*self.example.1.signature, self.example.1.remedy.clone())
            }
            _ if self.signature.is_some() && self.example.1.kind == "schemas" => (
                "cannot save or load schemas in tiered storage",
                "The node retries by itself.".to_owned(),
            ),
            _ => (
                "cannot upload to tiered storage, so segments stay on the local disks",
                REPAIR.to_owned(),
            ),
        };
        let nodes = Vec::from_iter(self.nodes);
        let plural = if nodes.len() == 1 { "" } else { "s" };
        let on_nodes = format!("{plural} {}", list(&nodes));
        let partitions = user_topics_first(Vec::from_iter(self.partitions));
        let named = list(&partitions);
        let affected = match partitions.len() {
            0 => format!("Node{on_nodes} {symptom}"),
            1 => format!("1 partition on node{on_nodes} {symptom}: {named}"),
            count => format!("{count} partitions on node{on_nodes} {symptom}: {named}"),
        };
        let (node, failure) = self.example;
        let cause: String = failure.cause.chars().take(MAX_CAUSE_CHARS).collect();
        let among = self.signature.map_or(", among other causes", |_| "");
        let message = format!(
            "{affected}. Node {node} reports{among}: {}. {remedy}",
            cause.trim_end_matches('.')
        );
        HealthProblem { partitions, ..problem(self.kind, message, nodes) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn failure(kind: &str, cause: &str, partitions: &[PartitionId]) -> NodeProblem {
        let failure = json!({"kind": kind, "signature": cause, "cause": cause, "partitions": {"t": partitions}});
        serde_json::from_value(failure).unwrap()
    }

    fn found<const N: usize>(failures: [(NodeId, Vec<NodeProblem>); N]) -> Vec<HealthProblem> {
        problems(&failures.map(|(node, all)| (node, Ok(all))).into())
    }

    #[test]
    fn failures_with_one_kind_and_cause_are_one_problem_and_the_worst_comes_first() {
        let stalled = |partitions| failure("upload_stalled", "denied", partitions);
        let unreadable = failure("history_unreadable", "denied", &[9]);
        let problems =
            found([(1, vec![stalled(&[0, 2, 4])]), (2, vec![stalled(&[1, 3, 5]), unreadable])]);
        let kinds: Vec<_> = problems.iter().map(|one| one.kind.name()).collect();
        assert_eq!(kinds, ["history_unreadable", "upload_stalled"]);
        let expected = format!(
            "6 partitions on nodes 1, 2 cannot upload to tiered storage, so segments stay on the local disks: \
             t-0, t-1, t-2, t-3, t-4 and 1 more. Node 1 reports: denied. {REPAIR}"
        );
        assert_eq!(problems[1].message, expected);
    }

    #[test]
    fn many_causes_make_few_problems_that_keep_all_partitions_and_hide_no_other_kind() {
        let stalled = |index| failure("upload_stalled", &format!("cause {index}"), &[index]);
        let mut later = vec![failure("upload_stalled", "cause 0", &[100])];
        later.push(failure("needs_take_over", "diverged", &[101]));
        let problems = found([(1, (0..100).map(stalled).collect()), (2, later)]);
        let sizes: Vec<_> = problems.iter().map(|one| one.partitions.len()).collect();
        assert_eq!(sizes, [2, 1, 1, 97, 1]);
        assert!(problems[3].message.contains("among other causes: cause 3"));
        assert_eq!(problems[4].kind, ProblemKind::NeedsTakeOver);
    }

    #[test]
    fn each_kind_of_stall_is_a_problem_with_the_brokers_symptom_and_remedy() {
        let stall = |index| NodeProblem {
            remedy: format!("Repair {index}."),
            cause: "t-0: denied".to_owned(),
            ..failure("stalled", &format!("cannot do {index}"), &[])
        };
        let problems = found([(1, (0..5).map(stall).collect()), (2, vec![stall(4)])]);
        assert_eq!(problems[4].kind, ProblemKind::Stalled);
        assert_eq!(
            problems[4].message,
            "Nodes 1, 2 cannot do 4. Node 1 reports: t-0: denied. Repair 4."
        );
    }

    #[test]
    fn a_failure_without_partitions_or_of_an_unknown_kind_is_a_problem_of_its_node() {
        let problems = found([(3, vec![failure("of_a_later_release", "no marker", &[])])]);
        assert_eq!(problems[0].kind, ProblemKind::UploadStalled);
        assert!(problems[0].message.starts_with("Node 3 cannot upload"));
    }
}
