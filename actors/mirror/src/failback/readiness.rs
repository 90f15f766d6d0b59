//! Whether a cluster can take part in a failback: its replicas, the mirror's rights, and its applications.

use std::ops::Range;
use std::time::Duration;

use odeon_client::{AclOperation, ClientError, Isolation, NewTopic, OffsetSpec};
use odeon_model::{ErrorCode, NodeId, Offset, TopicId, TopicPartition, mirror};
use odeon_protocol::messages::MetadataRequest;
use odeon_records::{BatchHeader, split_batches};

use super::TopicAction;
use super::states::{Both, Half};
use super::survey::Survey;
use crate::comparison::Findings;
use crate::endpoint::Endpoint;
use crate::positions::coordinators::Coordinators;
use crate::positions::fence::unfenced;
use crate::positions::requests::{GROUP, TOPIC, retry, validate};
use crate::status::reports;
use crate::target::partitions;
use crate::topics::take_over::log::fetch;
use crate::{Mirror, problem};

/// How long the topics that are about to be fenced are watched.
const WATCH: Duration = Duration::from_secs(3);

/// Checks the replicas of the mirror's target, and the right to change states there.
pub(super) async fn check_cluster(
    role: &str,
    mirror: &Mirror,
    survey: &Survey,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let endpoint = &mirror.target.endpoint;
    let cluster = endpoint.cluster().await?;
    let trial = |name: &String, key: &str| (name.clone(), vec![(key.to_owned(), None)]);
    let mut topics = Vec::new();
    for Both { name, .. } in survey.those(Both::returns) {
        let Some(topic) = cluster.topic(name) else { continue };
        topics.push(trial(name, mirror::COMPLETE_MS));
        let is_down = |node: &NodeId| !cluster.brokers.contains_key(node);
        if topic.partitions.iter().any(|one| one.leader.is_none()) {
            let cause = format!("topic '{name}' has a partition without a leader at the {role}");
            findings.require(cause, "start its nodes, or add it to topics.exclude");
        } else if topic
            .partitions
            .iter()
            .any(|one| !one.offline_replicas.is_empty() || one.replicas.iter().any(is_down))
        {
            let cause = format!("topic '{name}' has an offline replica at the {role}");
            findings.block(&format!("replicas:{name}"), problem(None, cause, "start its node"));
        }
    }
    check_reports(role, mirror, findings).await;
    if !is_readable(findings) {
        return Ok(());
    }
    let groups = Box::pin(unfenced(mirror)).await?.groups;
    let groups = Vec::from_iter(groups.iter().map(|id| trial(id, mirror::STATE)));
    for (kind, trials) in [(TOPIC, topics), (GROUP, groups)] {
        match validate(endpoint, kind, &trials).await {
            Err(error) if !error.is_retriable() => findings.require(
                format!("the {role} would reject the failback: {error}"),
                "grant the mirror Alter on that cluster, and all operations on its topics and groups",
            ),
            validated => validated?,
        }
    }
    Ok(())
}

/// Checks that the mirror can read what it stores in its target.
pub(super) async fn check_reports(role: &str, mirror: &Mirror, findings: &mut Findings) {
    if let Err(error) = reports(&mirror.target).await {
        let cause = format!("the {role}'s topic {} cannot be read: {error}", mirror::REPORT_TOPIC);
        findings.require(
            cause,
            "grant the mirror all operations on it, and check that cluster's health",
        );
    }
}

/// Whether [`check_cluster`] has found nothing that would make further checks fail.
pub(super) fn is_readable(findings: &Findings) -> bool {
    findings.problems.len() == findings.acceptable.len()
}

