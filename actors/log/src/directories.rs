//! The log directories: loading, creating, moving, importing and deleting the logs in them.

pub(crate) mod journal_view;
pub(crate) mod manager;
pub(crate) mod source;
