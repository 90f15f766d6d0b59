//! Answers on their way out.
//!
//! Records may stay in their log's file until the answer is sent. The answer then has a hole in their
//! place: bytes of the right length that nobody ever looks at. A socket fills it from the file by itself;
//! what cannot do that is never given one.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use bytes::{Buf, Bytes};
use odeon_kernel::SharedClock;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks;
use odeon_log::{LogPart, PART_BYTES_MAX};
use tokio::io::{AsyncWrite, AsyncWriteExt, Interest, Sink, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

/// All holes lie in it. It is neither written nor read, and so takes no memory.
static NOTHING: LazyLock<Bytes> = LazyLock::new(|| vec![0; PART_BYTES_MAX].into());

/// Bytes that stand for so many bytes of a file, at most [`PART_BYTES_MAX`].
pub(crate) fn hole(size_bytes: usize) -> Bytes {
    NOTHING.slice(..size_bytes)
}

/// What the holes of one answer are filled with, in their order.
#[derive(Debug, Default)]
pub struct Parts(Mutex<Vec<LogPart>>);

impl Parts {
    /// For the answer's next hole.
    pub(crate) fn push(&self, part: LogPart) {
        let mut parts = locks::lock(&self.0);
        parts.push(part);
    }

    /// All of them.
    pub(crate) fn take(&self) -> Vec<LogPart> {
        std::mem::take(&mut *locks::lock(&self.0))
    }
}

/// Where answers go.
pub trait Outlet: AsyncWrite + Unpin {
    /// The socket, if it may take records from files.
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Outlet for OwnedWriteHalf {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

impl<S: AsyncWrite> Outlet for WriteHalf<S> {}

impl Outlet for Sink {}

/// Sends answers. A client that takes nothing of them for as long as a silent one may stay is given up
/// like that one.
pub(crate) async fn send(
    outlet: &mut impl Outlet,
    segments: Vec<Bytes>,
    parts: Vec<LogPart>,
    clock: &SharedClock,
    idle: Duration,
) -> io::Result<()> {
    if parts.is_empty() {
        return write_segments(outlet, segments, clock, idle).await;
    }
    let mut parts = parts.into_iter();
    let mut plain = Vec::new();
    for segment in segments {
        if segment.as_ptr() != NOTHING.as_ptr() {
            plain.push(segment);
            continue;
        }
        write_segments(outlet, std::mem::take(&mut plain), clock, idle).await?;
        let (Some(part), Some(socket)) = (parts.next(), outlet.socket()) else {
            unreachable!("a hole without a part, or without a socket")
        };
        send_part(socket, part, clock, idle).await?;
    }
    write_segments(outlet, plain, clock, idle).await
}

async fn send_part(
    socket: &TcpStream,
    mut part: LogPart,
    clock: &SharedClock,
    idle: Duration,
) -> io::Result<()> {
    while part.size_bytes() > 0 {
        let sent = socket.try_io(Interest::WRITABLE, || part.send(socket.as_fd()));
        match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let room = timeout(&**clock, idle, socket.writable()).await;
                room.map_err(|_| io::ErrorKind::TimedOut)??;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            sent => sent?,
        }
    }
    Ok(())
}

/// Writes all segments with as few system calls as the socket allows.
async fn write_segments<W: AsyncWrite + Unpin>(
    write: &mut W,
    mut segments: Vec<Bytes>,
    clock: &SharedClock,
    idle: Duration,
) -> io::Result<()> {
    const BATCH: usize = 64;
    let mut start = 0;
    while start < segments.len() {
        let slices: Vec<IoSlice<'_>> = segments
            .iter()
            .skip(start)
            .take(BATCH)
            .map(|s| IoSlice::new(s))
            .collect();
        let written = timeout(&**clock, idle, write.write_vectored(&slices)).await;
        let mut written = written.map_err(|_| io::ErrorKind::TimedOut)??;
        if written == 0 && slices.iter().any(|slice| !slice.is_empty()) {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(segment) = segments.get_mut(start) {
            if written < segment.len() {
                segment.advance(written);
                break;
            }
            written -= segment.len();
            start += 1;
        }
    }
    // TLS holds back what the socket did not take.
    let flushed = timeout(&**clock, idle, write.flush()).await;
    flushed.map_err(|_| io::ErrorKind::TimedOut)?
}
