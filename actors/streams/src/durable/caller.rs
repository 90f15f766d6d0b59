//! Calls durable actors, with an idempotent producer and a consumer of one partition of the replies.
//!
//! The consumer's position is fixed before the first command is sent, so it misses no reply. A call is pending exactly
//! as long as its future exists.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_client::{
    ClientError, Consumer, ConsumerConfig, ErrorCode, Isolation, OffsetReset, OffsetSpec, Producer,
    ProducerConfig, Record, Start, TopicPartition,
};
use odeon_kernel::{Ambient, Backoff, SharedClock, TaskGuard, clock, locks};
use tokio::sync::{Notify, oneshot};

use super::call::{Attempt, CallError};
use super::defaults::to_json;
use super::json_fields::decode_whole;
use super::wire::{
    self, HOLD, NOTIFY, Outcome, REPLY_TO, REQUEST_ID, RETRIABLE, STRICT, WAITING, decode_reply,
};
use crate::engine::output::key_hash;
use crate::runtime::recorded_partitions;
use crate::{BoxError, Client, Durable, DurableActor, Error, Key, RecordHeader, SECOND};

/// The delays before a command is repeated for a host of another release.
const REPEATS: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The id of a request: a `&str`, a `String`, or anything else that dereferences to text.
pub trait RequestId {
    /// The text of the id.
    fn as_request_id(&self) -> &str;
}

impl RequestId for str {
    fn as_request_id(&self) -> &str {
        self
    }
}

impl<T: Deref<Target: RequestId>> RequestId for T {
    fn as_request_id(&self) -> &str {
        <T::Target as RequestId>::as_request_id(self)
    }
}

/// Why a call of a durable actor returned no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The handler returned this error. The command had no effect.
    #[error("the actor rejected the command: {0}")]
    Rejected(String),
    /// The handler panicked, or the command or its results were invalid or too large. The command had no effect.
    #[error("the command failed and had no effect: {0}")]
    Failed(String),
    /// This attempt did not leave the process. An earlier one with the same id may have.
    #[error("the command was not sent: {0}")]
    NotSent(String),
    /// The command took effect, but its reply does not decode.
    #[error("the command took effect, but its reply does not decode: {0}")]
    InvalidReply(String),
    /// The command may have taken effect, or may do so later. Only [`Caller::ask_with_id`] can be repeated safely.
    #[error("the outcome of the command is unknown: {0}")]
    OutcomeUnknown(String),
    /// The command took effect and used [`reply_after_call`](crate::Effects::reply_after_call), but the call or its
    /// result became a dead letter, as when the handler returns an error for the result.
    #[error("the command took effect, but the result of its call was not handled: {0}")]
    Unfinished(String),
}

fn not_sent(error: impl fmt::Display) -> AskError {
    AskError::NotSent(error.to_string())
}

fn unknown(error: impl fmt::Display) -> AskError {
    AskError::OutcomeUnknown(error.to_string())
}

/// The value and the headers of a reply.
type Reply = (Bytes, Vec<RecordHeader>);

struct Waiter {
    reply: oneshot::Sender<Result<Reply, AskError>>,
    /// Notified if the actor replies later.
    waits: Option<Arc<Notify>>,
}

/// The calls that wait for a reply, by its key.
type Pending = Mutex<BTreeMap<Bytes, Waiter>>;

/// Removes a pending call when its future is dropped.
struct PendingCall<'a>(&'a Pending, Bytes);

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        locks::lock(self.0).remove(&self.1);
    }
}

/// Calls the durable actors of one type, in whichever process they run. Clones share a producer and a consumer.
#[derive(Clone)]
pub struct Caller<A> {
    connection: Arc<Connection>,
    timeout: Duration,
    headers: Vec<RecordHeader>,
    actor: PhantomData<fn() -> A>,
}

impl<A> fmt::Debug for Caller<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Caller").field(&self.connection.commands).finish()
    }
}

impl<A: DurableActor> Durable<A> {
    /// Returns a caller. Of the settings, it uses only the name and `max_record_bytes`.
    ///
    /// # Errors
    /// No host has created the topics yet, access to them is denied, or the cluster does not respond.
    pub async fn connect(&self, client: &Client) -> Result<Caller<A>, Error> {
        let opening = Connection::open(
            client,
            &self.name,
            self.commands().name,
            self.replies(),
            self.config.max_record_bytes,
        );
        Ok(Caller {
            connection: Arc::new(Box::pin(opening).await?),
            timeout: 30 * SECOND,
            headers: Vec::new(),
            actor: PhantomData,
        })
    }
}

