//! The mesh service through which nodes read `_schemas` and append to it.
//!
//! It is the registry's only way to write. A leader of an older release does not offer it, and so cannot append a
//! batch without checking its condition.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::node::NodeHandle;
use odeon_actors::partition::{Acks, Origin, PartitionView, Route, RoutingTable};
use odeon_actors::schemas_topic::{self, NAME, OWNER};
use odeon_kernel::clock::timeout;
use odeon_kernel::{Blocking, SharedClock, Waiter, Watch};
use odeon_mesh::{MAX_MESSAGE_BYTES, MeshError};
use odeon_metadata::{MetadataImage, NO_LEADER};
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicId};
use odeon_records::{BatchBuilder, PreparedBatch};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::changes::local_loss;
use crate::record::{self, Kind, Record};

const SERVICE: &str = "schema-registry";
const CHUNK_BYTES: usize = 512 << 10;
/// How long a read waits for new records, and how long a call may take.
const POLL: Duration = Duration::from_secs(4);
const DEADLINE: Duration = Duration::from_secs(6);

/// One leader epoch of the topic, within which committed records are never truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Leadership {
    pub(super) topic: TopicId,
    leader: NodeId,
    epoch: LeaderEpoch,
    partitions: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    /// Reports the committed end.
    End,
    /// Commits a `NOOP` record, which a deposed leader cannot do.
    Noop,
    /// Commits a batch if the log has only `NOOP` records from `offset` on.
    Append {
        offset: Offset,
        #[serde(with = "odeon_mesh::payload")]
        batch: Bytes,
    },
    /// Reads committed batches, without their first `skip` bytes. With `waits`, it waits a while for some.
    Read { from: Offset, skip: usize, waits: bool },
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Reply {
    /// The committed end of the log.
    pub(super) end: Offset,
    pub(super) is_conflict: bool,
    #[serde(with = "odeon_mesh::payload")]
    pub(super) batches: Bytes,
    /// The offset after `batches`, or `None` if they end inside a large batch.
    pub(super) next: Option<Offset>,
    /// After a read, the loss that the leader's replica reports.
    #[serde(default)]
    pub(super) loss: Option<String>,
}

pub(super) fn changed() -> String {
    format!("the leader of {NAME} is changing")
}

impl Leadership {
    pub(super) fn of(image: &MetadataImage) -> Option<Self> {
        let topic = image.topic(NAME)?;
        let partition = topic.partition(0)?;
        Some(Self {
            topic: topic.id,
            leader: partition.leader,
            epoch: partition.leader_epoch,
            partitions: topic.partitions.len(),
        })
    }

    /// After an error, an append may or may not be committed.
    pub(super) async fn call(self, node: &NodeHandle, command: Command) -> Result<Reply, String> {
        let Self { leader, partitions, .. } = self;
        if partitions != 1 {
            return Err(format!("{NAME} has {partitions} partitions instead of one"));
        } else if leader == NO_LEADER {
            return Err(format!("{NAME} has no leader"));
        }
        let (request, mut image) = ((self, command), node.image.clone());
        let reply = tokio::select! {
            biased;
            reply = odeon_mesh::call(&*node.mesh, leader, SERVICE, &request, DEADLINE, MAX_MESSAGE_BYTES) => reply,
            _ = image.wait_for(|image| Self::of(image) != Some(self)) => return Err(changed()),
        };
        reply.map_err(|error| match error {
            MeshError::UnknownService(_) => {
                format!("node {leader}, which leads {NAME}, is starting or not upgraded")
            }
            MeshError::Refused(reason) => reason,
            error => format!("the call to node {leader}, which leads {NAME}, failed: {error}"),
        })
    }
}

pub(super) fn encode(records: &[Record], now_ms: i64) -> Result<Bytes, String> {
    let mut builder = BatchBuilder::new();
    for (key, value) in records {
        builder
            .push(now_ms, Some(key), value.as_deref(), &[])
            .map_err(|error| error.to_string())?;
    }
    builder.build().map(Bytes::from).map_err(|error| error.to_string())
}

struct Service {
    image: Watch<MetadataImage>,
    routing: Arc<RoutingTable>,
    clock: SharedClock,
    blocking: Blocking,
    loss: Box<dyn Fn() -> Option<String> + Send + Sync>,
    /// The last run of `NOOP` records. They cause no conflicts, or requests for unknown ids could starve writers.
    noops: Mutex<Option<(Leadership, Range<Offset>)>>,
}

