//! The records of each key in time order, for stream joins and sliding windows.
//!
//! A key is the last time of the record's segment, the record's key after its length, its time and a sequence
//! number. Whole segments expire, without tombstones.

use super::codec::{Reader, put_sized, put_time, put_value};
use crate::engine::program::{Flow, failed};
use crate::engine::task::Task;
use crate::{Key, StoreId, Stored};

/// Receives a record's time, its sequence number and its encoded value.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(i64, i64, &[u8], &mut Task<'_>) -> Flow;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeline {
    pub(crate) store: StoreId,
    /// The length of a segment in milliseconds.
    pub(crate) segment: i64,
}

/// The last time of the segment that holds `time`.
#[inline]
pub(crate) fn segment_end(time: i64, segment: i64) -> i64 {
    time - time % segment + segment - 1
}

impl Timeline {
    /// Adds a record, and returns its sequence number.
    pub(crate) fn put(
        self,
        key: &impl Key,
        time: i64,
        value: &impl Stored,
        task: &mut Task<'_>,
    ) -> Flow<i64> {
        let (mut row, sequence) = (task.buffer(), task.next_sequence());
        put_time(&mut row, segment_end(time, self.segment));
        put_sized(&mut row, key);
        put_time(&mut row, time);
        put_time(&mut row, sequence);
        let length = row.len();
        put_value(&mut row, value).map_err(failed)?;
        task.check_row(self.store, &row[..length], row.len() - length)?;
        task.open.put(self.store, &row[..length], Some(&row[length..]), time);
        task.recycle(row);
        Ok(sequence)
    }

    /// Visits a key's records with `first <= time <= last`, oldest first.
    pub(crate) fn visit(
        self,
        key: &impl Key,
        times: (i64, i64),
        task: &mut Task<'_>,
        visit: Visit<'_>,
    ) -> Flow {
        let mut prefix = task.buffer();
        put_time(&mut prefix, 0);
        put_sized(&mut prefix, key);
        self.visit_encoded(prefix, times, task, visit)
    }

    fn visit_encoded(
        self,
        mut from: Vec<u8>,
        (first, last): (i64, i64),
        task: &mut Task<'_>,
        visit: Visit<'_>,
    ) -> Flow {
        let (mut to, length, first) = (task.buffer(), from.len(), first.max(0));
        to.extend_from_slice(&from);
        put_time(&mut from, first);
        put_time(&mut to, last + 1);
        let mut segment = segment_end(first, self.segment);
        while first <= last && segment - self.segment < last {
            from[..8].copy_from_slice(&segment.to_be_bytes());
            to[..8].copy_from_slice(&segment.to_be_bytes());
            task.for_each(self.store, (&from, Some(&to)), &mut |task, key, value| {
                let mut rest = Reader(&key[length..]);
                let numbers = rest.time().and_then(|time| Ok((time, rest.time()?)));
                let (time, sequence) = numbers.map_err(|error| task.corrupt(self.store, error))?;
                visit(time, sequence, value, task).map(|()| true)
            })?;
            segment += self.segment;
        }
        task.recycle(from);
        task.recycle(to);
        Ok(())
    }
}
