//! Marks [impaired disks](crate::impaired_disks), and removes their followers from the ISRs.
//!
//! A leader on such a disk resigns by itself, after a hand-over. Leaders also add the followers again. A new controller
//! keeps the marks, and starts their recovery times again.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_metadata::{BrokerImage, ConfigResource, MetadataImage, PartitionImage};
use odeon_model::{BrokerEpoch, NodeId, Uuid};

use super::partitions::PartitionChange;
use super::{Decisions, Draft};
use crate::controller::command::Now;
use crate::controller::message::BrokerHeartbeat;
use crate::impaired_disks::probes::{DiskReport, DiskReports, Speed};
use crate::impaired_disks::{self, ISOLATION_ENABLE, Impairment, MARKS};

const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// How long a disk must be well before its mark ends.
const SLOW_RECOVERY: Duration = Duration::from_secs(30);
const FULL_RECOVERY: Duration = Duration::from_secs(5);
const MIN_INSYNC: &str = "min.insync.replicas";

/// What the active controller knows about the brokers' disks.
#[derive(Debug, Default)]
pub(super) struct Disks {
    reports: BTreeMap<NodeId, (BrokerEpoch, DiskReports)>,
    /// Since when each marked directory has been well.
    well_since: BTreeMap<Uuid, Duration>,
    next_review: Duration,
}

impl Disks {
    pub(super) fn note(&mut self, heartbeat: &BrokerHeartbeat) {
        if let Some(reports) = &heartbeat.disks {
            self.reports.insert(heartbeat.broker_id, (heartbeat.broker_epoch, reports.clone()));
        }
    }

    fn of(&self, broker: &BrokerImage) -> Option<&DiskReports> {
        let (epoch, reports) = self.reports.get(&broker.id)?;
        (*epoch == broker.epoch && broker.is_active()).then_some(reports)
    }

    fn directories(&self, broker: &BrokerImage) -> &[DiskReport] {
        self.of(broker).map_or(&[], |reports| reports.directories.as_slice())
    }

    /// The marks that the metadata should have.
    fn marks(&mut self, image: &MetadataImage, now: Duration) -> BTreeMap<String, String> {
        // A node of an older release reports nothing. As the controller, it would never end a mark.
        let may_mark = image.brokers().all(|one| !one.is_active() || self.of(one).is_some());
        let (mut marks, mut well_since) = (BTreeMap::new(), BTreeMap::new());
        for broker in image.brokers() {
            let others = image.brokers().filter(|other| other.id != broker.id);
            let peers = others.flat_map(|other| self.directories(other));
            let peers = Vec::from_iter(peers.filter_map(|one| one.speed));
            for &id in &broker.log_dirs {
                let report = self.directories(broker).iter().find(|one| one.directory == id);
                let mut kept = impaired_disks::of_directory(image, broker.id, id);
                if let Some((marked, report)) = kept.zip(report)
                    && let Some(wait) = recovery_time(marked, report, &peers)
                {
                    let since = self.well_since.get(&id).copied().unwrap_or(now);
                    well_since.insert(id, since);
                    kept = kept.filter(|_| now < since + wait);
                }
                let found = report.filter(|_| may_mark).and_then(|one| diagnose(one, &peers));
                marks.extend(found.or(kept).map(|one| (id.to_string(), one.mark(broker))));
            }
        }
        self.well_since = well_since;
        for broker in image.brokers() {
            if !marks.is_empty() && self.of(broker).is_some_and(|one| one.is_stopping) {
                marks.insert(broker.id.to_string(), "stopping".to_owned());
            }
        }
        marks
    }
}

fn diagnose(report: &DiskReport, peers: &[Speed]) -> Option<Impairment> {
    match report.is_full {
        true => Some(Impairment::Full),
        false => report.speed?.is_slow(peers).then_some(Impairment::Slow),
    }
}

