//! Limits on bytes per second: a pure token bucket, and one whose rate is a broker setting.
//!
//! As with Kafka's replication quotas, a transfer of any size may start while the quota is not exhausted, and its
//! excess delays the next one. Unused quota accumulates for at most one second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks;
use odeon_kernel::{SharedClock, Watch};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_model::config::ConfigMap;

use crate::balancer_moves::{self, Key};
use crate::goals::Terms;
use crate::settings::broker_setting;

/// The longest wait before a quota is checked again, because its rate may change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A token bucket of bytes.
#[derive(Debug, Clone, Copy)]
pub struct Quota {
    /// Bytes per second, or [`Quota::UNLIMITED`].
    rate: u64,
    /// The available bytes. Negative after a transfer has exceeded the quota.
    left: i128,
    /// The time at which `left` was computed.
    at: Duration,
}

impl Quota {
    /// The rate that disables the limit.
    pub const UNLIMITED: u64 = i64::MAX as u64;

    /// Returns a full bucket.
    pub fn new(rate: u64, now: Duration) -> Self {
        Self { rate, left: i128::from(rate), at: now }
    }

    /// Changes the rate, and caps the available bytes at one second of the new rate.
    pub fn set_rate(&mut self, rate: u64, now: Duration) {
        if rate != self.rate {
            self.earn(now);
            self.rate = rate;
            self.left = self.left.min(i128::from(rate));
        }
    }

    /// Counts transferred bytes against the quota.
    pub fn spend(&mut self, bytes: u64, now: Duration) {
        self.earn(now);
        self.left -= i128::from(bytes);
    }

    /// Returns the time until the next transfer may start, or `None` if it may start now. At a rate of 0, returns one
    /// second.
    pub fn wait(&mut self, now: Duration) -> Option<Duration> {
        self.earn(now);
        if self.rate >= Self::UNLIMITED || self.left > 0 {
            return None;
        }
        if self.rate == 0 {
            return Some(Duration::from_secs(1));
        }
        let missing = u128::try_from(1 - self.left).unwrap_or(u128::MAX);
        let nanos = missing.saturating_mul(1_000_000_000) / u128::from(self.rate) + 1;
        Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    fn earn(&mut self, now: Duration) {
        let since = now.saturating_sub(self.at);
        let earned = since.as_nanos().saturating_mul(u128::from(self.rate)) / 1_000_000_000;
        let earned = i128::try_from(earned).unwrap_or(i128::MAX);
        // Keeping `at` lets fractions of a byte accumulate.
        if earned > 0 || self.rate == 0 {
            self.left = self.left.saturating_add(earned).min(i128::from(self.rate));
            self.at = now;
        }
    }
}

/// A quota whose rate is a setting of this broker that may change at any time.
#[derive(Debug)]
pub struct BrokerQuota {
    setting: &'static str,
    node_id: NodeId,
    image: Watch<MetadataImage>,
    properties: Arc<ConfigMap>,
    clock: SharedClock,
    quota: Mutex<Quota>,
}

impl BrokerQuota {
    /// Creates a quota that follows the named setting.
    pub fn new(
        setting: &'static str,
        node_id: NodeId,
        image: Watch<MetadataImage>,
        properties: Arc<ConfigMap>,
        clock: SharedClock,
    ) -> Self {
        let quota = Mutex::new(Quota::new(Quota::UNLIMITED, clock.monotonic()));
        Self { setting, node_id, image, properties, clock, quota }
    }

    /// Locks the quota and updates its rate.
    fn quota(&self, now: Duration) -> MutexGuard<'_, Quota> {
        let image = self.image.get();
        let rate = broker_setting(&image, self.node_id, &self.properties, self.setting);
        // The cleaner's rate is a double, whose default is the largest one.
        let rate = rate.and_then(|text| {
            let whole = text.parse().ok();
            whole.or_else(|| text.parse().ok().map(|rate: f64| rate as u64))
        });
        let mut quota = locks::lock(&self.quota);
        quota.set_rate(rate.unwrap_or(Quota::UNLIMITED), now);
        quota
    }

    /// Like [`Quota::wait`], but returns at most 100 ms, because the rate may change. The caller must check again.
    pub fn wait(&self) -> Option<Duration> {
        if self.image.get().broker(self.node_id).is_none() {
            // The rate is not known yet.
            return Some(POLL_INTERVAL);
        }
        let now = self.clock.monotonic();
        self.quota(now).wait(now).map(|wait| wait.min(POLL_INTERVAL))
    }

    /// Counts transferred bytes against the quota.
    pub fn spend(&self, bytes: usize) {
        let now = self.clock.monotonic();
        self.quota(now).spend(bytes as u64, now);
    }
}

/// The quotas on one direction of a broker's replication.
#[derive(Debug)]
pub struct ReplicaQuota {
    /// For the replicas that a topic lists as throttled.
    listed: BrokerQuota,
    /// For the replicas that the Balancer is adding (`odeon.balancer.bytes.per.second`).
    balancer: BrokerQuota,
    /// For the new replicas of moves that have a rate of their own. Moves with the same rate share it.
    by_rate: Mutex<BTreeMap<u64, Quota>>,
}

