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
            let (written, is_queued) = match self.path.is_direct() {
                true => (rate.min(self.direct_rate), rate >= self.direct_rate),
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
fn a_steady_load_settles_on_direct_syncs_only_if_it_needs_half_of_the_bandwidth() {
    for rate in (5..150).step_by(5) {
        let mut volume = Volume::new(100, rate);
        let (is_direct, switches) = volume.offer(rate, 300);
        assert_eq!(is_direct, rate >= 50, "{rate} MB/s");
        assert!(switches <= if (50..100).contains(&rate) { 9 } else { 1 }, "{rate}: {switches}");
        assert_eq!(volume.offer(rate, 500), (is_direct, switches), "{rate} MB/s");
    }
}

#[test]
fn each_flood_uses_direct_syncs_and_the_journal_returns_only_in_a_long_pause() {
    for seed in 0..20 {
        let mut volume = Volume::new(100, seed);
        for pause in 1..=8 {
            assert!(volume.offer(200, 3).0, "seed {seed}, before {pause} s");
            let (is_direct, _) = volume.offer(20, pause);
            assert!((3..5).contains(&pause) || is_direct == (pause < 3), "seed {seed}, {pause} s");
        }
    }
}

#[test]
fn direct_syncs_that_are_slower_than_the_journal_are_tried_ever_more_rarely() {
    let mut volume = Volume::new(10, 0);
    assert_eq!(volume.offer(200, 800), (false, 10));
    assert_eq!(volume.offer(200, 600), (false, 12));
}

#[test]
fn the_journal_returns_after_one_stall_under_a_light_load() {
    let mut volume = Volume::new(100, 0);
    volume.now += WINDOW;
    volume.path.note(Duration::ZERO, volume.now, 1);
    assert_eq!(volume.offer(20, 4), (false, 2));
}

#[test]
fn concurrent_syncs_count_their_time_once() {
    let (mut path, ms) = (WritePath::default(), Duration::from_millis);
    (0..48).for_each(|_| path.note(ms(0), ms(100), 1));
    path.note(ms(999), ms(1_000), 1);
    assert!(!path.is_direct());
    path.note(ms(1_980), ms(1_990), 1);
    path.note(ms(1_000), ms(2_000), 1);
    assert!(path.is_direct());
}
