//! Brokers that run, but cannot serve or keep a replica.

use super::*;
use crate::restrictions::DECOMMISSIONED_NODES;

#[test]
fn a_broker_that_cannot_serve_loses_its_moves_and_is_filled_once_it_can() {
    let faults: [fn(&mut Model, bool); 3] = [
        |model, is_on| model.broker(4).condition.lacks_store = is_on,
        |model, is_on| model.broker(4).condition.unreachable_leaders = is_on.into(),
        |model, is_on| {
            let list = if is_on { "4" } else { "" };
            model.settings.insert(DECOMMISSIONED_NODES.to_owned(), list.to_owned());
        },
    ];
    for set_fault in faults {
        let mut model = Model::new("balance", 3, 4);
        model.speed = 0;
        model.broker(4).capacity = 1_000;
        model.run(5);
        assert_eq!(model.moving(), 3);
        set_fault(&mut model, true);
        model.run(4);
        model.speed = 10;
        model.run(STALL + 5);
        assert_eq!((model.moving(), model.count(4)), (0, 0));
        set_fault(&mut model, false);
        model.run(10);
        assert_eq!(model.count(4), 3);
    }
}

#[test]
fn a_repair_waits_for_a_broker_with_the_store_and_says_so() {
    let mut model = Model::new("repair", 3, 2);
    model.broker(4).capacity = 1_000;
    model.broker(4).condition.lacks_store = true;
    lose(&mut model, 1);
    assert_still(&mut model, 3);
    assert_problem(&model, "cannot use the remote store");
}

#[test]
fn a_repair_leaves_a_target_that_cannot_copy_whether_or_not_it_reports_that() {
    for (reports_after, rounds) in [(Some(0), 4), (Some(3), 8), (None, STALL + 8)] {
        let mut model = Model::new("repair", 4, 4);
        model.broker(5).capacity = 1_000;
        model.broker(5).is_isolated = true;
        lose(&mut model, 4);
        if let Some(rounds) = reports_after {
            model.run(rounds);
            // The followers of the isolated broker cannot fetch either.
            (1..=3).for_each(|id| model.broker(id).condition.unreachable_leaders = 1);
            model.broker(5).condition.unreachable_leaders = 3;
        }
        model.run(rounds);
        assert_eq!([1, 2, 3, 4, 5].map(|id| model.count(id)), [4, 4, 4, 0, 0]);
    }
}

#[test]
fn only_the_replicas_on_a_failed_or_full_disk_are_rebuilt_after_the_wait() {
    let faults: [fn(&mut Model); 3] = [
        |model| model.partitions[0].offline = Some(1),
        |model| model.broker(1).other_files = 970,
        |model| model.broker(1).condition.cannot_append = true,
    ];
    for fault in faults {
        let mut model = Model::new("repair", 4, 4);
        model.partitions[0].lagging = Some(1);
        assert_still(&mut model, REPAIR_AFTER + 1);
        fault(&mut model);
        assert_still(&mut model, REPAIR_AFTER);
        assert!(model.status.summary.contains("Node 1 has a failed or full disk"));
        model.set("excluded.nodes", "1");
        assert_still(&mut model, 2);
        model.set("excluded.nodes", "");
        model.run(5);
        assert_eq!(model.partitions[0].replicas, [4, 2, 3]);
        assert_eq!(model.started.len(), 1);
    }
}

#[test]
fn a_partition_on_a_lost_broker_and_a_failed_disk_is_rebuilt_as_far_as_brokers_allow() {
    let mut model = Model::new("repair", 4, 1);
    model.partitions[0].offline = Some(1);
    lose(&mut model, 2);
    model.run(5);
    assert_problem(&model, "t-0 that are on node 1. No other live node");
    model.broker(5).capacity = 1_000;
    model.run(5);
    assert_eq!(model.partitions[0].replicas, [5, 4, 3]);
}

#[test]
fn a_lagging_replica_leaves_a_full_disk_but_one_beside_a_lagging_replica_stays() {
    let mut model = Model::new("balance", 4, 1);
    model.broker(1).capacity = 10;
    model.partitions[0].lagging = Some(2);
    assert_still(&mut model, 10);
    assert_problem(&model, "another in-sync replica");
    model.partitions[0].lagging = Some(1);
    model.run(5);
    assert_eq!(model.partitions[0].replicas, [4, 2, 3]);
}

#[test]
fn a_disk_that_a_repair_takes_just_below_the_limit_is_still_relieved() {
    let mut model = Model::new("repair", 4, 4);
    model.set("repair.after.ms", "0");
    model.broker(1).capacity = 100;
    model.broker(1).other_files = 59;
    model.partitions[0].offline = Some(1);
    model.run(20);
    assert_eq!(model.used(1, true), 79);
    model.set("mode", "balance");
    model.run(20);
    assert_eq!(model.used(1, true), 69);
}

#[test]
fn an_operators_reassignment_is_reported_while_it_does_not_advance() {
    for mode in ["off", "repair", "balance"] {
        let mut model = Model::new(mode, 3, 1);
        model.broker(4).capacity = 1_000;
        model.partitions[0].size = 100;
        model.partitions[0].moving = Some((3, 4, 0));
        model.speed = 0;
        model.run(STALL + 2);
        assert_problem(&model, "t-0 waits for node 4, which has come no closer");
        model.speed = 1;
        for _ in 0..STALL + 2 {
            model.run(1);
            assert_eq!(model.status.problems, [""; 0]);
        }
        model.speed = 0;
        lose(&mut model, 4);
        model.run(1);
        assert_problem(&model, "t-0 waits for node 4, which is down");
        assert!(!model.status.summary.contains("no replicas"));
        model.partitions[0].moving = None;
        model.run(1);
        assert_eq!((model.status.problems.len(), model.requests), (0, 0));
    }
}

#[test]
fn an_only_replica_leaves_a_full_disk_in_repair_mode() {
    let mut model = Model::new("repair", 3, 1);
    model.set("repair.after.ms", "0");
    model.partitions[0].replicas = vec![1];
    model.broker(1).other_files = 920;
    assert_still(&mut model, 3);
    model.broker(1).other_files = 990;
    model.run(5);
    assert_eq!(model.partitions[0].replicas, [2]);
}
