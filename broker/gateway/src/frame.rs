//! Reads request frames. A frame is a signed 32-bit big-endian length, followed by that many bytes.
//!
//! A frame is charged to the node's byte budget in steps as it arrives, not by its announced length. A client that
//! announces 100 MiB and sends nothing holds only the first step, which is small when the budget is low.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use odeon_kernel::SharedClock;
use odeon_kernel::budget::{ByteBudget, Permit};
use odeon_kernel::clock::{Elapsed, timeout};
use odeon_log::Buffer;
use odeon_protocol::ApiKey;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// The first step of a frame is this fraction of the node's budget, within the next two limits. A larger frame doubles
/// its buffer with each further step, which copies it.
const STEPS_PER_BUDGET: u64 = 64;
const MIN_STEP_BYTES: usize = 1 << 20;
const MAX_STEP_BYTES: usize = 8 << 20;
/// The first step once half of the node's budget is taken, so that clients that send nothing cannot take the rest.
const SCARCE_STEP_BYTES: usize = 16 << 10;
/// Frames of these sizes get a recycled buffer. The allocator reuses smaller buffers by itself.
const RECYCLED_BYTES: RangeInclusive<usize> = (128 << 10)..=(1 << 20);
/// The most bytes read together with a frame's length: enough for a small request, and possibly the next ones.
const AHEAD_BYTES: usize = 4 << 10;

/// Why no further frame could be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The peer closed the connection between two frames.
    #[error("closed")]
    Closed,
    /// The peer closed the connection or stalled within a frame, or the socket failed.
    #[error("read failed: {0}")]
    Io(#[from] io::Error),
    /// The announced length is negative or over the limit.
    #[error("rejected a request of {announced} bytes: the limit is {limit_bytes}")]
    Size {
        /// The announced length.
        announced: i32,
        /// The limit, `socket.request.max.bytes`.
        limit_bytes: usize,
    },
}

/// A frame's bytes, and the permit that keeps them charged to the budget until it is dropped.
#[derive(Debug)]
pub struct Frame {
    /// The bytes after the length prefix.
    pub bytes: Bytes,
    /// The permit for these bytes.
    pub permit: Permit,
}

impl Frame {
    /// The request's API key; `None` if it is unknown or the frame is too short.
    pub(crate) fn api(&self) -> Option<ApiKey> {
        ApiKey::from_code(i16::from_be_bytes(*self.bytes.first_chunk()?))
    }
}

/// Ties `permit` to `bytes`, so that it is held until the last clone or slice of the result is dropped.
pub(crate) fn charged(bytes: Bytes, permit: Arc<Permit>) -> Bytes {
    Bytes::from_owner(Charged { bytes, _permit: permit })
}

struct Charged {
    bytes: Bytes,
    _permit: Arc<Permit>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// How long a client may send nothing in the middle of a frame. A partial frame holds budget that other clients need.
const STALL: Duration = Duration::from_secs(30);

/// Reads the frames of one client.
#[derive(Debug)]
pub(crate) struct Frames<R> {
    reader: R,
    clock: SharedClock,
    /// Whether a frame is partially received.
    is_receiving: Arc<AtomicBool>,
    /// Bytes that were read ahead and are not yet consumed.
    ahead: Bytes,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(crate) fn new(reader: R, clock: SharedClock) -> Self {
        Self { reader, clock, is_receiving: Arc::default(), ahead: Bytes::new() }
    }

    /// A flag that is set while a frame is partially received. The client is then not idle, however long that takes.
    pub(crate) fn is_receiving(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_receiving)
    }

    /// Reads the next frame. Not cancel safe: dropping the future loses the bytes that it has read.
    pub(crate) async fn next(
        &mut self,
        limit_bytes: usize,
        budget: &ByteBudget,
    ) -> Result<Frame, FrameError> {
        let size = self.length(limit_bytes).await?;
        if size <= self.ahead.len() {
            let (permit, bytes) = (admit(budget, size).await, self.take(size));
            return Ok(Frame { bytes, permit });
        }
        self.is_receiving.store(true, Ordering::Relaxed);
        let frame = self.rest(size, budget).await;
        self.is_receiving.store(false, Ordering::Relaxed);
        frame
    }

