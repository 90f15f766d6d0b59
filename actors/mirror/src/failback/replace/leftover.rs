//! Ends an unfinished replacement without its source, which is lost or was recreated.

use futures_util::FutureExt;
use odeon_client::ClientError;
use odeon_model::mirror::{self, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, Offset, TopicId};

use super::plan::{Plan, size};
use super::steps::{NAME_CHARS, Replacement, history_name};
use super::{Records, is_read_only};
use crate::failback::save::topic::Topic;
use crate::failback::save::{
    HISTORY_PREFIX, OF_TOPIC, Report, first_missing, save, saved_name, transfer,
};
use crate::known_stop::KnownStop;
use crate::positions::groups::state_change;
use crate::topics::Side;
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
    pub(super) replaced: TopicId,
    /// Format 18 did not keep the positions of mirrored groups.
    pub(crate) has_positions: bool,
}

impl Leftover {
    /// Finds those that the client may describe. `names` are all topics of the cluster. `standby` is the source cluster
    /// for a history topic of format 18, which names its own cluster instead.
    pub(crate) async fn among(
        target: &Target,
        names: &[String],
        standby: &str,
    ) -> Result<Vec<Self>, ClientError> {
        let mut all = Vec::<Self>::new();
        for name in names {
            if name.starts_with(HISTORY_PREFIX) {
                match Topic::find(target, name).boxed().await {
                    Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {}
                    found => {
                        all.extend(found?.and_then(|one| Self::of(name, &one.side, names, standby)))
                    }
                }
            }
        }
        // A spare needs its topic, so the history topics come first.
        let (mut all, mut spares): (Vec<Self>, Vec<Self>) =
            all.into_iter().partition(|one| one.fresh.is_some());
        spares.retain(|spare| all.iter().all(|one| one.replaced != spare.replaced));
        all.extend(spares);
        Ok(all)
    }

    fn of(name: &str, side: &Side, names: &[String], standby: &str) -> Option<Self> {
        let own = &side.own;
        let plan = entries(own).find_map(Plan::decode);
        let (history, replaced) = match &plan {
            Some(plan) => (name, plan.id.as_str()),
            None => name.rsplit_once('.')?,
        };
        let (shortened, source) = history.strip_prefix(HISTORY_PREFIX)?.rsplit_once('.')?;
        let stored = entries(own).find_map(|one| one.strip_prefix(OF_TOPIC));
        let topic = stored.or((shortened.len() < NAME_CHARS).then_some(shortened))?;
        let (source, replaced): (TopicId, TopicId) = (source.parse().ok()?, replaced.parse().ok()?);
        let fresh = MirrorSource::of(own).filter(|_| plan.is_some()).map(|its| MirroredTopic {
            name: topic.to_owned(),
            partition_count: side.partition_count,
            state: MirrorState::Copying,
            source: MirrorSource {
                cluster_id: if stored.is_some() { its.cluster_id } else { standby.to_owned() },
                topic_id: source,
            },
            error: None,
        });
        let saved = Some(saved_name(topic, replaced)).filter(|name| names.contains(name));
        let found = Self {
            topic: topic.to_owned(),
            history: history_name(topic, source),
            saved_as: plan.and_then(|plan| plan.saved_as).or(saved),
            fresh,
            source,
            replaced,
            has_positions: stored.is_some(),
        };
        // `finish` would never remove a topic with another name.
        let expected = if found.fresh.is_some() { found.history.clone() } else { found.spare() };
        (name == expected).then_some(found)
    }

    fn spare(&self) -> String {
        format!("{}.{}", self.history, self.replaced)
    }

    /// What a failback saves if it restores the topic, and then replaces it with one that has none of its records.
    pub(super) async fn records(&self, target: &Target) -> Result<Records, ClientError> {
        let mut all = Records { is_diverged: true, ..Records::default() };
        for name in [self.history.clone(), self.spare()] {
            let Some(topic) = Topic::find(target, &name).await? else { continue };
            for log in topic.logs().await? {
                let (records, bytes) = size(&log, 0).await?;
                all.records += records;
                all.bytes += bytes;
            }
        }
        all.notes.extend(self.saved_as.as_ref().map(|saved| {
            format!("an earlier failback has saved records of topic '{}' in '{saved}'", self.topic)
        }));
        Ok(all)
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
        if let Some(spare) = Topic::find(target, &self.spare()).await? {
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
            let stop = (mirror::ERROR.to_owned(), Some(KnownStop::Saving.encode()));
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
        // An application may have created the topic, with fewer partitions.
        let (mut ranges, mut is_complete) = (Vec::new(), logs.len() <= copies.len());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_topics_of_formats_18_and_19_name_their_topic_and_its_source() {
        const ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
        let plan = r#"{"id":"AAAAAAAAAAAAAAAAAAAAAQ"|"saved_as":null|"firsts":[3]|"ends":[3]|"records":0|"bytes":0|
            "history_offsets":3|"complete_ms":7|"overrides":"primary"|"durability":null}"#;
        let read = |name: &str, overrides: &str| {
            let mut side = Side::default();
            side.own.insert("odeon.mirror.source".to_owned(), format!("stored/{ID}"));
            side.own.insert("odeon.mirror.overrides".to_owned(), overrides.to_owned());
            let found = Leftover::of(&format!("__odeon_history.{name}.{ID}"), &side, &[], "given");
            found.map(|one| (one.topic, one.fresh.map(|fresh| fresh.source.cluster_id)))
        };
        let (long, short) = ("t".repeat(200), "t".repeat(180));
        assert_eq!(read("a.b", plan), Some(("a.b".to_owned(), Some("given".to_owned()))));
        assert_eq!(read(&format!("a.b.{ID}"), ""), Some(("a.b".to_owned(), None)));
        assert_eq!(read(&short, plan), None);

        let entry = format!("failback.topic.{long}");
        assert_eq!(
            read(&short, &format!("{plan},{entry}")),
            Some((long.clone(), Some("stored".to_owned())))
        );
        assert_eq!(read(&format!("{short}.{ID}"), &entry), Some((long, None)));
    }
}