pub(super) fn serve(node: &NodeHandle) {
    let service = Arc::new(Service {
        image: node.image.clone(),
        routing: node.routing.clone(),
        clock: node.clock.clone(),
        blocking: node.blocking,
        loss: Box::new(local_loss(node)),
        noops: Mutex::default(),
    });
    odeon_mesh::serve(&*node.mesh, SERVICE, MAX_MESSAGE_BYTES, move |_, (leadership, command)| {
        let service = service.clone();
        async move {
            let reply =
                timeout(&*service.clock, DEADLINE, service.handle(leadership, command)).await;
            reply.map_err(|_| format!("the replicas of {NAME} are not in sync"))?
        }
    });
}

async fn until_committed(view: &PartitionView, end: Offset) -> Result<(), String> {
    let mut waiter = Waiter::new();
    waiter.register(&view.signal);
    while !view.is_closed() {
        if view.high_watermark() >= end {
            return Ok(());
        }
        waiter.wait().await;
    }
    Err(changed())
}

impl Service {
    async fn handle(&self, leadership: Leadership, command: Command) -> Result<Reply, String> {
        let route = self.routing.get(leadership.topic, 0);
        let route = route
            .filter(|route| route.view.leader_epoch == leadership.epoch)
            .ok_or_else(changed)?;
        // The epoch's start is known once the leader runs. Its predecessor may have acknowledged everything before it.
        route.leader.status().await.ok_or_else(changed)?;
        until_committed(&route.view, route.view.epoch_start_offset()).await?;
        let is_appended = match command {
            Command::End => true,
            Command::Read { from, skip, waits } => {
                return self.read(route.view, from, skip, waits).await;
            }
            Command::Append { offset, batch } => {
                let noops = self.noops.lock().await;
                let run =
                    noops.as_ref().filter(|(of, run)| *of == leadership && run.contains(&offset));
                self.append(&route, run.map_or(offset, |(_, run)| run.end), batch).await?
            }
            Command::Noop => {
                let batch = encode(&[(record::key(Kind::Noop, "", 0), None)], self.clock.now_ms())?;
                let mut noops = self.noops.lock().await;
                let offset = route.view.log_end_offset();
                if !self.append(&route, offset, batch).await? {
                    return Err(changed());
                }
                let run = noops.take().filter(|(of, run)| *of == leadership && run.end == offset);
                *noops = Some((leadership, run.map_or(offset, |(_, run)| run.start)..offset + 1));
                true
            }
        };
        Ok(Reply {
            end: route.view.high_watermark(),
            is_conflict: !is_appended,
            ..Reply::default()
        })
    }

    /// Returns false after a conflict, once the records that caused it can be read.
    async fn append(&self, route: &Route, offset: Offset, batch: Bytes) -> Result<bool, String> {
        if !schemas_topic::is_owned(&self.image.get(), NAME) {
            return Err(format!("{NAME} does not have {OWNER}=true"));
        }
        let batch = PreparedBatch::from_trusted(batch).map_err(|error| error.to_string())?;
        match route
            .leader
            .append(batch, Acks::All, Origin::AtOffset(offset))
            .await
            .map_err(|_| changed())?
        {
            Ok(_) => Ok(true),
            Err(error) if error.code == ErrorCode::OffsetOutOfRange => {
                until_committed(&route.view, offset + 1).await.map(|()| false)
            }
            Err(error) => Err(format!("the write to {NAME} failed with {}", error.code.name())),
        }
    }

    async fn read(
        &self,
        view: Arc<PartitionView>,
        from: Offset,
        skip: usize,
        waits: bool,
    ) -> Result<Reply, String> {
        if waits {
            timeout(&*self.clock, POLL, until_committed(&view, from + 1))
                .await
                .unwrap_or(Ok(()))?;
        }
        let (from, end) = (from.max(view.log_start_offset()), view.high_watermark());
        let mut reply = Reply { end, next: Some(end), ..Reply::default() };
        if from < end {
            let reader = view.reader.clone();
            let read = self.blocking.run(move || reader.read(from, CHUNK_BYTES, end, true)).await;
            let read = read.map_err(|error| format!("cannot read {NAME}: {error}"))?;
            let length = read.records.len();
            reply.batches = read.records.slice(skip.min(length)..length.min(skip + CHUNK_BYTES));
            reply.next = (length <= skip + CHUNK_BYTES).then_some(read.next_offset);
        }
        reply.loss = (self.loss)();
        Ok(reply)
    }
}
