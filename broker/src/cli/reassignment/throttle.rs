//! Throttles for a cluster without goals, in the configs that `kafka-reassign-partitions.sh` uses.
//!
//! The topics' lists of throttled replicas are set first and removed last, so that they mark a throttle that is left
//! to clean up. A list that is `*` and rates for the whole cluster are the operator's, and stay.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use odeon_client::{Admin, ClientError, ConfigChange, ConfigDetails, ConfigResource, ConfigSource};
use odeon_model::{ErrorCode, NodeId};

use super::Move;
use crate::cli::{Failure, output};

const LISTS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// How many topics are changed concurrently.
const CONCURRENT_TOPICS: usize = 32;

fn is_wildcard(config: &ConfigDetails) -> bool {
    config.value.as_deref().is_some_and(|value| value.trim() == "*")
}

/// The nodes of the moves that copy a replica.
fn nodes_of(moves: &[Move]) -> BTreeSet<NodeId> {
    let copying = moves.iter().filter(|one| one.adds_replica());
    copying.flat_map(|one| one.from.iter().chain(&one.to)).copied().collect()
}

/// Limits the copying for these moves to `rate` bytes per second on each of their nodes.
pub(super) async fn apply(admin: &Admin, moves: &[Move], rate: u64) -> Result<(), Failure> {
    edit_lists(admin, moves, ConfigChange::Append).await?;
    let nodes = nodes_of(moves);
    let set = RATES.map(|key| ConfigChange::Set(key.to_owned(), rate.to_string()));
    alter_nodes(admin, |node| nodes.contains(&node), &set).await
}

/// Prints a note if a topic's settings throttle one of these reassignments.
pub(super) async fn note_earlier(admin: &Admin, moves: &[Move]) -> Result<(), Failure> {
    let copying = || moves.iter().filter(|one| one.adds_replica());
    let topics = BTreeSet::from_iter(copying().map(|one| &*one.partition.topic));
    if topics.is_empty() {
        return Ok(());
    }
    for (topic, configs) in admin.topics_configs(&Vec::from_iter(topics), &LISTS).await? {
        let lists = configs.iter().flatten().filter_map(|one| one.value.as_deref());
        let entries = lists.flat_map(|list| list.split(','));
        let listed: BTreeSet<i32> =
            entries.filter_map(|entry| entry.split_once(':')?.0.parse().ok()).collect();
        let mut partitions = copying().map(|one| &one.partition);
        if let Some(one) =
            partitions.find(|one| *one.topic == *topic && listed.contains(&one.partition))
        {
            output::note(&format!(
                "The topic's *.replication.throttled.replicas settings also throttle {one}."
            ));
            break;
        }
    }
    Ok(())
}

/// Replaces finished moves by the next on the lists, whose length is limited. Returns the rate of the next moves:
/// `rate`, or the lowest that has replaced it on a node of the `last` to finish. Other nodes may have missed a change.
pub(super) async fn advance(
    admin: &Admin,
    finished: &[Move],
    last: &[Move],
    next: &[Move],
    mut rate: u64,
) -> Result<u64, Failure> {
    let nodes = nodes_of(last);
    let mut responses = Vec::new();
    for node in admin.brokers().await? {
        let id = node.broker.id;
        if !node.fenced && nodes.contains(&id) {
            responses.push((id, admin.describe_configs(&ConfigResource::Broker(id)).await));
        }
    }
    let mut rates = own_rates(responses, &nodes_of(next))?;
    rates.remove(&rate);
    if let Some(changed) = rates.pop_first() {
        output::note(&format!(
            "Continuing with the changed throttle of {changed} bytes per second."
        ));
        rate = changed;
    }
    apply(admin, next, rate).await?;
    edit_lists(admin, finished, ConfigChange::Subtract).await?;
    Ok(rate)
}

/// Returns the rates that the nodes have. A node that has just been emptied may be stopping, so one may fail to
/// respond, if another has responded and the `next` moves do not overwrite its rate.
fn own_rates(
    responses: Vec<(NodeId, Result<Vec<ConfigDetails>, ClientError>)>,
    next: &BTreeSet<NodeId>,
) -> Result<BTreeSet<u64>, Failure> {
    let has_response = responses.iter().any(|(_, response)| response.is_ok());
    let mut rates = BTreeSet::new();
    for (node, response) in responses {
        match response {
            Ok(configs) => rates.extend(configs.iter().find_map(own_rate)),
            Err(error) => {
                let message = format!("cannot read the throttle rate of node {node}: {error}");
                if !has_response || next.contains(&node) {
                    return Err(Failure::new(message)
                        .hint("Run this command again to start the remaining moves."));
                }
                output::note(&format!("warning: {message}"));
            }
        }
    }
    Ok(rates)
}

