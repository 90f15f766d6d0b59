//! Finds the records that a sink has missed, and stores a report before the sink's offset passes them.
//!
//! A report is stored before the coverage that ends its detection, so a crash can only repeat it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::partitioner::partition_for_key;
use odeon_client::{ConsumedRecord, Consumer, OffsetSpec, TopicId, TopicPartition};

use super::coverage::{Coverage, Gap};
use super::notes::{self, Note};
use super::run::Run;
use super::snapshots;
use crate::api::Offsets;
use crate::control::State;
use crate::failure::Failure;
use crate::topics;

/// Kafka's default of `delete.retention.ms`, for a worker that may not read the topic's settings.
const DELETE_RETENTION_MS: i64 = 86_400_000;

struct Tracked {
    fetched_id: Option<TopicId>,
    coverage: Coverage,
    /// The group's offset when the partition was assigned, or 0.
    committed: i64,
}

pub(super) struct Gaps<'a> {
    run: &'a Run,
    partitions: BTreeMap<TopicPartition, Tracked>,
    /// Whether a partition has a table's changes, all of which its sink needs in order, once that is known.
    captures: BTreeMap<TopicPartition, bool>,
    /// For each partition, a key that it has although the key's hash selects another one.
    moved_keys: BTreeMap<TopicPartition, Bytes>,
    /// The group's offsets before the sink's own replaced them.
    replaced: Offsets,
    /// Whether `auto.offset.reset` is `latest`.
    starts_at_end: bool,
    /// The position in the control topic at which the snapshots were checked.
    checked_at: i64,
}

impl<'a> Gaps<'a> {
    pub(super) fn new(run: &'a Run) -> Self {
        Self {
            run,
            partitions: BTreeMap::new(),
            captures: BTreeMap::new(),
            moved_keys: BTreeMap::new(),
            replaced: Offsets::new(),
            starts_at_end: false,
            checked_at: -1,
        }
    }

    /// Keeps a consumer with `auto.offset.reset=latest` from committing past a gap before it is reported.
    pub(super) fn start_at_end(&mut self, consumer: &mut Consumer) {
        self.starts_at_end = true;
        let state = self.run.task.worker.state.borrow();
        let known = Note::Read.all(&state, &self.run.task.id.connector).filter_map(|(name, _)| {
            let (topic, index) = name.rsplit_once('-')?;
            Some(TopicPartition::new(topic, index.parse().ok()?))
        });
        consumer.commit_only_first_starts(known.collect());
    }

    pub(super) fn remove(&mut self, partition: &TopicPartition) {
        self.partitions.remove(partition);
        self.captures.remove(partition);
        self.replaced.remove(partition);
        self.moved_keys.remove(partition);
    }

    /// Must be called before the offsets that a sink stores itself are committed.
    pub(super) async fn note_own_offsets(&mut self, own: &Offsets) -> Result<(), Failure> {
        if !own.is_empty() {
            let committed = self.group_offsets().await?;
            self.replaced.extend(committed.into_iter().filter(|(one, _)| own.contains_key(one)));
        }
        Ok(())
    }

    async fn group_offsets(&self) -> Result<Offsets, Failure> {
        let (run, admin) = (self.run, self.run.client.admin());
        let group = run.task.record.sink_group.as_deref().unwrap_or_default();
        let all = run.kafka("read the group's offsets", admin.group_offsets(group)).await?;
        Ok(all.into_iter().map(|(partition, one)| (partition, one.offset)).collect())
    }

    /// Checks a poll before its records are delivered. Returns the offsets to which the consumer has skipped.
    pub(super) async fn check(
        &mut self,
        consumer: &mut Consumer,
        delivered: &Offsets,
        records: &[ConsumedRecord],
    ) -> Result<Offsets, Failure> {
        let mut new = Vec::new();
        for partition in consumer.assignment() {
            let id = consumer.topic_id(&partition);
            if self.partitions.get(&partition).is_none_or(|known| known.fetched_id != id)
                && let Some(end) = consumer.high_watermark(&partition)
                && let Some(next) = consumer.position(&partition)
                && self.run.rights.may_read(&partition.topic)
            {
                let first = records.first().filter(|first| first.partition == partition);
                new.push((partition, id, first.map_or(next, |first| first.offset)..end));
            }
        }
        let mut skipped = Offsets::new();
        if !new.is_empty() {
            skipped = Box::pin(self.track(new, delivered)).await?;
        }
        let position = self.run.task.worker.state.borrow().position;
        if std::mem::replace(&mut self.checked_at, position) != position {
            Box::pin(self.end_late_starts()).await?;
        }
        for (partition, offsets) in consumer.take_expired() {
            if !self.run.rights.may_read(&partition.topic) {
                continue;
            }
            skipped.insert(partition.clone(), offsets.end);
            let gap = match self.partitions.get_mut(&partition) {
                Some(known) => known.coverage.skip(offsets, known.committed),
                None => Some(Gap::Expired(offsets)),
            };
            if let Some(gap) = gap {
                self.report(&partition, gap).await?;
            }
        }
        for (partition, offset, timestamp_ms) in consumer.take_compacted() {
            Box::pin(self.check_tombstones(&partition, offset, timestamp_ms)).await?;
        }
        if let Some(ConsumedRecord { partition, .. }) = records.first()
            && self.captures.get(partition) != Some(&false)
        {
            let count = self
                .run
                .client
                .cluster()
                .topic(&partition.topic)
                .map_or(1, |one| one.partitions.len());
            if count > 1 && !self.moved_keys.contains_key(partition) {
                let mut keys = records.iter().filter_map(|record| record.key.as_deref());
                let moved = keys.find(|key| has_moved(key, partition, count as u32));
                self.moved_keys
                    .extend(moved.map(|key| (partition.clone(), Bytes::copy_from_slice(key))));
            }
            if self.captures.get(partition) == Some(&true) {
                Box::pin(self.check_capture(partition)).await?;
            }
        }
        Ok(skipped)
    }

