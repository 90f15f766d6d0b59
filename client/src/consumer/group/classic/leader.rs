//! The duties of a classic group's leader: it assigns the partitions, and watches for new ones, which the coordinator
//! does not do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_kernel::watch;
use odeon_protocol::messages::JoinGroupResponse;
use odeon_protocol::messages::sync_group_request::SyncGroupRequestAssignment;

use super::Status;
use crate::consumer::assignor::{
    COOPERATIVE, Subscriber, assign, assign_cooperatively, encode_assignment,
};
use crate::retry::Deadline;
use crate::{Client, ClientError, Cluster};

/// The partition count of each subscribed topic, or 0 if the topic does not exist.
pub(super) type PartitionCounts = BTreeMap<String, u32>;

/// How long a rebalance waits for topics that may have been created a moment ago.
const NEW_TOPIC: Duration = Duration::from_millis(500);
/// The interval of metadata refreshes while a topic is missing.
const MISSING_PAUSE: Duration = Duration::from_secs(5);

/// Assigns the partitions to the members that joined.
pub(super) async fn share(
    client: &Client,
    group: &str,
    joined: JoinGroupResponse,
) -> Result<(Vec<SyncGroupRequestAssignment>, PartitionCounts), ClientError> {
    let is_cooperative = joined.protocol_name.as_deref() == Some(COOPERATIVE);
    let members = joined.members.into_iter();
    let subscribers = members.map(|member| {
        Subscriber::read(member.member_id, member.group_instance_id, member.metadata)
            .map_err(|error| ClientError::malformed(&"a group's member".into(), &error))
    });
    let subscribers = subscribers.collect::<Result<Vec<_>, _>>()?;
    let names = subscribers.iter().flat_map(|one| &one.topics);
    let names: BTreeSet<&str> = names.map(String::as_str).collect();
    let partitions = count(client, group, &Vec::from_iter(names)).await?;
    let assignment = match is_cooperative {
        true => assign_cooperatively(&subscribers, &partitions),
        false => assign(&subscribers, &partitions),
    };
    let mut assignments = Vec::with_capacity(assignment.len());
    for (member_id, partitions) in assignment {
        assignments.push(SyncGroupRequestAssignment {
            member_id,
            assignment: encode_assignment(&partitions)?,
            ..Default::default()
        });
    }
    Ok((assignments, partitions))
}

/// Looks up the partition counts. All members wait meanwhile.
async fn count(
    client: &Client,
    group: &str,
    names: &[&str],
) -> Result<PartitionCounts, ClientError> {
    let deadline = Deadline::after(client.clock(), NEW_TOPIC);
    let mut backoff = client.backoff();
    loop {
        let cluster = match names.iter().all(|name| client.knows(name)) {
            true => client.cluster(),
            false => client.refresh_elsewhere(names).await?.0,
        };
        let counts = counted(&cluster, names);
        let missing = counts.iter().filter(|(_, count)| **count == 0);
        let missing: Vec<_> = missing.map(|(name, _)| name).collect();
        if missing.is_empty() {
            return Ok(counts);
        }
        if !client.pause(&mut backoff, &deadline).await {
            tracing::warn!(
                group,
                ?missing,
                "subscribed topics do not exist; the group's assignment omits them until they are created"
            );
            return Ok(counts);
        }
    }
}

fn counted(cluster: &Cluster, names: &[&str]) -> PartitionCounts {
    let count = |name: &&str| {
        let topic = cluster.topic(name);
        let count = topic.map_or(0, |topic| topic.partitions.len());
        ((*name).to_owned(), u32::try_from(count).unwrap_or(0))
    };
    names.iter().map(count).collect()
}

/// Triggers a rebalance when a partition count changes.
pub(super) async fn watch_topics(
    client: Client,
    counts: PartitionCounts,
    status: watch::Sender<Status>,
) {
    let names: Vec<&str> = counts.keys().map(String::as_str).collect();
    let is_complete = counts.values().all(|count| *count > 0);
    let usual = match is_complete {
        true => client.config().metadata_max_age,
        false => client.config().metadata_max_age.min(MISSING_PAUSE),
    };
    let mut changed = None;
    loop {
        // A broker that has just started may have stale metadata, so a change must be seen twice.
        let pause = match &changed {
            Some(_) => client.config().retry_backoff_max,
            None => usual,
        };
        client.clock().sleep(pause).await;
        let Ok((cluster, _)) = client.refresh_elsewhere(&names).await else {
            continue;
        };
        let now = counted(&cluster, &names);
        if now == counts {
            changed = None;
        } else if changed.as_ref() == Some(&now) {
            status.send_if_modified(Status::rejoin);
            return;
        } else {
            changed = Some(now);
        }
    }
}
