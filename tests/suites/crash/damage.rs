//! Three nodes, started as in the README, take text from kcat while the files of one node at a time are damaged.
//!
//! After each round, and without an operator's help, the cluster must be healthy, its replicas must be identical, and
//! kcat must read each acknowledged line exactly once.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use odeon_kernel::{RealDisk, Rng};
use odeon_launcher::poll_every;
use odeon_tests::damage::{Backup, Damage};
use odeon_tests::process::{ClusterProcess, NodeProcess};

use super::number;

const TOPIC: &str = "text";
const PARTITIONS: usize = 4;
const LINES_PER_WRITE: usize = 150;
/// The scrubber needs about a minute for a pass.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(150);

/// Writes the lines of the manual to the topic, with their numbers as keys.
struct Text {
    bootstrap: String,
    lines: Vec<String>,
    sent: Vec<String>,
}

impl Text {
    fn new(bootstrap: String) -> Self {
        let manual = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs"));
        let manual = Backup::take(&RealDisk, manual).unwrap();
        let pages = manual.files().filter_map(|(_, bytes)| str::from_utf8(bytes).ok());
        let lines = pages.flat_map(str::lines).filter(|line| !line.is_empty());
        Self { bootstrap, lines: lines.map(str::to_owned).collect(), sent: Vec::new() }
    }

    fn kcat(&self, arguments: &str) -> Command {
        let mut kcat = Command::new("timeout");
        kcat.args(["180", "kcat", "-b", &self.bootstrap, "-t", TOPIC, "-K", " "]);
        kcat.args(arguments.split(' '));
        kcat.stdout(Stdio::piped()).stderr(Stdio::piped());
        kcat
    }

    /// Starts a kcat that sends the next lines, and succeeds once all are acknowledged.
    fn send(&mut self) -> Child {
        let mut kcat = self.kcat("-P -E -X enable.idempotence=true -X batch.num.messages=5");
        let mut kcat = kcat.stdin(Stdio::piped()).spawn().unwrap();
        let mut input = kcat.stdin.take().unwrap();
        for number in self.sent.len()..self.sent.len() + LINES_PER_WRITE {
            let line = format!("{number:08} {}", self.lines[number % self.lines.len()]);
            writeln!(input, "{line}").unwrap();
            self.sent.push(line);
        }
        kcat
    }

    fn read_back(&self) {
        let output = finish(self.kcat("-C -e -X check.crcs=true").spawn().unwrap());
        let mut found: Vec<&str> = output.lines().collect();
        found.sort_unstable();
        for (found, sent) in found.iter().zip(&self.sent) {
            assert_eq!(found, sent);
        }
        assert_eq!(found.len(), self.sent.len());
    }
}

/// Waits until kcat succeeds, and returns its output.
fn finish(kcat: Child) -> String {
    let output = kcat.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "kcat, {}: {errors}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

/// Copies the data of a running node, as a snapshot of its disk would.
fn snapshot(node: &NodeProcess) -> Backup {
    node.signal("STOP");
    // A system call that was in progress can still rename a file.
    let backup = (0..10).find_map(|_| Backup::take(&RealDisk, &node.data()).ok());
    node.signal("CONT");
    backup.expect("the data directory is readable")
}

/// The concatenated segments of a replica, or `None` while its files change.
fn segments(node: &NodeProcess, partition: usize) -> Option<Vec<u8>> {
    let directory = node.data().join(format!("{TOPIC}-{partition}"));
    let copy = Backup::take(&RealDisk, &directory).ok()?;
    let segments = copy.files().filter(|(path, _)| path.extension() == Some("log".as_ref()));
    Some(segments.map(|(_, bytes)| bytes).collect::<Vec<_>>().concat())
}

fn until_repaired(cluster: &ClusterProcess) {
    let started = Instant::now();
    for partition in 0..PARTITIONS {
        let timeout = REPAIR_TIMEOUT.saturating_sub(started.elapsed());
        let are_equal = poll_every(Duration::from_millis(200), timeout, || {
            let replicas = cluster.nodes().iter().map(|node| segments(node, partition));
            let replicas: Vec<_> = replicas.collect();
            replicas.iter().all(|bytes| bytes.is_some() && *bytes == replicas[0])
        });
        assert!(are_equal, "the replicas of {TOPIC}-{partition} differ");
    }
    cluster.until_healthy();
}

/// Stops or kills a node, and returns which of the two it was.
fn take_down(node: &mut NodeProcess, rng: &Rng) -> &'static str {
    if rng.below(2) == 0 {
        node.kill();
        return "killed";
    }
    assert!(node.stop("TERM").0.success(), "{}", node.log());
    "stopped"
}

#[test]
#[ignore = "needs kcat and several minutes: cargo xtask damage"]
fn damage_to_one_node_at_a_time_loses_no_acknowledged_record() {
    let rng = Rng::from_seed(number("ODEON_DAMAGE_SEED", 1));
    let mut cluster = ClusterProcess::start_with_defaults(3);
    let partitions = format!("--partitions={PARTITIONS}");
    cluster.until_healthy();
    cluster.run_json(&[
        "topic",
        "create",
        TOPIC,
        &partitions,
        "--config=internal.segment.bytes=30000",
    ]);
    let mut text = Text::new(cluster.bootstrap());
    finish(text.send());
    for round in 1..=number("ODEON_DAMAGE_ROUNDS", 30) {
        let victim = 1 + rng.below(3) as i32;
        let backup = snapshot(cluster.node(victim));
        finish(text.send());
        let restarts_all = rng.below(3) == 0;
        let others = [victim % 3 + 1, (victim + 1) % 3 + 1];
        let others = if restarts_all { &others[..] } else { &[] };
        // The victim goes down last, so the metadata may name it as the only leader.
        for id in others {
            take_down(cluster.node(*id), &rng);
        }
        let how = take_down(cluster.node(victim), &rng);
        // The files vary with timing, so they must not influence the choices of later rounds.
        let (damage, file_rng) = (Damage::random(&rng), Rng::from_seed(rng.next_u64()));
        let damage = damage.apply(&RealDisk, &backup, &file_rng, |_| true);
        let damage = damage.unwrap().expect("a file qualifies");
        eprintln!("round {round}: node {victim} {how}, {damage}, starts before {others:?}");

        cluster.node(victim).launch();
        let writer = text.send();
        for id in others {
            sleep(Duration::from_millis(500 + rng.below(2_500)));
            cluster.node(*id).launch();
        }
        for id in [victim].iter().chain(others) {
            cluster.node(*id).until_ready();
        }
        finish(writer);
        until_repaired(&cluster);
        text.read_back();
    }
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
    eprintln!("read back all {} lines; the replicas are identical", text.sent.len());
}
