//! Exactly-once delivery under random writes, rotations, kills and lost commits.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, UNIX_EPOCH};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{Fixture, poll};

#[derive(Debug, Clone, Copy)]
enum Action {
    /// Writes this many lines, or only the start of the last one.
    Write(usize, bool),
    Rename,
    /// The first half of copy-and-truncate. The truncation follows before the next write.
    Copy,
    /// Deletes the oldest rotated file if all its lines are committed, which frees its inode.
    Delete,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Log(usize, Action),
    Poll,
    /// Commits the oldest batch that has been returned.
    Commit,
    Kill,
}

fn step() -> impl Strategy<Value = Step> {
    let lines = prop_oneof![12 => 1..4usize, 6 => 20..200usize, 1 => Just(3000)];
    let action = prop_oneof![
        5 => (lines, prop::bool::weighted(0.3)).prop_map(|(n, half)| Action::Write(n, half)),
        2 => Just(Action::Rename),
        2 => Just(Action::Copy),
        1 => Just(Action::Delete),
    ];
    prop_oneof![
        8 => (0..2usize, action).prop_map(|(log, action)| Step::Log(log, action)),
        4 => Just(Step::Poll),
        3 => Just(Step::Commit),
        1 => Just(Step::Kill),
    ]
}

/// A log and its writer. Every file starts with the same line.
struct Log {
    name: &'static str,
    /// Whether older files are renumbered, as by logrotate, or get ascending dates.
    cascades: bool,
    written: Vec<String>,
    /// The rotated files, oldest first, each with the number of lines written up to its end.
    rotated: VecDeque<(String, usize)>,
    rotations: usize,
    unwritten: Vec<u8>,
    must_truncate: bool,
}

impl Log {
    fn new(name: &'static str, cascades: bool) -> Self {
        Self {
            name,
            cascades,
            written: Vec::new(),
            rotated: VecDeque::new(),
            rotations: 0,
            unwritten: Vec::new(),
            must_truncate: false,
        }
    }

    fn act(&mut self, action: Action, fixture: &Fixture) {
        self.settle(fixture);
        let path = fixture.path(self.name);
        let is_empty = fs::metadata(&path).map_or(true, |it| it.len() == 0);
        match action {
            Action::Write(count, half) => {
                let mut bytes = Vec::new();
                for index in 0..count {
                    let line = match is_empty && index == 0 {
                        true => "# the same header".into(),
                        false => {
                            format!("{} строка 行 {}", self.written.len(), "·".repeat(count / 16))
                        }
                    };
                    writeln!(bytes, "{line}").unwrap();
                    self.written.push(line);
                }
                self.unwritten = bytes.split_off(bytes.len() - if half { 4 } else { 0 });
                fixture.append(self.name, bytes);
            }
            Action::Rename if path.exists() => fixture.rename(self.name, &self.make_room(fixture)),
            Action::Copy if path.exists() => {
                fs::copy(&path, fixture.path(&self.make_room(fixture))).unwrap();
                self.must_truncate = true;
            }
            Action::Delete => {
                let committed = fixture.records.iter().filter(|it| it.0 == self.name).count();
                // The position has moved to the copy for certain once a later line is committed.
                if let Some((name, _)) = self.rotated.pop_front_if(|(_, end)| *end < committed) {
                    fs::remove_file(fixture.path(&name)).unwrap();
                }
            }
            Action::Rename | Action::Copy => {}
        }
    }

    /// Finishes the half-written line, or the rotation that is in progress.
    fn settle(&mut self, fixture: &Fixture) {
        if !self.unwritten.is_empty() {
            fixture.append(self.name, std::mem::take(&mut self.unwritten));
        }
        if std::mem::take(&mut self.must_truncate) {
            File::create(fixture.path(self.name)).unwrap();
        }
        // Rotated files look old, so that nothing waits for a copy to finish. They keep their order.
        for (name, end) in &self.rotated {
            let file = File::options().append(true).open(fixture.path(name)).unwrap();
            let time = UNIX_EPOCH + Duration::from_secs(1_000_000 + *end as u64);
            if file.metadata().unwrap().modified().unwrap() != time {
                file.set_modified(time).unwrap();
            }
        }
    }

