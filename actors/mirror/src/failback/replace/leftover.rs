//! Ends an unfinished replacement without its source, which is lost or was recreated.

use futures_util::FutureExt;
use odeon_client::ClientError;
use odeon_model::mirror::{self, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, Offset, TopicId};

use super::is_read_only;
use super::plan::Plan;
use super::steps::{Replacement, history_name};
use crate::failback::save::topic::Topic;
use crate::failback::save::{
    HISTORY_PREFIX, OF_TOPIC, Report, first_missing, hold, save, saved_name, transfer,
};
use crate::positions::groups::state_change;
use crate::topics::marks::{REPLACES, entries, lists};
use crate::{MirrorError, MirroredTopic, Target};

/// A replacement whose history topic or spare copy exists.
#[derive(Debug, Clone)]
pub(crate) struct Leftover {
    /// The name of the replaced topic, and of its history topic.
    pub(crate) topic: String,
    pub(crate) history: String,
    /// The topic that has or gets the saved records.
    pub(crate) saved_as: Option<String>,
    /// The copy that is created if the topic is missing. `None` once the history is back in it.
    pub(crate) fresh: Option<MirroredTopic>,
    pub(super) source: TopicId,
    replaced: TopicId,
}

impl Leftover {
    pub(super) async fn all(target: &Target) -> Result<Vec<Self>, ClientError> {
        let topics = target.endpoint.cluster().await?.topics();
        let names = Vec::from_iter(topics.iter().map(|one| one.name.to_string()));
        Self::among(target, &names).boxed().await
    }

    /// Finds those that the client may describe. `names` are all topics of the cluster.
    pub(crate) async fn among(target: &Target, names: &[String]) -> Result<Vec<Self>, ClientError> {
        let mut all = Vec::new();
        for name in names {
            if name.starts_with(HISTORY_PREFIX) {
                match Topic::find(target, name).boxed().await {
                    Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {}
                    found => all.extend(found?.and_then(|one| Self::of(&one, names))),
                }
            }
        }
        all.sort_by_key(|one| (one.history.clone(), one.fresh.is_none()));
        all.dedup_by_key(|one| (one.history.clone(), one.replaced));
        Ok(all)
    }

    fn of(temporary: &Topic, names: &[String]) -> Option<Self> {
        let own = &temporary.side.own;
        let plan = entries(own).find_map(Plan::decode);
        let (history, replaced) = match &plan {
            Some(plan) => (temporary.name.as_str(), plan.id.as_str()),
            None => temporary.name.rsplit_once('.')?,
        };
        let (shortened, source) = history.strip_prefix(HISTORY_PREFIX)?.rsplit_once('.')?;
        let topic = entries(own).find_map(|one| one.strip_prefix(OF_TOPIC)).unwrap_or(shortened);
        let (source, replaced): (TopicId, TopicId) = (source.parse().ok()?, replaced.parse().ok()?);
        let fresh = MirrorSource::of(own).filter(|_| plan.is_some()).map(|its| MirroredTopic {
            name: topic.to_owned(),
            partition_count: temporary.side.partition_count,
            state: MirrorState::Copying,
            source: MirrorSource { topic_id: source, ..its },
            error: None,
        });
        let saved = Some(saved_name(topic, replaced)).filter(|name| names.contains(name));
        Some(Self {
            topic: topic.to_owned(),
            history: history_name(topic, source),
            saved_as: plan.and_then(|plan| plan.saved_as).or(saved),
            fresh,
            source,
            replaced,
        })
    }

