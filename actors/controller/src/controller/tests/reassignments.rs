use super::*;
use odeon_metadata::PartitionImage;

fn reassign(
    cluster: &mut Cluster,
    replicas: Option<&[NodeId]>,
    may_change: bool,
) -> Result<(), ErrorCode> {
    let request =
        Reassignment { topic: "t".to_owned(), partition: 0, replicas: replicas.map(<[_]>::to_vec) };
    let outcome =
        cluster.decide(|d, draft, _| d.alter_reassignments(draft, &[request], may_change));
    outcome.into_iter().next().unwrap().map_err(|refusal| refusal.code)
}

fn partition(cluster: &Cluster) -> PartitionImage {
    PartitionImage::clone(cluster.image.partition("t", 0).unwrap())
}

/// (replicas, adding, removing, ISR, leader)
type Shape = (Vec<NodeId>, Vec<NodeId>, Vec<NodeId>, Vec<NodeId>, NodeId);

fn shape(cluster: &Cluster) -> Shape {
    let p = partition(cluster);
    (p.replicas, p.adding_replicas, p.removing_replicas, p.isr, p.leader)
}

/// The leader asks for this ISR.
fn isr(cluster: &mut Cluster, isr: &[NodeId]) -> Result<AlteredPartition, ErrorCode> {
    request_isr(cluster, isr, false)
}

fn request_isr(
    cluster: &mut Cluster,
    isr: &[NodeId],
    defers_completion: bool,
) -> Result<AlteredPartition, ErrorCode> {
    let now = partition(cluster);
    let request = AlterPartition {
        broker_id: now.leader,
        broker_epoch: cluster.image.broker(now.leader).unwrap().epoch,
        partitions: vec![PartitionAlteration {
            topic_id: cluster.image.topic("t").unwrap().id,
            partition: 0,
            leader_epoch: now.leader_epoch,
            partition_epoch: now.partition_epoch,
            new_isr: isr.iter().map(|id| (*id, -1)).collect(),
            lost: Vec::new(),
            resigns: false,
            defers_completion,
            recovering: false,
        }],
    };
    cluster.decide(|d, draft, _| d.alter_partition(draft, &request)).unwrap().remove(0)
}

#[test]
fn a_replica_is_removed_only_when_all_added_ones_are_in_sync() {
    let mut cluster = Cluster::of(5);
    cluster.create_on("t", &[1, 2]);
    reassign(&mut cluster, Some(&[3, 4]), true).unwrap();
    let in_progress = vec![3, 4, 1, 2];
    assert_eq!(shape(&cluster), (in_progress.clone(), vec![3, 4], vec![1, 2], vec![1, 2], 1));
    let p = partition(&cluster);
    let directory = |id: NodeId| Uuid([100 + id as u8; 16]);
    assert_eq!(p.directories, in_progress.iter().copied().map(directory).collect::<Vec<_>>());
    assert_eq!(isr(&mut cluster, &[1, 2, 3]).unwrap().isr, [1, 2, 3]);
    assert_eq!(shape(&cluster).0, in_progress);
    // The last new replica joins the ISR, which removes the old replicas and their leader.
    assert_eq!(isr(&mut cluster, &[1, 2, 3, 4]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![3, 4], vec![], vec![], vec![3, 4], 3));
    let after = partition(&cluster);
    assert_eq!(after.leader_epoch, p.leader_epoch + 1);
    assert_eq!(after.directories, [directory(3), directory(4)]);
}

#[test]
fn a_removal_alone_completes_immediately_and_keeps_the_leader_in_a_new_epoch() {
    let mut cluster = Cluster::of(3);
    cluster.create_on("t", &[1, 2, 3]);
    let before = partition(&cluster);
    reassign(&mut cluster, Some(&[1, 3]), true).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 3], vec![], vec![], vec![1, 3], 1));
    assert_eq!(partition(&cluster).leader_epoch, before.leader_epoch + 1);
    // A new order changes only the preferred leader.
    reassign(&mut cluster, Some(&[3, 1]), true).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 1], vec![], vec![], vec![1, 3], 1));
    // The reassignment waits, because no target replica is in sync.
    isr(&mut cluster, &[1]).unwrap();
    reassign(&mut cluster, Some(&[3]), true).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 1], vec![], vec![1], vec![1], 1));
    assert_eq!(isr(&mut cluster, &[1, 3]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![3], vec![], vec![], vec![3], 3));
}

#[test]
fn a_reassignment_can_be_cancelled_or_replaced() {
    let mut cluster = Cluster::of(5);
    cluster.create_on("t", &[1, 2]);
    assert_eq!(reassign(&mut cluster, None, true), Err(ErrorCode::NoReassignmentInProgress));
    reassign(&mut cluster, Some(&[3, 4]), true).unwrap();
    isr(&mut cluster, &[1, 2, 3]).unwrap();
    reassign(&mut cluster, None, true).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2], vec![], vec![], vec![1, 2], 1));
    reassign(&mut cluster, Some(&[3, 4]), true).unwrap();
    reassign(&mut cluster, Some(&[4, 5]), true).unwrap();
    assert_eq!(shape(&cluster), (vec![4, 5, 1, 2], vec![4, 5], vec![1, 2], vec![1, 2], 1));
}

