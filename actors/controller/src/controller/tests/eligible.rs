//! Tests that a cleanly elected leader has every acknowledged record, after any sequence of failures (KIP-966).

use std::collections::BTreeMap;

use odeon_metadata::{LeaderRecoveryState, directory};
use proptest::prelude::*;

use super::*;

const NODES: [NodeId; 3] = [1, 2, 3];

#[derive(Debug, Clone)]
enum Step {
    /// The leader appends this number of records.
    Append(u8),
    /// A follower fetches all the leader has, and its progress is counted.
    Fetch(NodeId),
    /// The process is killed. The flag selects whether unsynced records are lost.
    Kill(NodeId, bool),
    /// The broker shuts down cleanly.
    Stop(NodeId),
    Start(NodeId),
    /// The leader removes a follower from the ISR.
    Shrink(NodeId),
    /// `min.insync.replicas` changes.
    MinInsync(usize),
    /// The feature is switched on or off.
    Eligibility(bool),
    NewController,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..4u8).prop_map(Step::Append),
        8 => (1..4i32).prop_map(Step::Fetch),
        2 => (1..4i32, any::<bool>()).prop_map(|(id, loses)| Step::Kill(id, loses)),
        1 => (1..4i32).prop_map(Step::Stop),
        4 => (1..4i32).prop_map(Step::Start),
        1 => (1..4i32).prop_map(Step::Shrink),
        1 => (1..4usize).prop_map(Step::MinInsync),
        1 => any::<bool>().prop_map(Step::Eligibility),
        1 => Just(Step::NewController),
    ]
}

/// One partition's logs, as lists of records' numbers.
struct Model {
    cluster: Cluster,
    /// Whether the topic uses `page-cache` durability, so that a kill can lose acknowledged records.
    in_memory: bool,
    logs: BTreeMap<NodeId, Vec<u32>>,
    /// Each follower's progress, as known to the leader.
    progress: BTreeMap<NodeId, usize>,
    incarnations: BTreeMap<NodeId, u8>,
    previous_epochs: BTreeMap<NodeId, i64>,
    alive: Vec<NodeId>,
    min_insync: usize,
    acknowledged: Vec<u32>,
    next: u32,
    /// The leader that was last seen, and its epoch.
    led: (NodeId, i32),
}

