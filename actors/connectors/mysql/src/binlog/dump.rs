//! Receives a binlog from the server as a sequence of events.
//!
//! A compressed transaction is unpacked while it arrives, one event at a time, so its size does not matter.

use std::time::Duration;

use bytes::{Buf, Bytes};
use odeon_connect::{ConnectError, Result};
use zstd::stream::raw::{Decoder, Operation};

use super::event::{
    ARTIFICIAL, FORMAT_DESCRIPTION, HEADER_BYTES, HEARTBEATS, Header, ROTATE, RawEvent,
    TRANSACTION_PAYLOAD,
};
use crate::position::BinlogPosition;
use crate::protocol::{Chunk, Client, Failure, MAX_MESSAGE_BYTES};
use crate::reader::{Reader, malformed};

const CHECKSUM_BYTES: usize = 4;
/// What is kept of an event that is too large: enough to identify its table or the start of its statement.
const KEPT_BYTES: usize = 64 << 10;
const UNPACK_BYTES: usize = 128 << 10;
/// The server sends a heartbeat after this much silence.
const HEARTBEAT: Duration = Duration::from_secs(2);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Dump {
    client: Client,
    file: FileState,
    payload: Option<Payload>,
    /// The decoder of the last compressed transaction, for the next one.
    decoder: Option<Decoder<'static>>,
}

impl Dump {
    /// Requests the events after `position`: by its GTIDs if it has them, and otherwise by file and offset.
    pub(crate) async fn request(
        mut client: Client,
        position: &BinlogPosition,
        replica_id: u32,
        is_mariadb: bool,
    ) -> Result<Self, Failure> {
        const COM_BINLOG_DUMP: u8 = 0x12;
        const COM_BINLOG_DUMP_GTID: u8 = 0x1e;
        // Any value declares that checksums are understood. With NONE, the first event has none.
        let mut setup = format!(
            "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @master_heartbeat_period = {0}, \
             @source_heartbeat_period = {0}, @mariadb_slave_capability = 4",
            HEARTBEAT.as_nanos()
        );
        let gtids = (position.gtids.as_ref()).filter(|gtids| !(is_mariadb && gtids.is_empty()));
        if let Some(gtids) = gtids.filter(|_| is_mariadb) {
            // Otherwise a server that lacks the position's transaction continues at a later one.
            setup += &format!(", @slave_connect_state = '{gtids}', @slave_gtid_strict_mode = 1");
        }
        client.query(&setup).await?;
        let id = replica_id.to_le_bytes();
        if let Some(gtids) = gtids.filter(|_| !is_mariadb) {
            const THROUGH_GTID: [u8; 2] = [4, 0];
            let (set, no_file, first) = (gtids.encode(), [0; 4], 4_u64.to_le_bytes());
            let length = (set.len() as u32).to_le_bytes();
            let request = [&THROUGH_GTID[..], &id, &no_file, &first, &length, &set].concat();
            client.send(COM_BINLOG_DUMP_GTID, &request).await?;
        } else {
            // Without its annotations, the sizes of MariaDB's events would not add up to their positions.
            let flags = [if is_mariadb { 2 } else { 0 }, 0];
            let (file, offset) = gtids.map_or((&*position.file, position.offset), |_| ("", 4));
            let offset = u32::try_from(offset).map_err(|_| {
                ConnectError::fatal(format!(
                    "the server cannot send a binlog from {position}, beyond 4 GiB"
                ))
            })?;
            let request = [&offset.to_le_bytes()[..], &flags, &id, file.as_bytes()].concat();
            client.send(COM_BINLOG_DUMP, &request).await?;
        }
        Ok(Self::new(client))
    }

    /// Reads a dump that has been requested.
    pub(crate) fn new(mut client: Client) -> Self {
        client.set_timeout(SILENCE_TIMEOUT);
        Self { client, file: FileState::default(), payload: None, decoder: None }
    }

    /// Whether the next event has begun to arrive, or does so within `limit`. Cancel safe.
    pub(crate) async fn has_input_within(&mut self, limit: Duration) -> Result<bool> {
        Ok(self.payload.as_ref().is_some_and(|payload| !payload.is_drained())
            || self.client.has_input_within(limit).await?)
    }

