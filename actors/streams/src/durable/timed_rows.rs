//! Named rows of an actor that leave their store at a time: its timers, and its request ids with their outcomes.
//!
//! A row's key is `0x80`, the sized key of the actor, and the name. Its value is the due time, then the payload. The
//! same store is a [`DueQueue`] with one entry for each row, whose value has a timer's headers. Only a timer that
//! is held has no entry.

use bytes::Bytes;

use crate::StoreId;
use crate::engine::program::Flow;
use crate::engine::task::{Task, TaskState};
use crate::state::codec::{Reader, put_sized};
use crate::state::due_queue::{DueQueue, OTHER_ROWS};

pub(super) fn row_key(actor: &Bytes, name: &[u8]) -> Vec<u8> {
    let mut key = vec![OTHER_ROWS];
    put_sized(&mut key, actor);
    key.extend_from_slice(name);
    key
}

#[derive(Clone, Copy)]
pub(super) struct TimedRows(pub(super) StoreId);

impl TimedRows {
    /// Returns the due time and the payload.
    pub(super) fn get(self, key: &[u8], task: &Task<'_>) -> Flow<Option<(i64, Bytes)>> {
        let Some(row) = task.get(self.0, key)? else {
            return Ok(None);
        };
        let due = Reader(&row).time().map_err(|error| task.corrupt(self.0, error))?;
        Ok(Some((due, row.slice(size_of::<i64>()..))))
    }

    /// Adds a row that does not exist, or replaces one with the same due time.
    pub(super) fn insert(
        self,
        key: &[u8],
        due: i64,
        payload: &[u8],
        headers: &[u8],
        task: &mut TaskState,
    ) {
        let (row, time) = ([&due.to_be_bytes()[..], payload].concat(), task.stream_time());
        task.open.put(self.0, key, Some(&row), time);
        DueQueue(self.0).push(due, key, headers, task);
    }

    pub(super) fn remove(self, key: &[u8], task: &mut Task<'_>) -> Flow {
        if let Some((due, _)) = self.get(key, task)? {
            // `DueQueue::remove` does not find entries while the queue is being released.
            let (entry, time) = (DueQueue::key(due, key, task), task.stream_time());
            task.open.put(self.0, &entry, None, time);
            task.open.put(self.0, key, None, time);
        }
        Ok(())
    }

    /// Removes the rows that are due.
    pub(super) fn expire(self, now: i64, task: &mut Task<'_>) -> Flow {
        DueQueue(self.0).release(now, task, &mut |key, _, task| {
            let time = task.stream_time();
            task.open.put(self.0, key, None, time);
            Ok(())
        })
    }
}
