//! Plugins: the connectors, converters, transforms and predicates that a worker can run.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_connect_data::config::{self, ConfigKey};
use odeon_connect_data::{
    Config, ConfigError, Converter, Factory, Predicate, Properties, Transform,
};
use ractor::{Actor, ActorCell};

use crate::access::Access;
use crate::api::{Sink, SinkMessage, Source, SourceMessage, TaskContext};
use crate::failure::Failure;
use crate::registry::Mapping;

#[cfg(feature = "actix")]
mod actix;
mod adapter;
mod catalog;
mod finite;
mod function;
mod mailbox;
mod polling;
mod position;
mod typed;

pub(crate) use catalog::{Catalog, PluginInfo, PluginKind};
pub(crate) use mailbox::Mailbox;
use mailbox::ShouldCrash;
pub use typed::{FromRecord, Keyed, ToRecord};

/// Starts a connector's actor on the calling thread, below the given supervisor.
pub(crate) type Start<M> = Arc<
    dyn Fn(TaskContext, ActorCell) -> BoxFuture<'static, Result<Mailbox<M>, Failure>> + Send + Sync,
>;

type Validate = fn(&Properties, &Access) -> Result<(), Vec<ConfigError>>;
type Check = fn(TaskContext) -> BoxFuture<'static, Vec<ConfigError>>;
type ForgetOffsets = fn(
    TaskContext,
    Option<Vec<odeon_client::TopicPartition>>,
) -> BoxFuture<'static, crate::api::Result<()>>;

/// A connector, converter, transform or predicate to add to a worker.
///
/// Pass plugins to `odeon_connect::run`, `odeon::cli::run_with` or `odeon::NodeBuilder::plugin`. One with the name of
/// a built-in plugin replaces it.
#[derive(Clone)]
pub struct Plugin(pub(crate) Implementation);

#[derive(Clone)]
pub(crate) enum Implementation {
    Connector(Connector),
    Converter(Factory<dyn Converter>),
    RegistryConverter(Factory<dyn Mapping>),
    Transform(Factory<dyn Transform>),
    Predicate(Factory<dyn Predicate>),
}

#[derive(Clone)]
pub(crate) struct Connector {
    class: String,
    aliases: Vec<String>,
    max_tasks: u32,
    is_host_bound: bool,
    is_exactly_once: bool,
    pub(crate) is_plain_json: bool,
    pub(crate) accepts_signals: bool,
    /// Whether this is a sink function, which buffers nothing and can be called again after an error.
    pub(crate) is_function: bool,
    pub(crate) max_batch: usize,
    /// The default of `poll.interval.ms`, if the worker reads that key for this source.
    poll_interval: Option<Duration>,
    pub(crate) polls_until_empty: bool,
    pub(crate) keys: fn() -> Vec<ConfigKey>,
    /// The doc comment of the configuration struct.
    documentation: fn() -> String,
    pub(crate) validate: Validate,
    /// See [`Source::topics`].
    pub(crate) topics: fn(&Properties) -> Vec<String>,
    pub(crate) check: Check,
    pub(crate) forget_offsets: Option<ForgetOffsets>,
    pub(crate) role: Role,
}

#[derive(Clone)]
pub(crate) enum Role {
    Source(Start<SourceMessage>),
    Sink(Start<SinkMessage>),
}

impl Connector {
    fn new<C: Config>(class: &str, role: Role) -> Self {
        let is_source = matches!(role, Role::Source(_));
        Self {
            class: class.to_owned(),
            aliases: Vec::new(),
            max_tasks: if is_source { 1 } else { u32::MAX },
            is_host_bound: false,
            is_exactly_once: is_source,
            is_plain_json: false,
            accepts_signals: false,
            is_function: false,
            max_batch: usize::MAX,
            poll_interval: None,
            polls_until_empty: false,
            keys: config::definition::<C>,
            documentation: documentation::<C>,
            validate: |properties, _| config::parse::<C>(properties).map(drop),
            topics: |_| Vec::new(),
            check: |_| Box::pin(async { Vec::new() }),
            forget_offsets: None,
            role,
        }
    }
}

fn documentation<C: Config>() -> String {
    let schema = schemars::schema_for!(C);
    let text = schema.get("description").and_then(|text| text.as_str());
    text.unwrap_or_default().to_owned()
}

