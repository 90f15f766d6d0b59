//! Collects the replicas' reports on a partition without a leader, and elects once they are sufficient.
//!
//! Reports are not replicated. Brokers repeat them until there is a leader, which also ends the wait for absent
//! replicas. A report counts only in its leader epoch, and while the process that sent it is an active broker.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_metadata::{MetadataImage, PartitionImage, TopicImage, directory, levels_of};
use odeon_model::{BrokerEpoch, NodeId, PartitionId, TopicId};
use odeon_schema::metadata::PartitionChangeRecord;

use super::comparison::{Choice, Wait, choose};
use super::partitions::{ElectionScope, PartitionChange};
use super::{Decisions, Draft};
use crate::controller::command::Now;
use crate::controller::{LOG_REPORTS_FEATURE, LogReport};

/// The latest reports of each broker's current registration.
pub(super) type LogReports = BTreeMap<NodeId, BrokerReports>;

#[derive(Debug, Default)]
pub(super) struct BrokerReports {
    broker_epoch: BrokerEpoch,
    /// Each report with the time at which the first one of its leader epoch arrived.
    logs: BTreeMap<(TopicId, PartitionId), (LogReport, Duration)>,
}

/// The cause of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Report,
    /// A request for an unclean election. It gives up the logs on the failed disks of running brokers.
    Operator,
}

/// Whether a partition's logs can be compared. They cannot while a replica is on a broker of an older release.
pub(super) fn compares_logs(image: &MetadataImage, partition: &PartitionImage) -> bool {
    let mut brokers = partition.replicas.iter().filter_map(|id| image.broker(*id));
    brokers.all(|broker| levels_of(&broker.features, LOG_REPORTS_FEATURE).contains(&1))
        && !is_planted(Bug::UncomparedLogs)
}

impl Decisions {
    /// Handles one report of a broker whose epoch has been checked.
    pub(in crate::controller) fn report_log(
        &mut self,
        draft: &mut Draft,
        id: NodeId,
        report: LogReport,
        now: Now,
    ) {
        if let Some(record) = self.change_after_report(&draft.image, id, report, now) {
            for reports in self.log_reports.values_mut() {
                reports.logs.remove(&(record.topic_id, record.partition_id));
            }
            draft.push(record);
        }
    }

    fn change_after_report(
        &mut self,
        image: &MetadataImage,
        id: NodeId,
        mut report: LogReport,
        now: Now,
    ) -> Option<PartitionChangeRecord> {
        let (topic, index) = (image.topic_by_id(report.topic_id)?, report.partition);
        let current = topic.partition(index)?;
        let broker = image.broker(id).filter(|broker| broker.is_active())?;
        if report.leader_epoch != current.leader_epoch || !compares_logs(image, current) {
            return None;
        }
        if current.has_leader() {
            return self.change_for_eligible(image, topic, current, id, &report);
        }
        // A log that was recreated on a new disk does not know what it lacks.
        let log_dir = current.directory(id)?;
        report.lost_tail |=
            !report.is_verified && log_dir != directory::LOST && !broker.is_online(log_dir);
        // No checksum covers a batch's leader epoch. One that no leader has had must not win the comparison.
        if report.last_epoch() >= Some(current.leader_epoch) {
            report.epochs.remove(0);
            report.is_corrupt = true;
        }
        let reports = self.log_reports.entry(id).or_default();
        if std::mem::replace(&mut reports.broker_epoch, broker.epoch) != broker.epoch {
            reports.logs.clear();
        }
        if reports.logs.len() > image.partition_count() {
            reports.logs.retain(|key, _| image.partition_by_id(key.0, key.1).is_some());
        }
        let earlier = reports.logs.get(&(topic.id, index));
        let earlier = earlier.filter(|(earlier, _)| earlier.leader_epoch == report.leader_epoch);
        let since = earlier.map_or(now.monotonic, |(_, since)| *since);
        reports.logs.insert((topic.id, index), (report, since));

        let choice = self.compare_logs(image, topic, index, Trigger::Report)?;
        let replicas = current.replicas.iter();
        let absent = replicas.filter(|id| self.log_of(image, topic, index, **id).is_none());
        // A broker that was unregistered will not return.
        let mut absent: Vec<_> = absent.filter_map(|id| image.broker(*id)).collect();
        let (_, since) = self.log_reports.get(&choice.leader)?.logs.get(&(topic.id, index))?;
        let timed_out = now.monotonic.saturating_sub(*since) >= self.settings.election_wait;
        // An unfinished copy delays the election only if it is about to report, and may have what the choice lacks.
        let may_help = choice.wait == Wait::Indefinitely && !timed_out;
        absent.retain(|broker| {
            !current.is_unfinished_copy(broker.id) || may_help && broker.is_active()
        });
        let is_due = match choice.wait {
            Wait::No => true,
            _ if absent.is_empty() => true,
            _ if self.election_scope(image, &topic.name) == ElectionScope::Unclean => {
                timed_out || !absent.iter().any(|broker| broker.is_active())
            }
            Wait::UntilTimeout => timed_out,
            // After a crash, no replica of a `page-cache` topic is eligible. As in Kafka, the last leader suffices.
            Wait::Indefinitely => {
                let is_back = |last: &NodeId| {
                    self.log_of(image, topic, index, *last).is_some_and(LogReport::is_whole)
                };
                timed_out
                    && self.uses_page_cache(image, &topic.name)
                    && current.elr.is_empty()
                    && current.last_known_elr.iter().any(is_back)
            }
        };
        is_due.then(|| self.elect_choice(image, topic, index, &choice))?
    }

