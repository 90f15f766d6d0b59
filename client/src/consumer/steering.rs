//! Seeking, pausing and resuming. A seek discards prefetched records, and a pause keeps them.

use odeon_model::TopicPartition;

use super::fetch::Fetched;
use super::{Consumer, OffsetReset, Start};

impl Consumer {
    /// Moves the position of an assigned partition. Does nothing for any other partition.
    pub fn seek(&mut self, partition: &TopicPartition, start: Start) {
        if let Some(position) = self.positions.get_mut(partition) {
            position.restart(start);
            if self.config.reset == OffsetReset::Error {
                // Seeking is how the application accepts a recreated topic.
                let cluster = self.client.cluster();
                position.topic_id.take_if(|id| cluster.is_recreated(&partition.topic, *id));
            }
            self.buffered.retain(|one| one.partition != *partition);
        }
    }

    /// Stops returning records of these partitions until they are [resumed](Self::resume). Prefetched records
    /// are kept. In a group, the partitions stay assigned; keep polling to remain a member. A partition that is
    /// assigned again after a rebalance is no longer paused.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), odeon_client::ClientError> {
    /// # let broker = odeon_testing::broker();
    /// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
    /// # client.topic("orders", true).await?;
    /// use std::time::Duration;
    /// use odeon_client::{OffsetSpec, Start, TopicPartition};
    ///
    /// let orders = TopicPartition::new("orders", 0);
    /// let mut consumer = client.consumer(Default::default());
    /// consumer.assign([(orders.clone(), Start::Find(OffsetSpec::Earliest))]);
    /// consumer.pause([&orders]);
    /// assert!(consumer.poll(Duration::from_millis(10)).await?.is_empty());
    /// consumer.resume([&orders]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.set_paused(partitions, true);
    }

    /// Resumes paused partitions.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.set_paused(partitions, false);
    }

    /// Returns the partitions that are [paused](Self::pause).
    pub fn paused(&self) -> Vec<TopicPartition> {
        let paused = self.positions.iter().filter(|(_, one)| one.is_paused);
        paused.map(|(partition, _)| partition.clone()).collect()
    }

    fn set_paused<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        is_paused: bool,
    ) {
        for partition in partitions {
            if let Some(position) = self.positions.get_mut(partition) {
                position.is_paused = is_paused;
            }
        }
    }

    pub(super) fn is_paused(&self, partition: &TopicPartition) -> bool {
        let position = self.positions.get(partition);
        position.is_some_and(|position| position.is_paused)
    }

    /// Takes the oldest buffered response of a partition that is not paused.
    pub(super) fn next_fetched(&mut self) -> Option<Fetched> {
        let mut fetched = self.buffered.iter();
        let first = fetched.position(|one| !self.is_paused(&one.partition))?;
        self.buffered.remove(first)
    }
}