/// Parses a task's configuration. An invalid one is fatal: a restart would not change it.
fn parse<C: Config>(task: &TaskContext) -> Result<C, Failure> {
    config::parse(task.properties()).map_err(|errors| Failure::invalid_config(&errors))
}

impl Plugin {
    /// A source that implements [`Source`].
    pub fn source<S: Source>() -> Self {
        let start: Start<_> = Arc::new(|task, parent| Box::pin(adapter::source::<S>(task, parent)));
        Self(Implementation::Connector(Connector {
            aliases: S::ALIASES.iter().map(ToString::to_string).collect(),
            max_tasks: S::MAX_TASKS.max(1),
            is_host_bound: S::HOST_BOUND,
            is_exactly_once: S::EXACTLY_ONCE,
            accepts_signals: S::SIGNALS,
            topics: |properties| {
                let config = config::parse::<S::Config>(properties);
                config.iter().flat_map(S::topics).map(str::to_owned).collect()
            },
            validate: |properties, access| {
                S::validate(&config::parse(properties)?, access).map_err(|error| vec![error])
            },
            check: |task| {
                Box::pin(async move {
                    let checking = match config::parse(task.properties()) {
                        Ok(config) => S::check(config, &task),
                        Err(errors) => return errors,
                    };
                    checking.await
                })
            },
            ..Connector::new::<S::Config>(S::NAME, Role::Source(start))
        }))
    }

    /// A sink that implements [`Sink`].
    pub fn sink<S: Sink>() -> Self {
        let start: Start<_> = Arc::new(|task, parent| Box::pin(adapter::sink::<S>(task, parent)));
        Self(Implementation::Connector(Connector {
            aliases: S::ALIASES.iter().map(ToString::to_string).collect(),
            max_tasks: S::MAX_TASKS.max(1),
            is_host_bound: S::HOST_BOUND,
            validate: |properties, access| {
                S::validate(&config::parse(properties)?, access).map_err(|error| vec![error])
            },
            check: |task| {
                Box::pin(async move {
                    let checking = match config::parse(task.properties()) {
                        Ok(config) => S::check(config, &task),
                        Err(errors) => return errors,
                    };
                    checking.await
                })
            },
            forget_offsets: S::STORES_OFFSETS.then_some(|task, partitions| {
                Box::pin(async move {
                    let invalid =
                        |errors: Vec<ConfigError>| crate::api::ConnectError::fatal(&errors[0]);
                    let config = config::parse(task.properties()).map_err(invalid);
                    let forgetting = config
                        .map(|config| S::forget_offsets(config, &task, partitions.as_deref()));
                    forgetting?.await
                })
            }),
            ..Connector::new::<S::Config>(S::NAME, Role::Sink(start))
        }))
    }

    /// A source that is a ractor actor. Each start of a task spawns a clone of `actor`, with the parsed configuration
    /// and the task's context as its arguments. The task restarts if the actor fails or stops.
    pub fn source_actor<A, C>(class: &str, actor: A) -> Self
    where
        A: Actor<Arguments = (C, TaskContext)> + Clone,
        A::Msg: From<SourceMessage>,
        C: Config + Send + 'static,
    {
        Self::connector::<C>(class, Role::Source(start_actor(actor)))
    }

    /// A sink that is a ractor actor: see [`Plugin::source_actor`].
    pub fn sink_actor<A, C>(class: &str, actor: A) -> Self
    where
        A: Actor<Arguments = (C, TaskContext)> + Clone,
        A::Msg: From<SinkMessage>,
        C: Config + Send + 'static,
    {
        Self::connector::<C>(class, Role::Sink(start_actor(actor)))
    }

    fn connector<C: Config>(class: &str, role: Role) -> Self {
        Self(Implementation::Connector(Connector::new::<C>(class, role)))
    }

    /// A converter, for `key.converter`, `value.converter` and `header.converter`.
    pub fn converter(factory: Factory<dyn Converter>) -> Self {
        Self(Implementation::Converter(factory))
    }

    /// A transform, for `transforms.NAME.type`.
    pub fn transform(factory: Factory<dyn Transform>) -> Self {
        Self(Implementation::Transform(factory))
    }

