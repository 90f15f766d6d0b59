//! A task's input queues, and the choice of the next record by time.

use std::collections::VecDeque;
use std::sync::Arc;

use super::output::key_hash;
use super::program::{Event, Fault, FaultKind, Flow, NodeId, Program, catch};
use super::task::{Clock, Origin, Raw, STREAM_TIME, Task, TaskState};
use super::{DropReason, Input};
use crate::time::{MAX_TIME, millis};
use crate::{Error, Stage, TopicId, TopicKind};

/// How many keys of each batch are checked for their partition.
const SAMPLED_KEYS: usize = 4;

/// The typed part of a source. It holds the decoded first record of the queue.
pub(crate) trait Decoder: Send {
    /// Decodes a record and returns its time, or `None` if the record is to be dropped for a negative time.
    fn decode(&mut self, input: &Input, partition_time: i64) -> Flow<Option<i64>>;

    /// Passes the decoded record on.
    fn forward(&mut self, timestamp: i64, task: &mut Task<'_>) -> Flow;
}

/// See [`Key::partition_bytes`](crate::Key::partition_bytes).
type PartitionBytes = fn(&[u8]) -> &[u8];

pub(crate) struct SourceSpec {
    pub(crate) node: NodeId,
    pub(crate) topic: TopicId,
    /// The highest time of the partition.
    pub(crate) clock: Clock,
    pub(crate) decoder: Box<dyn Fn() -> Box<dyn Decoder> + Send + Sync>,
    /// The part of an encoded key that places it.
    pub(crate) placed_by: PartitionBytes,
}

pub(super) struct Source {
    node: NodeId,
    topic: TopicId,
    clock: Clock,
    decoder: Box<dyn Decoder>,
    /// Set if keys are sampled, because this topic is joined with another or feeds a store that can be queried.
    placed_by: Option<PartitionBytes>,
    is_queried: bool,
    external: bool,
    warned: bool,
    queue: VecDeque<Input>,
    bytes: usize,
    /// The result of decoding the first record of the queue.
    head: Option<Flow<Option<i64>>>,
    /// The offset after the last record or marker that was fetched.
    fetched: Option<i64>,
    caught_up: bool,
}

impl Source {
    pub(super) fn new(spec: &SourceSpec, task: &TaskState) -> Self {
        let plan = &task.description;
        let external = plan.topics[spec.topic].kind == TopicKind::External;
        let is_murmur2 = |topic: &TopicId| plan.topics[*topic].partitioner.is_none();
        let joined = plan
            .copartition_groups
            .iter()
            .any(|group| group.contains(&spec.topic) && group.iter().any(is_murmur2));
        let is_queried = is_murmur2(&spec.topic)
            && plan
                .stores
                .iter()
                .any(|store| store.query.is_some() && store.keyed_like == spec.topic);
        Self {
            node: spec.node,
            topic: spec.topic,
            clock: spec.clock,
            decoder: (spec.decoder)(),
            placed_by: Some(spec.placed_by).filter(|_| external && (joined || is_queried)),
            is_queried,
            external,
            warned: false,
            queue: VecDeque::new(),
            bytes: 0,
            head: None,
            fetched: None,
            caught_up: task.id.partition.cast_unsigned() >= task.partitions.of_topic(spec.topic),
        }
    }

    pub(super) fn push(&mut self, records: impl IntoIterator<Item = Input>, task: &mut TaskState) {
        let before = self.queue.len();
        self.queue.extend(records.into_iter().inspect(|input| self.bytes += input.weight()));
        if let Some(last) = self.queue.back().filter(|_| self.queue.len() > before) {
            self.fetched = self.fetched.max(Some(last.offset + 1));
            let length = self.queue.len();
            for index in before.max(length.saturating_sub(SAMPLED_KEYS))..length {
                self.sample_key(index, task);
            }
        }
    }

    fn sample_key(&mut self, index: usize, task: &mut TaskState) {
        let Some((placed_by, input)) = self.placed_by.zip(self.queue.get(index)) else {
            return;
        };
        let partitions = task.partitions.of_topic(self.topic);
        let expected = input.key.as_ref().map(|key| key_hash(placed_by(key)) % partitions);
        if let Some(expected) =
            expected.filter(|expected| expected.cast_signed() != task.id.partition)
        {
            task.counters.misplaced_keys += 1;
            task.has_misplaced_keys |= self.is_queried;
            if !std::mem::replace(&mut self.warned, true) {
                tracing::warn!(
                    topic = &*task.description.topics[self.topic].name,
                    partition = task.id.partition,
                    offset = input.offset,
                    expected,
                    "an input topic is not partitioned by murmur2, so joins may miss matches and queries may fail; \
                     call `repartition` on it, or for queries alone declare its partitioner with \
                     `Topic::partitioned_by_crc32` or `partitioned_by`"
                );
            }
        }
    }