/// Which of the quotas of a [`ReplicaQuota`] apply to a transfer.
#[derive(Debug, Clone, Copy)]
pub struct Throttle<'a> {
    settings: [Option<&'a BrokerQuota>; 2],
    own_rate: Option<(&'a ReplicaQuota, u64)>,
}

impl ReplicaQuota {
    /// Selects the quotas for records that are sent to a partition's follower. `behind` is that follower if its log
    /// ends below the high watermark, so that in-sync replicas cost no metadata lookup.
    pub fn select(&self, key: Key, is_listed: bool, behind: Option<NodeId>) -> Throttle<'_> {
        let mut throttle =
            Throttle { settings: [is_listed.then_some(&self.listed), None], own_rate: None };
        let Some(follower) = behind else {
            return throttle;
        };
        let image = self.balancer.image.get();
        let partition = image.partition_by_id(key.0, key.1);
        if partition.is_some_and(|one| one.adding_replicas.contains(&follower)) {
            throttle.own_rate = Terms::of(&image, key).rate.map(|rate| (self, rate));
            if throttle.own_rate.is_none() && balancer_moves::in_progress(&image, key).is_some() {
                throttle.settings[1] = Some(&self.balancer);
            }
        }
        throttle
    }

    fn at_rate<T>(&self, rate: u64, work: impl FnOnce(&mut Quota, Duration) -> T) -> T {
        /// A move that waits checks its quota far more often.
        const UNUSED_AFTER: Duration = Duration::from_secs(60);
        let now = self.balancer.clock.monotonic();
        let mut quotas = locks::lock(&self.by_rate);
        quotas.retain(|_, quota| now < quota.at + UNUSED_AFTER);
        work(quotas.entry(rate).or_insert_with(|| Quota::new(rate, now)), now)
    }
}

impl Throttle<'_> {
    /// Whether any quota applies.
    pub fn applies(self) -> bool {
        self.own_rate.is_some() || self.settings.iter().any(Option::is_some)
    }

    /// The longest [`BrokerQuota::wait`].
    pub fn wait(self) -> Option<Duration> {
        let own = self.own_rate.and_then(|(all, rate)| all.at_rate(rate, Quota::wait));
        let others = self.settings.into_iter().flatten().filter_map(BrokerQuota::wait);
        others.chain(own.map(|wait| wait.min(POLL_INTERVAL))).max()
    }

    /// Counts bytes against each quota.
    pub fn spend(self, bytes: usize) {
        if let Some((all, rate)) = self.own_rate {
            all.at_rate(rate, |quota, now| quota.spend(bytes as u64, now));
        }
        for quota in self.settings.into_iter().flatten() {
            quota.spend(bytes);
        }
    }
}

/// A broker's quotas for copying replicas.
#[derive(Debug, Clone)]
pub struct ReplicationQuotas {
    /// For sending to throttled followers: `leader.replication.throttled.rate`.
    pub leader: Arc<ReplicaQuota>,
    /// For the fetches of throttled followers: `follower.replication.throttled.rate`.
    pub follower: Arc<ReplicaQuota>,
    /// Moves between its directories: `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub directories: Arc<BrokerQuota>,
}

impl ReplicationQuotas {
    /// The quotas of a broker.
    pub fn new(
        node_id: NodeId,
        image: &Watch<MetadataImage>,
        properties: &Arc<ConfigMap>,
        clock: &SharedClock,
    ) -> Self {
        let quota = |setting| {
            let (image, properties) = (image.clone(), properties.clone());
            BrokerQuota::new(setting, node_id, image, properties, clock.clone())
        };
        let replicas = |setting| ReplicaQuota {
            listed: quota(setting),
            balancer: quota("odeon.balancer.bytes.per.second"),
            by_rate: Mutex::default(),
        };
        Self {
            leader: Arc::new(replicas("leader.replication.throttled.rate")),
            follower: Arc::new(replicas("follower.replication.throttled.rate")),
            directories: Arc::new(quota("replica.alter.log.dirs.io.max.bytes.per.second")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_burst_is_one_second_and_an_excess_delays_the_next_transfer() {
        let mut quota = Quota::new(1_000, SECOND);
        assert_eq!(quota.wait(SECOND), None);
        quota.spend(999, SECOND);
        assert_eq!(quota.wait(SECOND), None, "a byte is left: anything may begin");
        quota.spend(2_001, SECOND);
        let wait = quota.wait(SECOND).unwrap();
        assert!(wait > SECOND * 2 && wait < SECOND * 2 + SECOND / 100, "{wait:?}");
        assert_eq!(quota.wait(SECOND + wait), None);
        // A long idle period accumulates at most one second of quota.
        quota.spend(1_001, SECOND * 100);
        assert!(quota.wait(SECOND * 100).is_some());
    }

    #[test]
    fn a_new_rate_applies_immediately() {
        let mut quota = Quota::new(Quota::UNLIMITED, SECOND);
        quota.spend(1 << 40, SECOND);
        assert_eq!(quota.wait(SECOND), None);
        quota.set_rate(10, SECOND);
        quota.spend(10, SECOND);
        assert!(quota.wait(SECOND).is_some());
        quota.set_rate(0, SECOND * 2);
        quota.spend(100, SECOND * 2);
        assert!(quota.wait(SECOND * 1_000).is_some(), "nothing may go at all");
        quota.set_rate(Quota::UNLIMITED, SECOND * 1_000);
        assert_eq!(quota.wait(SECOND * 1_000), None);
    }

    proptest! {
        #[test]
        fn the_transferred_bytes_never_exceed_the_rate_plus_the_burst(
            rate in 1..1_000_000u64,
            sizes in prop::collection::vec(1..100_000u64, 1..200),
        ) {
            let (mut quota, mut now, mut sent) = (Quota::new(rate, SECOND), SECOND, 0u64);
            for size in &sizes {
                if let Some(wait) = quota.wait(now) {
                    now += wait;
                }
                prop_assert_eq!(quota.wait(now), None);
                quota.spend(*size, now);
                sent += size;
            }
            let seconds = (now - SECOND).as_secs_f64();
            // The bucket starts full, and the last transfer may exceed it.
            let allowed = (seconds + 1.0) * rate as f64 + 100_000.0;
            prop_assert!(sent as f64 <= allowed + 1.0, "{sent} in {seconds} s");
        }
    }
}
