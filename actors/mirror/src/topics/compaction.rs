//! The actor that finds how far the source has compacted each partition.
//!
//! Supervised by: the mirror.
//! Owns: the copies' setting [`mirror::COMPACTED`], at which the target's compaction stops.
//!
//! A cleaner works from the start of a log. So if the source lacks an offset, it has also removed every record that one
//! before that offset replaces. The actor samples the offsets after the last known gap: the more of them the source has
//! removed, the sooner it finds the next.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use odeon_client::{ClientError, ConfigChange};
use odeon_model::mirror::{self, MirrorProblem};
use odeon_model::{ErrorCode, Offset, TopicId, TopicPartition};
use odeon_records::split_batches;

use super::marks::{Role, lists};
use super::plan::{DELETE_RETENTION, Pair, Step};
use super::{planner, survey};
use crate::Mirror;
use crate::copier::{Assignments, Copier};
use crate::endpoint::{EARLIEST, Fetch, LATEST, Leader};
use crate::progress::{Area, Progress, request_problem};
use crate::target::partitions;

const INTERVAL: Duration = Duration::from_secs(10);
const SAMPLE_BYTES: u16 = 8 * 1024;
/// A round ends when it has fetched this much, or a second's worth of `max.bytes.per.second`.
const ROUND_BYTES: usize = 2 * 1024 * 1024;
/// The samples without a gap after which a round continues with the next partition.
const MAX_MISSES: usize = 2;
/// The most rounds between the samples of a partition that does not grow.
const MAX_IDLE_ROUNDS: i64 = 64;

/// The search in one partition.
#[derive(Debug, Default)]
struct Search {
    copy_id: TopicId,
    /// The offset after the last known gap, and how much of that the target knows.
    compacted: Offset,
    stored: Offset,
    /// The source's end at the last sample.
    end: Offset,
    /// The rounds since the last sample, and those to wait if the end stays.
    waited: i64,
    backoff: i64,
    /// The position of the last sample among the unknown offsets, from 0 to 1.
    fraction: f64,
}

impl Search {
    /// Steps of the golden ratio spread any number of samples evenly.
    fn next_sample(&mut self, start: Offset) -> Option<Offset> {
        let first = start.max(self.compacted);
        self.fraction = (self.fraction + 0.618_034).fract();
        (first < self.end).then(|| first + ((self.end - first) as f64 * self.fraction) as Offset)
    }
}

/// Returns an offset that the cleaner has reached, given the batches that a fetch at `next` returned, or else 0.
pub(super) fn compacted_to(mut next: Offset, batches: Bytes) -> Offset {
    let mut reached = 0;
    for (header, _) in split_batches(batches).map_while(Result::ok) {
        let missing = i64::from(header.last_offset_delta) + 1 - i64::from(header.record_count);
        if missing > 0 || header.base_offset > next {
            reached = header.base_offset.saturating_add(missing);
        }
        next = header.next_offset();
    }
    reached
}

struct Sampler {
    mirror: Mirror,
    searches: BTreeMap<TopicPartition, Search>,
    /// What the round may still fetch.
    budget_bytes: usize,
    problems: Vec<MirrorProblem>,
}

pub(crate) async fn run(mirror: Mirror, copier: Copier, progress: Progress) {
    let mut sampler =
        Sampler { mirror, searches: BTreeMap::new(), budget_bytes: 0, problems: Vec::new() };
    let mut has_failed = false;
    loop {
        sampler.mirror.clock().sleep(INTERVAL).await;
        if let Some(assignments) = copier.assignments()
            && let Err(error) = Box::pin(sampler.round(&assignments)).await
        {
            sampler.fail(None, &error);
        }
        let mut problems = std::mem::take(&mut sampler.problems);
        // One failed round is normal while a leader moves.
        if !std::mem::replace(&mut has_failed, !problems.is_empty()) {
            problems.clear();
        }
        progress.set_problems(Area::Compaction, problems);
    }
}

impl Sampler {
    fn fail(&mut self, topic: Option<&str>, error: &ClientError) {
        if self.problems.iter().all(|one| one.topic.as_deref() != topic) {
            let action = "follow the source's compaction, so the copy keeps growing";
            self.problems.push(request_problem(topic, action, error));
        }
    }

