//! The framing of MySQL's protocol: a length, a sequence number and up to 16 MiB of a message.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use odeon_connect::{ConnectError, DatabaseCause, Result, TaskContext};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::connection::io_error;

/// The largest row or event that is held in memory.
pub(crate) const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// A packet of this size is followed by another packet of the same message.
const FULL_PACKET: usize = 0xff_ffff;
const READ_BYTES: usize = 128 << 10;
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A message, or a part of one.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    pub(crate) is_last: bool,
}

pub(super) struct Packets {
    stream: Box<dyn Stream>,
    buffer: BytesMut,
    sequence: u8,
    /// The bytes of the current packet that have not been returned.
    unread: usize,
    /// Whether another packet of the same message follows the current one.
    is_continued: bool,
    task: TaskContext,
    pub(super) timeout: Duration,
}

impl Packets {
    pub(super) fn new(stream: Box<dyn Stream>, task: TaskContext) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
            sequence: 0,
            unread: 0,
            is_continued: false,
            task,
            timeout: DEFAULT_TIMEOUT,
        }
    }

    /// Continues the conversation on the stream that `wrap` makes of the current one.
    pub(super) async fn upgrade<S: Stream + 'static, F: Future<Output = std::io::Result<S>>>(
        self,
        wrap: impl FnOnce(Box<dyn Stream>) -> F,
    ) -> Result<Self> {
        // These bytes would later pass for bytes that came through TLS. A server sends them when its login times out.
        if !self.buffer.is_empty() {
            let error = ConnectError::retriable("data precedes the TLS handshake");
            return Err(error.with_database_cause(DatabaseCause::Tls));
        }
        let stream = Box::new(wrap(self.stream).await.map_err(|error| io_error(&error))?);
        Ok(Self { stream, ..self })
    }

    pub(super) fn start_command(&mut self) {
        self.sequence = 0;
    }

    pub(super) async fn write(&mut self, message: &[u8]) -> Result<()> {
        if message.len() >= FULL_PACKET {
            return Err(ConnectError::fatal("a request to the server exceeds 16 MiB"));
        }
        let mut header = (message.len() as u32).to_le_bytes();
        header[3] = self.sequence;
        self.sequence = self.sequence.wrapping_add(1);
        let writing = async {
            self.stream.write_all(&[&header, message].concat()).await?;
            self.stream.flush().await
        };
        match self.task.within(self.timeout, writing).await {
            Some(written) => written.map_err(|error| io_error(&error)),
            None => Err(self.silence()),
        }
    }

    /// The next part of a message. A message of up to `READ_BYTES` comes whole, and so do the first `READ_BYTES` of a
    /// longer one.
    pub(super) async fn chunk(&mut self) -> Result<Chunk> {
        if self.unread == 0 {
            self.fill(4).await?;
            let header = self.buffer.get_u32_le();
            if (header >> 24) as u8 != self.sequence {
                return Err(ConnectError::retriable("the server sent a packet out of order"));
            }
            self.sequence = self.sequence.wrapping_add(1);
            self.unread = header as usize & FULL_PACKET;
            self.is_continued = self.unread == FULL_PACKET;
        }
        let size = self.unread.min(READ_BYTES);
        self.fill(size).await?;
        self.unread -= size;
        Ok(Chunk {
            bytes: self.buffer.split_to(size).freeze(),
            is_last: self.unread == 0 && !self.is_continued,
        })
    }

    pub(super) async fn message(&mut self) -> Result<Bytes> {
        self.fitting_message().await?.ok_or_else(oversized)
    }

    /// `None` for a message that is too large. [`Self::skip_message`] passes its rest.
    pub(super) async fn fitting_message(&mut self) -> Result<Option<Bytes>> {
        let mut chunk = self.chunk().await?;
        if chunk.is_last {
            return Ok(Some(chunk.bytes));
        }
        let mut message = chunk.bytes.to_vec();
        while !chunk.is_last {
            chunk = self.chunk().await?;
            if message.len() + chunk.bytes.len() > MAX_MESSAGE_BYTES {
                return Ok(None);
            }
            message.extend_from_slice(&chunk.bytes);
        }
        Ok(Some(message.into()))
    }

    pub(super) async fn skip_message(&mut self) -> Result<()> {
        while self.unread > 0 || self.is_continued {
            self.chunk().await?;
        }
        Ok(())
    }

    async fn fill(&mut self, size: usize) -> Result<()> {
        while self.buffer.len() < size {
            if !self.read_within(self.timeout).await? {
                return Err(self.silence());
            }
        }
        Ok(())
    }

    /// Cancel safe.
    pub(super) async fn has_input_within(&mut self, limit: Duration) -> Result<bool> {
        Ok(!self.buffer.is_empty() || self.read_within(limit).await?)
    }

    async fn read_within(&mut self, limit: Duration) -> Result<bool> {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 8 {
            self.buffer.reserve(READ_BYTES);
        }
        match self.task.within(limit, self.stream.read_buf(&mut self.buffer)).await {
            Some(Ok(0)) => Err(ConnectError::retriable("the server closed the connection")),
            Some(Ok(_)) => Ok(true),
            Some(Err(error)) => Err(io_error(&error)),
            None => Ok(false),
        }
    }

    fn silence(&self) -> ConnectError {
        ConnectError::retriable(format!("the server has not responded for {:?}", self.timeout))
    }
}

pub(super) fn oversized() -> ConnectError {
    ConnectError::fatal(
        "a row exceeds 32 MiB; leave its large columns out with column.exclude.list",
    )
}