impl<A: DurableActor> Caller<A> {
    /// Returns a clone whose calls end with [`AskError::OutcomeUnknown`] after this time. Default: 30 s.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a clone whose commands have this header, such as `traceparent`. It replaces one of the same name.
    #[must_use]
    pub fn with_header(&self, name: &str, value: impl Into<Bytes>) -> Self {
        let mut caller = self.clone();
        caller.headers.retain(|header| header.key != name.as_bytes());
        caller.headers.push(RecordHeader::new(name.to_owned(), value));
        caller
    }

    /// Sends a command, and returns its reply once its effects are committed. Dropping the future does not withdraw
    /// the command. While the actor waits for another release, the command is repeated until shortly before the
    /// timeout.
    ///
    /// # Errors
    /// Each [`AskError`] states whether the command took effect.
    pub async fn ask(
        &self,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        Ok(self.ask_with_headers(key, command).await?.0)
    }

    /// Like [`Caller::ask`], and also returns the headers of the reply. The header `request-id` makes it safe to
    /// repeat, but a remembered outcome has only the trace headers.
    ///
    /// # Errors
    /// As `ask`.
    pub async fn ask_with_headers(
        &self,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<(A::Reply, Vec<RecordHeader>), AskError> {
        let record = self.record(key.into(), command)?.header(STRICT, "");
        let (reply, headers) =
            self.in_time(self.connection.call_until_handled(record, self.timeout)).await?;
        Ok((decode_reply(&reply)?, headers))
    }

    /// Like [`Caller::ask`], but safe to repeat from any process. The actor handles the first command with this id,
    /// and gives later ones the same outcome for [`Durable::id_retention`]. An id has 1 to 256 bytes.
    ///
    /// # Errors
    /// As `ask`. After [`AskError::OutcomeUnknown`], call it again with the same id.
    pub async fn ask_with_id(
        &self,
        id: impl RequestId,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        let caller = self.with_header(REQUEST_ID, id.as_request_id().to_owned());
        caller.ask(key, command).await
    }

    /// Makes one attempt of another actor's call. Only an outcome that a retry cannot change is a [`CallError`].
    pub(super) async fn attempt(
        &self,
        key: A::Key,
        command: A::Command,
        attempt: Attempt,
        waits: Arc<Notify>,
    ) -> Result<A::Reply, BoxError> {
        let caller = Self { headers: attempt.headers, ..self.clone() };
        let record = caller
            .record(key, command)?
            .header(HOLD, "")
            .header(NOTIFY, "")
            .header(REQUEST_ID, attempt.idempotency_key);
        let (reply, headers) = self.connection.call(record, Some(waits)).await?;
        decode_whole::<Outcome<A::Reply>>(&reply)
            .map_err(|error| AskError::InvalidReply(error.to_string()))?;
        let is_final = headers.iter().all(|header| header.key != RETRIABLE);
        decode_reply(&reply).map_err(|error| match error {
            AskError::Rejected(reason) | AskError::Failed(reason) if is_final => {
                CallError::Rejected(reason).into()
            }
            error => error.into(),
        })
    }

    /// Sends a command, and returns once the brokers have stored it. If it is rejected, it becomes a dead letter.
    ///
    /// # Errors
    /// [`AskError::NotSent`] or [`AskError::OutcomeUnknown`].
    pub async fn tell(&self, key: impl Into<A::Key>, command: A::Command) -> Result<(), AskError> {
        let mut record = self.record(key.into(), command)?;
        let encoded = record.value.as_deref().unwrap_or_default();
        let is_readable = serde_json::from_slice::<A::Command>(encoded).is_ok();
        record.headers.extend(is_readable.then(|| RecordHeader::new(HOLD, "")));
        self.in_time(self.connection.send(record)).await
    }

    fn record(&self, key: A::Key, command: A::Command) -> Result<Record, AskError> {
        let key = crate::key::encoded(&key);
        let partition = key_hash(A::Key::partition_bytes(&key)) % self.connection.partitions;
        let mut record =
            Record::to(Arc::clone(&self.connection.commands)).partition(partition.cast_signed());
        record.headers.clone_from(&self.headers);
        Ok(record.key(key).value(to_json(&command).map_err(not_sent)?))
    }

    async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, AskError>>,
    ) -> Result<T, AskError> {
        let outcome = clock::timeout(&*self.connection.clock, self.timeout, call).await;
        outcome.map_err(|_| {
            unknown(format!(
                "timed out after {:?}; check that the cluster and a host are running, look for pending calls and \
                 held commands with `odeon actor list`, or raise `with_timeout`",
                self.timeout
            ))
        })?
    }
}

struct Connection {
    commands: Arc<str>,
    partitions: u32,
    producer: Producer,
    clock: SharedClock,
    /// The partition of the replies, and a random id.
    address: String,
    calls: AtomicU64,
    pending: Arc<Pending>,
    _reader: TaskGuard<()>,
}

