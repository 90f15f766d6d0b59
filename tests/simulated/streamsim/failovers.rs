//! Failovers to a mirror whose topics end at different commits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_client::state_reader::ends;
use odeon_client::{Client, ConfigChange, TopicPartition};
use odeon_mirror::MirrorConfig;
use odeon_streams::{Caller, Config, Error, Guarantee, Phase, torn};
use odeon_tests::requests::commit_request;

use super::customers::{Cart, Command, Customer, expect_paid};
use super::faults::seeds;
use super::{PARTITIONS, Process, SECOND, Simulation, simulate, word_count};
use crate::client_machine::observer;
use crate::mirrorsim::{HandOver, Pair};

const TOPICS: [&str; 4] = [
    "customers-commands",
    "customers-state-changelog",
    "customers-timers-changelog",
    "customers-requests-changelog",
];

struct Standby {
    pair: Pair,
    client: Client,
}

impl Standby {
    /// Starts a cluster, and copies everything of an idle application to it.
    async fn start(simulation: &Simulation, group: &str) -> Self {
        let target = simulation.builder.clone().start().await;
        let client = Client::with_config(observer(&target)).await.unwrap();
        let pair = Pair { source: simulation.cluster.clone(), target };
        let _copier = pair.copier(MirrorConfig::default());
        let is_copied = || async {
            client.admin().group_offsets(group).await.is_ok_and(|offsets| !offsets.is_empty())
        };
        pair.until("the offsets are copied", is_copied).await;
        Self { pair, client }
    }

    /// Lets these topics catch up, while the others and the groups lag.
    async fn copy(&self, simulation: &Simulation, topics: &[&str]) {
        let mut partitions = Vec::new();
        for topic in topics {
            partitions.extend((0..PARTITIONS).map(|index| TopicPartition::new(*topic, index)));
        }
        let wanted = ends(&simulation.client, &partitions).await.unwrap();
        let properties = BTreeMap::from([
            ("topics".to_owned(), topics.join(",")),
            ("groups.exclude".to_owned(), ".*".to_owned()),
        ]);
        let _copier = self.pair.copier(MirrorConfig::from_properties(&properties).unwrap());
        let is_copied = || async {
            let copied = ends(&self.client, &partitions).await.unwrap();
            wanted.iter().all(|(partition, end)| copied[partition] >= *end)
        };
        self.pair.until("the topics are copied", is_copied).await;
    }

    async fn take_over(self, simulation: &mut Simulation) {
        self.pair.source.kill(1);
        self.pair.hand_over(HandOver::Failover).await;
        simulation.producer = self.client.producer(Default::default()).unwrap();
        (simulation.cluster, simulation.client) = (self.pair.target, self.client);
    }
}

/// Waits until all tasks have restored their state. Returns how many have stopped.
async fn stopped_tasks(simulation: &Simulation, host: &Process) -> usize {
    let are_restored = || async {
        let tasks = host.application.status().tasks.len();
        host.tasks_in(Phase::Running) + host.tasks_in(Phase::Failed) == tasks
    };
    simulation.until("the tasks are restored", are_restored).await;
    host.tasks_in(Phase::Failed)
}

/// Does what `odeon actor accept --execute` does. Returns the keys that it lists.
async fn accept(simulation: &Simulation, name: &str, host: &Process) -> BTreeSet<String> {
    let (client, mut keys) = (&simulation.client, BTreeSet::new());
    let are_reported = || async {
        Box::pin(torn::reports(client, name)).await.unwrap().len() == host.tasks_in(Phase::Failed)
    };
    simulation.until("the tasks have reported", are_reported).await;
    for mut report in Box::pin(torn::reports(client, name)).await.unwrap() {
        report.accept(client, name).await.unwrap();
        keys.extend(report.keys);
    }
    simulation.until_running(host, host.application.status().tasks.len()).await;
    keys
}

fn keys(prefix: &str, count: u64) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}-{number}")).collect()
}

