//! The engine as the runtime sees it: the choice of inputs, bundles and memory.

mod time;
mod upgrade;

use super::*;
use crate::engine::{Bundle, Engine, EngineConfig, Input, MemoryStores, Progress, Sealed};
use crate::{Bytes, TaskId, Topology, Tumbling};

struct Harness {
    topology: Topology,
    engine: Engine,
    stores: MemoryStores,
    config: EngineConfig,
    metadata: String,
}

impl Harness {
    fn new(config: EngineConfig, define: impl FnOnce(&Plan)) -> Self {
        let plan = Plan::new("test");
        define(&plan);
        let topology = plan.build().unwrap();
        let engine = Self::engine(&topology, "", &config);
        Self { topology, engine, stores: MemoryStores::default(), config, metadata: String::new() }
    }

    fn engine(topology: &Topology, metadata: &str, config: &EngineConfig) -> Engine {
        let partitions = topology.partition_counts(&|_| Some(1)).unwrap();
        Engine::new(
            topology,
            TaskId { sub_topology: 0, partition: 0 },
            &partitions,
            [metadata],
            config.clone(),
        )
    }

    fn restart(&mut self) {
        self.engine = Self::engine(&self.topology, &self.metadata, &self.config);
    }

    fn push(&mut self, source: usize, offset: i64, key: impl ToString, timestamp: i64) {
        let (key, value) = (Some(key.to_string().into()), Some(Bytes::new()));
        self.engine.push(source, [Input { offset, timestamp, key, value, headers: Vec::new() }]);
    }

    fn process(&mut self, now: i64) -> Progress {
        self.engine.process(&self.stores, now, usize::MAX).unwrap()
    }

    fn seal(&mut self) -> Bundle {
        self.seal_at(0)
    }

    fn seal_at(&mut self, now: i64) -> Bundle {
        let Sealed::Bundle(bundle) = self.engine.seal(&self.stores, now).unwrap() else {
            return Bundle::default();
        };
        self.stores.apply(&bundle);
        self.metadata.clone_from(&bundle.metadata);
        *bundle
    }

    /// The times of the outputs up to now.
    fn run(&mut self, now: i64) -> Vec<i64> {
        self.process(now);
        self.seal().outputs().map(|output| output.timestamp).collect()
    }
}

fn merged(max_task_idle: Option<Duration>) -> Harness {
    Harness::new(EngineConfig { max_task_idle, ..EngineConfig::default() }, |plan| {
        plan.stream(&text("a")).merge(plan.stream(&text("b"))).to(&text("out"));
    })
}

#[test]
fn a_task_takes_the_oldest_record_and_waits_for_an_input_that_lags() {
    let mut task = merged(Some(Duration::ZERO));
    [(0, 10), (1, 30), (2, 50)].iter().for_each(|(offset, time)| task.push(0, *offset, "k", *time));
    assert_eq!(task.run(0), [0; 0]);
    task.push(1, 0, "k", 20);
    task.engine.set_position(1, 1, false);
    assert_eq!(task.run(0), [10, 20]);
    task.engine.set_position(1, 1, true);
    assert_eq!(task.run(0), [30, 50]);
}

#[test]
fn max_task_idle_delays_a_task_or_never_waits() {
    let mut task = merged(Some(ms(100)));
    task.push(0, 0, "k", 10);
    task.engine.set_position(1, 0, true);
    assert_eq!((task.run(1000), task.engine.next_wakeup()), (vec![], Some(1100)));
    assert_eq!((task.run(1099), task.run(1100)), (vec![], vec![10]));

    let mut task = merged(None);
    task.push(0, 0, "k", 10);
    assert_eq!(task.run(0), [10]);
}

#[test]
fn offsets_pass_markers_but_not_queued_records() {
    let mut task = merged(Some(Duration::ZERO));
    task.push(0, 4, "k", 10);
    task.push(0, 7, "k", 30);
    task.engine.set_position(0, 9, true);
    task.push(1, 0, "k", 20);
    task.process(0);
    assert_eq!(task.seal().offsets, [(0, 7), (1, 1)]);
    task.engine.set_position(1, 2, true);
    task.process(0);
    assert_eq!(task.seal().offsets, [(0, 9), (1, 2)]);
    assert!(matches!(task.engine.seal(&task.stores, 0), Ok(Sealed::Empty)));
}

