//! Rolling, retention and the compaction lags with timestamps that are missing or wrong.

use std::time::Duration;

use odeon_kernel::Clock;
use odeon_kernel::sim::SimClock;

use super::*;

const NOW: i64 = 1_700_000_000_000;
const HOUR: i64 = 60 * 60 * 1000;

/// A log on a simulated disk and clock.
struct Timed {
    clock: SimClock,
    disk: SimDisk,
    config: LogConfig,
    manager: LogManager,
    writer: LogWriter,
}

impl Timed {
    fn new(config: LogConfig) -> Self {
        let clock = SimClock::new(NOW);
        Self::open(clock.clone(), SimDisk::new(Arc::new(clock)), config)
    }

    fn open(clock: SimClock, disk: SimDisk, config: LogConfig) -> Self {
        let manager =
            try_manager_at(Arc::new(disk.clone()), Arc::new(clock.clone()), Path::new("/data"))
                .unwrap();
        manager.load_all().unwrap();
        let log = manager.create(&partition(), TOPIC_ID, config.clone()).unwrap();
        let writer = log.take_lease(lease(1)).unwrap();
        Self { clock, disk, config, manager, writer }
    }

    fn restart(self, is_clean: bool) -> Self {
        if is_clean {
            self.manager.shutdown(-1);
        }
        self.disk.kill_process();
        Self::open(self.clock, self.disk, self.config)
    }

    fn append(&mut self, timestamp: i64, origin: Origin) {
        let mut batch = batch_at(&[timestamp], 10);
        batch.set_base_offset(self.writer.log().view().log_end());
        batch.set_leader_epoch(1);
        self.writer.stage(batch, origin).unwrap();
        self.writer.write().unwrap();
        sync(&mut self.writer);
    }

    fn bases(&self) -> Vec<i64> {
        let segments = self.writer.log().reader().segments();
        segments.iter().map(|segment| segment.base_offset).collect()
    }

    /// Advances the clock to `NOW + elapsed_ms`, applies retention and returns the log start.
    fn retain_at(&mut self, elapsed_ms: i64) -> i64 {
        self.clock.shift_wall_ms(NOW + elapsed_ms - self.clock.now_ms());
        let retained = self.writer.run_maintenance(self.clock.now_ms(), Duration::ZERO, i64::MAX);
        retained.unwrap().log_start
    }
}

#[test]
fn a_segment_rolls_after_segment_ms_whatever_its_timestamps() {
    let cases = [
        [-1, -1, -1, -1],
        [NOW, -1, -1, -1],
        [-1, NOW, NOW, NOW],
        [NOW, NOW, NOW, NOW],
        [NOW, NOW - 1, NOW - 2, NOW - 3],
        [i64::MAX, NOW, NOW, NOW],
        [i64::MAX, i64::MIN, -2, 0],
        [0, 0, 0, 0],
    ];
    let config = LogConfig { segment_ms: 25 * HOUR, ..LogConfig::default() };
    for timestamps in cases {
        for origin in [Origin::Client, Origin::Replica] {
            for restart in [None, Some(true), Some(false)] {
                let mut log = Timed::new(config.clone());
                for timestamp in timestamps {
                    log.append(timestamp, origin);
                    log.clock.shift_wall_ms(10 * HOUR);
                    if let Some(is_clean) = restart {
                        log = log.restart(is_clean);
                    }
                }
                assert_eq!(log.bases(), [0, 3], "{timestamps:?}, {origin:?}, {restart:?}");
            }
        }
    }
}

fn ten_hours() -> LogConfig {
    LogConfig { retention_ms: 10 * HOUR, segment_ms: i64::MAX, ..LogConfig::default() }
}

#[test]
fn retention_deletes_records_on_time_whatever_their_timestamps() {
    // The timestamps of a segment that is written now, and how long it is kept.
    let cases: [(&[i64], i64); 7] = [
        (&[-1], 10 * HOUR),
        (&[i64::MIN], 10 * HOUR),
        (&[NOW, NOW - 9 * HOUR], 10 * HOUR),
        (&[NOW - 4 * HOUR], 6 * HOUR),
        (&[0, -1, 0], 10 * HOUR),
        (&[NOW + 1_000 * HOUR], 11 * HOUR),
        (&[NOW, i64::MAX], 11 * HOUR),
    ];
    for (timestamps, kept_ms) in cases {
        for restarts in [&[][..], &[true], &[false, true]] {
            let mut log = Timed::new(ten_hours());
            for timestamp in timestamps {
                log.append(*timestamp, Origin::Client);
            }
            for is_clean in restarts {
                log.clock.shift_wall_ms(HOUR);
                log = log.restart(*is_clean);
            }
            let starts = [log.retain_at(kept_ms), log.retain_at(kept_ms + 1)];
            assert_eq!(starts, [0, timestamps.len() as i64], "{timestamps:?}, {restarts:?}");
        }
    }
}

#[test]
fn a_topic_that_allows_future_timestamps_keeps_records_until_they_expire_as_in_kafka() {
    let mut log = Timed::new(LogConfig { timestamp_after_max_ms: i64::MAX, ..ten_hours() });
    log.append(NOW + 1_000 * HOUR, Origin::Client);
    let starts =
        [500 * HOUR, 1_010 * HOUR, 1_010 * HOUR + 1].map(|elapsed_ms| log.retain_at(elapsed_ms));
    assert_eq!(starts, [0, 0, 1]);
}

#[test]
fn the_compaction_lags_apply_to_records_without_a_usable_timestamp() {
    for (timestamp, cleanable_ms) in [(-1, 2 * HOUR), (NOW, 2 * HOUR), (i64::MAX, 3 * HOUR)] {
        let mut log = Timed::new(LogConfig {
            compact: true,
            min_compaction_lag_ms: 2 * HOUR,
            max_compaction_lag_ms: 5 * HOUR,
            // Only the maximum lag can make the log due.
            min_cleanable_dirty_ratio: 1.0,
            ..LogConfig::default()
        });
        log.append(timestamp, Origin::Client);
        log.writer.roll().unwrap();
        sync(&mut log.writer);
        log.writer.log().view().set_high_watermark(1);
        log.manager.checkpoint();
        let states = [cleanable_ms, cleanable_ms + 1, 5 * HOUR, 5 * HOUR + 1].map(|elapsed_ms| {
            let dirt = log.writer.log().dirt(NOW + elapsed_ms).unwrap();
            (dirt.offsets.end, dirt.is_due)
        });
        assert_eq!(states, [(0, false), (1, false), (1, false), (1, true)], "{timestamp}");
    }
}
