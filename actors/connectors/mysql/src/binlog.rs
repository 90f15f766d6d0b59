//! The binlog's formats: events, table maps, rows and binary JSON.

pub(crate) mod dump;
pub(crate) mod event;
pub(crate) mod json;
mod json_diff;
mod metadata;
pub(crate) mod rows;
pub(crate) mod scan;
pub(crate) mod table_map;
#[cfg(test)]
mod tests;
