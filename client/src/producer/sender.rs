//! The sender task: it connects to leaders, drains the queues and handles the responses.
//!
//! One task owns the state. Slow work (connecting, requesting metadata or a producer id, waiting for a response) runs
//! in the background and reports an [`Event`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::Backoff;
use odeon_model::{NodeId, TopicId, TopicPartition};
use odeon_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use tokio::sync::mpsc;

use super::batch::{Batch, Identity, Stamp};
use super::record::BatchWritten;
use super::request::{BatchResults, build};
use super::transaction::Ongoing;
use super::{Acks, ProducerConfig, Shared, Target};
use crate::client::found;
use crate::connection::Connection;
use crate::error::check;
use crate::pool::Pool;
use crate::{Client, ClientError};

mod results;

/// The result of background work.
enum Event {
    Connected(NodeId, Result<Connection, ClientError>),
    Answered {
        node: NodeId,
        batches: Vec<Batch>,
        topic_ids: HashMap<Arc<str>, TopicId>,
        answer: Result<ProduceResponse, ClientError>,
    },
    /// Batches with `acks=0` were written to the connection, or that failed.
    Left(NodeId, Vec<Batch>, Result<(), ClientError>),
    /// A metadata refresh ended, with an error for each topic that it did not find.
    Refreshed(HashMap<Arc<str>, ClientError>),
    Identified(Result<Identity, ClientError>),
}

/// A broker, as the sender uses it.
struct Node {
    connection: Option<Connection>,
    connecting: bool,
    in_flight: usize,
    not_before: Duration,
    backoff: Backoff,
}

/// The source and state of the producer id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Identification {
    /// Idempotence is off.
    Unused,
    /// The open transaction provides it.
    OfTransaction,
    /// It must be requested at this time.
    Wanted(Duration),
    /// InitProducerId is in flight.
    Asked,
    /// It is in use.
    Have(Identity),
    /// It is replaced once nothing is in flight.
    Leaving,
}

/// The failures that currently keep batches from being sent.
#[derive(Debug, Default)]
struct Obstacles {
    /// Why the producer has no producer id.
    identity: Option<ClientError>,
    /// Why the last metadata refresh did not find a topic.
    topics: HashMap<Arc<str>, ClientError>,
    /// Why there is no connection to a broker.
    brokers: HashMap<NodeId, ClientError>,
}

/// The state of the task.
pub(super) struct Sender {
    client: Client,
    config: ProducerConfig,
    shared: Arc<Shared>,
    pool: Arc<Pool>,
    nodes: BTreeMap<NodeId, Node>,
    identification: Identification,
    obstacles: Obstacles,
    refreshing: bool,
    refresh_not_before: Duration,
    refresh_backoff: Backoff,
    events: mpsc::UnboundedReceiver<Event>,
    events_in: mpsc::UnboundedSender<Event>,
}

impl Sender {
    pub(super) fn new(client: Client, config: ProducerConfig, shared: Arc<Shared>) -> Self {
        let (events_in, events) = mpsc::unbounded_channel();
        let identification = if shared.transactional_id.is_some() {
            Identification::OfTransaction
        } else if config.is_idempotent() {
            Identification::Wanted(Duration::ZERO)
        } else {
            Identification::Unused
        };
        Self {
            pool: Arc::new(client.new_pool()),
            refresh_backoff: client.backoff(),
            client,
            config,
            shared,
            nodes: BTreeMap::new(),
            identification,
            obstacles: Obstacles::default(),
            refreshing: false,
            refresh_not_before: Duration::ZERO,
            events,
            events_in,
        }
    }

    /// Runs until the producer is closed and all batches are finished.
    pub(super) async fn run(mut self) {
        loop {
            let now = self.now();
            let wake = self.step(now);
            if self.is_over() {
                return self.drain_connections().await;
            }
            let pause = wake.map_or(Duration::from_secs(3600), |at| at.saturating_sub(now));
            let clock = Arc::clone(self.client.clock());
            tokio::select! {
                biased;
                event = self.events.recv() => self.take(event),
                () = self.shared.wake.notified() => {}
                () = clock.sleep(pause) => {}
            }
            while let Ok(event) = self.events.try_recv() {
                self.take(Some(event));
            }
        }
    }

    fn is_over(&self) -> bool {
        let accumulator = self.shared.lock();
        accumulator.closed && accumulator.is_idle()
    }

    /// With `acks=0`, only the response to a later request proves that the broker has read the batches.
    async fn drain_connections(&self) {
        if self.config.acks != Acks::None {
            return;
        }
        let open = self.nodes.values().filter_map(|node| node.connection.as_ref());
        join_all(open.map(Connection::drain)).await;
    }

    fn now(&self) -> Duration {
        self.client.clock().monotonic()
    }

