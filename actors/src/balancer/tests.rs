//! Tests the Balancer's decisions on a model of a cluster.

use odeon_kernel::Rng;
use odeon_model::NodeId;

use crate::balancer_moves::Reason;

mod goals;
mod model;
mod targets;

use model::{Model, Partition};

/// The default wait before a repair, in rounds.
const REPAIR_AFTER: usize = 90;
/// The time after which a move counts as stalled, in rounds.
const STALL: usize = 30;

/// Five brokers with twelve replicas each, whose broker 5 has been down until its repair has just begun.
fn repairing() -> Model {
    let mut model = Model::new("repair", 5, 20);
    model.run(1);
    model.broker(5).is_down = true;
    model.run(REPAIR_AFTER - 1);
    assert_eq!(model.started, []);
    model.run(1);
    assert_eq!(model.moving(), 5);
    model
}

fn lose(model: &mut Model, id: NodeId) {
    model.set("repair.after.ms", "0");
    model.broker(id).is_down = true;
}

fn assert_problem(model: &Model, part: &str) {
    let problems = &model.status.problems;
    assert!(problems.iter().any(|one| one.contains(part)), "{problems:?}");
}

fn assert_still(model: &mut Model, rounds: usize) {
    let before = model.requests;
    model.run(rounds);
    assert_eq!(model.requests, before, "{:?}", model.started.last());
}

#[test]
fn a_lost_brokers_replicas_are_rebuilt_after_the_wait_also_across_failovers() {
    let mut model = repairing();
    assert_eq!((model.status.moves.len(), model.status.planned), (5, 7));
    for _ in 0..10 {
        model.fail_over();
        model.run(1);
    }
    assert_eq!([1, 2, 3, 4, 5].map(|id| model.count(id)), [15, 15, 15, 15, 0]);
    assert_eq!(model.started.len(), 12);
    assert!(model.status.summary.contains("odeon node decommission 5"));
}

#[test]
fn a_broker_that_returns_keeps_its_replicas_and_its_next_absence_waits_again() {
    let mut model = repairing();
    model.broker(5).is_down = false;
    model.run(1);
    assert_eq!((model.moving(), model.count(5)), (0, 12));
    model.broker(5).is_down = true;
    assert_still(&mut model, REPAIR_AFTER - 1);
}

#[test]
fn switching_the_balancer_off_cancels_its_moves() {
    let mut model = repairing();
    model.set("mode", "off");
    model.run(1);
    assert_eq!(model.moving(), 0);
    assert_still(&mut model, 5);
}

#[test]
fn two_lost_brokers_pause_it_and_a_drained_one_neither_counts_nor_is_repaired() {
    let mut model = Model::new("balance", 6, 12);
    lose(&mut model, 1);
    lose(&mut model, 2);
    assert_still(&mut model, 10);
    assert_problem(&model, "nodes 1, 2 are down together");
    model.set("excluded.nodes", "2,three");
    assert_still(&mut model, 10);
    assert_problem(&model, "not a node id");
    model.set("excluded.nodes", "2");
    model.run(20);
    assert_eq!((model.count(1), model.count(2)), (0, 6));
    assert_eq!(model.status.problems, [""; 0]);
}

#[test]
fn in_repair_mode_a_pause_is_a_problem_only_once_a_repair_is_due() {
    let mut model = Model::new("repair", 6, 6);
    (1..=2).for_each(|id| model.broker(id).is_down = true);
    model.run(REPAIR_AFTER - 1);
    assert_eq!(model.status.problems, [""; 0]);
    assert_still(&mut model, 1);
    assert_problem(&model, "nodes 1, 2 are down together");
}

