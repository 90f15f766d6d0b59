//! The reader and the restorer: each fetches partitions with one consumer, and passes undecoded batches to tasks.
//!
//! - Supervised by: the instance. All tasks restart with it.
//! - Owns: a consumer without a group.
//! - Receives: [`Subscribe`]. A subscription ends when its [`Feed`] is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use odeon_client::{
    Consumer, ConsumerConfig, FetchedBatches, Isolation, OffsetReset, Start, TopicPartition,
};
use tokio::sync::{Notify, mpsc};

use super::instance::{Instance, Mailbox};
use crate::Error;

/// A partition that is added or resumed waits for the broker's pending fetch, so that must not take long.
const FETCH_WAIT: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Inputs,
    Changelogs,
}

#[derive(Debug)]
pub(super) struct Subscribe {
    /// Each with the index by which updates refer to it, and its first offset.
    partitions: Vec<(usize, TopicPartition, i64)>,
    sink: mpsc::UnboundedSender<Vec<Update>>,
}

/// The updates of a subscription. Those of one fetch arrive together, so that a task sees all of them before it
/// decides which record is the oldest.
pub(super) type Feed = mpsc::UnboundedReceiver<Vec<Update>>;

pub(super) fn subscribe(
    mailbox: &Mailbox<Subscribe>,
    partitions: Vec<(usize, TopicPartition, i64)>,
) -> Feed {
    let (sink, feed) = mpsc::unbounded_channel();
    mailbox.send(Subscribe { partitions, sink });
    feed
}

/// Waits for the next updates. Cancel safe.
pub(super) async fn next(feed: &mut Feed) -> Result<Vec<Update>, Error> {
    feed.recv().await.ok_or_else(|| Error::Runtime("the reader has stopped".to_owned()))
}

#[derive(Debug)]
pub(super) struct Update {
    pub(super) index: usize,
    pub(super) fetched: Option<Fetched>,
    /// The readable offsets after these batches.
    pub(super) lag: u64,
}

/// Batches that count against their partition's limit until they are dropped.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) batches: FetchedBatches,
    /// The offset after the last batch.
    pub(super) end: i64,
    queue: Arc<Queue>,
}

impl Drop for Fetched {
    fn drop(&mut self) {
        if self.queue.bytes.fetch_sub(self.batches.size_bytes(), Ordering::AcqRel)
            >= self.queue.limit
        {
            self.queue.drained.notify_one();
        }
    }
}

/// How much of a partition its task has not read yet.
#[derive(Debug)]
struct Queue {
    bytes: AtomicUsize,
    limit: usize,
    drained: Arc<Notify>,
}

impl Queue {
    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Acquire) >= self.limit
    }
}

struct Subscribed {
    subscription: u64,
    index: usize,
    queue: Arc<Queue>,
    is_paused: bool,
    reported_lag: Option<u64>,
}

struct Reader {
    instance: Arc<Instance>,
    consumer: Consumer,
    partitions: BTreeMap<TopicPartition, Subscribed>,
    sinks: BTreeMap<u64, mpsc::UnboundedSender<Vec<Update>>>,
    subscriptions: u64,
    queue_bytes: usize,
    drained: Arc<Notify>,
}

pub(super) async fn run(instance: Arc<Instance>, purpose: Purpose) -> Result<(), Error> {
    let (mailbox, reset) = match purpose {
        Purpose::Inputs => (&instance.reader, OffsetReset::Earliest),
        // Skipping part of a changelog would corrupt the state. After the restart, the task discards its file.
        Purpose::Changelogs => (&instance.restorer, OffsetReset::Error),
    };
    let mut mailbox = mailbox.receiver.lock().await;
    let inputs = instance.layout.shape.0.iter().flat_map(|sub| &sub.sources);
    let fetch_bytes =
        instance.budget.fetch(inputs.map(|(_, partitions)| *partitions as usize).sum());
    let config = ConsumerConfig {
        max_wait: FETCH_WAIT,
        max_partition_bytes: fetch_bytes,
        max_bytes: (instance.budget.0 / 20).clamp(fetch_bytes, 50 << 20),
        isolation: Isolation::ReadCommitted,
        reset,
        ..ConsumerConfig::default()
    };
    let mut reader = Reader {
        instance: Arc::clone(&instance),
        consumer: instance.context.client.consumer(config),
        partitions: BTreeMap::new(),
        sinks: BTreeMap::new(),
        subscriptions: 0,
        queue_bytes: fetch_bytes,
        drained: Arc::default(),
    };
    loop {
        reader.tidy()?;
        tokio::select! {
            biased;
            Some(request) = mailbox.recv() => reader.subscribe(request)?,
            () = reader.drained.notified() => {}
            polled = reader.consumer.poll_batches(Duration::from_secs(1)), if !reader.partitions.is_empty() => {
                let polled = polled.inspect_err(|_| reader.instance.recheck.notify_one())?;
                reader.deliver(polled).await?;
            }
        }
    }
}