fn own_rate(config: &ConfigDetails) -> Option<u64> {
    let is_own = config.name == RATES[0] && config.source == ConfigSource::Broker;
    config.value.as_deref().filter(|_| is_own)?.parse().ok()
}

async fn edit_lists(
    admin: &Admin,
    moves: &[Move],
    edit: fn(String, String) -> ConfigChange,
) -> Result<(), Failure> {
    let mut lists: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for one in moves.iter().filter(|one| one.adds_replica()) {
        let entry = |node: NodeId| format!("{}:{node}", one.partition.partition);
        let [leaders, followers] = lists.entry(&one.partition.topic).or_default();
        leaders.extend(one.from.iter().copied().map(entry));
        followers.extend(one.added().map(entry));
    }
    let topics: Vec<&str> = lists.keys().copied().collect();
    let mut changes = Vec::new();
    for (topic, configs) in admin.topics_configs(&topics, &LISTS).await? {
        let configs = match configs {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            configs => configs?,
        };
        let is_all = |key: &str| configs.iter().any(|one| one.name == key && is_wildcard(one));
        let entries = LISTS.into_iter().zip(lists.remove(&*topic).unwrap_or_default());
        let entries = entries.filter(|(key, _)| !is_all(key));
        let edits = entries.map(|(key, entries)| edit(key.to_owned(), entries.join(",")));
        changes.push((topic, edits.collect()));
    }
    alter_topics(admin, changes).await
}

/// Removes the throttles of reassignments, unless some are still in progress. With `is_throttled`, the rates are
/// removed even if no topic has a list.
pub(super) async fn remove_if_idle(admin: &Admin, is_throttled: bool) -> Result<(), Failure> {
    let topics = admin.cluster().await?.topics();
    let topics: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let mut changes = Vec::new();
    for (topic, configs) in admin.topics_configs(&topics, &LISTS).await? {
        // The topic may have been deleted, or be another user's.
        let lists = configs.into_iter().flatten();
        let lists = lists.filter(|one| one.source == ConfigSource::Topic && !is_wildcard(one));
        let unset: Vec<_> = lists.map(|one| ConfigChange::Unset(one.name)).collect();
        changes.extend((!unset.is_empty()).then_some((topic, unset)));
    }
    if changes.is_empty() && !is_throttled {
        return Ok(());
    }
    if !admin.list_reassignments().await?.is_empty() {
        output::note(
            "Other reassignments are in progress, so the throttle stays. \
             `odeon partition reassignments --wait` removes it after them.",
        );
        return Ok(());
    }
    let unset = RATES.map(|key| ConfigChange::Unset(key.to_owned()));
    alter_nodes(admin, |_| true, &unset).await?;
    alter_topics(admin, changes).await?;
    output::note("The throttle is removed.");
    Ok(())
}

async fn alter_topics(
    admin: &Admin,
    mut changes: Vec<(String, Vec<ConfigChange>)>,
) -> Result<(), Failure> {
    changes.retain(|(_, changes)| !changes.is_empty());
    for some in changes.chunks(CONCURRENT_TOPICS) {
        let requests =
            some.iter().map(|(topic, changes)| admin.alter_topic_configs(topic, changes));
        try_join_all(requests).await?;
    }
    Ok(())
}

async fn alter_nodes(
    admin: &Admin,
    is_selected: impl Fn(NodeId) -> bool,
    changes: &[ConfigChange],
) -> Result<(), Failure> {
    for one in admin.brokers().await? {
        let node = one.broker.id;
        if !is_selected(node) {
            continue;
        }
        match admin.alter_configs(&ConfigResource::Broker(node), changes).await {
            Err(error) if one.fenced => {
                output::note(&format!(
                    "warning: node {node} is down and keeps its throttle rates: {error}"
                ));
            }
            result => result?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_rate_stops_a_plan_if_it_is_the_only_one_or_would_be_overwritten() {
        let unread = || (1, Err(ClientError::Closed));
        let both = || vec![unread(), (2, Ok(Vec::new()))];
        assert!(own_rates(both(), &BTreeSet::from([2, 3])).is_ok());
        for (responses, next) in [(both(), [1, 3]), (vec![unread()], [2, 3])] {
            let failure = own_rates(responses, &BTreeSet::from(next)).unwrap_err();
            assert!(failure.to_string().contains("throttle rate of node 1"), "{failure}");
        }
    }
}
