//! Declares the calls that durable actors make to the outside world and to other actors.

use std::any::{Any, TypeId};
use std::error::Error;
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use odeon_client::{Reject, RetryHint};
use odeon_kernel::Backoff;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OnceCell};

use super::json_fields::ArgumentType;
use super::unknown_defaults::from_json;
use super::wire::{self, MAX_NAME_BYTES};
use crate::{
    AskError, BoxError, Client, DAY, Durable, DurableActor, HOUR, Key, MINUTE, RecordHeader, SECOND,
};

/// Why a [`Call`] has no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CallError {
    /// The call had no effect: the service or the actor declined, or it was cancelled before any attempt. A service
    /// returns this to prevent retries.
    Rejected(String),
    /// The call may have taken effect: the attempts or the time are used up, it was cancelled, or its result is too
    /// large.
    OutcomeUnknown(String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(reason) => write!(f, "the call was rejected: {reason}"),
            Self::OutcomeUnknown(reason) => {
                write!(f, "the outcome of the call is unknown: {reason}")
            }
        }
    }
}

impl Error for CallError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        // Wrappers such as `io::Error` hide the type of an error, but forward its source.
        static REJECT: LazyLock<Reject> = LazyLock::new(|| Reject::new("the call had no effect"));
        matches!(self, Self::Rejected(_)).then_some(&*REJECT)
    }
}

/// The error of an attempt that has reached its timeout.
#[derive(Debug, thiserror::Error)]
#[error("timed out after {0:?}")]
pub(crate) struct TimedOut(pub(crate) Duration);

/// What the runtime reports in place of an attempt's result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Notice {
    /// The attempt continues without a slot.
    #[error("the asked actor replies later")]
    Parked,
    #[error("the deadline passed before the attempt could start")]
    Overdue,
}

/// How many of an error's sources are read.
const MAX_SOURCES: usize = 64;

/// The call's final result, if an attempt's error must not be retried.
pub(super) fn rejection(error: &(dyn Error + 'static)) -> Option<CallError> {
    let chain = || std::iter::successors(Some(error), |one| Error::source(*one)).take(MAX_SOURCES);
    if let Some(error @ AskError::Unfinished(_)) = error.downcast_ref::<AskError>() {
        return Some(CallError::OutcomeUnknown(wire::brief(error)));
    }
    let is_final = RetryHint::of(error) == Some(RetryHint::Never);
    is_final.then(|| match chain().find_map(|one| one.downcast_ref()) {
        Some(CallError::Rejected(reason)) => CallError::Rejected(wire::brief(reason)),
        _ => CallError::Rejected(wire::brief(&error)),
    })
}

/// The delay that an attempt's error requests. Without any delay, a failing service would be called in a loop.
pub(super) fn retry_delay(error: &(dyn Error + 'static)) -> Option<Duration> {
    match RetryHint::of(error)? {
        RetryHint::After(delay) if !delay.is_zero() => Some(delay),
        _ => None,
    }
}

/// One attempt of a [`Call`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// 36 characters in the form of a UUID. All attempts of a call have the same key, also after a restore. No other
    /// call has it, unless a caller uses one request id for two commands.
    ///
    /// It is a hash of the actor's type and key, the identity of the command, the call's name, and the number of calls
    /// with that name that the command has made before.
    ///
    /// A command's identity is its request id, if it has one. The result of a call, a timer, a `send` and an `emit` to
    /// `commands()` derive theirs from their cause. Any other command, also one that has passed through another topic,
    /// is identified by its partition, offset, time and content, so it gets new keys if you send it again.
    pub idempotency_key: String,
    /// One more than the attempts that have failed. An attempt that a restart interrupts is not counted.
    pub number: u32,
    /// The trace headers of the command that requested the call, and those that its handler had set.
    pub headers: Vec<RecordHeader>,
    /// The encoded [`key`](Self::key) of the actor that made the call.
    pub actor_key: Bytes,
}

impl Attempt {
    /// The key of the actor that made the call.
    ///
    /// # Errors
    /// If it does not decode as `K`, which should be the actor's [`DurableActor::Key`].
    pub fn key<K: Key>(&self) -> Result<K, BoxError> {
        K::decode(&self.actor_key)
    }

    /// The value of the last header with a name, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        wire::text_header(&self.headers, name)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) timeout: Duration,
    pub(crate) concurrency: usize,
    pub(super) attempts: u32,
    pub(super) backoff: Backoff,
    pub(super) deadline: Duration,
    rate_limit: Option<(u32, Duration)>,
}

impl Policy {
    /// The least time between the starts of two attempts on one host.
    pub(crate) fn interval(&self) -> Duration {
        self.rate_limit.map_or(Duration::ZERO, |(attempts, period)| period / attempts)
    }
}

/// A kind of call that actors of type `A` make, with an argument `In` and a result `Out`.
///
/// A handler requests it with [`Effects::call`](crate::Effects::call). [`Durable::service`] says which async code
/// runs for it, or [`Durable::asks`] which actors it asks.
///
/// # Stops and crashes
///
/// Before a host stops or hands over a partition, running attempts get a third of `stop_timeout` to end. The next host
/// repeats the others. A starting host first handles its waiting commands and due timers, for up to half of the call's
/// deadline.
///
/// An attempt whose host dies does not count towards `attempts`, because the call may not be the cause. It is repeated
/// immediately, and is logged from the second time in a row. From the third time, it waits 2 to 4 s, and twice as long
/// each further time. That actor's other calls of the kind then wait for up to 30 s after a start.
///
/// With the default deadline, a call that always ends its process does so at most 17 times. Cancel it, or deploy a fix
/// and retry it.
#[must_use]
pub struct Call<A: DurableActor, In, Out> {
    pub(crate) name: &'static str,
    done: fn(In, Result<Out, CallError>) -> A::Command,
    policy: Policy,
}

impl<A: DurableActor, In, Out> fmt::Debug for Call<A, In, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Call").field(&self.name).finish()
    }
}

