//! The messages between the source and the sink of a copy.
//!
//! Each record of a table's topic is one [`Message`]: a version byte, followed by MessagePack. Structs are arrays, so
//! the order of their fields is part of the format.

mod schema;
#[cfg(test)]
mod tests;
mod values;

use std::sync::Arc;

use odeon_connect::{ConnectError, Result, Schema, Value};
use serde::{Deserialize, Serialize};

use super::digest::{Column, Digest};
use crate::TableId;

const VERSION: u8 = 1;
/// The deepest nesting of a message, which bounds the stack of its reader.
const MAX_DEPTH: usize = 48;

/// One record of a table's topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The table in the source.
    pub table: TableId,
    /// The identity of the source database. The sink writes nothing from another one without approval.
    pub origin: String,
    /// What happened.
    pub body: Body,
}

/// The content of a [`Message`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Body {
    /// Consecutive changes from the source's log.
    Changes {
        /// The columns of the rows.
        shape: Shape,
        /// The changes, in order.
        changes: Vec<RowChange>,
    },
    /// Starts a pass, and cancels the running one.
    Begin {
        /// The new pass.
        pass: Pass,
        /// The table's definition.
        shape: Shape,
        /// What the digests cover.
        columns: Vec<Column>,
    },
    /// Rows as the preceding changes have left them.
    Chunk {
        /// The id of the pass.
        pass: u64,
        /// The columns of the rows.
        shape: Shape,
        /// The rows.
        entries: Vec<Entry>,
    },
    /// Every row that exists has been listed or written since the pass began.
    End {
        /// The id of the pass.
        pass: u64,
        /// The number of its entries.
        keys: u64,
        /// Why the source may have rows that the pass could not see.
        hidden: Option<String>,
    },
    /// The source cannot read the table. It cancels the running pass.
    Unavailable {
        /// The cause and its remedy.
        reason: String,
    },
    /// An operator has approved what the sink holds back.
    Approve {
        /// The token from the table's status.
        token: String,
    },
}

/// The columns of a table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    /// A struct with a field for each column. It arrives without defaults, and with every field optional.
    #[serde(with = "schema")]
    pub schema: Arc<Schema>,
    /// The indexes of the key's fields.
    pub key: Vec<usize>,
}

/// A change from the source's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RowChange {
    /// An inserted or updated row.
    Write {
        /// A value for each column.
        #[serde(with = "values")]
        row: Vec<Value>,
        /// The indexes of the unchanged columns whose values the log lacks.
        unavailable: Vec<usize>,
    },
    /// A deleted row.
    Delete {
        /// Its key, in the order of [`Shape::key`].
        #[serde(with = "values")]
        key: Vec<Value>,
    },
    /// All rows were removed.
    Truncate,
}

/// A row that a pass has read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The row, or its key.
    pub values: Values,
    /// `None` if the row's place among the changes is uncertain. It then counts as unchecked.
    pub digest: Option<Digest>,
}

/// What an [`Entry`] has of its row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Values {
    /// The key, in the order of [`Shape::key`].
    Key(#[serde(with = "values")] Vec<Value>),
    /// A value for each column, which a repair may write.
    Row(#[serde(with = "values")] Vec<Value>),
}

/// One reading of a whole table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// A number that no other pass of the table has had.
    pub id: u64,
    /// What the sink does about a difference.
    pub kind: Kind,
    /// The highest ticket of the requests that this pass serves.
    pub ticket: u64,
    /// When the source began it, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The number of rows according to the source's statistics.
    pub estimated_rows: Option<u64>,
}

/// What a pass does about a difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Counts it.
    Verify,
    /// Corrects it. The first load is a repair.
    Repair,
}

/// A signal to a copy's source, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Request {
    /// Queues verifications.
    Verify {
        /// Names of the form `NAMESPACE.TABLE`. An empty list means all.
        tables: Vec<String>,
        /// A number that the results will have.
        ticket: u64,
    },
    /// Queues repairs.
    Repair {
        /// Names of the form `NAMESPACE.TABLE`, or of topics. An empty list means all.
        tables: Vec<String>,
        /// A number that the results will have, or 0 in the sink's own requests.
        ticket: u64,
    },
    /// Sends [`Body::Approve`].
    Approve {
        /// A name of the form `NAMESPACE.TABLE`.
        table: String,
        /// The token from the table's status.
        token: String,
    },
}

impl Message {
    /// The value of the message's record.
    ///
    /// # Errors
    /// The message is too large for MessagePack.
    pub fn encode(&self) -> Result<Vec<u8>> {
        let mut bytes = vec![VERSION];
        rmp_serde::encode::write(&mut bytes, self).map_err(ConnectError::fatal)?;
        Ok(bytes)
    }

    /// Reads a record's value. The rows and keys of the result have the lengths that their shape states.
    ///
    /// # Errors
    /// The bytes are not a message of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let [VERSION, content @ ..] = bytes else {
            return Err(ConnectError::fatal("the record is not in a known format of odeon copy"));
        };
        let mut reader = rmp_serde::Deserializer::from_read_ref(content);
        reader.set_max_depth(MAX_DEPTH);
        // The parser's error could quote a value.
        let message = Self::deserialize(&mut reader).ok().filter(|message| message.body.is_valid());
        message
            .ok_or_else(|| ConnectError::fatal("the record is not a valid message of odeon copy"))
    }
}

impl Body {
    fn is_valid(&self) -> bool {
        let (Self::Changes { shape, .. } | Self::Begin { shape, .. } | Self::Chunk { shape, .. }) =
            self
        else {
            return true;
        };
        let width = shape.schema.fields().len();
        let has_lengths = match self {
            Self::Changes { changes, .. } => changes.iter().all(|change| match change {
                RowChange::Write { row, .. } => row.len() == width,
                RowChange::Delete { key } => key.len() == shape.key.len(),
                RowChange::Truncate => true,
            }),
            Self::Chunk { entries, .. } => entries.iter().all(|entry| match &entry.values {
                Values::Row(row) => row.len() == width,
                Values::Key(key) => key.len() == shape.key.len(),
            }),
            _ => true,
        };
        // A delete without a key would match every row.
        has_lengths && !shape.key.is_empty() && shape.key.iter().all(|index| *index < width)
    }
}
