//! Finds the offset from which two logs of one partition differ. "Ours" is the target's log, and "theirs" the source's.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::FutureExt;
use odeon_client::ClientError;
use odeon_model::Offset;
use odeon_records::{ControlRecord, Limits, records};

use super::log::{Batch, Log};
use crate::copier::tail::{Comparison, Tail};
use crate::positions::requests::concurrently;

/// The factor by which a search extends backwards.
const GROWTH: i64 = 4;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Fork {
    /// The source's log can continue ours from this offset.
    pub(crate) offset: Offset,
    /// The source has deleted the offsets before this one.
    pub(crate) floor: Offset,
    /// The end of the last batch that both have, or else `floor`. It is at most `offset`.
    pub(crate) proven: Offset,
    /// The first offset that is known to differ, or the end of the shorter log.
    pub(crate) limit: Offset,
    /// Whether the source's deletions leave it unknown if it ever had our last records before `offset`.
    pub(crate) is_deleted: bool,
}

/// Returns a fork for each of `ours`. `promoted_end` is the sum of the source's ends when it stopped following them.
pub(crate) async fn find(
    ours: &[Log],
    theirs: &[Log],
    promoted_end: Option<Offset>,
) -> Result<Vec<Fork>, ClientError> {
    let mut searches = Vec::new();
    for (ours, theirs) in ours.iter().zip(theirs) {
        searches.push(search(ours, theirs, Offset::MAX).boxed());
    }
    let mut forks = concurrently(searches).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    if let Some(total) = promoted_end {
        // A batch that was sent to both clusters can be the same although an earlier one differs.
        let excess = forks.iter().map(|fork| fork.proven).sum::<Offset>() - total;
        if excess > 0 {
            for (index, fork) in forks.iter_mut().enumerate() {
                *fork = search(&ours[index], &theirs[index], fork.proven - excess).await?;
            }
        }
        // No fork is further from its limit than all of them together, unless our logs have lost records.
        let excess = forks.iter().map(|fork| fork.limit).sum::<Offset>() - total;
        for (index, fork) in forks.iter_mut().enumerate() {
            fork.is_deleted &= excess != 0;
            if excess >= 0 && fork.limit - excess > fork.offset {
                let offset = align(&ours[index], &theirs[index], fork.limit - excess).await?;
                fork.offset = fork.offset.max(offset);
            }
        }
    }
    forks.resize(ours.len(), Fork::default());
    Ok(forks)
}

/// Lowers an offset until it splits no batch.
pub(crate) async fn align(ours: &Log, theirs: &Log, offset: Offset) -> Result<Offset, ClientError> {
    ours.align(theirs.align(offset).await?).await
}

/// Compares the logs from ever earlier offsets below `top`, until a common batch precedes the first difference.
async fn search(ours: &Log, theirs: &Log, top: Offset) -> Result<Fork, ClientError> {
    let mut limit = ours.offsets.end.min(theirs.offsets.end);
    let (bottom, top) = (ours.offsets.start.max(theirs.offsets.start), top.min(limit));
    let (mut step, mut floor) = (1_i64, theirs.offsets.start);
    loop {
        let from = top.saturating_sub(step);
        let (common, difference) = scan(ours, theirs, from.max(bottom)..limit).await?;
        limit = difference.unwrap_or(limit);
        let proven = match common {
            Some(end) => end,
            None if from <= bottom => {
                floor = theirs.align(floor).await?;
                ours.align(floor.min(limit)).await?
            }
            None => {
                step = step.saturating_mul(GROWTH);
                continue;
            }
        };
        let is_deleted = common.is_none() && proven > ours.offsets.start;
        return Ok(Fork { offset: proven, floor, proven, limit, is_deleted });
    }
}

