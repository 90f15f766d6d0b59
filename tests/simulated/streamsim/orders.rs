//! Durable actors that call a payment service and ask each other, under the random faults of hosts and brokers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{Client, ConfigChange};
use odeon_streams::{
    AskError, BoxError, Call, CallError, Config, Durable, DurableActor, Effects, Error,
    ProblemKind, Text, Topic,
};
use serde::{Deserialize, Serialize};

use super::faults::{Run, Workload, seeds};
use super::{Process, SECOND, Site, simulate, text};
use crate::client_machine::observer;

thread_local! {
    /// The idempotency keys of each order that the payment service has seen. A simulation has one thread.
    static CHARGES: RefCell<BTreeMap<String, BTreeSet<String>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The actor `stock` counts reservations, and every other is an order.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop(u32);

#[derive(Serialize, Deserialize)]
enum Command {
    Place,
    Reserve(u32),
    Reserved(Result<u32, CallError>),
    Charged(Result<(), CallError>),
    Print(usize),
}

const RESERVE: Call<Shop, (String, Command), u32> =
    Call::new("reserve", |_, result| Command::Reserved(result)).timeout(SECOND);
const CHARGE: Call<Shop, String, ()> =
    Call::new("charge", |_, result| Command::Charged(result)).timeout(SECOND);

fn receipts() -> Topic<String, String> {
    Topic::new("copies", Text)
}

impl DurableActor for Shop {
    type Key = String;
    type Command = Command;
    type Reply = u32;

    fn handle(
        &mut self,
        command: Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<u32, BoxError> {
        match command {
            Command::Place => effects.call(&RESERVE, ("stock".to_owned(), Command::Reserve(1))),
            Command::Reserve(count) => self.0 += count,
            Command::Reserved(result) => {
                effects.call(&CHARGE, result.map(|_| effects.key().clone())?)
            }
            Command::Charged(result) => {
                effects.emit(&receipts(), effects.key().clone(), format!("{result:?}"))
            }
            Command::Print(bytes) => {
                self.0 += 1;
                effects.emit(&receipts(), effects.key().clone(), "x".repeat(bytes));
            }
        }
        Ok(self.0)
    }
}

fn shop(name: &str) -> Durable<Shop> {
    Durable::new(name).partitions(2).output(&receipts())
}

pub async fn start_host(site: &Site, config: Config) -> Result<Process, Error> {
    let start = |client, config| async move {
        let orders =
            shop("shop").asks(&RESERVE, &shop("shop")).service(&CHARGE, async |order, attempt| {
                CHARGES.with_borrow_mut(|charges| {
                    charges.entry(order).or_default().insert(attempt.idempotency_key)
                });
                match attempt.number {
                    1 => Err("the response was lost".into()),
                    2 => std::future::pending().await,
                    _ => Ok(()),
                }
            });
        orders.configure(|_| config).start(&client).await
    };
    site.start_with(config.commit_interval(SECOND / 200), start).await
}

#[test]
fn no_seed_loses_or_repeats_a_reservation_or_a_charge() {
    let (faults, seeds) = seeds(1);
    for seed in seeds {
        println!("seed {seed}");
        simulate(3, seed, async move |simulation| {
            CHARGES.take();
            let (client, rng) = (simulation.client.clone(), simulation.rng.clone());
            let mut run = Run::new(simulation, Workload::Orders, 2, |_| {}).await;
            let (orders, mut expected) = (shop("shop").connect(&client).await.unwrap(), Vec::new());
            for fault in 0..faults {
                for order in (0..4).map(|number| format!("{fault}-{number}")) {
                    orders.tell(&order, Command::Place).await.unwrap();
                    expected.push((order, "Ok(())".to_owned()));
                    run.work(0, 500).await;
                }
                run.fault(rng.below(8)).await;
            }
            let simulation = &run.simulation;
            let have_ended = || async {
                simulation.clock.sleep(SECOND).await;
                simulation.read("copies").await.len() >= expected.len()
            };
            simulation.until("all orders have ended", have_ended).await;
            assert_eq!(orders.ask("stock", Command::Reserve(0)).await, Ok(expected.len() as u32));
            let records = simulation.read("copies").await.into_iter();
            let mut ended = Vec::from_iter(
                records.map(|one| (text(one.key.as_ref()), text(one.value.as_ref()))),
            );
            ended.sort();
            expected.sort();
            assert_eq!(ended, expected);
            let keys = Vec::from_iter(CHARGES.take().into_values().flatten());
            assert_eq!((keys.len(), BTreeSet::from_iter(&keys).len()), (ended.len(), ended.len()));
        });
    }
}

#[test]
fn records_that_the_brokers_reject_fail_only_their_commands() {
    simulate(1, 0, async |simulation| {
        let (client, site) = (&simulation.client, simulation.site("host"));
        let host = start_host(&site, Config::default()).await.unwrap();
        let actors = shop("shop").connect(client).await.unwrap();
        let limit = ConfigChange::Set("max.message.bytes".into(), "5000".into());
        client.admin().alter_topic_configs("copies", &[limit]).await.unwrap();
        let is_large = |number| number % 33 == 7;
        let print =
            |number| actors.ask("ann", Command::Print(if is_large(number) { 6_000 } else { 100 }));
        let replies = futures_util::future::join_all((0..100).map(print)).await;
        for (number, reply) in replies.iter().enumerate() {
            let is_rejected = matches!(reply, Err(AskError::Failed(reason)) if reason.contains("MESSAGE_TOO_LARGE"));
            assert!(
                if is_large(number) { is_rejected } else { reply.is_ok() },
                "{number}: {reply:?}"
            );
        }
        assert_eq!(actors.ask("ann", Command::Reserve(0)).await, Ok(97));
        assert_eq!(simulation.read("copies").await.len(), 97);
        let tasks = host.application.status().tasks;
        let problem = tasks.values().flat_map(|task| &task.problems).next().unwrap();
        assert_eq!((problem.kind, &*problem.key), (ProblemKind::Rejected, "ann"));
        assert!(host.application.metrics().contains(r#"kind="rejected",key="ann"} 1"#));
    });
}

#[test]
fn two_types_that_send_to_each_other_start_in_any_order() {
    simulate(1, 0, async |simulation| {
        let (client, mut hosts) = (&simulation.client, Vec::new());
        // Neither side knows the other's number of partitions.
        for (name, partitions, other) in [("a", 1, "b"), ("b", 3, "a")] {
            let actors = shop(name).partitions(partitions).output(&shop(other).commands());
            let start =
                |client, config| async move { actors.configure(|_| config).start(&client).await };
            hosts.push(simulation.site(name).start_with(Config::default(), start).await.unwrap());
        }
        for name in ["a", "b"] {
            let actors = shop(name).connect(client).await.unwrap();
            assert_eq!(actors.ask("stock", Command::Reserve(2)).await, Ok(2));
        }
    });
}

#[test]
fn a_state_file_is_not_used_with_a_recovered_cluster_whose_changelog_may_differ() {
    simulate(1, 0, async |simulation| {
        let (cluster, site) = (&simulation.cluster, simulation.site("host"));
        for (count, is_recovered) in [(1, false), (2, false), (3, true)] {
            if is_recovered {
                cluster.stop(1).await;
                cluster.recover(1, None).unwrap();
                cluster.restart(1).await;
            }
            let host = start_host(&site, Config::default()).await.unwrap();
            let client = Client::with_config(observer(cluster)).await.unwrap();
            let actors = shop("shop").connect(&client).await.unwrap();
            assert_eq!(actors.ask("stock", Command::Reserve(1)).await, Ok(count));
            // Each earlier run has written a state, an offset and two transaction markers.
            assert_eq!(
                host.restored() >= 4 * u64::from(count - 1).max(1),
                is_recovered,
                "{}",
                host.restored()
            );
            host.application.stop().await.unwrap();
        }
    });
}
