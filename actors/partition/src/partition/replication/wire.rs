//! The replication messages between nodes. A new field needs a default that is safe for older releases.
//!
//! ```text
//! replica-fetch response:  length of the head, u32   head, MessagePack   records of all parts
//! ```

use bytes::Bytes;
use odeon_log::Provenance;
use odeon_mesh::{Chunk, CodecError, Window, decode, encode};
use odeon_model::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use odeon_records::split_batches;
use serde::{Deserialize, Serialize};

use super::Key;

/// The service that waits for records.
pub(super) const FETCH: &str = "replica-fetch";
/// The service that takes positions while a fetch waits.
pub(super) const PROGRESS: &str = "replica-progress";
/// The maximum size of a request, and of a response's head.
pub(super) const MAX_HEAD_BYTES: usize = 640 * 1024;
/// Positions in one request, so that it stays below [`MAX_HEAD_BYTES`].
pub(super) const MAX_CHANGES: usize = 3_000;
/// The lowest value of [`Fetch::max_bytes`] on a fast network, and the only one of releases up to 0.1.1.
pub(super) const MIN_REPLY_BYTES: usize = 256 * 1024;
/// The highest value of [`Fetch::max_bytes`].
pub(super) const MAX_REPLY_BYTES: usize = 2_000 * 1024;
/// How long a fetch usually waits for records.
pub(super) const USUAL_WAIT_MS: u32 = 500;
/// The highest value of [`Fetch::max_wait_ms`].
pub(super) const MAX_WAIT_MS: u32 = 5_000;
/// The maximum number of parts in one response.
pub(super) const MAX_PARTS: usize = 1_700;

/// A follower's position. A request contains only those that changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The epoch it follows in.
    pub leader_epoch: LeaderEpoch,
    /// Its durable log start offset.
    pub log_start: Offset,
    /// Its log end offset, from which it fetches.
    pub log_end: Offset,
    /// The offset up to which its log is on disk.
    pub flushed: Offset,
    /// The epoch of its last record, -1 if it has none.
    pub last_epoch: LeaderEpoch,
    /// Bytes that it has of the batch at `log_end`, which came in pieces.
    pub has_bytes: u32,
    /// The number of the last part that it processed. A restarted follower chooses a distant number.
    pub heard: u32,
    /// The last records failed their checksum, so the leader's log may be corrupt there.
    #[serde(default)]
    pub refuses: bool,
}

/// A partition's position in a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionId,
    pub(super) at: Position,
}

impl Change {
    pub(super) fn key(&self) -> Key {
        (self.topic_id, self.partition)
    }
}

/// A fetcher's report about its followers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The session it belongs to.
    pub(super) session: u64,
    /// Whether this request starts the session.
    pub(super) begins: bool,
    /// Counts the requests of the session, which may overtake each other.
    pub(super) sequence: u64,
    /// The epoch of the followers' registration.
    pub(super) broker_epoch: BrokerEpoch,
    /// The positions that changed.
    pub(super) changes: Vec<Change>,
    /// The partitions that are no longer followed.
    pub(super) forgotten: Vec<Key>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Fetch {
    pub(super) progress: Progress,
    /// How long the leader's node may wait for data.
    pub(super) max_wait_ms: u32,
    /// The maximum size of the records in the response. A larger batch is sent in pieces.
    #[serde(default)]
    pub(super) max_bytes: usize,
}

impl Fetch {
    /// The most bytes of records in a response of at most `limit_bytes`.
    pub(super) fn records_bytes(&self, limit_bytes: usize) -> usize {
        let fitting = limit_bytes.saturating_sub(4 + MAX_HEAD_BYTES);
        match self.max_bytes {
            0 => MIN_REPLY_BYTES,
            requested => requested.min(fitting).clamp(Window::MIN_BYTES, MAX_REPLY_BYTES),
        }
    }
}

/// The result of a fetch for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// Records, or only newer offsets.
    Records,
    /// The node does not lead this partition in this epoch, or not yet.
    NotLeader,
    /// The logs diverge. Holds the leader's largest epoch not above the follower's last, and its end offset.
    Diverging(LeaderEpoch, Offset),
    /// The follower's log end is outside the leader's log. Holds the leader's log end.
    OutOfRange(Offset),
    /// The leader cannot read its log.
    Failed,
    /// The follower skips the records that remote storage has. The part's bytes are an [`odeon_log::LogHead`], or a
    /// piece of one. Only brokers that support `odeon.tiering.version` receive it.
    Tiered,
}

/// A [`Part`] as it is encoded in the response's head.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionId,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) outcome: Outcome,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) sync_to: Offset,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) copied_to: Offset,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) removed_to: Offset,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) removal_id: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) imported_to: Offset,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tiered: Option<(Uuid, Offset)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) anchor: Option<u64>,
    pub(super) number: u32,
    pub(super) after: (Offset, u32),
    /// The size of its records, which follow the head.
    pub(super) bytes: u32,
    /// Whether the batch continues in the next response.
    pub(super) is_piece: bool,
    /// Whether the records were sent directly from the leader's file. They are then all of `leader_epoch`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) file: bool,
}

fn is_zero(offset: &Offset) -> bool {
    *offset == 0
}