impl<A: DurableActor, In, Out> Call<A, In, Out> {
    /// Describes a call. The name has 1 to 256 bytes, and is stored with each pending call. `done` makes the command
    /// with which the actor receives the result or the final failure.
    pub const fn new(
        name: &'static str,
        done: fn(In, Result<Out, CallError>) -> A::Command,
    ) -> Self {
        let policy = Policy {
            timeout: SECOND.saturating_mul(30),
            concurrency: 64,
            attempts: u32::MAX,
            backoff: Backoff::new(Duration::from_millis(200), MINUTE),
            deadline: HOUR.saturating_mul(12),
            rate_limit: None,
        };
        Self { name, done, policy }
    }

    /// Sets the time after which an attempt is cancelled and has failed. Default: 30 s.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.policy.timeout = timeout;
        self
    }

    /// Sets how many attempts a host makes at the same time, without the asks that wait for a later reply.
    /// Default: 64.
    ///
    /// The maximum is 10,000. A free slot goes to the actor with the fewest running attempts. After a timeout, an actor
    /// gets at most a quarter of the slots, until one of its attempts ends in time. Arguments wait in the store, but
    /// each pending call takes up to 200 bytes of memory in addition to `memory_bytes`.
    pub const fn concurrency(mut self, concurrency: usize) -> Self {
        self.policy.concurrency = concurrency;
        self
    }

    /// Sets how many attempts a host starts in a period of 1 ms to a day. They are evenly spaced. Default: no limit.
    ///
    /// A restart begins a new period.
    pub const fn rate_limit(mut self, attempts: u32, period: Duration) -> Self {
        self.policy.rate_limit = Some((attempts, period));
        self
    }

    /// Sets after how many failed attempts the call ends. Default: no limit.
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.policy.attempts = attempts;
        self
    }

    /// Sets the first and the longest delay between attempts. It doubles each time. Default: 200 ms to 1 minute.
    pub const fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.policy.backoff = Backoff::new(first, longest);
        self
    }

    /// Sets the time after the request from which no further attempt is made. Keep it well below the time for which
    /// the other side remembers idempotency keys. Default: 12 hours.
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.policy.deadline = deadline;
        self
    }
}

/// The `Out` of a call.
pub(crate) type Output = Box<dyn Any + Send>;
/// Makes an attempt, given the argument as JSON. An ask notifies when it only waits for a later reply.
pub(crate) type Run = Box<
    dyn Fn(&str, Attempt, Arc<Notify>) -> BoxFuture<'static, Result<Output, BoxError>>
        + Send
        + Sync,
>;
type Done = Box<dyn Fn(&str, Result<Output, CallError>) -> Result<Vec<u8>, BoxError> + Send + Sync>;

/// A [`Call`] and its implementation, without their types.
pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) policy: Policy,
    /// Of `(In, Out)`.
    types: TypeId,
    pub(crate) open: Box<dyn Fn(&Client) -> Run + Send + Sync>,
    pub(super) argument: ArgumentType,
    /// Returns an `In`.
    pub(super) decode: fn(&[u8]) -> Option<Output>,
    /// Returns the command for a result, as JSON.
    pub(super) done: Done,
}

impl Service {
    /// The index of a call's service.
    pub(crate) fn find<In: 'static, Out: 'static>(
        services: &[Arc<Self>],
        name: &str,
    ) -> Result<usize, String> {
        let is_it = |service: &Arc<Self>| {
            service.name == name && service.types == TypeId::of::<(In, Out)>()
        };
        let index = services.iter().position(is_it);
        index.ok_or_else(|| {
            format!("call {name} was not declared with `Durable::service` or `Durable::asks`")
        })
    }

