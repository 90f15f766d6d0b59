//! The members of a share group: heartbeats, sessions, epochs and assignments.

use std::collections::BTreeSet;

use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, TopicId};

use super::assignor::{self, Subscribers};
use super::{
    DescribedShareGroup, DescribedShareMember, Member, ShareGroup, ShareHeartbeatRequest,
    ShareRecord,
};
use crate::group::classic::MemberId;
use crate::group::consumer::describe::named;
use crate::group::consumer::hash::group_hash;
use crate::group::consumer::partitions::listed;
use crate::group::context::DecisionContext;
use crate::group::managed::{ManagedGroup, heartbeat_interval_ms};
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{ConsumerHeartbeatReply, JOINING, LEAVING};
use crate::group::timers::{TimerKey, TimerKind};
use crate::settings;

impl Member {
    /// The subscribed topics that exist.
    fn topic_ids(&self, image: &MetadataImage) -> BTreeSet<TopicId> {
        let names = self.metadata.subscribed_topic_names.iter();
        names.filter_map(|name| Some(image.topic(name)?.id)).collect()
    }
}

impl ShareGroup {
    /// Handles a valid ShareGroupHeartbeat.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &ShareHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        self.admit(context, request)?;
        let id = MemberId::from(request.member_id.as_str());
        let mut reply = ConsumerHeartbeatReply {
            member_id: request.member_id.clone(),
            member_epoch: LEAVING,
            heartbeat_interval_ms: 0,
            assignment: None,
        };
        if request.member_epoch == LEAVING {
            self.remove_member(context, &id, "requested by the member");
            return Ok(reply);
        }
        let is_new_metadata = self.seen != Some(context.image.position());
        if is_new_metadata {
            self.read_settings(context);
            self.delete_orphaned_state(context);
        }
        let resubscribed = self.update_member(context, request)?;
        self.renew_session(context, &id);
        if resubscribed || is_new_metadata {
            self.follow_metadata(context, resubscribed)?;
        }
        self.update_target(context)?;
        let moved = self.reconcile(context, &id, resubscribed)?;

