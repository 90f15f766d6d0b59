//! The two tasks of a connection.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use super::{Link, Outgoing, Waiter};
use crate::ClientError;

/// The most requests in one write.
const MAX_BURST: usize = 64;
/// Slices of one vectored write at most; the system takes 1,024.
const MAX_SLICES: usize = 256;
/// The bounds of each growth of the read buffer. A fetch response with 1 MiB of records fits without a copy.
const READ_BYTES: std::ops::RangeInclusive<usize> = 16 * 1024..=2 * 1024 * 1024;

/// Writes what is queued until the connection is closed from either end.
pub(super) async fn write_requests<W: AsyncWrite + Unpin>(
    mut socket: W,
    mut queue: mpsc::UnboundedReceiver<Outgoing>,
    waiters: mpsc::UnboundedSender<Waiter>,
    link: Arc<Link>,
) {
    let work = async {
        let mut burst = Vec::with_capacity(MAX_BURST);
        while queue.recv_many(&mut burst, MAX_BURST).await > 0 {
            let (mut segments, mut left) = (Vec::new(), Vec::new());
            for outgoing in burst.drain(..) {
                segments.extend(outgoing.segments);
                left.extend(outgoing.left);
                if let Some(waiter) = outgoing.waiter
                    && waiters.send(waiter).is_err()
                {
                    return Ok(());
                }
            }
            write_all(&mut socket, &segments).await?;
            // TLS may have buffered some bytes.
            socket.flush().await?;
            for one in left {
                let _ = one.send(());
            }
        }
        socket.shutdown().await
    };
    let result = tokio::select! {
        result = work => result,
        () = link.closed() => return,
    };
    if let Err(error) = result {
        link.fail(error.to_string());
    }
}

async fn write_all<W: AsyncWrite + Unpin>(socket: &mut W, segments: &[Bytes]) -> io::Result<()> {
    for chunk in segments.chunks(MAX_SLICES) {
        let mut slices: Vec<IoSlice<'_>> = chunk.iter().map(|bytes| IoSlice::new(bytes)).collect();
        let mut rest = slices.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let written = socket.write_vectored(rest).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut rest, written);
        }
    }
    Ok(())
}

/// Passes each response to the oldest waiter, because a broker responds in request order.
pub(super) async fn read_responses<R: AsyncRead + Unpin>(
    mut socket: R,
    mut waiters: mpsc::UnboundedReceiver<Waiter>,
    max_frame_bytes: usize,
    link: Arc<Link>,
) {
    let mut buffer = BytesMut::new();
    let mut has_responded = false;
    loop {
        let frame = tokio::select! {
            frame = read_frame(&mut socket, &mut buffer, max_frame_bytes) => frame,
            () = link.closed() => return,
        };
        let frame = match frame {
            Ok(frame) => frame,
            Err(reason) if has_responded => return link.fail(reason),
            Err(reason) => return fail_first_response(&link, &buffer, reason),
        };
        has_responded = true;
        // The waiter was queued before its request's bytes left.
        let Ok(waiter) = waiters.try_recv() else {
            return link.fail("received a response without a pending request");
        };
        link.in_flight.fetch_sub(1, Ordering::Relaxed);
        let correlation_id = frame.first_chunk().map(|bytes| i32::from_be_bytes(*bytes));
        if correlation_id != Some(waiter.correlation_id) {
            return link.fail("received a response out of order");
        }
        // The caller may have stopped waiting.
        let _ = waiter.answer.send(frame);
    }
}

/// Closes the connection, and names the server's protocol if its first bytes show that it is not Kafka's.
fn fail_first_response(link: &Link, received: &[u8], reason: String) {
    let reason = match received.first_chunk::<4>() {
        Some([0x15, 3, ..]) => return link.fail("the port requires TLS"),
        Some(b"HTTP") => "the port speaks HTTP, and is not a Kafka listener",
        // A first response is short and has a low correlation id, so both numbers start with a zero byte.
        Some([b' '..=b'~', ..]) => "the port speaks another protocol, and is not a Kafka listener",
        _ => return link.fail(reason),
    };
    let address = Arc::clone(&link.address);
    let _ = link.failure.set(ClientError::Connect { address, reason: reason.into() });
    link.fail(reason);
}

/// Reads one frame, without its length. Memory is allocated as bytes arrive, because the length is not trusted.
async fn read_frame<R: AsyncRead + Unpin>(
    socket: &mut R,
    buffer: &mut BytesMut,
    max_frame_bytes: usize,
) -> Result<Bytes, String> {
    let mut wanted = 4;
    let mut length = None;
    loop {
        if length.is_none()
            && let Some(bytes) = buffer.first_chunk()
        {
            let announced = u32::from_be_bytes(*bytes) as usize;
            if announced > max_frame_bytes {
                return Err(format!(
                    "a response of {announced} bytes exceeds the limit of {max_frame_bytes} bytes"
                ));
            }
            buffer.advance(4);
            length = Some(announced);
            wanted = announced;
        }
        if length.is_some() && buffer.len() >= wanted {
            return Ok(buffer.split_to(wanted).freeze());
        }
        let missing = wanted.saturating_sub(buffer.len());
        buffer.reserve(missing.clamp(*READ_BYTES.start(), *READ_BYTES.end()));
        match socket.read_buf(buffer).await {
            Ok(0) => return Err("closed by the broker".to_owned()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}