    async fn round(&mut self, assignments: &Assignments) -> Result<(), ClientError> {
        let (topics, source) = (&assignments.topics, self.mirror.source.clone());
        self.searches.retain(|key, search| {
            topics.get(&*key.topic).is_some_and(|topic| topic.copy_id == search.copy_id)
        });
        let compacted = Vec::from_iter(topics.iter().filter(|(_, topic)| topic.is_rewritten));
        if compacted.is_empty() || self.mirror.config.topic_configs.contains_key("cleanup.policy") {
            return Ok(());
        }
        let names = Vec::from_iter(compacted.iter().map(|(name, _)| name.as_str()));
        let metadata = source.metadata(names).await?;
        // The copier reports the partitions that have no leader, or whose leader does not respond.
        let mut leaders = BTreeMap::new();
        for (name, topic) in compacted {
            for key in partitions(name, topic.partition_count) {
                self.searches.entry(key.clone()).or_default().copy_id = topic.copy_id;
                leaders.extend(metadata.leader(&key).ok().map(|leader| (key, leader)));
            }
        }
        let starts = source.offsets_once(&leaders, EARLIEST).await;
        let ends = source.offsets_once(&leaders, LATEST).await;
        let mut due = Vec::new();
        for (key, leader) in leaders {
            if let (Some(Ok(start)), Some(Ok(end))) = (starts.get(&key), ends.get(&key))
                && let Some(search) = self.searches.get_mut(&key)
            {
                search.waited += 1;
                if *end != search.end || search.waited >= search.backoff {
                    let unknown = end - search.compacted.max(*start);
                    due.push((unknown.saturating_mul(search.waited), key, leader, *start, *end));
                }
            }
        }
        due.sort_by_key(|(priority, ..)| Reverse(*priority));
        self.budget_bytes =
            ROUND_BYTES.min(self.mirror.config.bytes_per_second.unwrap_or(ROUND_BYTES));
        for (_, key, leader, start, end) in due {
            if self.budget_bytes > 0
                && let Err(error) = self.sample(&key, leader, start, end).await
                && error.code() != Some(ErrorCode::OffsetOutOfRange)
            {
                self.fail(Some(&key.topic), &error);
            }
        }
        let found = self.searches.iter().filter(|(_, one)| one.compacted > one.stored);
        let found = BTreeSet::from_iter(found.map(|(key, _)| key.topic.clone()));
        let names = Vec::from_iter(found.iter().map(|name| &**name));
        for names in names.chunks(survey::TOPICS_PER_SURVEY) {
            for pair in survey::pairs(&self.mirror, names).await? {
                if let Err(error) = self.store(&pair).await {
                    self.fail(Some(&pair.name), &error);
                }
            }
        }
        Ok(())
    }

    async fn sample(
        &mut self,
        key: &TopicPartition,
        leader: Leader,
        start: Offset,
        end: Offset,
    ) -> Result<(), ClientError> {
        let search = self.searches.entry(key.clone()).or_default();
        let backoff = if search.end == end { search.backoff + search.backoff / 2 + 1 } else { 0 };
        (search.end, search.waited, search.backoff) = (end, 0, backoff.min(MAX_IDLE_ROUNDS));
        let mut misses = 0;
        while misses < MAX_MISSES
            && self.budget_bytes > 0
            && let Some(offset) = search.next_sample(start)
        {
            let fetch = Fetch {
                partitions: vec![(key.clone(), leader, offset)],
                min_bytes: 1,
                max_bytes: SAMPLE_BYTES.into(),
                max_wait_ms: 0,
            };
            let result = self.mirror.source.fetch(leader.broker, &fetch).await?.remove(key);
            let batches = result.transpose()?.and_then(|data| data.records).unwrap_or_default();
            let cost = batches.len().max(SAMPLE_BYTES.into());
            self.budget_bytes = self.budget_bytes.saturating_sub(cost);
            match compacted_to(offset, batches) {
                reached if reached > search.compacted => {
                    (search.compacted, search.backoff) = (reached, 0)
                }
                _ => misses += 1,
            }
        }
        Ok(())
    }

    /// `pair` was read after the samples, so it confirms that they came from the copy's source.
    async fn store(&mut self, pair: &Pair) -> Result<(), ClientError> {
        let Step::Copy { source, copy } = planner(&self.mirror).step(pair) else {
            return Ok(());
        };
        if Role::of(source, copy) == Role::Primary && lists(&source.own, "cleanup.policy") {
            return Ok(());
        }
        // A pass fixes when its tombstones expire, so a raised period must arrive first.
        if copy.number(DELETE_RETENTION) < source.number(DELETE_RETENTION)
            && !self.mirror.config.topic_configs.contains_key(DELETE_RETENTION)
        {
            return Ok(());
        }
        let mut stored = mirror::compacted_of(&copy.own).into_iter().flatten();
        let (mut offsets, mut has_news) = (Vec::new(), false);
        for key in partitions(&pair.name, copy.partition_count) {
            let mut offset = stored.next().unwrap_or(0);
            if let Some(search) = self.searches.get_mut(&key).filter(|one| one.copy_id == copy.id) {
                has_news |= search.compacted > offset;
                (search.stored, search.compacted) = (offset, search.compacted.max(offset));
                offset = search.compacted;
            }
            offsets.push(offset);
        }
        if !has_news {
            return Ok(());
        }
        let value = mirror::encode_compacted(source.id, &offsets);
        let change = [ConfigChange::Set(mirror::COMPACTED.to_owned(), value)];
        let admin = self.mirror.target.endpoint.admin();
        admin.alter_topic_configs(&pair.name, &change).await
    }
}
