//! Random interleavings of an application, a source's passes, a lagging sink, crashes and replaced tasks.
//!
//! - A repair never deletes a row that the source has at that point of the log.
//! - A table is called equal only if it is, unless it was edited during that pass.
//! - Without lost records or edits of the target, no verification finds a difference.
//! - Once the faults end, a verification and the repair that it requests make the tables equal.

use odeon_connect::copies::{Outcome, TableState};
use odeon_connect_cdc::copy::wire::{Body, Entry, Kind, RowChange};

use super::{Rows, World, entry, shape};
use crate::sink::state::{Presence, State};

const KEYS: u64 = 16;

/// The source's pass.
struct Scan {
    kind: Kind,
    next_key: i64,
    keys: u64,
    /// Rows that were read, and wait for the stream.
    held: Rows,
}

#[derive(Default)]
struct Model {
    seed: u64,
    random: u64,
    world: World,
    scan: Option<Scan>,
    replaced_task: Option<State>,
    /// The last pass during which the target was edited.
    edited_pass: Option<i64>,
    deletions: usize,
    equal_results: usize,
}

impl Model {
    fn below(&mut self, limit: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % limit
    }

    fn has_faults(&self) -> bool {
        !self.seed.is_multiple_of(3)
    }

    fn change(&mut self, key: i64, value: Option<i64>) {
        let is_order_known = self.below(4) > 0;
        if let Some(scan) = &mut self.scan
            && let Some(old) = scan.held.remove(&key)
        {
            scan.keys += 1;
            if !is_order_known {
                self.world.change(key, value);
                return self
                    .world
                    .chunk(vec![Entry { digest: None, ..entry(Kind::Verify, key, old) }]);
            }
            self.world.chunk(vec![entry(scan.kind, key, old)]);
        }
        self.world.change(key, value);
    }

    fn application(&mut self) {
        let (key, other) = (self.below(KEYS) as i64, self.below(KEYS) as i64);
        match self.below(40) {
            0 => {
                if let Some(scan) = &mut self.scan {
                    scan.held.clear();
                }
                self.world.source.clear();
                self.world
                    .send(Body::Changes { shape: shape(), changes: vec![RowChange::Truncate] });
            }
            1..=10 => self.change(key, None),
            // The new key may be behind the cursor.
            11..=20 => {
                self.change(key, None);
                self.change(other, Some(key));
            }
            _ => self.change(key, Some(other)),
        }
    }

    fn source(&mut self) {
        let kind = [Kind::Verify, Kind::Repair][self.below(2) as usize];
        let (is_idle, world) = (self.below(4) > 0, &mut self.world);
        let Some(scan) = &mut self.scan else {
            if !is_idle {
                world.begin(kind);
                self.scan = Some(Scan { kind, next_key: 0, keys: 0, held: Rows::new() });
            }
            return;
        };
        scan.keys += scan.held.len() as u64;
        world.chunk(scan.held.iter().map(|(key, value)| entry(scan.kind, *key, *value)).collect());
        scan.held = world
            .source
            .range(scan.next_key..)
            .take(4)
            .map(|(key, value)| (*key, *value))
            .collect();
        if let Some(last) = scan.held.keys().next_back() {
            scan.next_key = last + 1;
        } else {
            world.send(Body::End { pass: world.passes, keys: scan.keys, hidden: None });
            self.scan = None;
        }
    }

    fn run(&mut self, task: State) {
        let (seed, before) = (self.seed, self.world.target.state.last_equal_ms);
        self.world.crash_after = Some(self.below(60));
        // A failed transaction is rolled back, and repeated later.
        let _ = match self.below(4) {
            0 => self.world.maintain(task),
            _ => self.world.receive(task),
        };
        self.world.crash_after = None;
        let has_faults = self.has_faults();
        let target = &mut self.world.target;
        let source = &self.world.log[target.state.next_offset as usize - 1].1;
        for key in std::mem::take(&mut target.deleted) {
            assert!(!source.contains_key(&key), "seed {seed}: deleted the live row {key}");
            self.deletions += 1;
        }
        if ![before, self.edited_pass].contains(&target.state.last_equal_ms) {
            assert_eq!(target.rows, *source, "seed {seed}: called equal");
            self.equal_results += 1;
        }
        assert!(
            has_faults || target.state.outcome != Outcome::Different,
            "seed {seed}: false alarm"
        );
    }

    fn fault(&mut self) {
        let (key, choice) = (self.below(KEYS) as i64, self.below(20));
        let target = &mut self.world.target;
        match choice {
            0..=3 => return self.world.restart(1 + choice as i64),
            4 => return target.marks.clear(),
            5 => target.presence = Presence::Missing,
            6..=8 => _ = target.rows.remove(&key),
            _ => target.rows.extend([(key, 99), (key + 1, 99), (key + 2, 99)]),
        }
        self.edited_pass = target.state.running.as_ref().map(|running| running.pass.started_ms);
    }

    fn step(&mut self) {
        match self.below(100) {
            0..=11 => self.application(),
            12..=31 => self.source(),
            // DDL cancels the pass.
            32 => self.scan = None,
            33..=34 => {
                self.replaced_task = Some(self.world.state());
                self.world.restart(0);
            }
            35..=37 => {
                if let Some(task) = self.replaced_task.clone() {
                    self.run(task);
                }
            }
            38..=41 => {
                if let Some(token) = self.world.target.state.approval() {
                    self.world.send(Body::Approve { token });
                }
            }
            42..=44 if self.has_faults() => self.fault(),
            _ => self.run(self.world.state()),
        }
    }
}

#[test]
fn random_races_neither_delete_live_rows_nor_give_false_results() {
    let (mut deletions, mut equal_results) = (0, 0);
    for seed in 0..300 {
        let mut model = Model { seed, random: seed, world: World::loaded(10), ..Model::default() };
        (0..600).for_each(|_| model.step());
        let world = &mut model.world;
        world.pass(Kind::Verify);
        if world.target.state.wants_repair()
            && world.pass(Kind::Repair) == TableState::NeedsApproval
        {
            world.approve();
        }
        assert_eq!(world.settle(), TableState::Equal, "seed {seed}");
        assert_eq!(world.target.rows, world.source, "seed {seed}");
        deletions += model.deletions;
        equal_results += model.equal_results;
    }
    assert!(deletions > 300 && equal_results > 300, "{deletions}, {equal_results}");
}