#[test]
fn a_cancellation_without_an_original_in_sync_is_rejected_or_waits_for_one() {
    let mut cluster = Cluster::of(4);
    cluster.create_on("t", &[1, 2]);
    reassign(&mut cluster, Some(&[3, 4]), true).unwrap();
    isr(&mut cluster, &[1, 3]).unwrap();
    cluster.decide(|d, draft, _| d.fence_dead_broker(draft, 1, Uuid([1; 16])));
    assert_eq!((shape(&cluster).3, shape(&cluster).4), (vec![3], 3));
    assert_eq!(reassign(&mut cluster, None, true), Err(ErrorCode::InvalidReplicaAssignment));
    cluster.set(ConfigResource::topic("t"), "unclean.leader.election.enable", "true");
    reassign(&mut cluster, None, true).unwrap();
    // The added replica leads until an original one has its records.
    assert_eq!(shape(&cluster), (vec![1, 2, 3], vec![3], vec![3], vec![3], 3));
    assert_eq!(isr(&mut cluster, &[2, 3]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![1, 2], vec![], vec![], vec![2], 2));
    assert_eq!(partition(&cluster).unclean_epoch, None);
}

#[test]
fn a_stored_handoff_of_format_13_completes_only_when_the_leader_permits_it() {
    let mut cluster = Cluster::of(3);
    cluster.create_on("t", &[1, 2, 3]);
    let leader = odeon_schema::metadata::RegisterBrokerRecord {
        broker_id: 1,
        fenced: false,
        log_dirs: vec![Uuid([101; 16])],
        features: vec![odeon_schema::metadata::register_broker_record::BrokerFeature {
            name: "odeon.leader.handoff".to_owned(),
            min_supported_version: 1,
            max_supported_version: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    let cancelled = odeon_schema::metadata::PartitionChangeRecord {
        topic_id: cluster.image.topic("t").unwrap().id,
        partition_id: 0,
        adding_replicas: Some(vec![1]),
        removing_replicas: Some(vec![1]),
        ..Default::default()
    };
    cluster.decide(|_, draft, _| {
        draft.push(leader);
        draft.push(cancelled);
    });
    assert_eq!(partition(&cluster).replication_factor(), 2);
    reassign(&mut cluster, None, true).unwrap();
    assert_eq!(request_isr(&mut cluster, &[1, 2], true).unwrap().leader_id, 1);
    assert_eq!(isr(&mut cluster, &[1, 2]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![2, 3], vec![], vec![], vec![2], 2));
}

#[test]
fn an_in_sync_replica_is_not_removed_in_favour_of_a_lagging_one() {
    let mut cluster = Cluster::of(3);
    cluster.create_on("t", &[1, 2, 3]);
    isr(&mut cluster, &[1, 2]).unwrap();
    reassign(&mut cluster, Some(&[1, 3]), true).unwrap();
    assert_eq!(partition(&cluster).isr, [1, 2]);
    assert_eq!(isr(&mut cluster, &[1, 2, 3]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![1, 3], vec![], vec![], vec![1, 3], 1));
}

#[test]
fn the_copies_of_a_replaced_reassignment_never_count_as_original_or_stay_eligible() {
    let mut cluster =
        Cluster::with_settings(ControllerSettings::new(Arc::default()).with_own_features());
    (1..=4).for_each(|id| cluster.start(id));
    cluster.create_on("t", &[1]);
    cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "2");
    reassign(&mut cluster, Some(&[2, 3]), true).unwrap();
    isr(&mut cluster, &[1, 2]).unwrap();
    reassign(&mut cluster, Some(&[4]), true).unwrap();
    assert_eq!(isr(&mut cluster, &[1]).unwrap().min_isr, Some(1));
    assert_eq!(partition(&cluster).elr, [0; 0]);
    reassign(&mut cluster, None, true).unwrap();
    assert_eq!(shape(&cluster), (vec![1], vec![], vec![], vec![1], 1));
}

#[test]
fn an_invalid_assignment_is_rejected() {
    let mut cluster = Cluster::of(3);
    cluster.create_on("t", &[1, 2]);
    for (replicas, may_change, code) in [
        (&[][..], true, ErrorCode::InvalidReplicaAssignment),
        (&[1, 1], true, ErrorCode::InvalidReplicaAssignment),
        (&[1, 9], true, ErrorCode::InvalidReplicaAssignment),
        (&[1, 2, 3], false, ErrorCode::InvalidReplicationFactor),
        (&[1], false, ErrorCode::InvalidReplicationFactor),
    ] {
        assert_eq!(reassign(&mut cluster, Some(replicas), may_change), Err(code), "{replicas:?}");
    }
    reassign(&mut cluster, Some(&[3, 2]), false).unwrap();
    let other = Reassignment { topic: "u".to_owned(), partition: 0, replicas: None };
    let outcome = cluster.decide(|d, draft, _| d.alter_reassignments(draft, &[other], true));
    let code = outcome[0].as_ref().unwrap_err().code;
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
}

mod balancer {
    use super::*;
    use crate::balancer_moves::{self, BalancerRequest, Key, Move, Reason, Step};

    const MOVE: Move = Move { reason: Reason::Disk, from: 1, to: 4 };

    fn key(cluster: &Cluster) -> Key {
        (cluster.image.topic("t").unwrap().id, 0)
    }

    fn request(cluster: &Cluster, step: Step) -> BalancerRequest {
        BalancerRequest {
            key: key(cluster),
            partition_epoch: partition(cluster).partition_epoch,
            step,
        }
    }

    fn send(cluster: &mut Cluster, request: &BalancerRequest) -> Result<(), ErrorCode> {
        let outcome = cluster.decide(|d, draft, _| d.balancer_step(draft, request));
        outcome.map_err(|refusal| refusal.code)
    }

    fn step(cluster: &mut Cluster, step: Step) -> Result<(), ErrorCode> {
        let request = request(cluster, step);
        send(cluster, &request)
    }

    fn moving() -> Cluster {
        let mut cluster = Cluster::of(5);
        cluster.create_on("t", &[1, 2, 3]);
        step(&mut cluster, Step::Start(MOVE)).unwrap();
        cluster
    }

    #[test]
    fn a_move_is_recorded_with_its_reassignment_and_keeps_the_old_replica_until_the_new_is_in_sync()
    {
        let mut cluster = moving();
        let key = key(&cluster);
        let stored = cluster.image.config_map(&ConfigResource::topic("odeon:balancer-moves"));
        assert_eq!(stored, [(format!("{}:0", key.0), "disk 1 4".to_owned())].into());
        assert_eq!(balancer_moves::in_progress(&cluster.image, key), Some(MOVE));
        assert_eq!(partition(&cluster).replicas, [4, 2, 3, 1]);
        let _ = isr(&mut cluster, &[1, 2, 3, 4]);
        assert_eq!(balancer_moves::in_progress(&cluster.image, key), None);
        step(&mut cluster, Step::End).unwrap();
        assert_eq!(partition(&cluster).replicas, [4, 2, 3]);
        assert_eq!(balancer_moves::recorded(&cluster.image), []);
    }

    #[test]
    fn cancelling_a_move_restores_the_order_of_the_replicas() {
        let mut cluster = moving();
        step(&mut cluster, Step::End).unwrap();
        assert_eq!(shape(&cluster), (vec![1, 2, 3], vec![], vec![], vec![1, 2, 3], 1));
        assert_eq!(balancer_moves::recorded(&cluster.image), []);
        step(&mut cluster, Step::Prefer(3)).unwrap();
        assert_eq!(partition(&cluster).replicas, [3, 1, 2]);
        assert_eq!(partition(&cluster).leader, 3);
    }

    #[test]
    fn partitions_that_are_added_during_a_move_have_the_topics_replication_factor() {
        let mut cluster = moving();
        let more = vec![NewPartitions { name: "t".to_owned(), count: 2, assignments: None }];
        cluster.decide(|d, draft, _| d.create_partitions(draft, more, false));
        assert_eq!(cluster.image.partition("t", 1).unwrap().replicas.len(), 3);
    }

    #[test]
    fn a_move_stays_the_balancers_when_its_replicas_are_reordered() {
        let mut cluster = moving();
        let key = key(&cluster);
        for _attempt in 0..2 {
            reassign(&mut cluster, Some(&[3, 4, 2]), true).unwrap();
            assert_eq!(balancer_moves::in_progress(&cluster.image, key), Some(MOVE));
        }
        let stored = cluster.image.config_map(&ConfigResource::topic("odeon:balancer-moves"));
        assert_eq!(Vec::from_iter(stored.into_values()), ["disk 1 4 reordered"]);
        reassign(&mut cluster, Some(&[3, 4, 5]), true).unwrap();
        assert_eq!(balancer_moves::recorded(&cluster.image), []);
    }

    #[test]
    fn an_operators_reassignment_is_never_changed_even_if_it_repeats_a_move() {
        let mut cluster = moving();
        let late = request(&cluster, Step::End);
        reassign(&mut cluster, Some(&[4, 2, 3]), true).unwrap();
        let before = shape(&cluster);
        send(&mut cluster, &late).unwrap();
        for one in [Step::Start(Move { to: 5, ..MOVE }), Step::Prefer(2)] {
            assert_eq!(step(&mut cluster, one), Err(ErrorCode::InvalidUpdateVersion));
        }
        assert_eq!(shape(&cluster), before);
    }

    #[test]
    fn a_move_does_not_start_if_the_partition_has_changed_since_the_decision() {
        let mut cluster = Cluster::of(4);
        cluster.create_on("t", &[1, 2, 3]);
        let late = request(&cluster, Step::Start(MOVE));
        isr(&mut cluster, &[1, 2]).unwrap();
        assert_eq!(send(&mut cluster, &late), Err(ErrorCode::InvalidUpdateVersion));
    }
}
