//! The PartitionLeader's messages and replies.

use std::sync::Arc;

use odeon_log::ProducerStates;
use odeon_metadata::PartitionImage;
use odeon_model::config::TopicConfig;
use odeon_model::{ErrorCode, NodeId, Offset};
use odeon_records::PreparedBatch;
use tokio::sync::oneshot;

use super::mirror::MirrorWrite;
use super::replicas::Report;
use crate::partition::batching::Ticket;
use crate::partition::guards::Guard;
use crate::partition::isr::Altered;
use crate::partition::replication::wire::TieredEnd;
use crate::partition::syncing::IoEvent;

/// What a producer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// Nothing (`acks=0`).
    None,
    /// The leader's write (`acks=1`).
    Leader,
    /// Every in-sync replica's sync, or its write in `page-cache` mode (`acks=all`).
    All,
}

/// The source of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client's Produce request. A transactional batch must belong to a transaction that is open in this partition.
    Client,
    /// A Produce request whose transaction the coordinator has verified. It may open that transaction in this
    /// partition.
    Verified(Guard),
    /// A coordinator that writes to its internal topic.
    Coordinator,
    /// The schema registry. The batch gets this offset, or is rejected with `OFFSET_OUT_OF_RANGE`.
    AtOffset(Offset),
    /// A transaction coordinator's commit or abort marker. From version 2 on, the marker's epoch must be above the
    /// transaction's (KIP-1228).
    Marker {
        /// `transaction.version` of the transaction.
        transaction_version: i8,
    },
}

/// The result of a successful append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// The append time in milliseconds with `LogAppendTime`, else -1.
    pub log_append_time_ms: i64,
    /// The partition's log start offset.
    pub log_start_offset: Offset,
    /// Whether the batch had been appended before (idempotence): the offsets are the original's.
    pub duplicate: bool,
}

/// Why a batch was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendError {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// Details for the producer.
    pub message: Option<String>,
}

impl From<ErrorCode> for AppendError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

/// A snapshot of a leader's state.
#[derive(Debug, Clone)]
pub struct LeaderStatus {
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The number of appends that wait for the high watermark.
    pub pending_acks: usize,
    /// Producers with state, for DescribeProducers.
    pub producers: ProducerStates,
}

/// The checked batches of an append.
#[derive(Debug)]
pub(super) enum Content {
    Batch(PreparedBatch, Acks, Origin),
    Mirror(MirrorWrite),
}

pub(super) type AppendReply = oneshot::Sender<Result<Appended, AppendError>>;

/// The actor sends `Flush`, `Sync`, `FlushDue` and `Altered` to itself.
#[derive(Debug)]
pub(super) enum LeaderMsg {
    /// Append one batch, or a mirror's batches.
    Append {
        /// Counts the appends to this partition.
        number: u32,
        /// Held until the batch is written.
        ticket: Option<Ticket>,
        /// Boxed to keep the mailbox small.
        content: Box<Content>,
        reply: AppendReply,
    },
    /// Write all staged batches.
    Flush,
    /// An event from the log's background I/O.
    Sync(IoEvent),
    /// The `flush.ms` timer has expired.
    FlushDue,
    /// Advance the log start offset; -1 means the high watermark. The reply is the low watermark.
    DeleteRecords {
        /// The first offset to keep.
        before_offset: Offset,
        /// Dropped once the leader's own write has ended, after any reply that this permits.
        saving: oneshot::Sender<()>,
        reply: oneshot::Sender<Result<Offset, ErrorCode>>,
    },
    /// Reply when all committed records are on disk on every in-sync replica.
    Barrier(oneshot::Sender<()>),
    /// The topic's or the broker's settings have changed.
    Configure {
        config: Arc<TopicConfig>,
        producer_id_expiration_ms: i64,
    },
    /// The replicas or the ISR have changed.
    SetReplicas(Arc<PartitionImage>),
    /// An election was announced, was cancelled or has happened, or its announcement has expired.
    CheckHandOver,
    /// Reply when the in-sync followers have all records that are written now.
    AwaitFollowers(oneshot::Sender<()>),
    /// A follower's node has not fetched for `replica.lag.time.max.ms`.
    Unreachable(NodeId),
    /// A follower's position.
    Report(NodeId, Report, Ticket),
    /// The result of the ISR change that was requested at this partition epoch.
    Altered(i32, Altered),
    /// Check the log for corruption, and whether the ISR should change.
    CheckIsr,
    /// A committed manifest has the log up to an offset.
    TieredEnd(TieredEnd),
    /// Run log maintenance: roll segments, apply retention and release preallocated space.
    Maintain,
    Status(oneshot::Sender<LeaderStatus>),
}

impl ractor::Message for LeaderMsg {}

impl From<IoEvent> for LeaderMsg {
    fn from(event: IoEvent) -> Self {
        Self::Sync(event)
    }
}
