//! Durable actors: state by key with a command handler, as one operator of a Streams application.
//!
//! ```text
//! Caller --> NAME-commands --> operator (stores: state, timers, requests) --> NAME-replies --> Caller
//!                  ^------------ send --'  '--> emitted records, NAME-dead-letters
//! ```
//!
//! Transactions, fencing, restores and scaling are those of the runtime. This file defines the topology and its topics.

pub(crate) mod activity;
pub(crate) mod call;
pub(crate) mod call_queue;
mod caller;
pub(crate) mod defaults;
mod effects;
mod held;
mod identity;
pub mod inspect;
pub(crate) mod json_fields;
mod json_trace;
pub(crate) mod last_command;
mod marks;
mod moved_values;
mod operator;
mod outline;
pub(crate) mod pending_calls;
mod replaced_values;
mod replies;
mod rows;
mod state;
mod timed_rows;
mod timers;
mod unknown_defaults;
mod unknown_fields;
pub(crate) mod wire;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

pub use activity::{ActorProblem, ProblemKind};
pub use call::{Attempt, Call, CallError};
pub use caller::{AskError, Caller, RequestId};
pub use effects::Effects;
use odeon_client::NewTopic;
pub use replies::ReplyHandle;
use serde::Serialize;
use serde::de::DeserializeOwned;
pub use state::OldState;

use self::call::Service;
use self::operator::{Actors, Handler};
use self::timed_rows::TimedRows;
use crate::query::ReadRow;
use crate::runtime::{create_topics, existing_topics};
use crate::time::millis;
use crate::{
    Application, BoxError, Client, Config, DAY, Error, Guarantee, Key, Plan, Stored, Topic,
    TopicKind, Topology,
};

/// The state of one durable actor, and its handler. A new actor starts as `Default::default()`.
///
/// ```no_run
/// use odeon_streams::{BoxError, Client, Durable, DurableActor, Effects};
///
/// #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// struct Stock(u32);
///
/// impl DurableActor for Stock {
///     type Key = String;
///     type Command = i32;
///     type Reply = u32;
///     const STRICT_STATE: bool = true;
///
///     fn handle(&mut self, change: i32, _: &mut Effects<'_, Self>) -> Result<u32, BoxError> {
///         self.0 = self.0.checked_add_signed(change).ok_or("out of stock")?;
///         Ok(self.0)
///     }
/// }
///
/// # async fn example(client: Client) -> Result<(), BoxError> {
/// let stock = Durable::<Stock>::new("stock");
/// let host = stock.start(&client).await?;
/// let apples = stock.connect(&client).await?.ask("apples", 12).await?;
/// # Ok(())
/// # }
/// ```
pub trait DurableActor: Stored + Default {
    /// Identifies an actor.
    type Key: Key;
    /// What an actor receives. It is sent as JSON.
    type Command: Serialize + DeserializeOwned + 'static;
    /// What a caller gets back. It is sent as JSON.
    type Reply: Serialize + DeserializeOwned;

    /// The version of the stored state. Raise it when a field changes its type or meaning, or is removed. A host leaves
    /// an actor with a higher version alone. Default: 0.
    const VERSION: u32 = 0;

    /// Whether every command waits for a newer release while the state has a field that this one does not know and that
    /// does not have its default. Set it in new code. Default: no, so a command that seems to leave the field in place
    /// runs, and its changes and its reply are computed without the field.
    const STRICT_STATE: bool = false;

    /// Converts the state of a lower [`VERSION`](Self::VERSION). The result is stored with the actor's next change, so
    /// this can run many times. Default: decodes it as `Self`, without the fields that `Self` does not have.
    ///
    /// # Errors
    /// After an error, the state stays as it is, and the actor waits for a release that can convert it.
    fn migrate(old: OldState<'_>) -> Result<Self, BoxError> {
        old.decode()
    }

    /// Handles one command. The new state, the effects and the reply are committed together.
    ///
    /// It blocks its partition and can run again after a crash, so it should do no I/O: use [`Effects::call`].
    ///
    /// # Errors
    /// An error rejects the command: the changes of `self` and all effects are discarded, as they are after a panic.
    fn handle(
        &mut self,
        command: Self::Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<Self::Reply, BoxError>;
}

/// The name and the settings of all actors of one [`DurableActor`] type.
#[derive(Clone)]
#[must_use = "call `run` or `start` to host the actors, or `connect` to call them"]
pub struct Durable<A> {
    name: String,
    partitions: u32,
    /// Each with the number of partitions, if it is the command topic of other actors.
    outputs: Vec<(String, Option<u32>)>,
    services: Vec<Arc<Service>>,
    id_retention: Duration,
    config: Config,
    actor: PhantomData<fn() -> A>,
}

impl<A> fmt::Debug for Durable<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Durable").field(&self.name).finish()
    }
}

