//! Elects partition leaders on request, and when brokers or their log directories join or leave.
//!
//! A broker leaves every ISR when it registers, so a leader's in-sync followers have been running since they caught up
//! and can be elected immediately. Any other election goes through `log_reports`.
//!
//! A drained broker leads only what no other can. A broker that reports a hanging disk loses a leadership only if
//! another eligible replica is live.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_metadata::{
    ConfigResource, MetadataImage, OPERATIONS_VERSION_FEATURE, PartitionImage, TopicImage,
    directory, levels_of,
};
use odeon_model::config::ConfigMap;
use odeon_model::{BalancerStatus, ErrorCode, NodeId, PartitionId, Uuid};
use odeon_schema::metadata::PartitionChangeRecord;

use super::log_reports::{Trigger, compares_logs};
use super::min_insync::topics_of;
use super::partitions::{ElectionScope, PartitionChange, SAME_LEADER};
use super::reassignments::Assignment;
use super::{Decisions, Draft};
use crate::controller::HANDOFF_FEATURE;
use crate::controller::message::{Election, ElectionResult, Refusal};
use crate::impaired_disks;
use crate::restrictions::{drained, without_store};

/// The config that lets any replica lead.
const UNCLEAN: &str = "unclean.leader.election.enable";

/// A change in a broker's availability.
#[derive(Debug, Clone, Copy)]
pub(super) enum BrokerChange<'a> {
    /// The broker loses its leaderships and leaves the ISRs.
    Leaves {
        id: NodeId,
        /// The records that the broker may have lost.
        loss: Loss<'a>,
    },
    /// The broker was unfenced and can be elected.
    Joins(NodeId),
    /// Some of the broker's log directories failed.
    LosesDirectories(NodeId, &'a [Uuid]),
}

/// The records that a departing broker's replicas may have lost.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Loss<'a> {
    /// Unsynced records, because its process ended without closing the logs.
    pub(super) unsynced: bool,
    /// All logs except those in these directories.
    pub(super) all_but: Option<&'a [Uuid]>,
}

/// The drained brokers as they were last parsed, because one decision may need them for every partition.
pub(super) type DrainedCache = RefCell<Option<Drained>>;

#[derive(Debug)]
pub(super) struct Drained {
    /// The dynamic value of the setting.
    text: Option<Arc<str>>,
    nodes: Arc<BTreeSet<NodeId>>,
}

impl Decisions {
    pub(super) fn drained(&self, image: &MetadataImage) -> Arc<BTreeSet<NodeId>> {
        let text =
            image.config_value(&ConfigResource::default_broker(), BalancerStatus::EXCLUDED_NODES);
        let mut cache = self.drained.borrow_mut();
        cache.take_if(|known| known.text.as_ref() != text);
        let known = cache.get_or_insert_with(|| Drained {
            text: text.cloned(),
            nodes: Arc::new(drained(image, &self.settings.properties)),
        });
        known.nodes.clone()
    }

    /// ElectLeaders. `None` means all partitions; then those that need no election are left out.
    pub(in crate::controller) fn elect_leaders(
        &self,
        draft: &mut Draft,
        election: Election,
        partitions: Option<Vec<(String, PartitionId)>>,
    ) -> Vec<ElectionResult> {
        let all = partitions.is_none();
        let wanted = partitions.unwrap_or_else(|| {
            let topics = draft.image.topics();
            topics
                .flat_map(|topic| topic.partitions.keys().map(|p| (topic.name.to_string(), *p)))
                .collect()
        });
        let mut results = Vec::with_capacity(if all { 0 } else { wanted.len() });
        for (topic, partition) in wanted {
            let outcome = self.elect_one(draft, election, &topic, partition);
            let (error, message) = match outcome {
                Ok(()) => (ErrorCode::None, None),
                Err(refusal) => (refusal.code, refusal.message),
            };
            if !all || error != ErrorCode::ElectionNotNeeded {
                results.push(ElectionResult { topic, partition, error, message });
            }
        }
        results
    }

