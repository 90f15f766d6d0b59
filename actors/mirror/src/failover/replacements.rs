//! What a failover at the primary does with the topics that a failback is replacing.
//!
//! A failback creates the history topic, and then checks that the topic is not sealed. A failover seals the topic, and
//! then looks for a history topic. Each reads from a broker that shows its own change, so at least one sees the other,
//! and a topic that may still be deleted never becomes writable.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use odeon_client::ClientError;
use odeon_model::TopicPartition;
use odeon_model::mirror::{self, MirrorState};
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::{DescribeConfigsRequest, MetadataRequest};

use crate::endpoint::{Endpoint, rejection};
use crate::failback::replace::{HISTORY_PREFIX, Leftover, SAVED_PREFIX};
use crate::positions::coordinators::Group;
use crate::positions::mismatch::find;
use crate::positions::requests::{TOPIC, check, retry};
use crate::promote::Part;
use crate::status::MirroredGroup;
use crate::topics::TOPICS_PER_SURVEY;
use crate::{MirrorConfig, MirrorError, MirroredTopic, Target};

#[derive(Debug)]
pub(super) struct Replacements {
    /// The names of all topics when the failover was planned.
    names: Vec<String>,
    all: Vec<Leftover>,
    pub(super) selected: Vec<Leftover>,
}

impl Replacements {
    /// Also adds the topics that are deleted for their replacement to `copies`.
    pub(super) async fn read(
        target: &Target,
        config: &MirrorConfig,
        part: &Part,
        groups: &[MirroredGroup],
        copies: &mut Vec<MirroredTopic>,
    ) -> Result<Self, ClientError> {
        let topics = target.endpoint.cluster().await?.topics();
        let names = Vec::from_iter(topics.iter().map(|one| one.name.to_string()));
        let standby = only_source(config, copies, groups).unwrap_or(&target.endpoint.id).to_owned();
        let all = Leftover::among(target, &names, &standby).await?;
        for one in all.iter().filter(|one| one.fresh.is_some() && !names.contains(&one.topic)) {
            copies.retain(|copy| copy.name != one.topic);
            copies.extend(one.fresh.clone());
        }
        copies.sort_by(|a, b| a.name.cmp(&b.name));
        let mut selected = all.clone();
        selected.retain(|one| config.selects_topic(&one.topic) && part.has_topic(&one.topic));
        Ok(Self { names, all, selected })
    }

    pub(super) fn existing(&self, topics: &[MirroredTopic]) -> Vec<MirroredTopic> {
        let mut topics = topics.to_vec();
        for one in self.all.iter().filter(|one| !self.names.contains(&one.topic)) {
            topics.retain(|topic| topic.name != one.topic);
        }
        topics
    }

    /// The topics with the saved records of finished replacements. Others may be incomplete.
    pub(super) fn saved(&self) -> Vec<String> {
        let mut saved = self.names.clone();
        saved.retain(|name| name.starts_with(SAVED_PREFIX));
        for one in self.all.iter().filter(|one| one.fresh.is_some()) {
            saved.retain(|name| one.saved_as.as_ref() != Some(name));
        }
        saved
    }

    /// Counts a position in a history topic as one in the replaced topic.
    pub(super) fn rename_positions(&self, groups: &mut [Group]) {
        for group in groups {
            for (mut partition, position) in std::mem::take(&mut group.positions) {
                if let Some(one) = self.all.iter().find(|one| *one.history == *partition.topic) {
                    partition = TopicPartition::new(&*one.topic, partition.partition);
                }
                group.positions.insert(partition, position);
            }
        }
    }

