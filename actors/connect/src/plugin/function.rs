//! Connectors that are one async function.
//!
//! Rust cannot require that the future of an async closure is `Send`, so each runs as a local task of the connector's
//! thread. A source's error ends that task, and with it a position that the function has changed.

use std::sync::Arc;
use std::time::Duration;

use odeon_connect_data::{Config, Record, config};
use odeon_kernel::task::catch_panic;
use odeon_kernel::watch;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::position::{Settings, partition, read_position, write_position};
use super::typed::{FromRecord, ToRecord, check_plain};
use super::{Connector, Implementation, Mailbox, Plugin, Role, Start, parse};
use crate::api::{Result, SinkMessage, SourceBatch, SourceMessage, TaskContext};
use crate::failure::Failure;

#[derive(Deserialize, schemars::JsonSchema)]
struct Destination {
    /// The topic to write to.
    #[schemars(length(min = 1))]
    topic: String,
}

impl Plugin {
    /// A source that is a function of its configuration and its position. It writes
    /// [plain JSON](Self::plain_json) to the topic in the setting `topic`, and has one task.
    ///
    /// The position starts at its default, and commits in one transaction with the returned records. A function that
    /// reads from its position therefore delivers each record exactly once. After an error, a panic or a timeout, it
    /// gets the last committed position. If it returns no records and keeps its position, the worker waits for up to
    /// 100 ms before the next call, unless it has a longer [poll interval](Self::poll_interval).
    ///
    /// The position is stored as `{"position": ...}` in the partition `{"source": "function"}`. The task stops if that
    /// does not fit `P`, or if `P` would drop a field that is neither null nor at its default, as after a rollback. A
    /// float that is not finite stops the task if it is in the position, and otherwise makes a bad record. A poll
    /// interval of a second or more replaces the backoff after an error, up to an hour.
    ///
    /// ```
    /// let plugin = odeon_connect::Plugin::source_fn("Numbers", async |_: &(), last: &mut u64| {
    ///     *last += 1;
    ///     Ok(vec![*last])
    /// });
    /// ```
    pub fn source_fn<C, P, T, F>(class: &str, poll: F) -> Self
    where
        C: Config,
        P: Serialize + DeserializeOwned + Default + 'static,
        T: ToRecord + 'static,
        F: AsyncFn(&C, &mut P) -> Result<Vec<T>> + Send + Sync + 'static,
    {
        let poll = Arc::new(poll);
        let start: Start<SourceMessage> = Arc::new(move |task, _| {
            Box::pin(std::future::ready(open_source::<C, P, T, F>(&task, Arc::clone(&poll))))
        });
        Self(Implementation::Connector(Connector {
            keys: || {
                let own = config::definition::<C>().into_iter().filter(|key| key.name != "topic");
                config::definition::<Destination>().into_iter().chain(own).collect()
            },
            topics: |properties| {
                config::parse::<Destination>(properties).into_iter().map(|to| to.topic).collect()
            },
            is_plain_json: true,
            poll_interval: Some(Duration::ZERO),
            ..Connector::new::<C>(class, Role::Source(start))
        }))
    }

    /// A sink that is a function of its configuration and a batch of one partition's records, in order. It reads
    /// [plain JSON](Self::plain_json), and a record that does not fit `T` is a bad record.
    ///
    /// The records must be durable when the function returns. After an error, a panic or a timeout, that call's
    /// records are delivered again in smaller batches, and after a crash of the worker, those since the last commit
    /// (at-least-once). A [`RetryAfter`](crate::RetryAfter) sets the delay. A record for which the function returns a
    /// [`Reject`](crate::Reject) when it is alone in its batch is a bad record.
    ///
    /// Up to `tasks.max` tasks call the function concurrently. After half a second of retries, a task pauses that
    /// partition. For headers and offsets, implement `FromRecord` for a type that does not implement `Deserialize`.
    ///
    /// ```
    /// let plugin = odeon_connect::Plugin::sink_fn("Printer", async |_: &(), numbers: Vec<u64>| {
    ///     println!("{numbers:?}");
    ///     Ok(())
    /// });
    /// ```
    pub fn sink_fn<C, T, F>(class: &str, put: F) -> Self
    where
        C: Config,
        T: FromRecord + 'static,
        F: AsyncFn(&C, Vec<T>) -> Result<()> + Send + Sync + 'static,
    {
        let put = Arc::new(put);
        let start: Start<SinkMessage> = Arc::new(move |task, _| {
            Box::pin(std::future::ready(open_sink::<C, T, F>(&task, Arc::clone(&put))))
        });
        let connector = Connector::new::<C>(class, Role::Sink(start));
        Self(Implementation::Connector(Connector { is_function: true, ..connector })).plain_json()
    }