    fn elect_one(
        &self,
        draft: &mut Draft,
        election: Election,
        name: &str,
        partition: PartitionId,
    ) -> Result<(), Refusal> {
        let image = &draft.image;
        let unknown = |what: String| Refusal::new(ErrorCode::UnknownTopicOrPartition, what);
        let topic =
            image.topic(name).ok_or_else(|| unknown(format!("Topic {name} does not exist")))?;
        let current = topic
            .partition(partition)
            .ok_or_else(|| unknown(format!("Partition {name}-{partition} does not exist")))?;
        let is_done = match election {
            Election::Preferred => current.preferred_leader() == Some(current.leader),
            Election::Unclean => current.has_leader(),
        };
        if is_done {
            return Err(ErrorCode::ElectionNotNeeded.into());
        }
        check_preferred(image, &self.drained(image), name, current)?;
        let change = || self.change_of(image, topic, partition, current);
        // The best reported log loses the fewest records. Without one, an unclean election takes a live replica,
        // because the operator has chosen not to wait for reports.
        let best = self.compare_logs(image, topic, partition, Trigger::Operator);
        let record = match (election, best) {
            (Election::Preferred, _) => {
                PartitionChange { election_scope: ElectionScope::Preferred, ..change() }.build()
            }
            (Election::Unclean, Some(best)) => self.elect_choice(image, topic, partition, &best),
            (Election::Unclean, None) => PartitionChange {
                election_scope: ElectionScope::Unclean,
                compares_logs: false,
                ..change()
            }
            .build(),
        };
        match (election, record) {
            (Election::Preferred, Some(record))
                if Some(record.leader) == current.preferred_leader() =>
            {
                draft.push(record);
                Ok(())
            }
            (Election::Unclean, Some(record)) if record.leader >= 0 => {
                draft.push(record);
                Ok(())
            }
            (Election::Preferred, _) => Err(ErrorCode::PreferredLeaderNotAvailable.into()),
            (Election::Unclean, _)
                if current.adding_replicas.iter().any(|id| image.is_active(*id)) =>
            {
                Err(Refusal::new(
                    ErrorCode::EligibleLeadersNotAvailable,
                    "Only the unfinished copy of a reassignment is available. Start the brokers of the original \
                 replicas, with empty disks if their data is lost, or unregister them.",
                ))
            }
            (Election::Unclean, _) => Err(ErrorCode::EligibleLeadersNotAvailable.into()),
        }
    }

