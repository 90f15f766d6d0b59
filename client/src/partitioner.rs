//! Chooses the partition of a record, either like Kafka's Java producer or with a custom function.
//!
//! Source: `org.apache.kafka.clients.producer.internals.BuiltInPartitioner`,
//! `org.apache.kafka.common.utils.Utils.murmur2`.

use std::fmt;
use std::sync::Arc;

use odeon_kernel::Rng;
use odeon_model::PartitionId;

use crate::{Record, Topic};

/// The 32-bit MurmurHash2 of `data` with Kafka's seed, as `Utils.murmur2` in Java.
pub fn murmur2(data: &[u8]) -> i32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;
    let mut hash = SEED ^ (data.len() as u32);
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> R;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !tail.is_empty() {
        for (index, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    (hash ^ (hash >> 15)).cast_signed()
}

/// Returns the partition that the Java producer chooses for a key.
///
/// ```
/// use odeon_client::partitioner::partition_for_key;
///
/// assert_eq!(partition_for_key(b"abc", 12), 3);
/// ```
///
/// # Panics
/// When `partitions` is 0.
pub fn partition_for_key(key: &[u8], partitions: u32) -> PartitionId {
    let positive = murmur2(key).cast_unsigned() & 0x7fff_ffff;
    (positive % partitions).cast_signed()
}

type Choose = dyn Fn(&Record, &Topic) -> Option<PartitionId> + Send + Sync;

/// A custom partitioner for records without an explicit partition (`partitioner.class`).
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::ProducerConfig;
/// use odeon_client::partitioner::{Partitioner, partition_for_key};
///
/// // Reserve the first partition for urgent records, if there are several partitions.
/// let config = ProducerConfig {
///     partitioner: Some(Partitioner::new(|record, topic| {
///         let others = topic.partitions.len().saturating_sub(1) as u32;
///         match &record.key {
///             Some(key) if others == 0 || key.starts_with(b"urgent") => Some(0),
///             Some(key) => Some(1 + partition_for_key(key, others)),
///             None => None,
///         }
///     })),
///     ..ProducerConfig::default()
/// };
/// # // This topic has none.
/// # let producer = client.producer(config)?;
/// # let order = odeon_client::Record::to("orders").key("42").value("paid");
/// # assert_eq!(producer.send(order).await?.partition, 0);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Partitioner(Arc<Choose>);

impl Partitioner {
    /// Creates a partitioner that calls `choose` for each record. `None` falls back to the default partitioner.
    /// `choose` runs while the record is enqueued and must not block. If it returns a partition that does not
    /// exist, the record fails.
    pub fn new(
        choose: impl Fn(&Record, &Topic) -> Option<PartitionId> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(choose))
    }

    pub(crate) fn choose(&self, record: &Record, topic: &Topic) -> Option<PartitionId> {
        (self.0)(record, topic)
    }
}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partitioner").finish_non_exhaustive()
    }
}

/// Where records without a key go: to one partition until a batch's worth of bytes went there,
/// then to another one by chance. Few full batches are cheaper than many small ones.
#[derive(Debug)]
pub(crate) struct Sticky {
    current: Option<PartitionId>,
    bytes: usize,
}

impl Sticky {
    pub(crate) const fn new() -> Self {
        Self { current: None, bytes: 0 }
    }

    /// The partition for the next record; partitions without a leader are avoided.
    pub(crate) fn choose(
        &mut self,
        topic: &Topic,
        record_bytes: usize,
        batch_bytes: usize,
        rng: &Rng,
    ) -> Option<PartitionId> {
        if let Some(current) = self.current
            && self.bytes < batch_bytes
            && topic.partition(current).is_some_and(|one| one.leader.is_some())
        {
            self.bytes += record_bytes;
            return Some(current);
        }
        let led = topic.partitions.iter().filter(|one| one.leader.is_some());
        let mut candidates: Vec<_> = led.map(|one| one.index).collect();
        if candidates.is_empty() {
            candidates.extend(topic.partitions.iter().map(|one| one.index));
        }
        let last = self.current;
        if candidates.len() > 1 {
            candidates.retain(|index| Some(*index) != last);
        }
        let at = usize::try_from(rng.below(candidates.len() as u64)).unwrap_or(0);
        self.current = candidates.get(at).copied();
        self.bytes = record_bytes;
        self.current
    }
}

#[cfg(test)]
mod tests;
