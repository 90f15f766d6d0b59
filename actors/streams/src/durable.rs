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
///
/// # Values of a newer release
///
/// The writer of a value marks the fields that hold their defaults, and an older host ignores those. Any other unknown
/// field makes a command, a call, or a reply to another actor wait for a newer host. In a `JsonKey`, it makes the
/// command a dead letter. A `Caller` gets only the fields of its own `Reply` type. A host needs a default for a field
/// that a newer release has removed. These fields are never marked:
///
/// - One whose default varies, or looks like a time: a Unix time from 2017 to 2096, or a text that starts with an ISO
///   date. A default that only differs between processes, such as a host name, is taken for a constant.
/// - Those of a `JsonKey` or a `serde_json::Value`, and the entries of a map.
/// - Those of a state that would exceed `max_record_bytes` with its marks.
/// - Those beyond 16,384 different fields in one type.
///
/// `deny_unknown_fields` ignores marked fields, except in an untagged enum. In JSON, the marks add 32 bytes and up to
/// one for each field.
///
/// A host finds unknown fields in enums and flattened fields by decoding test values, so `Deserialize` must not panic.
/// After 256 KiB, it tests only one of the objects with the same path, tags and field names. A command fails if
/// checking its call's argument needs more than 256 MiB. A `serde_json::Value` counts as keeping every field.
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
    ///
    /// Without it, the host keeps unknown fields and variants until the handler removes their value. It sees only the
    /// state before and after a command, so the actor still waits if the command:
    ///
    /// - has a marked field that the host does not know, which may be a reset. The host cannot see a field that
    ///   `skip_serializing_if` omits;
    /// - moves or copies such a value, or removes it while storing another value or replying with this one;
    /// - changes an inner struct with or around such fields, or seems to replace the outermost struct;
    /// - adds a struct that the command does not contain, while an inner value has unknown fields;
    /// - makes a call, a `send`, a timer, a record, a later reply or a reply to another actor.
    ///
    /// The actor also waits if the unknown fields are in a map's key, or are all that distinguishes the elements of a
    /// set, or if the check needs more than a million comparisons. A replacement that looks like none of these, such as
    /// one with the same known fields, keeps the unknown fields of its predecessor.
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
///
/// # Topics
///
/// Any Kafka client can call an actor through these topics:
///
/// - `NAME-commands` has the actor's key, placed by murmur2, and the command as JSON, until it is handled. The optional
///   headers are `request-id`, `reply-to` with `PARTITION:TOKEN`, `odeon-strict`, which rejects unknown fields, and
///   `odeon-hold`, which also holds a command that does not decode. Hosts add `odeon-id` and `odeon-after`, and write
///   records without a key to make timers fire.
/// - `NAME-replies` has the `reply-to` as the key, and `{"ok":REPLY}`, `{"rejected":TEXT}`, `{"failed":TEXT}` or
///   `{"unfinished":TEXT}`, for an hour. If the command has `request-id` and `odeon-notify`, `{"waiting":true}`
///   precedes a later reply. With the header `odeon-retriable`, the request id is not used up.
/// - `NAME-dead-letters` keeps failed commands indefinitely, with the error in the header `__streams.errors.message`.
///
/// If the command topic gets more partitions, the state stays in the original ones. Within 30 s, hosts start to forward
/// the commands of the new partitions, for which they need `Alter` on their changelogs. They also forward a command
/// that was not placed by murmur2. A timer or another sender's command can overtake a forwarded one.
///
/// # Failures
///
/// - A handler that does not return blocks its partition until the process ends.
/// - If the brokers reject a record, the partition restarts a few times to find its command, which then fails.
/// - If the host may not write to an output topic, the partition stops, and no command is lost.
/// - The open transaction of a dead host can delay other partitions until its session times out.
/// - If the group's offsets expire or are moved back, commands that were already handled are skipped as `late`.
/// - If the command topic is deleted, hosts stop within 30 s. After the reset, callers must connect again.
///
/// # Limits
///
/// - A key has at most 4 KiB, and a request id or a timer's name 256 bytes. An error's text is truncated to 1 KiB.
/// - A command, a state, a reply, a call's argument and an emitted record each have at most 1 MiB (`max_record_bytes`).
///   If you raise that after the first start, also raise `max.message.bytes` of the replies and dead letters.
/// - The records, timers and calls of one command take at most 16 MiB together.
/// - A command above `max_record_bytes` cannot be held, and stops its partition until you raise that setting.
/// - Commands and replies are JSON: map keys are strings or numbers. A command, an argument or a reply with `NaN`,
///   infinity or `Some` of a null value, such as `Some(None)`, does not encode. A caller gets `NotSent`, a handler's
///   command fails, and a call's result becomes `OutcomeUnknown`. A state can have any float. A command that leaves
///   `Some(None)` in it fails.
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
    ///
    /// A retry that reaches the brokers within this time is recognized, however long the hosts are down. The time must
    /// be over by both the host's clock and the broker's.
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
