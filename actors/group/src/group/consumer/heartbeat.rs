//! ConsumerGroupHeartbeat: members join, update their subscriptions, receive assignments, and leave.
//!
//! An omitted field keeps its previous value. A reply includes the assignment only if it changed or the member sent a
//! full request.
//!
//! The group epoch never decreases. The target assignment may lag behind it until the assignment interval has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, TopicId};
use odeon_schema::group::ConsumerGroupRegularExpressionValue;

use super::assignor::Subscriber;
use super::hash::group_hash;
use super::member::Subscription;
use super::partitions::{Partitions, listed};
use super::{Assignor, ConsumerGroup, ConsumerGroupConfig, ConsumerRecord};
use crate::group::classic::MemberId;
use crate::group::config::GroupConfig;
use crate::group::context::DecisionContext;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{
    ConsumerHeartbeatReply, ConsumerHeartbeatRequest, JOINING, LEAVING_FOR_NOW, TopicFilter,
};
use crate::group::reconciled::Sender;
use crate::pattern;

/// The minimum time before a pattern is matched against new topics, as in Kafka.
const PATTERN_REFRESH_MIN_MS: i64 = 10_000;

/// Rejects a request that is invalid for any group.
pub(crate) fn check(
    request: &ConsumerHeartbeatRequest,
    config: &ConsumerGroupConfig,
) -> Result<(), ErrorCode> {
    let blank = |text: &str| text.trim().is_empty();
    let is_set_but_blank = |text: &Option<String>| text.as_deref().is_some_and(blank);
    let joins = request.member_epoch == JOINING;
    let wants_id = !request.may_lack_id || !(joins || request.member_epoch == LEAVING_FOR_NOW);
    let is_invalid = (wants_id && blank(&request.member_id))
        || blank(&request.group_id)
        || is_set_but_blank(&request.instance_id)
        || is_set_but_blank(&request.rack_id)
        || request.member_epoch < LEAVING_FOR_NOW
        || (request.member_epoch == LEAVING_FOR_NOW && request.instance_id.is_none());
    // A joining member sends all fields, and owns no partitions.
    let is_incomplete = request.rebalance_timeout_ms.is_none()
        || !request.owned.as_ref().is_some_and(Partitions::is_empty)
        || (request.topics.is_none() && request.pattern.is_none());
    let names = [&request.instance_id, &request.rack_id];
    let too_long = request.member_id.len() > NAME_MAX_BYTES
        || names.into_iter().flatten().any(|name| name.len() > NAME_MAX_BYTES);
    if is_invalid || (joins && is_incomplete) || too_long {
        return Err(ErrorCode::InvalidRequest);
    }
    let offered = |name: &String| {
        Assignor::named(name).is_some_and(|assignor| config.assignors.contains(&assignor))
    };
    if !request.assignor.as_ref().is_none_or(offered) {
        return Err(ErrorCode::UnsupportedAssignor);
    }
    match request.pattern.as_deref() {
        None | Some("") => Ok(()),
        Some(reported) => pattern::compile(reported).map(|_| ()),
    }
}

