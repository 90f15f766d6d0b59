//! Sends fetches and applies their responses. Each broker has at most one fetch in flight, and a response for a
//! position that has moved is discarded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock;
use odeon_model::{ErrorCode, NodeId, Offset, TopicPartition};
use odeon_protocol::messages::FetchRequest;

use super::fetch::{self, Fetched, Wanted};
use super::{
    ConsumedRecord, Consumer, ConsumerConfig, Done, FetchPosition, LONG, OffsetReset, Start,
};
use crate::ClientError;
use crate::error::check;

/// How long closing a consumer waits for brokers to close its fetch sessions. They evict unused ones anyway.
const CLOSE_SESSIONS_TIMEOUT: Duration = Duration::from_millis(500);

impl Consumer {
    /// Sends a fetch to each broker that leads an idle partition and has no fetch in flight, unless the prefetch buffer
    /// is full. Returns the longest time to wait before the next call.
    pub(super) async fn fetch(&mut self) -> Result<Duration, ClientError> {
        let now = self.client.clock().monotonic();
        let mut again = LONG;
        let buffered = self.buffered.iter();
        let buffered = buffered.filter(|one| !self.is_paused(&one.partition));
        let size_bytes: usize = buffered.map(|one| one.size_bytes).sum();
        if size_bytes >= self.config.max_partition_bytes {
            return Ok(again);
        }
        let mut idle = Vec::new();
        for (partition, position) in &self.positions {
            let is_idle = !position.in_flight && !position.is_paused && !position.is_throttled;
            let Some(next) = position.wanted().filter(|_| is_idle) else {
                continue;
            };
            if position.not_before > now {
                again = again.min(position.not_before.saturating_sub(now));
                continue;
            }
            match position.must_commit_start {
                true => again = Duration::ZERO,
                false => idle.push((partition.clone(), next)),
            }
        }
        // Partitions with a known leader do not wait for the other topics' metadata.
        let is_known = |(one, _): &(TopicPartition, _)| self.client.knows(&one.topic);
        let (known, others): (Vec<_>, Vec<_>) = idle.into_iter().partition(is_known);
        let mut doubtful = Vec::new();
        let next_try = self.fetch_from_leaders(known, &mut doubtful).await;
        let later = self.fetch_from_leaders(others, &mut doubtful).await;
        if !doubtful.is_empty() {
            again = again.min(Box::pin(self.check_leaders(&doubtful)).await);
        }
        Ok(again.min(next_try?).min(later?))
    }

    /// Sends the fetches. Partitions whose leader must be checked first are added to `doubtful` instead.
    async fn fetch_from_leaders(
        &mut self,
        idle: Vec<(TopicPartition, FetchPosition)>,
        doubtful: &mut Vec<TopicPartition>,
    ) -> Result<Duration, ClientError> {
        let mut again = LONG;
        let mut by_leader: BTreeMap<NodeId, Wanted> = BTreeMap::new();
        let mut failure = Ok(());
        for (partition, next) in idle {
            match self.client.leader_now(&partition).await {
                Ok(_) if self.must_check_leader(&partition) => doubtful.push(partition),
                Ok(leader) => {
                    by_leader.entry(leader).or_default().insert(partition, next);
                }
                Err(error @ ClientError::NoLeader(_)) => {
                    self.note_failure(&partition, &error);
                    again = again.min(self.postpone(&partition));
                }
                Err(error) if error.is_retriable() => {
                    let group = self.group_id();
                    tracing::debug!(%partition, group, %error, "failed to fetch a partition; retrying");
                    self.note_failure(&partition, &error);
                    let pause = self.client.config().retry_backoff_max;
                    again = again.min(self.put_off(&partition, pause));
                }
                Err(error) => {
                    self.put_off(&partition, self.client.config().retry_backoff_max);
                    failure = Err(error);
                }
            }
        }
        for (leader, wanted) in by_leader {
            if self.busy.insert(leader) {
                self.send(leader, wanted);
            }
        }
        // The error is returned only now, so that the other partitions are still fetched.
        failure.map(|()| again)
    }

    fn send(&mut self, node: NodeId, wanted: Wanted) {
        for partition in wanted.keys() {
            if let Some(position) = self.positions.get_mut(partition) {
                position.in_flight = true;
            }
        }
        let cluster = self.client.cluster();
        let served = self.served.get(&node);
        let config = ConsumerConfig {
            max_bytes: self.config.max_bytes.min(self.limits.response_bytes),
            max_partition_bytes: self.config.max_partition_bytes.min(self.limits.partition_bytes),
            ..self.config.clone()
        };
        let (mut request, newest) = fetch::build(&wanted, served, &cluster, &config);
        self.sessions.entry(node).or_default().prepare(&mut request);
        let timeout = self.client.config().request_timeout;
        let timeout = timeout.saturating_add(self.config.max_wait);
        let (pool, done) = (Arc::clone(&self.pool), self.done_in.clone());
        odeon_kernel::spawn(async move {
            let answer = async {
                let address = cluster.reach(node)?;
                let connection = pool.get(address).await?;
                let version = connection.version_up_to::<FetchRequest>(newest)?;
                if version < fetch::FIRST_VERSION_WITH_LAST_EPOCH {
                    let topics = request.topics.iter_mut();
                    let partitions = topics.flat_map(|topic| &mut topic.partitions);
                    partitions.for_each(|one| one.last_fetched_epoch = -1);
                }
                connection.call_at(&request, version, timeout).await
            };
            let answer = answer.await;
            // Sending fails only if the consumer was dropped.
            let _ = done.send(Done { node, wanted, cluster, answer });
        });
    }

