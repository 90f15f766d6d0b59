//! The client side of MySQL's protocol, as far as change capture needs it: text queries and the binlog dump.
//!
//! `mysql_async` does not fit here. It unpacks a compressed transaction into one buffer and ignores a failure to unpack
//! it, and it copies every value of a row. This client hands out slices of its receive buffer.

mod handshake;
mod packets;

use std::time::Duration;

use bytes::Bytes;
use odeon_connect::{ConnectError, Result, TaskContext};
use tokio::net::TcpStream;

use crate::connection::{Settings, hex, server_error};
use crate::reader::{Reader, lossy, malformed};
pub(crate) use packets::{Chunk, DEFAULT_TIMEOUT, MAX_MESSAGE_BYTES};
use packets::{Packets, Stream};

/// The timeout of a statement that scans a table or waits for an `ALTER TABLE`.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

const OK: u8 = 0x00;
const NULL: u8 = 0xfb;
const END: u8 = 0xfe;
const ERROR: u8 = 0xff;
const COM_QUERY: u8 = 0x03;

/// An error, with the server's error code if the server has sent it.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: Option<u16>,
    pub(crate) error: ConnectError,
}

impl Failure {
    fn of_packet(packet: &[u8]) -> Self {
        let mut reader = Reader::new(packet);
        let code = reader.little(3).map_or(0, |bytes| (bytes >> 8) as u16);
        let message = match reader.rest() {
            [b'#', _, _, _, _, _, message @ ..] | message => message,
        };
        Self { code: Some(code), error: server_error(code, &lossy(message)) }
    }

    /// Whether the statement was rejected for a missing privilege.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.code, Some(1044 | 1045 | 1142 | 1143 | 1227))
    }

    pub(crate) fn is_missing_table(&self) -> bool {
        matches!(self.code, Some(1049 | 1146))
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self { code: None, error }
    }
}

impl From<Failure> for ConnectError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// A row of a small result, with NULL as an empty string.
#[derive(Debug, Default)]
pub(crate) struct TextRow(pub(crate) Vec<String>);

impl TextRow {
    pub(crate) fn get(&self, index: usize) -> &str {
        self.0.get(index).map_or("", String::as_str)
    }
}

/// A connection. None of its methods is cancel safe, unless it says so.
pub(crate) struct Client {
    packets: Packets,
}

impl Client {
    /// Connects, and sets the session's options so that the server's defaults do not change what it returns.
    pub(crate) async fn connect(settings: &Settings, task: &TaskContext) -> Result<Self> {
        // Text arrives in its column's character set, as in the binlog. The timeouts let the server wait for a
        // connector that is waiting for Kafka. While MySQL waits for a lock, it does not notice a closed connection.
        const SETUP: &str = "SET NAMES utf8mb4, character_set_results = binary, time_zone = '+00:00', \
            sql_mode = 'ALLOW_INVALID_DATES', sql_quote_show_create = 1, sql_select_limit = 18446744073709551615, \
            sql_big_selects = 1, autocommit = 1, net_write_timeout = 86400, wait_timeout = 86400, \
            lock_wait_timeout = 10 \
            /*!80030 , show_gipk_in_create_table_and_information_schema = ON */";
        let connecting = async {
            let socket = TcpStream::connect((settings.host.as_str(), settings.port)).await?;
            socket.set_nodelay(true)?;
            let mut client = Self::over(socket, task.clone()).log_in(settings).await?;
            client.query(SETUP).await?;
            Ok(client)
        };
        settings.attempt(task, connecting).await
    }

    /// A client that has not logged in.
    pub(crate) fn over(stream: impl Stream + 'static, task: TaskContext) -> Self {
        Self { packets: Packets::new(Box::new(stream), task) }
    }

    pub(crate) async fn log_in(self, settings: &Settings) -> Result<Self> {
        let packets = handshake::log_in(self.packets, settings).await?;
        Ok(Self { packets })
    }

