//! Compares the last records that both a copy and its source retain. If those are the same, so are all earlier ones.

use std::collections::BTreeMap;
use std::ops::Range;

use odeon_client::ClientError;
use odeon_model::{Offset, TopicPartition};

use super::tail::{Comparison, Reader, Tail};
use crate::Mirror;
use crate::endpoint::PerPartition;

/// The most batches that are read from one partition of the source.
const MAX_READS: usize = 1000;
/// The size of a fetch inside a log, which fills its response although only the first batch is needed.
const SEARCH_BYTES: i32 = 16 * 1024;

/// Finds the batches of a log backwards, although a fetch skips a gap forwards. Pure.
struct Search {
    offsets: Range<Offset>,
    /// The offsets in which a later batch than `found` can start.
    unread: Range<Offset>,
    found: Option<Tail>,
    step: i64,
}

impl Search {
    fn new(offsets: Range<Offset>) -> Self {
        Self { unread: offsets.clone(), offsets, found: None, step: 1 }
    }

    fn next_offset(&self) -> Offset {
        let Range { start, end } = self.unread;
        (end - self.step).max(start.midpoint(end))
    }

    /// Takes the batch that a fetch at [`Search::next_offset`] returned. Returns the next batch once that is known.
    fn advance(&mut self, batch: Option<Tail>) -> Option<Tail> {
        let offset = self.next_offset();
        match batch {
            None => self.unread.start = offset + 1,
            Some(batch) if batch.header.base_offset < self.unread.end => {
                self.unread.start = batch.header.next_offset();
                self.found = Some(batch);
            }
            Some(_) => (self.unread.end, self.step) = (offset, self.step.saturating_mul(2)),
        }
        let found = self.found.take_if(|_| self.unread.is_empty())?;
        (self.unread, self.step) = (self.offsets.start..found.header.base_offset, 1);
        Some(found)
    }
}

/// Returns an offset for each partition that differs, and an error for each that cannot be read. A range goes from
/// the source's start to the copy's end.
pub(crate) async fn differences(
    mirror: &Mirror,
    ranges: BTreeMap<TopicPartition, Range<Offset>>,
) -> Result<PerPartition<Offset>, ClientError> {
    let mut results = PerPartition::new();
    if ranges.is_empty() {
        return Ok(results);
    }
    let names = Vec::from_iter(ranges.keys().map(|one| &*one.topic));
    let mut source = Reader::new(mirror, &mirror.source, names.clone()).await?;
    let mut target = Reader::new(mirror, &mirror.target.endpoint, names).await?;
    let mut searches =
        Vec::from_iter(ranges.into_iter().map(|(one, range)| (one, Search::new(range))));
    for _ in 0..MAX_READS {
        searches.retain(|(one, search)| !search.unread.is_empty() && !results.contains_key(one));
        if searches.is_empty() {
            break;
        }
        let offsets =
            searches.iter().map(|(one, search)| (one.clone(), search.next_offset())).collect();
        let mut batches = source.read(&offsets, &|_| Some(Offset::MAX)).await;
        let (mut theirs, mut offsets) = (BTreeMap::new(), BTreeMap::new());
        for (one, search) in &mut searches {
            match batches.remove(one).transpose() {
                Ok(batch) => {
                    if let Some(batch) = search.advance(batch.flatten())
                        && let Some(last) = batch.last_record
                    {
                        offsets.insert(one.clone(), last.min(search.offsets.end - 1));
                        theirs.insert(one.clone(), (batch, search));
                    }
                }
                Err(error) => drop(results.insert(one.clone(), Err(error))),
            }
        }
        let ours = target.read(&offsets, &|one| offsets.get(one).copied()).await;
        for ((one, ours), (theirs, search)) in ours.into_iter().zip(theirs.into_values()) {
            match ours.map(|ours| ours.map(|ours| compare(&ours, &theirs, search.offsets.end))) {
                Ok(Some(Comparison::Unknown)) => {}
                Ok(Some(Comparison::Same) | None) => search.unread = 0..0,
                other => drop(results.insert(one, other.map(|_| theirs.header.base_offset))),
            }
        }
        (source.max_bytes, target.max_bytes) = (SEARCH_BYTES, SEARCH_BYTES);
    }
    Ok(results)
}

/// Compares a batch of the source with the one that the copy returns for its last record. The clusters have no later
/// record before `end` in common.
fn compare(ours: &Tail, theirs: &Tail, end: Offset) -> Comparison {
    // The copy lacks that record, and has a later one that the source lacks. A cleaner works from the start of a log,
    // so in one history, the source would have removed both.
    let are_disjoint = theirs.last_value == theirs.last_record
        && ours.last_value.is_some_and(|offset| Some(offset) > theirs.last_value && offset < end);
    match ours.last_record.map_or(Comparison::Unknown, |_| theirs.compare(ours)) {
        Comparison::Unknown if are_disjoint => Comparison::Different,
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use odeon_records::BatchBuilder;

    use super::*;

    fn batch(offset: Offset, value: Option<&[u8]>) -> Tail {
        let mut builder = BatchBuilder::new().base_offset(offset);
        builder.push(0, None, value, &[]).unwrap();
        Tail::first_of(&builder.build().unwrap().into(), Some(Offset::MAX)).unwrap().unwrap()
    }

    #[test]
    fn a_search_finds_every_batch_backwards_across_gaps_of_any_size() {
        for (mask, scale) in (0..256).flat_map(|mask| [(mask, 1), (mask, 1_000_003)]) {
            let mut log =
                Vec::from_iter((0..8).filter(|bit| mask & (1 << bit) != 0).map(|bit| bit * scale));
            let (mut search, mut reads) = (Search::new(0..8 * scale), 0);
            while !search.unread.is_empty() {
                let next = log.iter().copied().find(|offset| *offset >= search.next_offset());
                if let Some(found) = search.advance(Some(batch(next.unwrap_or(8 * scale), None))) {
                    assert_eq!(found.last_record, log.pop());
                }
                reads += 1;
            }
            assert!(log.is_empty() && reads < 400, "{log:?} after {reads} reads");
        }
    }

    #[test]
    fn records_that_only_one_cluster_has_each_are_a_difference_unless_one_can_expire() {
        let of = |ours, theirs| compare(&batch(5, ours), &batch(3, theirs), 6);
        assert_eq!(of(Some(b"a"), Some(b"b")), Comparison::Different);
        assert_eq!([of(None, Some(b"b")), of(Some(b"a"), None)], [Comparison::Unknown; 2]);
    }
}
