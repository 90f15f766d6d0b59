//! The actor that replays `_schemas`, and [saves](super::archive) the result in tiered storage.
//!
//! - Supervised by: `Edge/Registry`.
//! - Owns: the published snapshot, which outlives the actor's restarts and never shows a partly loaded topic.
//! - Receives: no messages.
//!
//! It reads the topic from its start after an error or a change of leader, and if compaction has overtaken it. It can
//! therefore miss neither a truncation nor a tombstone.

use std::time::Duration;

use bytes::Bytes;
use odeon_actors::schemas_topic::{self, NAME};
use odeon_kernel::clock::timeout;
use odeon_kernel::{Backoff, Stall, StallKind};
use odeon_metadata::MetadataImage;
use odeon_model::Offset;
use odeon_records::{Limits, RecordsError, check_crc, records, split_batches};

use super::leader::{Command, Leadership};
use super::{MAX_BACKOFF, Registry, Snapshot};
use crate::state::State;

/// A failure is logged after this many attempts, because a few are normal while the leader changes.
const QUIET_ATTEMPTS: u32 = 12;

static READING: StallKind = StallKind {
    symptom: "cannot load the schema registry, which serves only the ids that it knows",
    remedy: "The topic needs a leader that this node can reach. Repair any other cause that the error names.",
};

impl Registry {
    /// Keeps the registry up to date until the node stops.
    pub async fn run_reader(self) {
        tokio::select! {
            biased;
            () = self.read() => {}
            () = Box::pin(self.archive()) => {}
        }
    }

    /// Runs until the node stops.
    async fn read(&self) {
        let (node, view) = (&self.0.node, &self.0.view);
        let (mut image, mut is_used) = (node.image.clone(), self.0.is_used.subscribe());
        tokio::select! {
            biased;
            _ = is_used.wait_for(|is_used| *is_used) => {}
            _ = image.wait_for(|image| node.config.roles.broker && schemas_topic::is_owned(image, NAME)) => {}
        }
        let mut failures = 0;
        let mut stall = node.stalls.track(&READING);
        while !image.is_closed() {
            let current = Leadership::of(&image.get());
            let has_changed = |image: &MetadataImage| Leadership::of(image) != current;
            // The ids of a deleted topic mean nothing in its successor.
            let loaded = view.get().position.map(|(from, _)| from.topic);
            if current.is_none_or(|now| loaded.is_some_and(|topic| topic != now.topic)) {
                view.publish(Snapshot::default());
            }
            let Some(leadership) = current else {
                stall.clear();
                let _ = image.wait_for(has_changed).await;
                continue;
            };
            let began = node.clock.monotonic();
            let Err(problem) = self.follow(leadership, &mut failures, &mut stall).await;
            stall.fail(NAME, &problem);
            failures += 1;
            if failures == QUIET_ATTEMPTS {
                tracing::warn!(
                    problem,
                    "the schema registry cannot read its topic, and serves only known ids"
                );
            }
            view.publish(Snapshot { problem: Some(problem), ..Snapshot::clone(&view.get()) });
            // A load that fails again and again takes at most half of the time.
            let spent = if failures > QUIET_ATTEMPTS {
                node.clock.monotonic() - began
            } else {
                Duration::ZERO
            };
            let backoff =
                Backoff::new(Duration::from_millis(4), MAX_BACKOFF).delay(failures) + spent;
            let _ = timeout(&*node.clock, backoff, image.wait_for(has_changed)).await;
        }
    }

    async fn follow(
        &self,
        leadership: Leadership,
        failures: &mut u32,
        stall: &mut Stall,
    ) -> Result<std::convert::Infallible, String> {
        let node = &self.0.node;
        let (mut state, mut from, mut is_loaded, mut received) =
            (State::default(), 0, false, Vec::new());
        let load = self.0.view.get().load + 1;
        loop {
            let reply = leadership
                .call(node, Command::Read { from, skip: received.len(), waits: is_loaded })
                .await?;
            received.extend_from_slice(&reply.batches);
            let Some(next) = reply.next else { continue };
            let mut count = 0;
            if !received.is_empty() {
                let batches = std::mem::take(&mut received).into();
                // A registry that is over its limit must load, so that schemas can be deleted.
                let max_bytes = self.max_bytes().saturating_mul(2).max(512 << 20);
                let replayed =
                    node.blocking.run(move || replay(state, batches, from, max_bytes)).await;
                (state, count) = replayed
                    .map_err(|error| format!("cannot load {NAME} at offset {from}: {error}"))?;
            }
            if is_loaded && count != next - from || next <= from && from < reply.end {
                return Err(format!(
                    "{NAME} has lost records after offset {from} to compaction or truncation"
                ));
            }
            from = next;
            if !is_loaded && from >= reply.end {
                (is_loaded, *failures) = (true, 0);
                stall.clear();
                report(&state);
            }
            if is_loaded {
                self.0.view.publish(Snapshot {
                    state: state.clone(),
                    position: Some((leadership, from)),
                    problem: None,
                    loss: reply.loss,
                    load,
                });
            }
        }
    }
}

fn report(state: &State) {
    let (versions, skipped_unknown_records) = (state.versions.len(), state.unknown_records);
    tracing::info!(versions, skipped_unknown_records, "the schema registry has loaded its topic");
    if let Err(reason) = state.check_readable() {
        tracing::error!(reason, "the schema registry accepts no new schemas");
    }
}

/// Applies the records from an offset on, and counts them.
fn replay(
    mut state: State,
    batches: Bytes,
    from: Offset,
    max_bytes: usize,
) -> Result<(State, i64), RecordsError> {
    let mut count = 0;
    for batch in split_batches(batches) {
        let (header, batch) = batch?;
        check_crc(&batch)?;
        for record in records(&batch, Limits::default()) {
            let record = record?;
            count += i64::from(record.offset >= from);
            if let Some(key) = record.key.filter(|_| record.offset >= from && !header.is_control())
            {
                state.apply(&key, record.value.as_deref(), record.timestamp);
            }
            if state.bytes() > max_bytes {
                let what = "the size of the schemas, which may be 512 MiB or twice odeon.registry.max.bytes,";
                return Err(RecordsError::TooLarge { what, limit: max_bytes });
            }
        }
    }
    Ok((state, count))
}
