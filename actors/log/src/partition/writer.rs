//! Appends to a log in two steps: batches are staged one by one and written together.
//!
//! Staging assigns offsets, detects duplicates and plans segment rolls in memory. Writing is one vectored write for
//! each segment. Both steps reject a writer whose lease is not the newest.

use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use odeon_kernel::locks::{lock, read};
use odeon_model::{LeaderEpoch, Offset};
use odeon_records::{BatchHeader, ControlRecord, Limits, PreparedBatch, records};

use crate::config::LogConfig;
use crate::error::{LogError, Result};
use crate::format::producer_snapshot;
use crate::format::producer_state::{Check, ProducerStates};
use crate::format::txn_index::TxnStep;
use crate::lease::Lease;
use crate::partition::accept_loss::end_mark;
use crate::partition::log::Log;
use crate::partition::segment::relative;
use crate::partition::shared::{Core, Opening, Projected, Shared, StagedBatch};

/// The source of a batch, which determines the fields that are checked and assigned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A producer. Offsets and the leader epoch are assigned, and sequences are checked. A transactional batch must
    /// belong to a transaction that is open in this log.
    Client,
    /// As `Client`, but the coordinator has verified the transaction, so the batch may start it.
    Verified,
    /// A coordinator on this node. As `Verified`, but sequences need not be consecutive.
    Coordinator,
    /// A transaction's coordinator that raised the producer's epoch for the marker (KIP-1228).
    BumpedMarker,
    /// The partition's leader: the batch is kept as it is and must continue the log.
    Replica,
}

/// The result of [`LogWriter::stage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Staged {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset of its last record: the batch is readable once the high watermark passes it.
    pub last_offset: Offset,
    /// Its largest timestamp, milliseconds.
    pub max_timestamp: i64,
    /// The batch was in the log (or staged) already; these are the original's offsets.
    pub duplicate: bool,
}

/// The one writer of a log, as long as its lease is the newest. Clones have the same lease.
#[derive(Debug, Clone)]
pub struct LogWriter {
    pub(crate) shared: Arc<Shared>,
    pub(crate) lease: Lease,
}

impl LogWriter {
    pub(crate) fn new(shared: Arc<Shared>, lease: Lease) -> Self {
        Self { shared, lease }
    }

    /// The lease it holds.
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// The offset that the next staged batch gets.
    pub fn staged_end(&self) -> Offset {
        lock(&self.shared.core).next_offset
    }

    /// The log it writes.
    pub fn log(&self) -> Log {
        Log { shared: self.shared.clone() }
    }