    /// Delays the partition's next request by the retry backoff.
    pub(super) fn postpone(&mut self, partition: &TopicPartition) -> Duration {
        let pause = self.client.backoff().delay(1);
        self.put_off(partition, pause)
    }

    /// Delays the partition's next request by `pause`.
    pub(super) fn put_off(&mut self, partition: &TopicPartition, pause: Duration) -> Duration {
        if let Some(position) = self.positions.get_mut(partition) {
            position.not_before = self.client.clock().monotonic() + pause;
        }
        pause
    }

    pub(super) fn take(&mut self, done: Done) -> Result<(), ClientError> {
        self.busy.remove(&done.node);
        for partition in done.wanted.keys() {
            if let Some(position) = self.positions.get_mut(partition) {
                position.in_flight = false;
            }
        }
        let session = self.sessions.entry(done.node).or_default();
        let must_resend = session.complete(done.answer.as_ref().ok());
        let response = done.answer.and_then(|response| {
            let what = || format!("fetch from broker {}", done.node);
            check(what, response.error_code, None).map(|()| response)
        });
        let response = match response {
            Ok(response) => response,
            Err(_) if must_resend => return Ok(()),
            Err(error) => return self.fetch_failed(done.node, &done.wanted, error),
        };
        let mut results = fetch::split_response(response, &done.wanted, &done.cluster);
        for fetched in results.iter().filter(|one| one.code.is_none()) {
            session.set_high_watermark(&fetched.partition, fetched.high_watermark);
        }
        // An incremental response omits what has not changed, even if the position is new.
        for partition in done.wanted.keys() {
            if let Some(position) = self.positions.get_mut(partition)
                && position.high_watermark.is_none()
            {
                position.high_watermark = session.high_watermark(partition);
                if position.high_watermark.is_some() && position.topic_id.is_none() {
                    position.topic_id = done.cluster.topic_id(&partition.topic);
                }
            }
        }
        self.metrics.fetches += 1;
        let now = self.client.clock().monotonic();
        let mut failure = self.check_topic_ids(&mut results, &done.cluster);
        let mut has_served = false;
        for fetched in results {
            let Some(position) = self.positions.get_mut(&fetched.partition) else {
                continue;
            };
            if position.wanted().map(|place| place.offset) != Some(fetched.asked) {
                continue;
            }
            let is_truncated = fetched.truncated_at.is_some_and(|end| end < fetched.asked);
            if (is_truncated || fetched.code == ErrorCode::OffsetOutOfRange)
                && !position
                    .leader_check
                    .may_move(done.cluster.leader_epoch(&fetched.partition), now)
            {
                continue;
            }
            if let Some(end) = fetched.truncated_at
                && end < fetched.asked
            {
                failure = failure.and(self.handle_truncation(&fetched.partition, end));
            } else if fetched.truncated_at.is_some() {
                // No records were lost: the log just no longer has the epoch. The next fetch uses only the offset.
                position.epoch = -1;
                position.ahead = position.ahead.map(|ahead| FetchPosition { epoch: -1, ..ahead });
            } else if fetched.code.is_none() {
                position.high_watermark = Some(fetched.high_watermark);
                position.last_stable_offset =
                    Some(fetched.last_stable_offset).filter(|offset| *offset >= 0);
                position.outage = None;
                position.leader_check.fetched();
                if !fetched.batches.is_empty() {
                    if !has_served {
                        has_served = true;
                        self.served.insert(done.node, fetched.partition.clone());
                    }
                    position.ahead = Some(fetched.end());
                    self.buffered.push_back(fetched);
                }
            } else if position.next == Some(fetched.asked) {
                // The remaining partitions of the response are still applied.
                failure = failure.and(self.refused(&fetched));
            } else {
                // The error is handled after the prefetched records before it have been polled.
                self.postpone(&fetched.partition);
            }
        }
        self.verify_if_idle(done.node, &done.wanted, has_served);
        failure
    }

