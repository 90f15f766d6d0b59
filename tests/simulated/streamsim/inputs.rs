//! Start positions, recreated topics, other partitioners, and the settings of internal topics.

use odeon_client::{NewTopic, Record};
use odeon_protocol::messages::DescribeConfigsRequest;
use odeon_streams::{Config, Error, Phase, Plan, StartFrom};

use super::operations::{copy_with, counting, until_copies};
use super::{PARTITIONS, lines, simulate};
use crate::client_machine::Mode;

#[test]
fn latest_skips_nothing_after_a_failure_before_the_first_result() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().start_from(StartFrom::Latest);
        simulation.send(0, "before".to_owned()).await;
        simulation.producer.flush().await;
        let broken = copy_with(Err);
        let first = simulation.site("a").start(&broken, config.clone()).await.unwrap();
        simulation.send(0, "after".to_owned()).await;
        simulation
            .until("the task has stopped", || async { first.tasks_in(Phase::Failed) == 1 })
            .await;
        first.application.stop().await.unwrap_err();
        let _second = simulation.site("b").start(&copy_with(Ok), config).await.unwrap();
        until_copies(&simulation, &["after"]).await;
    });
}

#[test]
fn a_recreated_input_is_read_from_its_start() {
    for start in [StartFrom::Earliest, StartFrom::Latest] {
        simulate(1, 0, async move |mut simulation| {
            let config = Config::default().start_from(start);
            let process = simulation.site("a").start(&copy_with(Ok), config).await.unwrap();
            simulation.send(0, "a".to_owned()).await;
            until_copies(&simulation, &["a"]).await;
            process.set(Mode::Frozen);
            let admin = simulation.client.admin();
            admin.delete_topics(&["lines"]).await.unwrap();
            let topic = NewTopic { partitions: Some(PARTITIONS), ..NewTopic::named("lines") };
            admin.create_topics(&[topic], false).await.unwrap();
            simulation.producer = simulation.client.producer(Default::default()).unwrap();
            for line in ["b", "c"] {
                simulation.send(0, line.to_owned()).await;
            }
            simulation.producer.flush().await;
            process.set(Mode::Up);
            until_copies(&simulation, &["a", "b", "c"]).await;
        });
    }
}

#[test]
fn a_query_finds_a_key_of_another_partitioner_or_fails() {
    simulate(1, 0, async |simulation| {
        let (topology, keys) = (counting("s", false), ["a", "b", "c", "d", "e", "f"]);
        for key in keys {
            let partition = 1 - odeon_client::partitioner::partition_for_key(key.as_bytes(), 2);
            let record = Record::to("lines").partition(partition).key(key).value("");
            simulation.producer.send(record).await.unwrap();
        }
        let first = simulation.site("a").start(&topology, Config::default()).await.unwrap();
        simulation
            .until("the keys are counted", || async { first.application.status().processed() == 6 })
            .await;
        first.application.stop().await.unwrap();
        let first = first.site.start(&topology, Config::default()).await.unwrap();
        simulation.until_running(&first, 2).await;
        let store = first.application.key_value_store::<String, i64>("s").unwrap();
        for key in keys {
            assert_eq!(store.get(key.to_owned()).await.unwrap().here(), Some(Some(1)));
        }
        assert_eq!(store.get("z".to_owned()).await.unwrap().here(), Some(None));

        let second = simulation.site("b").start(&topology, Config::default()).await.unwrap();
        simulation.until_running(&second, 1).await;
        for key in keys {
            match store.get(key.to_owned()).await {
                Ok(answer) => assert_ne!(answer.here(), Some(None)),
                Err(error) => assert!(error.to_string().contains("partitioned_by_crc32")),
            }
        }
    });
}

#[test]
fn a_raised_record_limit_reaches_existing_internal_topics() {
    let plan = Plan::new("app");
    plan.stream(&lines()).map_values(|line| line.repeat(1_100_000)).repartition("r").to_table("s");
    let topology = plan.build().unwrap();
    simulate(1, 0, async move |mut simulation| {
        let site = simulation.site("a");
        let first = site.start(&topology, Config::default()).await.unwrap();
        first.application.stop().await.unwrap();
        let second =
            site.start(&topology, Config::default().max_record_bytes(2 << 20)).await.unwrap();
        simulation.send(0, "x".to_owned()).await;
        simulation
            .until("the row is committed", || async {
                second.application.status().processed() == 2
            })
            .await;
    });
}

#[test]
fn a_failure_to_describe_a_changelog_stops_the_start() {
    simulate(1, 0, async |simulation| {
        let mut site = simulation.site("a");
        site.tamper = |request| {
            if let Some(describe) = request.body.downcast_mut::<DescribeConfigsRequest>() {
                describe.resources[0].resource_name = "missing".to_owned();
            }
        };
        let started = site.start(&counting("s", false), Config::default()).await;
        assert!(matches!(started, Err(Error::Client(_))));
    });
}
