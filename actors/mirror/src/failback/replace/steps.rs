//! The steps of a replacement. The history topic exists from the first to the last, and each can be repeated.

use std::time::Duration;

use futures_util::FutureExt;
use odeon_client::ClientError;
use odeon_model::mirror::{self, MirrorSource, MirrorState, OVERRIDES, origin_of};
use odeon_model::{ErrorCode, TopicId, TopicPartition};

use super::plan::Plan;
use crate::failback::save::topic::{Topic, changed};
use crate::failback::save::{
    DURABILITY, HISTORY_PREFIX, Report, acls, marks, save, saved_name, transfer, verify,
};
use crate::failback::transactions::end_unwritten;
use crate::known_stop::KnownStop;
use crate::positions::coordinators::{Coordinators, Group, Kind, Positions};
use crate::positions::requests::retry;
use crate::status::MirroredGroup;
use crate::topics::marks::entries;
use crate::topics::{Side, sides};
use crate::{Mirror, MirrorConfig, MirrorError, Offsets, Target};

/// How much of a topic's name is in that of its history topic.
pub(super) const NAME_CHARS: usize = 180;
/// How long the members of fenced groups are awaited. It is twice the default session timeout.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(90);
const MEMBERS_POLL: Duration = Duration::from_secs(1);

pub(super) fn history_name(topic: &str, source: TopicId) -> String {
    format!("{HISTORY_PREFIX}{topic:.NAME_CHARS$}.{source}")
}

pub(super) struct Replacement {
    /// It has the original's replicas and settings. As a copy without overrides, it removes no record.
    pub(super) history: Topic,
    pub(super) plan: Plan,
    /// The topic that the fresh copy follows.
    source: MirrorSource,
}

impl Replacement {
    pub(super) async fn find(
        target: &Target,
        name: &str,
        source: MirrorSource,
    ) -> Result<Option<Self>, MirrorError> {
        match Topic::find(target, &history_name(name, source.topic_id)).await {
            // It gets the original's ACLs before it is created.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
            history => history?.map(|history| Self::of(history, source)).transpose(),
        }
    }

    fn of(history: Topic, source: MirrorSource) -> Result<Self, MirrorError> {
        let plan = entries(&history.side.own).find_map(Plan::decode);
        match plan {
            Some(plan) => Ok(Self { history, plan, source }),
            None => Err(MirrorError::Rejected(format!(
                "topic '{}' lacks the plan of a failback; save its records, and delete it",
                history.name
            ))),
        }
    }

    /// If another command was faster, its plan applies.
    pub(super) async fn begin(
        mirror: &Mirror,
        original: &Topic,
        source: &Side,
        plan: &Plan,
    ) -> Result<Self, MirrorError> {
        let (target, name) = (&original.target, history_name(&original.name, source.id));
        let mut settings = original.side.own.clone();
        settings.retain(|key, _| !key.starts_with(mirror::PREFIX));
        settings.insert(mirror::ORIGIN.to_owned(), origin_of(&source.own, source.id).to_string());
        // A failover learns the id of the lost cluster from this.
        settings.extend(marks(&mirror.source.id, original.side.id));
        settings.insert(OVERRIDES.to_owned(), plan.entries(&original.name));
        acls::copy(target, &original.name, &name).await?;
        original.create_like(&name, original.side.partition_count, settings).await?;
        Self::of(Topic::wait_for(target, &name, &|_| true).await?, super::source_of(mirror, source))
    }

    /// Reads a topic's settings in one request with the history topic's, so they are no older than its creation.
    async fn read_after_history(&self, name: &str) -> Result<Side, ClientError> {
        let (history, cluster) = (&self.history, &self.history.target.endpoint);
        let attempt = || async {
            let mut both = sides(cluster, &[history.name.as_str(), name]).await?;
            let topic = both.pop().transpose()?.flatten();
            let shown = both.pop().transpose()?.flatten().map(|side| side.id);
            // A failover is about to promote a sealed topic, or to finish this replacement.
            let topic =
                topic.filter(|side| MirrorState::of(&side.own) != Some(MirrorState::Sealed));
            topic.filter(|_| shown == Some(history.side.id)).ok_or_else(|| changed(name))
        };
        retry(cluster, || attempt().boxed()).await
    }

