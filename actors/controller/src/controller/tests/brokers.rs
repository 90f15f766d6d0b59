use super::*;

#[test]
fn a_broker_is_unfenced_only_after_it_has_applied_its_own_registration() {
    let mut cluster = Cluster::of(0);
    cluster.register(1, 1).unwrap();
    let mut beat = cluster.beat(1);
    let wanted = beat.metadata_index;
    beat.metadata_index = wanted - 1;
    let reply = cluster.heartbeat(beat.clone()).unwrap();
    assert!(!reply.is_caught_up && reply.is_fenced);
    // The log has grown, but the broker only needs to reach the index at its first heartbeat.
    beat.metadata_index = wanted;
    let reply = cluster.heartbeat(beat).unwrap();
    assert!(reply.is_caught_up && !reply.is_fenced);
    assert!(cluster.image.is_active(1));
}

#[test]
fn a_duplicate_broker_id_is_rejected_while_the_first_session_is_live() {
    let mut cluster = Cluster::of(1);
    let refusal = cluster.register(1, 9).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::DuplicateBrokerRegistration);
    cluster.pass(9);
    cluster.register(1, 9).unwrap();
}

#[test]
fn the_same_process_may_register_again_and_keeps_its_epoch() {
    let mut cluster = Cluster::of(1);
    let epoch = cluster.image.broker(1).unwrap().epoch;
    assert_eq!(cluster.register(1, 1), Ok(epoch));
    assert!(cluster.image.is_active(1));
}

#[test]
fn a_new_controller_accepts_a_restarted_broker_without_waiting_for_its_old_session() {
    let mut cluster = Cluster::of(1);
    let settings = ControllerSettings::new(Arc::default());
    cluster.decisions = Decisions::new(settings, &cluster.image, Rng::from_seed(1), cluster.now);
    cluster.register(1, 2).unwrap();
}

#[test]
fn the_previous_controllers_session_is_backdated_by_at_most_half() {
    let settings = ControllerSettings::new(Arc::default());
    let session = settings.broker_session_timeout;
    for (silent, left) in [(1, 3), (2, 2), (100, 2)] {
        let mut cluster = Cluster::of(2);
        cluster.pass(60);
        let heard = cluster.now.monotonic.saturating_sub(session * silent / 4);
        let rng = Rng::from_seed(1);
        cluster.decisions = Decisions::new(settings.clone(), &cluster.image, rng, cluster.now);
        cluster.decisions.backdate_session(1, heard, cluster.now);
        let mut fenced = |after: Duration| {
            cluster.now.monotonic += after;
            cluster.decide(|d, draft, now| d.fence_expired_brokers(draft, now))
        };
        let almost = session * left / 4 - Duration::from_millis(1);
        assert_eq!(fenced(almost), [0i32; 0], "silent for {silent} quarters");
        assert_eq!(fenced(Duration::from_millis(1)), [1], "silent for {silent} quarters");
    }
}

#[test]
fn a_new_incarnation_raises_the_epoch_of_every_partition_that_the_broker_led() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("alone", &[1]);
    cluster.create_on("both", &[1, 2]);
    cluster.create_on("other", &[2, 1]);
    cluster.pass(9);
    let beat = cluster.beat(2);
    cluster.heartbeat(beat).unwrap();
    let before = cluster.image.broker(1).unwrap().epoch;
    let epoch = cluster.register(1, 9).unwrap();
    assert!(epoch > before);
    assert_eq!(cluster.partition("alone"), (NO_LEADER, 1, vec![1]));
    assert_eq!(cluster.partition("both"), (2, 1, vec![2]));
    assert_eq!(cluster.partition("other"), (2, 0, vec![2]));
    let beat = cluster.beat(1);
    cluster.heartbeat(beat).unwrap();
    assert_eq!(cluster.partition("alone"), (1, 2, vec![1]));
    assert_eq!(cluster.partition("both"), (2, 1, vec![2]));
}

#[test]
fn a_broker_without_heartbeats_is_fenced_and_its_leaders_move() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("t", &[1, 2]);
    cluster.pass(8);
    let beat = cluster.beat(2);
    cluster.heartbeat(beat).unwrap();
    assert_eq!(cluster.decide(|d, draft, now| d.fence_expired_brokers(draft, now)), [0i32; 0]);
    cluster.pass(1);
    assert_eq!(cluster.decide(|d, draft, now| d.fence_expired_brokers(draft, now)), [1]);
    assert!(cluster.image.broker(1).unwrap().fenced);
    assert_eq!(cluster.partition("t"), (2, 1, vec![2]));
    // The broker was only slow, and its next heartbeat unfences it.
    let beat = cluster.beat(1);
    assert!(!cluster.heartbeat(beat).unwrap().is_fenced);
}

#[test]
fn a_new_controller_gives_every_broker_a_whole_session() {
    let mut cluster = Cluster::of(2);
    cluster.pass(60);
    let settings = ControllerSettings::new(Arc::default());
    cluster.decisions = Decisions::new(settings, &cluster.image, Rng::from_seed(1), cluster.now);
    assert_eq!(cluster.decide(|d, draft, now| d.fence_expired_brokers(draft, now)), [0i32; 0]);
    cluster.pass(9);
    assert_eq!(cluster.decide(|d, draft, now| d.fence_expired_brokers(draft, now)), [1, 2]);
}

