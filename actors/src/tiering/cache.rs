//! RemoteCache: downloads and caches remote records.
//!
//! - **Supervised by** `Tiering`; permanent. A restart cancels all downloads and empties the cache.
//! - **Owns** the [`Cache`], which readers use directly, so that a fetch never waits in a mailbox. A download outlives
//!   the request that started it, and notifies the partition's signal when it ends.
//! - **Receives** only its own ticks, at which it evicts.
//!
//! An eighth of the memory is for indexes. The rest is for chunks, which reserve it before they are downloaded.
//!
//! A miss returns no records, so a slow store delays no other partition. Beyond the budget, each download can hold one
//! `.meta` object and a block for a timestamp search. A batch or an index that exceeds its budget is cached alone.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::locks::lock;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Blocking, ByteBudget, TaskGuard};
use odeon_model::Offset;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::archiver::Tick;
use super::chunks::{CHUNK_BYTES, Chunk, Chunks, Key, State};
use super::span::{Downloaded, Span};
use super::throttle::Throttle;
use super::{Manifest, RemoteSegment, RemoteStorage, SegmentMeta, TieringError};
use crate::partition::PartitionView;
use crate::tiering::TieringContext;

const TICK: Duration = Duration::from_secs(1);
const READ_AHEAD_BYTES: usize = 4 * CHUNK_BYTES;
const READ_AHEAD_CHUNKS: usize = 16;
const INDEXES_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct RemoteCache;

#[derive(Debug)]
pub(super) struct CacheState {
    cache: Arc<Cache>,
    _timer: TaskGuard<()>,
}

impl Drop for CacheState {
    fn drop(&mut self) {
        // The downloads hold references to the cache.
        lock(&self.cache.chunks).all.clear();
    }
}

#[derive(Debug)]
pub(super) struct Cache {
    storage: RemoteStorage,
    pub(super) blocking: Blocking,
    pub(super) downloads: Throttle,
    memory: ByteBudget,
    chunks: Mutex<Chunks>,
    /// The least recently used is first. Lock it after `chunks`.
    indexes: Mutex<VecDeque<(RemoteSegment, Arc<SegmentMeta>)>>,
    next_id: AtomicU64,
}

/// The request for one chunk.
struct Download {
    view: Arc<PartitionView>,
    segment: RemoteSegment,
    offset: Offset,
    id: u64,
}

fn key(view: &PartitionView, offset: Offset) -> Key {
    ((view.topic_id, view.partition, view.leader_epoch), offset)
}

fn index_bytes(indexes: &VecDeque<(RemoteSegment, Arc<SegmentMeta>)>) -> usize {
    indexes
        .iter()
        .map(|(_, meta)| size_of_val(meta.blocks.as_slice()) + size_of_val(meta.aborted.as_slice()))
        .sum()
}

impl Cache {
    fn now(&self) -> Duration {
        self.storage.0.clock.monotonic()
    }

    /// Returns the chunk that covers `offset`, or starts its download.
    pub(super) fn get(
        self: &Arc<Self>,
        view: &Arc<PartitionView>,
        segment: &RemoteSegment,
        offset: Offset,
    ) -> Result<Option<Arc<Downloaded>>, TieringError> {
        let mut chunks = lock(&self.chunks);
        let Some(chunk) = chunks.find(key(view, offset), self.now()) else {
            if !chunks.is_full() {
                self.start(&mut chunks, view, segment, offset);
            }
            return Ok(None);
        };
        match &chunk.state {
            State::Queued | State::Downloading => Ok(None),
            State::Ready { content, .. } => Ok(Some(content.clone())),
            State::Failed(error) => {
                chunk.is_consumed = true;
                Err(error.clone())
            }
        }
    }

