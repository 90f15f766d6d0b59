//! Joining, rebalancing and leaving a group. The assignment changes only during a poll.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::{TaskGuard, clock};
use odeon_model::{Offset, TopicPartition};

use super::group::Group;
use super::{Consumer, GroupConfig, OffsetReset, Position, Rebalance, UNRESPONSIVE_WAIT};
use crate::ClientError;
use crate::committed::{Offsets, TopicIds};
use crate::retry::Deadline;

/// The state that a consumer needs to commit and leave a group after it has unsubscribed.
#[derive(Debug)]
pub(super) struct PendingLeave {
    group: Group,
    /// The last assignment. `read` has its positions.
    partitions: Vec<TopicPartition>,
    read: Offsets,
    topic_ids: TopicIds,
    committing: Option<TaskGuard<Result<(), ClientError>>>,
    listener_call: Option<TaskGuard<()>>,
}

impl PendingLeave {
    async fn commit_and_leave(mut self) -> Result<(), ClientError> {
        let committed = self.revoke().await;
        committed.and(self.group.leave().await)
    }

    /// Commits, and notifies the listener.
    async fn revoke(&mut self) -> Result<(), ClientError> {
        let mut committed = match &mut self.committing {
            Some(task) => task.join().await.unwrap_or(Err(ClientError::Closed)),
            None => Ok(()),
        };
        if self.group.config.auto_commit_interval.is_some() {
            committed = self.group.handle.commit(&self.read, &self.topic_ids).await;
        }
        if let Some(task) = &mut self.listener_call {
            task.join().await;
        }
        let change = match self.group.handle.is_member() {
            true => Rebalance::Revoked(self.partitions.clone()),
            false => Rebalance::Lost(self.partitions.clone()),
        };
        if let Some(mut task) = self.group.notify_listener(change) {
            task.join().await;
        }
        committed
    }
}

impl Consumer {
    /// Subscribes as a member of a group. At the next poll, the consumer leaves its previous group, if any, and
    /// joins this one.
    pub fn subscribe(&mut self, group: GroupConfig) {
        self.assign([]);
        self.commits_starts =
            group.auto_commit_interval.is_some() && self.config.reset == OffsetReset::Latest;
        self.group = Some(Group::new(self.client.clone(), group));
    }

    /// Subscribes on behalf of a [`Subscription`](crate::Subscription) or a sink, which commit only processed records.
    #[doc(hidden)]
    pub fn subscribe_managed(&mut self, group: &GroupConfig) {
        self.subscribe(GroupConfig { auto_commit_interval: None, ..group.clone() });
        self.commits_starts = true;
    }

    /// While a partition is in use, polls postpone a rebalance that [revokes](Self::is_revoked) it.
    pub(crate) fn set_in_use(&mut self, partition: &TopicPartition, is_in_use: bool) {
        if let Some(position) = self.positions.get_mut(partition) {
            position.is_in_use = is_in_use;
        }
    }

    /// Whether the group is taking an assigned partition away.
    pub(crate) fn is_revoked(&self, partition: &TopicPartition) -> bool {
        self.group.as_ref().is_some_and(|group| !group.keeps(partition))
    }

    pub(super) fn unsubscribe(&mut self) -> Option<PendingLeave> {
        self.is_unsettled = false;
        Some(PendingLeave {
            read: self.to_commit(self.positions()),
            partitions: self.assignment(),
            topic_ids: self.topic_ids(),
            group: self.group.take()?,
            committing: self.committing.take(),
            listener_call: self.listener_call.take(),
        })
    }

    /// The id of the group that this consumer subscribes as, for log lines.
    pub(crate) fn group_id(&self) -> Option<&str> {
        self.group.as_ref().map(|group| &*group.config.group_id)
    }

    /// Leaves previous groups. If the last commit fails, their other members read those records again.
    async fn leave_former(&mut self) {
        loop {
            if let Some(task) = &mut self.leaving {
                task.join().await;
                self.leaving = None;
            }
            // Leaving runs as a task, because the poll may be cancelled.
            let Some(former) = self.former.take() else {
                return;
            };
            self.leaving = Some(TaskGuard::spawn(async move {
                let group = former.group.config.group_id.clone();
                if let Err(error) = former.commit_and_leave().await {
                    tracing::warn!(%error, group, "failed to leave the previous consumer group cleanly");
                }
            }));
        }
    }