    /// Locks the core if this writer may still write.
    pub(crate) fn core(&self) -> Result<MutexGuard<'_, Core>> {
        self.shared.check_usable()?;
        let core = lock(&self.shared.core);
        match core.lease {
            Some(current) if current == self.lease => Ok(core),
            current => Err(LogError::Fenced {
                partition: self.shared.partition.clone(),
                held: self.lease,
                current: current.unwrap_or(self.lease),
            }),
        }
    }

    /// Records that the lease's leader epoch starts at the log end. Call it when leadership starts. The epoch is not
    /// stored until it has a record.
    ///
    /// # Errors
    /// `Fenced`, `StaleEpoch`, `Closed`, `Offline`.
    pub fn begin_epoch(&mut self) -> Result<()> {
        let core = self.core()?;
        let epoch = self.lease.leader_epoch;
        self.log().reader().check_last_epoch(epoch)?;
        let latest = read(&self.shared.epochs).latest();
        if let Some(latest) = latest.filter(|latest| latest.epoch > epoch) {
            let partition = self.shared.partition.clone();
            return Err(LogError::StaleEpoch { partition, epoch, latest: latest.epoch });
        }
        self.shared.assign_epoch(epoch, core.next_offset);
        Ok(())
    }

    /// Checks a batch, assigns its offsets and buffers it for [`LogWriter::write`].
    ///
    /// # Errors
    /// `Fenced`; `RecordListTooLarge`; `OutOfOrderSequence`, `InvalidProducerEpoch`, `CoordinatorFenced`,
    /// `InvalidTxnState`; `TooManyProducers`; `UnexpectedOffset` for a replica's batch; `Closed`; `Offline`. An error
    /// stages nothing.
    pub fn stage(&mut self, mut batch: PreparedBatch, origin: Origin) -> Result<Staged> {
        let config = self.shared.config();
        let mut core = self.core()?;
        let core = &mut *core;
        if origin != Origin::Replica {
            self.check_size(&batch, &config)?;
        }
        let offset = core.next_offset;
        if origin == Origin::Replica {
            self.check_continues(batch.header(), offset)?;
        } else {
            // `begin_epoch` rejects such a leader.
            debug_assert!(
                self.latest_epoch() <= Some(self.lease.leader_epoch),
                "a leader appends in an epoch that has ended"
            );
            batch.set_base_offset(offset);
            batch.set_leader_epoch(self.lease.leader_epoch);
        }
        let header = *batch.header();
        let control = control_record(&batch);
        if origin != Origin::Replica && header.has_producer_id() {
            let imported_to = lock(&self.shared.copies).provenance.imported_to;
            core.producers.forget_imported(&header, imported_to);
        }
        if let Some(original) = self.check_producer(&core.producers, &header, &control, origin)? {
            return Ok(original);
        }
        let is_client = matches!(origin, Origin::Client | Origin::Verified);
        if is_client && header.has_producer_id() && !core.admits_producer(&header) {
            return Err(LogError::TooManyProducers {
                partition: self.shared.partition.clone(),
                max: core.producer_charge.limit().max(),
            });
        }
        let opens = self.plan(core, &header, &config)?;
        if let Some(recent) = &core.recent_producers
            && header.has_producer_id()
        {
            recent.insert(header.producer_id);
        }
        let undo = header
            .has_producer_id()
            .then(|| (header.producer_id, core.producers.get(header.producer_id).cloned()));
        let txn = apply_to_producers(&mut core.producers, &header, control.as_ref());
        core.charge_producers();
        core.next_offset = header.next_offset();
        core.staged.push(StagedBatch { batch, undo, opens, txn });
        Ok(Staged {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp,
            duplicate: false,
        })
    }

    fn check_size(&self, batch: &PreparedBatch, config: &LogConfig) -> Result<()> {
        let (size_bytes, max_bytes) = (batch.size_bytes(), config.segment_bytes as usize);
        if size_bytes > max_bytes {
            let partition = self.shared.partition.clone();
            return Err(LogError::RecordListTooLarge { partition, size_bytes, max_bytes });
        }
        Ok(())
    }

    fn check_continues(&self, header: &BatchHeader, log_end: Offset) -> Result<()> {
        if header.base_offset < log_end || header.last_offset_delta < 0 {
            return Err(LogError::UnexpectedOffset {
                partition: self.shared.partition.clone(),
                base_offset: header.base_offset,
                log_end,
            });
        }
        Ok(())
    }

    fn check_producer(
        &self,
        producers: &ProducerStates,
        header: &BatchHeader,
        control: &Option<ControlRecord>,
        origin: Origin,
    ) -> Result<Option<Staged>> {
        if !header.has_producer_id() || origin == Origin::Replica {
            return Ok(None);
        }
        let check = match control {
            Some(control) => {
                producers.check_marker(header, control, origin == Origin::BumpedMarker)
            }
            None => producers.check(header, origin != Origin::Client),
        };
        let (partition, producer_id) = (self.shared.partition.clone(), header.producer_id);
        let offset = header.base_offset;
        match check {
            Check::Fresh => Ok(None),
            Check::Duplicate(original) => Ok(Some(Staged {
                base_offset: original.base_offset(),
                last_offset: original.last_offset,
                max_timestamp: original.timestamp,
                duplicate: true,
            })),
            // The original marker's offset is unknown, but it is at most the previous offset.
            Check::Ended => Ok(Some(Staged {
                base_offset: offset - 1,
                last_offset: offset - 1,
                max_timestamp: -1,
                duplicate: true,
            })),
            Check::NotInTransaction => {
                Err(LogError::InvalidTxnState { partition, producer_id, offset })
            }
            Check::Gap(_) if origin == Origin::Coordinator => Ok(None),
            Check::Gap(current) => Err(LogError::OutOfOrderSequence {
                partition,
                producer_id,
                offset,
                incoming: header.base_sequence,
                current,
            }),
            Check::OldEpoch(current) => Err(LogError::InvalidProducerEpoch {
                partition,
                producer_id,
                offset,
                incoming: header.producer_epoch,
                current,
            }),
            Check::OldCoordinator(current) => {
                let incoming = match control {
                    Some(
                        ControlRecord::Abort { coordinator_epoch }
                        | ControlRecord::Commit { coordinator_epoch },
                    ) => *coordinator_epoch,
                    _ => -1,
                };
                Err(LogError::CoordinatorFenced { partition, producer_id, incoming, current })
            }
        }
    }

    /// Decides whether the batch starts a new segment, and adds it to the projection.
    fn plan(
        &self,
        core: &mut Core,
        header: &BatchHeader,
        config: &LogConfig,
    ) -> Result<Option<Opening>> {
        let size = header.size_bytes() as u64;
        let snapshot = if !core.projected.exists {
            Some(None)
        } else if self.must_roll(&mut core.projected, header, config)? {
            Some(Some(producer_snapshot::encode(&core.producers)))
        } else {
            None
        };
        let near = relative(header.last_offset(), core.next_offset).is_some();
        let base_offset = if near { core.next_offset } else { header.base_offset };
        let opens = snapshot.map(|snapshot| Opening { base_offset, snapshot });
        if opens.is_some() {
            core.projected = Projected { exists: true, base_offset, ..Projected::default() };
        }
        let projected = &mut core.projected;
        if projected.size == 0 {
            projected.first_timestamp = Some(header.max_timestamp);
        }
        projected.size += size;
        projected.batches += 1;
        Ok(opens)
    }

    fn must_roll(
        &self,
        projected: &mut Projected,
        header: &BatchHeader,
        config: &LogConfig,
    ) -> Result<bool> {
        if relative(header.last_offset(), projected.base_offset).is_none() {
            return Ok(true);
        }
        if projected.size == 0 {
            return Ok(false);
        }
        if projected.size + header.size_bytes() as u64 > u64::from(config.segment_bytes) {
            return Ok(true);
        }
        // Staged batches have no index entries yet. Each adds at most one.
        let (mut offsets, mut times) = (projected.batches, projected.batches);
        let age = config.roll_age_ms(self.shared.jitter_seed, projected.base_offset);
        let active = self.shared.segments().last().cloned();
        if let Some(active) = active.filter(|s| s.base_offset == projected.base_offset) {
            offsets += active.index.len()?;
            times += active.time_index.len()?;
            if projected.first_timestamp.is_none() {
                projected.first_timestamp = active.first_timestamp()?;
            }
            // Timestamps never span `age` if they are missing, constant or decreasing, or if the first is in the
            // future.
            if active.size() > 0 && active.age_ms(self.shared.clock.now_ms())? > age {
                return Ok(true);
            }
        }
        if offsets >= config.max_index_entries() || times >= config.max_time_entries() {
            return Ok(true);
        }
        let first = projected.first_timestamp.filter(|first| *first >= 0);
        Ok(first.is_some_and(|first| header.max_timestamp.saturating_sub(first) > age))
    }

    /// Removes the producers that have been idle for `producer.id.expiration.ms`. Returns their number.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn expire_producers(&mut self, now_ms: i64) -> Result<usize> {
        let expiration_ms = self.shared.config().producer_id_expiration_ms;
        let mut core = self.core()?;
        // Dropping a staged batch would restore its producer's earlier state.
        if core.staged.is_empty() {
            let expired = core.producers.expire(now_ms, expiration_ms);
            core.charge_producers();
            Ok(expired)
        } else {
            Ok(0)
        }
    }

    /// Returns whether the log has the state of a producer, against which its next batch is checked.
    pub fn knows_producer(&self, producer_id: i64) -> bool {
        lock(&self.shared.core).producers.get(producer_id).is_some()
    }

    /// Returns whether a producer has an open transaction in the log.
    pub fn is_in_transaction(&self, producer_id: i64) -> bool {
        let core = lock(&self.shared.core);
        let producer = core.producers.get(producer_id);
        producer.is_some_and(|producer| producer.current_txn_first_offset.is_some())
    }

    /// Returns a copy of the producer state, for DescribeProducers.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn producers(&self) -> Result<ProducerStates> {
        Ok(self.core()?.producers.clone())
    }

    /// The newest epoch known to the log.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        read(&self.shared.epochs).latest().map(|entry| entry.epoch)
    }
}

