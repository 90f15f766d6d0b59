//! Decodes the files of a partition directory for display, and reports corruption.
//!
//! | file | read as | checked |
//! |---|---|---|
//! | `.log` | batches | structure, CRC-32C, ascending offsets within the segment |
//! | `.index` | offsets and positions | ascending, each names a batch of the segment beside it |
//! | `.timeindex` | timestamps and offsets | ascending, each is the largest timestamp up to there |
//! | `.txnindex` | aborted transactions | ascending, each ends with a marker of the segment beside it |
//! | `.snapshot` | producers | length, CRC-32C |
//! | `leader-epoch-checkpoint` | epochs | format, ascending |
//! | `partition.metadata`, the checkpoints of a log directory | ids and offsets | format |
//!
//! Files that a deletion or a compaction renamed are read as their original type. Nothing is written.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use odeon_kernel::disk::{OpenMode, SharedDisk};
use odeon_model::{Offset, ProducerId, TopicPartition, Uuid};
use odeon_records::BatchHeader;

use crate::error::{At, LogError, Result};
use crate::format::checkpoint::{
    self, CLEANED_TO, HIGH_WATERMARK, LEADER_EPOCHS, LOG_START, LOST_RECORDS, PARTITION_METADATA,
    RECOVERY_POINT,
};
use crate::format::epoch_cache::{EpochCache, EpochEntry};
use crate::format::names::{
    CLEANED, DELETED, INDEX, LOG, SNAPSHOT, SWAP, TIME_INDEX, TXN_INDEX, parse_offset,
};
use crate::format::producer_snapshot;
use crate::format::producer_state::ProducerEntry;
use crate::format::scan::scan;
use crate::format::txn_index::AbortedTxn;

mod indexes;

/// An entry of a file, or a fault in it.
#[derive(Debug, Clone, PartialEq)]
pub enum Dumped {
    /// A valid batch.
    Batch {
        /// Where it begins in the file.
        position: u64,
        /// Its header.
        header: BatchHeader,
        /// The whole batch.
        bytes: Bytes,
    },
    /// An entry of an offset index.
    Position {
        /// The last offset of a batch.
        offset: Offset,
        /// Where the batch begins in the segment.
        position: u64,
    },
    /// An entry of a time index: no record up to that offset is later.
    Time {
        /// Milliseconds since 1970.
        timestamp: i64,
        /// The last offset of the batch that has it.
        offset: Offset,
    },
    /// A transaction that was aborted.
    Aborted(AbortedTxn),
    /// A producer's state.
    Producer {
        /// The producer's id.
        producer_id: ProducerId,
        /// Its state.
        entry: Box<ProducerEntry>,
    },
    /// A leader epoch.
    Epoch(EpochEntry),
    /// A topic's id.
    TopicId(Uuid),
    /// An offset of a partition.
    Checkpoint {
        /// The partition.
        partition: TopicPartition,
        /// The offset.
        offset: Offset,
    },
    /// A description of corruption.
    Fault(String),
}

/// Passes the entries of a file, or of each file in a partition directory, to `visit`.
/// A directory's unfinished compaction output is skipped. `begin` is called before each file.
///
/// # Errors
/// `UnknownFile` for a file of another kind; `Io`. Corruption within a file is a
/// [`Dumped::Fault`], and the rest of that file is not read.
pub fn dump(
    disk: &SharedDisk,
    path: &Path,
    begin: &mut dyn FnMut(&Path),
    visit: &mut dyn FnMut(Dumped),
) -> Result<()> {
    let entries = match disk.read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotADirectory || Kind::of(path).is_some() => {
            begin(path);
            return dump_file(disk, path, visit);
        }
        listed => listed.at("listing", path)?,
    };
    // Such a file may end in a partial batch, and recovery deletes it.
    let files = entries.into_iter().filter(|entry| !entry.is_dir && !entry.name.ends_with(CLEANED));
    let known: Vec<PathBuf> =
        files.map(|entry| path.join(entry.name)).filter(|path| Kind::of(path).is_some()).collect();
    if known.is_empty() {
        let path = path.to_owned();
        return Err(LogError::UnknownFile { path });
    }
    known.iter().try_for_each(|path| {
        begin(path);
        dump_file(disk, path, visit)
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Segment(Offset),
    Index(Offset),
    TimeIndex(Offset),
    TxnIndex,
    Snapshot,
    Epochs,
    Metadata,
    Offsets,
}

impl Kind {
    fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_string_lossy();
        let plain = [DELETED, CLEANED, SWAP]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(&name);
        let named = |suffix| parse_offset(plain, suffix);
        match plain {
            LEADER_EPOCHS => return Some(Self::Epochs),
            PARTITION_METADATA => return Some(Self::Metadata),
            RECOVERY_POINT | LOG_START | HIGH_WATERMARK | CLEANED_TO | LOST_RECORDS => {
                return Some(Self::Offsets);
            }
            _ => {}
        }
        (named(LOG).map(Self::Segment))
            .or_else(|| named(INDEX).map(Self::Index))
            .or_else(|| named(TIME_INDEX).map(Self::TimeIndex))
            .or_else(|| named(TXN_INDEX).map(|_| Self::TxnIndex))
            .or_else(|| named(SNAPSHOT).map(|_| Self::Snapshot))
    }
}

