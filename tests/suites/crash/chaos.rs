//! Kills, pauses, stops and isolates one or all of three nodes, and fills their disks. The load and its checks are
//! those of `kills`, with consumer groups added.
//!
//! Network partitions and full disks need privileges that a machine may not grant. The long run (`ODEON_CHAOS_ALL`)
//! includes them, and reports those that it had to skip. With `ODEON_CHAOS_SECURE`, the cluster has TLS, SCRAM and
//! ACLs, and the nodes' certificates are replaced in every round.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use odeon_kernel::Rng;
use odeon_tests::process::{CLIENTS, ClusterProcess, Infrastructure, Volume};

use super::kills::acked_beyond;
use super::load::{Load, Shape};
use super::number;
use super::secured::{self, Secured};

const SETTINGS: &[(&str, &str)] = &[
    ("min.insync.replicas", "2"),
    ("log.retention.check.interval.ms", "400"),
    ("log.initial.task.delay.ms", "100"),
    ("log.flush.offset.checkpoint.interval.ms", "700"),
];

const ALL: Infrastructure = Infrastructure { network: true, volume: Volume::Small(96) };

/// A fault of one node or of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    /// SIGSTOP, and SIGCONT a while later.
    Pause,
    Stop,
    /// All nodes are killed.
    Blackout,
    /// All packets to and from a node are dropped, without a connection reset.
    CutOff,
    /// A node's outgoing packets are dropped.
    Mute,
    /// Two nodes cannot reach each other. Clients and the third node reach both.
    Apart,
    /// The log directory's disk is full.
    Full,
    /// Each node has a fault of its own, at the same time.
    Storm,
}

use Fault::*;

impl Fault {
    fn is_possible_in(self, infrastructure: Infrastructure) -> bool {
        match self {
            CutOff | Mute | Apart => infrastructure.network,
            Full => infrastructure.volume != Volume::Shared,
            Kill | Pause | Stop | Blackout | Storm => true,
        }
    }
}

/// Numbers of a run, for the report.
#[derive(Debug, Default)]
struct Tally {
    rounds: u64,
    faults: BTreeMap<Fault, u64>,
    /// Nodes that exited because their disk was full.
    ended: u64,
    /// The longest time without an acknowledgement after a fault, including the clients' backoff.
    longest_silence: Duration,
}

struct Chaos {
    cluster: ClusterProcess,
    infrastructure: Infrastructure,
    rng: Rng,
    tally: Tally,
}

#[test]
#[ignore = "installs librdkafka for Python: cargo xtask crash-quick"]
fn random_cluster_faults_lose_and_duplicate_no_acknowledged_record() {
    let (rounds, seed) = (number("ODEON_CHAOS_ROUNDS", 4), number("ODEON_CHAOS_SEED", 1));
    let requested = match number("ODEON_CHAOS_ALL", 0) {
        0 => Infrastructure::SHARED,
        _ => ALL,
    };
    let (infrastructure, left_out) = requested.allowed();
    for why in &left_out {
        eprintln!("LEFT OUT, this machine does not allow it: {why}");
    }
    let (rng, begun) = (Rng::from_seed(seed), Instant::now());
    let is_secured = number("ODEON_CHAOS_SECURE", 0) == 1;
    let settings = [SETTINGS, if is_secured { secured::SETTINGS } else { &[] }].concat();
    let mut cluster = ClusterProcess::prepare(infrastructure, 3, &settings).expect("it is allowed");
    let mut secured = is_secured.then(|| Secured::prepare(&cluster));
    cluster.start_all();
    let addresses: Vec<_> = cluster.nodes().iter().map(|node| node.address()).collect();
    let shape = Shape {
        partitions: 6,
        replicas: 3,
        retention_bytes: if rounds < 20 { 400_000 } else { 2_000_000 },
        rate: 3_000,
        torn: false,
        defaults: false,
        groups: 2,
    };
    let mut load = match &secured {
        Some(secured) => {
            Load::start_secured(&cluster.bootstrap(), shape, secured.admit_load(&cluster))
        }
        None => Load::start(&cluster.bootstrap(), shape),
    };
    let mut chaos = Chaos { cluster, infrastructure, rng, tally: Tally::default() };
    let mut acked = 0;
    while chaos.tally.rounds < rounds {
        acked_beyond(&mut load, acked, || chaos.revive());
        // Nodes check their files every second, so the fault comes sometimes before the reload and sometimes after it.
        if let Some(secured) = &mut secured {
            secured.replace_stores(&chaos.cluster);
        }
        sleep(Duration::from_millis(chaos.rng.below(1_500)));
        assert_eq!(load.count("faults"), 0, "{:?}", load.ask("finish"));
        chaos.revive();
        let fault = chaos.choose(rounds);
        chaos.inject(fault);
        let since = Instant::now();
        let before = load.count("acked");
        acked = acked_beyond(&mut load, before, || chaos.revive());
        let tally = &mut chaos.tally;
        tally.longest_silence = tally.longest_silence.max(since.elapsed());
        chaos.cluster.start_all();
        if let Some(secured) = &secured {
            secured.await_certificates(&addresses, || chaos.revive());
        }
        let tally = &mut chaos.tally;
        tally.rounds += 1;
        if tally.rounds.is_multiple_of(10) {
            let (status, elapsed) = (load.ask("status"), begun.elapsed());
            eprintln!("{tally:?} after {elapsed:?}: {status}");
        }
    }
    let report = load.finish();
    let tally = &chaos.tally;
    eprintln!("{tally:?} in {:?}, seed {seed}, left out {left_out:?}: {report}", begun.elapsed());
    for node in chaos.cluster.nodes() {
        let (id, log) = (node.id(), node.log());
        assert!(!log.contains("panicked"), "node {id} panicked");
    }
}

