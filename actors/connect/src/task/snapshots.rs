//! Stores where a source's latest full snapshot of each topic starts, so that a sink knows whether it has all rows.

use std::collections::BTreeMap;

use odeon_client::{OffsetSpec, TopicPartition};

use super::coverage::Snapshot;
use super::notes::Note;
use super::run::Run;
use crate::failure::Failure;
use crate::topics;

#[derive(Default)]
pub(super) struct Snapshots {
    running: BTreeMap<String, Snapshot>,
    complete: BTreeMap<String, Snapshot>,
}

impl Snapshots {
    /// Applies the source's calls of `note_snapshot`. It must precede the writing of each batch.
    pub(super) async fn update(&mut self, run: &Run) -> Result<(), Failure> {
        let calls = std::mem::take(&mut run.context.obstacles().snapshots);
        for (name, is_complete) in calls {
            if is_complete {
                self.complete.extend(self.running.remove_entry(&name));
            } else if let Some(snapshot) = Box::pin(at_end(run, &name)).await? {
                self.running.insert(name, snapshot);
            }
        }
        Ok(())
    }

    /// Stores the complete snapshots, except those of a topic that a transform has renamed.
    pub(super) async fn committed(&mut self, run: &Run) -> Result<(), Failure> {
        let written =
            self.complete.extract_if(.., |name, _| Note::Written.get(run, name).is_some());
        let notes =
            Vec::from_iter(written.map(|(name, one)| (name, serde_json::json!(one).to_string())));
        Note::Snapshot.store(run, notes).await
    }
}

/// A snapshot that starts at the topic's end, if the topic exists.
async fn at_end(run: &Run, name: &str) -> Result<Option<Snapshot>, Failure> {
    let mut existing = run.kafka("look up a topic", topics::existing(&run.client, &[name])).await?;
    let Some(topic) = existing.remove(name) else {
        return Ok(None);
    };
    let lineages = run.lineages(&[&topic]).await?;
    let indexes = (0..).take(topic.partitions.len());
    let partitions = Vec::from_iter(indexes.map(|index| TopicPartition::new(name, index)));
    let starts = run.find_offsets(partitions, OffsetSpec::Latest).await?.into_values().collect();
    Ok(Some(Snapshot { topic_id: lineages.origin(topic.id).to_string(), starts }))
}

/// The stored snapshots of a topic. An unreadable one is left out, so that it ends no report.
pub(super) fn of_topic(run: &Run, topic: &str) -> Vec<Snapshot> {
    let (state, subject) = (run.task.worker.state.borrow(), Note::Snapshot.subject(topic));
    let notes =
        state.connectors.keys().filter_map(|name| state.pins.get(&(name.clone(), subject.clone())));
    notes.filter_map(|text| serde_json::from_str(text).ok()).collect()
}
