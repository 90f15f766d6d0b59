//! Reads what a cluster knows about mirroring: the copiers' reports, and the settings and earlier ids of copies. Not a
//! supported API.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_model::config::ConfigMap;
use odeon_model::mirror::{
    ERROR, FEATURE, MirrorReport, MirrorSource, ORIGIN, REPORT_TOPIC, SOURCE, STATE, origin_of,
};
use odeon_model::{ErrorCode, TopicId};
use odeon_protocol::messages::ListConfigResourcesRequest;

use super::configs::GROUP;
use super::{Admin, ConfigDetails, ConfigResource, ConfigSource, Results};
use crate::error::check;
use crate::state_reader::StateReader;
use crate::{ClientError, ConsumedRecord, Topic};

/// Of more mirrors than this, only the latest reports are kept.
const MAX_REPORTS: usize = 100;

/// The ids that topics had in the clusters from which they were mirrored. A topic id that is stored in records or in
/// committed offsets is copied with them, so it must be compared with these.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Lineages(BTreeMap<TopicId, Result<Lineage, ClientError>>);

#[derive(Debug, Clone, Copy)]
struct Lineage {
    origin: TopicId,
    source: Option<TopicId>,
}

impl Lineages {
    /// Adds a topic with its settings.
    pub fn insert(&mut self, id: TopicId, settings: &ConfigMap) {
        let lineage = Lineage {
            origin: origin_of(settings, id),
            source: MirrorSource::of(settings).map(|source| source.topic_id),
        };
        self.0.insert(id, Ok(lineage));
    }

    fn get(&self, id: TopicId) -> Option<&Lineage> {
        self.0.get(&id)?.as_ref().ok()
    }

    /// Returns the id to store for a topic, which all its copies share.
    pub fn origin(&self, id: TopicId) -> TopicId {
        self.get(id).map_or(id, |lineage| lineage.origin)
    }

    /// Whether a stored id names the topic `id`, or a topic that it is a copy of.
    pub fn matches(&self, id: TopicId, stored: &str) -> bool {
        let source = self.get(id).and_then(|lineage| lineage.source);
        let mut ids = [id, self.origin(id)].into_iter().chain(source);
        ids.any(|id| id.to_string() == stored)
    }

    /// Checks that a stored id which does not [match](Self::matches) proves that the topic was created again.
    ///
    /// # Errors
    /// The topic may be a copy, and the client may not describe its settings.
    pub fn check_known(&self, id: TopicId) -> Result<(), ClientError> {
        match self.0.get(&id) {
            Some(Err(error)) => Err(error.clone()),
            _ => Ok(()),
        }
    }
}

fn unknown_lineage(topic: &str) -> ClientError {
    let message = "the topic has a new id; grant DescribeConfigs on it, which shows whether it is a mirrored copy or \
                   was created again";
    ClientError::refused(
        format!("continue reading topic '{topic}'"),
        ErrorCode::TopicAuthorizationFailed.code(),
        Some(message.to_owned()),
    )
}

impl Admin {
    /// Returns each topic's `odeon.mirror.state`, `source`, `origin` and `error`, where they are set.
    ///
    /// # Errors
    /// The cluster does not respond.
    #[doc(hidden)]
    pub async fn mirror_settings(
        &self,
        topics: &[&str],
    ) -> Result<Results<ConfigMap>, ClientError> {
        let keys = [STATE, SOURCE, ORIGIN, ERROR];
        let settings = |entries: Vec<ConfigDetails>| {
            let entries = entries.into_iter();
            entries.filter_map(|one| Some((one.name, one.value?))).collect()
        };
        let results = self.topics_configs(topics, &keys).await?.into_iter();
        Ok(results.map(|(topic, entries)| (topic, entries.map(settings))).collect())
    }

    /// As [`Admin::topics_configs`], for the properties that are set on groups.
    ///
    /// # Errors
    /// The cluster does not respond.
    #[doc(hidden)]
    pub async fn group_settings(
        &self,
        ids: &[&str],
        keys: &[&str],
    ) -> Result<BTreeMap<String, Result<ConfigMap, ClientError>>, ClientError> {
        let own = |entries: Vec<ConfigDetails>| {
            let own = entries.into_iter().filter(|one| one.source == ConfigSource::Group);
            own.filter_map(|one| Some((one.name, one.value?))).collect()
        };
        let results = self.describe_many(ConfigResource::Group, ids, keys).await?;
        if results.len() < ids.len() {
            return Err(ClientError::no_result("describe the configs of groups".to_owned()));
        }
        Ok(results.into_iter().map(|(id, entries)| (id, entries.map(own))).collect())
    }

    /// As [`Admin::group_settings`], for all groups that have settings and that the client may describe.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    #[doc(hidden)]
    pub async fn configured_groups(
        &self,
        keys: &[&str],
    ) -> Result<BTreeMap<String, ConfigMap>, ClientError> {
        let request =
            ListConfigResourcesRequest { resource_types: vec![GROUP], ..Default::default() };
        let listed = self.client.call_any(&request).await?;
        let what = || "describe the settings of groups".to_owned();
        check(what, listed.error_code, None)?;
        let ids = Vec::from_iter(listed.config_resources.iter().map(|one| &*one.resource_name));
        let mut groups = BTreeMap::new();
        for (id, settings) in self.group_settings(&ids, keys).await? {
            match settings {
                Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {}
                settings => drop(groups.insert(id, settings?)),
            }
        }
        Ok(groups)
    }