impl Chaos {
    fn choose(&self, rounds: u64) -> Fault {
        // A short run has one round of each kind that needs no privileges.
        if rounds < 20 && self.infrastructure == Infrastructure::SHARED {
            return [Kill, Pause, Stop, Blackout][(self.tally.rounds % 4) as usize];
        }
        let all =
            [Kill, Kill, Pause, Stop, Blackout, CutOff, CutOff, Mute, Apart, Full, Full, Storm];
        self.draw(&all)
    }

    /// Chooses at random among the faults that this machine allows.
    fn draw(&self, from: &[Fault]) -> Fault {
        let possible = from.iter().filter(|fault| fault.is_possible_in(self.infrastructure));
        let possible: Vec<Fault> = possible.copied().collect();
        possible[self.rng.below(possible.len() as u64) as usize]
    }

    fn random_duration(&self) -> Duration {
        Duration::from_millis(200 + self.rng.below(3_800))
    }

    /// Injects a fault and ends it. A single killed or stopped node stays down.
    fn inject(&mut self, fault: Fault) {
        *self.tally.faults.entry(fault).or_default() += 1;
        let victim = 1 + self.rng.below(3) as i32;
        match fault {
            Stop => {
                let (status, _) = self.cluster.node(victim).stop("TERM");
                assert!(status.success(), "a stop in order: {status}");
            }
            Blackout => {
                for id in 1..=3 {
                    self.cluster.node(id).kill();
                }
                self.cluster.start_all();
            }
            Storm => {
                let kinds = [&[Kill][..], &[Pause], &[CutOff, Mute, Full, Pause]];
                let faults = kinds.map(|kinds| self.draw(kinds));
                let nodes = [0, 1, 2].map(|next| 1 + (victim + next) % 3);
                self.inject_together(&nodes.into_iter().zip(faults).collect::<Vec<_>>());
            }
            Kill | Pause | CutOff | Mute | Apart | Full => self.inject_together(&[(victim, fault)]),
        }
    }

    /// Faults that begin together, last a while, and end together.
    fn inject_together(&mut self, faults: &[(i32, Fault)]) {
        for (victim, fault) in faults {
            self.begin(*victim, *fault);
        }
        let until = Instant::now() + self.random_duration();
        let has_end = faults.iter().any(|(_, fault)| *fault != Kill);
        while has_end && Instant::now() < until {
            for (victim, _) in faults.iter().filter(|(_, fault)| *fault == Full) {
                // This also fills the space that retention frees.
                self.cluster.node(*victim).fill_disk();
            }
            sleep(Duration::from_millis(20));
        }
        for (victim, fault) in faults {
            self.end(*victim, *fault);
        }
    }

    fn begin(&mut self, victim: i32, fault: Fault) {
        let others = (1..=3).filter(|id| *id != victim);
        match fault {
            Kill => self.cluster.node(victim).kill(),
            Pause => self.cluster.node(victim).signal("STOP"),
            CutOff => {
                for other in others.chain([CLIENTS]) {
                    self.cut(victim, other);
                    self.cut(other, victim);
                }
            }
            Mute => {
                for other in others.chain([CLIENTS]) {
                    self.cut(victim, other);
                }
            }
            Apart => {
                let other = 1 + victim % 3;
                self.cut(victim, other);
                self.cut(other, victim);
            }
            Full => self.cluster.node(victim).fill_disk(),
            Stop | Blackout | Storm => unreachable!("they have no end"),
        }
    }

    fn end(&mut self, victim: i32, fault: Fault) {
        match fault {
            Pause => self.cluster.node(victim).signal("CONT"),
            CutOff | Mute | Apart => {
                let network = self.cluster.network();
                network.heal().expect("links can be healed");
            }
            Full => self.cluster.node(victim).free_disk(),
            Kill | Stop | Blackout | Storm => {}
        }
    }

    /// Restarts nodes that exited on a full disk. Otherwise the next kill would leave no majority.
    fn revive(&mut self) {
        for id in 1..=3 {
            let node = self.cluster.node(id);
            if node.runs() && node.ended().is_some() {
                self.tally.ended += 1;
                node.start_again();
            }
        }
    }

    fn cut(&self, from: i32, to: i32) {
        let network = self.cluster.network();
        network.cut(from, to).expect("links can be cut");
    }
}