impl ConsumerGroup {
    /// Admits or updates a member, renews its session and reconciles its assignment. `request` must have passed
    /// [`check`] and have a member id.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`,
    /// `GROUP_MAX_SIZE_REACHED`; `UNKNOWN_SERVER_ERROR` for a subscription too large for the log.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let max_size = context.config.consumer.max_size;
        let id = self.admit(context, &sender(request), max_size)?;
        let new_metadata = match self.members.get(&id) {
            Some(member) => member.subscription.updated(request),
            None => {
                Subscription::default().updated(request).or_else(|| Some(Subscription::default()))
            }
        };
        let mut topics_changed = match new_metadata {
            Some(new_metadata) => self.subscribe(context, &id, new_metadata)?,
            None => false,
        };
        // The member needs a session timeout even if a later step fails.
        self.renew_session(context, &id);
        topics_changed |= self.resolve_patterns(context, &id, &request.may_describe)?;
        self.follow_metadata(context, topics_changed)?;
        self.update_target(context)?;
        let moved = self.advance_consumer(context, &id, topics_changed, request.owned.as_ref())?;
        let is_full_request = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        let shows_assignment = moved || is_full_request || request.member_epoch == JOINING;
        self.reply(context, &id, shows_assignment)
    }

    fn reply(
        &self,
        context: &DecisionContext<'_>,
        id: &MemberId,
        shows_assignment: bool,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        let current = &member.current;
        let topics = current.assigned.iter();
        let assigned = || listed(topics.map(|(topic, indexes)| (topic, indexes.keys())));
        Ok(ConsumerHeartbeatReply {
            member_id: id.to_string(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: self.heartbeat_interval_ms(context, member),
            assignment: shows_assignment.then(assigned),
        })
    }

    /// Stores a member's metadata, and returns whether its subscription changed.
    pub(super) fn subscribe(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        new_metadata: Subscription,
    ) -> Result<bool, ErrorCode> {
        let known = self.members.get(id).map(|member| &member.subscription);
        let topics_changed =
            !known.unwrap_or(&Subscription::default()).has_same_topics(&new_metadata);
        self.write(context, ConsumerRecord::member(id, new_metadata))?;
        if topics_changed {
            self.forget_unused_patterns(context);
        }
        Ok(topics_changed)
    }

    /// Removes a member. A static member that leaves temporarily keeps its partitions.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(crate) fn leave(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        self.depart(context, &sender(request))?;
        Ok(ConsumerHeartbeatReply {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }

    /// Resolves patterns that are new, may match new topics, or are due for a refresh. Returns whether any pattern's
    /// topics changed.
    pub(super) fn resolve_patterns(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        may_describe: &TopicFilter,
    ) -> Result<bool, ErrorCode> {
        let version = i64::try_from(context.image.position().index).unwrap_or(i64::MAX);
        let (now_ms, max_age_ms) =
            (context.now.wall_ms, context.config.consumer.pattern_refresh_interval_ms);
        let own = self.members.get(id).and_then(|member| member.subscription.pattern.clone());
        let stale = self.protocol.patterns.iter().filter(|(_, known)| {
            let age_ms = now_ms.saturating_sub(known.timestamp_ms);
            age_ms > max_age_ms || (age_ms > PATTERN_REFRESH_MIN_MS && known.version < version)
        });
        let mut due: BTreeSet<String> = stale.map(|(pattern, _)| pattern.clone()).collect();
        due.extend(own.filter(|own| !self.protocol.patterns.contains_key(own)));
        let mut changed = false;
        for pattern in due {
            let topics = matching(context.image, &pattern, may_describe);
            match self.protocol.patterns.get_mut(&pattern) {
                Some(known) if known.topics == topics => {
                    (known.version, known.timestamp_ms) = (version, now_ms);
                }
                _ => {
                    let value = ConsumerGroupRegularExpressionValue {
                        topics: topics.into_iter().collect(),
                        version,
                        timestamp: now_ms,
                        ..Default::default()
                    };
                    self.write(context, ConsumerRecord::Pattern(pattern, Some(value)))?;
                    changed = true;
                }
            }
        }
        Ok(changed)
    }

    /// Deletes the resolved patterns that no member subscribes to.
    pub(super) fn forget_unused_patterns(&mut self, context: &mut DecisionContext<'_>) {
        if self.protocol.patterns.is_empty() {
            return;
        }
        let members = self.members.values();
        let used: BTreeSet<&String> =
            members.filter_map(|member| member.subscription.pattern.as_ref()).collect();
        let unused = self.protocol.patterns.keys().filter(|pattern| !used.contains(pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            let _ = self.write(context, ConsumerRecord::Pattern(pattern, None));
        }
    }

    /// Starts a new epoch if a subscription or the metadata of a subscribed topic has changed.
    pub(super) fn follow_metadata(
        &mut self,
        context: &mut DecisionContext<'_>,
        topics_changed: bool,
    ) -> Result<(), ErrorCode> {
        let position = context.image.position();
        let is_seen = self.seen.replace(position) == Some(position);
        if !is_seen {
            self.timing = context.config.consumer.timing(context.image, &self.id);
        }
        if topics_changed || (!is_seen && self.hash(context.image) != self.metadata_hash) {
            self.begin_epoch(context)?;
        }
        Ok(())
    }

    fn hash(&self, image: &MetadataImage) -> i64 {
        group_hash(image, self.subscribed())
    }

    /// Starts a new epoch, which needs a new target.
    pub(super) fn begin_epoch(
        &mut self,
        context: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        let epoch = self.epoch.saturating_add(1);
        let hash = self.hash(context.image);
        tracing::debug!(group = &*self.id, epoch, "group started a new epoch");
        self.write(context, ConsumerRecord::epoch(epoch, hash))
    }

    /// Computes the target if it is due.
    pub(super) fn update_target(
        &mut self,
        context: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        if !self.is_target_due(context) {
            return Ok(());
        }
        let members = self.subscribers(context.image);
        let count =
            |topic| context.image.topic_by_id(topic).map_or(0, |topic| topic.partition_count());
        let assignor = self.assignor(context.config);
        let targets = assignor.assign(&members, count);
        self.store_target(context, assignor.name(), &targets)
    }

    /// Returns the assignor's input for each member.
    fn subscribers(&self, image: &MetadataImage) -> Vec<Subscriber> {
        // Members usually have equal subscriptions, so reuse the previous member's topic set.
        let mut last: Option<(&Subscription, Arc<BTreeSet<TopicId>>)> = None;
        let members = self.members.iter().map(|(id, member)| {
            let subscription = &member.subscription;
            let topics = match &last {
                Some((other, topics)) if other.has_same_topics(subscription) => topics.clone(),
                _ => Arc::new(self.topics_of(image, subscription)),
            };
            last = Some((subscription, topics.clone()));
            Subscriber {
                id: id.clone(),
                instance_id: subscription.instance_id.clone(),
                topics,
                had: member.target.clone(),
            }
        });
        members.collect()
    }

    /// Returns the existing topics that a subscription selects by name or pattern.
    fn topics_of(&self, image: &MetadataImage, subscription: &Subscription) -> BTreeSet<TopicId> {
        let pattern = subscription.pattern.as_ref();
        let resolved = pattern.and_then(|pattern| self.protocol.patterns.get(pattern));
        let matched = resolved.into_iter().flat_map(|resolved| &resolved.topics);
        let names = subscription.topics.iter().chain(matched);
        names.filter_map(|name| image.topic(name)).map(|topic| topic.id).collect()
    }

    /// Returns the enabled assignor that most members request, or the default.
    pub(super) fn assignor(&self, config: &GroupConfig) -> Assignor {
        let offered = &config.consumer.assignors;
        let mut votes = BTreeMap::new();
        for member in self.members.values() {
            let wanted = member.subscription.assignor.as_deref().and_then(Assignor::named);
            if let Some(wanted) = wanted.filter(|wanted| offered.contains(wanted)) {
                *votes.entry(wanted).or_insert(0) += 1;
            }
        }
        let most = votes.into_iter().max_by_key(|(_, count)| *count);
        let default = offered.first().copied().unwrap_or(Assignor::Uniform);
        most.map_or(default, |(assignor, _)| assignor)
    }

    /// Moves a member one step towards its target, and returns whether its assignment changed.
    pub(super) fn advance_consumer(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        topics_changed: bool,
        reported: Option<&Partitions>,
    ) -> Result<bool, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        if member.current.is_stable_in(self.target_epoch) && !topics_changed {
            return Ok(false);
        }
        let topics = self.topics_of(context.image, &member.subscription);
        self.advance(context, id, Some(&topics), topics_changed, reported)
    }
}

fn sender(request: &ConsumerHeartbeatRequest) -> Sender<'_, TopicId> {
    Sender {
        member_id: &request.member_id,
        instance_id: request.instance_id.as_deref(),
        epoch: request.member_epoch,
        owned: request.owned.as_ref(),
    }
}

/// Returns the topics that match a pattern and that the member is authorized to describe.
fn matching(image: &MetadataImage, pattern: &str, may_describe: &TopicFilter) -> BTreeSet<String> {
    let Ok(regex) = pattern::compile(pattern) else {
        return BTreeSet::new();
    };
    let names = image.topics().map(|topic| &*topic.name);
    names
        .filter(|name| regex.is_match(name.as_bytes()) && may_describe.allows(name))
        .map(str::to_owned)
        .collect()
}
