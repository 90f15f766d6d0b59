//! Durable actors through restores, mirror failovers and rollbacks, as their payment service sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::Client;
use odeon_kernel::Ambient;
use odeon_mirror::MirrorConfig;
use odeon_streams::{BoxError, Call, Caller, Config, Durable, DurableActor, Effects, Stored};
use odeon_tests::damage::Backup;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::faults::seeds;
use super::{Process, SECOND, Simulation, simulate};
use crate::client_machine::observer;
use crate::mirrorsim::{HandOver, Pair};

/// The charges of an order: two from its command, and one each from a timer, a result, a `send` and an ask.
const CHARGES: [&str; 6] = ["first", "second", "timer", "result", "sent", "asked"];

#[derive(Clone, Default, Serialize, Deserialize)]
struct OldItem {
    order: u32,
}

#[derive(Clone, Serialize, Deserialize)]
struct Item {
    order: u32,
    #[serde(default)]
    currency: String,
}

/// Its new field is set.
impl Default for Item {
    fn default() -> Self {
        Self { order: 0, currency: "EUR".to_owned() }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
enum Stage<I> {
    #[default]
    Empty,
    Open(I),
    Paid(I),
}

#[derive(Clone, Serialize, Deserialize)]
struct Order<I> {
    stage: Stage<I>,
    results: usize,
}

impl<I> Default for Order<I> {
    fn default() -> Self {
        Self { stage: Stage::Empty, results: 0 }
    }
}

#[derive(Serialize, Deserialize)]
enum Command<I> {
    Place(I),
    Charge(String, I),
    Charged(String, I),
    Pay,
    Show,
}

impl<I: Stored> Order<I> {
    const CHARGE: Call<Self, (String, I), ()> =
        Call::new("charge", |(name, item), _| Command::Charged(name, item)).backoff(SECOND, SECOND);
    const ASK: Call<Self, (String, Command<I>), Value> =
        Call::new("ask", |_, _| Command::Show).timeout(SECOND);

    fn actors() -> Durable<Self> {
        Durable::new("orders").partitions(2)
    }
}

impl<I: Stored> DurableActor for Order<I> {
    type Key = String;
    type Command = Command<I>;
    type Reply = Value;

    fn handle(
        &mut self,
        command: Command<I>,
        effects: &mut Effects<'_, Self>,
    ) -> Result<Value, BoxError> {
        match command {
            Command::Place(item) => {
                let (key, charge) = (effects.key().clone(), |name: &str| {
                    Command::Charge(name.into(), item.clone())
                });
                self.handle(charge("first"), effects)?;
                self.handle(charge("second"), effects)?;
                effects.set_timer("pay", SECOND, Command::Pay);
                effects.set_timer("charge", 2 * SECOND, charge("timer"));
                effects.send(&key, charge("sent"));
                effects.call(&Self::ASK, (key, charge("asked")));
                self.stage = Stage::Open(item);
            }
            Command::Charge(name, item) => effects.call(&Self::CHARGE, (name, item)),
            Command::Charged(name, item) => {
                self.results += 1;
                if name == "first" {
                    effects.call(&Self::CHARGE, ("result".into(), item));
                }
            }
            Command::Pay => {
                if let Stage::Open(item) = self.stage.clone() {
                    self.stage = Stage::Paid(item);
                }
            }
            Command::Show => {}
        }
        Ok(json!(self))
    }
}

/// The idempotency key, the name and the item of each attempt. The payment service outlives every cluster.
type Attempts = Arc<Mutex<Vec<(String, String, Value)>>>;

struct Run {
    simulation: Simulation,
    caller: Option<Caller<Order<Item>>>,
    host: Option<Process>,
    attempts: Attempts,
    /// The orders that the current cluster has. Those with an even number have a request id.
    orders: Vec<u32>,
    next_order: u32,
}

impl Run {
    async fn start_host<I: Stored>(&mut self) {
        let attempts = Arc::clone(&self.attempts);
        let actors = Order::<I>::actors().asks(&Order::ASK, &Order::<I>::actors());
        let actors = actors.service(&Order::CHARGE, move |(name, item), attempt| {
            attempts.lock().unwrap().push((attempt.idempotency_key, name, json!(item)));
            let is_lost = attempt.number < 3 && Ambient::current().rng.below(2) == 0;
            std::future::ready(if is_lost { Err("the response was lost".into()) } else { Ok(()) })
        });
        let config = Config::default().session_timeout(2 * SECOND).commit_interval(SECOND / 20);
        let start =
            |client, config| async move { actors.configure(|_| config).start(&client).await };
        let host = self.simulation.site("host").start_with(config, start).await.unwrap();
        self.simulation.until_running(&host, 2).await;
        self.host = Some(host);
    }

    async fn end_host(&mut self, may_kill: bool) {
        let host = self.host.take().unwrap();
        if may_kill && self.simulation.rng.below(2) == 0 {
            host.kill();
        } else {
            host.application.stop().await.unwrap();
        }
    }

    async fn connect(&mut self) {
        let client = Client::with_config(observer(&self.simulation.cluster)).await.unwrap();
        self.caller = Some(Order::actors().connect(&client).await.unwrap());
        self.simulation.client = client;
    }

    async fn place(&mut self, order: u32) {
        let mut caller = self.caller.clone().unwrap();
        if order.is_multiple_of(2) {
            caller = caller.with_header("request-id", "place");
        }
        let item = Item { order, currency: "JPY".into() };
        caller.tell(order.to_string(), Command::Place(item)).await.unwrap();
        self.orders.push(order);
    }

    /// Places new orders, and waits for a random time.
    async fn work(&mut self, most_ms: u64) {
        for _ in 0..2 {
            self.next_order += 1;
            self.place(self.next_order).await;
        }
        let wait = Duration::from_millis(self.simulation.rng.below(most_ms));
        self.simulation.clock.sleep(wait).await;
    }

    async fn roll_back(&mut self) {
        self.end_host(true).await;
        self.start_host::<OldItem>().await;
        self.work(3_000).await;
        self.end_host(true).await;
        self.start_host::<Item>().await;
    }

    /// Works on after a copy was taken, and then loses the cluster. Returns the orders that the copy lacks.
    async fn lose_cluster(&mut self) -> Vec<u32> {
        let copied = self.orders.len();
        if self.host.is_none() {
            self.start_host::<Item>().await;
        }
        self.work(4_000).await;
        self.host.take().unwrap().kill();
        self.caller = None;
        self.simulation.cluster.kill(1);
        self.orders.split_off(copied)
    }

    /// New orders take the offsets of the lost ones. Those with a request id are then sent again.
    async fn resume(&mut self, lost: Vec<u32>) {
        self.connect().await;
        self.work(1).await;
        for order in lost.into_iter().filter(|order| order.is_multiple_of(2)) {
            self.place(order).await;
        }
        self.start_host::<Item>().await;
    }

    async fn restore(&mut self) {
        if self.simulation.rng.below(2) == 0 {
            self.end_host(true).await;
            self.work(1).await;
        }
        let cluster = self.simulation.cluster.clone();
        let backup = Backup::take(&cluster.disk(1).fork(), Path::new("/data")).unwrap();
        let lost = self.lose_cluster().await;
        backup.put_back(cluster.disk(1)).unwrap();
        cluster.recover(1, None).unwrap();
        cluster.restart(1).await;
        self.resume(lost).await;
    }

    /// The copy ends between two transactions, because a failover promises nothing for one that it divides.
    async fn fail_over(&mut self) {
        self.end_host(false).await;
        self.work(1).await;
        let (source, target) =
            (self.simulation.cluster.clone(), self.simulation.builder.clone().start().await);
        let pair = Pair { source, target };
        let copier = pair.copier(MirrorConfig::default());
        let is_copied = || async {
            let mut client = pair.target.client("observer");
            let first = client.committed(1, "orders", "orders-commands", 0).await;
            first.is_ok_and(|offset| offset >= 0)
        };
        pair.until("the offsets are copied, after all records", is_copied).await;
        drop(copier);
        let lost = self.lose_cluster().await;
        pair.hand_over(HandOver::Failover).await;
        self.simulation.cluster = pair.target;
        self.resume(lost).await;
    }

    /// Waits until all orders have ended. Returns the broken rules.
    async fn check(&self) -> BTreeSet<&'static str> {
        let mut broken = BTreeSet::new();
        let mut require = |holds: bool, rule| broken.extend((!holds).then_some(rule));
        for order in &self.orders {
            let show = || self.caller.as_ref().unwrap().ask(order.to_string(), Command::Show);
            let has_ended = || async {
                let has_ended =
                    show().await.unwrap()["results"].as_u64() >= Some(CHARGES.len() as u64);
                self.simulation.clock.sleep(SECOND * u32::from(!has_ended)).await;
                has_ended
            };
            self.simulation.until("the order has ended", has_ended).await;
            let state = show().await.unwrap();
            require(state["results"] == CHARGES.len(), "a result arrived twice");
            require(state["stage"]["Paid"]["currency"] == "JPY", "a state lost a field");
        }
        let (mut keys, mut charges) = (BTreeMap::new(), BTreeMap::new());
        let attempts = self.attempts.lock().unwrap();
        for (key, name, item) in attempts.iter() {
            let charge = (item["order"].as_u64().unwrap() as u32, &**name);
            require(item["currency"] == "JPY", "a charge lost a field");
            require(*keys.entry(charge).or_insert(key) == key, "a charge has two keys");
            require(*charges.entry(key).or_insert(charge) == charge, "two charges share a key");
        }
        for order in &self.orders {
            require(
                CHARGES.iter().all(|name| keys.contains_key(&(*order, *name))),
                "a charge is missing",
            );
        }
        broken
    }
}

#[test]
fn no_seed_changes_an_idempotency_key_or_loses_a_field() {
    for seed in seeds(0).1 {
        println!("seed {seed}");
        let broken = simulate(1, seed, async |simulation| {
            let mut events = vec![0, 1, 2];
            let mut run = Run {
                simulation,
                caller: None,
                host: None,
                attempts: Attempts::default(),
                orders: Vec::new(),
                next_order: 0,
            };
            run.start_host::<Item>().await;
            run.connect().await;
            while !events.is_empty() {
                run.work(1_500).await;
                match events.remove(run.simulation.rng.below(events.len() as u64) as usize) {
                    0 => Box::pin(run.roll_back()).await,
                    1 => Box::pin(run.restore()).await,
                    _ => Box::pin(run.fail_over()).await,
                }
            }
            run.check().await
        });
        assert!(broken.is_empty(), "seed {seed}: {broken:?}");
    }
}

/// Replies with an item. With `true`, it also asks the actors `catalog` for theirs.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shelf<I>(I);

impl<I: Stored + Default> Shelf<I> {
    const ASK: Call<Self, (String, bool), I> = Call::new("ask", |_, _| false);