    /// Puts the records back into the topic, and deletes the temporary topics. What the topic cannot take is saved.
    /// Returns the topics with saved records.
    pub(crate) async fn finish(
        &self,
        target: &Target,
        report: Report<'_>,
    ) -> Result<Vec<String>, MirrorError> {
        let mut names = Vec::new();
        if let Some(fresh) = &self.fresh
            && let Some(replacement) =
                Replacement::find(target, &self.topic, fresh.source.clone()).await?
        {
            match Topic::find(target, &self.topic).await? {
                Some(topic) if !is_read_only(&topic.side) => {
                    if !replacement.abandon_if_promoted(&self.topic).boxed().await? {
                        replacement.check_complete(&replacement.history).await?;
                        names.extend(self.keep(&replacement.history, report).boxed().await?);
                    }
                }
                topic => {
                    if let Some(topic) = topic {
                        topic.alter(vec![state_change(MirrorState::Copying)]).await?;
                    }
                    replacement.finish(&self.topic, None, report).boxed().await?;
                }
            }
        }
        let saved = Topic::find(target, &saved_name(&self.topic, self.replaced)).await?;
        let spare = format!("{}.{}", self.history, self.replaced);
        if let Some(spare) = Topic::find(target, &spare).await? {
            if self.put_back(&spare, saved.as_ref(), report).boxed().await? {
                spare.delete_with_acls().await?;
            } else {
                names.extend(self.keep(&spare, report).boxed().await?);
            }
        }
        names.extend(saved.map(|one| one.name));
        Ok(names)
    }

    /// Reads the copy that [`Leftover::finish`] has left.
    pub(crate) async fn copy(&self, target: &Target) -> Result<MirroredTopic, ClientError> {
        Topic::wait_for(target, &self.topic, &|side| side.id != self.replaced).await?.as_copy()
    }

    /// Replaces a temporary topic with a saved one, unless it has no record.
    async fn keep(&self, topic: &Topic, report: Report<'_>) -> Result<Option<String>, MirrorError> {
        let (logs, name) = (topic.logs().await?, saved_name(&self.topic, topic.side.id));
        save(topic, &logs, &[], name.clone(), report).boxed().await?;
        topic.delete_with_acls().await?;
        Ok(Topic::find(&topic.target, &name).await?.map(|one| one.name))
    }

    /// Appends the rest of the spare to each partition that has nothing of the source's from after the fork. That
    /// includes the saved records, because compaction may have removed their keys' earlier values.
    ///
    /// Returns whether each record of the spare is then in the topic or in `saved`.
    async fn put_back(
        &self,
        spare: &Topic,
        saved: Option<&Topic>,
        report: Report<'_>,
    ) -> Result<bool, MirrorError> {
        let Some(topic) = Topic::find(&spare.target, &self.topic).await? else { return Ok(false) };
        let is_fresh = is_read_only(&topic.side)
            && lists(&topic.side.own, &format!("{REPLACES}{}", self.replaced));
        if is_fresh {
            let stop = (mirror::ERROR.to_owned(), Some(hold()));
            topic.alter(vec![state_change(MirrorState::Copying), stop]).await?;
        }
        let (logs, copies) = (spare.logs().await?, topic.logs().await?);
        let mut firsts = Vec::new();
        if let Some(saved) = saved {
            for log in saved.logs().await? {
                let first = log.read(0..Offset::MAX).next().await?;
                firsts.push(first.map_or(log.offsets.end, |(header, _)| header.base_offset));
            }
        }
        let (mut ranges, mut is_complete) = (Vec::new(), true);
        for (index, (log, copy)) in logs.iter().zip(&copies).enumerate() {
            let (end, first) = (copy.offsets.end, firsts.get(index).copied());
            let compared = if is_fresh { end } else { Offset::MAX };
            let missing = first_missing(log, copy, 0..compared).await?;
            is_complete &= missing.is_none_or(|offset| first.is_some_and(|first| first <= offset));
            let continues = missing.is_none() || first.is_some_and(|first| end <= first);
            ranges.push(if continues { end..log.offsets.end.max(end) } else { end..end });
        }
        if is_fresh {
            transfer(&logs, &topic, &ranges, report).await?;
            let copies = topic.logs().await?;
            for ((log, copy), range) in logs.iter().zip(&copies).zip(ranges) {
                is_complete &= first_missing(log, copy, range).await?.is_none();
            }
        }
        Ok(is_complete)
    }
}
