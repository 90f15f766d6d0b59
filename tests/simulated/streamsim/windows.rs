//! Windows across restores and repartitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_client::{ConfigChange, Isolation, OffsetSpec, Record, TopicPartition};
use odeon_streams::{BigEndian, Config, Phase, Plan, Topic, Topology, Tumbling};

use super::process::Process;
use super::{SECOND, Simulation, lines, simulate};

fn counts_by_second() -> Topology {
    let plan = Plan::new("app");
    plan.stream(&lines()).group_by_key().windowed(Tumbling::of(SECOND)).count("seconds");
    plan.build().unwrap()
}

/// Waits until the store has exactly these starts and counts.
async fn until_windows(simulation: &Simulation, process: &Process, expected: &[(i64, i64)]) {
    let store = process.application.window_store::<String, i64>("seconds");
    let store = store.unwrap();
    let are_there = || async {
        let found = store.fetch_all(0, 0..i64::MAX, 100).await.unwrap().here();
        found.is_some_and(|found| {
            let windows: Vec<_> =
                found.into_iter().map(|(window, count)| (window.start, count)).collect();
            windows == expected
        })
    };
    simulation.until("the windows are there", are_there).await;
}

async fn send(simulation: &Simulation, time: i64) {
    let record = Record::to("lines").partition(0).key("k").value("v");
    simulation.producer.send(record.timestamp_ms(time)).await.unwrap();
}

#[test]
fn a_restore_keeps_the_open_windows_of_old_input_and_drops_expired_ones() {
    simulate(1, 0, async |simulation| {
        let topology = counts_by_second();
        let site = simulation.site("a");
        let first = site.start(&topology, Config::default()).await.unwrap();
        send(&simulation, 1_000).await;
        until_windows(&simulation, &first, &[(1_000, 1)]).await;
        // The changelog learns of an expiry several commits later.
        for count in 1..=12 {
            send(&simulation, 900_000).await;
            until_windows(&simulation, &first, &[(900_000, count)]).await;
        }
        first.application.stop().await.unwrap();

        let site = simulation.site("b");
        let second = site.start(&topology, Config::default()).await.unwrap();
        until_windows(&simulation, &second, &[(900_000, 12)]).await;
        send(&simulation, 900_500).await;
        until_windows(&simulation, &second, &[(900_000, 13)]).await;
        assert!(second.restored() > 0);
    });
}

#[test]
fn a_changelog_keeps_an_idle_window_and_is_purged_unless_an_operator_has_set_its_retention() {
    for (retention, purged) in [("-1", 1), ("999000000", 0)] {
        simulate(1, 0, async move |simulation| {
            let (admin, changelog) = (simulation.client.admin(), "app-seconds-changelog");
            let start = async || {
                let config = Config::default().maintenance_interval(SECOND);
                simulation.site("new").start(&counts_by_second(), config).await.unwrap()
            };
            let first = start().await;
            send(&simulation, 1_000).await;
            until_windows(&simulation, &first, &[(1_000, 1)]).await;
            first.application.stop().await.unwrap();
            if retention != "-1" {
                let change = ConfigChange::Set("retention.ms".into(), retention.into());
                admin.alter_topic_configs(changelog, &[change]).await.unwrap();
            }
            simulation.clock.sleep(SECOND).await;
            simulation.time.shift_wall_ms(3 * 86_400_000);

            let second = start().await;
            until_windows(&simulation, &second, &[(1_000, 1)]).await;
            let configs = admin.topic_configs(changelog).await.unwrap();
            let found = configs.iter().find(|entry| entry.name == "retention.ms").unwrap();
            assert_eq!(found.value.as_deref(), Some(retention));
            let log_start = async || {
                let wanted = [(TopicPartition::new(changelog, 0), OffsetSpec::Earliest)].into();
                let found = admin.list_offsets(&wanted, Isolation::ReadUncommitted).await.unwrap();
                found.into_values().flatten().next().unwrap().offset
            };
            simulation.clock.sleep(2 * SECOND).await;
            assert_eq!(log_start().await, 0);
            send(&simulation, 900_000).await;
            until_windows(&simulation, &second, &[(900_000, 1)]).await;
            simulation.clock.sleep(2 * SECOND).await;
            assert_eq!(log_start().await, purged);
            second.application.stop().await.unwrap();

            // The state is not torn if retention deletes even the last commit's record.
            let all = [(TopicPartition::new(changelog, 0), -1)].into();
            admin.delete_records(&all).await.unwrap();
            simulation.until_running(&start().await, 2).await;
        });
    }
}

/// Counts the lines of each second after one or two repartitions. The line `gate` fails until `is_open` is set.
fn regrouped(hops: usize, is_open: Arc<AtomicBool>) -> Topology {
    let plan = Plan::new("app");
    let mut stream = plan.stream(&lines()).try_map_values(move |line| {
        match line != "gate" || is_open.load(Ordering::Relaxed) {
            true => Ok(line),
            false => Err("closed"),
        }
    });
    if hops == 2 {
        stream = stream.repartition("first");
    }
    stream
        .group_by("all", |_, _| true)
        .windowed(Tumbling::of(SECOND))
        .count("seconds")
        .when_closed()
        .select_key(|window, _| window.unwrap().start.to_string())
        .to(&Topic::new("counts", BigEndian));
    plan.build().unwrap()
}

#[test]
fn windows_after_a_repartition_wait_for_a_lagging_task_but_not_for_an_idle_one() {
    for hops in [1, 2] {
        simulate(1, 0, async move |simulation| {
            let send = async |partition: i32, second: i64, line: &'static str| {
                let record =
                    Record::to("lines").partition(partition).key(second.to_string()).value(line);
                simulation.producer.send(record.timestamp_ms(second * 1000)).await.unwrap();
            };
            let expect = async |expected: &[i64]| {
                simulation
                    .until("the windows have closed", || async {
                        simulation.counts().await.len() >= expected.len()
                    })
                    .await;
                assert_eq!(Vec::from_iter(simulation.counts().await.into_values()), expected);
            };
            let is_open = Arc::new(AtomicBool::new(false));
            let topology = regrouped(hops, Arc::clone(&is_open));
            let first = simulation.site("a").start(&topology, Config::default()).await.unwrap();
            for second in 1..=2 {
                send(1, second, "").await;
            }
            expect(&[1]).await;
            send(1, 3, "gate").await;
            for second in 3..=6 {
                send(0, second, "").await;
            }
            simulation
                .until("a task has stopped", || async { first.tasks_in(Phase::Failed) == 1 })
                .await;
            simulation.clock.sleep(2 * SECOND).await;
            expect(&[1]).await;

            let site = first.kill();
            is_open.store(true, Ordering::Relaxed);
            let _second = site.start(&topology, Config::default()).await.unwrap();
            expect(&[1, 1, 2, 1, 1]).await;
        });
    }
}