    /// Returns whether the position to commit has changed.
    pub(super) fn set_position(&mut self, next_offset: i64, caught_up: bool) -> bool {
        let before = self.position();
        self.fetched = self.fetched.max(Some(next_offset));
        self.caught_up = caught_up;
        before.is_some() && before != self.position()
    }

    pub(super) fn position(&self) -> Option<(TopicId, i64)> {
        let offset = self.queue.front().map(|input| input.offset).or(self.fetched)?;
        Some((self.topic, offset))
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_idle(&self) -> bool {
        self.caught_up && self.queue.is_empty()
    }

    /// Decodes the first record if need be, and returns its time. A bad record goes first.
    pub(super) fn head_time(&mut self, task: &TaskState) -> Option<i64> {
        let input = self.queue.front()?;
        let head = self.head.get_or_insert_with(|| {
            let time = catch(|| self.decoder.decode(input, task.clocks[self.clock]))?;
            let ahead = task.config.max_future.filter(|_| self.external).map(millis);
            let latest =
                ahead.map_or(MAX_TIME, |ahead| task.now.saturating_add(ahead).min(MAX_TIME));
            match time {
                Some(time) if !(0..=latest).contains(&time) => Err(bad_time(time, task.now)),
                time => Ok(time),
            }
        });
        Some(head.as_ref().ok().and_then(|time| *time).unwrap_or(-1))
    }

    /// Processes the record that [`choose`] has decoded.
    pub(super) fn process_next(
        &mut self,
        program: &Program,
        task: &mut Task<'_>,
    ) -> Result<(), Error> {
        let Some((input, head)) = self.queue.pop_front().zip(self.head.take()) else {
            return Ok(());
        };
        self.bytes -= input.weight();
        task.counters.processed += 1;
        let time = head.as_ref().ok().and_then(|time| *time);
        if let Some(time) = time {
            task.observe(self.clock, time);
            task.observe(STREAM_TIME, time);
            if program.has_timers {
                program.notify(Event::Expire, task)?;
            }
        }
        task.origin = Origin {
            at: Some((self.topic, input.offset)),
            schema_ids: super::schema_ids::SchemaIds::of(&input),
            headers: (!input.headers.is_empty()).then(|| Arc::new(input.headers)),
        };
        let timestamp = time.unwrap_or(input.timestamp);
        task.raw = Some(Raw { key: input.key, value: input.value, timestamp });
        let result = head.and_then(|time| match time {
            Some(time) => catch(|| self.decoder.forward(time, task)),
            None => task.drop_record(DropReason::NegativeTime),
        });
        if let Err(mut fault) = result {
            // A broker would reject the dead letter too if it kept a timestamp that is out of range.
            if let (FaultKind::Record(Stage::Timestamp, _), Some(raw)) =
                (&mut *fault, &mut task.raw)
            {
                raw.timestamp = -1;
            }
            task.decide(self.node, *fault)?;
        }
        (task.origin, task.raw) = (Origin::default(), None);
        if program.has_timers {
            program.notify(Event::StreamTime, task)?;
        }
        Ok(())
    }
}

#[cold]
fn bad_time(time: i64, now: i64) -> Fault {
    let message = if time < 0 {
        "the record has no timestamp; give the topic a time function with `timed_by`".to_owned()
    } else {
        format!(
            "the time {time} is too far ahead of the wall clock, {now}; the setting `max_future` is the limit"
        )
    };
    Box::new(FaultKind::Record(Stage::Timestamp, message.into()))
}

/// Returns the source whose first record is the oldest, or `None` if the task has to wait.
pub(super) fn choose(
    sources: &mut [Source],
    waiting_since: &mut Option<i64>,
    task: &TaskState,
) -> Option<usize> {
    let mut oldest: Option<(i64, usize)> = None;
    let (mut lagging, mut empty) = (false, false);
    for (index, source) in sources.iter_mut().enumerate() {
        match source.head_time(task) {
            Some(time) if oldest.is_none_or(|(oldest, _)| time < oldest) => {
                oldest = Some((time, index))
            }
            Some(_) => {}
            None => (lagging, empty) = (lagging || !source.caught_up, true),
        }
    }
    let (_, index) = oldest?;
    match task.config.max_task_idle.filter(|_| empty) {
        None => *waiting_since = None,
        Some(_) if lagging => return None,
        Some(idle) if task.now - *waiting_since.get_or_insert(task.now) < millis(idle) => {
            return None;
        }
        Some(_) => {}
    }
    Some(index)
}
