//! Commands that wait for a host that can decode them, or their actor's state. An actor's later commands wait behind
//! them. Only another release can change the outcome, so they are tried again when a task starts.

use bytes::Bytes;

use super::activity::ProblemKind;
use super::operator::{Actors, Command, Unhandled, Waits};
use super::rows::{self, HELD, HeldRow, HeldTimer, StoredHeaders};
use super::wire::key_text;
use crate::Error;
use crate::engine::program::{Flow, failed};
use crate::engine::task::Task;
use crate::state::codec::{KeyBytes, prefix_end};

impl Actors {
    /// Why an actor's first held command waits, if it has one.
    pub(super) fn first_held(&self, actor: &[u8], task: &mut Task<'_>) -> Flow<Option<String>> {
        if task.actors.counts.held == 0 {
            return Ok(None);
        }
        let prefix = rows::prefix(HELD, actor);
        let first = task.scan(self.timers.0, &prefix, prefix_end(&prefix).as_deref(), 1)?.pop();
        first.map(|(_, row)| Ok(self.read(rows::decode::<HeldRow>(&row), task)?.reason)).transpose()
    }

    pub(super) fn hold(
        &self,
        command: &Command,
        timer: Option<(&[u8], i64)>,
        Waits(reason): Waits,
        task: &mut Task<'_>,
    ) -> Flow {
        task.actors.counts.held += 1;
        let key = rows::held_key(&command.key, self.next_sequence(task));
        let mut held = HeldRow {
            command: KeyBytes(command.value.clone()),
            headers: StoredHeaders::new(&command.identified_headers()),
            timer: timer.map(|(row, due)| (KeyBytes(Bytes::copy_from_slice(row)), due)),
            reason: reason.clone(),
        };
        if task.check_row(self.timers.0, &key, rows::encode(&held).len()).is_err() {
            held.reason.clear();
        }
        let row = rows::encode(&held);
        // Its dead letter would be too large as well, so the command would be lost.
        task.check_size("the command", key.len() + row.len()).map_err(|fault| {
            let actor = key_text(&command.key);
            Error::Usage(format!(
                "a command of actor {actor} must wait, because {reason}, but {fault}"
            ))
        })?;
        self.put(&key, Some(&row), task);
        self.report(ProblemKind::Waiting, &command.key, &reason, true, task);
        Ok(())
    }

    /// Continues to try the held commands again. If the task must pause, it sets the task's backlog.
    pub(super) fn retry_held(&self, task: &mut Task<'_>) -> Flow {
        let mut has_started = false;
        while let Some(from) = task.actors.retry_from.take()
            && let Some((key, row)) = task.scan(self.timers.0, &from, Some(&[HELD + 1]), 1)?.pop()
        {
            if task.must_pause(&mut has_started) {
                task.backlog = true;
                task.actors.retry_from = Some(from);
                break;
            }
            let (command, timer) = self.read_held(&key, &row, task)?;
            let run = |task: &mut Task<'_>| self.deliver(&command, None, task);
            let waits = match &timer {
                Some((row, due)) => {
                    self.take_timer(&row.0, *due, task, &mut |_, task| run(task))?
                }
                None => run(task)?,
            };
            task.actors.retry_from = match waits {
                Some(Waits(reason)) => {
                    self.report(ProblemKind::Waiting, &command.key, &reason, true, task);
                    self.update_reason(&key, &row, reason, task)?;
                    prefix_end(&rows::prefix(HELD, &command.key))
                }
                None => {
                    self.remove_held(&key, &command, task);
                    Some([&key, &[0][..]].concat())
                }
            };
        }
        Ok(())
    }

    fn update_reason(&self, key: &[u8], row: &[u8], reason: String, task: &mut Task<'_>) -> Flow {
        let updated = rows::encode(&HeldRow { reason, ..self.read(rows::decode(row), task)? });
        if updated != row && task.check_row(self.timers.0, key, updated.len()).is_ok() {
            self.put(key, Some(&updated), task);
        }
        Ok(())
    }

    /// Makes a held command a dead letter, on an operator's request.
    pub(super) fn skip_held(&self, actor: &[u8], sequence: u64, task: &mut Task<'_>) -> Flow {
        let key = rows::held_key(actor, sequence);
        let Some(row) = task.get(self.timers.0, &key)? else {
            return Ok(());
        };
        let (command, timer) = self.read_held(&key, &row, task)?;
        if let Some((row, due)) = timer {
            self.take_timer(&row.0, due, task, &mut |_, _| Ok(None))?;
        }
        self.remove_held(&key, &command, task);
        task.actors.retry_from = Some(vec![HELD]);
        task.backlog = true;
        let skipped = |task: &mut Task<'_>| -> Flow {
            let error = Unhandled("an operator skipped the held command".to_owned());
            self.abandon_reply(&command.key, &command.value, &error, task)?;
            Err(failed(error))
        };
        self.on_behalf_of(command.raw(task.now), command.headers, task, skipped)
    }

    fn read_held(
        &self,
        key: &[u8],
        row: &[u8],
        task: &Task<'_>,
    ) -> Flow<(Command, Option<HeldTimer>)> {
        let (actor, _) = self.read(rows::split_key(key), task)?;
        let held: HeldRow = self.read(rows::decode(row), task)?;
        let command = Command {
            key: Bytes::copy_from_slice(actor),
            value: held.command.0,
            headers: held.headers.to_vec(),
            stored_at: task.now,
            position: key.to_vec(),
            is_after_start: false,
        };
        Ok((command, held.timer))
    }

    fn remove_held(&self, key: &[u8], command: &Command, task: &mut Task<'_>) {
        self.put(key, None, task);
        task.actors.counts.held -= 1;
        task.actors.resolve(ProblemKind::Waiting, &command.key);
        self.save_counts(task);
    }
}