        let member = self.members.get(&id).ok_or(ErrorCode::UnknownMemberId)?;
        let configured_ms =
            i32::try_from(self.settings.share_heartbeat_interval_ms).unwrap_or(i32::MAX);
        reply.member_epoch = member.epoch;
        reply.heartbeat_interval_ms =
            heartbeat_interval_ms(context, self.epoch > self.target_epoch, configured_ms);
        // A member with an older epoch may have missed a response.
        if moved || request.topics.is_some() || request.member_epoch != member.epoch {
            reply.assignment = Some(listed(&member.assigned));
        }
        Ok(reply)
    }

    fn admit(
        &self,
        context: &DecisionContext<'_>,
        request: &ShareHeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        match (self.members.get(request.member_id.as_str()), request.member_epoch) {
            (None, JOINING) if self.members.len() >= context.config.share_max_size => {
                Err(ErrorCode::GroupMaxSizeReached)
            }
            (_, JOINING) | (Some(_), LEAVING) => Ok(()),
            (None, _) => Err(ErrorCode::UnknownMemberId),
            (Some(member), epoch) if epoch == member.epoch || epoch == member.previous_epoch => {
                Ok(())
            }
            (Some(_), _) => Err(ErrorCode::FencedMemberEpoch),
        }
    }

    pub(super) fn read_settings(&mut self, context: &DecisionContext<'_>) {
        let broker = &context.config.consumer;
        self.settings =
            settings::group_config(context.image, broker.node_id, &broker.properties, &self.id);
    }

    /// Stores a new or changed member. Returns whether its subscription changed.
    fn update_member(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &ShareHeartbeatRequest,
    ) -> Result<bool, ErrorCode> {
        let known = self.members.get(request.member_id.as_str()).map(|member| &member.metadata);
        let mut metadata = known.cloned().unwrap_or_default();
        metadata.rack_id = request.rack_id.clone().or(metadata.rack_id.take());
        metadata.client_id =
            request.client_id[..request.client_id.floor_char_boundary(NAME_MAX_BYTES)].to_owned();
        metadata.client_host.clone_from(&request.client_host);
        if let Some(topics) = &request.topics {
            // A subscription that exceeds the group's limit must not affect the other members.
            self.missing_states(context.image, topics.iter().map(String::as_str).collect())?;
            metadata.subscribed_topic_names = topics.iter().cloned().collect();
        }
        let resubscribed = known
            .is_none_or(|known| known.subscribed_topic_names != metadata.subscribed_topic_names);
        if known != Some(&metadata) {
            self.write(context, ShareRecord::Member(request.member_id.clone(), Some(metadata)))?;
        }
        Ok(resubscribed)
    }

    pub(super) fn subscribed(&self) -> BTreeSet<&str> {
        let names =
            self.members.values().flat_map(|member| &member.metadata.subscribed_topic_names);
        names.map(String::as_str).collect()
    }

    /// Starts an epoch if the subscriptions or their topics changed, and creates the state of new partitions.
    fn follow_metadata(
        &mut self,
        context: &mut DecisionContext<'_>,
        resubscribed: bool,
    ) -> Result<(), ErrorCode> {
        self.seen = None;
        if resubscribed || group_hash(context.image, self.subscribed()) != self.metadata_hash {
            self.begin_epoch(context)?;
        }
        for (key, state) in self.missing_states(context.image, self.subscribed())? {
            self.replace_state(context, key, state)?;
        }
        self.seen = Some(context.image.position());
        Ok(())
    }

    fn begin_epoch(&mut self, context: &mut DecisionContext<'_>) -> Result<(), ErrorCode> {
        let hash = group_hash(context.image, self.subscribed());
        self.write(context, ShareRecord::epoch(self.epoch.saturating_add(1), hash))
    }

    /// Computes the target assignment of the group's epoch, at most once per `share.assignment.interval.ms`.
    fn update_target(&mut self, context: &mut DecisionContext<'_>) -> Result<(), ErrorCode> {
        let age_ms = context.now.wall_ms.saturating_sub(self.target_timestamp_ms);
        if self.target_epoch >= self.epoch
            || (0..self.settings.share_assignment_interval_ms).contains(&age_ms)
        {
            return Ok(());
        }
        let mut topics = Subscribers::new();
        for (index, member) in self.members.values().enumerate() {
            for id in member.topic_ids(context.image) {
                let count =
                    context.image.topic_by_id(id).map_or(0, |topic| topic.partition_count());
                topics.entry(id).or_insert((count, Vec::new())).1.push(index);
            }
        }
        let previous: Vec<_> = self.members.values().map(|member| &member.target).collect();
        let targets = self.members.iter().zip(assignor::assign(&topics, &previous));
        let changed = targets.filter(|((_, member), target)| member.target != *target);
        let mut records: Vec<_> =
            changed.map(|((id, _), target)| ShareRecord::target(id, &target)).collect();
        tracing::info!(
            group = &*self.id,
            epoch = self.epoch,
            members = self.members.len(),
            changed = records.len(),
            "computed a new target assignment for the share group"
        );
        records.push(ShareRecord::target_epoch(self.epoch, context.now.wall_ms));
        records.into_iter().try_for_each(|record| self.write(context, record))
    }

    /// Gives a member its target assignment. Returns whether its partitions changed.
    fn reconcile(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        resubscribed: bool,
    ) -> Result<bool, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        if member.epoch == self.target_epoch && !resubscribed {
            return Ok(false);
        }
        // The target may be older than the subscription.
        let (mut assigned, topics) = (member.target.clone(), member.topic_ids(context.image));
        assigned.retain(|topic, _| topics.contains(topic));
        let moved = assigned != member.assigned;
        let record = ShareRecord::current(id, self.target_epoch, member.epoch, &assigned);
        self.write(context, record).map(|()| moved)
    }

    fn session_key(&self, id: &MemberId) -> TimerKey {
        TimerKey { group: self.id.clone(), kind: TimerKind::Session(id.clone()) }
    }

    pub(super) fn renew_session(&mut self, context: &mut DecisionContext<'_>, id: &MemberId) {
        let (key, at_ms) =
            (self.session_key(id), context.after_ms(self.settings.share_session_timeout_ms));
        if let Some(member) = self.members.get_mut(id) {
            context.timers.set(&mut member.session, at_ms, || key);
        }
    }

    pub(super) fn remove_member(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        reason: &str,
    ) {
        tracing::info!(group = &*self.id, member = &**id, reason, "member left the share group");
        let key = self.session_key(id);
        if let Some(member) = self.members.get_mut(id) {
            context.timers.cancel(&mut member.session, || key);
        }
        self.write_tombstone(context, ShareRecord::Current(id.to_string(), None));
        self.write_tombstone(context, ShareRecord::Target(id.to_string(), None));
        self.write_tombstone(context, ShareRecord::Member(id.to_string(), None));
        // An epoch's record always fits.
        let _ = self.begin_epoch(context);
    }

    pub(crate) fn describe(&self, image: &MetadataImage) -> DescribedShareGroup {
        let members = self.members.iter().map(|(id, member)| DescribedShareMember {
            member_id: id.to_string(),
            member_epoch: member.epoch,
            metadata: member.metadata.clone(),
            assignment: named(image, listed(&member.assigned)),
        });
        DescribedShareGroup {
            state: self.state(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            members: members.collect(),
        }
    }
}
