//! What a seed selects before its cluster starts: the nodes, the topics, the load, the actions and the faults.
//!
//! The journal has 32 KiB, so that its files fill and are reused. A quarter of the seeds have none, because the journal
//! makes syncs of segments rare.

use std::time::Duration;

use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_kernel::Rng;
use odeon_model::NodeId;
use odeon_tests::ClusterBuilder;
use odeon_tests::damage::Damage;

use super::faults::Fault;
use super::invariants::hand_overs;
use super::operator::{Action, MODES, THROTTLES};
use super::random::Choose;
use super::rounds::Round;
use super::topics::{COMPACTED, EXPIRY, Safety, Setting, TIERED, Topic};
use super::{OFFSETS_PARTITIONS, money, queues};

/// The settings of all runs. They make things happen within seconds that usually take hours.
pub const SETTINGS: &[Setting] = &[
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000"),
    ("log.flush.offset.checkpoint.interval.ms", "3000"),
    ("log.index.interval.bytes", "300"),
    ("log.cleaner.backoff.ms", "700"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.retention.ms", "-1"),
    // Producers outlast the jump of the clocks that expires tombstones.
    ("producer.id.expiration.ms", "2000000000"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.segment.delete.delay.ms", "500"),
    ("log.local.retention.bytes", "0"),
    ("odeon.remote.roll.ms", "1500"),
    ("remote.log.manager.task.interval.ms", "500"),
    ("remote.log.manager.task.retry.backoff.ms", "200"),
    ("remote.log.manager.task.retry.backoff.max.ms", "600"),
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.session.timeout.ms", "6000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1500"),
    ("group.share.min.heartbeat.interval.ms", "1000"),
    ("group.share.heartbeat.interval.ms", "1000"),
    ("group.share.min.session.timeout.ms", "3000"),
    ("group.share.session.timeout.ms", "3000"),
    ("group.share.delivery.count.limit", "3"),
    ("metadata.log.max.record.bytes.between.snapshots", "4000"),
    ("odeon.balancer.interval.ms", "600"),
    // Ordinary restarts begin repairs.
    ("odeon.balancer.repair.after.ms", "1500"),
    // Fewer heartbeats make a run cheaper.
    ("broker.heartbeat.interval.ms", "375"),
];

/// A node whose clock has jumped back must still accept current timestamps.
const ANY_TIMESTAMP: Setting = ("message.timestamp.after.max.ms", "2000000000");

/// A topic without producers, whose followers report their position only once.
const QUIET: &str = "quiet";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Racks {
    None,
    /// The last node has no rack.
    Some,
    All,
}

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Setup {
    pub nodes: NodeId,
    pub voters: NodeId,
    /// The number of voters that are not brokers. At least three brokers remain.
    pub separate_controllers: NodeId,
    /// A further node, which the operator may add.
    pub spare: Option<NodeId>,
    pub racks: Racks,
    pub log_dirs: &'static str,
    pub metadata_dir: &'static str,
    pub has_store: bool,
    pub balancer_mode: &'static str,
    pub balancer_rate: &'static str,
    /// A node that the properties files exclude from the Balancer.
    pub excluded: Option<NodeId>,
    /// The limits are lowered to about what the load uses.
    pub has_limits: bool,
    pub latency_ms: u64,
    /// The bytes per second of each link between two nodes.
    pub bandwidth: Option<u64>,
    pub lag_ms: u64,
    pub election_ms: u64,
    /// Without the journal, acknowledgements depend on the syncs of segments, which are otherwise rare.
    pub has_journal: bool,
    /// Tombstones and transaction markers expire sooner than a node restarts.
    pub has_short_retention: bool,
    /// Elections do not wait for absent replicas, so the run may contain only damage that a node can detect alone.
    pub has_short_wait: bool,
    /// What a `Damage` round does to its victim's files.
    pub damage: Damage,
    /// The damaged file is the first segment of a partition of `orders`.
    pub aims_at_segment: bool,
    /// In such a round, a minority falls behind first, and then forms a majority with the victim.
    pub has_stale_majority: bool,
    /// The victim of a `LostNode` round, unless it is random.
    pub lost_node: Option<NodeId>,
    /// The operator waits until a repaired disk returns by itself, which makes the run much longer.
    pub awaits_disks: bool,
    /// A second operator runs commands at the same time.
    pub has_overlaps: bool,
    pub has_transactions: bool,
    pub has_groups: bool,
    pub has_queue: bool,
    /// The longest pause of a producer.
    pub pause_ms: u64,
    /// The size of a record's value.
    pub value_bytes: usize,
    pub idle_topics: usize,
    pub topics: Vec<Topic>,
    pub rounds: Vec<Round>,
    pub actions: Vec<Action>,
    pub faults: Vec<Fault>,
}

impl Setup {
    pub fn new(seed: u64) -> Self {
        let rng = Rng::from_seed(!seed);
        let nodes: NodeId = rng.one_of(&[1, 2, 2, 3, 3, 3, 3, 3, 3, 4, 4, 4, 4, 5, 6, 7]);
        let voters = rng.one_of(&[1, 3, 3, 3, 5]).min(nodes - 1 + nodes % 2);
        let mut setup = Self {
            nodes,
            voters,
            separate_controllers: 0,
            bandwidth: None,
            damage: Damage::DeleteDirectory,
            aims_at_segment: false,
            has_stale_majority: false,
            lost_node: None,
            awaits_disks: false,
            has_overlaps: rng.one_in(2),
            spare: (nodes < 7 && rng.one_in(3)).then_some(nodes + 1),
            racks: rng.one_of(&[Racks::None, Racks::Some, Racks::All]),
            log_dirs: rng.one_of(&["/data", "/data,/more"]),
            metadata_dir: if rng.one_in(4) { "/metadata" } else { "/data" },
            has_store: rng.one_in(3),
            balancer_mode: rng.one_of(&MODES),
            balancer_rate: rng.one_of(&THROTTLES),
            excluded: rng.one_in(4).then(|| 1 + rng.below(nodes as u64) as NodeId),
            has_limits: rng.one_in(5),
            latency_ms: rng.one_of(&[0, 1, 5, 20, 60]),
            lag_ms: rng.one_of(&[1_000, 1_500, 3_000]),
            election_ms: rng.one_of(&[300, 1_000, 1_000]),
            has_journal: !rng.one_in(4),
            has_short_retention: rng.one_in(2),
            has_short_wait: rng.one_in(8),
            has_transactions: rng.one_in(4),
            has_groups: rng.one_in(3),
            has_queue: rng.one_in(6),
            pause_ms: rng.one_of(&[300, 800, 800]),
            value_bytes: rng.one_of(&[20, 250]),
            idle_topics: if nodes == 3 && rng.one_in(40) { 101 } else { 0 },
            topics: Vec::new(),
            rounds: Vec::new(),
            actions: rng.subset(&Action::ALL),
            faults: rng.subset(&Fault::ALL),
        };
        setup.has_groups |= setup.has_limits;
        setup.actions.extend(setup.spare.map(|_| Action::AddNode));
        setup.actions.extend(vec![Action::Reassign; rng.below(4) as usize]);
        let mut rounds =
            [&Round::ALL[..], &[Round::Faults; 4], &[Round::Calm, Round::Damage, Round::Damage]]
                .concat();
        rounds.retain(|round| round.is_possible(&setup));
        setup.rounds = vec![rng.one_of(&rounds), rng.one_of(&rounds)];
        if setup.rounds.contains(&Round::Damage) {
            // A restarted voter waits five times as long for absent voters, which covers the delay between two starts.
            setup.election_ms = 1_000;
        }
        setup.topics = setup.random_topics(&rng);
        if nodes > 3 && rng.one_in(3) {
            setup.separate_controllers = voters.min(nodes - 3);
        }
        setup.bandwidth = rng.one_in(4).then(|| rng.one_of(&[75_000, 300_000]));
        if rng.one_in(4) {
            setup.topics[1].configs.extend([EXPIRY, ANY_TIMESTAMP]);
        }
        if !setup.has_short_wait {
            setup.damage = Damage::random(&rng);
        }
        setup.has_stale_majority = rng.one_in(4);
        setup.aims_at_segment =
            matches!(setup.damage, Damage::FlipBit | Damage::Truncate | Damage::DeleteFile)
                && rng.one_in(3);
        setup.awaits_disks = rng.one_in(8);
        // Chance alone would rarely combine what these need.
        if (4..=5).contains(&nodes) && seed % 3 == 2 {
            setup.lose_rack();
        } else if nodes > 1 && seed % 6 == 3 {
            setup.rounds[0] = Round::Restart;
            // The followers are then behind the acknowledgements.
            setup.latency_ms = setup.latency_ms.max(20);
        } else if nodes >= 3 && seed % 12 == 1 {
            setup.rounds[0] = Round::SlowDisks;
            setup.topics[0].replicas = 3;
        }
        if setup.rounds.contains(&Round::SlowDisks) {
            // A slow disk then neither exceeds the lag limit nor causes elections of the quorum.
            (setup.lag_ms, setup.election_ms) = (5_000, 1_000);
        }
        if nodes > 1 && setup.rounds.iter().any(|one| matches!(one, Round::Calm | Round::Restart)) {
            let quiet = setup.topics[2].clone();
            setup.topics.push(Topic {
                name: hand_overs::TOPIC,
                replicas: quiet.replicas.max(2),
                configs: vec![("internal.segment.bytes", "6000")],
                ..quiet
            });
        }
        setup
    }

    /// Begins the run with the loss of a rack's only broker, and lets nothing prevent its repair.
    fn lose_rack(&mut self) {
        self.rounds[0] = Round::LostNode;
        self.lost_node = Some(3);
        self.racks = Racks::All;
        self.balancer_mode = "repair";
        self.separate_controllers = 0;
        self.spare = None;
        self.excluded = None;
        self.has_limits = false;
        self.topics[0].replicas = 3;
        self.topics[2].replicas = 3;
        let preventing = [
            Action::ConfigureBalancer,
            Action::Cancel,
            Action::Drain,
            Action::Undrain,
            Action::Decommission,
        ];
        self.actions.retain(|action| !preventing.contains(action));
        self.actions.push(Action::Elect);
    }

    /// The names that begin with `orders` select the files for some disk faults.
    fn random_topics(&self, rng: &Rng) -> Vec<Topic> {
        let (strict, first) =
            match self.rounds.contains(&Round::Damage) || self.nodes >= 3 && rng.one_in(4) {
                true => (Safety::Redundant, Safety::Redundant),
                false => (Safety::Lossless, Safety::Lossy),
            };
        let topic = |name, partitions, safety, is_plain| {
            Topic::random(
                name,
                partitions,
                safety,
                is_plain,
                self.nodes as usize,
                self.has_store,
                rng,
            )
        };
        let mut topics = vec![
            topic("orders", 2, first, true),
            topic("orders-eu", 1, rng.one_of(&[first, Safety::Lossy]), true),
            topic(QUIET, 1, strict, false),
        ];
        if self.has_groups || self.has_queue {
            topics.push(topic(OFFSETS_TOPIC, OFFSETS_PARTITIONS, strict, false));
        }
        if self.has_transactions {
            let mut bank = topic(money::TOPIC, money::ACCOUNTS, strict, false);
            if !bank.configs.contains(&TIERED) && rng.one_in(2) {
                bank.configs.push(COMPACTED);
            }
            topics.extend([bank, topic(TRANSACTIONS_TOPIC, OFFSETS_PARTITIONS, strict, false)]);
        }
        if self.has_queue {
            let mut letters = topic(queues::DEAD_LETTERS, 1, strict, false);
            letters.configs.retain(|(key, _)| *key != "internal.segment.bytes");
            letters.configs.push(("errors.deadletterqueue.group.enable", "true"));
            // A dead letter has another node's time, and clock jumps can exceed the default limit of an hour.
            letters.configs.push(ANY_TIMESTAMP);
            topics.extend([letters, topic(queues::TOPIC, queues::PARTITIONS, strict, false)]);
        }
        topics
    }

    pub fn rack(&self, id: NodeId) -> Option<&'static str> {
        match self.racks {
            Racks::None => None,
            Racks::Some if id == self.spare.unwrap_or(self.nodes) => None,
            _ => Some(["a", "b", "c"][id as usize % 3]),
        }
    }

    pub fn builder(&self) -> ClusterBuilder {
        let machines = self.spare.unwrap_or(self.nodes);
        let mut builder = ClusterBuilder::new(machines)
            .voters(self.voters)
            .separate_controllers(self.separate_controllers)
            .latency(Duration::from_millis(self.latency_ms))
            .set("log.dirs", self.log_dirs)
            .set("metadata.log.dir", self.metadata_dir)
            .set("odeon.balancer.mode", self.balancer_mode)
            .set("odeon.balancer.bytes.per.second", self.balancer_rate)
            .set("replica.lag.time.max.ms", &self.lag_ms.to_string())
            .set("controller.quorum.election.timeout.ms", &self.election_ms.to_string())
            .set("odeon.election.wait.ms", if self.has_short_wait { "500" } else { "30000" });
        let needs_probes = |one: &Round| matches!(one, Round::HungDisk | Round::SlowDisks);
        let optional = [
            (!self.has_journal, ("odeon.log.journal.bytes", "0")),
            (self.has_short_retention, ("log.cleaner.delete.retention.ms", "300")),
            (self.rounds.iter().any(needs_probes), ("odeon.log.dir.io.timeout.ms", "3000")),
            (
                self.rounds.contains(&Round::Restart),
                ("leader.imbalance.check.interval.seconds", "1"),
            ),
            // One pass takes two seconds.
            (
                self.rounds.contains(&Round::Damage),
                ("odeon.log.scrub.bytes.per.second", "33554432"),
            ),
        ];
        let optional = optional.iter().filter(|one| one.0).map(|one| &one.1);
        for (key, value) in SETTINGS.iter().chain(optional) {
            builder = builder.set(key, value);
        }
        if let Some(id) = self.excluded {
            builder = builder.set("odeon.balancer.excluded.nodes", &id.to_string());
        }
        for (id, rack) in (1..=machines).filter_map(|id| Some((id, self.rack(id)?))) {
            builder = builder.set_on(id, "broker.rack", rack);
        }
        builder
    }

    /// How long a deposed leader of the quorum may consider itself the leader.
    pub fn quorum_lease(&self) -> Duration {
        Duration::from_millis(1_000 + 6 * self.election_ms)
    }
}
