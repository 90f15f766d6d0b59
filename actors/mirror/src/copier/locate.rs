//! Finds where the copy of a partition continues. It runs at the start, and after every failed request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::{ClientError, Isolation, OffsetSpec, OpenTransaction};
use odeon_model::mirror::MirrorAppend;
use odeon_model::{ErrorCode, NodeId, Offset, TopicId, TopicPartition};

use super::tail::{Reader, Tail};
use super::{Assignment, history};
use crate::Mirror;
use crate::endpoint::{EARLIEST, LATEST, Leader, Metadata, PerPartition, complete, rejection};
use crate::target::Append;

pub(super) type Unlocated = BTreeMap<TopicPartition, Arc<Assignment>>;

/// Both ends of a partition's mirror.
#[derive(Debug, Clone, Default)]
pub(super) struct Location {
    pub(super) source: Leader,
    pub(super) source_start: Offset,
    /// If it is below `end`, the source's replicas have confirmed it.
    pub(super) source_end: Offset,
    pub(super) target: NodeId,
    /// The copy's committed end.
    pub(super) end: Offset,
    /// The copy's last batch, until it has been compared with the source's.
    pub(super) tail: Option<Tail>,
    /// An offset at which a compacted source has other records.
    pub(super) differs_at: Option<Offset>,
    /// The copy's open transactions, if the source starts after `end`.
    pub(super) open: Vec<OpenTransaction>,
}

/// The partitions that are still being located, and those that have failed.
#[derive(Default)]
struct Search {
    found: BTreeMap<TopicPartition, Location>,
    failed: PerPartition<Location>,
}

impl Search {
    fn update<T>(&mut self, results: PerPartition<T>, apply: impl Fn(&mut Location, T)) {
        for (partition, result) in results {
            match (self.found.get_mut(&partition), result) {
                (Some(location), Ok(value)) => apply(location, value),
                (Some(_), Err(error)) => {
                    self.found.remove(&partition);
                    self.failed.insert(partition, Err(error));
                }
                (None, _) => {}
            }
        }
    }

    fn select(&self, test: impl Fn(&Location) -> bool) -> Vec<TopicPartition> {
        let selected = self.found.iter().filter(|(_, location)| test(location));
        selected.map(|(partition, _)| partition.clone()).collect()
    }
}

/// Returns one result for each partition.
pub(super) async fn locate(mirror: &Mirror, unlocated: &Unlocated) -> PerPartition<Location> {
    let mut search = Search::default();
    search.found.extend(unlocated.keys().map(|one| (one.clone(), Location::default())));
    let outcome = read_both(mirror, unlocated, &mut search).await;
    let Search { found, mut failed } = search;
    failed
        .extend(found.into_iter().map(|(one, location)| (one, outcome.clone().map(|()| location))));
    failed
}

async fn read_both(
    mirror: &Mirror,
    unlocated: &Unlocated,
    search: &mut Search,
) -> Result<(), ClientError> {
    let metadata = mirror.source.metadata(names(unlocated)).await?;
    let leaders = leaders(&metadata, unlocated, |topic| topic.source.topic_id);
    search.update(leaders, |location, leader| location.source = leader);
    // The copy's end is read first: another copier may extend it, but never beyond the source's later end.
    read_copies(mirror, unlocated, search).await?;
    read_sources(mirror, search).await?;
    // Compaction may have removed the copy's last batch from the source.
    let mut ranges = BTreeMap::new();
    for (one, at) in &search.found {
        if unlocated[one].is_rewritten && at.tail.is_some() && at.end <= at.source_end {
            ranges.insert(one.clone(), at.source_start..at.end);
        }
    }
    let found = Box::pin(history::differences(mirror, ranges)).await?;
    search.update(found, |location, offset| location.differs_at = Some(offset));
    Ok(())
}

async fn read_copies(
    mirror: &Mirror,
    unlocated: &Unlocated,
    search: &mut Search,
) -> Result<(), ClientError> {
    let target = &mirror.target.endpoint;
    let mut probes = Vec::new();
    for (partition, topic) in unlocated.iter().filter(|(one, _)| search.found.contains_key(*one)) {
        probes.push(Append {
            partition: partition.clone(),
            tag: MirrorAppend::probe(topic.state, topic.source.clone()),
            batches: Bytes::new(),
        });
    }
    search.update(mirror.target.append_once(&probes).await?, |location, end| location.end = end);
    let reader = Reader::new(mirror, target, names(unlocated)).await?;
    let leaders = leaders(&reader.metadata, unlocated, |topic| topic.copy_id);
    search.update(leaders, |location, leader| location.target = leader.broker);
    let filled = search.found.iter().filter(|(_, at)| at.end > 0);
    let last_offsets = filled.map(|(one, at)| (one.clone(), at.end - 1)).collect();
    let hashed_to = |one: &TopicPartition| unlocated[one].is_rewritten.then_some(Offset::MAX);
    let tails = reader.read(&last_offsets, &hashed_to).await;
    search.update(tails, |location, tail| {
        location.tail = tail.filter(|tail| tail.header.base_offset < location.end);
    });
    Ok(())
}

async fn read_sources(mirror: &Mirror, search: &mut Search) -> Result<(), ClientError> {
    let source = &mirror.source;
    let leaders =
        search.found.iter().map(|(one, location)| (one.clone(), location.source)).collect();
    let starts = source.offsets_once(&leaders, EARLIEST).await;
    search.update(starts, |location, start| location.source_start = start);
    let ends = source.offsets_once(&leaders, LATEST).await;
    search.update(ends, |location, end| location.source_end = end);

    let short = search.select(|location| location.source_end < location.end);
    if !short.is_empty() {
        // A deposed leader reports an end that is too low.
        let ends = source.offsets(&short, OffsetSpec::Latest, Isolation::ReadUncommitted).await;
        let ends = ends.map(|ends| ends.into_iter().map(|(one, end)| (one, Ok(end))).collect());
        search.update(complete(short.iter(), ends), |location, end| location.source_end = end);
    }
    let overtaken =
        search.select(|location| location.end > 0 && location.source_start > location.end);
    if !overtaken.is_empty() {
        let open = mirror.target.endpoint.admin().open_transactions(&overtaken).await;
        let open = overtaken.iter().map(|partition| {
            let all = open.as_ref().map_err(Clone::clone);
            let own = all
                .map(|all| all.iter().filter(|one| one.partition == *partition).cloned().collect());
            (partition.clone(), own)
        });
        search.update(open.collect(), |location, open| location.open = open);
    }
    Ok(())
}

fn names(unlocated: &Unlocated) -> Vec<&str> {
    unlocated.keys().map(|partition| &*partition.topic).collect()
}

/// Returns the leaders, or an error for a topic that has been recreated.
fn leaders(
    metadata: &Metadata,
    unlocated: &Unlocated,
    id: fn(&Assignment) -> TopicId,
) -> PerPartition<Leader> {
    let leaders = unlocated.iter().map(|(partition, topic)| {
        let leader = metadata.leader(partition).and_then(|leader| {
            let what = || format!("topic '{}'", partition.topic);
            let is_same = leader.topic_id == id(topic);
            is_same
                .then_some(leader)
                .ok_or_else(|| rejection(what(), ErrorCode::InconsistentTopicId, None))
        });
        (partition.clone(), leader)
    });
    leaders.collect()
}