#[test]
fn an_exited_process_is_fenced_immediately_but_not_its_successor() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("t", &[1, 2]);
    let other = Uuid([77; 16]);
    assert!(!cluster.decide(|d, draft, _| d.fence_dead_broker(draft, 1, other)));
    assert!(cluster.image.is_active(1));
    assert!(cluster.decide(|d, draft, _| d.fence_dead_broker(draft, 1, Uuid([1; 16]))));
    assert_eq!(cluster.partition("t"), (2, 1, vec![2]));
    cluster.register(1, 3).unwrap();
}

#[test]
fn a_heartbeat_of_an_older_registration_is_rejected() {
    let mut cluster = Cluster::of(1);
    let mut beat = cluster.beat(1);
    beat.broker_epoch -= 1;
    assert_eq!(cluster.heartbeat(beat).unwrap_err().code, ErrorCode::StaleBrokerEpoch);
    let beat = BrokerHeartbeat { broker_id: 5, ..cluster.beat(1) };
    assert_eq!(cluster.heartbeat(beat).unwrap_err().code, ErrorCode::StaleBrokerEpoch);
}

#[test]
fn a_controlled_shutdown_moves_the_leaders_first() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("t", &[1, 2]);
    let stop = |cluster: &mut Cluster| {
        let beat = BrokerHeartbeat { want_shutdown: true, ..cluster.beat(1) };
        cluster.heartbeat(beat).unwrap()
    };
    assert!(!stop(&mut cluster).should_shut_down);
    assert_eq!(cluster.partition("t"), (2, 1, vec![2]));
    // Broker 2 has not yet reported that it applied the leader change.
    assert!(!stop(&mut cluster).should_shut_down);
    let beat = cluster.beat(2);
    cluster.heartbeat(beat).unwrap();
    let reply = stop(&mut cluster);
    assert!(reply.should_shut_down && reply.is_fenced);
}

#[test]
fn the_only_broker_may_stop_immediately() {
    let mut cluster = Cluster::of(1);
    cluster.create_on("t", &[1]);
    let beat = BrokerHeartbeat { want_shutdown: true, ..cluster.beat(1) };
    let reply = cluster.heartbeat(beat).unwrap();
    assert!(reply.should_shut_down && reply.is_fenced);
    assert_eq!(cluster.partition("t"), (NO_LEADER, 1, vec![1]));
}

#[test]
fn bad_registrations_are_rejected() {
    let mut cluster = Cluster::of(1);
    let ok = || registration(2, 2);
    let cases = [
        (BrokerRegistration { cluster_id: "x".into(), ..ok() }, ErrorCode::InconsistentClusterId),
        (BrokerRegistration { broker_id: -1, ..ok() }, ErrorCode::InvalidRegistration),
        (BrokerRegistration { log_dirs: vec![], ..ok() }, ErrorCode::InvalidRegistration),
        (
            BrokerRegistration { log_dirs: vec![Uuid([101; 16])], ..ok() },
            ErrorCode::InvalidRegistration,
        ),
        (BrokerRegistration { features: vec![], ..ok() }, ErrorCode::UnsupportedVersion),
        (
            BrokerRegistration { rack: Some("r".repeat(2000)), ..ok() },
            ErrorCode::InvalidRegistration,
        ),
    ];
    for (request, code) in cases {
        let outcome = cluster.decide(|d, draft, now| d.register_broker(draft, request, now));
        assert_eq!(outcome.unwrap_err().code, code);
    }
}

#[test]
fn a_failed_directory_moves_only_its_partitions() {
    let mut cluster = Cluster::of(2);
    let dirs = vec![Uuid([201; 16]), Uuid([202; 16])];
    let request = BrokerRegistration { log_dirs: dirs.clone(), ..registration(3, 3) };
    cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
    let beat = cluster.beat(3);
    cluster.heartbeat(beat).unwrap();
    cluster.create_on("t", &[3, 1]);
    cluster.create_on("u", &[3, 1]);
    let id = cluster.image.topic("t").unwrap().id;
    let other = cluster.image.topic("u").unwrap().id;
    let assign = AssignDirectories {
        broker_id: 3,
        broker_epoch: cluster.image.broker(3).unwrap().epoch,
        replicas: vec![(id, 0, dirs[0]), (other, 0, dirs[1]), (id, 7, dirs[1])],
        logs: Vec::new(),
    };
    cluster.decide(|d, draft, _| d.assign_directories(draft, &assign)).unwrap();
    let held = cluster.image.partition("t", 0).unwrap().directories.clone();
    assert_eq!(held, [dirs[0], Uuid([101; 16])]);
    let beat = BrokerHeartbeat { offline_log_dirs: vec![dirs[0]], ..cluster.beat(3) };
    cluster.heartbeat(beat).unwrap();
    assert_eq!(cluster.partition("t"), (1, 1, vec![1]));
    assert_eq!(cluster.partition("u"), (3, 0, vec![3, 1]));
    assert_eq!(cluster.image.broker(3).unwrap().log_dirs, [dirs[1]]);
}

