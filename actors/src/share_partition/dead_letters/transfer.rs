//! The mesh service that appends a batch of dead letters on the leader of its partition.
//!
//! A batch that exceeds a mesh message travels in pieces. A node sends one such batch at a time, so a receiver holds
//! at most one incomplete batch for each node. The batch's CRC detects pieces that were lost or mixed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_mesh::MAX_MESSAGE_BYTES;
use odeon_metadata::TopicImage;
use odeon_model::{NodeId, PartitionId, TopicId};
use odeon_records::{ValidationRules, validate};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::error::{ReceiveError, SendError};
use crate::partition::{Acks, Origin};
use crate::share_partition::ShareContext;

const SERVICE: &str = "share-dead-letters";
const DEADLINE: Duration = Duration::from_secs(10);
pub(super) const PIECE_BYTES: usize = MAX_MESSAGE_BYTES / 2;

#[derive(Debug, Serialize, Deserialize)]
struct Piece {
    topic_id: TopicId,
    partition: PartitionId,
    /// The position of `bytes` in the batch.
    position: usize,
    is_last: bool,
    #[serde(with = "odeon_mesh::payload")]
    bytes: Bytes,
}

#[derive(Debug)]
pub(super) struct Transfer {
    node: ShareContext,
    sending_pieces: Semaphore,
    incomplete: Mutex<BTreeMap<NodeId, Vec<u8>>>,
}

impl Transfer {
    pub(super) fn serve(node: ShareContext) -> Arc<Self> {
        let transfer = Arc::new(Self {
            node,
            sending_pieces: Semaphore::new(1),
            incomplete: Mutex::default(),
        });
        // The mesh must not keep the node alive.
        let weak = Arc::downgrade(&transfer);
        odeon_mesh::serve(
            &*transfer.node.mesh,
            SERVICE,
            MAX_MESSAGE_BYTES,
            move |from, piece: Piece| {
                let transfer = weak.upgrade();
                async move {
                    let received = match transfer {
                        Some(transfer) => transfer.receive(from, piece).await,
                        None => Err(ReceiveError::Stopped),
                    };
                    received.map_err(|error| error.to_string())
                }
            },
        );
        transfer
    }

    /// Appends a batch with `acks=all`. After an error, the outcome is unknown.
    pub(super) async fn append(
        &self,
        topic: &TopicImage,
        partition: PartitionId,
        batch: Bytes,
    ) -> Result<(), SendError> {
        let leader = topic.partition(partition).map(|partition| partition.leader);
        let leader = leader.filter(|leader| *leader >= 0).ok_or(SendError::NoLeader)?;
        let _permit = match batch.len() > PIECE_BYTES {
            true => Some(self.sending_pieces.acquire().await),
            false => None,
        };
        for position in (0..batch.len()).step_by(PIECE_BYTES) {
            let end = batch.len().min(position + PIECE_BYTES);
            let (is_last, bytes) = (end == batch.len(), batch.slice(position..end));
            let piece = Piece { topic_id: topic.id, partition, position, is_last, bytes };
            let call = odeon_mesh::call::<_, ()>(
                &*self.node.mesh,
                leader,
                SERVICE,
                &piece,
                DEADLINE,
                MAX_MESSAGE_BYTES,
            );
            call.await?;
        }
        Ok(())
    }

    async fn receive(&self, from: NodeId, piece: Piece) -> Result<(), ReceiveError> {
        let node = &self.node;
        let route =
            node.routing.get(piece.topic_id, piece.partition).ok_or(ReceiveError::NotLeader)?;
        // A record may be a dead letter precisely because it has no valid schema.
        let rules = ValidationRules {
            schema_validation: [None, None],
            ..route.view.rules(node.clock.now_ms(), i16::MAX)
        };
        let Some(batch) = self.assemble(from, piece, rules.max_message_bytes)? else {
            return Ok(());
        };
        let batch = node.blocking.run(move || validate(batch, &rules)).await;
        let batch = batch.map_err(|mut error| {
            ReceiveError::Invalid(
                error.record_errors.pop().map_or(error.message, |(_, cause)| cause),
            )
        })?;
        match timeout(&*node.clock, DEADLINE, route.leader.append(batch, Acks::All, Origin::Client))
            .await
        {
            Ok(Ok(appended)) => {
                appended.map(drop).map_err(|error| ReceiveError::Rejected(error.code))
            }
            _ => Err(ReceiveError::Unacknowledged),
        }
    }

    /// Returns the batch that a piece completes.
    fn assemble(
        &self,
        from: NodeId,
        piece: Piece,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ReceiveError> {
        if piece.position == 0 && piece.is_last {
            return Ok(Some(piece.bytes));
        }
        let mut incomplete = lock(&self.incomplete);
        let mut batch = incomplete.remove(&from).unwrap_or_default();
        batch.truncate(piece.position);
        batch.extend_from_slice(&piece.bytes);
        if batch.len() > max_bytes {
            return Err(ReceiveError::TooLarge);
        }
        if piece.is_last {
            return Ok(Some(batch.into()));
        }
        incomplete.insert(from, batch);
        Ok(None)
    }
}
