//! The token buckets of client quotas. Pure.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// The most buckets that one user's client ids get. Further client ids of that user share one bucket, so no user can
/// use up the memory, escape its quota or affect another user by inventing client ids.
const MAX_BUCKETS_PER_USER: usize = 10_000;
/// The least time between two searches for buckets that are no longer needed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A kind of quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    ProducedBytes,
    FetchedBytes,
    /// Counted in hundredths of a second, so that the rate is the percentage.
    RequestTime,
    Mutations,
    Connections,
}

impl Kind {
    pub(super) fn key(self) -> &'static str {
        match self {
            Self::ProducedBytes => "producer_byte_rate",
            Self::FetchedBytes => "consumer_byte_rate",
            Self::RequestTime => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }

    /// The seconds' worth of the rate that may be saved up, and that may be owed. Debt beyond that is forgiven, so that
    /// one large request is not felt for hours.
    fn bounds(self) -> (f64, f64) {
        match self {
            Self::Mutations => (11.0, f64::MAX),
            _ => (1.0, super::MAX_WAIT.as_secs_f64()),
        }
    }
}

/// A quota as it applies to one client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Account<'a> {
    pub(super) kind: Kind,
    /// Units per second.
    pub(super) rate: f64,
    pub(super) user: &'a str,
    /// Whether each user has a bucket of its own.
    pub(super) is_per_user: bool,
    /// The client id or address, if each has a bucket of its own.
    pub(super) client: Option<&'a str>,
}

#[derive(Debug)]
pub(super) struct Bucket {
    kind: Kind,
    rate: f64,
    /// The units that may be used now. Negative after too many were used.
    level: f64,
    updated: Duration,
    /// The hash of the user whose request created the bucket.
    creator: u64,
}

impl Bucket {
    fn capacity(&self) -> f64 {
        self.rate * self.kind.bounds().0
    }

    fn refill(&mut self, now: Duration) {
        let earned = now.saturating_sub(self.updated).as_secs_f64() * self.rate;
        self.level = (self.level + earned).min(self.capacity());
        self.updated = self.updated.max(now);
    }

    /// The time until a level is no longer negative.
    fn wait(&self, level: f64) -> Duration {
        match level < 0.0 {
            true => Duration::try_from_secs_f64(-level / self.rate).unwrap_or(Duration::MAX),
            false => Duration::ZERO,
        }
    }

    /// Takes an amount, and returns the time until the bucket is not overdrawn.
    pub(super) fn spend(&mut self, amount: f64) -> Duration {
        let level = self.level - amount;
        // The controller accepts no rate of zero, which would otherwise owe nothing.
        let max_debt = self.rate.max(f64::MIN_POSITIVE) * self.kind.bounds().1;
        self.level = level.max(-max_debt);
        self.wait(self.level)
    }

    /// Like [`Bucket::spend`], but takes nothing and returns `None` if the wait would exceed `limit`.
    pub(super) fn spend_within(&mut self, amount: f64, limit: Duration) -> Option<Duration> {
        (self.wait(self.level - amount) <= limit).then(|| self.spend(amount))
    }
}

/// The buckets of all clients, by keyed hashes of their names, so that a long name takes no more memory.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    hasher: RandomState,
    buckets: HashMap<u64, Bucket>,
    count_by_creator: HashMap<u64, usize>,
    next_sweep: Duration,
}

impl Buckets {
    /// The bucket of an account, with what it has earned until `now`.
    pub(super) fn of(&mut self, account: &Account<'_>, now: Duration) -> &mut Bucket {
        let Account { kind, user, .. } = *account;
        let (creator, rate) = (self.hasher.hash_one(user), account.rate.max(0.0));
        let own = (kind, account.is_per_user.then_some(user), account.client);
        let mut key = self.hasher.hash_one(own);
        if !self.buckets.contains_key(&key) {
            self.sweep(now);
            if self.count_by_creator.get(&creator) >= Some(&MAX_BUCKETS_PER_USER) {
                key = self.hasher.hash_one((kind, Some(user), None::<&str>));
            }
        }
        let bucket = self.buckets.entry(key).or_insert_with(|| {
            *self.count_by_creator.entry(creator).or_default() += 1;
            Bucket { kind, rate, level: f64::MAX, updated: now, creator }
        });
        bucket.refill(now);
        bucket.rate = rate;
        bucket.level = bucket.level.min(bucket.capacity());
        bucket
    }