/// Returns the end of the last common batch before the first difference, and where that begins. A batch that only one
/// log has is neither, because compaction may have removed it from the other.
async fn scan(
    ours: &Log,
    theirs: &Log,
    offsets: Range<Offset>,
) -> Result<(Option<Offset>, Option<Offset>), ClientError> {
    let (mut ours, mut theirs) = (ours.read(offsets.clone()), theirs.read(offsets));
    let (mut left, mut right, mut common) = (ours.next().await?, theirs.next().await?, None);
    while let (Some(a), Some(b)) = (&left, &right) {
        match compare(a, b)? {
            Comparison::Same => common = Some(a.0.next_offset()),
            Comparison::Different => {
                return Ok((common, Some(a.0.base_offset.min(b.0.base_offset))));
            }
            Comparison::Unknown => {}
        }
        if a.0.next_offset() <= b.0.next_offset() {
            left = ours.next().await?;
        } else {
            right = theirs.next().await?;
        }
    }
    Ok((common, None))
}

pub(crate) fn compare((a, ours): &Batch, (b, theirs): &Batch) -> Result<Comparison, ClientError> {
    let overlap = a.base_offset < b.next_offset() && b.base_offset < a.next_offset();
    if !overlap || a.record_count == 0 || b.record_count == 0 {
        return Ok(Comparison::Unknown);
    }
    // Compaction rewrites a batch, but keeps these.
    if (a.base_offset, a.producer_id, a.base_sequence)
        != (b.base_offset, b.producer_id, b.base_sequence)
    {
        return Ok(Comparison::Different);
    }
    let hashed_to = (a.crc != b.crc).then_some(Offset::MAX);
    let tails = Tail::first_of(ours, hashed_to)?.zip(Tail::first_of(theirs, hashed_to)?);
    Ok(tails.map_or(Comparison::Unknown, |(ours, theirs)| ours.compare(&theirs)))
}