    /// Returns the name for the file that is being rotated.
    fn make_room(&mut self, fixture: &Fixture) -> String {
        self.rotations += 1;
        let mut name = format!("{}-20260101.{:03}", self.name, self.rotations);
        if self.cascades {
            let count = self.rotated.len();
            for (index, (old, _)) in self.rotated.iter_mut().enumerate() {
                let new = format!("{}.{}", self.name, count - index + 1);
                fixture.rename(old, &new);
                *old = new;
            }
            name = format!("{}.1", self.name);
        }
        self.rotated.push_back((name.clone(), self.written.len()));
        name
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(29),
        failure_persistence: None,
        cases: std::env::var("PROPTEST_CASES").map_or(100, |cases| cases.parse().unwrap()),
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_line_arrives_once_and_in_order_despite_rotations_and_kills(
        steps in prop::collection::vec(step(), 1..100),
        path in prop::sample::select(&["*.log", "*.log*", "a.log,b.log"][..]),
    ) {
        let settings = [("path", path), ("key", "name"), ("rotation.wait.ms", "600000")];
        let mut fixture = Fixture::new();
        let mut logs = [Log::new("a.log", true), Log::new("b.log", false)];
        let mut source = fixture.file_source(&settings);
        let mut uncommitted = VecDeque::new();
        for step in steps {
            match step {
                Step::Log(log, action) => logs[log].act(action, &fixture),
                Step::Poll => uncommitted.extend(Some(poll(&mut source)).filter(|it| !it.is_empty())),
                Step::Commit => uncommitted.pop_front().iter().for_each(|it| fixture.commit(it)),
                Step::Kill => {
                    uncommitted.clear();
                    source = fixture.file_source(&settings);
                }
            }
        }
        logs.iter_mut().for_each(|log| log.settle(&fixture));
        uncommitted.iter().for_each(|batch| fixture.commit(batch));
        fixture.drain(&mut source);
        fixture.run(&settings);

        for log in &logs {
            let records = fixture.records.iter().filter(|(key, _)| key == log.name);
            let lines: Vec<_> = records.map(|(_, line)| line).collect();
            let differs = (0..lines.len().max(log.written.len()))
                .find(|index| lines.get(*index).copied() != log.written.get(*index));
            prop_assert_eq!(differs.map(|at| (log.name, at, lines.get(at), log.written.get(at))), None);
        }
        prop_assert_eq!(fixture.records.len(), logs.iter().map(|log| log.written.len()).sum::<usize>());
        let files = fs::read_dir(fixture.dir.path()).unwrap().count();
        prop_assert!(fixture.positions.len() <= files);
    }
}

/// Rotations here also fall between the system calls of a scan.
#[test]
fn lines_arrive_once_and_in_order_while_another_thread_writes_and_rotates() {
    let settings = [("key", "name"), ("rotation.wait.ms", "600000")];
    let mut fixture = Fixture::new();
    let dir = fixture.dir.path().to_owned();
    let (rotations, lines) = (60, 100);
    let writer = std::thread::spawn(move || {
        let path = |number: usize| dir.join(format!("app.log.{number}"));
        for rotation in 0..rotations {
            let log = dir.join("app.log");
            let mut file = File::options().append(true).create(true).open(&log).unwrap();
            for line in 0..lines {
                write!(file, "line {}", rotation * lines + line).unwrap();
                std::thread::yield_now();
                writeln!(file).unwrap();
            }
            for number in (1..=rotation).rev() {
                fs::rename(path(number), path(number + 1)).unwrap();
            }
            if rotation % 3 == 1 {
                fs::copy(&log, path(1)).unwrap();
                std::thread::yield_now();
                file.set_len(0).unwrap();
            } else {
                fs::rename(&log, path(1)).unwrap();
            }
        }
    });
    while !writer.is_finished() {
        let mut source = fixture.file_source(&settings);
        for _ in 0..5 {
            fixture.commit(&poll(&mut source));
        }
    }
    writer.join().unwrap();
    fixture.run(&settings);
    let received = fixture.records.iter().map(|(_, line)| line);
    let mut numbered = received.zip(0..);
    assert_eq!(numbered.find(|(line, at)| **line != format!("line {at}")), None);
    assert_eq!(fixture.records.len(), rotations * lines);
}