    /// Sends the batches that are ready. Returns when to run again.
    fn step(&mut self, now: Duration) -> Option<Duration> {
        self.drop_aborted();
        self.expire(now);
        let mut wake = self.maintain_identity(now);
        let Some(identity) = self.identity() else {
            let expiry = self.shared.lock().next_expiry(&self.shared.rules);
            return earlier(wake, expiry);
        };
        loop {
            let shared = Arc::clone(&self.shared);
            let mut accumulator = shared.lock();
            let cluster = self.client.cluster();
            let drained =
                accumulator.drain(now, &shared.rules, identity, |partition| {
                    match cluster.leader(&partition.topic, partition.partition) {
                        Some((leader, _)) => self.target(leader, now, &mut wake),
                        None => Target::Unknown,
                    }
                });
            drop(accumulator);
            wake = earlier(wake, drained.wake);
            if !drained.unknown.is_empty() {
                wake = earlier(wake, self.refresh(drained.unknown, now));
            }
            if drained.requests.is_empty() {
                return wake;
            }
            for (node, batches) in drained.requests {
                self.send(node, batches);
            }
        }
    }

    /// Fails the queued batches of a transaction that can only be aborted.
    fn drop_aborted(&self) {
        let mut accumulator = self.shared.lock();
        let transaction = accumulator.transaction.as_ref();
        if let Some(error) = transaction.and_then(Ongoing::refusal) {
            accumulator.give_up_queued(&error);
        }
    }

    /// Fails a batch.
    fn give_up(&mut self, batch: Batch, error: ClientError) {
        if batch.stamp.is_some() {
            self.abandon_identity();
        }
        self.shared.lock().finish(batch, Err(error));
    }

    /// Whether `node` takes a request now; begins to connect if need be.
    fn target(&mut self, id: NodeId, now: Duration, wake: &mut Option<Duration>) -> Target {
        let (client, limit) = (&self.client, self.shared.rules.max_in_flight);
        let node = self.nodes.entry(id).or_insert_with(|| Node {
            connection: None,
            connecting: false,
            in_flight: 0,
            not_before: Duration::ZERO,
            backoff: client.backoff(),
        });
        match &node.connection {
            Some(connection) if !connection.is_closed() => {
                let throttled_until = connection.throttled_until();
                return if throttled_until > now {
                    *wake = earlier(*wake, Some(throttled_until));
                    Target::Busy
                } else if node.in_flight < limit {
                    Target::Node(id)
                } else {
                    Target::Busy
                };
            }
            // Its SASL session is about to expire. The requests in flight finish before a new connection is opened.
            Some(connection) if !connection.has_ended() && node.in_flight > 0 => {
                return Target::Busy;
            }
            _ if node.connecting => return Target::Busy,
            _ if node.not_before > now => {
                *wake = earlier(*wake, Some(node.not_before));
                return Target::Busy;
            }
            _ => {}
        }
        let cluster = client.cluster();
        let Some(address) = cluster.address(id).cloned() else {
            return Target::Unknown;
        };
        // The closed connection stays until it is replaced: batches of this round may be meant for it, and fail with
        // it.
        node.connecting = true;
        let has_ended = node.connection.as_ref().is_some_and(Connection::has_ended);
        let (pool, events) = (Arc::clone(&self.pool), self.events_in.clone());
        odeon_kernel::spawn(async move {
            let _ = events.send(Event::Connected(id, pool.get(&address).await));
        });
        if has_ended && self.config.acks == Acks::None {
            // With `acks=0`, a broker reports an error by disconnecting, so it may no longer be the leader.
            self.forget_leadership_of(id);
        }
        Target::Busy
    }

    /// Asks for the leaders of `topics`; returns when to try, if that is not now.
    fn refresh(&mut self, topics: BTreeSet<Arc<str>>, now: Duration) -> Option<Duration> {
        if self.refreshing {
            return None;
        }
        if self.refresh_not_before > now {
            return Some(self.refresh_not_before);
        }
        self.refreshing = true;
        let (client, events) = (self.client.clone(), self.events_in.clone());
        odeon_kernel::spawn(async move {
            let names: Vec<&str> = topics.iter().map(|name| &**name).collect();
            let learned = client.refresh_elsewhere(&names).await;
            let errors = topics.iter().filter_map(|name| {
                let topic =
                    learned.as_ref().map_err(Clone::clone).and_then(|learned| found(learned, name));
                Some((Arc::clone(name), topic.err()?))
            });
            let _ = events.send(Event::Refreshed(errors.collect()));
        });
        None
    }