    pub(crate) async fn next(&mut self) -> Result<RawEvent, Failure> {
        let ended = || ConnectError::retriable("the server ended the binlog stream").into();
        self.next_or_end().await?.ok_or_else(ended)
    }

    /// The next event, or `None` if the server has ended the dump.
    pub(super) async fn next_or_end(&mut self) -> Result<Option<RawEvent>, Failure> {
        loop {
            if let Some(payload) = &mut self.payload {
                if let Some(event) = payload.next(&mut self.client).await? {
                    return Ok(Some(event));
                }
                self.decoder = self.payload.take().and_then(|payload| payload.decoder);
            }
            let Some(mut chunk) = self.client.event_start().await? else {
                return Ok(None);
            };
            let header = Header::read(&chunk.bytes)?;
            if header.code == TRANSACTION_PAYLOAD {
                let place = self.file.advance(&header);
                self.payload = Some(Payload::new(chunk, place, self.decoder.take())?);
                continue;
            }
            let mut bytes = chunk.bytes;
            if !chunk.is_last {
                let mut assembly = Assembly::new(&header);
                assembly.push(&bytes);
                while !chunk.is_last {
                    chunk = self.client.chunk().await?;
                    assembly.push(&chunk.bytes);
                }
                bytes = assembly.bytes.into();
            }
            return Ok(Some(self.file.event(header, bytes)?));
        }
    }
}

/// Collects an event from its parts.
struct Assembly {
    bytes: Vec<u8>,
    limit: usize,
}

impl Assembly {
    fn new(header: &Header) -> Self {
        let limit = if is_too_large(header) { KEPT_BYTES } else { header.size as usize };
        Self { bytes: Vec::with_capacity(limit), limit }
    }

    fn push(&mut self, part: &[u8]) {
        let wanted = part.len().min(self.limit - self.bytes.len());
        self.bytes.extend_from_slice(&part[..wanted]);
    }
}

fn is_too_large(header: &Header) -> bool {
    header.size as usize > MAX_MESSAGE_BYTES
}

/// The position in the current file, and whether its events have checksums.
#[derive(Debug, Default)]
pub(super) struct FileState {
    offset: u64,
    has_checksums: bool,
}

impl FileState {
    /// Moves past an event and returns its start and end.
    ///
    /// The header's position has only 32 bits, and MariaDB 11.4 leaves it 0 inside a transaction.
    fn advance(&mut self, header: &Header) -> (u64, u64) {
        let is_in_file = header.flags & ARTIFICIAL == 0 && header.code != FORMAT_DESCRIPTION;
        match header.end {
            _ if HEARTBEATS.contains(&header.code) => {}
            0 if is_in_file => self.offset += u64::from(header.size),
            end if is_in_file => self.offset += u64::from(end.wrapping_sub(self.offset as u32)),
            end => self.offset = self.offset.max(end.into()),
        }
        (self.offset.saturating_sub(header.size.into()), self.offset)
    }

    /// Verifies an event, which is `bytes` with its header and checksum.
    pub(super) fn event(&mut self, header: Header, mut bytes: Bytes) -> Result<RawEvent> {
        let is_truncated = is_too_large(&header);
        if bytes.len() < HEADER_BYTES || (!is_truncated && bytes.len() != header.size as usize) {
            return Err(malformed("an event does not have the size in its header"));
        }
        if header.code == FORMAT_DESCRIPTION {
            self.has_checksums = bytes[bytes.len() - CHECKSUM_BYTES - 1] == 1;
        } else if self.has_checksums && !is_truncated {
            let length = bytes.len() - CHECKSUM_BYTES;
            if length < HEADER_BYTES
                || crc32fast::hash(&bytes[..length]).to_le_bytes() != bytes[length..]
            {
                let message =
                    format!("the event after offset {} has a wrong checksum", self.offset);
                return Err(ConnectError::retriable(message));
            }
            bytes.truncate(length);
        }
        bytes.advance(HEADER_BYTES);
        let (start, end) = self.advance(&header);
        if header.code == ROTATE {
            self.offset = Reader::new(&bytes).little(8)?.min(u32::MAX.into());
        }
        Ok(RawEvent { header, body: bytes, is_truncated, start, end })
    }
}