    pub(super) fn mistake(&self, earlier: &[Arc<Self>]) -> Option<String> {
        let (name, policy) = (self.name, self.policy);
        if earlier.iter().any(|other| other.name == name) {
            Some(format!("call {name} is declared twice"))
        } else if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            Some(format!("the name of call {name:?} needs 1 to {MAX_NAME_BYTES} bytes"))
        } else if !(1..=10_000).contains(&policy.concurrency) || policy.attempts == 0 {
            Some(format!("call {name} needs a concurrency from 1 to 10000, and at least 1 attempt"))
        } else if policy.timeout.min(policy.deadline).as_millis() == 0 {
            Some(format!("call {name} needs a timeout and a deadline of at least 1 ms"))
        } else if let Some((attempts, period)) = policy.rate_limit
            && (attempts == 0 || period.as_millis() == 0 || period > DAY)
        {
            Some(format!(
                "the rate limit of call {name} needs at least 1 attempt, and a period of 1 ms to 1 day"
            ))
        } else {
            None
        }
    }
}

impl<A: DurableActor> Durable<A> {
    /// Declares a call, and the async code that makes an attempt. Each attempt uses a clone of `run`.
    ///
    /// An error, a panic and a timeout are retried, unless the error is or wraps a [`CallError::Rejected`] or a
    /// [`Reject`]. A [`RetryAfter`](crate::RetryAfter) sets the delay before the next attempt.
    pub fn service<In, Out, F>(
        self,
        call: &Call<A, In, Out>,
        run: impl FnOnce(In, Attempt) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        In: DeserializeOwned + Send + 'static,
        Out: Send + 'static,
        F: Future<Output = Result<Out, BoxError>> + Send + 'static,
    {
        self.add_service(call, call.policy, move |_| {
            let run = run.clone();
            move |argument: In, attempt: Attempt, _: Arc<Notify>| run(argument, attempt)
        })
    }

    /// Declares a call that asks an actor, of this or another type. Its argument is that actor's key and command.
    ///
    /// The command has a request id, so it takes effect once. The call's deadline is at most half of the
    /// [`id_retention`](Self::id_retention) of `actors`.
    ///
    /// For a later reply, set the call's timeout and deadline to the time that the reply can take. On one host, the
    /// waiting asks of one call take at most 64 MiB, or about 10,000 small ones. Further attempts fail and are retried.
    pub fn asks<B>(
        self,
        call: &Call<A, (B::Key, B::Command), B::Reply>,
        actors: &Durable<B>,
    ) -> Self
    where
        B: DurableActor<Key: DeserializeOwned, Command: Send, Reply: Send + 'static>,
    {
        let (mut policy, actors) = (call.policy, actors.clone());
        policy.deadline = policy.deadline.min(actors.id_retention / 2);
        self.add_service(call, policy, move |client| {
            let shared = Arc::new((actors.clone(), client.clone(), OnceCell::new()));
            move |(key, command), attempt, waits| async move {
                let (actors, client, caller) = &*shared;
                let caller = caller.get_or_try_init(|| actors.connect(client)).await?;
                caller.attempt(key, command, attempt, waits).await
            }
        })
    }

    fn add_service<In, Out, F, R>(
        mut self,
        call: &Call<A, In, Out>,
        policy: Policy,
        open: impl Fn(&Client) -> R + Send + Sync + 'static,
    ) -> Self
    where
        In: DeserializeOwned + Send + 'static,
        Out: Send + 'static,
        F: Future<Output = Result<Out, BoxError>> + Send + 'static,
        R: FnOnce(In, Attempt, Arc<Notify>) -> F + Clone + Send + Sync + 'static,
    {
        let open = move |client: &Client| -> Run {
            let run = open(client);
            Box::new(move |argument, attempt, waits| {
                let (run, argument) =
                    (run.clone(), from_json::<In>(argument.as_bytes()).map(|read| read.0));
                async move { Ok(Box::new(run(argument?, attempt, waits).await?) as Output) }.boxed()
            })
        };
        let command_for = call.done;
        let done = move |argument: &str, result: Result<Output, CallError>| {
            let result =
                result.map(|output| *output.downcast().expect("a service returns its own type"));
            wire::encode_command(&command_for(from_json(argument.as_bytes())?.0, result))
        };
        self.services.push(Arc::new(Service {
            name: call.name,
            policy,
            types: TypeId::of::<(In, Out)>(),
            open: Box::new(open),
            argument: ArgumentType::of::<In>(),
            decode: |json| Some(Box::new(serde_json::from_slice::<In>(json).ok()?) as Output),
            done: Box::new(done),
        }));
        self
    }
}