    /// Compares partitions with their stored coverage after their first fetch, which gave their topic's id and unread
    /// offsets. Returns the starts that the sink must commit.
    async fn track(
        &mut self,
        mut new: Vec<(TopicPartition, Option<TopicId>, Range<i64>)>,
        delivered: &Offsets,
    ) -> Result<Offsets, Failure> {
        let run = self.run;
        let mut names = Vec::from_iter(new.iter().map(|(partition, ..)| &*partition.topic));
        names.dedup();
        let topics = run.kafka("look up the topics", topics::existing(&run.client, &names)).await?;
        // The others are tried again after the next poll.
        new.retain(|(one, id, _)| {
            topics.get(&*one.topic).is_some_and(|topic| id.is_none_or(|id| id == topic.id))
        });
        if new.is_empty() {
            return Ok(Offsets::new());
        }
        // Another worker may have had these partitions.
        run.kafka("read the control topic", run.task.worker.sync()).await?;
        let lineages = run.lineages(&Vec::from_iter(topics.values().map(Arc::as_ref))).await?;
        let committed = self.group_offsets().await?;
        let mut starts =
            Offsets::from_iter(new.iter().map(|(one, _, unread)| (one.clone(), unread.start)));
        starts.retain(|one, _| !committed.contains_key(one) && !delivered.contains_key(one));
        if !self.starts_at_end {
            // Markers and compaction may separate the first record from the log's start.
            starts = run.find_offsets(starts.into_keys().collect(), OffsetSpec::Earliest).await?;
        }
        let mut notes = Vec::new();
        for (partition, fetched_id, unread) in &new {
            let topic = &topics[&*partition.topic];
            let log = starts.get(partition).map(|start| *start..unread.end);
            let fresh = Coverage::new(
                lineages.origin(topic.id).to_string(),
                topic.partitions.len() as u32,
                log,
                run.clock().now_ms(),
            );
            let (coverage, gap) = match self.stored(partition)? {
                Some(stored) => {
                    let is_same_topic = lineages.matches(topic.id, &stored.topic_id);
                    stored.resume(fresh, is_same_topic)
                }
                None => (fresh, None),
            };
            let committed =
                self.replaced.remove(partition).max(committed.get(partition).copied()).unwrap_or(0);
            self.partitions.insert(
                partition.clone(),
                Tracked { fetched_id: *fetched_id, coverage, committed },
            );
            if is_captured(&run.task.worker.state.borrow(), &partition.topic) {
                self.captures.insert(partition.clone(), true);
            }
            if let Some(gap) = gap {
                self.report(partition, gap).await?;
            }
            if self.captures.get(partition) == Some(&true) {
                self.check_capture(partition).await?;
            }
            notes.extend(self.note(partition));
        }
        Note::Read.store(run, notes).await?;
        Ok(if self.starts_at_end { starts } else { Offsets::new() })
    }