    /// A predicate, for `predicates.NAME.type`.
    pub fn predicate(factory: Factory<dyn Predicate>) -> Self {
        Self(Implementation::Predicate(factory))
    }

    /// Sets the most tasks that a connector runs, whatever `tasks.max` allows. Default: 1 for a source, no limit for
    /// a sink.
    #[must_use]
    pub fn max_tasks(mut self, tasks: u32) -> Self {
        if let Implementation::Connector(connector) = &mut self.0 {
            connector.max_tasks = tasks.max(1);
        }
        self
    }

    /// Sets the most records in one call of a sink, whatever `consumer.override.max.poll.records` allows. If each
    /// call of a sink function is one request, an error repeats nothing that the target has accepted.
    #[must_use]
    pub fn max_batch(mut self, records: usize) -> Self {
        if let Implementation::Connector(connector) = &mut self.0 {
            connector.max_batch = records.max(1);
        }
        self
    }

    /// Keeps a connector's tasks on one host: see [`Source::HOST_BOUND`].
    #[must_use]
    pub fn host_bound(mut self) -> Self {
        if let Implementation::Connector(connector) = &mut self.0 {
            connector.is_host_bound = true;
        }
        self
    }

    /// Makes a connector's values JSON without a schema, as in the client's `Record::json`, and its keys text. This
    /// replaces the worker's default converters. A connector's own `key.converter` or `value.converter` still applies.
    #[must_use]
    pub fn plain_json(mut self) -> Self {
        if let Implementation::Connector(connector) = &mut self.0 {
            connector.is_plain_json = true;
        }
        self
    }

    /// Whether this is a connector with [`plain_json`](Self::plain_json).
    pub fn is_plain_json(&self) -> bool {
        matches!(&self.0, Implementation::Connector(connector) if connector.is_plain_json)
    }

    /// Makes a connector's tasks crash whenever `should_crash` returns true. It runs before and after each call
    /// into the connector. `odeon_testing::ConnectorTest` is built on this. The default poll interval becomes zero.
    #[must_use]
    pub fn inject_crashes(
        mut self,
        should_crash: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        fn wrap<M: Send + 'static>(start: &mut Start<M>, should_crash: ShouldCrash) {
            let inner = Arc::clone(start);
            *start = Arc::new(move |task, parent| {
                let (starting, should_crash) = (inner(task, parent), Arc::clone(&should_crash));
                Box::pin(async { Ok(starting.await?.with_crashes(should_crash)) })
            });
        }
        if let Implementation::Connector(connector) = &mut self.0 {
            connector.poll_interval = connector.poll_interval.and(Some(Duration::ZERO));
            match &mut connector.role {
                Role::Source(start) => wrap(start, Arc::new(should_crash)),
                Role::Sink(start) => wrap(start, Arc::new(should_crash)),
            }
        }
        self
    }

    /// The plugin's full name.
    pub fn class(&self) -> &str {
        match &self.0 {
            Implementation::Connector(connector) => &connector.class,
            Implementation::Converter(factory) => factory.class(),
            Implementation::RegistryConverter(factory) => factory.class(),
            Implementation::Transform(factory) => factory.class(),
            Implementation::Predicate(factory) => factory.class(),
        }
    }

    /// Whether this is a source connector.
    pub fn is_source(&self) -> bool {
        self.kind() == PluginKind::Source
    }

    fn kind(&self) -> PluginKind {
        match &self.0 {
            Implementation::Connector(connector) => match connector.role {
                Role::Source(_) => PluginKind::Source,
                Role::Sink(_) => PluginKind::Sink,
            },
            Implementation::Converter(_) | Implementation::RegistryConverter(_) => {
                PluginKind::Converter
            }
            Implementation::Transform(_) => PluginKind::Transformation,
            Implementation::Predicate(_) => PluginKind::Predicate,
        }
    }
}

fn start_actor<A, C, M>(actor: A) -> Start<M>
where
    A: Actor<Arguments = (C, TaskContext)> + Clone,
    A::Msg: From<M>,
    C: Config + Send + 'static,
    M: Send + 'static,
{
    Arc::new(move |task, parent| {
        let actor = actor.clone();
        Box::pin(async move { Mailbox::spawn(actor, (parse::<C>(&task)?, task), parent).await })
    })
}

impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Plugin").field(&self.class()).finish()
    }
}