/// A manifest's owner, the tiered end, and the id of the remote segment that ends there if the leader has it.
pub(crate) type TieredEnd = (Uuid, Offset, Option<u64>);

/// A partition's part of a response, with its records. On the leader's node they are a [`Chunk`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part<R = Bytes> {
    /// The partition.
    pub key: Key,
    /// The leader epoch of the request.
    pub leader_epoch: LeaderEpoch,
    /// The result of the fetch.
    pub outcome: Outcome,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start.
    pub log_start: Offset,
    /// The follower syncs up to this offset even in `page-cache` mode; 0 for no request.
    pub sync_to: Offset,
    /// Every replica has the log up to this offset; 0 if the leader does not know.
    pub copied_to: Offset,
    /// The provenance of the leader's log when `records` were read.
    pub provenance: Provenance,
    /// The manifest's owner and the tiered end, if the leader knows them.
    pub tiered: Option<TieredEnd>,
    /// The part's sequence number, which the follower returns in [`Position::heard`].
    pub number: u32,
    /// The position that the records continue: the follower's log end, and its bytes of the batch there.
    pub after: (Offset, u32),
    /// Whole batches, or a piece of one.
    pub records: R,
    /// Whether `records` are a piece of one batch that is not its last.
    pub is_piece: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Heads {
    /// `false` if the session is unknown and the fetcher must start a new one.
    known: bool,
    parts: Vec<Head>,
}

/// The response to a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FetchResponse<R = Bytes> {
    pub(super) known: bool,
    pub(super) parts: Vec<Part<R>>,
}

impl FetchResponse<Chunk> {
    /// Encodes the response without copying its records.
    pub(super) fn into_chunks(self) -> Result<Vec<Chunk>, CodecError> {
        let parts = self.parts.iter().map(|part| Head {
            topic_id: part.key.0,
            partition: part.key.1,
            leader_epoch: part.leader_epoch,
            outcome: part.outcome,
            high_watermark: part.high_watermark,
            log_start: part.log_start,
            sync_to: part.sync_to,
            copied_to: part.copied_to,
            removed_to: part.provenance.removed_to,
            removal_id: part.provenance.removal_id,
            imported_to: part.provenance.imported_to,
            tiered: part.tiered.map(|(owner, end, _)| (owner, end)),
            anchor: part.tiered.and_then(|(_, _, segment_id)| segment_id),
            number: part.number,
            after: part.after,
            bytes: u32::try_from(part.records.size_bytes()).unwrap_or(u32::MAX),
            is_piece: part.is_piece,
            file: matches!(part.records, Chunk::File(_)),
        });
        let heads = Heads { known: self.known, parts: parts.collect() };
        let head = encode(&heads, MAX_HEAD_BYTES)?;
        let head_bytes = u32::try_from(head.len()).unwrap_or(u32::MAX);
        let head = [Bytes::copy_from_slice(&head_bytes.to_be_bytes()), head];
        let records = self.parts.into_iter().map(|part| part.records);
        Ok(head.into_iter().map(Chunk::Memory).chain(records).collect())
    }
}

impl FetchResponse {
    /// Decodes a response without copying its records.
    pub(super) fn parse(mut bytes: Bytes) -> Result<Self, CodecError> {
        let short = || CodecError::Decode("the response is too short".to_owned());
        let head_bytes = bytes.get(..4).and_then(|head| head.try_into().ok());
        let head_bytes = u32::from_be_bytes(head_bytes.ok_or_else(short)?) as usize;
        if bytes.len() - 4 < head_bytes {
            return Err(short());
        }
        let mut rest = bytes.split_off(4 + head_bytes);
        let heads: Heads = decode(&bytes.slice(4..), MAX_HEAD_BYTES)?;
        let mut parts = Vec::with_capacity(heads.parts.len());
        for head in heads.parts {
            let len = head.bytes as usize;
            if rest.len() < len {
                return Err(short());
            }
            let records = rest.split_to(len);
            if head.file && has_other_epoch(&records, head.leader_epoch) {
                return Err(CodecError::Decode(
                    "the leader's log was replaced while it was sent".to_owned(),
                ));
            }
            parts.push(Part {
                key: (head.topic_id, head.partition),
                leader_epoch: head.leader_epoch,
                outcome: head.outcome,
                high_watermark: head.high_watermark,
                log_start: head.log_start,
                sync_to: head.sync_to,
                copied_to: head.copied_to,
                provenance: Provenance {
                    removed_to: head.removed_to,
                    removal_id: head.removal_id,
                    imported_to: head.imported_to,
                },
                tiered: head.tiered.map(|(owner, end)| (owner, end, head.anchor)),
                number: head.number,
                after: head.after,
                records,
                is_piece: head.is_piece,
            });
        }
        let known = heads.known;
        Ok(Self { known, parts })
    }
}

/// Whether a batch has another epoch. A leader that is deposed during a send from its file can truncate the file and
/// write its successor's batches there. A follower that appended those to the old history would never truncate it.
fn has_other_epoch(records: &Bytes, leader_epoch: LeaderEpoch) -> bool {
    let mut batches = split_batches(records.clone()).map_while(Result::ok);
    batches.any(|(header, _)| header.partition_leader_epoch != leader_epoch)
}