    /// Declares the settings that select what a [source function](Self::source_fn) reads, such as `url`. If one of
    /// them changes, the task fails until the position is reset or confirmed. Other sources name their input in the
    /// partition of a [`Position`](crate::Position) instead.
    #[must_use]
    pub fn position_depends_on(mut self, keys: &[&str]) -> Self {
        if let Implementation::Connector(Connector { role: Role::Source(start), .. }) = &mut self.0
        {
            let inner = Arc::clone(start);
            let keys = Vec::from_iter(keys.iter().map(ToString::to_string));
            *start = Arc::new(move |mut task, parent| {
                task.position_keys.extend_from_slice(&keys);
                inner(task, parent)
            });
        }
        self
    }
}

fn open_source<C, P, T, F>(
    task: &TaskContext,
    poll: Arc<F>,
) -> Result<Mailbox<SourceMessage>, Failure>
where
    C: Config,
    P: Serialize + DeserializeOwned + Default + 'static,
    T: ToRecord + 'static,
    F: AsyncFn(&C, &mut P) -> Result<Vec<T>> + 'static,
{
    if task.count() > 1 {
        return Err(Failure::fatal("a source function has one position, so it needs tasks.max=1"));
    }
    let (config, empty) = (parse::<C>(task)?, Record::to(parse::<Destination>(task)?.topic));
    let settings = Settings::of(
        task,
        &[config::definition::<Destination>(), config::definition::<C>()].concat(),
    )?;
    let mut position = read_position::<P>(task.positions(), &settings)?;
    let mut last_offset = task.position(&partition()).cloned();
    Ok(spawn(move |mut messages: UnboundedReceiver<SourceMessage>| async move {
        while let Some(message) = messages.recv().await {
            let SourceMessage::Poll(reply) = message else {
                message.reply_with_default();
                continue;
            };
            let mut batch = SourceBatch::new();
            for item in (*poll)(&config, &mut position).await? {
                match item.to_record(empty.clone()) {
                    Ok(record) => batch.push(record),
                    Err(error) => batch.reject(empty.clone(), error),
                }
            }
            let offset = write_position(&position, &settings)?;
            if last_offset.as_ref() != Some(&offset) {
                batch.set_position(partition(), offset.clone());
                last_offset = Some(offset);
            }
            reply.send(Ok(batch));
        }
        Ok(())
    }))
}

fn open_sink<C, T, F>(task: &TaskContext, put: Arc<F>) -> Result<Mailbox<SinkMessage>, Failure>
where
    C: Config,
    T: FromRecord + 'static,
    F: AsyncFn(&C, Vec<T>) -> Result<()> + 'static,
{
    let config = parse::<C>(task)?;
    let tolerance = task.properties().get("errors.tolerance");
    let tolerates = tolerance.is_some_and(|value| value.trim().eq_ignore_ascii_case("all"));
    let has_converter = task.properties().contains_key("value.converter");
    task.set_unbuffered();
    Ok(spawn(move |mut messages: UnboundedReceiver<SinkMessage>| async move {
        while let Some(message) = messages.recv().await {
            let SinkMessage::Put(records, reply) = message else {
                message.reply_with_default();
                continue;
            };
            let mut items = Vec::with_capacity(records.len());
            for record in records {
                let checked = if has_converter { Ok(()) } else { check_plain(&record.value.value) };
                match checked.and_then(|()| T::from_record(&record)) {
                    Ok(item) => items.push(item),
                    Err(error) if tolerates => record.reject(error),
                    Err(error) => {
                        record.reject(error);
                        break;
                    }
                }
            }
            reply.send(if items.is_empty() { Ok(()) } else { (*put)(&config, items).await });
        }
        Ok(())
    }))
}

/// Runs `serve` on the calling thread. The worker waits for each reply, so the channel holds one message at most.
fn spawn<M, S>(serve: impl FnOnce(UnboundedReceiver<M>) -> S) -> Mailbox<M>
where
    M: Send + 'static,
    S: Future<Output = Result<()>> + 'static,
{
    let (sender, messages) = unbounded_channel();
    let (serving, exit) = (serve(messages), watch::Sender::new(None));
    let mailbox = Mailbox::new(move |message| drop(sender.send(message)), &exit);
    tokio::task::spawn_local(async move {
        exit.send_replace(match catch_panic(serving).await {
            Ok(result) => result.err().map(Failure::from),
            Err(panic) => Some(Failure::crash(format!("the connector panicked: {panic}"))),
        });
    });
    mailbox
}
