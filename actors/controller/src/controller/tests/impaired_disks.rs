//! Leaders and ISRs with slow and full disks.

use std::collections::BTreeSet;

use super::*;
use crate::controller::{LOG_REPORTS_FEATURE, LogReport, due_for_election};
use crate::impaired_disks::probes::{DiskReports, Probe, Probes};
use crate::impaired_disks::{ISOLATION_ENABLE, exist, is_isolated};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disk {
    Well,
    Slow,
    Full,
    /// Its broker has an older release.
    Unreported,
    /// Its broker is about to stop.
    Stopping,
}
use Disk::{Full, Slow, Stopping, Unreported, Well};

/// Lets time pass, sends a heartbeat of each broker from 1 on, and runs a review.
fn review(cluster: &mut Cluster, seconds: u64, disks: &[Disk]) {
    cluster.pass(seconds);
    for (id, disk) in (1..).zip(disks.iter().copied()) {
        let time = Some(Duration::from_millis(if disk == Slow { 100 } else { 1 }));
        let mut probes = Probes::default();
        (0..8).for_each(|_| probes.add(Probe { time, bytes_per_second: 0, is_full: disk == Full }));
        let directories = vec![probes.report(cluster.image.broker(id).unwrap().log_dirs[0])];
        let reports = DiskReports { min_insync: 1, is_stopping: disk == Stopping, directories };
        let disks = (disk != Unreported).then_some(reports);
        cluster.heartbeat(BrokerHeartbeat { disks, ..cluster.beat(id) }).unwrap();
    }
    cluster.decide(|d, draft, now| d.review_disks(draft, now));
}

/// Three brokers with these disks, and a topic `t`.
fn reviewed(replicas: &[NodeId], disks: [Disk; 3]) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.create_on("t", replicas);
    review(&mut cluster, 1, &disks);
    cluster
}

#[test]
fn a_follower_leaves_the_isr_only_if_better_replicas_suffice() {
    let isr = |replicas: &[NodeId], disks| reviewed(replicas, disks).partition("t").2;
    assert_eq!(isr(&[1, 2, 3], [Well, Well, Slow]), [1, 2]);
    assert_eq!(isr(&[1, 2, 3], [Well, Slow, Full]), [1, 2]);
    assert_eq!(isr(&[1, 3], [Well, Well, Slow]), [1, 3]);
    assert_eq!(isr(&[1, 3], [Well, Well, Full]), [1]);
    for disks in [[Slow; 3], [Full; 3], [Well, Slow, Slow], [Well, Unreported, Slow]] {
        assert_eq!(isr(&[1, 2, 3], disks), [1, 2, 3], "{disks:?}");
    }
}

#[test]
fn a_slow_leader_is_replaced_at_its_own_request_and_is_not_elected_again() {
    let cluster = &mut reviewed(&[3, 1], [Well, Well, Slow]);
    assert_eq!(cluster.partition("t"), (3, 0, vec![3, 1]));
    let partitions = vec![PartitionAlteration {
        topic_id: cluster.image.topic("t").unwrap().id,
        partition: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        new_isr: vec![(3, -1), (1, -1)],
        lost: Vec::new(),
        resigns: true,
        defers_completion: true,
        recovering: false,
    }];
    let broker_epoch = cluster.beat(3).broker_epoch;
    let request = AlterPartition { broker_id: 3, broker_epoch, partitions };
    cluster.decide(|d, draft, _| d.alter_partition(draft, &request)).unwrap();
    assert_eq!(cluster.partition("t"), (1, 1, vec![3, 1]));
    assert!(due_for_election(&cluster.image, &ConfigMap::new()).is_empty());
    cluster.set(ConfigResource::default_broker(), ISOLATION_ENABLE, "false");
    review(cluster, 1, &[Well, Well, Slow]);
    assert_eq!(due_for_election(&cluster.image, &ConfigMap::new()).len(), 1);
}

fn set_fenced(cluster: &mut Cluster, ids: &[NodeId], want_fence: bool) {
    for id in ids {
        cluster.heartbeat(BrokerHeartbeat { want_fence, ..cluster.beat(*id) }).unwrap();
    }
}

#[test]
fn of_two_equal_logs_the_one_on_a_slow_disk_is_not_elected() {
    for (disk, leader) in [(Well, 3), (Slow, 1)] {
        let settings = ControllerSettings::new(Arc::default()).with_own_features();
        let cluster = &mut Cluster::with_settings(settings);
        for id in 1..=3 {
            let mut broker = registration(id, id as u8);
            let name = LOG_REPORTS_FEATURE.to_owned();
            broker.features.push(FeatureRange { name, min: 0, max: 1 });
            cluster.decide(|d, draft, now| d.register_broker(draft, broker, now)).unwrap();
        }
        set_fenced(cluster, &[1, 2, 3], false);
        cluster.create_on("t", &[3, 1]);
        cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "2");
        set_fenced(cluster, &[1, 3], true);
        review(cluster, 1, &[Well, Well, disk]);
        let topic_id = cluster.image.topic("t").unwrap().id;
        for id in [3, 1] {
            let (current, leader_epoch, _) = cluster.partition("t");
            assert_eq!(current, NO_LEADER);
            let report = LogReport { topic_id, leader_epoch, ..LogReport::default() };
            cluster.decide(|d, draft, now| d.report_log(draft, id, report, now));
        }
        assert_eq!(cluster.partition("t").0, leader, "{disk:?}");
    }
}