    /// A change that starts from the current state of the partition.
    pub(super) fn change_of<'a>(
        &self,
        image: &'a MetadataImage,
        topic: &TopicImage,
        partition: PartitionId,
        current: &'a PartitionImage,
    ) -> PartitionChange<'a, impl Fn(NodeId) -> bool + use<'a>> {
        PartitionChange {
            current,
            topic_id: topic.id,
            partition,
            assignment: Assignment::of(current),
            target_isr: current.isr.clone(),
            election_scope: self.election_scope(image, &topic.name),
            may_lead: |id| may_lead(image, current, id),
            without_store: without_store(image, &topic.name, current),
            drained: self.drained(image),
            impaired: impaired_disks::replicas(image, current),
            elr_min_isr: self.elr_min_isr(image, &topic.name),
            compares_logs: compares_logs(image, current),
            awaits_leader: hands_off(image, current),
            defers_completion: false,
            lost: &[],
            recovery: None,
        }
    }

    /// Updates leaders and ISRs after a broker has joined or left. The draft's image must already show the broker's new
    /// registration.
    pub(super) fn follow_broker(&self, draft: &mut Draft, change: BrokerChange<'_>) {
        let image = draft.image.clone();
        for topic in image.topics() {
            let mut records = Vec::new();
            for (index, current) in &topic.partitions {
                records.extend(self.follow_one(&image, topic, *index, current, change));
            }
            records.into_iter().for_each(|record| draft.push(record));
        }
    }

    fn follow_one(
        &self,
        image: &MetadataImage,
        topic: &Arc<TopicImage>,
        partition: PartitionId,
        current: &PartitionImage,
        change: BrokerChange<'_>,
    ) -> Option<PartitionChangeRecord> {
        let (removed, loss) = match change {
            BrokerChange::Joins(id) => {
                let waits = !current.has_leader() && current.replicas.contains(&id);
                return waits.then(|| self.change_of(image, topic, partition, current).build())?;
            }
            BrokerChange::Leaves { id, loss } => (id, loss),
            BrokerChange::LosesDirectories(id, lost) => {
                let log_dir = current.directory(id)?;
                // A failed directory may come back with its logs intact, but lost records cannot.
                let all_but = (log_dir == directory::LOST).then_some(&[] as &[Uuid]);
                // The last eligible replica stays despite its loss, because no other is known to have more.
                if !lost.contains(&log_dir) || all_but.is_some() && is_last(current, id) {
                    return None;
                }
                let unsynced = false;
                (id, Loss { unsynced, all_but })
            }
        };
        let is_lost = self.is_lost(image, &topic.name, current.directory(removed), loss);
        let concerned = current.isr.contains(&removed)
            || current.leader == removed
            || is_lost && current.elr.contains(&removed);
        if !concerned {
            return None;
        }
        let lost = [removed];
        PartitionChange {
            current,
            topic_id: topic.id,
            partition,
            assignment: Assignment::of(current),
            target_isr: current.isr.iter().copied().filter(|id| *id != removed).collect(),
            election_scope: self.election_scope(image, &topic.name),
            may_lead: |id| id != removed && may_lead(image, current, id),
            without_store: without_store(image, &topic.name, current),
            drained: self.drained(image),
            impaired: impaired_disks::replicas(image, current),
            elr_min_isr: self.elr_min_isr(image, &topic.name),
            compares_logs: compares_logs(image, current),
            awaits_leader: hands_off(image, current),
            defers_completion: false,
            lost: if is_lost { &lost } else { &[] },
            recovery: None,
        }
        .build()
    }

    /// Whether a broker may lack records of a topic that it has acknowledged.
    fn is_lost(
        &self,
        image: &MetadataImage,
        topic: &str,
        held_in: Option<Uuid>,
        loss: Loss<'_>,
    ) -> bool {
        let known = held_in.filter(|id| ![directory::UNASSIGNED, directory::LOST].contains(id));
        let is_gone = |kept: &[Uuid]| match known {
            Some(id) => !kept.contains(&id),
            // The replica could be in any directory, so it is known to be lost only if none remains.
            None => kept.is_empty(),
        };
        // Other topics sync before they acknowledge, so a crash loses none of their committed records.
        loss.all_but.is_some_and(is_gone) || loss.unsynced && self.uses_page_cache(image, topic)
    }

    pub(super) fn uses_page_cache(&self, image: &MetadataImage, topic: &str) -> bool {
        let value = self.topic_value(image, topic, "odeon.acks.durability");
        value.is_some_and(|value| value.to_string() == "page-cache")
    }

    /// Elects leaders for offline partitions after `altered` has enabled unclean elections.
    pub(super) fn follow_unclean(
        &self,
        draft: &mut Draft,
        before: &MetadataImage,
        altered: &ConfigResource,
    ) {
        let image = draft.image.clone();
        if image.config_value(altered, UNCLEAN) == before.config_value(altered, UNCLEAN) {
            return;
        }
        for topic in topics_of(&image, altered) {
            for (index, current) in topic.partitions.iter().filter(|(_, p)| !p.has_leader()) {
                if let Some(record) = self.change_of(&image, topic, *index, current).build() {
                    draft.push(record);
                }
            }
        }
    }

    /// Returns the replicas that can be elected under the topic's effective `unclean.leader.election.enable`.
    pub(super) fn election_scope(&self, image: &MetadataImage, topic: &str) -> ElectionScope {
        let unclean = self.topic_value(image, topic, UNCLEAN);
        match unclean.and_then(|value| value.as_bool()) {
            Some(true) => ElectionScope::Unclean,
            _ => ElectionScope::Online,
        }
    }

    fn elr_min_isr(&self, image: &MetadataImage, topic: &str) -> Option<usize> {
        if !image.has_eligible_leader_replicas() {
            return None;
        }
        let min = self.topic_value(image, topic, "min.insync.replicas");
        Some(min.and_then(|v| v.as_i64()).and_then(|v| usize::try_from(v).ok()).unwrap_or(1))
    }

    /// Removes a broker from the ISRs of partitions that another replica can lead. Returns whether it still leads any.
    pub(super) fn leave_shared_isrs(&self, draft: &mut Draft, id: NodeId) -> bool {
        let (image, mut still_leads) = (draft.image.clone(), false);
        for topic in image.topics() {
            for (index, current) in topic.partitions.iter().filter(|(_, one)| one.isr.contains(&id))
            {
                let change = PartitionChange {
                    target_isr: current.isr.iter().copied().filter(|other| *other != id).collect(),
                    ..self.change_of(&image, topic, *index, current)
                };
                if !change
                    .target_isr
                    .iter()
                    .chain(&current.elr)
                    .any(|other| (change.may_lead)(*other))
                {
                    still_leads |= current.leader == id;
                } else if let Some(mut record) = change.build() {
                    if record.leader == SAME_LEADER {
                        // A new epoch keeps the leader from adding the broker again for its last reported position.
                        record.leader = current.leader;
                    }
                    draft.push(record);
                }
            }
        }
        still_leads
    }
}

