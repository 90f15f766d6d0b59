//! The steps of a replacement. The history topic exists from the first to the last, and each can be repeated.

use futures_util::FutureExt;
use odeon_model::mirror::{self, OVERRIDES};
use odeon_model::{ErrorCode, TopicId, TopicPartition};

use super::plan::Plan;
use crate::failback::save::topic::{Topic, changed};
use crate::failback::save::{
    DURABILITY, Report, acls, hold, marks, save, saved_name, transfer, verify,
};
use crate::failover::HISTORY_PREFIX;
use crate::positions::coordinators::{Coordinators, Kind};
use crate::positions::requests::retry;
use crate::topics::Side;
use crate::{Mirror, MirrorConfig, MirrorError, Offsets};

pub(super) fn history_name(topic: &str, source: TopicId) -> String {
    format!("{HISTORY_PREFIX}{topic:.180}.{source}")
}

pub(super) struct Replacement {
    /// It has the original's replicas and settings. As a copy without overrides, it removes no record.
    history: Topic,
    pub(super) plan: Plan,
}

impl Replacement {
    pub(super) async fn find(
        mirror: &Mirror,
        name: &str,
        source: &Side,
    ) -> Result<Option<Self>, MirrorError> {
        match Topic::find(mirror, &history_name(name, source.id)).await {
            // It gets the original's ACLs before it is created.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
            history => history?.map(Self::of).transpose(),
        }
    }

    fn of(history: Topic) -> Result<Self, MirrorError> {
        match history.side.own.get(OVERRIDES).and_then(|text| Plan::decode(text)) {
            Some(plan) => Ok(Self { history, plan }),
            None => Err(MirrorError::Rejected(format!(
                "topic '{}' lacks the plan of a failback; save its records, and delete it",
                history.name
            ))),
        }
    }

    /// If another command was faster, its plan applies.
    pub(super) async fn begin(
        original: &Topic,
        source: &Side,
        plan: &Plan,
    ) -> Result<Self, MirrorError> {
        let (mirror, name) = (&original.mirror, history_name(&original.name, source.id));
        let mut settings = original.side.own.clone();
        settings.retain(|key, _| !key.starts_with(mirror::PREFIX) || key == mirror::ORIGIN);
        settings.extend(marks(&mirror.target.endpoint.id, original.side.id));
        settings.insert(OVERRIDES.to_owned(), plan.encode());
        acls::copy(mirror, &original.name, &name).await?;
        original.create_like(&name, original.side.partition_count, settings).await?;
        Self::of(Topic::wait_for(mirror, &name, &|_| true).await?)
    }

    pub(super) async fn finish(
        &self,
        name: &str,
        source: &Side,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let (mirror, plan) = (&self.history.mirror, &self.plan);
        let fresh = match Topic::find(mirror, name).await? {
            Some(topic) if plan.is_fresh(&topic.side.own) => topic,
            other => self.recreate(other, name, source, report).boxed().await?,
        };
        let logs = self.history.logs().await?;
        transfer(&logs, &fresh, &plan.history(), report).await?;
        verify(&logs, &fresh, &plan.history(), report).await?;
        self.check_complete(&fresh).await?;
        self.copy_positions(&self.history, &fresh).boxed().await?;
        fresh.alter(vec![(DURABILITY.to_owned(), plan.durability.clone())]).await?;
        self.history.delete().await?;
        acls::remove(mirror, &self.history.name).await?;
        if fresh.side.own.get(mirror::ERROR) == Some(&hold()) {
            fresh.alter(vec![(mirror::ERROR.to_owned(), None)]).await?;
        }
        Ok(())
    }

    /// Puts each record of the topic into the history or another topic, and then deletes it.
    async fn remove(
        &self,
        old: &Topic,
        source: &Side,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let (history, plan) = (&self.history, &self.plan);
        let is_original = old.side.id.to_string() == plan.id;
        // A copier has created it since the deletion, so the source has all its records.
        if !is_original && super::follows(&old.side, source) {
            self.check_complete(history).await?;
            return Ok(old.delete().await?);
        }
        super::confirm_fence(old, source).boxed().await?;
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
            self.copy_positions(old, history).boxed().await?;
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
        source: &Side,
        report: Report<'_>,
    ) -> Result<Topic, MirrorError> {
        let (history, plan, mirror) = (&self.history, &self.plan, &self.history.mirror);
        match &old {
            Some(old) => self.remove(old, source, report).boxed().await?,
            None => self.check_complete(history).await?,
        }
        let mut settings = history.side.own.clone();
        settings.extend(marks(&mirror.source.id, source.id));
        plan.restore(&mut settings);
        let count = history.side.partition_count.min(source.partition_count);
        if !history.create_like(name, count, settings).await? {
            return Err(changed(name).into());
        }
        let deleted = old.map(|old| old.side.id);
        let is_fresh = |side: &Side| Some(side.id) != deleted && plan.is_fresh(&side.own);
        Ok(Topic::wait_for(mirror, name, &is_fresh).await?)
    }

    async fn check_complete(&self, topic: &Topic) -> Result<(), MirrorError> {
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

    /// A deletion removes the groups' offsets in the topic, and the copier restores only those of mirrored groups.
    async fn copy_positions(&self, from: &Topic, to: &Topic) -> Result<(), MirrorError> {
        let target = &from.mirror.target;
        let (coordinators, admin) = (Coordinators::new(&target.endpoint), target.endpoint.admin());
        let mut listed = retry(&target.endpoint, || coordinators.list().boxed()).await?;
        for group in target.groups(&MirrorConfig::default()).boxed().await? {
            if group.state.is_read_only() {
                listed.remove(&group.id);
            }
        }
        let read = || async {
            let groups = coordinators.read(listed.clone(), false).boxed().await?;
            let error = groups.iter().find_map(|group| group.error.clone());
            error.map_or(Ok(groups), Err)
        };
        let groups = retry(&target.endpoint, read).await?;
        for group in groups {
            let mut offsets = Offsets::new();
            for (one, first) in to.partitions().into_iter().zip(&self.plan.firsts) {
                let position =
                    group.positions.get(&TopicPartition::new(&*from.name, one.partition));
                offsets.extend(
                    position.filter(|at| at.offset >= 0).map(|at| (one, at.offset.min(*first))),
                );
            }
            match group.listed.kind {
                _ if offsets.is_empty() => {}
                _ if group.listed.has_members => {
                    return Err(MirrorError::Rejected(format!(
                        "group '{}' is not mirrored, and would lose its offsets in topic '{}'; stop its members, and \
                         run the command again",
                        group.id, from.name
                    )));
                }
                Kind::Share => admin.alter_share_group_offsets(&group.id, &offsets).boxed().await?,
                _ => admin.alter_group_offsets(&group.id, &offsets).boxed().await?,
            }
        }
        Ok(())
    }
}
