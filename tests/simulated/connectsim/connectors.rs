//! A source and a sink whose outside world the simulation can inspect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_connect::{
    Offsets, Plugin, Record, SinkMessage, SourceBatch, SourceMessage, TaskContext, json,
};
use odeon_kernel::{Rng, SharedClock, watch};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::client_machine::Mode;

pub const TOPIC: &str = "numbers";
/// The source's inputs, which its tasks divide. Each goes to the partition of its number.
pub const INPUTS: u64 = 4;
/// Each input grows by one number in this time.
const PERIOD: Duration = Duration::from_millis(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    pub at: Duration,
    pub task: String,
    pub worker: String,
}

pub struct World {
    clock: SharedClock,
    rng: Arc<Rng>,
    start: Duration,
    /// The final length of each input.
    end: Mutex<Option<u64>>,
    /// What the sink has made durable: each input and number.
    stored: Mutex<BTreeSet<(i32, u64)>>,
    opened: Mutex<Vec<Opened>>,
}

impl World {
    pub fn new(clock: SharedClock, rng: Arc<Rng>) -> Self {
        Self {
            start: clock.monotonic(),
            clock,
            rng,
            end: Mutex::default(),
            stored: Mutex::default(),
            opened: Mutex::default(),
        }
    }

    fn available(&self) -> u64 {
        let grown = (self.clock.monotonic() - self.start).as_millis() / PERIOD.as_millis();
        self.end.lock().unwrap().unwrap_or(grown as u64)
    }

    pub fn end_input(&self) -> u64 {
        let total = self.available();
        *self.end.lock().unwrap().insert(total)
    }

    pub fn stored(&self) -> u64 {
        self.stored.lock().unwrap().len() as u64
    }

    pub fn opened(&self) -> Vec<Opened> {
        self.opened.lock().unwrap().clone()
    }
}

/// A record's number and the worker that wrote it.
pub fn parse(value: &str) -> (u64, String) {
    let (number, worker) = value.split_once(' ').unwrap();
    (number.parse().unwrap(), worker.to_owned())
}

#[derive(Clone)]
struct Context {
    world: Arc<World>,
    worker: String,
    mode: watch::Receiver<Mode>,
}

impl Context {
    fn opened(&self, task: &TaskContext) {
        self.world.opened.lock().unwrap().push(Opened {
            at: self.world.clock.monotonic(),
            task: format!("{}-{}", task.connector(), task.index()),
            worker: self.worker.clone(),
        });
    }
}

pub fn plugins(world: &Arc<World>, worker: &str, mode: watch::Receiver<Mode>) -> Vec<Plugin> {
    let (world, worker) = (Arc::clone(world), worker.to_owned());
    let context = Context { world, worker, mode };
    vec![
        Plugin::source_actor("Numbers", Numbers(context.clone())).max_tasks(4),
        Plugin::sink_actor("Store", Store(context)),
    ]
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct NoKeys {}

#[derive(Clone)]
struct Numbers(Context);

#[ractor::async_trait]
impl Actor for Numbers {
    type Msg = SourceMessage;
    /// The next number of each of the task's inputs.
    type State = BTreeMap<u64, u64>;
    type Arguments = (NoKeys, TaskContext);

    async fn pre_start(
        &self,
        _: ActorRef<Self::Msg>,
        (_, task): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        self.0.opened(&task);
        let inputs =
            (0..INPUTS).filter(|input| input % u64::from(task.count()) == u64::from(task.index()));
        let next = |input| {
            task.position(&json!({"input": input})).map_or(0, |at| at["next"].as_u64().unwrap())
        };
        Ok(inputs.map(|input| (input, next(input))).collect())
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        message: SourceMessage,
        inputs: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SourceMessage::Poll(reply) => {
                let (mut batch, available) = (SourceBatch::new(), self.0.world.available());
                for (input, next) in inputs.iter_mut().filter(|(_, next)| **next < available) {
                    for number in std::mem::replace(next, available)..available {
                        batch.push(
                            Record::to(TOPIC)
                                .partition(*input as i32)
                                .value(format!("{number} {}", self.0.worker)),
                        );
                    }
                    batch.set_position(json!({"input": input}), json!({"next": available}));
                }
                reply.send(Ok(batch));
            }
            SourceMessage::Committed(_, reply) | SourceMessage::Close(reply) => reply.send(Ok(())),
        }
        Ok(())
    }
}

/// Buffers records, and at each flush makes only some partitions durable.
#[derive(Clone)]
struct Store(Context);

#[ractor::async_trait]
impl Actor for Store {
    type Msg = SinkMessage;
    type State = BTreeMap<i32, Vec<u64>>;
    type Arguments = (NoKeys, TaskContext);

    async fn pre_start(
        &self,
        _: ActorRef<Self::Msg>,
        (_, task): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        self.0.opened(&task);
        Ok(BTreeMap::new())
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        message: SinkMessage,
        buffers: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let world = &self.0.world;
        match message {
            _ if *self.0.mode.borrow() == Mode::Dead => {}
            SinkMessage::Put(records, reply) => {
                for record in records {
                    buffers
                        .entry(record.partition.unwrap())
                        .or_default()
                        .push(parse(&record.value.to_string()).0);
                }
                reply.send(Ok(()));
            }
            SinkMessage::Flush(offsets, reply) => {
                let flushed: Offsets =
                    offsets.into_iter().filter(|_| world.rng.below(3) > 0).collect();
                for input in flushed.keys().map(|partition| partition.partition) {
                    let numbers = buffers.remove(&input).unwrap_or_default();
                    world
                        .stored
                        .lock()
                        .unwrap()
                        .extend(numbers.into_iter().map(|number| (input, number)));
                }
                reply.send(Ok(flushed));
            }
            SinkMessage::Revoked(partitions, reply) => {
                buffers.retain(|input, _| {
                    partitions.iter().all(|partition| partition.partition != *input)
                });
                reply.send(Ok(()));
            }
            other => other.reply_with_default(),
        }
        Ok(())
    }
}