async fn place(caller: &Caller<Customer<Cart>>, keys: &[String]) {
    let caller = caller.clone().with_header("request-id", "order");
    for key in keys {
        caller.tell(key, Command::Place(Cart::default())).await.unwrap();
    }
}

/// `rounds` says of how many of two rounds of orders the standby gets each of the [`TOPICS`].
async fn fail_over(mut simulation: Simulation, rounds: [u64; 4]) {
    let (rng, one_cart) = (simulation.rng.clone(), [Cart::default()]);
    let host = Box::pin(Customer::<Cart>::start(simulation.site("lost"))).await;
    let caller = Customer::<Cart>::connect(&simulation.client).await;
    let mut old = keys("copied", 6);
    place(&caller, &old).await;
    for key in &old {
        expect_paid(&simulation, &caller, key, &one_cart).await;
    }
    let standby = Box::pin(Standby::start(&simulation, "customers")).await;
    let copied_at = simulation.clock.now_ms();
    simulation.clock.sleep(2 * SECOND).await;
    for round in 0..2 {
        let lagging = keys(&format!("round-{round}"), 3 + rng.below(3));
        place(&caller, &lagging).await;
        old.extend(lagging);
        simulation.clock.sleep(Duration::from_millis(100 + rng.below(1_200))).await;
        let topics = Vec::from_iter((0..4).filter(|at| rounds[*at] > round).map(|at| TOPICS[at]));
        Box::pin(standby.copy(&simulation, &topics)).await;
    }
    host.kill();
    drop(caller);
    Box::pin(standby.take_over(&mut simulation)).await;
    if rounds[0] == 0 {
        // The standby's clock is behind, so new commands get earlier times than the lost ones.
        simulation.cluster.node_clock(1).shift_wall_ms(copied_at - simulation.clock.now_ms());
    }

    // The commands that arrive before the host may take all offsets of the lost ones.
    let (caller, new) = (Customer::<Cart>::connect(&simulation.client).await, keys("new", 16));
    let (early, late) = new.split_at(rng.below(17) as usize);
    place(&caller, early).await;
    let host = Box::pin(Customer::<Cart>::start(simulation.site("standby"))).await;
    let stopped = stopped_tasks(&simulation, &host).await;
    place(&caller, late).await;
    if stopped > 0 {
        assert!(host.application.metrics().contains(r#"kind="torn""#));
        let affected = Box::pin(accept(&simulation, "customers", &host)).await;
        assert!(!affected.iter().any(|key| key.starts_with("copied")), "{affected:?}");
        old.retain(|key| !affected.contains(key));
    }
    // An acceptance lasts through a crash, before and after the first commit.
    simulation.clock.sleep(Duration::from_millis(rng.below(200))).await;
    let _host = Box::pin(Customer::<Cart>::start(host.kill())).await;
    place(&caller, &old).await;
    for key in new.iter().chain(&old) {
        expect_paid(&simulation, &caller, key, &one_cart).await;
    }
}

#[test]
fn no_seed_drops_a_new_command_after_a_failover_with_lag() {
    for seed in seeds(0).1 {
        println!("seed {seed}");
        simulate(1, seed, move |simulation| fail_over(simulation, [seed % 2, 2, 2, 2]));
    }
}

#[test]
fn no_seed_tears_an_actor_unreported_in_a_failover_with_lag() {
    for seed in seeds(0).1 {
        println!("seed {seed}");
        let mut rounds = [2, 2, seed / 3 % 3, seed / 9 % 3];
        rounds[1..].rotate_right((seed % 3) as usize);
        simulate(1, seed, move |simulation| fail_over(simulation, rounds));
    }
}

#[test]
fn results_that_were_copied_without_their_changelogs_are_not_applied_twice_unreported() {
    simulate(1, 0, |simulation| fail_over(simulation, [2, 0, 0, 0]));
}

#[test]
fn an_actor_is_listed_if_its_call_has_ended_and_the_result_is_lost() {
    simulate(1, 0, async |mut simulation| {
        let host = Box::pin(Customer::<Cart>::start(simulation.site("earlier"))).await;
        let caller = Customer::<Cart>::connect(&simulation.client).await;
        caller.ask("ann", Command::Place(Cart::default())).await.unwrap();
        host.application.stop().await.unwrap();
        let standby = Box::pin(Standby::start(&simulation, "customers")).await;
        let host = Box::pin(Customer::<Cart>::start(simulation.site("lost"))).await;
        expect_paid(&simulation, &caller, "ann", &[Cart::default()]).await;
        Box::pin(standby.copy(&simulation, &["customers-timers-changelog"])).await;
        host.kill();
        drop(caller);
        Box::pin(standby.take_over(&mut simulation)).await;
        let host = Box::pin(Customer::<Cart>::start(simulation.site("standby"))).await;
        assert_eq!(stopped_tasks(&simulation, &host).await, 1);
        assert!(Box::pin(accept(&simulation, "customers", &host)).await.contains("ann"));
    });
}

#[test]
fn a_count_stops_only_when_its_changelog_is_ahead_and_resumes_when_that_is_accepted() {
    simulate(1, 0, async |mut simulation| {
        // Like release 0.1.3, an instance without transactions commits no ends.
        for guarantee in [Guarantee::ExactlyOnce, Guarantee::AtLeastOnce] {
            let process = simulation.start("earlier", Config::default().guarantee(guarantee)).await;
            simulation.send_lines(5).await;
            simulation.check().await.unwrap();
            process.application.stop().await.unwrap();
        }
        let lost = simulation.start("lost", Config::default()).await;
        assert_eq!(stopped_tasks(&simulation, &lost).await, 0);
        simulation.clock.sleep(SECOND).await;
        let standby = Box::pin(Standby::start(&simulation, "app")).await;
        simulation.send(0, "0 lagging".to_owned()).await;
        simulation.check().await.unwrap();
        Box::pin(standby.copy(&simulation, &["app-counts-changelog"])).await;
        lost.kill();
        Box::pin(standby.take_over(&mut simulation)).await;

        let process =
            simulation.site("standby").start(&word_count(), Config::default()).await.unwrap();
        assert_eq!(stopped_tasks(&simulation, &process).await, 1);
        let tasks = process.application.status().tasks;
        assert!(tasks.values().any(|task| matches!(task.error, Some(Error::Torn(_)))));
        assert_eq!(
            Vec::from_iter(Box::pin(accept(&simulation, "app", &process)).await),
            ["lagging"]
        );
        simulation.send(0, "0 lagging".to_owned()).await;
        let is_counted = || async { simulation.counts().await.get("lagging") == Some(&2) };
        simulation.until("the new line is counted", is_counted).await;
    });
}

/// Runs a host on a new machine until these customers have ordered and paid. No task may stop.
async fn serve(simulation: &Simulation, customers: &[String]) {
    let host = Box::pin(Customer::<Cart>::start(simulation.site("new"))).await;
    assert_eq!(stopped_tasks(simulation, &host).await, 0, "{customers:?}");
    let caller = Customer::<Cart>::connect(&simulation.client).await;
    place(&caller, customers).await;
    for key in customers {
        expect_paid(simulation, &caller, key, &[Cart::default()]).await;
    }
    host.application.stop().await.unwrap();
}

#[test]
fn changelogs_behind_their_offsets_stop_the_task_and_no_command_is_skipped() {
    simulate(1, 0, async |mut simulation| {
        Box::pin(serve(&simulation, &keys("copied", 6))).await;
        let standby = Box::pin(Standby::start(&simulation, "customers")).await;
        let lagging = keys("lagging", 6);
        Box::pin(serve(&simulation, &lagging)).await;
        let offsets = simulation.client.admin().group_offsets("customers").await.unwrap();
        Box::pin(standby.take_over(&mut simulation)).await;
        // Unlike a mirror, a backup can have newer offsets than topics.
        for (at, commit) in offsets {
            let mut request =
                commit_request("customers", None, (&at.topic, at.partition), commit.offset);
            request.topics[0].partitions[0].committed_metadata = Some(commit.metadata);
            let response = simulation.cluster.client("backup").call(1, 9, &request).await.unwrap();
            assert_eq!(response.topics[0].partitions[0].error_code, 0);
        }
        let (caller, new) = (Customer::<Cart>::connect(&simulation.client).await, keys("new", 60));
        place(&caller, &new).await;

        let host = Box::pin(Customer::<Cart>::start(simulation.site("standby"))).await;
        assert!(stopped_tasks(&simulation, &host).await > 0);
        assert!(format!("{:?}", host.application.status()).contains("lacks committed changes"));
        Box::pin(accept(&simulation, "customers", &host)).await;
        for key in &new[..6] {
            expect_paid(&simulation, &caller, key, &[Cart::default()]).await;
        }
    });
}

#[test]
fn a_changelog_that_is_long_enough_but_lacks_its_last_row_stops_the_task() {
    // The committed row's offset has a transaction marker, or another row.
    for (shift, flip) in [(1_u64, 0_u64), (0, 1)] {
        simulate(1, 0, async move |simulation| {
            Box::pin(serve(&simulation, &keys("first", 1))).await;
            let offsets = simulation.client.admin().group_offsets("customers").await.unwrap();
            for (at, commit) in offsets {
                let words = Vec::from_iter(commit.metadata.split(' ').map(|word| {
                    let parts = Vec::from_iter(word.split(':'));
                    let [name, end, sum] = parts[..] else { return word.to_owned() };
                    let [end, sum] = [end, sum].map(|hex| u64::from_str_radix(hex, 16).unwrap());
                    format!("{name}:{:x}:{:x}", end + shift, sum ^ flip)
                }));
                let mut request =
                    commit_request("customers", None, (&at.topic, at.partition), commit.offset);
                request.topics[0].partitions[0].committed_metadata = Some(words.join(" "));
                let response =
                    simulation.cluster.client("backup").call(1, 9, &request).await.unwrap();
                assert_eq!(response.topics[0].partitions[0].error_code, 0);
            }
            let host = Box::pin(Customer::<Cart>::start(simulation.site("restored"))).await;
            assert!(stopped_tasks(&simulation, &host).await > 0);
            assert!(format!("{:?}", host.application.status()).contains("lacks committed changes"));
            Box::pin(accept(&simulation, "customers", &host)).await;
        });
    }
}

#[test]
fn compaction_purged_commands_and_reset_or_deleted_offsets_stop_no_task() {
    simulate(1, 0, async |simulation| {
        let admin = simulation.client.admin();
        let commands = |offset: i64| {
            BTreeMap::from_iter(
                (0..PARTITIONS).map(|index| (TopicPartition::new(TOPICS[0], index), offset)),
            )
        };
        Box::pin(serve(&simulation, &keys("first", 4))).await;
        admin.alter_group_offsets("customers", &commands(0)).await.unwrap();
        Box::pin(serve(&simulation, &keys("reset", 4))).await;
        let eager = [
            ("segment.ms", "500"),
            ("min.cleanable.dirty.ratio", "0"),
            ("delete.retention.ms", "0"),
        ]
        .map(|(name, value)| ConfigChange::Set(name.into(), value.into()));
        for changelog in &TOPICS[1..] {
            admin.alter_topic_configs(changelog, &eager).await.unwrap();
        }
        admin.delete_group("customers").await.unwrap();
        Box::pin(serve(&simulation, &keys("deleted", 4))).await;
        admin.delete_records(&commands(-1)).await.unwrap();
        let is_compacted = || async {
            simulation.clock.sleep(3 * SECOND).await;
            simulation.read(TOPICS[1]).await[0].offset > 0
        };
        simulation.until("the states are compacted", is_compacted).await;
        Box::pin(serve(&simulation, &keys("first", 6))).await;
    });
}