    /// Ends the reports of missing snapshots that a source has sent again. The task with partition 0 decides.
    async fn end_late_starts(&self) -> Result<(), Failure> {
        'topics: for (first, known) in &self.partitions {
            if first.partition != 0 || Note::LateStart.get(self.run, &first.topic).is_none() {
                continue;
            }
            for index in 0..known.coverage.partitions.cast_signed() {
                let partition = TopicPartition::new(first.topic.clone(), index);
                if !self
                    .stored(&partition)?
                    .is_some_and(|one| has_snapshot(self.run, &partition, &one))
                {
                    continue 'topics;
                }
            }
            notes::acknowledge(self.run, &[Note::LateStart], &first.topic).await?;
        }
        Ok(())
    }

    pub(super) fn note_ordinary(&mut self, partition: &TopicPartition) {
        self.captures.entry(partition.clone()).or_insert(false);
    }

    /// Makes the checks that apply only to a partition with a table's changes.
    pub(super) async fn check_capture(
        &mut self,
        partition: &TopicPartition,
    ) -> Result<(), Failure> {
        self.captures.insert(partition.clone(), true);
        if let Some(known) = self.partitions.get_mut(partition)
            && std::mem::take(&mut known.coverage.lacks_start)
        {
            match has_snapshot(self.run, partition, &known.coverage) {
                true => self.store(partition).await?,
                false => self.report(partition, Gap::MissingSnapshot).await?,
            }
        }
        let Some(key) = self.moved_keys.remove(partition) else {
            return Ok(());
        };
        // The cached count may have been too low.
        let counting = topics::partition_count(&self.run.client, &partition.topic);
        let count = self.run.kafka("look up a topic", counting).await? as u32;
        let known = self.partitions.get(partition).filter(|_| has_moved(&key, partition, count));
        let added = known.map(|known| known.coverage.added(count)).unwrap_or_default();
        let added = Vec::from_iter(
            added.map(|index| TopicPartition::new(partition.topic.clone(), index.cast_signed())),
        );
        // Nothing can overtake the record until the source uses the added partitions.
        let ends = self.run.find_offsets(added, OffsetSpec::Latest).await?;
        if ends.values().any(|end| *end > 0)
            && let Some(known) = self.partitions.get_mut(partition)
        {
            known.coverage.reported_moves(count);
            self.report(partition, Gap::Reordered).await?;
        }
        Ok(())
    }

    /// Compaction has removed a record at or after `offset` that is no newer than `timestamp_ms`.
    async fn check_tombstones(
        &self,
        partition: &TopicPartition,
        offset: i64,
        timestamp_ms: i64,
    ) -> Result<(), Failure> {
        let (run, known) = (self.run, self.partitions.get(partition));
        let (known, now_ms) =
            (known.filter(|known| offset >= known.committed), run.clock().now_ms());
        let is_missed = |retention_ms| {
            now_ms.saturating_sub(timestamp_ms) > retention_ms
                && known.is_some_and(|known| {
                    known.coverage.needs_tombstone(offset, now_ms, retention_ms)
                })
        };
        if !is_missed(0) {
            return Ok(());
        }
        let (names, keys) = ([&*partition.topic], ["delete.retention.ms"]);
        let settings = run
            .kafka("read a topic's settings", topics::settings(&run.client, &names, &keys))
            .await?;
        let retention_ms = settings.values().find_map(|one| one.get(keys[0])?.parse::<i64>().ok());
        if is_missed(retention_ms.unwrap_or(DELETE_RETENTION_MS)) {
            self.report(partition, Gap::Tombstones).await?;
        }
        Ok(())
    }

    fn stored(&self, partition: &TopicPartition) -> Result<Option<Coverage>, Failure> {
        let text = Note::Read.get(self.run, &partition.to_string());
        text.map(|text| serde_json::from_str(&text)).transpose().map_err(|error| {
            Failure::fatal(format!(
                "the control topic's record of what the sink has read of {partition} is invalid: {error}. Delete the \
                 connector and create it again; its offsets stay"
            ))
        })
    }

    fn note(&self, partition: &TopicPartition) -> Option<(String, String)> {
        let coverage = &self.partitions.get(partition)?.coverage;
        Some((partition.to_string(), serde_json::json!(coverage).to_string()))
    }

    async fn report(&self, partition: &TopicPartition, gap: Gap) -> Result<(), Failure> {
        let text = gap.describe(partition, self.captures.get(partition) == Some(&true));
        let kind = if gap == Gap::MissingSnapshot { Note::LateStart } else { Note::Gap };
        Box::pin(kind.report(self.run, &partition.topic, &text)).await?;
        self.store(partition).await
    }

    async fn store(&self, partition: &TopicPartition) -> Result<(), Failure> {
        Box::pin(Note::Read.store(self.run, Vec::from_iter(self.note(partition)))).await
    }
}

/// Whether a key belongs in its partition only with fewer partitions than `count`.
fn has_moved(key: &[u8], partition: &TopicPartition, count: u32) -> bool {
    let belongs = |count| partition_for_key(key, count) == partition.partition;
    count > 1 && !belongs(count) && (1..count).any(belongs)
}

/// Whether a source of this group that takes snapshots has written to the topic.
fn is_captured(state: &State, topic: &str) -> bool {
    let users = state.topics.iter().filter(|(_, topics)| topics.contains(topic));
    users.filter_map(|(name, _)| state.connectors.get(name)).any(|record| {
        let mut plugins = state.workers.values().flat_map(|worker| &worker.plugins);
        plugins.any(|plugin| plugin.accepts_signals && record.plugins.contains(&plugin.class))
    })
}

fn has_snapshot(run: &Run, partition: &TopicPartition, coverage: &Coverage) -> bool {
    snapshots::of_topic(run, &partition.topic).iter().any(|one| coverage.includes(one, partition))
}
