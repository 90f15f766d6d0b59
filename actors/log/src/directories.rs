//! The log directories: loading, creating, moving, importing and deleting the logs in them.

pub(crate) mod manager;
pub(crate) mod source;