    /// Handles an ELR member that cannot follow the current leader.
    fn change_for_eligible(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        current: &PartitionImage,
        id: NodeId,
        report: &LogReport,
    ) -> Option<PartitionChangeRecord> {
        if !current.elr.contains(&id) {
            return None;
        }
        if report.has_conflict && report.is_whole() {
            // Nothing has been committed since this replica left the ISR, so it can replace a rolled-back leader.
            let choice =
                Choice { leader: id, is_unclean: false, wait: Wait::No, lost: current.isr.clone() };
            return self.elect_choice(image, topic, report.partition, &choice);
        }
        // It starts its repair once it is no longer eligible.
        let change = self.change_of(image, topic, report.partition, current);
        let lost = [id];
        (!report.is_whole()).then(|| PartitionChange { lost: &lost, ..change }.build())?
    }

    /// A replica's report, if it is still valid.
    fn log_of(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: PartitionId,
        id: NodeId,
    ) -> Option<&LogReport> {
        let (broker, reports) = (image.broker(id)?, self.log_reports.get(&id)?);
        let (report, _) = reports.logs.get(&(topic.id, index))?;
        let is_valid = broker.is_active()
            && broker.epoch == reports.broker_epoch
            && report.leader_epoch == topic.partition(index)?.leader_epoch;
        is_valid.then_some(report)
    }

    /// The best leader among the replicas that have reported so far. An unfinished copy counts only if no other
    /// replica can still return, and wins only if it is better.
    pub(super) fn compare_logs(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: PartitionId,
        trigger: Trigger,
    ) -> Option<Choice> {
        let current = topic.partition(index)?;
        let candidate = |id: &NodeId| Some((*id, self.log_of(image, topic, index, *id)?));
        let can_return = |id: &NodeId| {
            let log_dir = current.directory(*id).unwrap_or(directory::UNASSIGNED);
            image.broker(*id).is_some_and(|broker| {
                trigger == Trigger::Report || !broker.is_active() || broker.is_online(log_dir)
            })
        };
        let (copies, mut replicas): (Vec<NodeId>, Vec<NodeId>) =
            current.replicas.iter().copied().partition(|id| current.is_unfinished_copy(*id));
        let change = self.change_of(image, topic, index, current);
        replicas.sort_by_key(|id| change.rank(*id));
        if replicas.iter().all(|id| candidate(id).is_some() || !can_return(id)) {
            replicas.extend(copies);
        }
        let candidates: Vec<_> = replicas.iter().filter_map(candidate).collect();
        choose(current, &candidates)
    }

    pub(super) fn elect_choice(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: PartitionId,
        choice: &Choice,
    ) -> Option<PartitionChangeRecord> {
        let Choice { leader, is_unclean, .. } = *choice;
        let change = PartitionChange {
            target_isr: Vec::new(),
            election_scope: ElectionScope::Chosen { leader, is_unclean },
            lost: &choice.lost,
            ..self.change_of(image, topic, index, topic.partition(index)?)
        };
        change.build()
    }
}
