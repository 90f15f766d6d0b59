//! How operators lay their state out in stores of bytes. `docs/internals/streams.md` has a table of the layouts.

pub(crate) mod cache;
pub(crate) mod codec;
pub(crate) mod due_queue;
pub(crate) mod growth;
pub(crate) mod nulls;
pub(crate) mod rows;
pub(crate) mod timeline;
pub(crate) mod value;
pub(crate) mod versions;