/// Checks the rights that the `actions` need on records. Only the primary's topics are created and deleted.
pub(super) async fn check_rights(
    back: &Mirror,
    actions: &[TopicAction],
    findings: &mut Findings,
) -> Result<(), ClientError> {
    use AclOperation::{Create, Delete, Read, Write};
    let primary = &back.target.endpoint;
    let mut lacks = |operation: AclOperation, name: &str, role: &str| {
        let cause = format!("the mirror may not {operation} topic '{name}' at the {role}");
        findings.require(cause, "grant it all operations on that topic");
    };
    for (role, cluster) in [("primary", primary), ("standby", &back.source)] {
        for (name, permitted) in Box::pin(operations(cluster)).await? {
            let found = actions.binary_search_by(|one| one.name.cmp(&name));
            let needed: &[AclOperation] = match found.map(|index| actions[index].action) {
                Ok("replace") if role == "primary" => &[Read, Write, Delete],
                Ok("keep") | Err(_) if name != mirror::REPORT_TOPIC => &[],
                _ => &[Read, Write],
            };
            for operation in needed.iter().filter(|one| permitted & (1 << one.code()) == 0) {
                lacks(*operation, &name, role);
            }
        }
    }
    let created =
        Vec::from_iter(actions.iter().filter(|one| matches!(one.action, "create" | "replace")));
    for one in created {
        let trial = [NewTopic::named(one.name.as_str())];
        for (name, result) in primary.admin().create_topics(&trial, true).await? {
            if result.is_err_and(|error| error.code() == Some(ErrorCode::TopicAuthorizationFailed))
            {
                lacks(Create, &name, "primary");
            }
        }
    }
    Ok(())
}

/// Each topic, with a bit for each operation that the client may perform on it.
async fn operations(cluster: &Endpoint) -> Result<Vec<(String, i32)>, ClientError> {
    let request = MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let topics = retry(cluster, || cluster.call(None, &request)).await?.topics;
    let known = topics.into_iter().filter(|one| one.error_code == 0);
    Ok(known.filter_map(|one| Some((one.name?, one.topic_authorized_operations))).collect())
}

/// Returns a sign that applications use the mirror's target, whose half of each topic is `half`.
pub(super) async fn sign_of_use(
    mirror: &Mirror,
    survey: &Survey,
    half: fn(&Both) -> &Half,
) -> Result<Option<String>, ClientError> {
    // A restarted cluster lists its former members for a session timeout, although they have moved.
    let moved = Coordinators::new(&mirror.source).list().await?;
    for id in Box::pin(unfenced(mirror)).await?.with_members {
        if !moved.get(&id).is_some_and(|group| group.has_members) {
            return Ok(Some(format!("group '{id}' has members only there")));
        }
    }
    let (cluster, mut all) = (&mirror.target.endpoint, Vec::new());
    // A Connect worker writes to its control topic also without connectors.
    for one in survey.those(|one| one.returns() && half(one).is_writable() && !one.is_control()) {
        all.extend(partitions(&one.name, half(one).partition_count));
    }
    if all.is_empty() {
        return Ok(None);
    }
    let before = cluster.offsets(&all, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
    mirror.clock().sleep(WATCH).await;
    for (one, end) in cluster.offsets(&all, OffsetSpec::Latest, Isolation::ReadUncommitted).await? {
        if before[&one] < end
            && let Some(both) = survey.topics.iter().find(|both| *both.name == *one.topic)
            && !Box::pin(are_markers(cluster, &one, half(both).id, before[&one]..end)).await
        {
            return Ok(Some(format!("topic '{}' grows there", one.topic)));
        }
    }
    Ok(None)
}

/// Whether these offsets are known to hold only markers, which a transaction's timeout writes without an application.
async fn are_markers(
    cluster: &Endpoint,
    partition: &TopicPartition,
    id: TopicId,
    offsets: Range<Offset>,
) -> bool {
    let fetched =
        retry(cluster, || Box::pin(fetch(cluster, partition, id, offsets.start, true))).await;
    fetched.is_ok_and(|batches| {
        let headers = split_batches(batches).map_while(Result::ok).map(|(header, _)| header);
        headers
            .take_while(BatchHeader::is_control)
            .any(|header| header.next_offset() >= offsets.end)
    })
}
