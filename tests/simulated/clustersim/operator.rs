//! An operator who changes a cluster at random through the command line. Any command may fail or be interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_actors::goals;
use odeon_actors::impaired_disks::ISOLATION_ENABLE;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::{Rng, spawn};
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::goal::Goal;
use odeon_model::{NodeId, TopicId};
use odeon_tests::TestCluster;

use super::Place;
use super::commands::Command;
use super::invariants::hand_overs;
use super::random::Choose;
use super::topics::{Setting, Topic, conflicts};

const BALANCER_RATE: &str = "odeon.balancer.bytes.per.second";
const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// Rates in bytes per second at which a copy never ends, takes seconds, and is not delayed.
pub const THROTTLES: [&str; 3] = ["100", "4000", "50000000"];
pub const MODES: [&str; 3] = ["off", "repair", "balance"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    ConfigureTopic,
    ConfigureBalancer,
    AddPartitions,
    DeleteRecords,
    RecreateTopic,
    Reassign,
    ChangeFactor,
    Throttle,
    Cancel,
    Elect,
    Rebalance,
    Drain,
    Undrain,
    Decommission,
    AddNode,
}

impl Action {
    pub const ALL: [Self; 15] = [
        Self::ConfigureTopic,
        Self::ConfigureBalancer,
        Self::AddPartitions,
        Self::DeleteRecords,
        Self::RecreateTopic,
        Self::Reassign,
        Self::ChangeFactor,
        Self::Throttle,
        Self::Cancel,
        Self::Elect,
        Self::Rebalance,
        Self::Drain,
        Self::Undrain,
        Self::Decommission,
        Self::AddNode,
    ];
    /// What a second operator may do during any action of the first.
    const OVERLAPPING: [Self; 5] =
        [Self::ChangeFactor, Self::Throttle, Self::Elect, Self::Rebalance, Self::Drain];
}

