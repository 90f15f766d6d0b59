//! Replies that an actor gives in a later command.
//!
//! Until then, the row of the request id has [`Outcome::Pending`] with the callers that wait. So every release, also
//! one that knows no later replies, recognizes a repeated command. Without an id, the handle has the caller's address.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::operator::{Actors, Command, Recipients};
use super::timed_rows::row_key;
use super::wire::{self, BEFORE_HANDLE, NOTIFY, Outcome, REPLY_TO, REQUEST_ID, WAITING};
use crate::DAY;
use crate::engine::program::{Flow, failed};
use crate::engine::task::{Task, TaskState};
use crate::time::millis;

/// The most callers that wait with one request id.
const MAX_CALLERS: usize = 100;
/// The most bytes for the copies of one reply.
const MAX_COPIED_BYTES: usize = 4 << 20;
/// For how many days a request id without a reply is kept at least.
const PENDING_DAYS: u32 = 366;

/// A request that its actor answers later, with [`Effects::reply`](crate::Effects::reply). The default has no caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "keep the handle in the state, or its caller gets no reply"]
pub struct ReplyHandle(u32, Request);

impl ReplyHandle {
    /// Makes a call's argument pass the handle on to the command with its result.
    pub(super) fn append_to(&self, argument: &mut String) -> Flow {
        if self.1 != Request::None {
            argument.push(char::from(BEFORE_HANDLE));
            argument.push_str(&serde_json::to_string(self).map_err(failed)?);
        }
        Ok(())
    }

    /// Returns the JSON of an argument or a command, and its handle. An invalid one stays, so that decoding fails.
    pub(super) fn split(value: &[u8]) -> (&[u8], Option<Self>) {
        let (json, rest) = wire::split_handle(value);
        let handle = rest.get(1..).and_then(|handle| serde_json::from_slice::<Self>(handle).ok());
        (if handle.is_some() { json } else { value }, handle)
    }
}

/// The error of [`Effects::reply_after`](crate::Effects::reply_after), which the host takes as a success.
#[derive(Debug, thiserror::Error)]
#[error("the handler must return the result of `reply_after` unchanged")]
pub(super) struct RepliesAfter;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Request {
    #[default]
    None,
    /// The header `reply-to`.
    Caller(String),
    /// The request id as Latin-1, and the time of its command, which differs if the id is used again.
    Id(String, i64),
}

/// The stored outcome of a request that has no reply yet.
#[derive(Serialize, Deserialize)]
pub(super) struct Pending {
    since: i64,
    callers: Vec<String>,
}

impl Pending {
    fn decode(outcome: &[u8]) -> Option<Self> {
        match serde_json::from_slice(outcome) {
            Ok(Outcome::<()>::Pending(pending)) => Some(pending),
            _ => None,
        }
    }

    /// Returns the outcome with one more caller.
    fn with_caller(mut self, to: &Recipients) -> Flow<Vec<u8>> {
        if let Some((_, address)) = &to.caller {
            let address = String::from_utf8_lossy(address).into_owned();
            self.callers.retain(|caller| *caller != address);
            self.callers.push(address);
        }
        if self.callers.len() > MAX_CALLERS {
            self.callers.remove(0);
        }
        Outcome::<()>::Pending(self).encode()
    }
}

/// A checksum of the actor's type and key.
fn owner(command: &Command, task: &TaskState) -> u32 {
    crc32fast::hash(&row_key(&command.key, task.description.application.as_bytes()))
}

/// What one command does with reply handles.
#[derive(Default)]
pub(super) struct Replies {
    /// The command's own request, if its reply comes later.
    pub(super) deferred: Option<Request>,
    pub(super) outcomes: BTreeMap<Request, Vec<u8>>,
}

impl Replies {
    pub(super) fn defer(&mut self, command: &Command, task: &TaskState) -> Flow<ReplyHandle> {
        if let (_, Some(inherited)) = ReplyHandle::split(&command.value) {
            self.deferred = Some(Request::None);
            return Ok(inherited);
        }
        let caller = wire::text_header(&command.headers, REPLY_TO);
        let request = match (wire::header(&command.headers, REQUEST_ID)?, caller) {
            (Some(id), _) => {
                Request::Id(id.into_iter().map(char::from).collect(), command.stored_at)
            }
            (None, Some(address)) => Request::Caller(address.to_owned()),
            (None, None) => return Ok(ReplyHandle::default()),
        };
        self.deferred = Some(request.clone());
        Ok(ReplyHandle(owner(command, task), request))
    }

    pub(super) fn add(
        &mut self,
        handle: &ReplyHandle,
        outcome: Vec<u8>,
        command: &Command,
        task: &TaskState,
    ) -> Flow {
        let ReplyHandle(made_by, request) = handle;
        if *request != Request::None && *made_by != owner(command, task) {
            return Err(failed(
                "the reply handle belongs to another actor; send that actor a command to reply",
            ));
        }
        self.outcomes.entry(request.clone()).or_insert(outcome);
        Ok(())
    }
}

