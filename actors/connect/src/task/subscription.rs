//! Which topics a sink consumes, and whether its group has assigned all of their partitions.
//!
//! A static member that rejoins keeps its old assignment, even if topics or partitions have appeared meanwhile. The
//! first task therefore compares the group's assignment with the cluster, and forces a rebalance if they differ.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, Topic, TopicPartition};

use super::run::Run;
use crate::config::connector::SinkConfig;

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same while a topic is missing or the assignment is not verified.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Subscription {
    pub(super) topics: Vec<String>,
    /// The partitions that the group was last seen to consume.
    verified: Option<BTreeSet<TopicPartition>>,
    /// Whether the last check found a difference. Metadata may lag, so only a second one counts.
    is_suspect: bool,
    /// What the task's progress last said about missing topics.
    waiting: String,
    pub(super) next_check: Duration,
}

impl Subscription {
    /// Looks up the topics. Returns whether the task must join its group again.
    pub(super) async fn check(
        &mut self,
        run: &Run,
        config: &SinkConfig,
        group: &str,
    ) -> Result<bool, ClientError> {
        self.next_check = run.now() + RECHECK_INTERVAL;
        let existing = existing(run, config).await?;
        let waiting = waiting_for(config, &existing);
        if waiting != self.waiting {
            run.context.set_progress(&waiting);
            self.waiting = waiting;
        }
        let topics = match config.pattern {
            Some(_) => existing.iter().map(|topic| topic.name.to_string()).collect(),
            None => config.keys.topics.clone(),
        };
        if std::mem::replace(&mut self.topics, topics) != self.topics {
            return Ok(true);
        }
        let partitions = |topic: &Arc<Topic>| {
            let (name, count) = (Arc::clone(&topic.name), topic.partitions.len());
            (0..).take(count).map(move |index| TopicPartition::new(Arc::clone(&name), index))
        };
        let wanted: BTreeSet<_> = existing.iter().flat_map(partitions).collect();
        if run.task.id.index == 0 && !wanted.is_empty() && self.verified.as_ref() != Some(&wanted) {
            let described = run.client.admin().describe_group(group).await?;
            if described.state != "Stable" {
                self.is_suspect = false;
                return Ok(false);
            }
            let assigned = described.members.into_iter().flat_map(|member| member.assignment);
            if !assigned.collect::<BTreeSet<_>>().is_superset(&wanted) {
                self.is_suspect = !self.is_suspect;
                return Ok(!self.is_suspect);
            }
            (self.verified, self.is_suspect) = (Some(wanted), false);
        }
        if config.pattern.is_some() || existing.len() == self.topics.len() {
            let age = config.consumer.metadata_max_age_ms.map(Duration::from_millis);
            let interval = age.unwrap_or(CHECK_INTERVAL).clamp(RECHECK_INTERVAL, CHECK_INTERVAL);
            self.next_check = run.now() + interval;
        }
        Ok(false)
    }
}

/// Names the topics that the sink lacks, which may be misspelt. The text is empty if there are none.
fn waiting_for(config: &SinkConfig, existing: &[Arc<Topic>]) -> String {
    if config.pattern.is_some() && existing.is_empty() {
        return "waiting for a topic that matches topics.regex".to_owned();
    }
    let found: BTreeSet<&str> = existing.iter().map(|topic| &*topic.name).collect();
    let names = config.keys.topics.iter().map(String::as_str);
    let missing: Vec<_> = names.filter(|name| !found.contains(name)).collect();
    match missing[..] {
        [] => String::new(),
        [name] => format!("waiting for the topic {name}, which does not exist"),
        _ => format!("waiting for topics that do not exist: {}", missing.join(", ")),
    }
}

/// The sink's topics that exist, by name.
async fn existing(run: &Run, config: &SinkConfig) -> Result<Vec<Arc<Topic>>, ClientError> {
    let Some(pattern) = &config.pattern else {
        let names: Vec<&str> = config.keys.topics.iter().map(String::as_str).collect();
        return Ok(crate::topics::existing(&run.client, &names).await?.into_values().collect());
    };
    let mut topics = run.client.admin().cluster().await?.topics();
    topics.retain(|topic| {
        pattern.matches(&topic.name)
            && !topic.internal
            && run.rights.may_read(&topic.name)
            && !run.task.worker.config.is_own_topic(&topic.name)
            && run.config.dead_letter_topic() != Some(&topic.name)
    });
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topics)
}