    /// Commits the positions if automatic commits are enabled, and leaves the group. Not cancel safe: cancelling
    /// has the same effect as dropping the consumer.
    ///
    /// # Errors
    /// The commit or the leave request failed. The consumer is closed anyway.
    pub async fn close(self) -> Result<(), ClientError> {
        self.close_boxed().await
    }

    #[inline(never)]
    fn close_boxed(mut self) -> BoxFuture<'static, Result<(), ClientError>> {
        Box::pin(async move {
            self.leave_former().await;
            let left = match self.unsubscribe() {
                Some(pending_leave) => pending_leave.commit_and_leave().await,
                None => Ok(()),
            };
            Box::pin(self.close_sessions()).await;
            left
        })
    }

    /// Commits `offsets` and leaves the group, less than 5 s after `deadline`. Each step is tried even if the one
    /// before timed out. Failures are logged.
    pub(crate) async fn close_by(
        mut self,
        offsets: Vec<(TopicPartition, Offset)>,
        deadline: &Deadline,
    ) {
        const GRACE: Duration = Duration::from_secs(1);
        let group = self.group_id().map(str::to_owned);
        if self.is_member()
            && let Err(error) =
                deadline.run(2 * GRACE, "the coordinator", self.commit_at(offsets)).await
        {
            tracing::warn!(%error, group, "the last offset commit failed; records may be delivered again");
        }
        if let Some(mut pending_leave) = self.unsubscribe() {
            let revoked =
                deadline.run(GRACE, "the rebalance listener", pending_leave.revoke()).await;
            let left = deadline.run(GRACE, "the coordinator", pending_leave.group.leave()).await;
            if let Err(error) = revoked.and(left) {
                tracing::warn!(%error, group, "failed to leave the consumer group cleanly");
            }
        }
        Box::pin(self.close_sessions()).await;
    }

    /// Returns why the group's coordinator is unavailable, once it has been for
    /// [`ClientConfig::api_timeout`](crate::ClientConfig::api_timeout). The error includes the broker's message.
    ///
    /// The consumer keeps retrying, and [`poll`](Self::poll) does not fail for this reason. Call this after an empty
    /// poll to give up instead, or in a health check.
    pub fn coordinator_error(&self) -> Option<ClientError> {
        let timeout = self.client.config().api_timeout;
        let error = self.group.as_ref()?.handle.coordinator.failing_for(timeout)?;
        Some(error.after_retries(timeout))
    }

    /// Resets the poll deadline, because the records of the last poll are still being processed.
    pub(crate) fn reset_poll_deadline(&self) {
        drop(self.group.as_ref().map(Group::begin_poll));
    }

    /// Returns whether the consumer has its full assignment, either set manually or received from its group.
    /// Returns `false` before the first assignment and during a rebalance.
    pub fn is_assigned(&self) -> bool {
        self.group.as_ref().is_none_or(Group::has_assignment) && !self.must_rebalance()
    }

    /// Whether the consumer is a member of its group, and so may commit.
    pub(crate) fn is_member(&self) -> bool {
        let group = self.group.as_ref();
        group.is_some_and(|group| group.handle.is_member())
    }

    /// Whether the next poll revokes or adds partitions.
    pub(crate) fn must_rebalance(&self) -> bool {
        self.is_unsettled || self.group.as_ref().is_some_and(Group::must_rebalance)
    }

    /// Completes when the target assignment differs from the applied one, or the membership fails.
    pub(crate) fn rebalances(&self) -> impl Future<Output = ()> + Send + use<> {
        let change = self.group.as_ref().map(Group::watch);
        async move {
            match change {
                Some(change) => change.await,
                None => std::future::pending().await,
            }
        }
    }

    /// Commits if that is due, and applies a new assignment. Returns `false` if the next poll must retry.
    pub(super) async fn maintain_group(
        &mut self,
        deadline: &Deadline,
    ) -> Result<bool, ClientError> {
        if self.former.is_some() || self.leaving.is_some() {
            let clock = Arc::clone(self.client.clock());
            let limit = deadline.left().max(UNRESPONSIVE_WAIT);
            let left = clock::timeout(&*clock, limit, Box::pin(self.leave_former()));
            if left.await.is_err() {
                // Leaving continues in the background, and the next poll waits for it again.
                return Ok(false);
            }
        }
        self.wait_for_listener().await;
        let Some(group) = &mut self.group else {
            return Ok(true);
        };
        group.start()?;
        let (is_member, interval) = (group.handle.is_member(), group.config.auto_commit_interval);
        let now = self.client.clock().monotonic();
        let is_due =
            interval.is_some_and(|interval| now >= self.committed_at.saturating_add(interval));
        let must_rebalance = self.must_rebalance();
        if (is_due || must_rebalance) && is_member {
            // A failed commit is only logged: at worst, a partition's next owner reads some records again.
            let clock = Arc::clone(self.client.clock());
            let limit = deadline.left().max(UNRESPONSIVE_WAIT);
            let commit = Box::pin(self.commit_before(must_rebalance, interval.is_some()));
            match clock::timeout(&*clock, limit, commit).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, group = self.group_id(), "offset commit failed; records may be read again")
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        group = self.group_id(),
                        "offset commit timed out; records may be read again"
                    )
                }
            }
            self.committed_at = self.client.clock().monotonic();
        }
        if must_rebalance {
            match Box::pin(self.rebalance()).await {
                Err(error) if error.is_retriable() => {
                    tracing::warn!(
                        %error,
                        group = self.group_id(),
                        "rebalance did not complete; the next poll retries it"
                    );
                    return Ok(false);
                }
                rebalanced => rebalanced?,
            }
            self.committed_at = self.client.clock().monotonic();
        }
        Ok(true)
    }

    /// Commits the positions if automatic commits are enabled. Before a rebalance, also waits until no commit is in
    /// flight.
    async fn commit_before(
        &mut self,
        must_rebalance: bool,
        is_automatic: bool,
    ) -> Result<(), ClientError> {
        match (is_automatic, must_rebalance) {
            (true, true) => self.commit().await,
            (true, false) => self.commit_async().await,
            (false, _) => self.end_commit().await,
        }
    }

    /// Revokes the partitions that move, and adds the new ones.
    async fn rebalance(&mut self) -> Result<(), ClientError> {
        while let Some(group) = &mut self.group {
            let share = group.share()?;
            let is_continuous = group.is_continuous(&share);
            let partitions = share.partitions.clone().unwrap_or_default();
            let is_kept = |one: &TopicPartition| is_continuous && partitions.contains(one);
            if self.positions.iter().any(|(one, position)| position.is_in_use && !is_kept(one)) {
                break;
            }
            let gone = self.positions.keys().filter(|one| !is_kept(one));
            let gone = gone.cloned().collect();
            self.is_unsettled = true;
            // The next owners read the records that are still uncommitted again.
            self.committing = None;
            self.positions.retain(|one, _| is_kept(one));
            self.buffered.retain(|one| is_kept(&one.partition));
            self.notify_listener(match is_continuous {
                true => Rebalance::Revoked(gone),
                false => Rebalance::Lost(gone),
            })
            .await;
            let is_new = |one: &&TopicPartition| !self.positions.contains_key(*one);
            let new: Vec<_> = partitions.iter().filter(is_new).cloned().collect();
            let Some(group) = &self.group else { break };
            let (group_id, is_given) = (&group.config.group_id, share.partitions.is_some());
            if group.settle(share) {
                self.is_unsettled = false;
                // The new positions are resolved later, so that a slow lookup does not stall the retained partitions.
                let begun = new.iter().map(|one| (one.clone(), Position::new(None)));
                self.positions.extend(begun);
                if is_given {
                    let partitions = self.positions.len();
                    tracing::info!(
                        group = group_id,
                        partitions,
                        "consumer received its assignment"
                    );
                    self.metrics.rebalances += 1;
                }
                self.notify_listener(Rebalance::Assigned(new)).await;
                break;
            }
        }
        Ok(())
    }

    /// Notifies the listener and waits for it. If this is cancelled, the next poll waits instead.
    async fn notify_listener(&mut self, change: Rebalance) {
        self.listener_call = self.group.as_ref().and_then(|group| group.notify_listener(change));
        self.wait_for_listener().await;
    }

    async fn wait_for_listener(&mut self) {
        if let Some(task) = &mut self.listener_call {
            task.join().await;
            self.listener_call = None;
        }
    }
}
