//! A mirror's Produce, and the permission that changes of its copies and settings need: `Alter` on the cluster.
//!
//! A mirror chooses offsets, producer ids and transaction markers, so `Write` on the topic is not enough.

use std::time::Duration;

use odeon_actors::controller::ConfigOperation;
use odeon_actors::partition::{Acks, AppendError, Appended, MirrorWrite, Route};
use odeon_kernel::{SharedClock, spawn};
use odeon_metadata::{ConfigResource, TopicImage};
use odeon_model::config::{AlterOp, ConfigSource, DescribedConfig};
use odeon_model::mirror::{self, MirrorAppend, MirrorState};
use odeon_model::{ErrorCode, Offset, tags};
use odeon_protocol::messages::produce_request::PartitionProduceData;
use tokio::sync::oneshot;

use super::lookup;
use super::unverified::Receiver;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// How long a response waits for followers to save a new log start. Slower ones get it from replication later.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Explains `CLUSTER_AUTHORIZATION_FAILED`.
pub(super) const NEEDS_ALTER: &str =
    "Changing a mirror's copy or an odeon.mirror.* setting needs Alter on the cluster.";

/// Returns the value of the tagged field that marks a mirror's write.
pub(super) fn tag(partition: &PartitionProduceData) -> Option<&[u8]> {
    let mut fields = partition.unknown_tagged_fields.iter();
    Some(&fields.find(|field| field.tag == tags::MIRROR)?.value[..])
}

/// Checks a mirror's write, and sends it to the partition's leader.
pub(super) fn append(
    context: &RequestContext,
    topic: &TopicImage,
    partition: PartitionProduceData,
    acks: Acks,
) -> Result<Receiver, AppendError> {
    let error = |code, message: &str| AppendError { code, message: Some(message.to_owned()) };
    if !context.allows_cluster(Operation::Alter) {
        return Err(error(ErrorCode::ClusterAuthorizationFailed, NEEDS_ALTER));
    }
    let append = tag(&partition).and_then(MirrorAppend::decode);
    let Some(append) = append.filter(|_| acks == Acks::All) else {
        let message = "A mirror's write needs acks=all and a valid tagged field.";
        return Err(error(ErrorCode::InvalidRequest, message));
    };
    let route = lookup::route(context, topic, partition.index)?;
    let (state, log_start) = (append.state, append.log_start);
    let write = MirrorWrite::new(append, partition.records.unwrap_or_default())?;
    let committed = route.leader.append_mirrored(write);
    if state == MirrorState::Copying && log_start <= route.view.reader.view().durable_log_start() {
        return Ok(committed);
    }
    // A task, so that the partitions of a request share their syncs and their checkpoint.
    let ((reply, receiver), clock) = (oneshot::channel(), context.node().clock.clone());
    spawn(async move {
        let _ = reply.send(finish(committed, &route, state, log_start, &clock).await);
    });
    Ok(receiver)
}

/// Raises the log start once the write is committed. Syncs a sealed copy, because no copier would repeat its writes.
async fn finish(
    committed: Receiver,
    route: &Route,
    state: MirrorState,
    log_start: Offset,
    clock: &SharedClock,
) -> Result<Appended, AppendError> {
    let mut appended = committed.await.map_err(|_| ErrorCode::NotLeaderOrFollower)??;
    if appended.duplicate {
        return Ok(appended);
    }
    let start = log_start.min(appended.base_offset);
    if start > route.view.reader.view().durable_log_start() {
        let followers = clock.sleep(FOLLOWER_TIMEOUT);
        match route.leader.delete_records_until(start, followers).await {
            Ok(_) | Err(ErrorCode::RequestTimedOut) => {
                appended.log_start_offset = route.view.log_start_offset()
            }
            Err(code) => return Err(code.into()),
        }
    }
    if state == MirrorState::Sealed {
        route.leader.sync_committed().await?;
    }
    Ok(appended)
}

/// Whether the client may delete the topic's records or add partitions, as far as mirroring is concerned.
pub(super) fn may_change_topic(context: &RequestContext, topic: &str) -> bool {
    let is_copy = context.node().image.get().is_mirror_copy(&topic.into());
    !is_copy || context.allows_cluster(Operation::Alter)
}

/// Whether the client may set these settings, as far as mirroring is concerned.
pub(super) fn may_set<'a>(
    context: &RequestContext,
    names: impl IntoIterator<Item = &'a String>,
) -> bool {
    !names.into_iter().any(|name| name.starts_with(mirror::PREFIX))
        || context.allows_cluster(Operation::Alter)
}

/// As [`may_set`]. Tools write back all settings that they have read, so for a client without the permission, the
/// operations that repeat a mirror's current value are dropped.
pub(super) fn may_alter(
    context: &RequestContext,
    resource: &ConfigResource,
    operations: &mut Vec<ConfigOperation>,
) -> bool {
    let image = context.node().image.get();
    operations.retain(|one| {
        let current = image.config_value(resource, &one.name).map(|value| &**value);
        let repeats = one.op == AlterOp::Set && one.value.as_deref() == current;
        !(repeats && one.name.starts_with(mirror::PREFIX))
            || context.holds(Operation::Alter, Resource::CLUSTER)
    });
    may_set(context, operations.iter().map(|one| &one.name))
}

/// Whether a topic resource is one of the controller's lists of deleted topics.
pub(super) fn is_name_list(name: &str) -> bool {
    [mirror::DELETED, mirror::RESERVED].contains(&name)
}

/// Describes such a list, without the topics whose settings the client may not describe.
pub(super) fn describe_names(context: &RequestContext, list: &str) -> Vec<DescribedConfig> {
    let mut names = context.node().image.get().config_map(&ConfigResource::topic(list));
    names.retain(|name, _| context.holds(Operation::DescribeConfigs, Resource::topic(name)));
    let entries = names.into_iter().map(|(name, value)| DescribedConfig {
        name,
        value: Some(value),
        read_only: false,
        source: ConfigSource::DynamicTopicConfig,
        is_sensitive: false,
        synonyms: Vec::new(),
        config_type: None,
        documentation: None,
    });
    entries.collect()
}
