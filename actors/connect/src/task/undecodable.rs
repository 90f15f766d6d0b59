//! Finds the bad record when a sink's `put` fails with the error of `to_serde`.
//!
//! The error names neither the record nor what the sink has written, so the sink is opened again at its last commit.
//! The records that do not fit the type are suspects: each is delivered alone, between two commits. Only a record that
//! fails alone is bad, because a sink may use several types.

use std::collections::BTreeMap;

use odeon_client::{ConsumedRecord, TopicPartition};

use crate::api::Offsets;

/// With this many marks, which only a sink that does not commit reaches, the error is an ordinary failure.
const MAX_MARKS: usize = 100_000;
/// Up to this many marks outlast their commit, because a sink that stores its offsets may resume before it.
const KEPT_MARKS: usize = 1_000;
/// A larger batch is copied only once the sink has failed, so that other sinks do not pay for the search.
const SMALL_BATCH: usize = 100;

/// A partition, an offset, and a checksum of the record, because a recreated topic uses the offsets again.
type RecordId = (TopicPartition, i64, u32);

fn id(record: &ConsumedRecord) -> RecordId {
    let mut checksum = crc32fast::Hasher::new();
    record.key.iter().chain(&record.value).for_each(|bytes| checksum.update(bytes));
    (record.partition.clone(), record.offset, checksum.finalize())
}

/// What a run has learned from the failed calls of its sink.
#[derive(Debug, Default)]
pub(super) struct Undecodable {
    /// The suspects, each with its error once it has failed alone.
    marks: BTreeMap<RecordId, Option<String>>,
    has_failed: bool,
    has_news: bool,
    follows_mark: bool,
}

impl Undecodable {
    /// How many of a batch's `count` records to keep for [`Self::failed`]: all or none.
    pub(super) fn records_to_keep(&self, count: usize) -> usize {
        if self.has_failed || count <= SMALL_BATCH { count } else { 0 }
    }

    /// Notes that a `put` of `batch` has failed. `misfits` are its records whose values do not fit the type.
    pub(super) fn failed(
        &mut self,
        batch: &[ConsumedRecord],
        misfits: &[ConsumedRecord],
        error: &str,
    ) {
        if self.marks.len() < MAX_MARKS {
            let error = (batch.len() == 1).then(|| error.to_owned());
            // If all values fit, the sink has decoded a key, a header or a field.
            let suspects = if misfits.is_empty() { batch } else { misfits };
            let suspects = suspects.iter().take(MAX_MARKS / 2);
            self.marks.extend(suspects.map(|record| (id(record), error.clone())));
            (self.has_failed, self.has_news) = (true, true);
        }
    }

    /// Whether a failure was noted since the last call, so that opening the sink again makes progress.
    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns how many of `records` the next `put` may have, and whether a commit must precede it.
    pub(super) fn next_batch(
        &mut self,
        records: &[ConsumedRecord],
        committed: &Offsets,
    ) -> (usize, bool) {
        if self.marks.len() > KEPT_MARKS {
            self.marks.retain(|(partition, offset, _), _| committed.get(partition) <= Some(offset));
        }
        let marked = match self.marks.is_empty() {
            true => None,
            false => records.iter().position(|record| self.marks.contains_key(&id(record))),
        };
        let is_marked = marked == Some(0);
        let follows_mark = std::mem::replace(&mut self.follows_mark, is_marked);
        (marked.unwrap_or(records.len()).max(1), is_marked || follows_mark)
    }

    /// The error with which `record` has failed alone.
    pub(super) fn error_of(&self, record: &ConsumedRecord) -> Option<String> {
        self.marks.get(&id(record))?.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_batch_is_copied_only_after_a_failure() {
        let mut state = Undecodable::default();
        assert_eq!([1, 500].map(|count| state.records_to_keep(count)), [1, 0]);
        state.failed(&[], &[], "no");
        assert!(state.take_news());
        assert_eq!(state.records_to_keep(500), 500);
    }

    #[test]
    fn exactly_the_records_that_fail_are_bad_whichever_are_suspected() {
        let partition = TopicPartition::new("t", 0);
        let log = Vec::from_iter((0..5).map(|offset| ConsumedRecord {
            partition: partition.clone(),
            offset,
            timestamp_ms: 0,
            key: None,
            value: None,
            headers: Vec::new(),
        }));
        let has = |set: u32, record: &ConsumedRecord| set & (1 << record.offset) != 0;
        for (failing, suspected) in (0..1024_u32).map(|sets| (sets / 32, sets % 32)) {
            let mut state = Undecodable::default();
            let (mut next, mut committed, mut bad, mut opens) = (0, 0, 0_u32, 0);
            while next < log.len() {
                let offsets = Offsets::from([(partition.clone(), committed as i64)]);
                let (count, must_commit) = state.next_batch(&log[next..], &offsets);
                if must_commit {
                    committed = next;
                }
                let batch = &log[next..next + count];
                next += count;
                if state.error_of(&batch[0]).is_some() {
                    bad += 1 << batch[0].offset;
                } else if batch.iter().any(|record| has(failing, record)) {
                    let mut misfits = batch.to_vec();
                    misfits.retain(|record| has(suspected, record));
                    state.failed(batch, &misfits, "no");
                    (next, opens) = (committed, opens + 1);
                    assert!(state.take_news() && opens <= 10);
                }
            }
            assert_eq!(bad, failing, "suspected: {suspected:b}");
        }
    }
}
