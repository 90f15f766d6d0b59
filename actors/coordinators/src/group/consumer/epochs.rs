//! Starts a consumer group's epochs when subscriptions or topics change, and computes its target assignments.
//!
//! The group epoch never decreases. The target assignment may lag behind it until the assignment interval has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, TopicId};
use odeon_schema::group::ConsumerGroupRegularExpressionValue;

use super::assignor::Claimant;
use super::hash::group_hash;
use super::member::Subscription;
use super::partitions::Partitions;
use super::{Assignor, ConsumerGroup, ConsumerRecord};
use crate::group::classic::MemberId;
use crate::group::config::GroupConfig;
use crate::group::message::TopicFilter;
use crate::group::turn::Turn;
use crate::pattern;

/// The minimum time before a pattern is matched against new topics, as in Kafka.
const PATTERN_REFRESH_MIN_MS: i64 = 10_000;

impl ConsumerGroup {
    /// Resolves patterns that are new, may match new topics, or are due for a refresh. Returns whether any pattern's
    /// topics changed.
    pub(super) fn resolve_patterns(
        &mut self,
        turn: &mut Turn<'_>,
        id: &MemberId,
        may_describe: &TopicFilter,
    ) -> Result<bool, ErrorCode> {
        let version = i64::try_from(turn.image.position().index).unwrap_or(i64::MAX);
        let (now_ms, max_age_ms) =
            (turn.now.wall_ms, turn.config.consumer.pattern_refresh_interval_ms);
        let own = self.members.get(id).and_then(|member| member.subscription.pattern.clone());
        let stale = self.protocol.patterns.iter().filter(|(_, known)| {
            let age_ms = now_ms.saturating_sub(known.timestamp_ms);
            age_ms > max_age_ms || (age_ms > PATTERN_REFRESH_MIN_MS && known.version < version)
        });
        let mut due: BTreeSet<String> = stale.map(|(pattern, _)| pattern.clone()).collect();
        due.extend(own.filter(|own| !self.protocol.patterns.contains_key(own)));
        let mut changed = false;
        for pattern in due {
            let topics = matching(turn.image, &pattern, may_describe);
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
                    self.write(turn, ConsumerRecord::Pattern(pattern, Some(value)))?;
                    changed = true;
                }
            }
        }
        Ok(changed)
    }

    /// Deletes the resolved patterns that no member subscribes to.
    pub(super) fn forget_unused_patterns(&mut self, turn: &mut Turn<'_>) {
        if self.protocol.patterns.is_empty() {
            return;
        }
        let members = self.members.values();
        let used: BTreeSet<&String> =
            members.filter_map(|member| member.subscription.pattern.as_ref()).collect();
        let unused = self.protocol.patterns.keys().filter(|pattern| !used.contains(pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            let _ = self.write(turn, ConsumerRecord::Pattern(pattern, None));
        }
    }

    /// Starts a new epoch if a subscription or the metadata of a subscribed topic has changed.
    pub(super) fn follow_metadata(
        &mut self,
        turn: &mut Turn<'_>,
        topics_changed: bool,
    ) -> Result<(), ErrorCode> {
        let position = turn.image.position();
        let is_seen = self.seen.replace(position) == Some(position);
        if !is_seen {
            self.timing = turn.config.consumer.timing(turn.image, &self.id);
        }
        if topics_changed || (!is_seen && self.hash(turn.image) != self.metadata_hash) {
            self.begin_epoch(turn)?;
        }
        Ok(())
    }

    fn hash(&self, image: &MetadataImage) -> i64 {
        group_hash(image, self.subscribed())
    }

    /// Starts a new epoch, which needs a new target.
    pub(super) fn begin_epoch(&mut self, turn: &mut Turn<'_>) -> Result<(), ErrorCode> {
        let epoch = self.epoch.saturating_add(1);
        let hash = self.hash(turn.image);
        tracing::debug!(group = &*self.id, epoch, "group started a new epoch");
        self.write(turn, ConsumerRecord::epoch(epoch, hash))
    }

    /// Computes the target if it is due.
    pub(super) fn update_target(&mut self, turn: &mut Turn<'_>) -> Result<(), ErrorCode> {
        if !self.is_target_due(turn) {
            return Ok(());
        }
        let members = self.claimants(turn.image);
        let count =
            |topic| turn.image.topic_by_id(topic).map_or(0, |topic| topic.partition_count());
        let assignor = self.assignor(turn.config);
        let targets = assignor.assign(&members, count);
        self.store_target(turn, assignor.name(), &targets)
    }

    /// Returns the assignor's input for each member.
    fn claimants(&self, image: &MetadataImage) -> Vec<Claimant> {
        // Members usually have equal subscriptions, so reuse the previous member's topic set.
        let mut last: Option<(&Subscription, Arc<BTreeSet<TopicId>>)> = None;
        let members = self.members.iter().map(|(id, member)| {
            let subscription = &member.subscription;
            let topics = match &last {
                Some((other, topics)) if other.has_same_topics(subscription) => topics.clone(),
                _ => Arc::new(self.topics_of(image, subscription)),
            };
            last = Some((subscription, topics.clone()));
            Claimant {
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
        turn: &mut Turn<'_>,
        id: &MemberId,
        topics_changed: bool,
        reported: Option<&Partitions>,
    ) -> Result<bool, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        if member.current.is_stable_in(self.target_epoch) && !topics_changed {
            return Ok(false);
        }
        let topics = self.topics_of(turn.image, &member.subscription);
        self.advance(turn, id, Some(&topics), topics_changed, reported)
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
