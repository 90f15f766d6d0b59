//! The requests about share groups.