fn control_record(batch: &PreparedBatch) -> Option<ControlRecord> {
    if !batch.header().is_control() {
        return None;
    }
    read_control(&batch.to_bytes())
}

pub(crate) fn read_control(batch: &Bytes) -> Option<ControlRecord> {
    let record = records(batch, Limits::default()).next()?.ok()?;
    ControlRecord::parse(record.key.as_deref(), record.value.as_deref()).ok()
}

/// Applies a batch to the producer state without checking it. Returns a step if it starts or ends a transaction.
pub(crate) fn apply_to_producers(
    producers: &mut ProducerStates,
    header: &BatchHeader,
    control: Option<&ControlRecord>,
) -> Option<TxnStep> {
    if !header.has_producer_id() {
        return None;
    }
    match control {
        Some(control) => producers.apply_marker(header, control),
        None if header.is_control() => None,
        None => producers.apply(header),
    }
}

// Appends another cluster's batches at their own offsets. They are staged as a follower's are, in the leader's epoch.
//
// Offsets may have gaps. The writer puts an empty batch into a gap wherever replicas or recovery would misread it.

impl LogWriter {
    /// Stages a mirror's batch, of which only the leader epoch changes. Each 2^31 offsets before it cost a segment.
    ///
    /// # Errors
    /// `UnexpectedOffset` if it starts before the staged end; `Fenced`, `Closed`, `Offline`. Empty batches before it
    /// may then be staged.
    pub fn stage_mirrored(&mut self, mut batch: PreparedBatch) -> Result<()> {
        let header = *batch.header();
        loop {
            let end = self.staged_end();
            if header.base_offset <= end {
                break;
            }
            let epoch = self.log().reader().latest_epoch();
            if epoch.is_none_or(|epoch| epoch.start_offset == end) {
                // Followers start an epoch at its first batch. If that were after the gap, they would not truncate an
                // earlier leader's uncommitted batches in the gap once they lead.
                self.stage_empty(end + 1)?;
            } else if relative(header.last_offset(), end).is_none() {
                // A segment spans 2^31 offsets, and recovery takes a gap between two segments for lost records.
                self.stage_empty(header.base_offset.min(end.saturating_add(1 << 31)))?;
            } else {
                break;
            }
        }
        batch.set_leader_epoch(self.lease.leader_epoch);
        self.stage(batch, Origin::Replica).map(drop)
    }

    /// Stages an empty batch that ends at `end`, unless the log reaches that offset already.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn advance_to(&mut self, end: Offset) -> Result<()> {
        if end <= self.staged_end() {
            return Ok(());
        }
        let empty = self.prepare(end_mark(end, self.lease.leader_epoch))?;
        self.stage_mirrored(empty)
    }

    fn stage_empty(&mut self, end: Offset) -> Result<()> {
        let empty = self.prepare(end_mark(end, self.lease.leader_epoch))?;
        self.stage(empty, Origin::Replica).map(drop)
    }

    /// Forgets the producers without an open transaction, if half of the node's limit is used and `is_copy` holds.
    ///
    /// A first copy brings all producers of the source's history within minutes. They do not write here, but would
    /// take the memory and the limit that local producers need.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn shed_producers(&mut self, is_copy: impl FnOnce() -> bool) -> Result<()> {
        let mut core = self.core()?;
        let limit = core.producer_charge.limit();
        // Dropping a staged batch would restore its producer's earlier state.
        if limit.used() >= limit.max() / 2 && core.staged.is_empty() && is_copy() {
            core.producers.expire(self.shared.clock.now_ms(), 0);
            core.charge_producers();
        }
        Ok(())
    }
}