    /// Reads a frame that is not entirely in the read-ahead buffer.
    async fn rest(&mut self, size: usize, budget: &ByteBudget) -> Result<Frame, FrameError> {
        let share = (budget.root().capacity_bytes() / STEPS_PER_BUDGET) as usize;
        let first = match budget.root().is_scarce() {
            true => SCARCE_STEP_BYTES,
            false => share.clamp(MIN_STEP_BYTES, MAX_STEP_BYTES),
        };
        let mut permit = admit(budget, size.min(first)).await;
        let begun = self.take(size);
        if RECYCLED_BYTES.contains(&size) && size <= first {
            let mut buffer = Buffer::of(size);
            let mut room = buffer.as_mut();
            room.put_slice(&begun);
            self.fill(room).await?;
            let bytes = buffer.freeze();
            return Ok(Frame { bytes, permit });
        }
        let mut bytes = BytesMut::with_capacity(size.min(first));
        bytes.extend_from_slice(&begun);
        let mut target = size.min(first);
        loop {
            let missing = target - bytes.len();
            self.fill((&mut bytes).limit(missing)).await?;
            if target == size {
                let bytes = bytes.freeze();
                return Ok(Frame { bytes, permit });
            }
            let step = (size - target).min(target);
            permit.grow(step as u64).await;
            bytes.reserve(step);
            target += step;
        }
    }

