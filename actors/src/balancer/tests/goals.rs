//! The operators' goals.

use odeon_model::goal::Goal;

use super::*;

fn factor(factor: usize) -> Goal {
    Goal::ReplicationFactor { topic: "t".to_owned(), factor }
}

#[test]
fn two_lost_brokers_are_decommissioned_together_in_every_mode() {
    for mode in ["off", "repair", "balance"] {
        let mut model = Model::new(mode, 5, 10);
        for id in [4, 5] {
            model.broker(id).is_down = true;
            model.pursue(Goal::Decommission(id));
        }
        model.run(8);
        assert_eq!([1, 2, 3, 4, 5].map(|id| model.count(id)), [10, 10, 10, 0, 0]);
        assert_eq!(model.goals, []);
    }
}

#[test]
fn a_goal_that_loses_its_target_says_so_and_continues_on_a_new_broker() {
    let mut model = Model::new("off", 4, 1);
    model.pursue(Goal::Decommission(1));
    model.run(1);
    model.broker(4).is_down = true;
    model.run(2);
    assert_problem(&model, "decommission:1 cannot proceed. It waits for t-0. No other live node");
    model.broker(5).capacity = 1_000;
    model.run(4);
    assert_eq!(model.partitions[0].replicas, [5, 2, 3]);
    assert_eq!(model.status.problems, [""; 0]);
}

#[test]
fn a_goal_whose_steps_have_no_effect_says_so_although_more_are_queued() {
    let mut model = Model::new("off", 4, 1);
    model.partitions = vec![Partition { replicas: vec![1], ..Partition::default() }; 101];
    model.ignores_requests = true;
    model.pursue(Goal::Decommission(1));
    model.run(2);
    assert_problem(&model, "and 95 more. The change does not take effect");
    model.ignores_requests = false;
    model.run(3);
    assert_eq!((model.count(1), model.goals.len()), (0, 0));
}

#[test]
fn a_rebalance_does_not_end_while_the_new_broker_is_down() {
    let remedies: [fn(&mut Model); 3] = [
        |model| model.broker(4).is_down = false,
        |model| model.pursue(Goal::Drain(4)),
        |model| model.pursue(Goal::Decommission(4)),
    ];
    for (remedy, share) in remedies.into_iter().zip([3, 0, 0]) {
        let mut model = Model::new("off", 3, 4);
        model.broker(4).capacity = 1_000;
        model.pursue(Goal::Rebalance { topics: Vec::new(), exclude: Vec::new() });
        model.run(1);
        model.broker(4).is_down = true;
        model.run(5);
        assert_problem(&model, "Node 4 is down");
        remedy(&mut model);
        model.run(10);
        assert_eq!((model.count(4), model.goals.len()), (share, 0));
    }
}

#[test]
fn drained_nodes_do_not_hand_leaderships_to_each_other() {
    let mut model = Model::new("off", 4, 4);
    model.partitions[0].replicas = vec![3, 4];
    model.pursue(Goal::Drain(4));
    model.pursue(Goal::Drain(3));
    model.run(3);
    assert_still(&mut model, 3);
    assert_eq!(Vec::from_iter(model.partitions.iter().map(|one| one.replicas[0])), [3, 2, 1, 1]);
    assert_problem(&model, "drain:3 cannot proceed. It waits for t-0.");
}

#[test]
fn a_lower_factor_keeps_the_replicas_that_are_in_sync_and_a_higher_one_gains_racks() {
    let mut model = Model::new("off", 4, 1);
    for (id, rack) in (1..).zip("aaab".chars()) {
        model.broker(id).rack = Some(rack);
    }
    (1..=2).for_each(|id| model.broker(id).is_down = true);
    model.pursue(factor(1));
    model.run(2);
    (1..=2).for_each(|id| model.broker(id).is_down = false);
    model.pursue(factor(2));
    model.run(2);
    assert_eq!(model.partitions[0].replicas, [3, 4]);
}

#[test]
fn goals_that_overlap_with_failures_and_failovers_are_all_reached() {
    for seed in 0..30 {
        println!("seed {seed}");
        let rng = Rng::from_seed(seed);
        let mut model = Model::new("off", 6, 1 + rng.below(12) as NodeId);
        let replicas = 1 + rng.below(4) as usize;
        let rebalance = Goal::Rebalance { topics: Vec::new(), exclude: Vec::new() };
        let mut goals =
            vec![Goal::Decommission(1), Goal::Decommission(2), factor(replicas), rebalance];
        while !goals.is_empty() {
            model.pursue(goals.swap_remove(rng.below(goals.len() as u64) as usize));
            model.broker(1 + rng.below(6) as NodeId).is_down = rng.below(2) == 0;
            model.run(rng.below(3) as usize);
            model.fail_over();
        }
        model.brokers.values_mut().for_each(|one| one.is_down = false);
        model.run(30);
        assert_eq!(model.goals, [], "{:?}", model.status);
        assert_eq!([1, 2].map(|id| model.count(id)), [0, 0]);
        assert!(model.partitions.iter().all(|one| one.replicas.len() == replicas));
        assert_still(&mut model, 2);
    }
}
