//! Fires timers at their place in the command topic: after every command that was stored before their due time.
//!
//! Timers fire before a command that was stored after their due time. If the host's clock reaches that time first,
//! the task writes such a record itself, a *tick*, and waits until it reads it. Being at the end of the topic would not
//! do: that knowledge can be outdated, and an open transaction hides the commands after it.

use bytes::Bytes;

use super::operator::{Actors, Command, Waits};
use super::rows::{self, StoredHeaders};
use super::wire::{HOLD, TICK};
use crate::RecordHeader;
use crate::engine::output::Placement;
use crate::engine::program::Flow;
use crate::engine::task::Task;
use crate::state::codec::Reader;
use crate::state::due_queue::{DueQueue, OTHER_ROWS};

/// After this time, a tick that has not been read is written again, in case it was deleted.
const TICK_TIMEOUT_MS: i64 = 10_000;

type Fire<'a> = &'a mut dyn FnMut(Bytes, &mut Task<'_>) -> Flow<Option<Waits>>;

impl Actors {
    pub(super) fn fire_timers(&self, task: &mut Task<'_>) -> Flow {
        let until = task.actors.timers_until;
        DueQueue(self.timers.0).release(until, task, &mut |row, headers, task| {
            // The queue reads ahead, so an earlier timer may have removed or replaced this one.
            let Some((due, _)) = self.timers.get(row, task)?.filter(|(due, _)| *due <= until)
            else {
                return Ok(());
            };
            let (actor, _) = self.read(rows::split_key(row), task)?;
            let mut headers = match headers {
                [] => Vec::new(),
                headers => self.read(rows::decode::<StoredHeaders>(headers), task)?.to_vec(),
            };
            headers.push(RecordHeader::new(HOLD, ""));
            self.take_timer(row, due, task, &mut |value, task| {
                let command = Command {
                    key: Bytes::copy_from_slice(actor),
                    value,
                    headers: headers.clone(),
                    stored_at: task.now,
                    position: [row, &due.to_be_bytes()].concat(),
                    is_after_start: false,
                };
                let earlier = self.first_held(actor, task)?;
                let waits = self.deliver(&command, earlier, task)?;
                if let Some(waits) = waits.clone() {
                    self.hold(&command, Some((row, due)), waits, task)?;
                }
                Ok(waits)
            })
            .map(drop)
        })
    }

    /// Removes a timer that has left the queue and passes on its command, unless it was cancelled or replaced.
    /// If the command must wait, the timer's row stays.
    pub(super) fn take_timer(
        &self,
        row: &[u8],
        due: i64,
        task: &mut Task<'_>,
        fire: Fire<'_>,
    ) -> Flow<Option<Waits>> {
        let Some((_, command)) = self.timers.get(row, task)?.filter(|(found, _)| *found == due)
        else {
            return Ok(None);
        };
        self.put(row, None, task);
        let waits = fire(command.clone(), task)?;
        if waits.is_some() {
            self.put(row, Some(&[&due.to_be_bytes()[..], &command].concat()), task);
        }
        Ok(waits)
    }

    pub(super) fn receive_tick(&self, time: i64, task: &mut Task<'_>) {
        task.counters.processed -= 1;
        task.actors.tick.take_if(|written| *written <= time);
        let time = time.min(task.now);
        task.backlog |= task.actors.reach(time);
    }

    /// Writes a tick if a timer is due. Returns when it must be called again.
    pub(super) fn request_tick(&self, task: &mut Task<'_>) -> Flow<i64> {
        let (store, now) = (self.timers.0, task.now);
        task.actors.tick.take_if(|written| now.abs_diff(*written) >= TICK_TIMEOUT_MS as u64);
        if task.actors.tick.is_none() && !task.backlog && task.first_due[store] <= now {
            // The timer that was due first may have been cancelled.
            let from = task.first_due[store].to_be_bytes();
            let first = task.scan(store, &from, Some(&[OTHER_ROWS]), 1)?.pop();
            task.first_due[store] =
                self.read(first.map_or(Ok(i64::MAX), |(key, _)| Reader(&key).time()), task)?;
            if task.first_due[store] <= now {
                let headers = vec![RecordHeader::new(TICK, now.to_string())];
                task.with_headers(headers, |task| {
                    task.write(
                        (self.commands, now),
                        |data| Placement::of_bytes(None, data),
                        |_| Ok(false),
                    )
                })?;
                task.actors.tick = Some(now);
            }
        }
        task.actors.next_timer = Some(task.first_due[store]);
        Ok(task.actors.tick.map_or(task.first_due[store], |written| written + TICK_TIMEOUT_MS))
    }
}
