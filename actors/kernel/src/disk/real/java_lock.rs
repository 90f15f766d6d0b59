//! Adds the kind of lock that Java takes, so that Apache Kafka and a node never share a directory.
//!
//! On Linux's local file systems, that `fcntl` lock is independent of `flock`. NFS and SMB implement both with one
//! mechanism, so the two conflict even within a process, and `flock` is enough. A probe distinguishes the cases.

use std::fs::File;
use std::io;

use rustix::fs::FlockOperation::{self, NonBlockingLockExclusive, NonBlockingUnlock};
use rustix::io::{Errno, Result};

/// Locks `file`, which already has an `flock`, against Java. `WouldBlock` if another process holds it.
pub(super) fn add(file: &File) -> io::Result<()> {
    let added = add_with(
        |operation| rustix::fs::flock(file, operation),
        |operation| rustix::fs::fcntl_lock(file, operation),
    );
    if is_conflict(added) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(added?) }
}

fn add_with(
    flock: impl Fn(FlockOperation) -> Result<()>,
    fcntl: impl Fn(FlockOperation) -> Result<()>,
) -> Result<()> {
    let both = fcntl(NonBlockingLockExclusive);
    if !is_conflict(both) {
        return both;
    }
    // A conflict that remains without the `flock` is with another process.
    flock(NonBlockingUnlock)?;
    fcntl(NonBlockingLockExclusive)?;
    let both = flock(NonBlockingLockExclusive);
    if !is_conflict(both) {
        return both;
    }
    // Keep the `flock`, because closing any descriptor of the file would release the other kind.
    fcntl(NonBlockingUnlock)?;
    flock(NonBlockingLockExclusive)
}

fn is_conflict(result: Result<()>) -> bool {
    matches!(result, Err(Errno::ACCESS | Errno::AGAIN))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns whether the `flock` and the `fcntl` lock are held in the end. Java's lock outlasts `java_calls` calls.
    fn held(kinds_conflict: bool, java_calls: u32) -> Result<(bool, bool)> {
        let (flock, fcntl, calls) = (Cell::new(true), Cell::new(false), Cell::new(0));
        let apply = |operation: FlockOperation, own: &Cell<bool>, other: &Cell<bool>| {
            let locks = operation == NonBlockingLockExclusive;
            if locks && kinds_conflict && other.get() {
                return Err(Errno::ACCESS);
            }
            own.set(locks);
            Ok(())
        };
        add_with(
            |operation| apply(operation, &flock, &fcntl),
            |operation| match calls.replace(calls.get() + 1) < java_calls {
                true => Err(Errno::AGAIN),
                false => apply(operation, &fcntl, &flock),
            },
        )?;
        Ok((flock.get(), fcntl.get()))
    }

    #[test]
    fn a_node_does_not_lock_itself_out_where_both_kinds_conflict() {
        assert_eq!(held(true, 0), Ok((true, false)));
        assert_eq!(held(false, 0), Ok((true, true)));
    }

    #[test]
    fn the_lock_of_another_process_is_not_mistaken_for_the_nodes_own() {
        assert_eq!(held(false, u32::MAX), Err(Errno::AGAIN));
        assert_eq!(held(true, u32::MAX), Err(Errno::AGAIN));
        assert_eq!(held(false, 1), Ok((true, true)), "Java exits during the probe");
    }
}
