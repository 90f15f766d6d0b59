//! Copies a range of the local log to the store. The batches are verified, and indexed, as they are read.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use odeon_log::LogReader;
use odeon_model::Offset;
use odeon_records::{NO_TIMESTAMP, split_batches};

use super::archiver::Context;
use super::manifest::META_BYTES_MAX;
use super::{Block, RemoteSegment, SegmentMeta, TieringError, envelope};
use crate::partition::PartitionView;

/// The size of a block, unless a single batch is larger.
const BLOCK_BYTES: usize = 256 << 10;

/// Writes the objects of `segment`, and returns it with its sizes and its largest timestamp.
pub(super) async fn upload(
    context: &Context,
    view: &PartitionView,
    mut segment: RemoteSegment,
) -> Result<RemoteSegment, TieringError> {
    let (storage, blocking) = (&context.storage, context.node.blocking);
    let remote = storage.partition(view);
    let (mut offset, end) = (segment.base_offset, segment.end_offset);
    let reader = view.reader.clone();
    let (aborted, producers) =
        blocking.run(move || (reader.aborted(offset..end), reader.producers_at(end))).await;
    let mut meta = SegmentMeta {
        attempt: segment.attempt,
        blocks: Vec::new(),
        aborted: aborted?
            .iter()
            .map(|txn| (txn.producer_id, txn.first_offset, txn.last_offset, txn.last_stable_offset))
            .collect(),
        producers: producers?,
    };
    let too_large = || {
        TieringError::Other(format!("the segment that ends at offset {end} is too large to upload"))
    };
    let mut object = storage.store().upload(&remote.log_key(&segment));
    segment.max_timestamp = NO_TIMESTAMP;
    while offset < end {
        if view.is_closed() {
            return Err(TieringError::NotLeader);
        }
        let (reader, position) = (view.reader.clone(), segment.size_bytes);
        let (block, bytes) =
            blocking.run(move || read_block(&reader, offset, end, position)).await?;
        if bytes.is_empty() {
            // Compaction has removed the remaining offsets.
            break;
        }
        context.uploads.spend(bytes.len()).await;
        object.write(bytes).await?;
        storage.counters().uploaded_bytes.fetch_add(u64::from(block.size_bytes), Ordering::Relaxed);
        segment.size_bytes = position.checked_add(block.size_bytes).ok_or_else(too_large)?;
        segment.max_timestamp = segment.max_timestamp.max(block.max_timestamp);
        offset = block.end_offset;
        meta.blocks.push(block);
    }
    let meta = meta.encode();
    segment.meta_bytes = u32::try_from(meta.len())
        .ok()
        .filter(|bytes| *bytes <= META_BYTES_MAX)
        .ok_or_else(too_large)?;
    object.finish().await?;
    storage.store().put(&remote.meta_key(&segment), meta).await?;
    Ok(segment)
}

fn read_block(
    reader: &LogReader,
    offset: Offset,
    end: Offset,
    position: u32,
) -> Result<(Block, Bytes), TieringError> {
    let read = reader.read_verified(offset, BLOCK_BYTES, end)?;
    let headers = split_batches(read.records.clone()).flatten().map(|(header, _)| header);
    let timestamps =
        headers.filter(|header| header.record_count > 0).map(|header| header.max_timestamp);
    let block = Block {
        end_offset: read.next_offset,
        position,
        size_bytes: read.records.len() as u32,
        max_timestamp: timestamps.fold(NO_TIMESTAMP, i64::max),
        checksum: envelope::checksum(&read.records),
    };
    Ok((block, read.records))
}
