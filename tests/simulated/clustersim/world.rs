//! The state that all tasks of a run share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Clock, Rng, spawn, watch};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_tests::TestCluster;
use odeon_tests::cluster::History;

use super::known::{Known, Term};
use super::operator::Operator;
use super::random::Choose;
use super::setup::Setup;
use super::topics::{COMPACTED, Setting, Topic};
use super::{Place, invariants, queues};

/// How long a fault waits for an acknowledgement.
const ACK_TIMEOUT: Duration = Duration::from_millis(700);

/// The node and the partition of an acknowledgement.
type Ack = (NodeId, Place);

#[derive(Clone)]
pub struct World {
    pub setup: Arc<Setup>,
    pub cluster: TestCluster,
    pub operator: Operator,
    pub clock: SimClock,
    pub rng: Arc<Rng>,
    pub stopping: Arc<AtomicBool>,
    known: Arc<Mutex<Known>>,
    promises: Arc<watch::Sender<Option<Ack>>>,
}

impl World {
    pub fn new(setup: Setup, clock: &SimClock, rng: &Arc<Rng>, history: &History) -> Self {
        let builder = setup.builder().simulated(clock, rng).watched(history.clone());
        let cluster = if setup.has_store { builder.tiered() } else { builder }.build();
        for id in cluster.ids() {
            for directory in setup.log_dirs.split(',') {
                cluster.set_volume(id, directory, rng.one_of(&[256 << 20, 1 << 30]), rng.below(50));
            }
        }
        let operator = Operator::new(&cluster, rng, setup.topics.clone(), setup.has_store);
        operator.intent().spare = setup.spare;
        operator.intent().excluded.extend(setup.excluded);
        Self {
            setup: Arc::new(setup),
            cluster,
            operator,
            clock: clock.clone(),
            rng: rng.clone(),
            stopping: Arc::default(),
            known: Arc::default(),
            promises: Arc::new(watch::Sender::new(None)),
        }
    }

    /// Starts the nodes. Creates the topics concurrently, so that one metadata change affects many.
    pub async fn start(&self) -> Result<(), String> {
        self.reset_links();
        let boots = (1..=self.setup.nodes).map(|id| spawn(self.cluster.clone().boot(id)));
        for started in join_all(Vec::from_iter(boots)).await {
            started.map_err(|error| error.to_string())??;
        }
        let creations =
            Vec::from_iter(self.setup.topics.iter().map(|topic| topic.create(&self.cluster)));
        join_all(creations).await;
        let names =
            Vec::from_iter((0..self.setup.idle_topics).map(|number| format!("idle-{number}")));
        let creations =
            Vec::from_iter(names.iter().map(|name| self.cluster.create_topic(name, 1, 3)));
        join_all(creations).await;
        Ok(())
    }

    /// Ends the faults of all links, and gives them the run's bandwidth.
    pub fn reset_links(&self) {
        self.cluster.heal();
        for from in self.cluster.ids() {
            for to in self.cluster.ids().filter(|to| *to != from) {
                self.cluster.network().set_bandwidth(from, to, self.setup.bandwidth);
            }
        }
    }

    pub fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    /// The newest metadata that any node has had. Each change is checked before it is returned.
    pub fn image(&self) -> Arc<MetadataImage> {
        let before = self.known().image.clone();
        match (before, self.cluster.newest_image()) {
            (Some(before), now)
                if now
                    .as_ref()
                    .is_none_or(|now| now.position().index <= before.position().index) =>
            {
                before
            }
            (before, now) => {
                let now = now.expect("the cluster has started");
                self.known().image = Some(now.clone());
                invariants::changes::check(self, before.as_ref().unwrap_or(&now), &now);
                now
            }
        }
    }