/// How long a marked disk must stay as it is now, or `None` if it is not well.
fn recovery_time(marked: Impairment, report: &DiskReport, peers: &[Speed]) -> Option<Duration> {
    match marked {
        _ if report.is_full => None,
        Impairment::Full => Some(FULL_RECOVERY),
        Impairment::Slow => report.speed?.is_well(peers).then_some(SLOW_RECOVERY),
    }
}

impl Decisions {
    /// Updates the marks and the ISRs, if a review is due.
    pub(in crate::controller) fn review_disks(&mut self, draft: &mut Draft, now: Now) {
        if now.monotonic < self.disks.next_review {
            return;
        }
        self.disks.next_review = now.monotonic + REVIEW_INTERVAL;
        let mut marks = self.disks.marks(&draft.image, now.monotonic);
        if !marks.is_empty() && !self.isolates_disks(&draft.image) {
            marks.clear();
        }
        for directory in draft.image.config_map(&MARKS).keys().chain(marks.keys()) {
            draft.set_config(&MARKS, directory, marks.get(directory).cloned());
        }
        if !marks.is_empty() {
            self.isolate_followers(draft);
        }
    }

    fn isolates_disks(&self, image: &MetadataImage) -> bool {
        self.with_layers(image, |layers| layers.value(ISOLATION_ENABLE)?.as_bool()) == Some(true)
    }

    fn isolate_followers(&self, draft: &mut Draft) {
        let image = draft.image.clone();
        let is_marked = |node, id: &Uuid| impaired_disks::of_directory(&image, node, *id).is_some();
        let mut marked = Vec::from_iter(image.brokers());
        marked.retain(|broker| broker.log_dirs.iter().any(|id| is_marked(broker.id, id)));
        for topic in image.topics() {
            for (index, current) in &topic.partitions {
                // This runs at every review, so most partitions must cost no lookup of a mark.
                if !marked.iter().any(|broker| current.isr.contains(&broker.id)) {
                    continue;
                }
                let Some(target_isr) = self.reduced_isr(&image, &topic.name, current) else {
                    continue;
                };
                let change = PartitionChange {
                    target_isr,
                    // Only the leader knows when the replicas that stay have synced its records.
                    defers_completion: true,
                    ..self.change_of(&image, topic, *index, current)
                };
                if let Some(record) = change.build() {
                    draft.push(record);
                }
            }
        }
    }

    /// The ISR without its isolated followers, if it has any.
    fn reduced_isr(
        &self,
        image: &MetadataImage,
        topic: &str,
        partition: &PartitionImage,
    ) -> Option<Vec<NodeId>> {
        let is_isolated = |id, min| impaired_disks::is_isolated(image, partition, id, min);
        // Resolving the setting takes longer than this check.
        if !partition.isr.iter().any(|id| is_isolated(*id, 1)) {
            return None;
        }
        // A leader of an older release would add the followers again.
        let leader = self.disks.of(image.broker(partition.leader)?)?;
        let min = self.topic_value(image, topic, MIN_INSYNC)?.as_i64()?;
        let mut min = usize::try_from(min).ok()?;
        if image.config_value(&ConfigResource::topic(topic), MIN_INSYNC).is_none() {
            min = min.max(leader.min_insync);
        }
        let isr = Vec::from_iter(partition.isr.iter().copied().filter(|id| !is_isolated(*id, min)));
        (isr != partition.isr).then_some(isr)
    }

    /// Keeps a new partition from depending on an impaired disk. `image` must have the topic's settings.
    pub(super) fn avoid_impaired_disks(
        &self,
        image: &MetadataImage,
        topic: &str,
        new: &mut PartitionImage,
    ) {
        let drained = self.drained(image);
        if let Some(leader) = impaired_disks::substitute(image, topic, new, new.leader, &drained) {
            new.leader = leader;
        }
        if let Some(isr) = self.reduced_isr(image, topic, new) {
            new.isr = isr;
        }
    }
}