    /// Returns the earlier ids of topics that exist.
    ///
    /// # Errors
    /// The cluster does not respond, or one of the topics has been deleted.
    #[doc(hidden)]
    pub async fn lineages(&self, topics: &[&Topic]) -> Result<Lineages, ClientError> {
        let ids = topics.iter().map(|topic| (&*topic.name, topic.id));
        let ids: BTreeMap<&str, TopicId> = ids.collect();
        let names = Vec::from_iter(ids.keys().copied());
        let attempt = || async {
            let (mut lineages, mut denied) = (Lineages::default(), Vec::new());
            for (name, settings) in self.mirror_settings(&names).await? {
                let Some(id) = ids.get(&*name).copied() else {
                    continue;
                };
                match settings {
                    Ok(settings) => lineages.insert(id, &settings),
                    Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                        denied.push((id, Err(unknown_lineage(&name))));
                    }
                    Err(error) => return Err(error),
                }
            }
            if !denied.is_empty() && self.may_have_copies().await? {
                lineages.0.extend(denied);
            }
            Ok(lineages)
        };
        Box::pin(self.client.patiently(attempt)).await
    }

    async fn may_have_copies(&self) -> Result<bool, ClientError> {
        let features = self.features().await?;
        Ok(features.iter().any(|one| one.name == FEATURE && one.level >= 1))
    }

    /// Returns the latest report of each mirror that has ever copied into this cluster, the newest first. Records that
    /// are no reports are ignored.
    ///
    /// # Errors
    /// The client may not read the topic of the reports, or cannot within `limit`.
    #[doc(hidden)]
    pub async fn mirror_reports(&self, limit: Duration) -> Result<Vec<MirrorReport>, ClientError> {
        let what = || format!("the records of {REPORT_TOPIC}");
        self.within(limit, what, Box::pin(self.read_reports())).await
    }

    async fn read_reports(&self) -> Result<Vec<MirrorReport>, ClientError> {
        if let Some((_, Err(error))) = self.describe_topics(&[REPORT_TOPIC]).await?.pop()
            && error.code() == Some(ErrorCode::UnknownTopicOrPartition)
        {
            return Ok(Vec::new());
        }
        let mut reader = StateReader::open(&self.client, REPORT_TOPIC, Duration::ZERO).await?;
        let mut reports = Reports::default();
        while !reader.is_at_end() {
            let records = match reader.poll(|_| Ok(())).await {
                // The caller's limit applies, not the client's API timeout, which the console keeps very short.
                Err(ClientError::Timeout { .. }) => continue,
                records => records?,
            };
            for (ConsumedRecord { key, value, .. }, _) in records {
                reports.apply(&key.unwrap_or_default(), value.as_deref());
            }
        }
        Ok(reports.0.into_iter().rev().collect())
    }
}

/// The latest report of each key, in the order of their records.
#[derive(Debug, Default)]
struct Reports(Vec<MirrorReport>);

impl Reports {
    fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.0.retain(|report| report.key().as_bytes() != key);
        let report = value.and_then(|value| serde_json::from_slice::<MirrorReport>(value).ok());
        self.0.extend(report.filter(|report| report.key().as_bytes() == key));
        if self.0.len() > MAX_REPORTS {
            self.0.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;

    use super::*;

    fn write(reports: &mut Reports, source: &str, time_ms: i64) -> String {
        let report = MirrorReport {
            time_ms,
            source_cluster_id: source.to_owned(),
            ..MirrorReport::default()
        };
        let value = serde_json::to_vec(&report).unwrap();
        reports.apply(report.key().as_bytes(), Some(&value));
        report.key()
    }

    #[test]
    fn only_the_latest_report_of_each_mirror_is_kept_and_their_number_is_limited() {
        let mut reports = Reports::default();
        write(&mut reports, "a", 1);
        let deleted = write(&mut reports, "b", 2);
        write(&mut reports, "a", 3);
        reports.apply(deleted.as_bytes(), None);
        reports.apply(b"other", Some(b"{}"));
        reports.apply(b"other", Some(b"not JSON"));
        assert_eq!(Vec::from_iter(reports.0.iter().map(|one| one.time_ms)), [3]);
        for time_ms in 0..500 {
            write(&mut reports, &time_ms.to_string(), time_ms);
        }
        assert_eq!((reports.0.len(), reports.0[0].time_ms), (MAX_REPORTS, 400));
    }

    #[test]
    fn a_copy_matches_its_own_id_and_those_of_its_source_and_origin() {
        let [origin, source, copy, other] = [1, 2, 3, 4].map(|byte| Uuid([byte; 16]));
        let settings = [
            (ORIGIN.to_owned(), origin.to_string()),
            (SOURCE.to_owned(), format!("cluster/{source}")),
        ];
        let mut lineages = Lineages::default();
        lineages.insert(copy, &settings.into());
        let matches = |id| lineages.matches(copy, &TopicId::to_string(&id));
        assert_eq!([origin, source, copy, other].map(matches), [true, true, true, false]);
        assert_eq!([copy, other].map(|id| lineages.origin(id)), [origin, other]);
        assert!(lineages.check_known(copy).is_ok());

        lineages.0.insert(copy, Err(unknown_lineage("t")));
        assert!(lineages.matches(copy, &copy.to_string()));
        assert!(lineages.check_known(copy).is_err());
    }
}