    /// Builds and sends one request.
    fn send(&mut self, id: NodeId, drained: Vec<(Batch, Option<Stamp>)>) {
        let mut batches = Vec::with_capacity(drained.len());
        for (mut batch, stamp) in drained {
            match batch.bytes(stamp, self.config.compression) {
                Ok(_) => {
                    batch.attempts += 1;
                    batch.is_unwritten = false;
                    batches.push(batch);
                }
                Err(error) => {
                    self.abandon_identity();
                    self.shared.lock().finish(batch, Err(error.into()));
                }
            }
        }
        let cluster = self.client.cluster();
        let Some(node) = self.nodes.get_mut(&id).filter(|_| !batches.is_empty()) else {
            return;
        };
        let connection = node.connection.clone().expect("a target is connected");
        let acks = self.config.acks.code();
        let timeout = self.config.request_timeout.min(self.config.delivery_timeout);
        let transactional_id = self.shared.transactional_id.as_deref();
        let (request, newest) = build(&batches, &cluster, acks, timeout, transactional_id);
        let topics = request.topic_data.iter();
        let topic_ids =
            topics.map(|topic| (Arc::from(topic.name.as_str()), topic.topic_id)).collect();
        let version = connection.version_up_to::<ProduceRequest>(newest);
        node.in_flight += 1;
        let events = self.events_in.clone();
        if self.config.acks == Acks::None {
            let leaving =
                version.and_then(|one| connection.submit_unanswered(&request, one, timeout));
            odeon_kernel::spawn(async move {
                let left = match leaving {
                    Ok(leaving) => leaving.await,
                    Err(error) => Err(error),
                };
                let _ = events.send(Event::Left(id, batches, left));
            });
            return;
        }
        let pending = version.and_then(|version| connection.submit(&request, version));
        odeon_kernel::spawn(async move {
            let answer = match pending {
                Ok(pending) => pending.wait(timeout).await,
                Err(error) => Err(error),
            };
            let _ = events.send(Event::Answered { node: id, batches, topic_ids, answer });
        });
    }

    fn landed(&mut self, node: NodeId) {
        if let Some(node) = self.nodes.get_mut(&node) {
            node.in_flight = node.in_flight.saturating_sub(1);
        }
    }

    fn sent_unanswered(&mut self, batches: Vec<Batch>, left: Result<(), ClientError>) {
        for batch in batches {
            match &left {
                Ok(()) => {
                    let written = BatchWritten::at(-1, -1);
                    self.shared.lock().finish(batch, Ok(written));
                }
                Err(error) => self.try_again(batch, error.clone()),
            }
        }
    }

    fn take(&mut self, event: Option<Event>) {
        match event {
            // The sender holds the other end itself.
            None => {}
            Some(Event::Connected(id, result)) => {
                let Some(node) = self.nodes.get_mut(&id) else {
                    return;
                };
                node.connecting = false;
                match result {
                    Ok(connection) => {
                        self.obstacles.brokers.remove(&id);
                        node.connection = Some(connection);
                        node.backoff = self.client.backoff();
                    }
                    Err(error) => {
                        let transactional_id = self.shared.transactional_id.as_deref();
                        tracing::debug!(%error, transactional_id, broker = id, "producer failed to connect");
                        let pause = node.backoff.next_delay();
                        node.not_before = self.client.clock().monotonic() + pause;
                        self.forget_leadership_of(id);
                        self.shared.lock().last_error = Some(error.to_string());
                        self.obstacles.brokers.insert(id, error);
                    }
                }
            }
            Some(Event::Answered { node, batches, topic_ids, answer }) => {
                self.landed(node);
                match answer {
                    Ok(response) => {
                        self.apply_results(batches, BatchResults::read(response), &topic_ids)
                    }
                    Err(error) => {
                        self.begin_transaction();
                        for batch in batches {
                            self.client.forget_leader(&batch.partition);
                            self.try_again(batch, error.clone());
                        }
                    }
                }
            }
            Some(Event::Left(node, batches, left)) => {
                self.landed(node);
                self.sent_unanswered(batches, left);
            }
            Some(Event::Refreshed(errors)) => {
                self.refreshing = false;
                match errors.iter().min_by_key(|(topic, _)| *topic) {
                    None => self.refresh_backoff = self.client.backoff(),
                    Some((topic, error)) => {
                        let transactional_id = self.shared.transactional_id.as_deref();
                        tracing::debug!(%error, transactional_id, %topic, "producer failed to refresh topic metadata");
                        self.shared.lock().last_error = Some(error.to_string());
                    }
                }
                self.obstacles.topics = errors;
                let pause = self.refresh_backoff.next_delay();
                self.refresh_not_before = self.now() + pause;
            }
            Some(Event::Identified(result)) => self.identified(result),
        }
    }

    /// The leader may be another broker by now.
    fn forget_leadership_of(&self, id: NodeId) {
        for topic in self.client.cluster().topics() {
            let partitions = topic.partitions.iter();
            for one in partitions.filter(|one| one.leader == Some(id)) {
                let partition = TopicPartition::new(Arc::clone(&topic.name), one.index);
                self.client.forget_leader(&partition);
            }
        }
    }

