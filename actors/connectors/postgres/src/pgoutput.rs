//! The messages of the replication stream, and of version 1 of the `pgoutput` plugin inside them.
//!
//! In version 1 the server sends whole transactions in commit order, so nothing has to be buffered here.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use odeon_connect::{ConnectError, Result};

use crate::position::Lsn;

/// The microseconds from the Unix epoch to PostgreSQL's, 2000-01-01.
const EPOCH_US: i64 = 946_684_800_000_000;

/// One value of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cell {
    Null,
    /// A value that is stored out of line (TOAST) and that an update did not change.
    Unchanged,
    Text(Bytes),
}

impl Cell {
    pub(crate) fn text(&self) -> Option<&Bytes> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// A message of the plugin, with its position.
    Data(Lsn, Bytes),
    /// Every transaction that committed before `sent` has been sent.
    Keepalive { sent: Lsn, wants_reply: bool },
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Logical {
    Begin {
        xid: u32,
        /// The position of the commit record.
        commit: Lsn,
        commit_time_us: i64,
    },
    /// `end` is the position after the commit record.
    Commit {
        end: Lsn,
    },
    /// The transaction was replicated from another server.
    Origin {
        lsn: Lsn,
        name: String,
    },
    Relation(Relation),
    /// An insert, update or delete. [`row_change`] decodes the rest, if the table is captured.
    Row {
        relation: u32,
        kind: u8,
        rest: Bytes,
    },
    Truncate(Vec<u32>),
    /// The name of a type, or of a domain's base type. The schema of a built-in type is empty.
    Type {
        oid: u32,
        schema: String,
        name: String,
    },
    /// A message of an application.
    Ignored,
}

/// A table as it was when the following changes were made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Relation {
    pub(crate) oid: u32,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// `pg_class.relreplident`.
    pub(crate) identity: u8,
    pub(crate) columns: Vec<RelationColumn>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RelationColumn {
    pub(crate) name: String,
    /// Whether the column is part of the replica identity, and so of an old row.
    pub(crate) is_identity: bool,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
}

/// An old row has values only in the columns of the replica identity.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RowChange {
    Insert(Vec<Cell>),
    Update { old: Option<Vec<Cell>>, new: Vec<Cell> },
    Delete(Vec<Cell>),
}

/// Decodes the body of a `CopyData` message.
pub(crate) fn frame(body: Bytes) -> Result<Frame> {
    decode(body, |input| match input.try_get_u8().ok()? {
        b'w' => {
            let lsn = Lsn(input.try_get_u64().ok()?);
            take(input, 16)?;
            Some(Frame::Data(lsn, std::mem::take(input)))
        }
        b'k' => {
            let sent = Lsn(input.try_get_u64().ok()?);
            let wants_reply = take(input, 9)?[8] != 0;
            Some(Frame::Keepalive { sent, wants_reply })
        }
        _ => None,
    })
}

pub(crate) fn logical(data: Bytes) -> Result<Logical> {
    decode(data, |input| {
        Some(match input.try_get_u8().ok()? {
            b'B' => {
                let commit = Lsn(input.try_get_u64().ok()?);
                let commit_time_us = input.try_get_i64().ok()?.saturating_add(EPOCH_US);
                let xid = input.try_get_u32().ok()?;
                Logical::Begin { xid, commit, commit_time_us }
            }
            b'C' => {
                take(input, 9)?;
                let end = Lsn(input.try_get_u64().ok()?);
                Logical::Commit { end }
            }
            b'O' => Logical::Origin { lsn: Lsn(input.try_get_u64().ok()?), name: string(input)? },
            b'R' => Logical::Relation(relation(input)?),
            kind @ (b'I' | b'U' | b'D') => Logical::Row {
                relation: input.try_get_u32().ok()?,
                kind,
                rest: std::mem::take(input),
            },
            b'T' => {
                let count = input.try_get_u32().ok()?;
                input.try_get_u8().ok()?;
                Logical::Truncate(
                    (0..count).map(|_| input.try_get_u32().ok()).collect::<Option<_>>()?,
                )
            }
            b'Y' => Logical::Type {
                oid: input.try_get_u32().ok()?,
                schema: string(input)?,
                name: string(input)?,
            },
            b'M' => Logical::Ignored,
            _ => return None,
        })
    })
}

