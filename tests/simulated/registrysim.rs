//! The schema registry on a simulated cluster, with kills, power loss and network partitions from a seed.
//!
//! `cargo xtask sim --suite registry` runs many seeds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use odeon_kernel::Rng;
use odeon_kernel::sim::{self, Bug, SimClock, plant};
use odeon_registry::{Request, Unrestricted};
use odeon_tests::cluster::{ClusterBuilder, TestCluster};
use serde_json::{Value, json};

use crate::seeds;

mod identity;
mod topic;
mod validation;

const TOPIC: &str = "_schemas";

struct Simulation {
    cluster: TestCluster,
    rng: Arc<Rng>,
    /// The subject and the schema of each acknowledged id.
    acknowledged: Mutex<BTreeMap<i64, (String, Value)>>,
}

fn simulate<T: Send + 'static, F: Future<Output = T> + Send>(
    seed: u64,
    scenario: impl FnOnce(Simulation) -> F + Send + 'static,
) -> T {
    let (clock, rng) = (SimClock::new(1_800_000_000_000), Arc::new(Rng::from_seed(seed)));
    let builder = ClusterBuilder::new(3).simulated(&clock, &rng).latency(Duration::from_millis(2));
    let builder = builder.set("log.cleaner.backoff.ms", "1000");
    sim::run(&clock, &rng.clone(), async move {
        let cluster = builder.start().await;
        Box::pin(scenario(Simulation { cluster, rng, acknowledged: Mutex::default() })).await
    })
}

/// Schemas of different sizes are incompatible.
fn fixed(size: i32) -> Value {
    json!({"schema": json!({"type": "fixed", "name": "shop.F", "size": size}).to_string()})
}

impl Simulation {
    /// A node that is down has status 503.
    async fn send(&self, node: i32, line: &str, body: Value) -> (u16, Value) {
        let Some(registry) = self.cluster.with_node(node, |node| node.gateway().registry.clone())
        else {
            return (503, Value::Null);
        };
        let (method, target) = line.split_once(' ').unwrap();
        let response = registry
            .request(Request::new(method, target, body.to_string()), Arc::new(Unrestricted))
            .await;
        (response.status, response.body.parse().unwrap())
    }

    async fn get(&self, node: i32, path: &str) -> (u16, Value) {
        self.send(node, &format!("GET {path}"), Value::Null).await
    }

    async fn register(&self, node: i32, subject: &str, size: i32) -> (u16, Value) {
        self.send(node, &format!("POST /subjects/{subject}/versions"), fixed(size)).await
    }

    async fn sleep_up_to(&self, ms: u64) {
        self.cluster.clock().sleep(Duration::from_millis(self.rng.below(ms))).await;
    }

    /// Registers a schema of this node's own, and if that wins, reads it from every node.
    async fn compete(&self, node: i32, round: i32) -> Result<(), String> {
        let subject = format!("s{round}");
        let (id, schema) = match self.register(node, &subject, 10 * round + node).await {
            (200, body) => (body["id"].as_i64().unwrap(), body["schema"].clone()),
            (409 | 503, _) => return Ok(()),
            other => return Err(format!("a registration got {other:?}")),
        };
        if self.acknowledged.lock().unwrap().insert(id, (subject, schema.clone())).is_some() {
            return Err(format!("the id {id} has two schemas"));
        }
        let (path, schema) = (&format!("/schemas/ids/{id}"), &schema);
        let reads = self.cluster.ids().map(|node| async move {
            match self.get(node, path).await {
                (200, body) if body["schema"] != *schema => {
                    Err(format!("the id {id} has two schemas"))
                }
                (200 | 503, _) => Ok(()),
                (status, _) => {
                    Err(format!("the acknowledged id {id} got {status} from node {node}"))
                }
            }
        });
        try_join_all(reads).await.map(drop)
    }

    /// One fault, mostly of the topic's leader, which has ended when this returns.
    async fn fault(&self) -> Result<(), String> {
        let cluster = &self.cluster;
        let leader =
            cluster.leader_of(TOPIC, 0).filter(|(leader, _)| *leader > 0 && self.rng.below(3) > 0);
        let victim = leader.map_or(1 + self.rng.below(3) as i32, |(leader, _)| leader);
        self.sleep_up_to(40).await;
        match self.rng.below(7) {
            0 => cluster.kill(victim),
            1 => cluster.power_cut(victim),
            2 => cluster.ids().for_each(|node| cluster.power_cut(node)),
            3 => cluster.cut(victim, victim % 3 + 1),
            4 => {
                let tree = cluster.with_node(victim, |node| node.supervisor().clone()).unwrap();
                tree.kill("Edge/Registry/Reader", Duration::from_secs(5)).await.unwrap();
            }
            _ => cluster.isolate(victim),
        }
        self.sleep_up_to(12_000).await;
        cluster.heal();
        let stopped = cluster.ids().filter(|node| !cluster.is_on(*node));
        try_join_all(stopped.map(|node| cluster.clone().boot(node))).await.map(drop)
    }

    /// Checks that all nodes agree, have every acknowledged schema, and let one schema win in each subject.
    async fn check(&self) -> Result<(), String> {
        let mut lists = Vec::new();
        for node in self.cluster.ids() {
            assert_eq!(self.register(node, "last", 0).await.0, 200);
            lists.push(self.get(node, "/schemas").await.1);
        }
        assert!(lists.iter().all(|list| *list == lists[0]), "the nodes disagree");
        let mut stored = BTreeMap::new();
        for one in lists[0].as_array().unwrap() {
            let content = (one["subject"].as_str().unwrap().to_owned(), one["schema"].clone());
            if one["version"] != 1 || stored.insert(one["id"].as_i64().unwrap(), content).is_some()
            {
                return Err(format!("an id or a subject has two schemas: {one}"));
            }
        }
        let acknowledged = self.acknowledged.lock().unwrap();
        assert!(acknowledged.len() > 5, "too few registrations succeeded");
        let lost = acknowledged.iter().find(|(id, content)| stored.get(id) != Some(content));
        lost.map_or(Ok(()), |lost| Err(format!("{lost:?} was lost")))
    }
}

fn run_seed(seed: u64) -> Result<(), String> {
    simulate(seed, async |simulation| {
        let simulation = &simulation;
        for fault in 0..4 {
            // Three rounds race with the start of the fault, and three begin later.
            let rounds = (0..6).map(|round| async move {
                simulation.sleep_up_to(if round < 3 { 30 } else { 8_000 }).await;
                try_join_all((1..=3).map(|node| simulation.compete(node, 6 * fault + round))).await
            });
            try_join(try_join_all(rounds), simulation.fault()).await?;
        }
        simulation.check().await
    })
}

#[test]
fn no_seed_loses_a_schema_or_gives_an_id_twice() {
    seeds::run_all(seeds::selected(0..1), |seed| {
        println!("seed {seed}");
        assert_eq!(run_seed(seed), Ok(()), "seed {seed}");
    });
}

#[test]
fn injected_bugs_are_found() {
    for (bug, symptom) in
        [(Bug::UnconditionalAppend, "two schemas"), (Bug::UnconfirmedLeader, "got 404")]
    {
        let _injected = plant(bug);
        let found = seeds::to_search()
            .find_map(|seed| run_seed(seed).err().filter(|error| error.contains(symptom)));
        assert!(found.is_some(), "no seed finds {bug:?}");
    }
}