#[test]
fn a_replica_in_a_directory_that_has_failed_already_leads_nothing() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("t", &[1, 2]);
    let epoch = cluster.image.broker(1).unwrap().epoch;
    let mut assign = AssignDirectories {
        broker_id: 1,
        broker_epoch: epoch,
        replicas: vec![(cluster.image.topic("t").unwrap().id, 0, Uuid([9; 16]))],
        logs: Vec::new(),
    };
    cluster.decide(|d, draft, _| d.assign_directories(draft, &assign)).unwrap();
    assert_eq!(cluster.partition("t"), (2, 1, vec![2]));
    assign.broker_epoch -= 1;
    let stale = cluster.decide(|d, draft, _| d.assign_directories(draft, &assign));
    assert_eq!(stale.unwrap_err().code, ErrorCode::StaleBrokerEpoch);
}

#[test]
fn a_replica_on_a_new_disk_leads_again_but_not_where_others_may_have_more() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("alone", &[1]);
    cluster.create_on("follows", &[2, 1]);
    cluster.create_on("last", &[1, 2]);
    // Broker 2 is not in sync there.
    let last = cluster.image.partition("last", 0).unwrap();
    let epoch = cluster.image.broker(1).unwrap().epoch;
    let alteration = PartitionAlteration {
        topic_id: cluster.image.topic("last").unwrap().id,
        partition: 0,
        leader_epoch: last.leader_epoch,
        partition_epoch: last.partition_epoch,
        new_isr: vec![(1, epoch)],
        lost: Vec::new(),
        resigns: false,
        defers_completion: false,
        recovering: false,
    };
    let request =
        AlterPartition { broker_id: 1, broker_epoch: epoch, partitions: vec![alteration] };
    let altered = cluster.decide(|d, draft, _| d.alter_partition(draft, &request));
    assert_eq!(altered.unwrap()[0].as_ref().unwrap().isr, [1]);
    cluster.pass(9);
    let new = Uuid([9; 16]);
    let request = BrokerRegistration { log_dirs: vec![new], ..registration(1, 5) };
    cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
    let beat = cluster.beat(1);
    cluster.heartbeat(beat).unwrap();
    let leaders = |cluster: &Cluster| ["alone", "last"].map(|topic| cluster.partition(topic).0);
    assert_eq!(leaders(&cluster), [NO_LEADER; 2], "its directory is gone");
    let topics = ["alone", "follows", "last"];
    let replicas = topics.map(|topic| (cluster.image.topic(topic).unwrap().id, 0, new));
    let assign = AssignDirectories {
        broker_id: 1,
        broker_epoch: cluster.image.broker(1).unwrap().epoch,
        replicas: replicas.to_vec(),
        logs: Vec::new(),
    };
    cluster.decide(|d, draft, _| d.assign_directories(draft, &assign)).unwrap();
    assert_eq!(leaders(&cluster), [1, NO_LEADER]);
    let follows = cluster.image.partition("follows", 0).unwrap();
    assert_eq!(follows.directory(1), Some(new));
}

#[test]
fn an_unregistered_broker_leads_nothing_and_its_epoch_is_not_reused() {
    let mut cluster = Cluster::of(2);
    cluster.create_on("t", &[1, 2]);
    let epoch = cluster.image.broker(1).unwrap().epoch;
    cluster.decide(|d, draft, _| d.unregister_broker(draft, 1)).unwrap();
    assert_eq!(cluster.partition("t"), (2, 1, vec![2]));
    let refusal = cluster.decide(|d, draft, _| d.unregister_broker(draft, 1)).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::BrokerIdNotRegistered);
    assert!(cluster.register(1, 8).unwrap() > epoch);
}

#[test]
fn blocks_of_producer_ids_never_overlap() {
    let mut cluster = Cluster::of(2);
    let mut next = 0;
    for id in [1, 2, 1, 1] {
        let epoch = cluster.image.broker(id).unwrap().epoch;
        let block =
            cluster.decide(|d, draft, _| d.allocate_producer_ids(draft, id, epoch)).unwrap();
        assert_eq!((block.first, block.len), (next, 1000));
        next += 1000;
    }
    let refusal = cluster.decide(|d, draft, _| d.allocate_producer_ids(draft, 1, -1)).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::StaleBrokerEpoch);
}

#[test]
fn a_new_controller_aborts_an_open_metadata_transaction() {
    let settings = ControllerSettings::new(Arc::default());
    let mut image = MetadataImage::new("c");
    for record in Decisions::activate(&settings, &image) {
        image.apply(&record);
    }
    assert_eq!(image.metadata_version(), odeon_metadata::LATEST_METADATA_VERSION);
    image.apply(&odeon_schema::metadata::BeginTransactionRecord::default().into());
    for record in Decisions::activate(&settings, &image) {
        image.apply(&record);
    }
    assert!(!image.has_open_transaction());
}
