//! Where a consumer and its group have got to.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_kernel::{TaskGuard, clock};
use odeon_model::{Offset, TopicPartition};

use super::group::Ties;
use super::{Consumer, Start, TROUBLE};
use crate::ClientError;
use crate::committed::{self, CommittedOffset, GroupMetadata, Offsets};
use crate::retry::to_the_end;

impl Consumer {
    /// The offset of the next record of a partition to be polled, once it is known.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(partition)?.next
    }

    /// The offset of the next record of each partition to be polled, as far as it is known.
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        let known = self.positions.iter();
        let known = known.filter_map(|(partition, position)| {
            let next = position.next?;
            Some((partition.clone(), next))
        });
        known.collect()
    }

    /// Commits the positions: everything that polls returned counts as done.
    ///
    /// Cancel safe: they may be committed all the same.
    ///
    /// # Errors
    /// The consumer is in no group, or the group has moved on without it.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.commit_at(self.positions()).await
    }

    /// Commits these offsets, each that of the next record to read. Partitions that this consumer does
    /// not read any more are left out: they are others' by now.
    ///
    /// Cancel safe, as [`Consumer::commit`].
    ///
    /// # Errors
    /// As [`Consumer::commit`].
    pub async fn commit_at(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Result<(), ClientError> {
        let offsets = self.to_commit(offsets);
        if let Err(error) = self.end_commit().await {
            tracing::debug!(%error, "the commit before this one failed");
        }
        self.begin_commit()?.commit(&offsets).await
    }

    /// Commits the positions while the next records are polled. Waits for the commit before it that was begun so:
    /// what became of that is what this returns, unless a rebalance has come in between, which logs it at most.
    /// [`Consumer::close`] waits for the last one.
    ///
    /// Cancel safe: nothing is begun then.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), odeon_client::ClientError> {
    /// # let broker = odeon_testing::broker();
    /// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
    /// use std::time::Duration;
    /// use odeon_client::GroupConfig;
    ///
    /// let mut consumer = client.consumer(Default::default());
    /// consumer.subscribe(GroupConfig {
    ///     auto_commit_interval: None,
    ///     ..GroupConfig::new("billing", vec!["orders".to_owned()])
    /// });
    /// # for _ in 0..2 {
    /// let records = consumer.poll(Duration::from_millis(100)).await?;
    /// if !records.is_empty() {
    ///     println!("{} records", records.len()); // work on them
    ///     consumer.commit_async().await?;
    /// }
    /// # }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The consumer is in no group: nothing is begun. Or the commit before it failed: this one is begun all the same.
    pub async fn commit_async(&mut self) -> Result<(), ClientError> {
        let before = self.end_commit().await;
        let offsets = self.to_commit(self.positions());
        let mut ties = self.begin_commit()?;
        let commit = async move { ties.commit(&offsets).await };
        self.committing = Some(TaskGuard::spawn(commit));
        before
    }

    /// Waits for the end of a commit that was begun in the background.
    pub(super) async fn end_commit(&mut self) -> Result<(), ClientError> {
        let Some(task) = &mut self.committing else {
            return Ok(());
        };
        let ended = task.join().await;
        self.committing = None;
        ended.unwrap_or(Err(ClientError::Closed))
    }

    /// Of these, the offsets of partitions that this consumer reads.
    pub(super) fn to_commit(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Offsets {
        let offsets = offsets.into_iter().filter_map(|(partition, offset)| {
            let position = self.positions.get(&partition)?;
            let is_next = position.next == Some(offset);
            let committed = CommittedOffset {
                leader_epoch: if is_next { position.epoch } else { -1 },
                ..CommittedOffset::at(offset)
            };
            Some((partition, committed))
        });
        offsets.collect()
    }

    fn begin_commit(&mut self) -> Result<Ties, ClientError> {
        let group = self.group.as_ref().ok_or_else(no_group)?;
        self.committed_at = self.client.clock().monotonic();
        Ok(group.ties.clone())
    }

    /// Who this consumer is in its group, for [`Transaction::send_offsets`].
    ///
    /// [`Transaction::send_offsets`]: crate::Transaction::send_offsets
    ///
    /// # Errors
    /// The consumer is in no group, or in one that commits by itself, which would go past records of transactions that
    /// are aborted: its `auto_commit_interval` is to be none.
    pub fn group_metadata(&self) -> Result<GroupMetadata, ClientError> {
        let group = self.group.as_ref().ok_or_else(no_group)?;
        if group.config.auto_commit_interval.is_some() {
            let message = "transactions commit these offsets: auto_commit_interval is to be none";
            return Err(ClientError::InvalidConfig(message.to_owned()));
        }
        Ok(GroupMetadata {
            coordinator: group.ties.coordinator.clone(),
            committer: group.ties.committer(),
        })
    }

    /// Goes back to the offsets that the group has committed, and where it has none, to where this
    /// consumer began: what was read since comes again, as it has to after an aborted transaction. Begin the next
    /// one before: that brings the last one to its end, and only then it is known what is committed.
    ///
    /// Cancel safe: the consumer stays where it is.
    ///
    /// # Errors
    /// The consumer is in no group, or its coordinator does not answer.
    pub async fn seek_to_committed(&mut self) -> Result<(), ClientError> {
        let group = self.group.as_mut().ok_or_else(no_group)?;
        let partitions: Vec<_> = self.positions.keys().cloned().collect();
        let known = committed::fetch(&mut group.ties.coordinator, Some(&partitions)).await?;
        for partition in &partitions {
            let committed = known.get(partition).map(|one| Start::At(one.offset));
            let began = self.positions.get(partition);
            let began = began.and_then(|position| position.start);
            if let Some(start) = committed.or(began) {
                self.seek(partition, start);
            }
        }
        Ok(())
    }

    /// Asks once where the group has got to in partitions that it has given to this consumer. What cannot be told
    /// yet, as a transaction is about to commit it, is put off: the others go on meanwhile.
    pub(super) async fn find_committed(
        &mut self,
        wanted: &[TopicPartition],
    ) -> Result<(), ClientError> {
        if wanted.is_empty() {
            return Ok(());
        }
        let group = self.group.as_ref().ok_or_else(no_group)?;
        let (mut coordinator, asked) = (group.ties.coordinator.clone(), wanted.to_vec());
        let what = format!("offsets of group '{}'", coordinator.key);
        let asked = async move { committed::fetch_now(&mut coordinator, &asked).await };
        // One that does not answer shall not have the poll give up what others say.
        let (clock, limit) = (Arc::clone(self.client.clock()), TROUBLE / 2);
        let in_time = clock::timeout(&*clock, limit, to_the_end(asked)).await;
        let answers = in_time.unwrap_or_else(|_| {
            let timeout_ms = limit.as_millis();
            Err(ClientError::Timeout { what, timeout_ms })
        });
        let mut failure = Ok(());
        for partition in wanted {
            let answer = match &answers {
                Ok(answers) => answers.get(partition).cloned().unwrap_or(Ok(None)),
                Err(error) => Err(error.clone()),
            };
            match answer.and_then(|committed| self.begin(partition, committed)) {
                Ok(()) => {}
                Err(error) if error.is_retriable() => {
                    self.note_missing(partition, &error);
                    self.postpone(partition);
                }
                Err(error) => {
                    self.put_off(partition, self.client.config().retry_backoff_max);
                    failure = Err(error);
                }
            }
        }
        failure
    }

    /// Has a partition begin where the group has got to; where it has not begun, as this consumer is told to.
    fn begin(
        &mut self,
        partition: &TopicPartition,
        committed: Option<CommittedOffset>,
    ) -> Result<(), ClientError> {
        let start = match &committed {
            Some(committed) => Start::At(committed.offset),
            None => self.config.reset.start(partition)?,
        };
        if let Some(position) = self.positions.get_mut(partition) {
            position.restart(start);
            position.epoch = committed.map_or(-1, |committed| committed.leader_epoch);
        }
        Ok(())
    }
}

fn no_group() -> ClientError {
    ClientError::InvalidConfig("the consumer is in no group".to_owned())
}