pub(crate) fn row_change(kind: u8, rest: Bytes) -> Result<RowChange> {
    decode(rest, |input| {
        let (marker, first) = (input.try_get_u8().ok()?, tuple(input)?);
        match (kind, marker) {
            (b'I', b'N') => Some(RowChange::Insert(first)),
            (b'D', b'K' | b'O') => Some(RowChange::Delete(first)),
            (b'U', b'N') => Some(RowChange::Update { old: None, new: first }),
            (b'U', b'K' | b'O') if input.try_get_u8().ok()? == b'N' => {
                Some(RowChange::Update { old: Some(first), new: tuple(input)? })
            }
            _ => None,
        }
    })
}

/// Decodes a row of a query's result.
pub(crate) fn data_row(body: Bytes) -> Result<Vec<Cell>> {
    decode(body, |input| {
        cells(input, |input| match input.try_get_i32().ok()? {
            -1 => Some(Cell::Null),
            length => take(input, usize::try_from(length).ok()?).map(Cell::Text),
        })
    })
}

/// Encodes a standby status update. The slot releases what is before `flushed`.
pub(crate) fn status_update(
    out: &mut BytesMut,
    received: Lsn,
    flushed: Lsn,
    now_ms: i64,
    wants_reply: bool,
) {
    out.put_u8(b'd');
    out.put_u32(38);
    out.put_u8(b'r');
    [received, flushed, flushed].into_iter().for_each(|lsn| out.put_u64(lsn.0));
    out.put_i64(now_ms * 1_000 - EPOCH_US);
    out.put_u8(wants_reply.into());
}

fn decode<T>(mut input: Bytes, read: impl FnOnce(&mut Bytes) -> Option<T>) -> Result<T> {
    read(&mut input).ok_or_else(|| ConnectError::retriable("PostgreSQL sent a malformed message"))
}

fn relation(input: &mut Bytes) -> Option<Relation> {
    let column = |input: &mut Bytes| {
        Some(RelationColumn {
            is_identity: input.try_get_u8().ok()? & 1 != 0,
            name: string(input)?,
            type_oid: input.try_get_u32().ok()?,
            modifier: input.try_get_i32().ok()?,
        })
    };
    Some(Relation {
        oid: input.try_get_u32().ok()?,
        schema: string(input)?,
        name: string(input)?,
        identity: input.try_get_u8().ok()?,
        columns: (0..input.try_get_u16().ok()?).map(|_| column(input)).collect::<Option<_>>()?,
    })
}

fn tuple(input: &mut Bytes) -> Option<Vec<Cell>> {
    cells(input, |input| match input.try_get_u8().ok()? {
        b'n' => Some(Cell::Null),
        b'u' => Some(Cell::Unchanged),
        b't' => {
            let length = input.try_get_u32().ok()?;
            take(input, length as usize).map(Cell::Text)
        }
        _ => None,
    })
}

fn cells(input: &mut Bytes, cell: impl Fn(&mut Bytes) -> Option<Cell>) -> Option<Vec<Cell>> {
    let count = usize::from(input.try_get_u16().ok()?);
    let mut cells = Vec::with_capacity(count.min(input.len()));
    for _ in 0..count {
        cells.push(cell(input)?);
    }
    Some(cells)
}

fn take(input: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= input.len()).then(|| input.split_to(length))
}

fn string(input: &mut Bytes) -> Option<String> {
    let length = input.iter().position(|byte| *byte == 0)?;
    Some(String::from_utf8_lossy(&input.split_to(length + 1)[..length]).into_owned())
}