impl Model {
    fn new(in_memory: bool) -> Self {
        let mut settings = ControllerSettings::new(Arc::default());
        settings = settings.with_own_features();
        let mut cluster = Cluster::with_settings(settings);
        NODES.iter().for_each(|id| cluster.start(*id));
        cluster.create_on("t", &NODES);
        cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "2");
        if in_memory {
            let of = ConfigResource::topic("t");
            cluster.set(of, "odeon.acks.durability", "page-cache");
        }
        Self {
            cluster,
            in_memory,
            logs: NODES.map(|id| (id, Vec::new())).into(),
            progress: BTreeMap::new(),
            incarnations: NODES.map(|id| (id, id as u8)).into(),
            previous_epochs: BTreeMap::new(),
            alive: NODES.to_vec(),
            min_insync: 2,
            acknowledged: Vec::new(),
            next: 0,
            led: (1, 0),
        }
    }

    fn partition(&self) -> Arc<odeon_metadata::PartitionImage> {
        Arc::clone(self.cluster.image.partition("t", 0).unwrap())
    }

    fn leader(&self) -> Option<NodeId> {
        let leader = self.partition().leader;
        self.alive.contains(&leader).then_some(leader)
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Append(count) => self.append(count),
            Step::Fetch(id) => self.fetch(id),
            Step::Kill(id, loses) => self.kill(id, loses),
            Step::Stop(id) => self.stop(id),
            Step::Start(id) => self.start(id),
            Step::Shrink(id) => self.shrink(id),
            Step::MinInsync(count) => {
                let of = ConfigResource::topic("t");
                self.cluster.set(of, "min.insync.replicas", &count.to_string());
                self.min_insync = count;
                self.acknowledge();
            }
            Step::Eligibility(on) => {
                let update = super::features::eligibility(on);
                self.cluster
                    .decide(|d, draft, _| d.update_features(draft, &[update], &[], false))
                    .unwrap();
            }
            Step::NewController => {
                let settings = ControllerSettings::new(Arc::default()).with_own_features();
                let rng = odeon_kernel::Rng::from_seed(3);
                let (image, now) = (self.cluster.image.clone(), self.cluster.now);
                self.cluster.decisions = Decisions::new(settings, &image, rng, now);
            }
        }
        self.follow();
    }

    fn append(&mut self, count: u8) {
        let Some(leader) = self.leader() else { return };
        if self.partition().isr.len() < self.min_insync {
            return;
        }
        for _ in 0..count {
            self.next += 1;
            self.logs.get_mut(&leader).unwrap().push(self.next);
        }
    }

    fn fetch(&mut self, id: NodeId) {
        let Some(leader) = self.leader().filter(|leader| *leader != id) else {
            return;
        };
        if !self.alive.contains(&id) {
            return;
        }
        let log = self.logs[&leader].clone();
        self.progress.insert(id, log.len());
        self.logs.insert(id, log);
        let mut isr = self.partition().isr.clone();
        if !isr.contains(&id) {
            isr.push(id);
            self.ask(leader, isr);
        }
        self.acknowledge();
    }

    /// The high watermark is the lowest known progress in the ISR, and advances only if the ISR is large enough.
    fn acknowledge(&mut self) {
        let partition = self.partition();
        let Some(leader) = self.leader() else { return };
        if partition.isr.len() < self.min_insync {
            return;
        }
        let others = partition.isr.iter().filter(|id| **id != leader);
        let held = others.map(|id| self.progress.get(id).copied().unwrap_or(0));
        let watermark = held.min().unwrap_or(self.logs[&leader].len());
        if watermark > self.acknowledged.len() {
            self.acknowledged = self.logs[&leader][..watermark].to_vec();
        }
    }

    fn shrink(&mut self, id: NodeId) {
        let Some(leader) = self.leader().filter(|leader| *leader != id) else {
            return;
        };
        let mut isr = self.partition().isr.clone();
        isr.retain(|one| *one != id);
        self.ask(leader, isr);
        self.acknowledge();
    }

    fn ask(&mut self, leader: NodeId, isr: Vec<NodeId>) {
        let partition = self.partition();
        let request = AlterPartition {
            broker_id: leader,
            broker_epoch: self.cluster.image.broker(leader).unwrap().epoch,
            partitions: vec![PartitionAlteration {
                topic_id: self.cluster.image.topic("t").unwrap().id,
                partition: 0,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                new_isr: isr.into_iter().map(|id| (id, -1)).collect(),
                lost: Vec::new(),
                resigns: false,
                defers_completion: false,
                recovering: false,
            }],
        };
        let _ = self.cluster.decide(|d, draft, _| d.alter_partition(draft, &request));
    }

    fn kill(&mut self, id: NodeId, loses: bool) {
        if !self.alive.contains(&id) {
            return;
        }
        self.alive.retain(|other| *other != id);
        self.previous_epochs.remove(&id);
        // Without eligible replicas the last one in sync leads again, whatever it lost (KIP-966).
        if loses && self.in_memory && self.cluster.image.has_eligible_leader_replicas() {
            self.logs.get_mut(&id).unwrap().clear();
        }
        let incarnation = Uuid([self.incarnations[&id]; 16]);
        self.cluster.decide(|d, draft, _| d.fence_dead_broker(draft, id, incarnation));
    }

    fn stop(&mut self, id: NodeId) {
        if !self.alive.contains(&id) {
            return;
        }
        let epoch = self.cluster.image.broker(id).unwrap().epoch;
        for _ in 0..2 {
            let _ = self
                .cluster
                .heartbeat(BrokerHeartbeat { want_shutdown: true, ..self.cluster.beat(id) });
        }
        self.kill(id, false);
        self.previous_epochs.insert(id, epoch);
    }

    fn start(&mut self, id: NodeId) {
        if self.alive.contains(&id) {
            return;
        }
        let incarnation = self.incarnations.get_mut(&id).unwrap();
        *incarnation = incarnation.wrapping_add(10);
        let mut request = registration(id, *incarnation);
        request.previous_broker_epoch = self.previous_epochs.remove(&id).unwrap_or(-1);
        self.cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
        let beat = self.cluster.beat(id);
        self.cluster.heartbeat(beat).unwrap();
        self.alive.push(id);
    }

    /// A new leader starts without its followers' progress, and must have every acknowledged record.
    fn follow(&mut self) {
        let partition = self.partition();
        let now = (partition.leader, partition.leader_epoch);
        if now == self.led {
            return;
        }
        self.led = now;
        self.progress.clear();
        if now.0 == NO_LEADER {
            return;
        }
        let log = &self.logs[&now.0];
        if partition.leader_recovery_state == LeaderRecoveryState::Recovering {
            // The last known leader was elected and may lack records. Its log is authoritative from now on.
            let kept = log.iter().zip(&self.acknowledged);
            let kept = kept.take_while(|(a, b)| a == b).count();
            assert!(
                self.in_memory || kept == self.acknowledged.len(),
                "on disk nothing is lost even so: {partition:?}"
            );
            self.acknowledged.truncate(kept);
            return;
        }
        assert!(
            log.starts_with(&self.acknowledged),
            "leader {} has {log:?}, acknowledged was {:?}: {partition:?}",
            now.0,
            self.acknowledged
        );
    }
}

