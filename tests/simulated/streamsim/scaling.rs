//! Restarts, moves of tasks, standbys and queries.

use odeon_streams::{Answer, Config, Guarantee, Phase};

use super::{SECOND, simulate, word_count};

#[test]
fn a_killed_instance_resumes_from_its_file_without_waiting_for_its_session() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().cache(false).checkpoint_interval(SECOND);
        let first = simulation.start("a", config.clone()).await;
        simulation.send_lines(100).await;
        simulation.check().await.unwrap();
        simulation.clock.sleep(2 * SECOND).await;
        let site = first.kill();
        site.disk.power_cut_losing_all();
        let second = site.start(&word_count(), config).await.unwrap();
        assert!(simulation.until_running(&second, 4).await < SECOND);
        // Only a transaction marker of each changelog partition.
        assert!(second.restored() <= 2, "{}", second.restored());
        simulation.send_lines(10).await;
        simulation.check().await.unwrap();
    });
}

#[test]
fn a_new_instance_warms_up_and_takes_half_while_the_other_tasks_keep_running() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().acceptable_lag(5);
        let first = simulation.start("a", config.clone()).await;
        simulation.send_lines(100).await;
        simulation.check().await.unwrap();
        let second = simulation.start("b", config).await;
        simulation
            .until("a copy warms up", || async { second.tasks_in(Phase::Standby) == 1 })
            .await;
        let has_moved = || async {
            assert!(first.tasks_in(Phase::Running) >= 2);
            second.tasks_in(Phase::Running) == 2
        };
        assert!(simulation.until("half of the tasks have moved", has_moved).await < 4 * SECOND);

        let store = first.application.key_value_store::<String, i64>("counts").unwrap();
        let mut elsewhere = 0;
        for (word, count) in simulation.expected_counts() {
            match store.get(word).await.unwrap() {
                Answer::Here(found) => {
                    assert_eq!((found.value, found.offsets.len()), (Some(count), 1))
                }
                other => elsewhere += usize::from(other == Answer::Elsewhere(Some("b".to_owned()))),
            }
        }
        assert!(elsewhere > 0);

        second.application.stop().await.unwrap();
        assert!(simulation.until_running(&first, 4).await < 2 * SECOND);
        simulation.send_lines(10).await;
        simulation.check().await.unwrap();
    });
}

#[test]
fn a_standby_serves_stale_reads_and_takes_over_within_seven_seconds() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().standbys(1);
        let (first, second) =
            (simulation.start("a", config.clone()).await, simulation.start("b", config).await);
        simulation.until_running(&second, 2).await;
        simulation.send_lines(50).await;
        simulation.check().await.unwrap();
        let store =
            second.application.key_value_store::<String, i64>("counts").unwrap().allow_stale();
        for (word, count) in simulation.expected_counts() {
            let has_count =
                || async { store.get(word.clone()).await.unwrap().here() == Some(Some(count)) };
            simulation.until("the active task or the standby has the count", has_count).await;
        }
        let restored = second.restored();
        first.kill();
        assert!(simulation.until_running(&second, 4).await < 7 * SECOND);
        assert!(second.restored() - restored <= 1);
        simulation.send_lines(10).await;
        simulation.check().await.unwrap();
    });
}

#[test]
fn at_least_once_loses_nothing_across_a_crash() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().guarantee(Guarantee::AtLeastOnce);
        let first = simulation.start("a", config.clone()).await;
        simulation.send_lines(50).await;
        simulation.check().await.unwrap();
        simulation.send_lines(50).await;
        simulation.clock.sleep(SECOND / 8).await;
        let _second = first.kill().start(&word_count(), config).await.unwrap();
        let expected = simulation.expected_counts();
        let has_all = || async {
            let counts = simulation.counts().await;
            expected.iter().all(|(word, count)| counts.get(word) >= Some(count))
        };
        simulation.until("every word is counted", has_all).await;
    });
}