#[test]
fn what_cannot_be_repaired_is_named_and_the_rest_is_repaired() {
    let mut model = Model::new("repair", 4, 8);
    model.partitions[0].replicas = vec![1];
    model.partitions[2].replicas = vec![1, 2, 3, 4];
    model.partitions[3].size = 600;
    model.partitions[4].has_loss = true;
    model.broker(3).capacity = 500;
    lose(&mut model, 1);
    model.run(10);
    assert_problem(&model, "t-0 that are on node 1. They have no leader");
    assert_problem(&model, "t-2 that are on node 1. No other live node");
    assert_problem(&model, "t-3 that are on node 1. The other nodes lack disk space");
    assert_problem(&model, "t-4 that are on node 1. Their other replicas report lost");
    assert_eq!(model.count(1), 4);
}

#[test]
fn a_stalled_move_gives_way_to_the_others_and_is_reported_and_retried() {
    let mut model = Model::new("repair", 4, 4);
    model.set("max.moves", "1");
    model.partitions[0].is_stuck = true;
    lose(&mut model, 1);
    model.run(STALL + 10);
    assert_eq!((model.count(1), model.moving()), (1, 0));
    assert_problem(&model, "For t-0, the copy on node 4 did not catch up");
    model.partitions[0].is_stuck = false;
    model.run(STALL);
    assert_eq!(model.count(1), 0);
    assert_eq!(model.status.problems, [""; 0]);
}

#[test]
fn a_repair_gives_up_a_rack_only_if_it_must_and_the_rack_is_restored_later() {
    let mut model = Model::new("repair", 3, 6);
    for (id, rack) in (1..).zip("abca".chars()) {
        model.broker(id).rack = Some(rack);
        model.broker(id).capacity = 1_000;
    }
    lose(&mut model, 3);
    model.run(20);
    assert_eq!(model.count(3), 0);
    model.broker(3).is_down = false;
    model.run(20);
    assert!(model.partitions.iter().all(|one| model.racks(&one.replicas) == 3));
}

#[test]
fn a_new_broker_gets_its_share_of_replicas_bytes_and_leaders_only_in_balance_mode() {
    let mut model = Model::new("repair", 3, 16);
    model.partitions[12..].iter_mut().for_each(|one| one.size = 100);
    model.speed = 100;
    model.broker(4).capacity = 1_000;
    assert_still(&mut model, 10);
    model.set("mode", "balance");
    model.run(30);
    assert_eq!([1, 2, 3, 4].map(|id| model.count(id)), [12; 4]);
    assert_eq!([1, 2, 3, 4].map(|id| model.used(id, true)), [390; 4]);
    assert_eq!(model.partitions.iter().filter(|one| one.replicas[0] == 4).count(), 4);
    assert_still(&mut model, 20);
}

#[test]
fn moves_that_were_cancelled_while_their_target_was_down_start_again() {
    let mut model = Model::new("balance", 3, 4);
    model.speed = 0;
    model.broker(4).capacity = 1_000;
    model.run(5);
    assert_eq!(model.moving(), 3);
    model.broker(4).is_down = true;
    model.run(2);
    assert_eq!(model.moving(), 0);
    model.broker(4).is_down = false;
    model.speed = 10;
    model.run(20);
    assert_eq!([1, 2, 3, 4].map(|id| model.count(id)), [3; 4]);
}

#[test]
fn a_broker_of_an_older_release_or_at_its_limit_gets_no_more_replicas() {
    let mut model = Model::new("balance", 3, 12);
    model.broker(4).capacity = 1_000;
    model.broker(4).max_replicas = Some(6);
    model.broker(4).is_old_release = true;
    assert_still(&mut model, 10);
    assert!(model.status.summary.contains("older release"));
    assert_eq!(model.status.problems, [""; 0], "a rolling upgrade waits for health");
    model.broker(4).is_old_release = false;
    model.run(20);
    assert_eq!(model.count(4), 4);
}

#[test]
fn a_full_disk_is_relieved_once_although_its_files_are_deleted_later() {
    let mut model = Model::new("balance", 5, 20);
    model.broker(1).capacity = 200;
    model.broker(1).other_files = 50;
    model.run(30);
    assert_eq!((model.used(1, true), model.started.len()), (140, 3));
    assert_still(&mut model, 400);
    model.broker(1).other_files = 190;
    model.run(30);
    assert_eq!(model.count(1), 0);
    assert_problem(&model, "node 1 at 95 %");
}

