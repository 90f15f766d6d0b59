//! Enqueuing many records for one partition at a time.

use std::sync::Arc;

use odeon_model::TopicPartition;
use odeon_records::HEADER_BYTES;

use super::accumulator::{Appended, Reservation};
use super::record::{Completion, Outcome};
use super::{Delivery, Producer, RecordMetadata, RecordRef};
use crate::ClientError;

/// The pending result of [`Producer::enqueue_all`]. Dropping it does not cancel the records.
#[derive(Debug, Default)]
pub struct Deliveries {
    batches: Vec<Arc<Completion>>,
    last: Option<Delivery>,
}

impl Deliveries {
    /// Waits until all records are acknowledged. Returns the position of the last one, if there were any.
    ///
    /// # Errors
    /// As [`Delivery::wait`], for any of the records.
    pub async fn wait(mut self) -> Result<Option<RecordMetadata>, ClientError> {
        while let Some(batch) = self.batches.pop() {
            match batch.settled().await {
                Outcome::Over(Ok(_)) => {}
                Outcome::Over(Err(error)) => return Err(error.clone()),
                Outcome::Parts(parts) => {
                    self.batches.extend(parts.iter().map(|(_, part)| Arc::clone(part)))
                }
            }
        }
        match &mut self.last {
            Some(last) => last.wait().await.map(Some),
            None => Ok(None),
        }
    }

    fn add(&mut self, delivery: Delivery) {
        if self.batches.last().is_none_or(|last| !Arc::ptr_eq(last, &delivery.batch)) {
            self.batches.push(Arc::clone(&delivery.batch));
        }
        self.last = Some(delivery);
    }
}

impl Producer {
    /// Enqueues records for one partition, in order. This costs less than [`enqueue`](Self::enqueue) for each
    /// record, and never creates the topic.
    ///
    /// Not cancel safe: some of the records may be enqueued.
    ///
    /// # Errors
    /// As `enqueue`. The records before the one that failed are still sent.
    pub async fn enqueue_all<'a>(
        &self,
        partition: &TopicPartition,
        records: impl IntoIterator<Item = RecordRef<'a>>,
    ) -> Result<Deliveries, ClientError> {
        self.check_exists(partition).await?;
        self.append_all(partition, &mut records.into_iter().peekable()).await
    }

    pub(super) async fn check_exists(&self, partition: &TopicPartition) -> Result<(), ClientError> {
        let topic = self.client.topic(&partition.topic, false).await?;
        if topic.partition(partition.partition).is_none() {
            // The partition may have been added since the metadata was cached.
            self.client.forget_topic(&partition.topic);
            return Err(ClientError::NoLeader(partition.clone()));
        }
        Ok(())
    }

    pub(super) async fn append_all<'a>(
        &self,
        partition: &TopicPartition,
        records: &mut std::iter::Peekable<impl Iterator<Item = RecordRef<'a>>>,
    ) -> Result<Deliveries, ClientError> {
        let mut deliveries = Deliveries::default();
        let mut reservation = None;
        loop {
            let lack = self.fill(partition, records, &mut reservation, &mut deliveries);
            self.shared.wake.notify_one();
            let Some(bytes) = lack? else {
                return Ok(deliveries);
            };
            let permit = self.memory(bytes as u64).await?;
            reservation = Some(Reservation { permit, now: self.client.clock().monotonic() });
        }
    }

    /// Appends records under one lock until a batch needs more memory. Returns how many bytes it needs.
    fn fill<'a>(
        &self,
        partition: &TopicPartition,
        records: &mut std::iter::Peekable<impl Iterator<Item = RecordRef<'a>>>,
        reservation: &mut Option<Reservation>,
        deliveries: &mut Deliveries,
    ) -> Result<Option<usize>, ClientError> {
        let (rules, mut accumulator) = (&self.shared.rules, self.shared.lock());
        while let Some(record) = records.peek() {
            let (bytes, limit) = (record.size_bytes() + HEADER_BYTES, rules.max_request_bytes);
            if bytes > limit {
                return Err(ClientError::RecordTooLarge { bytes, limit });
            }
            match accumulator.append_borrowed(
                &partition.topic,
                partition.partition,
                *record,
                rules,
                reservation,
            )? {
                Appended::Done { delivery, .. } => deliveries.add(delivery),
                Appended::NeedsMemory(bytes) => return Ok(Some(bytes)),
            }
            records.next();
        }
        Ok(None)
    }
}
