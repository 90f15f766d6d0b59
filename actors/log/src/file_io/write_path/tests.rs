use odeon_kernel::Rng;

use super::*;

/// A model of a disk with a bandwidth of 100 MB/s. Rates are in MB/s.
struct Volume {
    path: WritePath,
    now: Duration,
    /// What its limit of operations leaves for direct syncs.
    direct_rate: u64,
    rng: Rng,
}

impl Volume {
    fn new(direct_rate: u64, seed: u64) -> Self {
        let (path, rng) = (WritePath::default(), Rng::from_seed(seed));
        Self { path, now: Duration::ZERO, direct_rate, rng }
    }

    /// Offers a load. Returns whether the path is then direct, and the number of its switches so far.
    fn offer(&mut self, rate: u64, seconds: u64) -> (bool, u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            // Direct syncs of many logs use up the operations at any rate.
            let (written, is_queued) = match self.path.is_direct() {
                true => (rate.min(self.direct_rate), true),
                false => (100.min(2 * rate), 2 * rate >= 100),
            };
            let ms = if is_queued { 20 + self.rng.below(200) } else { 5 + self.rng.below(5) };
            let began = self.now;
            self.now += Duration::from_millis(ms);
            self.path.note(began, self.now, written * ms * (900 + self.rng.below(200)));
        }
        (self.path.is_direct(), self.path.switches())
    }
}

#[test]
fn a_steady_load_switches_once_if_it_needs_half_of_the_bandwidth_and_otherwise_never() {
    for rate in 1..150 {
        let expected = (rate >= 50, u64::from(rate >= 50));
        assert_eq!(Volume::new(100, rate).offer(rate, 60), expected, "{rate} MB/s");
    }
}

#[test]
fn the_journal_returns_after_each_flood_but_not_in_a_short_pause() {
    for seed in 0..20 {
        let mut volume = Volume::new(100, seed);
        for flood in 0..3 {
            assert_eq!(volume.offer(200, 2), (true, 2 * flood + 1));
            volume.offer(1, 2);
            assert_eq!(volume.offer(200, 2), (true, 2 * flood + 1));
            assert_eq!(volume.offer(20, 10), (false, 2 * flood + 2));
        }
    }
}

#[test]
fn direct_syncs_that_are_slower_than_the_journal_are_tried_every_ten_minutes() {
    let mut volume = Volume::new(10, 0);
    assert_eq!(volume.offer(200, 590), (false, 2));
    assert_eq!(volume.offer(200, 60), (false, 4));
}

#[test]
fn concurrent_syncs_count_their_time_once() {
    let (mut path, ms) = (WritePath::default(), Duration::from_millis);
    (0..48).for_each(|_| path.note(ms(0), ms(100), 1));
    path.note(ms(499), ms(500), 1);
    assert!(!path.is_direct());
    path.note(ms(980), ms(990), 1);
    path.note(ms(500), ms(1_000), 1);
    assert!(path.is_direct());
}