    pub fn is_over(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Sleeps for a random time of up to `max_ms`.
    pub async fn pause(&self, max_ms: u64) {
        let pause = Duration::from_micros(self.rng.below(max_ms * 1_000) + 100);
        self.clock.sleep(pause).await;
    }

    /// Repeats a check until it passes, and returns its last result.
    pub async fn eventually<T>(
        &self,
        within: Duration,
        mut check: impl FnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = self.clock.monotonic() + within;
        loop {
            match check() {
                Err(_) if self.clock.monotonic() < deadline => {}
                result => return result,
            }
            self.clock.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Chooses an element at random.
    pub fn pick<'a, T>(&self, all: &'a [T]) -> Option<&'a T> {
        all.get(self.rng.below(all.len() as u64) as usize)
    }

    /// Announces an acknowledgement to the faults that wait for one.
    pub fn announce_ack(&self, by: NodeId, place: &Place) {
        if by > 0 {
            self.promises.send_replace(Some((by, place.clone())));
        }
    }

    /// Waits for the next acknowledgement, for at most [`ACK_TIMEOUT`].
    pub async fn next_ack(&self) -> Option<Ack> {
        let mut promises = self.promises.subscribe();
        let next = async {
            let _ = promises.changed().await;
            promises.borrow().clone()
        };
        timeout(&self.clock, ACK_TIMEOUT, next).await.unwrap_or(None)
    }

    /// The term in which a node acts as a partition's leader.
    pub fn term(&self, id: NodeId, place: &Place) -> Option<Term> {
        let routes = self.cluster.with_node(id, |node| node.handle().routing.all())?;
        let mut views = routes.iter().map(|route| &route.view);
        let view = views.find(|view| *view.topic == *place.0 && view.partition == place.1)?;
        Some((view.topic_id, view.leader_epoch))
    }

    /// The epoch in which a node leads a partition, if the newest metadata and the node agree.
    pub fn leads(&self, id: NodeId, place: &Place) -> Option<i32> {
        let (_, epoch) = self.term(id, place)?;
        let image = self.image();
        let partition = image.partition(&place.0, place.1)?;
        (partition.leader == id && partition.leader_epoch == epoch).then_some(epoch)
    }

    /// Returns a partition's current history, if the responses of a leader's term belong to it.
    pub fn history_of(&self, place: &Place, term: Option<Term>) -> Option<Term> {
        self.image();
        let ((topic, epoch), known) = (term?, self.known());
        let first = *known.histories.get(place)?;
        (first.0 == topic && first.1 <= epoch && !known.written_off.contains(&topic))
            .then_some(first)
    }

    /// Cuts a node's power, and checks that everything it counted as synced survives.
    pub fn cut_power(&self, id: NodeId, losing_all: bool) {
        let before = invariants::durable::flushed(self, id);
        self.known().has_lost_power = true;
        match losing_all {
            true => self.cluster.power_cut_losing_all(id),
            false => self.cluster.power_cut(id),
        }
        invariants::durable::check(self, id, &before);
    }

    /// Whether a partition's topic may have had a setting at any time.
    pub fn ever(&self, place: &Place, setting: Setting) -> bool {
        self.operator.intent().ever(&place.0, setting)
    }

    pub fn is_compacted(&self, place: &Place) -> bool {
        self.ever(place, COMPACTED)
    }

    /// The partitions of all topics but the idle ones.
    pub fn all_places(&self) -> Vec<Place> {
        self.places_of(|_| true)
    }

    /// The partitions that have an idempotent producer.
    pub fn places(&self) -> Vec<Place> {
        self.places_of(|topic| topic.is_plain || topic.name == queues::TOPIC)
    }

    /// The partitions that groups consume. They exist throughout the run.
    pub fn group_places(&self) -> Vec<Place> {
        let topic = &self.setup.topics[0];
        (0..topic.partitions).map(|index| (topic.name.to_owned(), index)).collect()
    }

    fn places_of(&self, is_selected: fn(&Topic) -> bool) -> Vec<Place> {
        let (image, mut places) = (self.image(), Vec::new());
        for topic in self.setup.topics.iter().filter(|topic| is_selected(topic)) {
            let count = image.topic(topic.name).map_or(0, |found| found.partition_count());
            places.extend((0..count).map(|index| (topic.name.to_owned(), index)));
        }
        places
    }
}
