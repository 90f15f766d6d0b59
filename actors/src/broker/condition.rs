//! Determines the [`Condition`] and the [`DiskReports`] that a broker reports in its heartbeats.

use std::time::Duration;

use odeon_kernel::StallKind;

use super::actor::BrokerArguments;
use crate::impaired_disks::probes::DiskReports;
use crate::partition::follower::APPENDING;
use crate::partition::replication::fetcher::FETCHING;
use crate::restrictions::Condition;
use crate::settings::broker_setting;

/// How long failed fetches are reported by a broker that has not been an in-sync follower since.
const REMEMBERED: Duration = Duration::from_secs(600);

/// Remembers failed fetches, because cancelling a copy ends its stall but not the cause.
#[derive(Debug, Default)]
pub(super) struct ConditionMonitor {
    unreachable_leaders: usize,
    failed_at: Duration,
}

impl ConditionMonitor {
    pub(super) fn observe(&mut self, broker: &BrokerArguments) -> Condition {
        let (image, stalls, id) = (broker.image.get(), broker.stalls.reports(), broker.node_id);
        let count = |kind: &StallKind| {
            let found = stalls.iter().find(|one| one.kind.symptom == kind.symptom);
            found.map_or(0, |one| one.count)
        };
        let is_following = || {
            let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
            partitions.any(|one| one.leader != id && one.isr.contains(&id))
        };
        Condition {
            lacks_store: broker.tiering.as_ref().is_some_and(|store| store.is_unusable(&image)),
            cannot_append: count(&APPENDING) > 0,
            unreachable_leaders: self.remember(
                count(&FETCHING),
                broker.clock.monotonic(),
                is_following,
            ),
        }
    }

    fn remember(
        &mut self,
        unreachable: usize,
        now: Duration,
        is_following: impl Fn() -> bool,
    ) -> usize {
        if unreachable > 0 {
            (self.unreachable_leaders, self.failed_at) = (unreachable, now);
        } else if self.unreachable_leaders > 0
            && (now >= self.failed_at + REMEMBERED || is_following())
        {
            self.unreachable_leaders = 0;
        }
        self.unreachable_leaders
    }
}

pub(super) fn disk_reports(broker: &BrokerArguments) -> Option<DiskReports> {
    let image = broker.image.get();
    let min_insync =
        broker_setting(&image, broker.node_id, &broker.properties, "min.insync.replicas")?;
    let directories = broker.disk_reports.borrow().values().copied().collect();
    let is_stopping = *broker.stopping.borrow();
    Some(DiskReports { min_insync: min_insync.parse().ok()?, is_stopping, directories })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_fetches_are_reported_until_the_broker_follows_or_for_ten_minutes() {
        let mut monitor = ConditionMonitor::default();
        let mut report = |unreachable, seconds, is_following: bool| {
            monitor.remember(unreachable, Duration::from_secs(seconds), || is_following)
        };
        assert_eq!(report(2, 0, true), 2);
        assert_eq!(report(0, 599, false), 2);
        assert_eq!(report(0, 600, false), 0);
        assert_eq!(report(1, 601, false), 1);
        assert_eq!(report(0, 602, true), 0);
    }
}