#[test]
fn electing_a_leader_clears_the_elr_if_min_isr_is_one() {
    let mut model = Model::new(false);
    let steps = [
        Step::Kill(2, false),
        Step::Kill(3, false),
        Step::Stop(1),
        Step::MinInsync(1),
        Step::Start(1),
        Step::Append(1),
    ];
    steps.into_iter().for_each(|step| model.run(step));
    assert_eq!(model.partition().isr, [1]);
    assert!(model.partition().elr.is_empty(), "{:?}", model.partition());
}

#[test]
fn a_replica_that_lost_records_leads_only_if_no_other_may_have_them() {
    let settings = ControllerSettings::new(Arc::default()).with_own_features();
    let mut cluster = Cluster::with_settings(settings);
    for id in [1, 2] {
        cluster.start(id);
    }
    cluster.create_on("both", &[1, 2]);
    cluster.create_on("alone", &[1]);
    cluster.set(ConfigResource::topic("both"), "min.insync.replicas", "2");
    for id in [2, 1] {
        let incarnation = Uuid([id as u8; 16]);
        cluster.decide(|d, draft, _| d.fence_dead_broker(draft, id, incarnation));
        cluster.register(id, id as u8 + 10).unwrap();
    }
    assert_eq!(cluster.image.partition("both", 0).unwrap().elr, [2, 1]);
    let report = |cluster: &mut Cluster, home: Uuid| {
        let of = |topic| (cluster.image.topic(topic).unwrap().id, 0, home);
        let request = AssignDirectories {
            broker_id: 1,
            broker_epoch: cluster.image.broker(1).unwrap().epoch,
            replicas: vec![of("both"), of("alone")],
            logs: Vec::new(),
        };
        let reported = cluster.decide(|d, draft, _| d.assign_directories(draft, &request));
        reported.unwrap();
    };
    let home = cluster.image.partition("both", 0).unwrap().directory(1);
    report(&mut cluster, directory::LOST);
    let beat = cluster.beat(1);
    cluster.heartbeat(beat).unwrap();
    assert_eq!(cluster.partition("alone").0, 1);
    assert_eq!(cluster.partition("both").0, NO_LEADER, "it came back first");
    // The replica's directory is accepted only once there is a leader to replicate from.
    report(&mut cluster, home.unwrap());
    assert_eq!(cluster.partition("both").0, NO_LEADER);
    let beat = cluster.beat(2);
    cluster.heartbeat(beat).unwrap();
    assert_eq!(cluster.partition("both").0, 2);
    report(&mut cluster, home.unwrap());
    let both = cluster.image.partition("both", 0).unwrap();
    assert_eq!((both.directory(1), both.isr.clone()), (home, vec![2]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(384))]

    #[test]
    fn a_leader_has_every_acknowledged_record(
        steps in prop::collection::vec(any_step(), 1..120),
        in_memory: bool,
    ) {
        let mut model = Model::new(in_memory);
        for step in steps {
            model.run(step);
        }
        // With all brokers running again, the partition has a leader unless unsynced records were lost.
        for id in NODES {
            model.run(Step::Start(id));
        }
        prop_assert!(in_memory || model.leader().is_some(), "{:?}", model.partition());
    }
}
