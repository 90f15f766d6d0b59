//! Failing tasks, changes of topologies and topics, resets, purging and global tables.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_client::{Isolation, OffsetSpec, Record, TopicPartition};
use odeon_kernel::SharedClock;
use odeon_streams::{Calls, Config, Error, Phase, Plan, ResetTo, Text, Topic, Topology, Tumbling};

use super::{SECOND, Simulation, lines, simulate, text, word_count};

pub fn copy_with(
    map: impl Fn(String) -> Result<String, String> + Send + Sync + 'static,
) -> Topology {
    let plan = Plan::new("app");
    plan.stream(&lines()).try_map_values(map).to(&Topic::new("copies", Text));
    plan.build().unwrap()
}

pub async fn until_copies(simulation: &Simulation, expected: &[&str]) {
    let copies = || async {
        let mut copies: Vec<_> =
            simulation.read("copies").await.iter().map(|one| text(one.value.as_ref())).collect();
        copies.sort();
        copies
    };
    simulation
        .until("the copies are there", || async { copies().await.len() >= expected.len() })
        .await;
    assert_eq!(copies().await, expected);
}

#[test]
fn a_failing_task_stops_alone_names_its_record_and_can_be_retried() {
    simulate(1, 0, async |mut simulation| {
        let is_broken = Arc::new(AtomicBool::new(true));
        let flag = Arc::clone(&is_broken);
        let topology = copy_with(move |line| match line == "bad" && flag.load(Ordering::Relaxed) {
            true => Err("no good".to_owned()),
            false => Ok(line),
        });
        let process = simulation.site("a").start(&topology, Config::default()).await.unwrap();
        simulation.send(1, "bad".to_owned()).await;
        simulation
            .until("the task has stopped", || async { process.tasks_in(Phase::Failed) == 1 })
            .await;
        simulation.send(0, "good".to_owned()).await;
        until_copies(&simulation, &["good"]).await;
        let status = process.application.status();
        let errors: Vec<_> = status
            .tasks
            .values()
            .filter_map(|task| task.error.as_ref())
            .map(Error::to_string)
            .collect();
        assert!(
            errors.len() == 1 && errors[0].contains("topic lines, partition 1, offset 0"),
            "{errors:?}"
        );
        assert_eq!(status.rebalances, 1);
        let metrics = process.application.metrics();
        assert!(
            metrics.contains(
                "odeon_streams_task{application=\"app\",task=\"0_1\",phase=\"failed\"} 1\n"
            ),
            "{metrics}"
        );

        is_broken.store(false, Ordering::Relaxed);
        process.application.retry_failed();
        until_copies(&simulation, &["bad", "good"]).await;
        process.application.stop().await.unwrap();
    });
}

#[test]
fn an_output_that_is_too_large_stops_only_its_task() {
    simulate(1, 0, async |mut simulation| {
        let topology = copy_with(|line| {
            Ok(if line == "large" {
                // Within the application's limit, and above the topic's.
                "x".repeat(1_100_000)
            } else {
                line
            })
        });
        let process = simulation
            .site("a")
            .start(&topology, Config::default().max_record_bytes(2_000_000))
            .await
            .unwrap();
        simulation.send(0, "small".to_owned()).await;
        simulation.send(1, "large".to_owned()).await;
        simulation
            .until("the task has stopped", || async { process.tasks_in(Phase::Failed) == 1 })
            .await;
        until_copies(&simulation, &["small"]).await;
        assert!(matches!(process.application.stop().await, Err(Error::Rejected(_))));
    });
}

pub fn counting(store: &str, is_windowed: bool) -> Topology {
    let plan = Plan::new("app");
    let grouped = plan.stream(&lines()).group_by_key();
    match is_windowed {
        true => grouped.windowed(Tumbling::of(SECOND)).count(store).when_closed().for_each(drop),
        false => grouped.count(store).to_stream().for_each(drop),
    }
    plan.build().unwrap()
}

#[test]
fn a_start_that_would_lose_state_fails_and_says_why() {
    simulate(1, 0, async |simulation| {
        let site = simulation.site("a");
        let outcome = async |topology: Topology, config| {
            site.start(&topology, config).await?.application.stop().await
        };
        let assert_fails =
            async |topology, text: &str| match outcome(topology, Config::default()).await {
                Err(Error::Incompatible(reason)) => assert!(reason.contains(text), "{reason}"),
                other => panic!("{other:?}"),
            };
        outcome(counting("old", false), Config::default()).await.unwrap();
        assert_fails(counting("old", true), "store old was").await;
        assert_fails(counting("new", false), "store old is gone").await;
        outcome(counting("new", false), Config::default().allow_removed("old")).await.unwrap();

        let admin = simulation.client.admin();
        admin.create_partitions("lines", 3).await.unwrap();
        assert_fails(
            counting("new", false),
            "store new is divided into 2 partitions, but its input now has 3",
        )
        .await;
        admin.delete_topics(&["app-new-changelog"]).await.unwrap();
        assert_fails(counting("new", false), "app-new-changelog was deleted").await;
        let producer = simulation.client.producer(Default::default()).unwrap();
        producer.send(Record::to("app-topology").key("k").value("?")).await.unwrap();
        assert_fails(counting("new", false), "of app-topology-0 is unreadable").await;
    });
}

