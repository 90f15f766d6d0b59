//! A consumer's positions and its group's committed offsets. Only assigned partitions are committed, and at most one
//! commit is in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_kernel::{TaskGuard, clock};
use odeon_model::{ErrorCode, Offset, TopicPartition};

use super::group::GroupHandle;
use super::{Consumer, Start, UNRESPONSIVE_WAIT};
use crate::committed::{self, CommittedOffset, GroupMetadata, Offsets};
use crate::retry::to_the_end;
use crate::{ClientError, OffsetSpec};

impl Consumer {
    /// Returns the offset of the next record that a poll will return for a partition, if it is known yet.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(partition)?.next
    }

    /// Returns the [position](Self::position) of each partition for which it is known.
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        let known = self.positions.iter();
        let known = known.filter_map(|(partition, position)| {
            let next = position.next?;
            Some((partition.clone(), next))
        });
        known.collect()
    }

    /// Returns the positions that have passed transaction markers or aborted records after their last record, each
    /// once. A caller that commits by record commits these too, or its group would keep a lag. `is_processed` selects
    /// the partitions whose polled records the caller has all handled.
    #[doc(hidden)]
    pub fn take_skipped(
        &mut self,
        is_processed: impl Fn(&TopicPartition) -> bool,
    ) -> Vec<(TopicPartition, Offset)> {
        let mut skipped = Vec::new();
        for (partition, position) in &mut self.positions {
            if position.has_skipped && is_processed(partition) {
                position.has_skipped = false;
                skipped.extend(position.next.map(|next| (partition.clone(), next)));
            }
        }
        skipped
    }

    /// Commits the current positions, which marks all records returned by polls as processed.
    ///
    /// Cancel safe, but the commit may still take effect.
    ///
    /// # Errors
    /// The consumer is not in a group, the group has rebalanced without it, or a topic was deleted.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.commit_at(self.positions()).await
    }

    /// Commits the given offsets. Each is the offset of the next record to read. Partitions that are no longer
    /// assigned to this consumer are skipped.
    ///
    /// Cancel safe, as [`Consumer::commit`].
    ///
    /// # Errors
    /// As [`Consumer::commit`].
    pub async fn commit_at(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Result<(), ClientError> {
        self.commit_offsets(self.to_commit(offsets)).await
    }

    pub(super) async fn commit_offsets(&mut self, offsets: Offsets) -> Result<(), ClientError> {
        if let Err(error) = self.end_commit().await {
            tracing::debug!(%error, group = self.group_id(), "the previous offset commit failed");
        }
        self.begin_commit()?.commit(&offsets, &self.topic_ids()).await
    }

    /// Commits the current positions in the background. First waits for the previous background commit and
    /// returns its result; if a rebalance happened in between, that result is at most logged.
    /// [`Consumer::close`] waits for the last commit.
    ///
    /// Cancel safe: if the call is cancelled, no commit is started.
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
    ///     println!("{} records", records.len()); // process them
    ///     consumer.commit_async().await?;
    /// }
    /// # }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The consumer is not in a group, and no commit is started. Or the previous commit failed, and the new one
    /// is started anyway.
    pub async fn commit_async(&mut self) -> Result<(), ClientError> {
        let before = self.end_commit().await;
        let offsets = self.to_commit(self.positions());
        let mut handle = self.begin_commit()?;
        let ids = self.topic_ids();
        let commit = async move { handle.commit(&offsets, &ids).await };
        self.committing = Some(TaskGuard::spawn(commit));
        before
    }

    /// Waits for the background commit, if there is one, and returns its result.
    pub(super) async fn end_commit(&mut self) -> Result<(), ClientError> {
        let Some(task) = &mut self.committing else {
            return Ok(());
        };
        let ended = task.join().await;
        self.committing = None;
        ended.unwrap_or(Err(ClientError::Closed))
    }

    /// Keeps the offsets of assigned partitions, and adds their leader epochs where known.
    pub(super) fn to_commit(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Offsets {
        let offsets = offsets.into_iter().filter_map(|(partition, offset)| {
            let position = self.positions.get(&partition)?;
            if position.is_recreated && position.next < Some(offset) {
                // Nothing was read that far, so the offset belongs to the deleted topic.
                return None;
            }
            let is_next = position.next == Some(offset);
            let committed = CommittedOffset {
                leader_epoch: if is_next { position.epoch } else { -1 },
                ..CommittedOffset::at(offset)
            };
            Some((partition, committed))
        });
        offsets.collect()
    }

    fn begin_commit(&mut self) -> Result<GroupHandle, ClientError> {
        let group = self.group.as_ref().ok_or_else(no_group)?;
        self.committed_at = self.client.clock().monotonic();
        Ok(group.handle.clone())
    }

    /// Returns this consumer's identity in its group, for [`Transaction::send_offsets`].
    ///
    /// [`Transaction::send_offsets`]: crate::Transaction::send_offsets
    ///
    /// # Errors
    /// The consumer is not in a group, or its `auto_commit_interval` is not `None`. Automatic commits would skip
    /// the input of aborted transactions.
    pub fn group_metadata(&self) -> Result<GroupMetadata, ClientError> {
        let group = self.group.as_ref().ok_or_else(no_group)?;
        if group.config.auto_commit_interval.is_some() {
            let message = "auto_commit_interval must be None when transactions commit the offsets";
            return Err(ClientError::InvalidConfig(message.to_owned()));
        }
        Ok(GroupMetadata {
            coordinator: group.handle.coordinator.clone(),
            committer: group.handle.committer(),
            topic_ids: self.topic_ids(),
        })
    }

    /// Rewinds to the group's committed offsets. A partition without one rewinds to where this consumer started.
    /// Use it to read records again after an aborted transaction. Begin the next transaction first: that
    /// completes the previous one, and only then are the committed offsets final.
    ///
    /// Cancel safe: the positions stay unchanged.
    ///
    /// # Errors
    /// The consumer is not in a group, or the coordinator does not respond.
    pub async fn seek_to_committed(&mut self) -> Result<(), ClientError> {
        let group = self.group.as_mut().ok_or_else(no_group)?;
        let partitions: Vec<_> = self.positions.keys().cloned().collect();
        let known = committed::fetch(&mut group.handle.coordinator, Some(&partitions)).await?;
        for partition in &partitions {
            let committed = known.get(partition).map(|one| Start::At(one.offset));
            let began = self.positions.get(partition);
            let began = began.and_then(|position| position.start);
            if let Some(start) = committed.or(began) {
                self.seek(partition, start);
            }
            if let Some((position, committed)) =
                self.positions.get_mut(partition).zip(known.get(partition))
            {
                position.epoch = committed.leader_epoch;
            }
        }
        Ok(())
    }

    /// Commits the starts that the reset policy chose. Otherwise the next owner of a partition would apply the
    /// policy again, and `Latest` would skip the records in between. A failure delays only its own topic.
    pub(super) async fn commit_starts(&mut self) -> Result<(), ClientError> {
        let clock = Arc::clone(self.client.clock());
        let now = clock.monotonic();
        let starts: Vec<_> = self
            .positions
            .iter()
            .filter(|(_, one)| one.must_commit_start && one.not_before <= now)
            .filter_map(|(partition, one)| Some((partition.clone(), one.next?)))
            .collect();
        let topics: Vec<_> = starts.chunk_by(|a, b| a.0.topic == b.0.topic).collect();
        for starts in topics {
            let limit = UNRESPONSIVE_WAIT / 2;
            let result = clock::timeout(&*clock, limit, self.commit_at(starts.to_vec())).await;
            let result = result.unwrap_or_else(|_| {
                Err(ClientError::timeout("the commit of the starting offset", limit))
            });
            for (partition, _) in starts {
                let Some(position) = self.positions.get_mut(partition) else {
                    continue;
                };
                position.must_commit_start = result.is_err();
                let Err(error) = &result else { continue };
                if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && position.is_recreated
                {
                    // The topic was deleted again.
                    position.restart(Start::Find(OffsetSpec::Earliest));
                }
                self.note_failure(partition, error);
                self.put_off(partition, self.client.config().retry_backoff_max);
            }
            if result
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::TopicAuthorizationFailed))
            {
                return result;
            }
        }
        Ok(())
    }

    /// Makes one attempt to fetch the committed offsets of newly assigned partitions. A partition whose offset an
    /// open transaction is committing is postponed, and the others continue.
    pub(super) async fn find_committed(
        &mut self,
        wanted: &[TopicPartition],
    ) -> Result<(), ClientError> {
        if wanted.is_empty() {
            return Ok(());
        }
        let group = self.group.as_ref().ok_or_else(no_group)?;
        let (mut coordinator, asked) = (group.handle.coordinator.clone(), wanted.to_vec());
        let what = format!("offsets of group '{}'", coordinator.key);
        let asked = async move { committed::fetch_now(&mut coordinator, &asked).await };
        // An unresponsive coordinator must not use up the time of the whole poll.
        let (clock, limit) = (Arc::clone(self.client.clock()), UNRESPONSIVE_WAIT / 2);
        let in_time = clock::timeout(&*clock, limit, to_the_end(asked)).await;
        let answers = in_time.unwrap_or_else(|_| Err(ClientError::timeout(what, limit)));
        let mut failure = Ok(());
        for partition in wanted {
            let answer = match &answers {
                Ok(answers) => answers[partition].clone(),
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

    /// Starts a partition at its committed offset, or else by the reset policy.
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
            position.must_commit_start = self.commits_starts
                && committed.is_none()
                && self.read_before.as_ref().is_none_or(|all| !all.contains(partition));
            position.epoch = committed.as_ref().map_or(-1, |one| one.leader_epoch);
            position.resumed_from = committed.filter(|one| !one.metadata.is_empty());
        }
        Ok(())
    }
}

fn no_group() -> ClientError {
    ClientError::InvalidConfig("the consumer is not in a group".to_owned())
}
