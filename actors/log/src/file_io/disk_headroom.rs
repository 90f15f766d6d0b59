//! Disk space that producers may never use, and compaction only in part. When a topic has filled the disk, the node can
//! still write Raft votes, metadata and committed offsets, so an operator can delete data. Internal topics leave the
//! last eighth of the headroom to metadata, checkpoints and retention.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use odeon_model::disk_headroom_bytes;

/// The most bytes that are written between two queries of the free space.
const KNOWN_BYTES: u64 = 16 << 20;

/// The bytes that records may use before the free space is queried again.
#[derive(Debug, Default)]
pub(crate) struct Headroom {
    known_bytes: AtomicU64,
    is_internal: bool,
}

impl Headroom {
    /// Returns the limit for committed offsets and transaction state.
    pub(crate) fn for_internal_topics() -> Self {
        Self { is_internal: true, ..Self::default() }
    }

    /// Takes `bytes` for records. `space` queries the disk's free and total bytes.
    ///
    /// # Errors
    /// `StorageFull` if the write would use the headroom. It is allowed if the query fails.
    pub(crate) fn take(
        &self,
        bytes: u64,
        space: impl FnOnce() -> io::Result<(u64, u64)>,
    ) -> io::Result<()> {
        let take = |known: u64| known.checked_sub(bytes);
        let (set, get) = (Ordering::Relaxed, Ordering::Relaxed);
        if self.known_bytes.fetch_update(set, get, take).is_ok() {
            return Ok(());
        }
        let Ok((free, total)) = space() else {
            return Ok(());
        };
        let kept = disk_headroom_bytes(total);
        let left = left(bytes, free, if self.is_internal { kept / 8 } else { kept })?;
        // Other writers use the same free space, so count on only a part of it.
        let known = KNOWN_BYTES.min(left / 4);
        // Records use up the space that internal topics have counted on, so these check again before the headroom ends.
        let known = if self.is_internal { known.min(kept / 4) } else { known };
        self.known_bytes.store(known, Ordering::Relaxed);
        Ok(())
    }
}

/// Checks that compaction may write `bytes`. It may use most of the headroom, because it frees space in the end.
/// `space` has the free and total bytes.
///
/// # Errors
/// As [`Headroom::take`].
pub(crate) fn borrow(bytes: u64, space: io::Result<(u64, u64)>) -> io::Result<()> {
    let Ok((free, total)) = space else {
        return Ok(());
    };
    left(bytes, free, disk_headroom_bytes(total) / 4).map(drop)
}

/// Returns whether less than twice the headroom is free. `space` has the free and total bytes.
pub(crate) fn is_low(space: io::Result<(u64, u64)>) -> bool {
    space.is_ok_and(|(free, total)| free < 2 * disk_headroom_bytes(total))
}

/// Returns the free bytes that remain above `kept` after a write of `bytes`.
fn left(bytes: u64, free: u64, kept: u64) -> io::Result<u64> {
    free.saturating_sub(kept).checked_sub(bytes).ok_or_else(|| {
        let message = format!(
            "{} MB are free, of which {} MB are reserved for metadata and log maintenance",
            free / 1_000_000,
            kept.div_ceil(1_000_000)
        );
        io::Error::new(io::ErrorKind::StorageFull, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn records_never_use_the_headroom() {
        let headroom = Headroom::default();
        let mut free = 200 * MB;
        let mut taken = 0;
        while headroom.take(MB, || Ok((free, 100_000 * MB))).is_ok() {
            taken += MB;
            free -= MB;
        }
        assert_eq!((taken, free), (136 * MB, 64 * MB));
        assert!(headroom.take(1, || Ok((free, 100_000 * MB))).is_err());
        assert!(headroom.take(MB, || Ok((free + MB, 100_000 * MB))).is_ok());
    }

    #[test]
    fn a_small_disk_keeps_a_small_part() {
        let headroom = Headroom::default();
        assert!(headroom.take(96, || Ok((100, 100))).is_err());
        assert!(headroom.take(95, || Ok((100, 100))).is_ok());
        assert!(borrow(99, Ok((100, 100))).is_ok() && borrow(100, Ok((100, 100))).is_err());
    }

    #[test]
    fn free_space_is_not_queried_for_every_write() {
        let headroom = Headroom::default();
        let mut asked = 0;
        for _ in 0..64 {
            let space = || {
                asked += 1;
                Ok((u64::MAX, u64::MAX))
            };
            headroom.take(MB, space).unwrap();
        }
        assert_eq!(asked, 4);
    }
}