    pub(super) fn warnings(&self, chosen: &[MirroredTopic]) -> Vec<String> {
        let mut warnings = Vec::new();
        for Leftover { topic, saved_as, has_positions, .. } in &self.selected {
            let action = match find(chosen, topic) {
                Some(_) if *has_positions => {
                    "restores it with its settings, may rewind its groups to where the clusters diverged"
                }
                Some(_) => "restores it, though groups may lose their positions in it",
                None => "saves the earlier records that it may lack",
            };
            let saved = saved_as.as_ref().map(|name| {
                format!("; the records that the standby never had are saved in '{name}'; a compacted topic can get \
                     them back too, so read it before you resend any")
            });
            warnings.push(format!(
                "a failback was replacing topic '{topic}'; the failover {action}, and deletes the temporary topics{}",
                saved.unwrap_or_default()
            ));
        }
        for name in self.names.iter().filter(|name| name.starts_with(HISTORY_PREFIX)) {
            if !self.selected.iter().any(|one| name.starts_with(&one.history)) {
                warnings.push(format!(
                    "an unfinished failback has left records in '{name}', which this failover does not restore"
                ));
            }
        }
        warnings
    }
}

/// The cluster that the selected copies and the groups follow, unless there are several.
fn only_source<'a>(
    config: &MirrorConfig,
    copies: &'a [MirroredTopic],
    groups: &'a [MirroredGroup],
) -> Option<&'a str> {
    let copies =
        copies.iter().filter(|one| one.state.is_read_only() && config.selects_topic(&one.name));
    let mut all = BTreeSet::from_iter(copies.map(|one| one.source.cluster_id.as_str()));
    all.extend(groups.iter().filter(|one| one.state.is_read_only()).map(|one| one.source.as_str()));
    all.pop_first().filter(|_| all.is_empty())
}

/// Finishes a replacement, and updates its topic among `topics`. Returns the topics with saved records.
pub(super) async fn restore(
    target: &Target,
    one: &Leftover,
    topics: &mut [MirroredTopic],
) -> Result<Vec<String>, MirrorError> {
    let report = |step: String| tracing::info!(%step, "the failover is restoring a topic");
    let saved = one.finish(target, &report).boxed().await?;
    let index = topics.iter().position(|topic| topic.name == one.topic && one.fresh.is_some());
    if let Some(index) = index {
        topics[index] = one.copy(target).boxed().await?;
    }
    Ok(saved)
}

/// Finds the replacements that began before these topics were sealed.
pub(super) async fn of_sealed(
    target: &Target,
    sealed: &[MirroredTopic],
) -> Result<Vec<Leftover>, ClientError> {
    let Some(first) = sealed.first() else { return Ok(Vec::new()) };
    let cluster = &target.endpoint;
    let names = retry(cluster, || names_after_seal(cluster, sealed).boxed()).await?;
    let mut all = Leftover::among(target, &names, &first.source.cluster_id).await?;
    all.retain(|one| find(sealed, &one.topic).is_some());
    Ok(all)
}

/// Lists all topics at a broker that knows the seal, and therefore each topic that was created before it.
async fn names_after_seal(
    cluster: &Endpoint,
    sealed: &[MirroredTopic],
) -> Result<Vec<String>, ClientError> {
    let (broker, timeout) = (cluster.any_broker().await?, cluster.client.config().request_timeout);
    for topics in sealed.chunks(TOPICS_PER_SURVEY) {
        let mut request = DescribeConfigsRequest::default();
        request.resources.extend(topics.iter().map(|topic| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: topic.name.clone(),
            configuration_keys: Some(vec![mirror::STATE.to_owned()]),
            ..Default::default()
        }));
        for one in broker.call(i16::MAX, &request, timeout).await?.results {
            check("describe topic", &one.resource_name, one.error_code, one.error_message)?;
            let state = one.configs.first().and_then(|state| state.value.as_deref());
            if state != Some(MirrorState::Sealed.name()) {
                let what = format!("confirm the seal of topic '{}'", one.resource_name);
                let cause = "another command has changed its state".to_owned();
                return Err(rejection(what, mirror::WRONG_STATE, Some(cause)));
            }
        }
    }
    let request = MetadataRequest { topics: None, ..Default::default() };
    let all = broker.call(i16::MAX, &request, timeout).await?.topics;
    Ok(all.into_iter().filter_map(|one| one.name).collect())
}