#[test]
fn an_operators_reassignment_is_neither_changed_nor_undone() {
    let mut model = Model::new("balance", 3, 1);
    model.partitions = vec![Partition { replicas: vec![2], size: 10, ..Partition::default() }; 2];
    model.partitions.iter_mut().for_each(|one| one.moving = Some((2, 1, 0)));
    model.speed = 0;
    assert_still(&mut model, STALL * 2);
    model.speed = 10;
    assert_still(&mut model, 300);
    assert_eq!(model.count(1), 2);
}

#[test]
fn a_repair_displaces_other_moves_and_a_target_that_fills_up_loses_its_move() {
    let mut model = Model::new("balance", 5, 20);
    model.speed = 0;
    model.broker(6).capacity = 1_000;
    model.run(5);
    assert_eq!(model.moving(), 5);
    lose(&mut model, 1);
    model.run(1);
    assert!(model.status.moves.iter().all(|one| one.reason == "repair"));
    assert!(model.status.moves.iter().any(|one| one.to == 6));
    model.broker(6).other_files = 950;
    model.run(1);
    assert!(model.status.moves.iter().all(|one| one.to != 6));
}

fn random_cluster(rng: &Rng) -> Model {
    let (brokers, has_racks) = (3 + rng.below(5) as NodeId, rng.below(2) == 0);
    let mut model = Model::new("balance", brokers, 1 + rng.below(24) as NodeId);
    model.set("repair.after.ms", "30000");
    model.speed = 40;
    for one in &mut model.partitions {
        one.size = [0, 1 + rng.below(10), rng.below(120)][rng.below(3) as usize];
        one.replicas.truncate(1 + rng.below(5) as usize);
    }
    for id in 1..=brokers + rng.below(3) as NodeId {
        model.broker(id).rack = "abc".chars().nth(rng.below(4) as usize).filter(|_| has_racks);
        model.broker(id).condition.lacks_store = rng.below(10) == 0;
        let capacity = model.used(id, true) + 20 + rng.below(600);
        model.broker(id).capacity = capacity;
    }
    model
}

/// The model checks each request for harm.
#[test]
fn after_random_events_the_moves_end_and_whatever_remains_is_reported() {
    let mut reasons = Vec::new();
    for seed in 0..50 {
        println!("seed {seed}");
        let rng = Rng::from_seed(seed);
        let mut model = random_cluster(&rng);
        for _ in 0..8 {
            let id = 1 + rng.below(model.brokers.len() as u64) as NodeId;
            match rng.below(6) {
                0 => model.broker(id).is_down = true,
                1 | 2 => model.brokers.values_mut().for_each(|one| one.is_down = false),
                3 => model.broker(id).other_files = rng.below(model.brokers[&id].capacity),
                4 => model.set("excluded.nodes", &id.to_string()),
                _ => model.fail_over(),
            }
            model.run(1 + rng.below(8) as usize);
        }
        // A failover ends the holds, which could hide an oscillation.
        for _ in 0..2 {
            model.run(50);
            model.fail_over();
        }
        model.run(30);
        model.fail_over();
        assert_still(&mut model, 15);
        for (id, broker) in
            model.brokers.iter().filter(|(id, _)| !model.status.excluded.contains(id))
        {
            let is_full = !broker.is_down && model.used(*id, true) * 100 > broker.capacity * 80;
            let is_wrong = is_full || broker.is_down && model.count(*id) > 0;
            assert!(
                !is_wrong || !model.status.problems.is_empty(),
                "node {id}: {:?}",
                model.status
            );
        }
        reasons.extend(model.started.iter().map(|(_, one)| one.reason));
    }
    assert!(Reason::ALL.iter().all(|reason| reasons.contains(reason)));
}
