//! The disk space that a broker keeps free of producers' records, and when a disk is almost full.

/// Returns the headroom of a disk of `total_bytes`: 64 MiB, or a twentieth of a small disk.
pub fn disk_headroom_bytes(total_bytes: u64) -> u64 {
    (total_bytes / 20).min(64 << 20)
}

/// Returns whether less than 5 % of a disk is free. Health then reports the disk, and new replicas prefer any other.
pub fn is_disk_almost_full(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes < total_bytes / 20
}