fn dump_file(disk: &SharedDisk, path: &Path, visit: &mut dyn FnMut(Dumped)) -> Result<()> {
    let kind = Kind::of(path).ok_or_else(|| LogError::UnknownFile { path: path.to_owned() })?;
    let read = match kind {
        Kind::Segment(base) => segment(disk, path, base, visit),
        Kind::Index(base) => indexes::offsets(disk, path, base, visit),
        Kind::TimeIndex(base) => indexes::times(disk, path, base, visit),
        Kind::TxnIndex => indexes::aborted(disk, path, visit),
        Kind::Snapshot => producers(disk, path, visit),
        Kind::Epochs => epochs(disk, path, visit),
        Kind::Metadata => {
            let folder = path.parent().unwrap_or(Path::new("."));
            let id = checkpoint::read_topic_id(disk, folder)?;
            visit(id.map_or(Dumped::Fault("no topic id".to_owned()), Dumped::TopicId));
            Ok(())
        }
        Kind::Offsets => {
            for (partition, offset) in checkpoint::read_offsets(disk, path)? {
                visit(Dumped::Checkpoint { partition, offset });
            }
            Ok(())
        }
    };
    match read {
        Err(LogError::Corrupt { detail, .. }) => {
            visit(Dumped::Fault(detail));
            Ok(())
        }
        other => other,
    }
}

fn segment(
    disk: &SharedDisk,
    path: &Path,
    base: Offset,
    visit: &mut dyn FnMut(Dumped),
) -> Result<()> {
    let file = disk.open(path, OpenMode::Read).at("opening", path)?;
    let offsets = base..=base.saturating_add(i64::from(i32::MAX));
    let found = scan(&*file, path, 0, offsets, |position, header, bytes| {
        visit(Dumped::Batch { position, header: *header, bytes: Bytes::copy_from_slice(bytes) });
        Ok(())
    })?;
    if let Some(fault) = found.fault {
        let left = file.len().at("reading the size of", path)? - found.valid_bytes;
        let at = found.valid_bytes;
        visit(Dumped::Fault(format!(
            "at byte {at}: {fault}; the remaining {left} bytes were not read"
        )));
    }
    Ok(())
}

fn producers(disk: &SharedDisk, path: &Path, visit: &mut dyn FnMut(Dumped)) -> Result<()> {
    let bytes = disk.read(path).at("reading", path)?;
    match producer_snapshot::decode(&bytes) {
        Ok(states) => {
            let mut all: Vec<_> = states.iter().collect();
            all.sort_by_key(|(id, _)| *id);
            for (producer_id, entry) in all {
                visit(Dumped::Producer { producer_id, entry: Box::new(entry.clone()) });
            }
        }
        Err(why) => visit(Dumped::Fault(why.to_owned())),
    }
    Ok(())
}

fn epochs(disk: &SharedDisk, path: &Path, visit: &mut dyn FnMut(Dumped)) -> Result<()> {
    let text = checkpoint::read_text(disk, path)?.unwrap_or_default();
    if text.is_empty() {
        return Ok(());
    }
    let malformed = |bad: checkpoint::Malformed| LogError::Corrupt {
        path: path.to_owned(),
        detail: bad.to_string(),
    };
    let lines = checkpoint::entries(&text).map_err(malformed)?.len();
    let epochs = EpochCache::parse(&text).map_err(malformed)?;
    for entry in epochs.entries() {
        visit(Dumped::Epoch(*entry));
    }
    if epochs.entries().len() != lines {
        visit(Dumped::Fault("epochs or offsets are not in ascending order".to_owned()));
    }
    Ok(())
}