#[test]
fn new_input_partitions_get_tasks_and_repartition_topics_are_purged() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().maintenance_interval(SECOND);
        let processes =
            [simulation.start("a", config.clone()).await, simulation.start("b", config).await];
        simulation.send_lines(20).await;
        simulation.check().await.unwrap();
        let admin = simulation.client.admin();
        let start =
            [(TopicPartition::new("app-words-repartition", 0), OffsetSpec::Earliest)].into();
        let is_purged = || async {
            let found = admin.list_offsets(&start, Isolation::ReadUncommitted).await.unwrap();
            found.values().flatten().any(|found| found.offset > 0)
        };
        simulation.until("the repartition topic is purged", is_purged).await;

        admin.create_partitions("lines", 3).await.unwrap();
        let is_balanced = || async {
            let running = processes.each_ref().map(|process| process.tasks_in(Phase::Running));
            running == [2, 3] || running == [3, 2]
        };
        simulation.until("both instances share the five tasks", is_balanced).await;
        simulation.sent.push(Vec::new());
        simulation.send(2, "2:0 w1 w2".to_owned()).await;
        simulation.check().await.unwrap();
    });
}

#[test]
fn a_reset_needs_an_empty_group_and_makes_the_application_start_over() {
    simulate(1, 0, async |mut simulation| {
        let (topology, client) = (word_count(), simulation.client.clone());
        let process = simulation.start("a", Config::default()).await;
        simulation.send_lines(20).await;
        simulation.check().await.unwrap();
        let plan = topology.plan_reset(&client, ResetTo::Offset(1)).await.unwrap();
        let expected = "reset of app:\n  set lines-0 to offset 1\n  set lines-1 to offset 1\n  \
            delete topic app-counts-changelog\n  delete topic app-words-repartition\n  delete topic app-topology\n";
        assert_eq!(plan.to_string(), expected);
        assert!(matches!(plan.apply(&client).await, Err(Error::Usage(_))));
        process.application.stop().await.unwrap();
        plan.apply(&client).await.unwrap();

        // The instance finds its old files, and must not use them.
        let process = process.site.start(&topology, Config::default()).await.unwrap();
        simulation.sent.iter_mut().for_each(|lines| drop(lines.remove(0)));
        let store = process.application.key_value_store::<String, i64>("counts").unwrap();
        let rows = || async {
            let mut rows = std::collections::BTreeMap::new();
            for partition in 0..store.partitions() {
                rows.extend(
                    store.range(partition, .., 100).await.unwrap().here().unwrap_or_default(),
                );
            }
            rows
        };
        simulation
            .until("the counts have started over", || async {
                rows().await == simulation.expected_counts()
            })
            .await;
    });
}

fn look_up_and_call(clock: SharedClock) -> Topology {
    let plan = Plan::new("app");
    let names = plan.global_table("names", &Topic::<String, String>::new("counts", Text));
    plan.stream(&lines())
        .join_global(names, |_, line| Some(line.clone()), |line, name| format!("{line}={name}"))
        .map_async(Calls::at_once(8), move |line: String| {
            let sleep = clock.sleep(if line == "a=1" { SECOND } else { SECOND / 10 });
            async move {
                sleep.await;
                Ok::<_, String>(line)
            }
        })
        .to(&Topic::new("copies", Text));
    plan.build().unwrap()
}

#[test]
fn a_global_table_is_loaded_before_the_first_record_and_calls_keep_their_order() {
    simulate(1, 0, async |mut simulation| {
        for (partition, key, value) in [(0, "a", "1"), (1, "b", "2")] {
            simulation
                .producer
                .send(Record::to("counts").partition(partition).key(key).value(value))
                .await
                .unwrap();
        }
        for line in ["a", "b", "c"] {
            simulation.send(0, line.to_owned()).await;
        }
        let topology = look_up_and_call(simulation.clock.clone());
        let process = simulation.site("a").start(&topology, Config::default()).await.unwrap();
        until_copies(&simulation, &["a=1", "b=2"]).await;
        assert_eq!(text(simulation.read("copies").await[0].value.as_ref()), "a=1");
        let store = process.application.key_value_store::<String, String>("names").unwrap();
        assert_eq!(store.get("b".to_owned()).await.unwrap().here(), Some(Some("2".to_owned())));
    });
}
