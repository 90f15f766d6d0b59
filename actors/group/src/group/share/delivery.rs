//! Creates, loads, writes, resets and deletes the delivery state of a share group's partitions.
//!
//! Only the leader that loaded a state last can write it. A new or reset state has no leader epoch, so it rejects
//! every earlier writer, even if its state epoch restarted after a deletion.
//!
//! A write also needs a higher sequence number, so a delayed one cannot undo a later one. The state of a partition that
//! is added to a subscribed topic starts at offset 0.
//!
//! If a coordinator is loading when a topic is deleted, it hides that topic's state, and deletes it at the group's next
//! heartbeat or the next topic deletion.

use std::collections::BTreeSet;

use odeon_actors_controller::controller::EPOCH_GAP;
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, Offset, PartitionId, TopicId};

use super::record::{PartitionKey, StoredState};
use super::{
    MAX_GROUP_PARTITIONS, ShareGroup, ShareOffsets, ShareProgress, ShareRecord, ShareState,
    StartOffsets, StateReply, StateRequest, StateVersion,
};
use crate::group::context::DecisionContext;

impl ShareGroup {
    /// Serves a partition's leader.
    pub(crate) fn serve_state(
        &mut self,
        context: &mut DecisionContext<'_>,
        key: PartitionKey,
        request: StateRequest,
    ) -> StateReply {
        let stored = self.states.get(&key).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let current = stored.version;
        match request {
            StateRequest::Load(leader_epoch) | StateRequest::LoadRecovered(leader_epoch, _) => {
                if leader_epoch < current.leader_epoch {
                    return Err(ErrorCode::FencedLeaderEpoch);
                }
                let version = StateVersion {
                    leader_epoch,
                    state_epoch: current.state_epoch.wrapping_add(1),
                    sequence: 0,
                };
                let mut state = stored.state.clone();
                // The new epoch is stored with the result, so each recovery truncates the state once.
                if let StateRequest::LoadRecovered(_, ends) = &request
                    && let Ok(recoveries) =
                        usize::try_from(current.leader_epoch.div_euclid(EPOCH_GAP))
                    && let Some(end) = ends.get(recoveries)
                {
                    state.truncate(*end);
                }
                self.store(context, key, version, state.clone())?;
                Ok(Some((version, state)))
            }
            StateRequest::Verify(version) => check_epochs(current, version).map(|()| None),
            StateRequest::Write(version, state) => {
                check_epochs(current, version)?;
                // Otherwise this write, or a later one that includes it, has been applied.
                if version.sequence.wrapping_sub(current.sequence) > 0 {
                    self.store(context, key, version, state)?;
                }
                Ok(None)
            }
        }
    }

    fn store(
        &mut self,
        context: &mut DecisionContext<'_>,
        key: PartitionKey,
        version: StateVersion,
        state: ShareState,
    ) -> Result<(), ErrorCode> {
        if !state.is_valid() {
            tracing::error!(
                group = &*self.id,
                topic_id = %key.0,
                partition = key.1,
                ranges = state.ranges.len(),
                "rejected the delivery state of a share group: its ranges overlap or are too many"
            );
            return Err(ErrorCode::UnknownServerError);
        }
        self.write(context, ShareRecord::State(key, Some(StoredState { version, state })))
    }

    /// Creates or replaces a state, and fences the leader that has loaded it.
    pub(super) fn replace_state(
        &mut self,
        context: &mut DecisionContext<'_>,
        key: PartitionKey,
        state: ShareState,
    ) -> Result<(), ErrorCode> {
        if !self.persisted {
            self.write(context, ShareRecord::epoch(self.epoch, self.metadata_hash))?;
        }
        let state_epoch =
            self.states.get(&key).map_or(0, |old| old.version.state_epoch.wrapping_add(1));
        self.store(context, key, StateVersion { leader_epoch: -1, state_epoch, sequence: 0 }, state)
    }

    fn has_topic(&self, id: TopicId) -> bool {
        self.states.range((id, 0)..=(id, PartitionId::MAX)).next().is_some()
    }