/// A transaction that MySQL has compressed (`binlog_transaction_compression`).
struct Payload {
    /// `None` if the events are not compressed after all.
    decoder: Option<Decoder<'static>>,
    input: Chunk,
    /// The bytes of the payload that the decoder has not consumed. A checksum may follow them.
    packed: u64,
    /// The bytes of events that the decoder has not produced.
    unpacked: u64,
    output: Bytes,
    place: (u64, u64),
}

impl Payload {
    fn new(mut input: Chunk, place: (u64, u64), decoder: Option<Decoder<'static>>) -> Result<Self> {
        const ZSTD: u64 = 0;
        const NONE: u64 = 255;
        let mut fields = Reader::new(&input.bytes[HEADER_BYTES..]);
        let (mut packed, mut algorithm, mut unpacked) = (0, NONE, None);
        while let field @ 1.. = fields.packed()? {
            let mut value = Reader::new(fields.packed_bytes()?);
            match field {
                1 => packed = value.packed()?,
                2 => algorithm = value.packed()?,
                3 => unpacked = Some(value.packed()?),
                _ => {}
            }
        }
        input.bytes = input.bytes.slice_ref(fields.rest());
        let decoder = match algorithm {
            ZSTD => {
                let mut decoder = decoder.map_or_else(Decoder::new, Ok)?;
                decoder.reinit()?;
                Some(decoder)
            }
            NONE => None,
            other => {
                return Err(ConnectError::fatal(format!(
                    "the compression type {other} is not supported"
                )));
            }
        };
        let unpacked = unpacked.unwrap_or(packed);
        Ok(Self { decoder, input, packed, unpacked, output: Bytes::new(), place })
    }

    fn is_drained(&self) -> bool {
        self.unpacked == 0 && self.output.is_empty()
    }

    async fn next(&mut self, client: &mut Client) -> Result<Option<RawEvent>> {
        if self.is_drained() {
            while !self.input.is_last {
                self.input = client.chunk().await?;
            }
            return Ok(None);
        }
        while self.output.len() < HEADER_BYTES {
            self.unpack(client).await?;
        }
        let header = Header::read(&self.output)?;
        let mut missing = (header.size as usize).max(HEADER_BYTES);
        let mut body = if missing <= self.output.len() {
            self.output.split_to(missing)
        } else {
            let mut assembly = Assembly::new(&header);
            loop {
                let part = self.output.split_to(missing.min(self.output.len()));
                assembly.push(&part);
                missing -= part.len();
                if missing == 0 {
                    break assembly.bytes.into();
                }
                self.unpack(client).await?;
            }
        };
        body.advance(HEADER_BYTES);
        let (is_truncated, (start, end)) = (is_too_large(&header), self.place);
        Ok(Some(RawEvent { header, body, is_truncated, start, end }))
    }

    /// Makes a step towards more output.
    async fn unpack(&mut self, client: &mut Client) -> Result<()> {
        let broken = || malformed("a compressed transaction cannot be unpacked");
        if self.input.bytes.is_empty() && !self.input.is_last {
            self.input = client.chunk().await?;
        }
        let input = &self.input.bytes[..self.packed.min(self.input.bytes.len() as u64) as usize];
        let (kept, mut output) = (self.output.len(), self.output.to_vec());
        output.resize(kept + self.unpacked.min(UNPACK_BYTES as u64) as usize, 0);
        let space = &mut output[kept..];
        let (read, written) = match &mut self.decoder {
            Some(decoder) => {
                let status = decoder.run_on_buffers(input, space).map_err(|_| broken())?;
                (status.bytes_read, status.bytes_written)
            }
            None => {
                let length = input.len().min(space.len());
                space[..length].copy_from_slice(&input[..length]);
                (length, length)
            }
        };
        if read + written == 0 {
            return Err(broken());
        }
        self.input.bytes.advance(read);
        (self.packed, self.unpacked) = (self.packed - read as u64, self.unpacked - written as u64);
        output.truncate(kept + written);
        self.output = output.into();
        Ok(())
    }
}