    /// Notes a read of the chunk at `offset`, and starts the downloads of the chunks after it.
    pub(super) fn advance(
        self: &Arc<Self>,
        view: &Arc<PartitionView>,
        manifest: &Manifest,
        offset: Offset,
        is_consumed: bool,
    ) {
        let (mut chunks, now) = (lock(&self.chunks), self.now());
        let Some(chunk) = chunks.find(key(view, offset), now) else {
            return;
        };
        chunk.is_consumed = is_consumed;
        let (mut next, mut ahead) = (chunk.end, 0);
        if is_consumed {
            chunks.evict(now);
        }
        for _ in 0..READ_AHEAD_CHUNKS {
            let is_needed = ahead < READ_AHEAD_BYTES && next < view.reader.view().local_start();
            let Some(segment) = manifest.segments_from(next).first().filter(|_| is_needed) else {
                break;
            };
            if chunks.find(key(view, next), now).is_none() && chunks.may_read_ahead(now) {
                self.start(&mut chunks, view, segment, next);
            }
            let Some(chunk) = chunks.find(key(view, next), now) else {
                break;
            };
            next = chunk.end;
            ahead += match chunk.bytes {
                // Its index is not loaded yet. Only if the segment is one chunk is it known what follows.
                0 if segment.size_bytes as usize > CHUNK_BYTES => break,
                0 => segment.size_bytes as usize,
                bytes => bytes,
            };
        }
    }

    fn start(
        self: &Arc<Self>,
        chunks: &mut Chunks,
        view: &Arc<PartitionView>,
        segment: &RemoteSegment,
        offset: Offset,
    ) {
        let (now, id) = (self.now(), self.next_id.fetch_add(1, Ordering::Relaxed));
        let span = self
            .cached_index(segment)
            .map(|meta| Span::new(segment, &meta, offset, chunks.chunk_bytes(now)));
        let download = Download { view: view.clone(), segment: *segment, offset, id };
        let chunk = Chunk {
            id,
            end: span.as_ref().map_or(segment.end_offset, |span| span.end),
            bytes: span.as_ref().map_or(0, Span::memory_bytes),
            state: State::Queued,
            used_at: now,
            is_consumed: false,
            _download: TaskGuard::spawn(self.clone().run(download, span)),
        };
        chunks.all.insert(key(view, offset), chunk);
        chunks.evict(now);
    }

    async fn run(self: Arc<Self>, download: Download, span: Option<Span>) {
        let filled = catch_panic(self.fill(&download, span)).await;
        if let Err(error) = filled.unwrap_or_else(|panic| Err(TieringError::Other(panic))) {
            self.report(&download.view, download.offset, &error);
            self.change(&download, |chunk| {
                (chunk.state, chunk.bytes, chunk.used_at) = (State::Failed(error), 0, self.now());
            });
        }
        download.view.signal.notify();
    }

    async fn fill(&self, download: &Download, span: Option<Span>) -> Result<(), TieringError> {
        let Download { view, segment, offset, .. } = download;
        let span = match span {
            Some(span) => span,
            None => {
                let _permit = self.downloads.permit().await;
                let meta = self.index(view, segment).await?;
                let max_bytes = lock(&self.chunks).chunk_bytes(self.now());
                let span = Span::new(segment, &meta, *offset, max_bytes);
                self.change(download, |chunk| {
                    (chunk.end, chunk.bytes) = (span.end, span.memory_bytes())
                });
                span
            }
        };
        let memory = self.memory.acquire(span.memory_bytes() as u64).await;
        self.change(download, |chunk| chunk.state = State::Downloading);
        let _permit = self.downloads.permit().await;
        let content = Arc::new(self.download(view, segment, span).await?);
        self.storage.publish(view, |published| {
            published.unreadable.take_if(|one| {
                !one.error.is_lasting() || (*offset..content.span.end).contains(&one.offset)
            });
        });
        self.change(download, |chunk| {
            (chunk.end, chunk.used_at) = (content.span.end, self.now());
            chunk.state = State::Ready { content, _memory: memory };
        });
        Ok(())
    }

    fn change(&self, download: &Download, change: impl FnOnce(&mut Chunk)) {
        let mut chunks = lock(&self.chunks);
        let chunk = chunks.all.get_mut(&key(&download.view, download.offset));
        if let Some(chunk) = chunk.filter(|chunk| chunk.id == download.id) {
            change(chunk);
        }
        chunks.evict(self.now());
    }