    /// Whether a failover has sealed the original before the history topic existed, and has promoted it.
    pub(super) fn is_overtaken(&self, topic: &Side) -> bool {
        topic.id.to_string() == self.plan.id
            && MirrorState::of(&topic.own) == Some(MirrorState::Promoted)
            && !self.plan.is_fresh(&topic.own)
    }

    /// Deletes the history topic in that case. No command uses it later, because each does this before its fence.
    pub(super) async fn abandon_if_promoted(&self, name: &str) -> Result<bool, ClientError> {
        let is_overtaken = self.is_overtaken(&self.read_after_history(name).await?);
        if is_overtaken {
            self.history.delete_with_acls().await?;
        }
        Ok(is_overtaken)
    }

    /// `source` is `None` if it is lost.
    pub(super) async fn finish(
        &self,
        name: &str,
        source: Option<&Side>,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let (target, plan) = (&self.history.target, &self.plan);
        let fresh = match Topic::find(target, name).await? {
            Some(topic) if plan.is_fresh(&topic.side.own) => topic,
            other => self.recreate(other, name, source, report).boxed().await?,
        };
        let logs = self.history.logs().await?;
        transfer(&logs, &fresh, &plan.history(), report).await?;
        verify(&logs, &fresh, &plan.history(), report).await?;
        self.check_complete(&fresh).await?;
        self.copy_positions(&self.history, &fresh, report).boxed().await?;
        fresh.alter(vec![(DURABILITY.to_owned(), plan.durability.clone())]).await?;
        self.history.delete_with_acls().await?;
        if KnownStop::of(&fresh.side.own) == Some(KnownStop::Saving) {
            fresh.alter(vec![(mirror::ERROR.to_owned(), None)]).await?;
        }
        Ok(())
    }

    /// Puts each record of the topic into the history or another topic, and then deletes it.
    async fn remove(
        &self,
        old: &Topic,
        source: Option<&Side>,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let (history, plan) = (&self.history, &self.plan);
        let is_original = old.side.id.to_string() == plan.id;
        // Once this check has passed, any failover sees the history topic, and does not make `old` writable.
        if !super::is_read_only(&self.read_after_history(&old.name).await?) {
            self.abandon_if_promoted(&old.name).await?;
            return Err(changed(&old.name).into());
        }
        // A copier has created it since the deletion, so the source has all its records.
        if !is_original && source.is_some_and(|source| super::follows(&old.side, source)) {
            self.check_complete(history).await?;
            return Ok(old.delete().await?);
        }
        super::confirm_fence(old).boxed().await?;
        let cluster = &old.target.endpoint;
        retry(cluster, || end_unwritten(cluster, &old.name).boxed()).await?;
        let logs = old.logs().await?;
        let firsts = if is_original { plan.firsts.as_slice() } else { &[] };
        save(old, &logs, firsts, saved_name(&old.name, old.side.id), report).boxed().await?;
        if is_original {
            // Otherwise only the source would have the records between them, until they are copied back.
            if plan.ends.iter().zip(firsts).any(|(end, first)| end < first) {
                let spare = format!("{}.{}", history.name, plan.id);
                save(old, &logs, &plan.ends, spare, report).boxed().await?;
            }
            transfer(&logs, history, &plan.history(), report).await?;
            verify(&logs, history, &plan.history(), report).await?;
            self.copy_positions(old, history, report).boxed().await?;
        }
        self.check_complete(history).await?;
        report(format!("replacing topic '{}'", old.name));
        let ends = old.fenced_ends().await?;
        if !logs.iter().map(|log| log.offsets.end).eq(ends) {
            return Err(changed(&old.name).into());
        }
        Ok(old.delete().await?)
    }