    async fn start(simulation: &Simulation, name: &'static str) -> Process {
        let actors = Durable::<Self>::new(name)
            .partitions(1)
            .asks(&Self::ASK, &Durable::<Self>::new("catalog"));
        let start =
            |client, config| async move { actors.configure(|_| config).start(&client).await };
        simulation.site(name).start_with(Config::default(), start).await.unwrap()
    }
}

impl<I: Stored + Default> DurableActor for Shelf<I> {
    type Key = String;
    type Command = bool;
    type Reply = I;

    fn handle(&mut self, asks: bool, effects: &mut Effects<'_, Self>) -> Result<I, BoxError> {
        if asks {
            effects.call(&Self::ASK, ("a".into(), false));
        }
        Ok(self.0.clone())
    }
}

#[test]
fn an_old_host_does_not_take_the_reply_of_an_actor_without_its_new_field() {
    simulate(1, 0, async |simulation| {
        let _catalog = Shelf::<Item>::start(&simulation, "catalog").await;
        let shop = Shelf::<OldItem>::start(&simulation, "shop").await;
        let caller =
            Durable::<Shelf<OldItem>>::new("shop").connect(&simulation.client).await.unwrap();
        caller.tell("a", true).await.unwrap();
        let names_field =
            || async { format!("{:?}", shop.application.status()).contains("/ok/currency") };
        simulation.until("the attempt has failed", names_field).await;
    });
}