/// The partitions whose preferred replica should replace the leader. `statics` are the node's static settings.
pub fn due_for_election(image: &MetadataImage, statics: &ConfigMap) -> Vec<(String, PartitionId)> {
    let drained = drained(image, statics);
    let mut due = Vec::new();
    for topic in image.topics() {
        for (index, current) in &topic.partitions {
            if let Some(id) = current.preferred_leader()
                && id != current.leader
                && current.isr.contains(&id)
                && may_lead(image, current, id)
                && check_preferred(image, &drained, &topic.name, current).is_ok()
            {
                due.push((topic.name.to_string(), *index));
            }
        }
    }
    due
}

/// Rejects the replacement of a leader by a preferred replica that is a last choice.
fn check_preferred(
    image: &MetadataImage,
    drained: &BTreeSet<NodeId>,
    topic: &str,
    current: &PartitionImage,
) -> Result<(), Refusal> {
    let Some(id) = current.preferred_leader().filter(|_| current.has_leader()) else {
        return Ok(());
    };
    let unfit = without_store(image, topic, current);
    let is_better = |other: &NodeId| {
        !drained.contains(other) && !unfit.contains(other) && may_lead(image, current, *other)
    };
    // Below this level, commands choose the preferred replicas, and wait until those lead.
    let is_drained = drained.contains(&id) && image.feature(OPERATIONS_VERSION_FEATURE) >= 1;
    let message = if unfit.contains(&id) && !unfit.contains(&current.leader) {
        format!("Node {id} cannot use the remote store, so it could not serve the whole partition.")
    } else if is_drained && current.isr.iter().any(is_better) {
        format!("Node {id} is drained, and another replica can lead.")
    } else if impaired_disks::prevents_election(image, topic, current, id, drained) {
        format!("The disk of node {id} is slow or full, and another replica can lead.")
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::PreferredLeaderNotAvailable, message))
}

/// Whether a replica can lead: its broker is active and its directory is online. A replica that lost records must have
/// caught up, or be the last eligible one.
fn may_lead(image: &MetadataImage, partition: &PartitionImage, id: NodeId) -> bool {
    let log_dir = partition.directory(id).unwrap_or(directory::UNASSIGNED);
    let is_whole =
        log_dir == directory::LOST && (partition.is_eligible(id) || is_last(partition, id));
    image
        .broker(id)
        .is_some_and(|broker| broker.is_active() && (broker.is_online(log_dir) || is_whole))
}

/// Whether the partition's leader requests its own removal. Those of releases up to 0.1.2 do not.
fn hands_off(image: &MetadataImage, partition: &PartitionImage) -> bool {
    let leader = image.broker(partition.leader);
    leader.is_some_and(|broker| levels_of(&broker.features, HANDOFF_FEATURE).contains(&1))
}

/// Whether no other replica is in sync or eligible.
fn is_last(partition: &PartitionImage, id: NodeId) -> bool {
    let mut trusted = partition.isr.iter().chain(&partition.elr);
    trusted.all(|trusted| *trusted == id)
}
