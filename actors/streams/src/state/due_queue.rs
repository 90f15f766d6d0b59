//! Rows that wait for a time. A key is the time at which the row is due, then a suffix.

use super::codec::{Reader, put_time};
use crate::StoreId;
use crate::engine::program::Flow;
use crate::engine::task::{Task, TaskState};

/// Keys from this one on are not part of the queue, so its store can hold other rows too.
pub(crate) const OTHER_ROWS: u8 = 0x80;

/// Receives the suffix and the value of a row that has left the queue.
pub(crate) type Release<'a> = &'a mut dyn FnMut(&[u8], &[u8], &mut Task<'_>) -> Flow;

#[derive(Debug, Clone, Copy)]
pub(crate) struct DueQueue(pub(crate) StoreId);

impl DueQueue {
    pub(crate) fn key(due: i64, suffix: &[u8], task: &mut TaskState) -> Vec<u8> {
        let mut key = task.buffer();
        put_time(&mut key, due);
        key.extend_from_slice(suffix);
        key
    }

    pub(crate) fn push(self, due: i64, suffix: &[u8], value: &[u8], task: &mut TaskState) {
        let (key, time) = (Self::key(due, suffix, task), task.stream_time());
        task.open.put(self.0, &key, Some(value), time);
        task.first_due[self.0] = task.first_due[self.0].min(due);
        task.recycle(key);
    }

    /// Removes a row if it is there.
    pub(crate) fn remove(self, due: i64, suffix: &[u8], task: &mut Task<'_>) -> Flow {
        let (key, time) = (Self::key(due, suffix, task), task.stream_time());
        if due >= task.first_due[self.0] && task.get(self.0, &key)?.is_some() {
            task.open.put(self.0, &key, None, time);
        }
        task.recycle(key);
        Ok(())
    }

    /// Removes and releases the rows that are due at `now`, earliest first. If the task must pause, it stops
    /// and sets the task's backlog.
    #[inline]
    pub(crate) fn release(self, now: i64, task: &mut Task<'_>, release: Release<'_>) -> Flow {
        if task.first_due[self.0] > now {
            return Ok(());
        }
        self.release_some(now, usize::MAX, task, release)
    }

    /// Like [`DueQueue::release`], for at most `count` rows.
    pub(crate) fn release_some(
        self,
        now: i64,
        mut count: usize,
        task: &mut Task<'_>,
        release: Release<'_>,
    ) -> Flow {
        // Starting at the first due time skips the tombstones of the rows that were released before.
        let from = std::mem::replace(&mut task.first_due[self.0], i64::MAX).to_be_bytes();
        let (forced, mut has_released) = (count < usize::MAX, false);
        task.for_each(self.0, (&from, Some(&[OTHER_ROWS])), &mut |task, key, value| {
            let mut suffix = Reader(key);
            let due = suffix.time().map_err(|error| task.corrupt(self.0, error))?;
            let postponed = due <= now && !forced && task.must_pause(&mut has_released);
            if due > now || count == 0 || postponed {
                task.backlog |= postponed;
                task.first_due[self.0] = task.first_due[self.0].min(due);
                return Ok(false);
            }
            count -= 1;
            let time = task.stream_time();
            task.open.put(self.0, key, None, time);
            release(suffix.0, value, task).map(|()| true)
        })
    }
}