impl<A: DurableActor> Durable<A> {
    /// Describes the actors. The name is their consumer group and the prefix of their topics.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: 8,
            outputs: Vec::new(),
            services: Vec::new(),
            id_retention: DAY,
            config: Config::default()
                .commit_interval(Duration::from_millis(5))
                .memory_bytes(128 << 20),
            actor: PhantomData,
        }
    }

    /// Sets the number of partitions, from 1 to 10,000. It cannot change after the first start. Default: 8.
    pub fn partitions(self, partitions: u32) -> Self {
        Self { partitions, ..self }
    }

    /// Declares a topic for [`Effects::emit`]. It must exist when a host starts, unless it is the
    /// [`commands`](Self::commands) of other actors. Can be repeated.
    pub fn output<K, V>(mut self, topic: &Topic<K, V>) -> Self {
        self.outputs.push((topic.name.clone(), topic.actor_partitions));
        self
    }

    /// Sets how long an actor remembers each id of [`Caller::ask_with_id`] and its outcome. Default: one day.
    pub fn id_retention(self, id_retention: Duration) -> Self {
        Self { id_retention, ..self }
    }

    /// Changes the host's settings. They start as the default, with a commit interval of 5 ms and 128 MiB of memory.
    pub fn configure(mut self, change: impl FnOnce(Config) -> Config) -> Self {
        self.config = change(self.config);
        self
    }

    /// The topic of the commands, to which a stream or an actor of another type can write.
    pub fn commands(&self) -> Topic<A::Key, A::Command> {
        Topic {
            actor_partitions: Some(self.partitions),
            ..Topic::new(format!("{}-commands", self.name), defaults::MarkedJson)
        }
    }

    pub(crate) fn replies(&self) -> String {
        format!("{}-replies", self.name)
    }

    fn dead_letters(&self) -> String {
        format!("{}-dead-letters", self.name)
    }

    /// Builds the topology, for a test with the [`Driver`](crate::Driver) or for a reset.
    ///
    /// # Errors
    /// [`Error::Topology`] for an invalid name or number of partitions.
    pub fn topology(&self) -> Result<Topology, Error> {
        let plan = Plan::new(&self.name);
        plan.dead_letters(&self.dead_letters());
        let mut graph = plan.graph();
        if !(1..=10_000).contains(&self.partitions) {
            graph.mistake("durable actors need 1 to 10000 partitions".to_owned());
        }
        // As a repartition topic, it is purged after commits, and a host does not start if it was recreated.
        let commands = graph.external_topic(self.commands().name());
        let info = &mut graph.description.topics[commands];
        (info.kind, info.partitions) = (TopicKind::Repartition, Some(self.partitions));
        let replies = graph.external_topic(&self.replies());
        for (output, _) in &self.outputs {
            graph.external_topic(output);
        }
        for (index, service) in self.services.iter().enumerate() {
            service
                .mistake(&self.services[..index])
                .into_iter()
                .for_each(|mistake| graph.mistake(mistake));
        }
        graph.description.actor_commands = Some((commands, self.partitions));
        let state = graph.key_value_store::<A::Key, A>("state");
        graph.description.stores[state].read_row = Some(Arc::new(state::read::<A> as ReadRow<A>));
        let [timers, requests] = ["timers", "requests"]
            .map(|name| TimedRows(graph.store(name, "timed rows".to_owned(), None)));
        drop(graph);
        let actors = Actors {
            handler: Handler::of::<A>(),
            services: self.services.clone(),
            partitions: self.partitions,
            id_retention_ms: millis(self.id_retention),
            node: 0,
            commands,
            replies,
            state,
            timers,
            requests,
        };
        actors.add_to(&plan);
        Ok(Topology { services: self.services.clone().into(), ..plan.build()? })
    }

    /// Hosts a share of the actors until the process gets SIGINT or SIGTERM, and then hands them over to the other
    /// hosts. [`start`](Self::start) leaves the signals to the caller.
    ///
    /// # Errors
    /// As `start` and [`Application::stop`].
    pub async fn run(&self, client: &Client) -> Result<(), Error> {
        self.start(client).await?.stop_at_signal().await
    }

    /// Creates the missing topics, and runs a share of the actors in this process until the result is stopped or
    /// dropped.
    ///
    /// # Errors
    /// As [`Topology::start`], or if the guarantee is not exactly-once, or `partitions` has changed.
    pub async fn start(&self, client: &Client) -> Result<Application, Error> {
        if self.config.guarantee != Guarantee::ExactlyOnce {
            return Err(Error::Usage("durable actors require Guarantee::ExactlyOnce".to_owned()));
        }
        let topology = self.topology()?;
        Box::pin(self.create_topics(client)).await?;
        Box::pin(topology.start(client, self.config.clone())).await
    }

    async fn create_topics(&self, client: &Client) -> Result<(), Error> {
        let (commands, replies, dead_letters) =
            (self.commands().name, self.replies(), self.dead_letters());
        let max_bytes = self.config.max_record_bytes.clamp(1 << 20, i32::MAX as usize).to_string();
        let topic = |name: &str, partitions: u32, retention_ms: &str| {
            let configs = [
                ("cleanup.policy", "delete"),
                ("retention.ms", retention_ms),
                ("segment.bytes", "52428800"),
                ("max.message.bytes", &max_bytes),
                // Request ids expire by the times of commands, which must not depend on a caller's clock.
                ("message.timestamp.type", "LogAppendTime"),
                ("retention.bytes", "-1"),
            ];
            NewTopic {
                partitions: Some(partitions.cast_signed()),
                configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                ..NewTopic::named(name)
            }
        };
        let mut missing = vec![
            topic(&commands, self.partitions, "-1"),
            topic(&replies, self.partitions, "3600000"),
            topic(&dead_letters, 1, "-1"),
        ];
        // Otherwise two types that send to each other would each wait for the other's first start.
        for (name, partitions) in &self.outputs {
            let is_new = missing.iter().all(|topic| topic.name != *name);
            missing.extend(
                partitions.filter(|_| is_new).map(|partitions| topic(name, partitions, "-1")),
            );
        }
        let names = Vec::from_iter(missing.iter().map(|topic| &*topic.name));
        let existing = existing_topics(client, &names).await?;
        missing.retain(|topic| !existing.contains_key(&*topic.name));
        create_topics(client, &self.config, missing).await?;
        Ok(())
    }
}
