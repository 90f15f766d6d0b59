//! Requests the Balancer's status, and suggests enabling the Balancer where it would help.
//!
//! Apache Kafka and Odeon 0.1.1 ignore the request's tag, and report no status.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use odeon_model::{BalancerStatus, NodeId, tags};
use odeon_protocol::RawTaggedField;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::problems::{Observations, problem};
use super::{HealthProblem, ProblemKind};
use crate::{Admin, ClientError, LogDir};

/// How many brokers are asked, in case one is stopping or runs an older release.
const ATTEMPTS: usize = 3;
/// With its default settings, the Balancer moves replicas from disks above the first level to disks below the second.
const FULL_PERCENT: u64 = 80;
const SPARE_PERCENT: u64 = 70;

/// The part of the Balancer's report that a health check uses.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) status: BalancerStatus,
    /// A broker of 0.1.2 reports none.
    #[serde(default)]
    pub(super) restrictions: Restrictions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Restrictions {
    pub(super) decommissioned: Vec<NodeId>,
}

impl Report {
    pub(super) fn is_decommissioned(&self, node: NodeId) -> bool {
        self.restrictions.decommissioned.contains(&node)
    }

    /// Whether a node is neither drained nor decommissioned.
    pub(super) fn is_in_service(&self, node: NodeId) -> bool {
        !self.status.excluded.contains(&node) && !self.is_decommissioned(node)
    }
}

impl Admin {
    /// Returns the Balancer's status, or `None` if the cluster has no Balancer.
    #[doc(hidden)]
    pub async fn balancer(&self, limit: Duration) -> Result<Option<BalancerStatus>, ClientError> {
        self.balancer_as(limit).await
    }

    /// Reads the Balancer's status as a type that has other fields of it than [`BalancerStatus`].
    #[doc(hidden)]
    pub async fn balancer_as<T: DeserializeOwned>(
        &self,
        limit: Duration,
    ) -> Result<Option<T>, ClientError> {
        let (cluster, _) = self.client.refresh(Some(&[]), false).await?;
        let brokers = cluster.brokers.keys().copied().collect();
        self.balancer_from(brokers, limit).await
    }

    /// Fails only if none of the brokers that were asked responds.
    pub(super) async fn balancer_from<T: DeserializeOwned>(
        &self,
        brokers: Vec<NodeId>,
        limit: Duration,
    ) -> Result<Option<T>, ClientError> {
        let (mut has_response, mut failure) = (false, None);
        for broker in brokers.into_iter().take(ATTEMPTS) {
            match self.balancer_at(broker, limit).await {
                Ok(Some(status)) => return Ok(Some(status)),
                Ok(None) => has_response = true,
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| !has_response).map_or(Ok(None), Err)
    }

    async fn balancer_at<T: DeserializeOwned>(
        &self,
        broker: NodeId,
        limit: Duration,
    ) -> Result<Option<T>, ClientError> {
        let request = RawTaggedField { tag: tags::BALANCER, value: Bytes::new() };
        let Some(field) = self.describe_tagged(broker, request, "the Balancer", limit).await?
        else {
            return Ok(None);
        };
        serde_json::from_slice(&field.value).map_err(|_| ClientError::Malformed {
            address: format!("broker {broker}").into(),
            reason: "invalid status of the Balancer".into(),
        })
    }
}

pub(super) fn problems(status: &BalancerStatus) -> Vec<HealthProblem> {
    let blocked = |text: &String| problem(ProblemKind::BalancerBlocked, text.clone(), Vec::new());
    status.problems.iter().map(blocked).collect()
}

impl Observations<'_> {
    /// Names the brokers that are drained or decommissioned.
    pub(super) fn out_of_service(&self, report: &Report) -> Vec<String> {
        let mut hints = Vec::new();
        for one in self.brokers.iter().filter(|one| !report.is_in_service(one.broker.id)) {
            let node = one.broker.id;
            let undrain = format!("`odeon node undrain {node}`");
            hints.push(if report.is_decommissioned(node) {
                format!("Node {node} is being decommissioned. Stop it only when `odeon node list` shows 0 replicas.")
            } else if one.fenced {
                format!(
                    "Node {node} is drained and down, so its replicas are not rebuilt elsewhere. Start it, and run \
                     {undrain}."
                )
            } else {
                format!("Node {node} is drained. {undrain} returns it to service.")
            });
        }
        hints
    }

    /// Says what another mode of the Balancer would fix, and which broker lacks a rack.
    pub(super) fn hints(&self, report: &Report) -> Vec<String> {
        let status = &report.status;
        let hint = |mode: &str, effect: String| {
            format!("`odeon cluster config set odeon.balancer.mode={mode}` would {effect}.")
        };
        let live = self.brokers.iter().filter(|one| !one.fenced);
        let mut counts: BTreeMap<NodeId, usize> = live.map(|one| (one.broker.id, 0)).collect();
        counts.retain(|node, _| report.is_in_service(*node));
        let mut down = self.down_nodes();
        down.retain(|node| report.is_in_service(*node));
        let mut repairable = None;
        for one in self.topics.iter().flat_map(|topic| &topic.partitions) {
            for node in &one.replicas {
                counts.entry(*node).and_modify(|count| *count += 1);
                let has_target = || counts.keys().any(|other| !one.replicas.contains(other));
                if down.contains(node) && one.leader.is_some() && has_target() {
                    repairable = Some(*node);
                }
            }
        }
        let mut hints = Vec::new();
        if let Some(node) = repairable.filter(|_| status.mode == "off") {
            let effect = format!("rebuild the replicas of node {node} if it stays down");
            hints.push(hint("repair", effect));
        }
        let brokers = self.brokers.iter().map(|one| &one.broker);
        let (racked, rackless): (Vec<_>, Vec<_>) = brokers.partition(|one| one.rack.is_some());
        if let Some(broker) = rackless.first().filter(|_| !racked.is_empty()) {
            hints.push(format!(
                "Node {} has no broker.rack, so it gets only replicas that cost their partition no rack. Set it, and \
                 restart the node.",
                broker.id
            ));
            counts.retain(|node, count| *count > 0 || racked.iter().any(|one| one.id == *node));
        }
        if status.mode == "balance" {
            return hints;
        }
        let empty = counts.iter().find(|(_, count)| **count == 0);
        // A few partitions leave nodes empty in a balanced cluster too.
        if let Some((node, _)) = empty.filter(|_| counts.values().any(|count| *count > 1)) {
            let effect = format!("give node {node}, which has no replicas, its share");
            hints.push(hint("balance", effect));
        }
        let percent = |node: &NodeId| fullest_percent(self.log_dirs.get(node)?.as_ref().ok()?);
        let mut percents = counts.keys().filter_map(percent);
        let has_space = percents.any(|percent| percent < SPARE_PERCENT);
        let is_full = |node: &&NodeId| percent(node).is_some_and(|percent| percent > FULL_PERCENT);
        if let Some(node) = counts.keys().find(is_full).filter(|_| has_space) {
            let effect =
                format!("move replicas off node {node}, whose disk is over {FULL_PERCENT} % full");
            hints.push(hint("balance", effect));
        }
        hints
    }
}

fn fullest_percent(dirs: &[LogDir]) -> Option<u64> {
    let percent = |dir: &LogDir| {
        let used = dir.total_bytes?.saturating_sub(dir.usable_bytes?);
        used.checked_div(dir.total_bytes? / 100)
    };
    dirs.iter().filter_map(percent).max()
}
