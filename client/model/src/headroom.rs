//! The disk space that a broker keeps free of producers' records.

/// Returns the headroom of a disk of `total_bytes`: 64 MiB, or a twentieth of a small disk.
pub fn disk_headroom_bytes(total_bytes: u64) -> u64 {
    (total_bytes / 20).min(64 << 20)
}
