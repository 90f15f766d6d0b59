//! Offline inspection of log files.

pub(crate) mod dump;