/// Lowers `fork` to the start of the transactions that are committed after it, or `with_aborted` that end after it.
pub(crate) async fn before_transactions(
    log: &Log,
    fork: Offset,
    with_aborted: bool,
) -> Result<Offset, ClientError> {
    let (mut seen, mut spanning) = (BTreeSet::new(), BTreeSet::new());
    let mut tail = log.read(fork..Offset::MAX);
    while let Some((header, batch)) = tail.next().await? {
        let is_boundary = header.is_control() || header.base_sequence == 0;
        if header.is_transactional()
            && is_boundary
            && seen.insert(header.producer_id)
            && header.is_control()
            && let Some(record) = records(&batch, Limits::default()).next().transpose()?
            && let marker = ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?
            && (with_aborted || matches!(marker, ControlRecord::Commit { .. }))
        {
            spanning.insert(header.producer_id);
        }
    }
    let (mut first, mut end, mut step) = (fork, fork, 1_i64);
    while !spanning.is_empty() && end > log.offsets.start {
        let start = log.align(end.saturating_sub(step)).await?;
        let (mut open, mut found) = (BTreeMap::new(), BTreeSet::new());
        let mut earlier = log.read(start..end);
        while let Some((header, _)) = earlier.next().await? {
            let id = header.producer_id;
            if header.is_control() {
                open.remove(&id);
            } else if spanning.contains(&id) {
                open.entry(id).or_insert(header.base_offset);
            }
            if spanning.contains(&id) && (header.is_control() || header.base_sequence == 0) {
                found.insert(id);
            }
        }
        first = open.into_values().fold(first, Offset::min);
        spanning = &spanning - &found;
        (end, step) = (start, step.saturating_mul(GROWTH));
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use odeon_records::{BatchBuilder, control_batch};

    use super::*;

    /// A character is an offset: `_` is deleted, `.` is compacted away, a digit is a transaction's record with that
    /// sequence, `+` commits, `-` aborts, and any other is a value.
    fn log(text: &str) -> Log {
        let mut batches = BTreeMap::new();
        for (offset, byte) in (0_i64..).zip(text.bytes()) {
            let marker = |kind| {
                let mut batch = control_batch(kind, 7, 0, 0).unwrap();
                batch.set_base_offset(offset);
                batch.to_bytes().to_vec()
            };
            let mut builder = BatchBuilder::new().base_offset(offset);
            if byte.is_ascii_digit() {
                builder = builder.producer(7, 0, (byte - b'0').into()).transactional(true);
            }
            builder.push(0, None, Some(&[byte][..]), &[]).unwrap();
            let batch = match byte {
                b'_' | b'.' => continue,
                b'+' => marker(ControlRecord::Commit { coordinator_epoch: 0 }),
                b'-' => marker(ControlRecord::Abort { coordinator_epoch: 0 }),
                _ => builder.build().unwrap(),
            };
            batches.insert(offset, Bytes::from(batch));
        }
        let fetch = move |offset: Offset| {
            std::future::ready(Ok(batches.range(offset..).next().unwrap().1.clone())).boxed()
        };
        Log {
            offsets: text.matches('_').count() as Offset..text.len() as Offset,
            fetch: Box::new(fetch),
        }
    }

    fn fork(ours: &str, theirs: &str, promoted_end: Option<Offset>) -> Fork {
        find(&[log(ours)], &[log(theirs)], promoted_end).now_or_never().unwrap().unwrap()[0]
    }

    #[test]
    fn a_fork_is_found_in_shorter_longer_and_partly_deleted_logs() {
        for (ours, theirs, promoted_end, expected) in [
            ("abc", "abcxy", None, (3, false)),
            ("ab", "abcxy", Some(3), (2, false)),
            ("abcdefghijklmnopq", "ab", None, (2, false)),
            ("abcdefghijklmnopq", "abxxxxxxxxxxxxxxxxxx", None, (2, false)),
            ("a01+", "a01-x", Some(3), (3, false)),
            ("abcz", "abxz", Some(2), (2, false)),
            ("abc", "____x", Some(3), (3, false)),
            ("abc", "____x", Some(2), (3, true)),
            ("abcde", "___xy", Some(2), (3, true)),
            ("____e", "abxyz", Some(2), (2, false)),
            ("___", "abcx", Some(3), (3, false)),
        ] {
            let found = fork(ours, theirs, promoted_end);
            assert_eq!((found.offset, found.is_deleted), expected, "{ours} {theirs}");
        }
    }

    #[test]
    fn no_compaction_of_either_log_hides_a_record_that_only_ours_has() {
        let compact = |text: &str, mask: usize| {
            String::from_iter(
                text.char_indices().map(|(at, one)| if mask & (1 << at) == 0 { one } else { '.' }),
            )
        };
        for mask in 0..512 {
            let (ours, theirs) = (compact("abcde", mask % 16), compact("abcxyz", mask / 16));
            assert!(fork(&ours, &theirs, None).offset <= 3, "{ours} {theirs}");
            assert_eq!(fork(&ours, &theirs, Some(3)).offset, 3, "{ours} {theirs}");
        }
    }

    #[test]
    fn a_transaction_that_is_committed_after_the_fork_is_saved_from_its_start() {
        for (before, after, expected) in [
            ("0+a1bcdefgh2", "3+", 3),
            ("a01", "+", 1),
            ("a01", "-2+", 3),
            ("0+a", "1+", 3),
            ("__5a", "+", 2),
        ] {
            let log = log(&format!("{before}{after}"));
            let first =
                before_transactions(&log, before.len() as Offset, false).now_or_never().unwrap();
            assert_eq!(first.unwrap(), expected, "{before} {after}");
        }
        assert_eq!(
            before_transactions(&log("a01-2+"), 3, true).now_or_never().unwrap().unwrap(),
            1
        );
    }

    #[test]
    fn only_offsets_that_are_removed_after_a_copys_end_are_a_gap() {
        for (text, expected) in [("_.cd", false), ("___", true), ("ab.d", true), ("abc.e", true)] {
            assert_eq!(log(text).has_gap(2).now_or_never().unwrap().unwrap(), expected, "{text}");
        }
    }
}
