//! File I/O shared by all logs: the cache of open files, read buffers, index and checkpoint files, the journal, and
//! the health, free space and concurrency limits of a directory's disk.

pub(crate) mod buffers;
pub(crate) mod checkpoints;
pub(crate) mod dir;
pub(crate) mod disk_headroom;
pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod journal;
pub(crate) mod quarantine;
pub(crate) mod read_window;
pub(crate) mod stalls;
pub(crate) mod tail;
pub(crate) mod topic_id;
pub(crate) mod write_path;