    /// Saves and deletes the topic that has the name, and creates the empty fresh copy.
    async fn recreate(
        &self,
        old: Option<Topic>,
        name: &str,
        source: Option<&Side>,
        report: Report<'_>,
    ) -> Result<Topic, MirrorError> {
        let (history, plan, target) = (&self.history, &self.plan, &self.history.target);
        match &old {
            Some(old) => self.remove(old, source, report).boxed().await?,
            None => self.check_complete(history).await?,
        }
        let mut settings = history.side.own.clone();
        settings.extend(marks(&self.source.cluster_id, self.source.topic_id));
        plan.restore(&mut settings);
        let count =
            history.side.partition_count.min(source.map_or(i32::MAX, |one| one.partition_count));
        if !history.create_like(name, count, settings).await? {
            return Err(changed(name).into());
        }
        let deleted = old.map(|old| old.side.id);
        let is_fresh = |side: &Side| Some(side.id) != deleted && plan.is_fresh(&side.own);
        Ok(Topic::wait_for(target, name, &is_fresh).await?)
    }

    pub(super) async fn check_complete(&self, topic: &Topic) -> Result<(), MirrorError> {
        let logs = topic.logs().await?;
        if logs.iter().zip(&self.plan.ends).all(|(log, end)| log.offsets.end >= *end) {
            return Ok(());
        }
        Err(MirrorError::Rejected(format!(
            "topic '{}' lacks a part of the history, because a topic was changed during the failback; save the records \
             of '{}', and delete it",
            topic.name, self.history.name
        )))
    }

    /// A deletion removes the groups' offsets in the topic, and the source may be lost before it restores any.
    async fn copy_positions(
        &self,
        from: &Topic,
        to: &Topic,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let target = &from.target;
        let (coordinators, admin) = (Coordinators::new(&target.endpoint), target.endpoint.admin());
        let mut mirrored = target.groups(&MirrorConfig::default()).boxed().await?;
        mirrored.retain(|group| group.state.is_read_only());
        for mut group in groups_after_expiry(from, &coordinators, &mirrored, report).boxed().await?
        {
            let (mut offsets, mut positions) = (Offsets::new(), Positions::new());
            for (one, first) in to.partitions().into_iter().zip(&self.plan.firsts) {
                let position =
                    group.positions.remove(&TopicPartition::new(&*from.name, one.partition));
                if let Some(mut position) = position.filter(|at| at.offset >= 0) {
                    position.offset = position.offset.min(*first);
                    offsets.insert(one.clone(), position.offset);
                    positions.insert(one, position);
                }
            }
            let state = mirrored.iter().find(|one| one.id == group.id).map(|one| one.state);
            match (group.listed.kind, state) {
                _ if offsets.is_empty() => {}
                _ if group.listed.has_members => {
                    return Err(MirrorError::Rejected(format!(
                        "group '{}' has members, and would lose its offsets in topic '{}'; stop them, and run the \
                         command again when their sessions have ended",
                        group.id, from.name
                    )));
                }
                (kind, Some(state)) => {
                    coordinators.commit(&group.id, kind, &positions, state).boxed().await?
                }
                (Kind::Share, None) => {
                    admin.alter_share_group_offsets(&group.id, &offsets).boxed().await?
                }
                _ => admin.alter_group_offsets(&group.id, &offsets).boxed().await?,
            }
        }
        Ok(())
    }
}

/// Reads all groups, after waiting for the members of the topic's `fenced` ones. A restarted primary still has those
/// from before its failure, and they cannot renew their sessions.
async fn groups_after_expiry(
    topic: &Topic,
    coordinators: &Coordinators,
    fenced: &[MirroredGroup],
    report: Report<'_>,
) -> Result<Vec<Group>, ClientError> {
    let cluster = &topic.target.endpoint;
    let deadline = cluster.clock().monotonic() + MEMBERS_TIMEOUT;
    loop {
        let groups = retry(cluster, || coordinators.read_all(None).boxed()).await?;
        let awaited = groups.iter().find(|group| {
            group.listed.has_members
                && group.positions.keys().any(|one| *one.topic == *topic.name)
                && fenced.iter().any(|one| one.id == group.id)
        });
        match awaited {
            Some(group) if cluster.clock().monotonic() < deadline => {
                report(format!("waiting for the sessions of group '{}' to expire", group.id));
            }
            _ => return Ok(groups),
        }
        cluster.clock().sleep(MEMBERS_POLL).await;
    }
}