impl Connection {
    async fn open(
        client: &Client,
        name: &str,
        commands: String,
        replies: String,
        max_bytes: usize,
    ) -> Result<Self, Error> {
        client.disable_auto_create(&commands);
        let (rng, clock) = (Ambient::current().rng, Arc::clone(&client.config().clock));
        let mut partitions = client.topic(&commands, false).await?.partitions.len() as u32;
        let reply_partitions = client.topic(&replies, false).await?.partitions.len() as u32;
        if partitions != reply_partitions {
            // Partitions were added. With the wrong number, hosts have to forward the commands.
            match Box::pin(recorded_partitions(client, name, &commands)).await {
                Err(Error::Client(error))
                    if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {}
                recorded => {
                    partitions =
                        recorded?.map_or(partitions, |recorded| recorded.clamp(1, partitions))
                }
            }
        }
        let index = rng.below(reply_partitions.into());
        let partition = TopicPartition::new(replies, index as i32);
        let mut consumer = client.consumer(ConsumerConfig {
            isolation: Isolation::ReadCommitted,
            reset: OffsetReset::Earliest,
            ..Default::default()
        });
        consumer.assign([(partition.clone(), Start::Find(OffsetSpec::Latest))]);
        let end = consumer.end_offsets().await?.remove(&partition);
        consumer.seek(
            &partition,
            Start::At(end.ok_or_else(|| ClientError::NoLeader(partition.clone()))?),
        );
        let producer = client.producer(ProducerConfig {
            linger: Duration::from_millis(1),
            batch_bytes: max_bytes.min(256 << 10),
            buffer_bytes: max_bytes.max(32 << 20),
            max_request_bytes: max_bytes,
            ..Default::default()
        })?;
        let pending = Arc::default();
        Ok(Self {
            _reader: TaskGuard::spawn(read_replies(
                consumer,
                Arc::clone(&pending),
                Arc::clone(&clock),
            )),
            commands: commands.into(),
            address: format!("{index}:{:016x}", rng.next_u64()),
            calls: AtomicU64::new(0),
            partitions,
            producer,
            clock,
            pending,
        })
    }

    async fn send(&self, record: Record) -> Result<(), AskError> {
        let mut delivery = Box::pin(self.producer.enqueue(record)).await.map_err(not_sent)?;
        delivery.wait().await.map(drop).map_err(unknown)
    }

    /// Repeats a command that has had no effect and that another release may handle.
    async fn call_until_handled(
        &self,
        mut record: Record,
        timeout: Duration,
    ) -> Result<Reply, AskError> {
        // A command that is in flight at the timeout would turn a certain failure into an unknown outcome.
        let period = timeout - (timeout / 4).min(5 * SECOND);
        let (end, mut failures) = (self.clock.monotonic().saturating_add(period), 0_u32);
        loop {
            let (value, headers) = self.call(record.clone(), None).await?;
            failures = failures.saturating_add(1);
            let delay = REPEATS.delay(failures);
            if !wire::has(&headers, RETRIABLE) || self.clock.monotonic() + delay >= end {
                return Ok((value, headers));
            }
            if failures == 1 {
                // Otherwise a host of 0.1.3 would write a dead letter each time.
                record = record.header(HOLD, "");
            }
            self.clock.sleep(delay).await;
        }
    }

    async fn call(&self, record: Record, waits: Option<Arc<Notify>>) -> Result<Reply, AskError> {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        let (token, (sender, reply)) =
            (Bytes::from(format!("{}-{number}", self.address)), oneshot::channel());
        locks::lock(&self.pending).insert(token.clone(), Waiter { reply: sender, waits });
        let _pending = PendingCall(&self.pending, token.clone());
        tokio::select! {
            biased;
            reply = reply => reply.map_err(unknown)?,
            Err(error) = self.send(record.header(REPLY_TO, token)) => Err(error),
        }
    }
}

async fn read_replies(mut consumer: Consumer, pending: Arc<Pending>, clock: SharedClock) {
    loop {
        match Box::pin(consumer.poll(30 * SECOND)).await {
            Ok(records) => {
                for record in records {
                    let Some((key, value)) = record.key.zip(record.value) else {
                        continue;
                    };
                    let mut calls = locks::lock(&pending);
                    if value == WAITING {
                        if let Some(Waiter { waits: Some(waits), .. }) = calls.get(&key) {
                            waits.notify_one();
                        }
                    } else if let Some(call) = calls.remove(&key) {
                        drop(call.reply.send(Ok((value, record.headers))));
                    }
                }
            }
            Err(error) => {
                let calls = std::mem::take(&mut *locks::lock(&pending));
                for call in calls.into_values() {
                    drop(call.reply.send(Err(unknown(format!("failed to read replies: {error}")))));
                }
                clock.sleep(SECOND).await;
            }
        }
    }
}
