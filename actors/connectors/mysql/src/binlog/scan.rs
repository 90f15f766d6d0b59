//! Reads a part of the binlog on a second connection, without disturbing the stream.

use odeon_connect::Result;

use super::dump::Dump;
use super::event::{Event, RawEvent};
use crate::position::BinlogPosition;
use crate::protocol::Client;

pub(crate) struct Scan {
    dump: Dump,
    /// The end of the last event.
    pub(crate) position: BinlogPosition,
}

impl Scan {
    pub(crate) async fn open(
        client: Client,
        from: &BinlogPosition,
        is_mariadb: bool,
    ) -> Result<Self> {
        let position = BinlogPosition::in_file(&from.file, from.offset);
        // A dump with the replica id 0 stops at the end of the binlog, and replaces no other dump.
        let dump = Dump::request(client, &position, 0, is_mariadb).await?;
        Ok(Self { dump, position })
    }

    /// The next event, or `None` at the end of the binlog.
    pub(crate) async fn next(&mut self) -> Result<Option<(Event, RawEvent)>> {
        let Some(raw) = self.dump.next_or_end().await? else {
            return Ok(None);
        };
        let event = raw.parse()?;
        match &event {
            Event::Rotate(file, offset) => self.position = BinlogPosition::in_file(file, *offset),
            _ => self.position.offset = raw.end,
        }
        Ok(Some((event, raw)))
    }
}