impl Actors {
    /// Writes and stores all replies of a command that has succeeded. After an error, no store has changed.
    pub(super) fn write_replies(
        &self,
        command: &Command,
        returned: Option<impl Serialize + DeserializeOwned>,
        Replies { deferred, mut outcomes }: Replies,
        to: &Recipients,
        task: &mut Task<'_>,
    ) -> Flow {
        let own = deferred.as_ref().and_then(|request| outcomes.remove(request));
        let mut answered = Vec::new();
        for (request, outcome) in outcomes {
            let row = self.write_later_reply(&command.key, request, &outcome, task)?;
            answered.extend(row.map(|row| (row, outcome)));
        }
        match (deferred, own, &to.request) {
            (None, ..) => {
                returned.map_or(Ok(()), |reply| self.respond(&Outcome::Ok(reply), to, task))?
            }
            (_, Some(outcome), _) => self.write_outcome(&outcome, to, task)?,
            (_, None, Some((row, until))) => {
                let pending = Pending { since: command.stored_at, callers: Vec::new() };
                let until = (task.now + millis(PENDING_DAYS * DAY)).max(*until);
                self.store_pending(command, (row.as_slice(), until), pending, to, task)?;
            }
            (_, None, None) => {}
        }
        let until = command.stored_at.max(task.now) + self.id_retention_ms;
        for (row, outcome) in answered {
            self.requests.remove(&row, task)?;
            self.requests.insert(&row, until, &outcome, &[], task);
        }
        Ok(())
    }

    /// Notifies the callers that wait for an argument or a command, if any, that it becomes a dead letter.
    pub(super) fn abandon_reply(
        &self,
        actor: &Bytes,
        value: &[u8],
        reason: &impl std::fmt::Display,
        task: &mut Task<'_>,
    ) -> Flow {
        let (_, Some(ReplyHandle(_, request))) = ReplyHandle::split(value) else {
            return Ok(());
        };
        let outcome = Outcome::<()>::Unfinished(wire::brief(reason)).encode()?;
        if let Some(row) = self.write_later_reply(actor, request, &outcome, task)? {
            let until = task.now + self.id_retention_ms;
            self.requests.remove(&row, task)?;
            self.requests.insert(&row, until, &outcome, &[], task);
        }
        Ok(())
    }

    /// Writes an outcome to the callers of an earlier request. Returns the row in which it must be stored.
    fn write_later_reply(
        &self,
        actor: &Bytes,
        request: Request,
        outcome: &[u8],
        task: &mut Task<'_>,
    ) -> Flow<Option<Vec<u8>>> {
        let (row, callers) = match request {
            Request::None => return Ok(None),
            Request::Caller(address) => (None, vec![address]),
            Request::Id(id, since) => {
                let row = row_key(actor, &Vec::from_iter(id.chars().map(|byte| byte as u8)));
                let pending =
                    self.requests.get(&row, task)?.and_then(|(_, stored)| Pending::decode(&stored));
                let Some(pending) = pending.filter(|pending| pending.since == since) else {
                    return Ok(None);
                };
                task.check_size("the reply", row.len() + size_of::<i64>() + outcome.len())?;
                (Some(row), pending.callers)
            }
        };
        // Each copy takes memory until the commit. The earlier callers time out, and can ask again.
        let skipped = callers.len().saturating_sub((MAX_COPIED_BYTES / outcome.len()).max(1));
        for address in callers.into_iter().skip(skipped) {
            let to =
                Recipients { caller: Some(wire::parse_address(address.into())?), request: None };
            self.write_outcome(outcome, &to, task)?;
        }
        Ok(row)
    }

    /// Gives the caller of a repeated request the stored outcome, or adds it to the callers that wait.
    pub(super) fn repeat_outcome(
        &self,
        command: &Command,
        row: &[u8],
        (until, outcome): (i64, Bytes),
        to: &Recipients,
        task: &mut TaskState,
    ) -> Flow {
        match Pending::decode(&outcome) {
            Some(pending) => self.store_pending(command, (row, until), pending, to, task),
            None => self.write_outcome(&outcome, to, task),
        }
    }

    fn store_pending(
        &self,
        command: &Command,
        (row, until): (&[u8], i64),
        pending: Pending,
        to: &Recipients,
        task: &mut TaskState,
    ) -> Flow {
        let outcome = pending.with_caller(to)?;
        task.check_size(
            "the list of waiting callers",
            row.len() + size_of::<i64>() + outcome.len(),
        )?;
        if wire::has(&command.headers, NOTIFY) {
            self.write_outcome(
                WAITING,
                &Recipients { caller: to.caller.clone(), request: None },
                task,
            )?;
        }
        self.requests.insert(row, until, &outcome, &[], task);
        Ok(())
    }
}