#[test]
fn an_unclean_election_without_reports_avoids_a_slow_disk() {
    for (disk, leader) in [(Well, 3), (Slow, 1)] {
        let cluster = &mut Cluster::of(4);
        cluster.create_on("t", &[4, 3, 1]);
        set_fenced(cluster, &[1, 3, 4], true);
        review(cluster, 1, &[Well, Well, disk]);
        cluster.decide(|d, draft, _| d.elect_leaders(draft, Election::Unclean, None));
        assert_eq!(cluster.partition("t").0, leader, "{disk:?}");
    }
}

#[test]
fn a_new_partition_needs_a_slow_disk_only_when_another_replica_stops() {
    let cluster = &mut reviewed(&[1], [Well, Well, Slow]);
    cluster.create_on("new", &[3, 1, 2]);
    assert_eq!(cluster.partition("new"), (1, 0, vec![1, 2]));
    let stays_out = |cluster: &Cluster| {
        is_isolated(&cluster.image, cluster.image.partition("new", 0).unwrap(), 3, 1)
    };
    assert!(stays_out(cluster));
    review(cluster, 1, &[Well, Stopping, Slow]);
    assert!(!stays_out(cluster));
    review(cluster, 1, &[Well, Well, Slow]);
    assert!(stays_out(cluster));
    cluster.heartbeat(BrokerHeartbeat { want_shutdown: true, ..cluster.beat(2) }).unwrap();
    assert!(!stays_out(cluster));
}

#[test]
fn a_mark_outlasts_a_failover_and_ends_when_the_disk_has_stayed_well() {
    let cluster = &mut reviewed(&[1], [Well, Well, Slow]);
    let settings = ControllerSettings::new(Arc::default());
    cluster.decisions = Decisions::new(settings, &cluster.image, Rng::from_seed(1), cluster.now);
    review(cluster, 1, &[]);
    for (seconds, disk) in [(1, Well), (29, Slow), (1, Well), (29, Well)] {
        review(cluster, seconds, &[Well, Well, disk]);
        assert!(exist(&cluster.image));
    }
    review(cluster, 1, &[Well; 3]);
    assert!(!exist(&cluster.image));
}

/// The fixture of format 16.
#[test]
fn marks_keep_their_stored_form_and_are_removed_with_their_broker() {
    let cluster = &mut reviewed(&[1], [Well, Full, Slow]);
    let resource = ConfigResource::topic("odeon:impaired-disks");
    let marks = cluster.image.config_map(&resource);
    assert_eq!(marks["ZmZmZmZmZmZmZmZmZmZmZg"], "full 4");
    assert_eq!(marks["Z2dnZ2dnZ2dnZ2dnZ2dnZw"], "slow 6");
    cluster.decide(|d, draft, _| d.unregister_broker(draft, 3)).unwrap();
    review(cluster, 1, &[]);
    assert_eq!(cluster.image.config_map(&resource).len(), 1);
}

#[test]
fn slowness_never_takes_an_isr_below_two_replicas_two_racks_or_its_minimum() {
    let mut shrunk = 0;
    for seed in 0..200 {
        let (rng, mut cluster) = (Rng::from_seed(seed), Cluster::of(0));
        for id in 1..=5 {
            let rack = Some(rng.below(3).to_string());
            let request = BrokerRegistration { rack, ..registration(id, 1) };
            cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
        }
        review(&mut cluster, 1, &[Well; 5]);
        let replicas = Vec::from_iter((1..=5).take(1 + rng.below(5) as usize));
        let min = 1 + rng.below(3) as usize;
        cluster.create_on("t", &replicas);
        cluster.set(ConfigResource::topic("t"), "min.insync.replicas", &min.to_string());
        for _ in 0..4 {
            let disks = [(); 5].map(|()| if rng.below(4) == 0 { Slow } else { Well });
            review(&mut cluster, 20, &disks);
        }
        let (leader, _, isr) = cluster.partition("t");
        let racks = |ids: &[NodeId]| {
            let racks = ids.iter().map(|id| cluster.image.broker(*id).unwrap().rack.clone());
            BTreeSet::from_iter(racks).len().min(2)
        };
        assert_eq!((leader, racks(&isr)), (1, racks(&replicas)), "seed {seed}");
        assert!(isr.len() >= min.max(2).min(replicas.len()), "seed {seed}");
        shrunk += usize::from(isr != replicas);
    }
    assert!(shrunk > 10, "{shrunk}");
}
