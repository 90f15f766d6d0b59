//! The loads' interface for Odeon's client, on Tokio's default runtime with a thread for each CPU.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use odeon_client::{
    Acks as RequiredAcks, Client, ConsumedRecord, ConsumerConfig, Delivery, OffsetSpec,
    ProducerConfig, Record,
};
use odeon_model::TopicPartition;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::{Acks, Event, Settings, Start};
use crate::figures::Latencies;
use crate::{Result, Target};

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Runtime::new().expect("threads can be started"));

thread_local! {
    /// Enters the runtime permanently on this thread.
    static INSIDE: () = std::mem::forget(RUNTIME.enter());
}

#[derive(Debug)]
pub(crate) struct Producer {
    client: Client,
    producer: odeon_client::Producer,
    topic: Arc<str>,
    /// The records in flight, in the order of sending, with their due times.
    waiting: VecDeque<(Delivery, Option<Instant>)>,
    acks: Acks,
}

impl super::Producer for Producer {
    fn new(target: &Target, defaults: &Settings<'_>) -> Result<Self> {
        let mut config = ProducerConfig::default();
        let own = target.settings.iter();
        let own = own.map(|(key, value)| (key.as_str(), value.as_str()));
        for (key, value) in defaults.iter().copied().chain(own) {
            set(&mut config, key, value)?;
        }
        RUNTIME.block_on(async {
            let client = Client::connect(&target.bootstrap).await?;
            Ok(Self {
                producer: client.producer(config)?,
                client,
                topic: target.topic.as_str().into(),
                waiting: VecDeque::new(),
                acks: Acks::new(),
            })
        })
    }

    fn begin(&mut self, warm: Duration) -> Instant {
        self.acks.latencies = Latencies::new(warm);
        self.acks.latencies.began
    }

    fn partitions(&self, limit: Duration) -> Result<i32> {
        let topic = self.client.topic(&self.topic, false);
        let topic = RUNTIME.block_on(async { timeout(limit, topic).await })??;
        Ok(i32::try_from(topic.partitions.len())?)
    }

    fn produce(
        &mut self,
        partition: Option<i32>,
        payload: &[u8],
        stamp: Option<Instant>,
    ) -> Result<bool> {
        INSIDE.with(|()| ());
        let mut record = Record::to(Arc::clone(&self.topic)).value(Bytes::copy_from_slice(payload));
        record.partition = partition;
        // A record that is not accepted immediately counts as a full queue, as with librdkafka.
        let mut context = Context::from_waker(Waker::noop());
        match pin!(self.producer.enqueue(record)).poll(&mut context) {
            Poll::Ready(delivery) => self.waiting.push_back((delivery?, stamp)),
            Poll::Pending => return Ok(false),
        }
        Ok(true)
    }

    fn poll(&mut self, limit: Duration) {
        if self.collect_results() == 0
            && !limit.is_zero()
            && let Some((first, _)) = self.waiting.front_mut()
        {
            let _ = RUNTIME.block_on(async { timeout(limit, first.wait()).await });
            self.collect_results();
        }
    }

    fn flush(&mut self, limit: Duration) -> Result<()> {
        RUNTIME.block_on(async { timeout(limit, self.producer.flush()).await })?;
        self.collect_results();
        Ok(())
    }

    fn acks(&self) -> &Acks {
        &self.acks
    }
}

impl Producer {
    /// Counts and removes the completed records at the front of the queue. Returns their number.
    fn collect_results(&mut self) -> usize {
        let before = self.waiting.len();
        while let Some((first, due)) = self.waiting.front()
            && let Some(written) = first.now()
        {
            match written {
                Ok(_) => {
                    self.acks.acknowledged += 1;
                    if let Some(due) = due {
                        self.acks.latencies.record(*due);
                    }
                }
                Err(error) => {
                    self.acks.failed += 1;
                    self.acks.error = Some(error.to_string());
                }
            }
            self.waiting.pop_front();
        }
        before - self.waiting.len()
    }
}

/// Applies a setting that is given by its name in librdkafka.
fn set(config: &mut ProducerConfig, key: &str, value: &str) -> Result<()> {
    match key {
        "acks" => {
            config.acks = match value {
                "all" => RequiredAcks::All,
                "1" => RequiredAcks::Leader,
                _ => return Err(format!("acks={value}").into()),
            }
        }
        "linger.ms" => config.linger = Duration::from_millis(value.parse()?),
        "batch.size" => config.batch_bytes = value.parse()?,
        // The client's default buffer is large enough to keep it busy.
        "queue.buffering.max.kbytes" | "queue.buffering.max.messages" => {}
        _ => return Err(format!("{key}: not a setting of this comparison").into()),
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) struct Consumer {
    consumer: odeon_client::Consumer,
    /// The end offsets of the partitions that are not fully read yet.
    ends: BTreeMap<TopicPartition, i64>,
}

impl super::Consumer for Consumer {
    /// Ignores the settings, which are for librdkafka. This client fetches ahead without them.
    fn new(target: &Target, _: &Settings<'_>, start: Start) -> Result<Self> {
        RUNTIME.block_on(async {
            let client = Client::connect(&target.bootstrap).await?;
            let topic = client.topic(&target.topic, false).await?;
            let mut consumer = client.consumer(ConsumerConfig::default());
            let spec = match start {
                Start::Beginning => OffsetSpec::Earliest,
                Start::End => OffsetSpec::Latest,
            };
            let partitions = topic.partitions.iter();
            let partitions =
                partitions.map(|one| TopicPartition::new(Arc::clone(&topic.name), one.index));
            consumer.assign(partitions.map(|one| (one, odeon_client::Start::Find(spec))));
            let mut ends = consumer.end_offsets().await?;
            ends.retain(|_, end| *end > 0);
            Ok(Self { consumer, ends })
        })
    }

    fn partitions(&self) -> i32 {
        i32::try_from(self.ends.len()).unwrap_or(i32::MAX)
    }

    fn poll(&mut self, limit: Duration, mut each: impl FnMut(Event<'_>)) {
        let records = match RUNTIME.block_on(self.consumer.poll(limit)) {
            Ok(records) => records,
            Err(error) => return each(Event::Error(error.to_string())),
        };
        for record in &records {
            each(Event::Record(record.value.as_deref().unwrap_or_default()));
        }
        let is_end = |last: &ConsumedRecord| {
            let end = self.ends.get(&last.partition);
            end.is_some_and(|end| last.offset + 1 >= *end)
        };
        if let Some(last) = records.last().filter(|last| is_end(last)) {
            self.ends.remove(&last.partition);
            each(Event::EndOfPartition);
        }
    }

    fn next(&mut self, limit: Duration, each: impl FnMut(Event<'_>)) {
        self.poll(limit, each);
    }
}