impl Reader {
    fn subscribe(&mut self, request: Subscribe) -> Result<(), Error> {
        self.subscriptions += 1;
        self.sinks.insert(self.subscriptions, request.sink);
        for (index, partition, offset) in request.partitions {
            self.consumer.add_partition(partition.clone(), Start::At(offset))?;
            let queue = Queue {
                bytes: 0.into(),
                limit: self.queue_bytes,
                drained: Arc::clone(&self.drained),
            };
            let subscribed = Subscribed {
                subscription: self.subscriptions,
                index,
                queue: Arc::new(queue),
                is_paused: false,
                reported_lag: None,
            };
            self.partitions.insert(partition, subscribed);
        }
        Ok(())
    }

    /// Removes the partitions of ended subscriptions, and resumes those whose queues have drained.
    fn tidy(&mut self) -> Result<(), Error> {
        self.sinks.retain(|_, sink| !sink.is_closed());
        for (partition, _) in
            self.partitions.extract_if(.., |_, one| !self.sinks.contains_key(&one.subscription))
        {
            self.consumer.remove_partition(&partition)?;
        }
        for (partition, subscribed) in &mut self.partitions {
            if subscribed.is_paused && !subscribed.queue.is_full() {
                subscribed.is_paused = false;
                self.consumer.resume([partition]);
            }
        }
        Ok(())
    }

    /// Fails if a topic was deleted and created again: the tasks' offsets mean nothing in the new one.
    fn check_topic_id(&self, partition: &TopicPartition) -> Result<(), Error> {
        let (instance, name) = (&self.instance, &partition.topic);
        let id = self.consumer.topic_id(partition);
        if id.is_none_or(|id| id == instance.layout.topic(name).id) {
            return Ok(());
        }
        instance.recheck.notify_one();
        Err(Error::Runtime(format!("topic {name} was deleted and created again")))
    }

    /// Sends the polled batches, all others that are ready, and the lags that have changed.
    async fn deliver(&mut self, mut polled: Option<FetchedBatches>) -> Result<(), Error> {
        let mut updates: BTreeMap<u64, Vec<Update>> = BTreeMap::new();
        while let Some(batches) = polled {
            let partition = batches.partition().clone();
            self.check_topic_id(&partition)?;
            if let Some(subscribed) = self.partitions.get_mut(&partition) {
                let queue = Arc::clone(&subscribed.queue);
                queue.bytes.fetch_add(batches.size_bytes(), Ordering::AcqRel);
                if queue.is_full() {
                    subscribed.is_paused = true;
                    self.consumer.pause([&partition]);
                }
                let end = self.consumer.position(&partition).unwrap_or(batches.position());
                let lag = self.consumer.readable_lag(&partition).unwrap_or(1);
                subscribed.reported_lag = Some(lag);
                let update = Update {
                    index: subscribed.index,
                    fetched: Some(Fetched { batches, end, queue }),
                    lag,
                };
                updates.entry(subscribed.subscription).or_default().push(update);
            }
            polled = self.consumer.poll_batches(Duration::ZERO).await?;
        }
        for (partition, subscribed) in &mut self.partitions {
            if let Some(lag) = self.consumer.readable_lag(partition)
                && subscribed.reported_lag.replace(lag) != Some(lag)
            {
                let update = Update { index: subscribed.index, fetched: None, lag };
                updates.entry(subscribed.subscription).or_default().push(update);
            }
        }
        for (subscription, updates) in updates {
            // A task that has stopped no longer needs them.
            drop(self.sinks.get(&subscription).map(|sink| sink.send(updates)));
        }
        Ok(())
    }
}
