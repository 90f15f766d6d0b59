//! Writes responses to a client, within the response budget.
//!
//! Records may stay in their log's file until they are sent. The response then has a placeholder of the same length,
//! which the socket fills from the file. Only a connection whose [`Outlet`] has a socket gets placeholders.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use bytes::{Buf, Bytes};
use odeon_kernel::locks;
use odeon_log::LogPart;
use tokio::io::{AsyncWrite, AsyncWriteExt, Interest, Sink, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

use crate::context::{GatewayState, Peer};
use crate::response_budget::Account;

/// How often a blocked write checks whether its connection must be closed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A task lets others run after it has read or sent this much of a response.
pub(crate) const YIELD_BYTES: usize = 256 << 10;

/// Back the placeholders up to each size. They are neither written nor read, but count towards a `ulimit`.
static PLACEHOLDERS: [(usize, OnceLock<Bytes>); 3] =
    [(1 << 20, OnceLock::new()), (16 << 20, OnceLock::new()), (64 << 20, OnceLock::new())];

/// A placeholder for `size_bytes` of a file, unless none is that large.
pub(crate) fn placeholder(size_bytes: usize) -> Option<Bytes> {
    let (size, zeros) = PLACEHOLDERS.iter().find(|(size, _)| size_bytes <= *size)?;
    Some(zeros.get_or_init(|| vec![0; *size].into()).slice(..size_bytes))
}

fn is_placeholder(segment: &Bytes) -> bool {
    let mut all = PLACEHOLDERS.iter().filter_map(|(_, zeros)| zeros.get());
    all.any(|zeros| zeros.as_ptr() == segment.as_ptr())
}

/// The file slices for the placeholders of one response, in order.
#[derive(Debug, Default)]
pub struct Parts(Mutex<Vec<LogPart>>);

impl Parts {
    /// Adds the slice for the next placeholder.
    pub(crate) fn push(&self, part: LogPart) {
        let mut parts = locks::lock(&self.0);
        parts.push(part);
    }

    /// Removes and returns all slices.
    pub(crate) fn take(&self) -> Vec<LogPart> {
        std::mem::take(&mut *locks::lock(&self.0))
    }
}

/// The sending half of a connection.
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

/// On Linux, limits the unsent bytes of a socket to 256 KiB, and optionally how long they may wait. The kernel would
/// otherwise hold megabytes for each stalled client, and charge them to the cgroup. Bytes in flight are not limited.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn limit_unsent(socket: &impl AsFd, timeout: Option<Duration>) {
    #[cfg(target_os = "linux")]
    {
        // A sandbox may lack the options, and the socket works without them.
        let socket = socket2::SockRef::from(socket);
        let _ = socket.set_tcp_notsent_lowat(256 << 10);
        let _ = socket.set_tcp_user_timeout(timeout);
    }
}

/// The bytes of a response that are in memory.
pub(crate) fn memory_bytes(segments: &[Bytes]) -> usize {
    let in_memory = segments.iter().filter(|one| !is_placeholder(one));
    in_memory.map(Bytes::len).sum()
}

/// Charges responses to `account` and sends them. Fails if the client reads nothing for `idle`, or if the response
/// budget requires closing the connection.
pub(crate) async fn send_charged(
    outlet: &mut impl Outlet,
    segments: Vec<Bytes>,
    parts: Vec<LogPart>,
    gateway: &GatewayState,
    peer: &Peer,
    account: &Account,
    idle: Duration,
) -> io::Result<()> {
    let (budget, clock) = (&gateway.responses, &gateway.node.clock);
    let bytes = segments.iter().map(Bytes::len).sum();
    let close = |reason: &str| {
        budget.count_closed();
        if gateway.warnings.is_due("response budget", clock.monotonic()) {
            tracing::warn!(
                host = peer.host,
                principal = peer.principal,
                bytes,
                reason,
                "closed a client connection to keep within odeon.queued.max.response.bytes"
            );
        }
        Err(io::ErrorKind::OutOfMemory.into())
    };
    if !budget.charge(account, memory_bytes(&segments)) {
        return close("there is no memory for its response");
    }
    let progress = AtomicBool::new(false);
    // Intervals are counted, so that a pause of the node itself does not count against the client.
    let (mut elapsed, mut stalled) = (Duration::ZERO, Duration::ZERO);
    let watchdog = async {
        while stalled < idle {
            progress.store(false, Ordering::Relaxed);
            clock.sleep(CHECK_INTERVAL).await;
            elapsed += CHECK_INTERVAL;
            stalled = match progress.load(Ordering::Relaxed) {
                true => Duration::ZERO,
                false => stalled + CHECK_INTERVAL,
            };
            if budget.must_close(account, elapsed, stalled) {
                return close("the client reads its response too slowly");
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    };
    let sent = tokio::select! {
        biased;
        sent = send(outlet, segments, parts, &progress) => sent,
        failure = watchdog => failure,
    };
    account.sent(bytes, elapsed);
    sent
}

/// Sends responses, and sets `progress` whenever the outlet accepts bytes.
pub(crate) async fn send(
    outlet: &mut impl Outlet,
    segments: Vec<Bytes>,
    parts: Vec<LogPart>,
    progress: &AtomicBool,
) -> io::Result<()> {
    if parts.is_empty() {
        return write_segments(outlet, segments, progress).await;
    }
    let mut parts = parts.into_iter();
    let mut plain = Vec::new();
    for segment in segments {
        if !is_placeholder(&segment) {
            plain.push(segment);
            continue;
        }
        write_segments(outlet, std::mem::take(&mut plain), progress).await?;
        let (Some(part), Some(socket)) = (parts.next(), outlet.socket()) else {
            unreachable!("a placeholder without a part, or without a socket")
        };
        send_part(socket, part, progress).await?;
    }
    write_segments(outlet, plain, progress).await
}

async fn send_part(socket: &TcpStream, mut part: LogPart, progress: &AtomicBool) -> io::Result<()> {
    while part.size_bytes() > 0 {
        let before = part.size_bytes();
        let sent = socket.try_io(Interest::WRITABLE, || part.send(socket.as_fd()));
        match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                socket.writable().await?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            sent => {
                sent?;
                note_progress(progress, before - part.size_bytes()).await;
            }
        }
    }
    Ok(())
}

/// A socket never blocks if its client reads quickly, so the task yields after a large write.
async fn note_progress(progress: &AtomicBool, bytes: usize) {
    progress.store(true, Ordering::Relaxed);
    if bytes >= YIELD_BYTES {
        tokio::task::yield_now().await;
    }
}

/// Writes all segments with as few system calls as the socket allows.
async fn write_segments<W: AsyncWrite + Unpin>(
    write: &mut W,
    mut segments: Vec<Bytes>,
    progress: &AtomicBool,
) -> io::Result<()> {
    const BATCH: usize = 64;
    let mut start = 0;
    while start < segments.len() {
        let slices: Vec<IoSlice<'_>> =
            segments.iter().skip(start).take(BATCH).map(|s| IoSlice::new(s)).collect();
        let mut written = write.write_vectored(&slices).await?;
        note_progress(progress, written).await;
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
    write.flush().await
}