    /// Reads until `room` is full.
    async fn fill(&mut self, mut room: impl BufMut) -> io::Result<()> {
        while room.has_remaining_mut() {
            let read = timeout(&*self.clock, STALL, self.reader.read_buf(&mut room)).await;
            if read.map_err(stalled)?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// Reads the announced length and checks it against the limit.
    async fn length(&mut self, limit_bytes: usize) -> Result<usize, FrameError> {
        while self.ahead.len() < size_of::<i32>() {
            let more = read_some(&mut self.reader).await?;
            match (more.is_empty(), self.ahead.is_empty()) {
                (true, true) => return Err(FrameError::Closed),
                (true, false) => return Err(FrameError::Io(io::ErrorKind::UnexpectedEof.into())),
                (false, true) => self.ahead = more,
                (false, false) => self.ahead = [&self.ahead[..], &more].concat().into(),
            }
        }
        let announced = self.take(size_of::<i32>()).get_i32();
        usize::try_from(announced)
            .ok()
            .filter(|size| *size <= limit_bytes)
            .ok_or(FrameError::Size { announced, limit_bytes })
    }

    /// Takes up to `size` bytes from the read-ahead buffer.
    fn take(&mut self, size: usize) -> Bytes {
        if size < self.ahead.len() {
            return self.ahead.split_to(size);
        }
        std::mem::take(&mut self.ahead)
    }
}

/// Takes `size` bytes from the budget, waiting until they are free. A request of up to `AHEAD_BYTES` never waits: if
/// the budget is exhausted it is admitted uncharged, so that other clients' large uploads do not delay it.
pub(crate) async fn admit(budget: &ByteBudget, size: usize) -> Permit {
    match budget.try_acquire(size as u64) {
        Some(permit) => permit,
        None if size <= AHEAD_BYTES => budget.acquire(0).await,
        None => budget.acquire(size as u64).await,
    }
}

fn stalled(_: Elapsed) -> io::Error {
    let text = format!("the request stalled: no data arrived for {STALL:?}");
    io::Error::new(io::ErrorKind::TimedOut, text)
}

/// Reads the available bytes, up to [`AHEAD_BYTES`]; empty at the end of the stream. Holds no buffer while it waits.
async fn read_some<R: AsyncRead + Unpin>(reader: &mut R) -> io::Result<Bytes> {
    poll_fn(|context| {
        let mut space = [const { MaybeUninit::uninit() }; AHEAD_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut *reader).poll_read(context, &mut buffer))?;
        Poll::Ready(Ok(Bytes::copy_from_slice(buffer.filled())))
    })
    .await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use odeon_kernel::sim::SimClock;
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn clock() -> SharedClock {
        Arc::new(SimClock::default())
    }

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_large_frame_that_is_only_announced_leaves_budget_for_others() {
        let node = ByteBudget::new(8 * MIB);
        let connections: Vec<_> = (0..100).map(|_| node.child(2 * MIB)).collect();
        let announced = (50 * MIB as u32).to_be_bytes();
        let mut silent: Vec<_> = connections
            .iter()
            .map(|budget| {
                Box::pin(async move {
                    let (nothing, _open) = tokio::io::duplex(1);
                    let reader = AsyncReadExt::chain(&announced[..], nothing);
                    Frames::new(reader, clock()).next(100 << 20, budget).await
                })
            })
            .collect();
        for frame in &mut silent {
            assert!(frame.now_or_never().is_none());
        }
        let request = [&3_u32.to_be_bytes()[..], b"abc"].concat();
        let (mut frames, budget) = (Frames::new(&request[..], clock()), node.child(2 * MIB));
        let frame = frames.next(100 << 20, &budget).now_or_never();
        let frame = frame.expect("nothing to wait for");
        assert_eq!(frame.unwrap().bytes, &b"abc"[..]);
    }

    #[test]
    fn the_first_step_of_a_frame_grows_with_the_budget_up_to_a_limit() {
        for (capacity, step) in [(8, 1), (256, 4), (2048, 8)] {
            let node = ByteBudget::new(capacity * MIB);
            let announced = (50 * MIB as u32).to_be_bytes();
            let (nothing, _open) = tokio::io::duplex(1);
            let mut frames = Frames::new(AsyncReadExt::chain(&announced[..], nothing), clock());
            let mut frame = Box::pin(frames.next(100 << 20, &node));
            assert!(frame.as_mut().now_or_never().is_none());
            assert_eq!(node.available_bytes(), (capacity - step) * MIB);
        }
    }

    #[tokio::test]
    async fn frames_are_found_however_their_bytes_arrive() {
        let sizes = [0, 3, 4_092, 4_093, 0, 70_000, 200_001, 150_002, 1, 3 << 20, 5];
        let bodies = sizes.map(|size| vec![size as u8; size]);
        let sent = bodies.iter().flat_map(|body| {
            let length = (body.len() as u32).to_be_bytes();
            length.into_iter().chain(body.iter().copied())
        });
        let sent: Vec<u8> = sent.collect();
        let budget = ByteBudget::new(8 * MIB);
        for piece in [61, 4_096, sent.len()] {
            let (mut client, server) = tokio::io::duplex(piece);
            let sending = async {
                client.write_all(&sent).await.unwrap();
                drop(client);
            };
            let reading = async {
                let mut frames = Frames::new(server, clock());
                for body in &bodies {
                    let frame = frames.next(4 << 20, &budget).await.unwrap();
                    assert!(frame.bytes == body, "{} bytes by {piece}", body.len());
                }
                let end = frames.next(4 << 20, &budget).await;
                assert!(matches!(end, Err(FrameError::Closed)));
            };
            tokio::join!(sending, reading);
        }
    }

    #[tokio::test]
    async fn a_close_inside_a_frame_differs_from_one_between_frames() {
        let budget = ByteBudget::new(8 * MIB);
        for cut in [&[0, 0][..], &[0, 0, 0, 9, 1], &[0, 0, 0, 9]] {
            let end = Frames::new(cut, clock()).next(100, &budget).await;
            assert!(matches!(end, Err(FrameError::Io(_))), "{cut:?}");
        }
    }

    #[tokio::test]
    async fn a_stalled_frame_times_out_and_blocks_no_small_frame() {
        let node = ByteBudget::new(MIB);
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let announced = (2 * MIB as u32).to_be_bytes();
        client.write_all(&announced).await.unwrap();
        client.write_all(&vec![1; 1 << 19]).await.unwrap();
        let time = SimClock::default();
        let mut frames = Frames::new(server, Arc::new(time.clone()));
        let budget = node.child(4 * MIB);
        let is_receiving = frames.is_receiving();
        let reading = odeon_kernel::spawn(async move { frames.next(4 << 20, &budget).await });
        while !is_receiving.load(Ordering::Relaxed) || node.available_bytes() > 0 {
            tokio::task::yield_now().await;
        }
        let request = [&3_u32.to_be_bytes()[..], b"abc"].concat();
        let mut small = Frames::new(&request[..], clock());
        let frame = small.next(100, &node.child(MIB)).now_or_never();
        assert_eq!(frame.expect("it is here").unwrap().bytes, &b"abc"[..]);
        let _time = time.run_by_itself();
        let end = reading.await.unwrap();
        assert!(
            matches!(end, Err(FrameError::Io(error)) if error.kind() == io::ErrorKind::TimedOut)
        );
        assert_eq!(node.available_bytes(), MIB);
    }
}