    /// Counts and logs a failed read. It also appears in the partition's statistics.
    pub(super) fn report(&self, view: &PartitionView, offset: Offset, error: &TieringError) {
        if offset < view.log_start_offset() || view.is_closed() {
            return;
        }
        self.storage.counters().read_errors.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(partition = %view.reader.partition(), offset, %error, "failed to read from remote storage");
        self.storage
            .publish(view, |published| published.note_failed_read(offset, error, self.now()));
    }

    /// Downloads and verifies a span. The caller holds a download permit.
    pub(super) async fn download(
        &self,
        view: &PartitionView,
        segment: &RemoteSegment,
        span: Span,
    ) -> Result<Downloaded, TieringError> {
        let key = self.storage.partition(view).log_key(segment);
        self.downloads.spend(span.size_bytes()).await;
        let bytes = match span.size_bytes() {
            0 => Bytes::new(),
            _ => self.storage.store().get(&key, span.range()).await?,
        };
        self.storage.counters().downloaded_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let verified = self.blocking.run(move || span.verify(bytes)).await;
        verified.map_err(|reason| TieringError::corrupt(&key, reason))
    }

    fn cached_index(&self, segment: &RemoteSegment) -> Option<Arc<SegmentMeta>> {
        let mut indexes = lock(&self.indexes);
        let position = indexes.iter().rposition(|(cached, _)| cached == segment)?;
        let (_, meta) = indexes.remove(position)?;
        indexes.push_back((*segment, meta.clone()));
        Some(meta)
    }

    /// Returns a segment's `.meta` object without the producers. The caller holds a download permit.
    pub(super) async fn index(
        &self,
        view: &PartitionView,
        segment: &RemoteSegment,
    ) -> Result<Arc<SegmentMeta>, TieringError> {
        if let Some(meta) = self.cached_index(segment) {
            return Ok(meta);
        }
        let meta = self.storage.partition(view).meta(segment).await?;
        let meta = Arc::new(SegmentMeta { producers: Vec::new(), ..meta });
        let mut indexes = lock(&self.indexes);
        indexes.retain(|(cached, _)| cached != segment);
        indexes.push_back((*segment, meta.clone()));
        while indexes.len() > INDEXES_MAX
            || (indexes.len() > 1 && index_bytes(&indexes) > self.storage.0.cache_bytes / 8)
        {
            indexes.pop_front();
        }
        Ok(meta)
    }
}

#[ractor::async_trait]
impl Actor for RemoteCache {
    type Msg = Tick;
    type State = CacheState;
    type Arguments = (TieringContext, RemoteStorage);

    async fn pre_start(
        &self,
        myself: ActorRef<Tick>,
        arguments: Self::Arguments,
    ) -> Result<CacheState, ActorProcessingErr> {
        let (node, storage) = arguments;
        let memory = ByteBudget::new((storage.0.cache_bytes / 8 * 7) as u64);
        let cache = Arc::new(Cache {
            storage,
            blocking: node.blocking,
            downloads: Throttle::new(
                &node,
                "remote.log.reader.threads",
                "remote.log.manager.fetch.max.bytes.per.second",
            ),
            chunks: Mutex::new(Chunks::new(memory.capacity_bytes() as usize)),
            memory,
            indexes: Mutex::default(),
            next_id: AtomicU64::new(0),
        });
        *lock(&cache.storage.0.cache) = Arc::downgrade(&cache);
        let timer = TaskGuard::spawn(async move {
            while myself.cast(Tick).is_ok() {
                node.clock.sleep(TICK).await;
            }
        });
        Ok(CacheState { cache, _timer: timer })
    }

    async fn handle(
        &self,
        _: ActorRef<Tick>,
        _: Tick,
        state: &mut CacheState,
    ) -> Result<(), ActorProcessingErr> {
        let cache = &state.cache;
        cache.downloads.refresh();
        let mut chunks = lock(&cache.chunks);
        chunks.evict(cache.now());
        let held = chunks.all.values().filter(|one| !matches!(one.state, State::Queued));
        let bytes = held.map(|one| one.bytes).sum::<usize>() + index_bytes(&lock(&cache.indexes));
        cache.storage.counters().cache_bytes.store(bytes as u64, Ordering::Relaxed);
        Ok(())
    }
}