    /// Returns the initial state of each partition of `topics` that has none. A partition that was added to a topic
    /// of the group starts at offset 0, so that its first records are not skipped.
    pub(super) fn missing_states(
        &self,
        image: &MetadataImage,
        topics: BTreeSet<&str>,
    ) -> Result<Vec<(PartitionKey, ShareState)>, ErrorCode> {
        let mut missing = Vec::new();
        for topic in topics.into_iter().filter_map(|name| image.topic(name)) {
            let initial = starting_at(self.has_topic(topic.id).then_some(0));
            let keys = (0..topic.partition_count()).map(|index| (topic.id, index));
            missing.extend(
                keys.filter(|key| !self.states.contains_key(key)).map(|key| (key, initial.clone())),
            );
            if self.states.len() + missing.len() > MAX_GROUP_PARTITIONS {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
        }
        Ok(missing)
    }

    fn check_empty(&self) -> Result<(), ErrorCode> {
        self.members.is_empty().then_some(()).ok_or(ErrorCode::NonEmptyGroup)
    }

    /// Sets start offsets, and discards the state of the records after them.
    pub(crate) fn reset(
        &mut self,
        context: &mut DecisionContext<'_>,
        offsets: &StartOffsets,
    ) -> Result<(), ErrorCode> {
        self.check_empty()?;
        let image = context.image;
        let topics = offsets.keys().filter_map(|(id, _)| Some(&*image.topic_by_id(*id)?.name));
        // The topics' other partitions need a state too, or they would later count as added ones.
        let mut states = self.missing_states(image, topics.collect())?;
        states.retain(|(key, _)| !offsets.contains_key(key));
        let existing =
            offsets.iter().filter(|((id, index), _)| image.partition_by_id(*id, *index).is_some());
        states.extend(existing.map(|(key, offset)| (*key, starting_at(*offset))));
        states.into_iter().try_for_each(|(key, state)| self.replace_state(context, key, state))
    }

    /// Stores a state from another cluster, unless the partition has a start offset. Returns whether it was stored.
    pub(crate) fn import(
        &mut self,
        context: &mut DecisionContext<'_>,
        key: PartitionKey,
        state: ShareState,
    ) -> Result<bool, ErrorCode> {
        match self.states.get(&key).map(|stored| stored.state.start_offset) {
            Some(Some(_)) => Ok(false),
            None if self.states.len() >= MAX_GROUP_PARTITIONS => {
                Err(ErrorCode::GroupMaxSizeReached)
            }
            _ => self.replace_state(context, key, state).map(|()| true),
        }
    }

    /// Deletes the state of topics, and returns those that had one.
    pub(crate) fn delete_topics(
        &mut self,
        context: &mut DecisionContext<'_>,
        mut topics: BTreeSet<TopicId>,
    ) -> Result<BTreeSet<TopicId>, ErrorCode> {
        self.check_empty()?;
        topics.retain(|id| self.has_topic(*id));
        self.delete_state(context, |id| topics.contains(&id));
        Ok(topics)
    }

    /// Deletes the state of topics that no longer exist.
    pub(crate) fn delete_orphaned_state(&mut self, context: &mut DecisionContext<'_>) {
        let image = context.image;
        self.delete_state(context, |id| image.topic_by_id(id).is_none());
    }

    pub(super) fn delete_state(
        &mut self,
        context: &mut DecisionContext<'_>,
        is_deleted: impl Fn(TopicId) -> bool,
    ) {
        let keys: Vec<_> = self.states.keys().copied().filter(|(id, _)| is_deleted(*id)).collect();
        for key in keys {
            self.write_tombstone(context, ShareRecord::State(key, None));
        }
    }

    /// Returns the progress in the topics that exist.
    pub(crate) fn offsets(&self, image: &MetadataImage) -> ShareOffsets {
        let mut offsets = ShareOffsets::new();
        for ((topic_id, index), StoredState { version, state }) in &self.states {
            if let Some(topic) = image.topic_by_id(*topic_id) {
                let progress = state.start_offset.map(|start_offset| ShareProgress {
                    topic_id: *topic_id,
                    start_offset,
                    position: start_offset + state.finished_count(),
                    leader_epoch: version.leader_epoch,
                });
                offsets.entry(topic.name.clone()).or_default().insert(*index, progress);
            }
        }
        offsets
    }
}

fn starting_at(start_offset: Option<Offset>) -> ShareState {
    ShareState { start_offset, ranges: Vec::new() }
}

fn check_epochs(current: StateVersion, writer: StateVersion) -> Result<(), ErrorCode> {
    if writer.leader_epoch < current.leader_epoch {
        Err(ErrorCode::FencedLeaderEpoch)
    } else if (writer.leader_epoch, writer.state_epoch)
        != (current.leader_epoch, current.state_epoch)
    {
        Err(ErrorCode::FencedStateEpoch)
    } else {
        Ok(())
    }
}