    /// Drops the full buckets, which are the same as new ones.
    fn sweep(&mut self, now: Duration) {
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + SWEEP_INTERVAL;
        self.count_by_creator.clear();
        self.buckets.retain(|_, bucket| {
            bucket.refill(now);
            // With a rate of zero, a bucket never fills, and its next use overdraws it anyway.
            let is_needed = bucket.rate > 0.0 && bucket.level < bucket.capacity();
            if is_needed {
                *self.count_by_creator.entry(bucket.creator).or_default() += 1;
            }
            is_needed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const ZERO: Duration = Duration::ZERO;

    fn account<'a>(kind: Kind, rate: f64, user: &'a str, client: Option<&'a str>) -> Account<'a> {
        Account { kind, rate, user, is_per_user: true, client }
    }

    #[test]
    fn use_beyond_the_rate_is_waited_for_and_a_huge_debt_is_forgiven() {
        let mut buckets = Buckets::default();
        let ann = account(Kind::ProducedBytes, 1_000.0, "ann", None);
        let mut spend = |amount, seconds| buckets.of(&ann, SECOND * seconds).spend(amount);
        assert_eq!(spend(1_000.0, 1), ZERO);
        assert_eq!(spend(2_000.0, 1), SECOND * 2);
        assert_eq!(spend(1_500.0, 9), SECOND / 2);
        assert_eq!(spend(1e12, 9), SECOND * 30);
        assert_eq!(spend(1.0, 40), ZERO);
    }

    #[test]
    fn mutations_are_saved_up_for_eleven_seconds_and_never_forgiven() {
        let mut buckets = Buckets::default();
        let bucket = buckets.of(&account(Kind::Mutations, 2.0, "ann", None), SECOND);
        assert_eq!(bucket.spend(22.0), ZERO);
        assert_eq!(bucket.spend(1_000.0), SECOND * 500);
    }

    #[test]
    fn connections_wait_for_up_to_the_limit_and_a_rate_of_zero_admits_none() {
        let mut buckets = Buckets::default();
        let bucket = buckets.of(&account(Kind::Connections, 2.0, "", Some("a")), SECOND);
        let waits = [(); 5].map(|()| bucket.spend_within(1.0, SECOND));
        assert_eq!(waits, [Some(ZERO), Some(ZERO), Some(SECOND / 2), Some(SECOND), None]);
        let bucket = buckets.of(&account(Kind::Connections, 0.0, "", Some("b")), SECOND);
        assert_eq!(bucket.spend_within(1.0, SECOND), None);
        assert!(bucket.spend(1.0) > ZERO);
    }

    #[test]
    fn a_user_that_invents_client_ids_stays_bound_and_does_not_affect_others() {
        let mut buckets = Buckets::default();
        let mut spend = |user, id: usize, now| {
            let id = id.to_string();
            let account = account(Kind::FetchedBytes, 1_000.0, user, Some(&id));
            buckets.of(&account, now).spend(2_000.0)
        };
        for id in 0..=MAX_BUCKETS_PER_USER {
            assert_eq!(spend("ann", id, SECOND), SECOND);
        }
        assert_eq!(spend("ann", 20_000, SECOND), SECOND * 3);
        assert_eq!([0, 1].map(|id| spend("bob", id, SECOND)), [SECOND; 2]);
        assert_eq!(spend("ann", 20_000, SECOND * 9), SECOND);
        assert_eq!(buckets.buckets.len(), 1);
    }
}
