//! The events of a binlog.

use std::io::Read;

use bytes::Bytes;
use odeon_connect::{ConnectError, Result};

use crate::gtid::{Gtid, Origin, is_tag};
use crate::protocol::MAX_MESSAGE_BYTES;
use crate::reader::{Reader, bit, lossy, malformed};

pub(crate) const HEADER_BYTES: usize = 19;
pub(super) const ROTATE: u8 = 4;
pub(crate) const FORMAT_DESCRIPTION: u8 = 15;
pub(super) const HEARTBEATS: [u8; 2] = [27, 41];
pub(super) const TRANSACTION_PAYLOAD: u8 = 40;
/// The event is not in the file; the server made it for the dump.
pub(super) const ARTIFICIAL: u16 = 0x20;
/// A reader that does not know the event may skip it.
const IGNORABLE: u16 = 0x80;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Header {
    pub(crate) seconds: u32,
    pub(crate) code: u8,
    pub(crate) server_id: u32,
    pub(crate) size: u32,
    /// The low 32 bits of the position after the event, or 0.
    pub(crate) end: u32,
    pub(crate) flags: u16,
}

impl Header {
    pub(crate) fn read(bytes: &[u8]) -> Result<Self> {
        let mut reader = Reader::new(bytes);
        Ok(Self {
            seconds: reader.little(4)? as u32,
            code: reader.byte()?,
            server_id: reader.little(4)? as u32,
            size: reader.little(4)? as u32,
            end: reader.little(4)? as u32,
            flags: reader.little(2)? as u16,
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct RawEvent {
    pub(crate) header: Header,
    /// The body without its checksum, or only its start if `is_truncated`.
    pub(crate) body: Bytes,
    /// Whether the event exceeds [`MAX_MESSAGE_BYTES`].
    pub(crate) is_truncated: bool,
    /// Where the event, or the compressed transaction that holds it, starts and ends in its file.
    pub(crate) start: u64,
    pub(crate) end: u64,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The following events are in this file, from this position.
    Rotate(String, u64),
    Start(TransactionStart),
    Query(Query),
    TableMap(u64),
    Rows(u64),
    /// The statement that caused the following rows.
    RowsQuery {
        is_annotation: bool,
        text: Bytes,
    },
    Commit,
    /// `XA PREPARE`, or MySQL's `XA COMMIT ... ONE PHASE`.
    Prepare {
        commits: bool,
    },
    /// The server reports that it failed to log changes.
    Incident(String),
    Heartbeat,
    Other,
}

impl Event {
    pub(crate) fn is_about_rows(&self) -> bool {
        matches!(self, Self::TableMap(_) | Self::Rows(_) | Self::RowsQuery { .. })
    }
}

#[derive(Debug, Default)]
pub(crate) struct TransactionStart {
    pub(crate) gtid: Option<Gtid>,
    /// When the first server committed the transaction, in microseconds since the epoch.
    pub(crate) committed_us: Option<i64>,
    /// Whether the event also stands for `BEGIN`, as in MariaDB.
    pub(crate) begins: bool,
    /// Whether the event also stands for `XA START`, as in MariaDB.
    pub(crate) is_xa: bool,
    /// Whether this is the start or the rollback of MariaDB's `ALTER` in two phases, which changes nothing.
    pub(crate) is_tentative: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Query {
    pub(crate) thread: u32,
    pub(crate) database: String,
    pub(crate) sql_mode: u64,
    /// The ids of the collations of the client and of the server.
    pub(crate) collations: Option<(u16, u16)>,
    /// The statement, in the client's character set.
    pub(crate) sql: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Insert,
    Update,
    /// An update whose JSON columns may hold differences.
    PartialUpdate,
    Delete,
}

#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) change: Change,
    pub(crate) columns: usize,
    /// Whether each image has all columns, as with `binlog_row_image=FULL`.
    pub(crate) is_complete: bool,
    pub(crate) images: Bytes,
}

impl RawEvent {
    pub(crate) fn parse(&self) -> Result<Event> {
        let mut body = Reader::new(&self.body);
        let text = |is_annotation, skipped: usize| Event::RowsQuery {
            is_annotation,
            text: self.body.slice(skipped.min(self.body.len())..),
        };
        Ok(match self.header.code {
            2 | 18 | 165 => Event::Query(self.query()?),
            ROTATE => {
                let position = body.little(8)?;
                Event::Rotate(lossy(body.rest()), position)
            }
            16 => Event::Commit,
            38 => Event::Prepare { commits: body.byte()? != 0 },
            19 => Event::TableMap(body.little(6)?),
            23..=25 | 30..=32 | 39 | 166..=171 => Event::Rows(body.little(6)?),
            26 => Event::Incident(lossy(self.body.get(3..).unwrap_or_default())),
            29 => text(false, 1),
            160 => text(true, 0),
            code @ (33 | 34) => Event::Start(mysql_gtid(body, code == 33)?),
            42 => Event::Start(tagged_gtid(body)?),
            162 => Event::Start(mariadb_gtid(body, self.header.server_id)?),
            code if HEARTBEATS.contains(&code) => Event::Heartbeat,
            // Bookkeeping of files and groups, and the context of statements.
            3 | 5 | 9 | 11 | 13..=15 | 17 | 28 | 35..=37 | 161 | 163 | 164 => Event::Other,
            _ if self.header.flags & IGNORABLE != 0 => Event::Other,
            code => {
                return Err(ConnectError::fatal(format!("the event type {code} is not supported")));
            }
        })
    }

    fn query(&self) -> Result<Query> {
        let mut body = Reader::new(&self.body);
        let thread = body.little(4)? as u32;
        let (_seconds, name_length, _error) = (body.take(4)?, body.byte()?, body.take(2)?);
        let status_length = body.little(2)? as usize;
        if self.header.code == 18 {
            // `LOAD DATA` has the id and the place of its file here.
            body.take(13)?;
        }
        let mut status = Reader::new(body.take(status_length)?);
        let database = lossy(body.take(name_length.into())?);
        body.take(1)?;
        let mut query = Query {
            thread,
            database,
            sql: match self.header.code {
                165 => inflate(body)?,
                _ => self.body.slice_ref(body.rest()),
            },
            ..Query::default()
        };
        // The variables that matter come first, and the sizes of later ones depend on the server.
        while let Ok(variable) = status.byte() {
            match variable {
                0 | 3 => drop(status.take(4)?),
                1 => query.sql_mode = status.little(8)?,
                6 => drop(status.counted(1)?),
                4 => {
                    let (client, _connection) = (status.little(2)?, status.take(2)?);
                    query.collations = Some((client as u16, status.little(2)? as u16));
                }
                _ => break,
            }
        }
        Ok(query)
    }

    /// The contents of an [`Event::Rows`].
    pub(crate) fn rows(&self) -> Result<Rows> {
        if self.is_truncated {
            return Err(too_large());
        }
        let (code, mut body) = (self.header.code, Reader::new(&self.body));
        body.take(8)?;
        if matches!(code, 30..=32 | 39 | 169..=171) {
            let extra = body.little(2)? as usize;
            body.take(extra.saturating_sub(2))?;
        }
        let change = match code {
            23 | 30 | 166 | 169 => Change::Insert,
            24 | 31 | 167 | 170 => Change::Update,
            39 => Change::PartialUpdate,
            _ => Change::Delete,
        };
        let columns = usize::try_from(body.packed()?).unwrap_or(usize::MAX);
        let mut is_complete = true;
        for _ in 0..1 + usize::from(matches!(change, Change::Update | Change::PartialUpdate)) {
            let present = body.take(columns.div_ceil(8))?;
            is_complete &= (0..columns).all(|index| bit(present, index));
        }
        let images = match code {
            166.. => inflate(body)?,
            _ => self.body.slice_ref(body.rest()),
        };
        Ok(Rows { change, columns, is_complete, images })
    }
}

fn too_large() -> ConnectError {
    ConnectError::fatal("the event exceeds the limit of 32 MiB")
}

/// Unpacks a part of an event that MariaDB has compressed (`log_bin_compress`).
fn inflate(mut body: Reader<'_>) -> Result<Bytes> {
    let width = body.byte()? & 7;
    let size = body.big(width.into())?;
    if size > MAX_MESSAGE_BYTES as u64 {
        return Err(too_large());
    }
    let mut bytes = Vec::new();
    match flate2::bufread::ZlibDecoder::new(body.rest()).take(size + 1).read_to_end(&mut bytes) {
        Ok(length) if length as u64 == size => Ok(bytes.into()),
        _ => Err(malformed("a compressed event cannot be unpacked")),
    }
}

fn mysql_gtid(mut body: Reader<'_>, has_gtid: bool) -> Result<TransactionStart> {
    const ORIGINAL_FOLLOWS: u64 = 1 << 55;
    body.take(1)?;
    let uuid = u128::from(body.big(8)?) << 64 | u128::from(body.big(8)?);
    let gtid = Gtid::MySql(Origin { uuid, tag: String::new() }, body.little(8)?);
    // MySQL 5.7 has no commit times after the logical clock.
    let committed_us = match body.take(17).and_then(|_| body.little(7)) {
        Ok(immediate) if immediate & ORIGINAL_FOLLOWS != 0 => body.little(7)?,
        immediate => immediate.unwrap_or(0),
    };
    Ok(TransactionStart {
        gtid: has_gtid.then_some(gtid),
        committed_us: Some(committed_us.cast_signed()).filter(|time| *time > 0),
        ..TransactionStart::default()
    })
}

/// The event of a GTID with a tag is a list of numbered fields, made of integers of variable length.
fn tagged_gtid(mut body: Reader<'_>) -> Result<TransactionStart> {
    fn number(body: &mut Reader<'_>) -> Result<u64> {
        match body.rest().first().map_or(0, |first| first.trailing_ones()) as usize + 1 {
            9 => body.take(1).and_then(|_| body.little(8)),
            width => Ok(body.little(width)? >> width),
        }
    }
    // The version, the size and the last field that must be understood.
    for _ in 0..3 {
        number(&mut body)?;
    }
    let (mut uuid, mut tag, mut sequence, mut committed_us) = (0, String::new(), 0, None);
    while !body.is_empty() {
        match number(&mut body)? {
            1 => {
                for _ in 0..16 {
                    uuid = uuid << 8 | u128::from(number(&mut body)? as u8);
                }
            }
            // The lowest bit is the sign.
            2 => sequence = number(&mut body)? >> 1,
            3 => {
                let length = number(&mut body)?;
                tag = lossy(body.take(length.min(33) as usize)?);
            }
            6 | 7 => committed_us = Some(number(&mut body)?.cast_signed()).filter(|time| *time > 0),
            0 | 4 | 5 => drop(number(&mut body)?),
            _ => break,
        }
    }
    if sequence == 0 || !(tag.is_empty() || is_tag(&tag)) {
        return Err(malformed("a tagged GTID is invalid"));
    }
    Ok(TransactionStart {
        gtid: Some(Gtid::MySql(Origin { uuid, tag }, sequence)),
        committed_us,
        ..TransactionStart::default()
    })
}

fn mariadb_gtid(mut body: Reader<'_>, server: u32) -> Result<TransactionStart> {
    const STANDALONE: u8 = 0x01;
    const HAS_COMMIT_ID: u8 = 0x02;
    const PREPARED_XA: u8 = 0x40;
    const HAS_XID: u8 = 0xc0;
    const STARTS_OR_ROLLS_BACK_ALTER: u8 = 0x02 | 0x08;
    let (sequence, domain, flags) = (body.little(8)?, body.little(4)? as u32, body.byte()?);
    body.take(if flags & HAS_COMMIT_ID != 0 { 8 } else { 0 })?;
    let extra = body.byte().ok().filter(|_| flags & HAS_XID == 0);
    Ok(TransactionStart {
        gtid: Some(Gtid::MariaDb { domain, server, sequence }),
        committed_us: None,
        begins: flags & STANDALONE == 0,
        is_xa: flags & PREPARED_XA != 0,
        is_tentative: extra.unwrap_or(0) & STARTS_OR_ROLLS_BACK_ALTER != 0,
    })
}