/// What the operator has asked for. A request counts from before it is sent, because a failed one may take effect.
#[derive(Debug, Default)]
pub struct Intent {
    /// The commands and their results, with the faults between them.
    pub log: Vec<String>,
    /// The actions that have succeeded.
    pub done: Vec<Action>,
    /// The latest action.
    pub current: Option<Action>,
    reassigned: BTreeSet<Place>,
    /// Whether a command has run that may set the replicas of any partition.
    may_have_placed_all: bool,
    settings: BTreeSet<(&'static str, Setting)>,
    /// The numbers of replicas that each topic's partitions may have.
    pub factors: BTreeSet<(&'static str, usize)>,
    pub deleted_topics: BTreeSet<&'static str>,
    pub deleted_before: BTreeMap<Place, i64>,
    pub confirmed_starts: BTreeMap<(TopicId, i32), i64>,
    /// The nodes that the Balancer must leave alone.
    pub excluded: BTreeSet<NodeId>,
    /// The node whose decommission has begun. It is in `decommissioned` once that has succeeded.
    leaving: Option<NodeId>,
    pub decommissioned: BTreeSet<NodeId>,
    /// The node that has not been added yet.
    pub spare: Option<NodeId>,
    /// The nodes that were stopped after their decommission.
    pub retired: BTreeSet<NodeId>,
}

impl Intent {
    /// Whether the operator may have chosen a partition's replicas, which the Balancer then keeps for an hour.
    pub fn may_have_placed(&self, place: &Place) -> bool {
        self.may_have_placed_all || self.reassigned.contains(place)
    }

    /// Whether a topic may have had a setting at any time.
    pub fn ever(&self, topic: &str, setting: Setting) -> bool {
        self.settings.iter().any(|one| one.0 == topic && one.1 == setting)
    }
}

#[derive(Clone)]
pub struct Operator {
    cluster: TestCluster,
    rng: Arc<Rng>,
    /// The first one is never deleted.
    topics: Arc<Vec<Topic>>,
    has_store: bool,
    intent: Arc<Mutex<Intent>>,
}

impl Operator {
    pub fn new(cluster: &TestCluster, rng: &Arc<Rng>, topics: Vec<Topic>, has_store: bool) -> Self {
        let mut intent = Intent::default();
        for topic in &topics {
            intent.settings.extend(topic.configs.iter().map(|one| (topic.name, *one)));
            intent.factors.insert((topic.name, topic.replicas));
        }
        Self {
            cluster: cluster.clone(),
            rng: rng.clone(),
            topics: Arc::new(topics),
            has_store,
            intent: Arc::new(Mutex::new(intent)),
        }
    }

    pub fn intent(&self) -> MutexGuard<'_, Intent> {
        lock(&self.intent)
    }

    /// Adds an event to the history, and to the report of a failed run.
    pub fn record(&self, event: &str) {
        self.cluster.note(|| event.to_owned());
        let now = self.cluster.clock().monotonic().as_secs_f64();
        self.intent().log.push(format!("{now:7.3} {event}"));
    }

    /// The nodes that belong to the cluster.
    pub fn members(&self) -> Vec<NodeId> {
        let intent = self.intent();
        let is_member = |id: &NodeId| intent.spare != Some(*id) && !intent.retired.contains(id);
        self.cluster.ids().filter(is_member).collect()
    }

    pub fn brokers(&self) -> Vec<NodeId> {
        let members = self.members().into_iter();
        members.filter(|id| self.cluster.is_broker(*id)).collect()
    }

    /// Runs a command, given without `odeon`.
    pub async fn run(&self, line: &str) -> Result<(), String> {
        self.record(&format!("odeon {line}"));
        let result = Command::start(&self.cluster, line).await;
        if let Err(error) = &result {
            self.record(&format!("  failed: {error}"));
        }
        result
    }

    /// Performs some of these actions, until the future is dropped.
    pub async fn work(&self, actions: &[Action]) {
        loop {
            let pause = Duration::from_millis(self.rng.below(700));
            self.cluster.clock().sleep(pause).await;
            if let Some(action) = self.rng.any(actions) {
                self.act(action).await;
            }
        }
    }

    /// Performs those of the actions that may overlap with [`Self::work`], until the future is dropped.
    pub async fn overlap(&self, actions: &[Action]) {
        let mut actions = actions.to_vec();
        actions.retain(|action| Action::OVERLAPPING.contains(action));
        loop {
            let pause = Duration::from_millis(self.rng.below(2_500));
            self.cluster.clock().sleep(pause).await;
            if let Some(action) = self.rng.any(&actions) {
                self.act(action).await;
            }
        }
    }

    pub async fn act(&self, action: Action) {
        self.intent().current = Some(action);
        self.intent().may_have_placed_all |= matches!(action, Action::Cancel | Action::Undrain);
        let has_limit = match action {
            // With a low throttle, these would take the whole round.
            Action::ChangeFactor | Action::Rebalance => true,
            Action::Drain | Action::Undrain | Action::Decommission | Action::Throttle => {
                self.rng.one_in(3)
            }
            _ => false,
        };
        let attempt = Box::pin(self.attempt(action));
        let outcome = if has_limit {
            let limit = Duration::from_millis(self.rng.below(2_500));
            let clock = self.cluster.clock();
            timeout(&*clock, limit, attempt).await
        } else {
            Ok(attempt.await)
        };
        match outcome {
            Ok(Some(())) => self.intent().done.push(action),
            Ok(None) => {}
            Err(_) => self.record(&format!("  {action:?} is interrupted")),
        }
    }

    async fn attempt(&self, action: Action) -> Option<()> {
        let (rng, image) = (&self.rng, self.cluster.newest_image()?);
        let plain = Vec::from_iter(self.topics.iter().filter(|topic| topic.is_plain));
        let is_moving = image
            .topics()
            .flat_map(|topic| topic.partitions.values())
            .any(|one| one.is_reassigning());
        let topic = match rng.one_in(2) {
            true => rng.any(&plain)?.clone(),
            false => rng.one_of(&self.topics),
        };
        let node = rng.one_of(&self.brokers());
        let line = match action {
            Action::ConfigureTopic if topic.name == hand_overs::TOPIC => return None,
            Action::ConfigureTopic => self.configure(&topic)?,
            Action::ConfigureBalancer if rng.one_in(2) => {
                format!("cluster config set odeon.balancer.mode={}", rng.one_of(&MODES))
            }
            Action::ConfigureBalancer => {
                format!("cluster config set {BALANCER_RATE}={}", rng.one_of(&THROTTLES))
            }
            Action::AddPartitions => {
                let topic = image
                    .topic(rng.any(&plain)?.name)
                    .filter(|topic| topic.partition_count() < 3)?;
                format!("topic alter {} --partitions {}", topic.name, topic.partition_count() + 1)
            }
            Action::DeleteRecords => return self.delete_records(&image, rng.any(&plain)?).await,
            Action::RecreateTopic => {
                let topic = rng.any(&plain).filter(|topic| topic.name != self.topics[0].name)?;
                self.delete(topic).await.ok()?;
                creation(topic)
            }
            Action::Reassign => self.reassign(&image, &topic)?,
            Action::ChangeFactor => {
                let factor = topic.random_replicas(self.targets().len(), rng);
                self.intent().factors.insert((topic.name, factor));
                // A goal that lacks a node adds what it can, and may then be cancelled.
                if factor == 3 && self.intent().factors.contains(&(topic.name, 1)) {
                    self.intent().factors.insert((topic.name, 2));
                }
                format!("topic alter {} -r {factor} {}", topic.name, self.throttle())
            }
            Action::Throttle | Action::Cancel if !is_moving => {
                // The next attempt then has something to act on.
                let _ = self.run(&self.reassign(&image, &topic)?).await;
                return None;
            }
            Action::Throttle => {
                format!("partition reassignments --throttle {}", rng.one_of(&THROTTLES))
            }
            Action::Cancel => "partition cancel".to_owned(),
            Action::Elect => "partition elect".to_owned(),
            Action::Rebalance => {
                self.intent().excluded.clear();
                format!("cluster rebalance {} {}", self.throttle(), rng.one_of(&["", "--no-wait"]))
            }
            Action::Drain => format!("node drain {node}"),
            Action::Undrain => {
                self.intent().excluded.remove(&node);
                self.intent().decommissioned.remove(&node);
                self.run(&format!("node undrain {node}")).await.ok()?;
                self.intent().leaving.take_if(|id| *id == node);
                return Some(());
            }
            Action::Decommission => return self.decommission(node).await,
            Action::AddNode => {
                let node = self.intent().spare.take()?;
                self.record(&format!("node {node} is added"));
                return spawn(self.cluster.clone().boot(node)).await.ok()?.ok();
            }
        };
        self.run(&line).await.ok()
    }

    fn throttle(&self) -> String {
        match self.rng.one_in(3) {
            true => String::new(),
            false => format!("--throttle {}", self.rng.one_of(&THROTTLES[..2])),
        }
    }

    fn configure(&self, topic: &Topic) -> Option<String> {
        let (setting, mut intent) =
            (self.rng.one_of(&topic.choices(self.has_store)), self.intent());
        if intent
            .settings
            .iter()
            .any(|(name, other)| *name == topic.name && conflicts(*other, setting))
        {
            return None;
        }
        intent.settings.insert((topic.name, setting));
        Some(format!("topic alter {} --set {}={}", topic.name, setting.0, setting.1))
    }

    /// The nodes that may get replicas.
    pub fn targets(&self) -> Vec<NodeId> {
        let mut nodes = self.brokers();
        nodes.retain(|id| self.intent().leaving != Some(*id));
        nodes
    }

    fn reassign(&self, image: &MetadataImage, topic: &Topic) -> Option<String> {
        let index = self.rng.below(image.topic(topic.name)?.partition_count() as u64);
        let nodes = self.rng.shuffled(self.targets());
        let count = match self.rng.one_in(3) {
            true => topic.random_replicas(nodes.len(), &self.rng),
            false => topic.replicas,
        };
        let replicas = Vec::from_iter(nodes.get(..count)?.iter().map(NodeId::to_string)).join(",");
        self.intent().factors.insert((topic.name, count));
        self.intent().reassigned.insert((topic.name.to_owned(), index as i32));
        let (name, throttle) = (topic.name, self.throttle());
        Some(format!(
            "partition reassign {name}:{index} --replicas {replicas} --no-wait {throttle}"
        ))
    }

    async fn delete_records(&self, image: &MetadataImage, topic: &Topic) -> Option<()> {
        let (name, found) = (topic.name, image.topic(topic.name)?);
        let index = self.rng.below(found.partition_count() as u64) as i32;
        let leader = Some(found.partition(index)?.leader).filter(|id| *id > 0)?;
        let end = self.cluster.log(leader, name, index)?.view().high_watermark();
        let offset = self.rng.below(end as u64 + 1) as i64;
        {
            let mut intent = self.intent();
            let before = intent.deleted_before.entry((name.to_owned(), index)).or_default();
            *before = offset.max(*before);
        }
        self.run(&format!("topic delete-records {name}:{index} --before {offset} --execute"))
            .await
            .ok()?;
        self.intent().confirmed_starts.insert((found.id, index), offset);
        Some(())
    }

    pub async fn delete(&self, topic: &Topic) -> Result<(), String> {
        self.intent().deleted_topics.insert(topic.name);
        self.run(&format!("topic delete {} --if-exists", topic.name)).await
    }

    /// Empties one node of the cluster. The next time, stops it unless it is a voter, and unregisters it.
    async fn decommission(&self, node: NodeId) -> Option<()> {
        let emptied = self.intent().decommissioned.first().copied();
        if let Some(node) = emptied {
            if self.cluster.is_voter(node) || !self.cluster.running().contains(&node) {
                return None;
            }
            self.intent().retired.insert(node);
            self.record(&format!("node {node} is stopped permanently"));
            let cluster = self.cluster.clone();
            spawn(async move { cluster.stop(node).await }).await.ok()?;
            return self.run(&format!("node decommission {node}")).await.ok();
        }
        if self.topics.iter().any(|topic| topic.replicas >= self.brokers().len()) {
            return None;
        }
        let node = *self.intent().leaving.get_or_insert(node);
        self.intent().excluded.remove(&node);
        let epoch =
            || Some(self.cluster.newest_image()?.broker(node).filter(|one| !one.fenced)?.epoch);
        let before = epoch();
        let throttle = self.rng.one_of(&["", "--throttle 20000"]);
        self.run(&format!("node decommission {node} {throttle}")).await.ok()?;
        // A node that is down is unregistered instead, and returns as a new one.
        if before.is_some() && before == epoch() {
            self.intent().decommissioned.insert(node);
        }
        Some(())
    }

    /// Tries once to turn the isolation of slow and full disks on or off, if that is a change.
    pub async fn set_isolation(&self, is_on: bool) {
        let is_off = self.cluster.newest_image().is_some_and(|image| {
            let value = image.config_value(&ConfigResource::default_broker(), ISOLATION_ENABLE);
            value.is_some_and(|value| &**value == "false")
        });
        if is_on == is_off {
            let _ = self.run(&format!("cluster config set {ISOLATION_ENABLE}={is_on}")).await;
        }
    }

    /// Lets the moves in progress finish.
    pub async fn lift_throttles(&self) {
        let Some(image) = self.cluster.newest_image() else {
            return;
        };
        for id in self.cluster.running_brokers() {
            if image.config_value(&ConfigResource::broker(id), RATES[0]).is_some() {
                let _ = self
                    .run(&format!("cluster config unset --node {id} {}", RATES.join(" ")))
                    .await;
            }
        }
        let of_moves =
            goals::moves(&image).into_iter().map(|key| goals::Terms::of(&image, key).rate);
        let rates =
            Vec::from_iter(of_moves.chain(goals::list(&image).pending.iter().map(|one| one.rate)));
        if rates.into_iter().flatten().any(|rate| rate < 1 << 30) {
            let _ = self.run("partition reassignments --throttle 1GiB").await;
        }
        let rate = image.config_value(&ConfigResource::default_broker(), BALANCER_RATE);
        let is_moving = !odeon_actors::balancer_moves::recorded(&image).is_empty();
        if is_moving && rate.is_none_or(|rate| **rate != *THROTTLES[2]) {
            let _ = self.run(&format!("cluster config set {BALANCER_RATE}={}", THROTTLES[2])).await;
        }
    }

    /// Lifts the throttles, and tries once to complete what was interrupted.
    pub async fn finish(&self) {
        self.intent().current = None;
        self.lift_throttles().await;
        let Some(image) = self.cluster.newest_image() else {
            return;
        };
        for topic in self.topics.iter() {
            if image.topic(topic.name).is_none()
                && let Err(error) = self.run(&creation(topic)).await
                && error.contains("odeon.limit")
            {
                let _ = self
                    .run("cluster config unset odeon.limit.replicas odeon.limit.metadata.bytes")
                    .await;
            }
        }
        let status = self
            .cluster
            .controller()
            .and_then(|id| self.cluster.with_node(id, |node| node.handle().balancer.get()));
        for one in goals::list(&image).pending {
            if status.iter().any(|status| one.goal.decode_problem(&status.problems).is_some()) {
                if let Goal::Drain(node) = one.goal {
                    self.intent().excluded.remove(&node);
                }
                let _ = self.run(&format!("cluster goals --cancel {}", one.goal.name())).await;
            }
        }
        let retired = self.intent().retired.clone();
        for node in retired {
            if image.broker(node).is_some() {
                let _ = self.run(&format!("node decommission {node}")).await;
            }
        }
    }
}

fn creation(topic: &Topic) -> String {
    let configs =
        Vec::from_iter(topic.configs.iter().map(|(key, value)| format!("-c {key}={value}")));
    let Topic { name, partitions, replicas, .. } = topic;
    format!("topic create {name} -p {partitions} -r {replicas} {}", configs.join(" "))
}
