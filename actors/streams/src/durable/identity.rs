//! The identities of commands, from which the idempotency keys of calls are derived.
//!
//! A command that is handled again, after a restore or in a mirror's copy, must have the same identity. So nothing here
//! depends on a host's clock, on a counter of the partition, or on the position of a record that a host has written.
//! Other systems store the keys: the derivation must never change.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::operator::Command;
use super::wire::{self, ID, REQUEST_ID};
use crate::RecordHeader;

/// Hashes a list of byte strings.
pub(super) fn digest(parts: &[&[u8]]) -> Uuid {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let hash: [u8; 32] = hasher.finalize().into();
    // Some services accept only UUIDs of version 4.
    uuid::Builder::from_random_bytes(std::array::from_fn(|index| hash[index])).into_uuid()
}

/// The headers of a command that gets this identity.
pub(super) fn with_id(headers: &[RecordHeader], id: &str) -> Vec<RecordHeader> {
    [headers, &[RecordHeader::new(ID, id.to_owned())]].concat()
}

impl Command {
    /// The header that identifies it, and its value.
    fn given_id(&self) -> Option<(&'static str, bytes::Bytes)> {
        [REQUEST_ID, ID]
            .into_iter()
            .find_map(|name| Some((name, wire::header(&self.headers, name).ok()??)))
    }

    /// Whether a lost cluster may have handled a command with this identity, and attempted its calls. A host cannot
    /// tell that its cluster was restored from a backup or a mirror.
    pub(super) fn may_be_replayed(&self) -> bool {
        !self.is_after_start || self.given_id().is_some()
    }

    /// After a restore, another command can get the same offset, but not also the same time and content.
    fn position_id(&self) -> String {
        digest(&[&self.position, &self.value]).to_string()
    }

    /// The headers with which it keeps its identity when it is held or forwarded.
    pub(super) fn identified_headers(&self) -> Vec<RecordHeader> {
        match self.given_id() {
            Some(_) => self.headers.clone(),
            None => with_id(&self.headers, &self.position_id()),
        }
    }

    fn identity(&self, application: &str) -> Uuid {
        let (kind, id) = self.given_id().unwrap_or_else(|| (ID, self.position_id().into()));
        digest(&[application.as_bytes(), &self.key, kind.as_bytes(), &id])
    }
}

/// Gives identities to the calls, timers and commands that one command causes.
#[derive(Default)]
pub(super) struct EffectIds {
    command: Option<Uuid>,
    /// Each target has its own ordinals, so a release that adds an effect does not change the identities of others.
    ordinals: BTreeMap<Uuid, u64>,
}

impl EffectIds {
    /// `target` is the kind of the effect, and its name or recipient.
    pub(super) fn next(&mut self, application: &str, command: &Command, target: &[&[u8]]) -> Uuid {
        let command = self.command.get_or_insert_with(|| command.identity(application));
        let target = digest(target);
        let ordinal = self.ordinals.entry(target).or_default();
        *ordinal += 1;
        digest(&[command.as_bytes(), target.as_bytes(), &ordinal.to_be_bytes()])
    }
}
