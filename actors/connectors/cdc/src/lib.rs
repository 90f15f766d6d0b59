//! Debezium's change events and transforms for Odeon Connect.
//!
//! The crate holds what the change data capture (CDC) sources share. It does no I/O.
//!
//! | A source | uses |
//! |---|---|
//! | flattens the common keys into its configuration, and checks them | [`CommonConfig`], which gives [`Settings`] |
//! | maps column types to schemas and values | [`logical`], [`temporal`], [`DecimalMode`], [`BinaryMode`] |
//! | describes each captured table once | [`Emitter::table`] |
//! | turns row changes into records | [`Emitter::emit`], into [`Events`] |
//! | marks and resumes a snapshot | [`SnapshotMarker`], [`SnapshotPosition`] |
//! | reads tables again while it streams, on a signal or to repair a topic | [`Incremental`], [`Chunk`] |
//! | counts values that a default setting changes | [`Losses`] |
//! | reports a table that it cannot capture, and continues with the others | [`Problems`] |

mod chunk;
mod config;
pub mod copy;
mod emitter;
mod filter;
mod incremental;
pub mod logical;
mod losses;
mod modes;
mod names;
mod problems;
mod settings;
mod signal;
mod snapshot;
pub mod stored;
mod table;
pub mod temporal;
#[cfg(test)]
mod tests;
mod transactions;
mod transforms;
pub mod unavailable;
mod unsupported;

pub use chunk::Chunk;
pub use config::{CommonConfig, OtherKeys, SnapshotMode};
pub use emitter::{Change, Emitter, Events, Origin, Unavailable};
pub use filter::NameFilter;
pub use incremental::{ChunkRequest, Incremental, Rows};
pub use losses::{Loss, Losses};
pub use modes::{BinaryMode, DecimalFormat, DecimalMode};
pub use problems::Problems;
pub use settings::{Flavor, Settings};
pub use snapshot::{SnapshotMark, SnapshotMarker, SnapshotPosition};
pub use table::{Column, Table, TableId};
pub use transforms::{envelope_schema, plugins};
pub use unsupported::reject_unsupported;