    /// Handles the failure of a whole fetch request.
    fn fetch_failed(
        &mut self,
        broker: NodeId,
        wanted: &Wanted,
        error: ClientError,
    ) -> Result<(), ClientError> {
        if !error.is_transient() {
            for partition in wanted.keys() {
                self.put_off(partition, self.client.config().retry_backoff_max);
            }
            return Err(error);
        }
        let (group, partition) =
            (self.group_id(), wanted.keys().next().map(tracing::field::display));
        tracing::debug!(%error, group, partition, partitions = wanted.len(), broker, "fetch request failed; retrying");
        for partition in wanted.keys() {
            self.client.forget_topic(&partition.topic);
            self.note_failure(partition, &error);
            self.postpone(partition);
        }
        Ok(())
    }

    /// Frees the brokers' fetch sessions. The fetch connections may be blocked by a waiting fetch, so this uses the
    /// client's.
    pub(super) async fn close_sessions(&self) {
        let client = &self.client;
        let requests = self.sessions.iter().filter_map(|(node, session)| {
            let request = session.close_request()?;
            Some(async move { client.broker(*node).await?.call(&request).await })
        });
        let _ = clock::timeout(&**client.clock(), CLOSE_SESSIONS_TIMEOUT, join_all(requests)).await;
    }

    /// Resumes where the log was truncated, after the election of a leader that lacked the later records.
    fn handle_truncation(
        &mut self,
        partition: &TopicPartition,
        truncated_at: Offset,
    ) -> Result<(), ClientError> {
        if let Some(position) = self.positions.get_mut(partition)
            && position.next.is_some_and(|next| next <= truncated_at)
        {
            // Only prefetched records are affected.
            position.ahead = None;
            self.buffered.retain(|one| one.partition != *partition);
            return Ok(());
        }
        if self.config.reset == OffsetReset::Error {
            self.put_off(partition, self.client.config().retry_backoff_max);
            let (code, message) = (
                ErrorCode::OffsetOutOfRange,
                format!("the log was truncated at offset {truncated_at}"),
            );
            let what = format!("read {partition}");
            return Err(ClientError::refused(what, code.code(), Some(message)));
        }
        tracing::warn!(
            %partition,
            group = self.group_id(),
            offset = truncated_at,
            "the partition's log was truncated; the consumer resumes at the given offset"
        );
        self.seek(partition, Start::At(truncated_at));
        Ok(())
    }

    fn refused(&mut self, fetched: &Fetched) -> Result<(), ClientError> {
        let (partition, code) = (&fetched.partition, fetched.code);
        if code == ErrorCode::OffsetOutOfRange {
            // Without a reset policy the error recurs, so it needs a backoff.
            self.put_off(partition, self.client.config().retry_backoff_max);
            let start = self.config.reset.start(partition)?;
            tracing::warn!(
                %partition,
                group = self.group_id(),
                offset = fetched.asked,
                "fetch offset is out of range; resetting the consumer's position"
            );
            if let Some(position) = self.positions.get_mut(partition) {
                let from = position.reset_from.unwrap_or(fetched.asked);
                position.restart(start);
                position.reset_from = Some(from);
                position.must_commit_start = self.commits_starts && self.read_before.is_none();
            }
            return Ok(());
        }
        let what = format!("read {partition} at offset {}", fetched.asked);
        let error = ClientError::refused(what, code.code(), None);
        // The code for a corrupt log is retriable only for a producer.
        if error.is_transient() && code != ErrorCode::CorruptMessage {
            self.client.forget_topic(&partition.topic);
            self.note_failure(partition, &error);
            self.postpone(partition);
            return Ok(());
        }
        self.put_off(partition, self.client.config().retry_backoff_max);
        Err(error)
    }

    /// Decodes a fetch, unless it is stale. Records before a corrupt batch are returned before the error.
    pub(super) fn read(&mut self, fetched: &Fetched) -> Result<Vec<ConsumedRecord>, ClientError> {
        let Some(position) = self.positions.get_mut(&fetched.partition) else {
            return Ok(Vec::new());
        };
        if position.next != Some(fetched.asked) {
            return Ok(Vec::new());
        }
        let read = fetch::read(fetched, &self.config, self.limits.decoded_bytes);
        if read.as_ref().map_or(true, |read| read.next < fetched.end().offset) {
            // The rest is fetched again. A corrupt batch may have been damaged in transit.
            position.ahead = None;
        }
        match read {
            Ok(read) => {
                position.has_skipped = match read.records.last() {
                    Some(last) => read.next > last.offset + 1,
                    None => position.has_skipped || read.next > fetched.asked,
                };
                position.next = Some(read.next);
                position.compacted = position.compacted.or(read.compacted);
                position.epoch = read.epoch.unwrap_or(position.epoch);
                self.metrics.records += read.records.len() as u64;
                self.metrics.size_bytes += fetched.size_bytes as u64;
                Ok(read.records)
            }
            Err(source) => {
                self.put_off(&fetched.partition, self.client.config().retry_backoff_max);
                Err(ClientError::Damaged {
                    partition: fetched.partition.clone(),
                    offset: fetched.asked,
                    source,
                })
            }
        }
    }
}