    /// The identity for the next batches. The outer `None` means that nothing may be sent now.
    fn identity(&self) -> Option<Option<Identity>> {
        match self.identification {
            Identification::Unused => Some(None),
            Identification::Have(identity) => Some(Some(identity)),
            Identification::OfTransaction => {
                let accumulator = self.shared.lock();
                let transaction = accumulator.transaction.as_ref()?;
                Some(Some(transaction.identity))
            }
            _ => None,
        }
    }

    /// Something was sent, and may have made the coordinator begin the transaction.
    fn begin_transaction(&self) {
        if let Some(transaction) = &mut self.shared.lock().transaction {
            transaction.is_begun = true;
        }
    }

    /// Abandons the producer id. The broker may have seen sequence numbers that are not sent again, or may wait for
    /// them, so later batches need new ones. A transaction gets them when it is aborted.
    fn abandon_identity(&mut self) {
        if let Identification::Have(_) = self.identification {
            self.identification = Identification::Leaving;
        }
    }

    /// Requests a producer id if one is needed. Returns when to do so, if that is later.
    fn maintain_identity(&mut self, now: Duration) -> Option<Duration> {
        if self.identification == Identification::Leaving {
            let mut accumulator = self.shared.lock();
            if !accumulator.nothing_in_flight() {
                return None;
            }
            accumulator.restart_sequences();
            self.identification = Identification::Wanted(now);
        }
        let Identification::Wanted(at) = self.identification else {
            return None;
        };
        if !self.shared.lock().has_queued() {
            return None;
        }
        if at > now {
            return Some(at);
        }
        self.identification = Identification::Asked;
        let (client, events) = (self.client.clone(), self.events_in.clone());
        odeon_kernel::spawn(async move {
            let _ = events.send(Event::Identified(identify(&client).await));
        });
        None
    }

    fn identified(&mut self, result: Result<Identity, ClientError>) {
        self.obstacles.identity = result.as_ref().err().cloned();
        self.identification = match result {
            Ok(identity) => Identification::Have(identity),
            Err(error) => {
                let client_id = &self.client.config().client_id;
                tracing::debug!(%error, client_id, "producer failed to get a producer id");
                self.shared.lock().last_error = Some(error.to_string());
                // An unreachable broker or an unavailable token may be temporary.
                if !error.is_retriable() && error.code().is_some() {
                    self.shared.lock().give_up_queued(&error);
                }
                Identification::Wanted(self.now() + self.client.config().retry_backoff_max)
            }
        };
    }

    fn expire(&mut self, now: Duration) {
        let expired = self.shared.lock().expire(now, &self.shared.rules);
        for batch in expired {
            let error = ClientError::Expired {
                partition: batch.partition.clone(),
                timeout_ms: self.config.delivery_timeout.as_millis(),
                last: self.last_cause(&batch, now),
            };
            self.give_up(batch, error);
        }
    }

    /// What keeps a batch from being sent now, or else the error of its last attempt.
    fn last_cause(&self, batch: &Batch, now: Duration) -> Option<String> {
        let (cluster, obstacles) = (self.client.cluster(), &self.obstacles);
        let partition = cluster.last_known_partition(&batch.partition);
        let leader =
            cluster.leader(&batch.partition.topic, batch.partition.partition).map(|(id, _)| id);
        let obstacle = obstacles.identity.as_ref().or_else(|| match leader {
            Some(leader) => obstacles.brokers.get(&leader),
            // A failed connection makes the producer forget the leader.
            None => obstacles.topics.get(&batch.partition.topic).or_else(|| {
                partition?.replicas.iter().find_map(|replica| obstacles.brokers.get(replica))
            }),
        });
        if let Some(cause) = obstacle.map(ToString::to_string).or_else(|| batch.last_error.clone())
        {
            return Some(cause);
        }
        let Some(leader) = leader else {
            return Some(ClientError::NoLeader(batch.partition.clone()).to_string());
        };
        let connection = self.nodes.get(&leader).and_then(|node| node.connection.as_ref());
        match connection.is_some_and(|connection| connection.throttled_until() > now) {
            true => Some(format!("broker {leader} throttles this client, which exceeds a quota")),
            // The batch waited behind others.
            false => self.shared.lock().last_error.clone(),
        }
    }
}

async fn identify(client: &Client) -> Result<Identity, ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let response = client.call_any(&request).await?;
    let what = || "request a producer id".to_owned();
    check(what, response.error_code, None)?;
    Ok(Identity {
        producer_id: response.producer_id,
        epoch: response.producer_epoch,
        transactions: None,
    })
}

fn earlier(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}
