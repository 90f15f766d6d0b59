//! A coordinator's log on this node: the partition's leader for appending, its view for reading.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use odeon_kernel::Waiter;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{ErrorCode, Offset};
use odeon_records::PreparedBatch;

use super::log::{CoordinatorLog, CoordinatorLogError, LogChunk, LogFuture};
use crate::partition::{Acks, Origin, Route};

/// Bytes of one chunk when a coordinator reads its log.
const CHUNK_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct LeaderLog {
    pub(super) route: Route,
    pub(super) max_batch_bytes: Arc<AtomicUsize>,
}

impl CoordinatorLog for LeaderLog {
    fn append(&self, batches: Vec<Bytes>) -> LogFuture<Offset> {
        let pending: Vec<_> = batches
            .into_iter()
            .map(|batch| {
                let batch = PreparedBatch::from_trusted(batch)?;
                let acks = match is_planted(Bug::EarlyCommit) {
                    true => Acks::Leader,
                    false => Acks::All,
                };
                Ok(self.route.leader.append(batch, acks, Origin::Coordinator))
            })
            .collect();
        Box::pin(async move {
            let mut last_offset = -1;
            for receiver in pending {
                let receiver = receiver.map_err(|error: odeon_records::RecordsError| {
                    CoordinatorLogError::Failed(error.to_string())
                })?;
                let ended =
                    || CoordinatorLogError::Failed("the partition leader stopped".to_owned());
                let appended = receiver.await.map_err(|_| ended())?;
                last_offset = appended.map_err(|error| refusal(error.code))?.last_offset;
            }
            Ok(last_offset)
        })
    }

    fn max_batch_bytes(&self) -> usize {
        self.max_batch_bytes.load(Ordering::Relaxed)
    }

    fn accepts(&self) -> bool {
        !self.route.view.is_short()
    }

    fn read(&self, from: Option<Offset>) -> LogFuture<LogChunk> {
        let (view, leader) = (self.route.view.clone(), self.route.leader.clone());
        Box::pin(async move {
            if from.is_none() {
                // A previous coordinator's appends may still be in the leader's mailbox, and must be written before the
                // log end is read. The first reply follows those appends, and the second follows their flush.
                let _ = leader.status().await;
                let _ = leader.status().await;
            }
            let from = from.unwrap_or(0).max(view.log_start_offset());
            let end = view.log_end_offset();
            if from < end {
                let read = view.reader.read(from, CHUNK_BYTES, end, true);
                let read = read.map_err(|error| CoordinatorLogError::Failed(error.to_string()))?;
                return Ok(LogChunk { batches: read.records, next: Some(read.next_offset) });
            }
            // Nothing may be served from a log whose end is not committed.
            loop {
                let mut waiter = Waiter::new();
                waiter.register(&view.signal);
                if view.is_closed() {
                    return Err(CoordinatorLogError::NotLeader);
                }
                if view.high_watermark() >= end {
                    return Ok(LogChunk::default());
                }
                waiter.wait().await;
            }
        })
    }
}

fn refusal(code: ErrorCode) -> CoordinatorLogError {
    match code {
        ErrorCode::NotLeaderOrFollower => CoordinatorLogError::NotLeader,
        code => CoordinatorLogError::Failed(code.name().to_owned()),
    }
}