#[test]
fn the_cache_combines_updates_and_stays_within_its_limit() {
    let config = EngineConfig { cache_bytes: 20_000, ..EngineConfig::default() };
    let mut task = Harness::new(config, |plan| {
        plan.stream(&text("a")).group_by_key().count("counts").to(&numbers("out"))
    });
    (0..100).for_each(|offset| task.push(0, offset, offset % 10, 0));
    task.process(0);
    let bundle = task.seal();
    assert_eq!(
        (bundle.outputs().len(), bundle.changes[0].rows.len(), bundle.counters.cache_hits),
        (10, 10, 90)
    );

    for offset in 100..3000 {
        task.push(0, offset, offset % 1000, 0);
        task.process(0);
        assert!(task.engine.cache_bytes() <= 20_000);
    }
    task.seal();
    let rows = task
        .topology
        .key_value_store::<String, i64>("counts")
        .unwrap()
        .range(&task.stores, .., 5000)
        .unwrap();
    assert_eq!((rows.len(), rows.iter().map(|(_, count)| count).sum::<i64>()), (1000, 3000));
}

#[test]
fn a_large_window_closes_over_several_bundles_and_restarts_with_each_key_once() {
    let mut task =
        Harness::new(EngineConfig { bundle_bytes: 2000, ..EngineConfig::default() }, |plan| {
            let windowed = plan.stream(&text("a")).group_by_key().windowed(Tumbling::of(ms(10)));
            windowed.count("counts").when_closed().to(&counts());
        });
    for key in 0..200 {
        task.push(0, key, key, 5);
        task.run(0);
    }
    assert_eq!(task.engine.held_until(), Some(10));
    task.push(0, 200, "later", 1000);
    let mut keys = Vec::new();
    for _ in 0..20 {
        task.process(0);
        let bundle = task.seal();
        assert!(bundle.bytes < 2500, "{}", bundle.bytes);
        keys.extend(bundle.outputs().map(|output| output.key.unwrap().to_vec()));
        task.restart();
    }
    assert!(keys.len() == 200 && keys.is_sorted_by(|a, b| a[..a.len() - 16] < b[..b.len() - 16]));
    assert_eq!(task.stores.rows(0), 1, "the closed window has expired");
}

#[test]
fn a_bundle_stays_within_its_limit_when_rows_are_much_larger_than_their_inputs() {
    // New rows, and a few rows that grow.
    for keys in [2000, 4] {
        let config = EngineConfig { bundle_bytes: 100_000, ..EngineConfig::default() };
        let mut task = Harness::new(config, |plan| {
            let append = |row: &mut String, _: &String| row.push_str(&"x".repeat(500));
            let grouped = plan.stream(&text("a")).group_by_key();
            let _table = grouped.aggregate("rows", String::new, append);
        });
        (0..2000).for_each(|offset| task.push(0, offset, offset % keys, 0));
        assert_eq!(task.process(0), Progress::Full);
        let bytes = task.seal().bytes;
        assert!((50_000..125_000).contains(&bytes), "{keys} keys: {bytes}");
    }
}

#[test]
fn old_versions_are_deleted_and_the_others_can_be_queried() {
    let mut task = Harness::new(EngineConfig::default(), |plan| {
        plan.versioned_table("rows", &text("b"), ms(25));
    });
    (0..10).for_each(|offset| task.push(0, offset, "k", offset * 10));
    task.run(0);
    let query = task.topology.versioned_store::<String, String>("rows").unwrap();
    let found = |time| query.get_as_of(&task.stores, &"k".to_owned(), time).unwrap().is_some();
    assert_eq!((task.stores.rows(0), found(59), found(60)), (4, false, true));
}

#[test]
fn a_window_changelog_of_old_input_outlives_retention_and_says_what_has_expired() {
    const NOW: i64 = 1_700_000_000_000;
    let mut task = Harness::new(EngineConfig::default(), |plan| {
        plan.stream(&text("a")).group_by_key().windowed(Tumbling::of(ms(10))).count("counts");
    });
    let (mut expired, mut notices) = (Vec::new(), Vec::new());
    for offset in 0..11 {
        task.push(0, offset, "k", 100 + offset * 10);
        task.process(NOW);
        let changes = task.seal_at(NOW).changes.remove(0);
        assert!(changes.rows.iter().all(|row| row.timestamp == NOW));
        expired.extend(changes.expired_before);
        notices.extend(
            changes
                .rows
                .iter()
                .filter_map(|row| crate::engine::expiry_notice(&row.key, row.value.as_deref())),
        );
    }
    assert_eq!((&expired[..3], &notices[..]), (&[91, 101, 111][..], &[91, 101, 111][..]));
}
