//! What a worker's program shares with the `odeon` binary: logs, signals and configuration files. Not a stable API.

pub mod logging;
pub mod printable;
pub mod signal;
pub mod text_file;