    /// Sets how long to wait for a response, and returns the previous timeout.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) -> Duration {
        std::mem::replace(&mut self.packets.timeout, timeout)
    }

    /// Runs a statement whose result is small.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<TextRow>, Failure> {
        const MAX_RESULT_BYTES: usize = 64 << 20;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        if self.start_query(sql).await? == 0 {
            return Ok(rows);
        }
        while let Some(row) = self.next_row().await? {
            bytes += row.len() + size_of::<TextRow>();
            if bytes > MAX_RESULT_BYTES {
                return Err(
                    ConnectError::fatal(format!("the result of `{sql}` exceeds 64 MiB")).into()
                );
            }
            let (mut reader, mut values) = (Reader::new(&row), Vec::new());
            while !reader.is_empty() && values.len() < 64 {
                values.push(lossy(text_value(&mut reader)?.unwrap_or_default()));
            }
            rows.push(TextRow(values));
        }
        Ok(rows)
    }

    /// The first row of a statement's result, or an empty row.
    pub(crate) async fn query_row(&mut self, sql: &str) -> Result<TextRow, Failure> {
        Ok(self.query(sql).await?.into_iter().next().unwrap_or_default())
    }

    /// Sends a statement and returns the number of its columns. Unless that is 0, read all rows with `next_row`.
    pub(crate) async fn start_query(&mut self, sql: &str) -> Result<u64, Failure> {
        self.send(COM_QUERY, sql.as_bytes()).await?;
        let first = self.message().await?;
        let columns = match first.first() {
            Some(&OK) => return Ok(0),
            Some(&NULL) => {
                let message = "the server requested a file from the worker, which is never allowed";
                return Err(ConnectError::fatal(message).into());
            }
            _ => Reader::new(&first).packed()?,
        };
        // The definitions of the columns, and the packet that ends them.
        for _ in 0..=columns {
            self.message().await?;
        }
        Ok(columns)
    }

    /// The next row of a result. Read its values with [`text_value`].
    pub(crate) async fn next_row(&mut self) -> Result<Option<Bytes>, Failure> {
        self.next_fitting_row(Err).await
    }

    /// As [`Self::next_row`], but skips each row that is too large if `skip` accepts its error.
    pub(crate) async fn next_fitting_row(
        &mut self,
        mut skip: impl FnMut(ConnectError) -> Result<()>,
    ) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(row) = self.packets.fitting_message().await? {
                return Ok(Some(Self::checked(row)?).filter(|row| !is_end(row)));
            }
            skip(packets::oversized())?;
            self.packets.skip_message().await?;
        }
    }

    pub(crate) async fn send(&mut self, command: u8, arguments: &[u8]) -> Result<()> {
        self.packets.start_command();
        self.packets.write(&[&[command], arguments].concat()).await
    }

    async fn message(&mut self) -> Result<Bytes, Failure> {
        Self::checked(self.packets.message().await?)
    }

    fn checked(message: Bytes) -> Result<Bytes, Failure> {
        match message.first() {
            Some(&ERROR) => Err(Failure::of_packet(&message)),
            Some(_) => Ok(message),
            None => Err(malformed("a packet is empty").into()),
        }
    }

    /// The start of the next event of a binlog dump, or `None` at the end of the dump.
    pub(crate) async fn event_start(&mut self) -> Result<Option<Chunk>, Failure> {
        let mut chunk = self.packets.chunk().await?;
        match chunk.bytes.first() {
            Some(&OK) => {
                bytes::Buf::advance(&mut chunk.bytes, 1);
                Ok(Some(chunk))
            }
            Some(&ERROR) => Err(Failure::of_packet(&chunk.bytes)),
            _ if is_end(&chunk.bytes) => Ok(None),
            _ => Err(malformed("a packet of the binlog is not an event").into()),
        }
    }

    /// The next part of an event whose last part has not been read.
    pub(crate) async fn chunk(&mut self) -> Result<Chunk> {
        self.packets.chunk().await
    }

    /// Whether the server sends something within `limit`. Cancel safe.
    pub(crate) async fn has_input_within(&mut self, limit: Duration) -> Result<bool> {
        self.packets.has_input_within(limit).await
    }

    /// Ends the session, so that the server does not log an aborted connection.
    pub(crate) async fn close(mut self) {
        const COM_QUIT: u8 = 0x01;
        drop(self.send(COM_QUIT, &[]).await);
    }
}

fn is_end(packet: &[u8]) -> bool {
    packet.first() == Some(&END) && packet.len() < 9
}

/// The next value of a row of the text protocol.
#[inline]
pub(crate) fn text_value<'a>(row: &mut Reader<'a>) -> Result<Option<&'a [u8]>> {
    if row.rest().first() == Some(&NULL) {
        return row.take(1).map(|_| None);
    }
    row.packed_bytes().map(Some)
}

/// A string as an SQL literal, whatever it contains.
pub(crate) fn literal(charset: &str, bytes: &[u8]) -> String {
    format!("_{charset} X'{}'", hex(bytes))
}
