//! An unreliable route to a node. It delays bytes, and closes each connection after a random number of them, anywhere
//! in a frame.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use odeon_kernel::Rng;
use odeon_launcher::proxy::{Proxy, Tap};

/// The most bytes that are forwarded together.
const CHUNK_BYTES: u64 = 8 << 10;
/// The logarithm of the bytes before a cut, so that hundreds of bytes are about as likely as thousands.
const CUT_BITS: std::ops::Range<u64> = 8..13;
const MAX_DELAY_US: u64 = 3_000;

/// A proxy with random faults. All clients pass through it if the node advertises its port.
#[derive(Debug)]
pub struct UnreliableProxy {
    /// Has no server until [`Proxy::forward_to`].
    pub inner: Proxy,
    cuts: Arc<AtomicUsize>,
}

impl UnreliableProxy {
    /// Listens on a free port. `seed` chooses the faults.
    pub async fn start(seed: u64) -> Self {
        let seeds = Rng::from_seed(seed);
        let cuts = Arc::<AtomicUsize>::default();
        let counter = cuts.clone();
        let taps = move || {
            let rng = Arc::new(Rng::from_seed(seeds.next_u64()));
            let bits = CUT_BITS.start + rng.below(CUT_BITS.end - CUT_BITS.start);
            let bytes: u64 = (1 << bits) + rng.below(1 << bits);
            // A cut in the requests loses some. After a cut in the responses, they were applied but not acknowledged.
            let limits = if rng.below(2) == 0 { [bytes, u64::MAX] } else { [u64::MAX, bytes] };
            limits.map(|bytes_left| Faults { bytes_left, rng: rng.clone(), cuts: counter.clone() })
        };
        Self { inner: Proxy::with_taps(taps).await, cuts }
    }

    /// The number of connections that were cut.
    pub fn cuts(&self) -> usize {
        self.cuts.load(Ordering::Relaxed)
    }
}

struct Faults {
    bytes_left: u64,
    rng: Arc<Rng>,
    cuts: Arc<AtomicUsize>,
}

impl Tap for Faults {
    fn read_limit(&mut self) -> usize {
        if self.bytes_left == 0 {
            self.cuts.fetch_add(1, Ordering::Relaxed);
        }
        self.bytes_left.min(1 + self.rng.below(CHUNK_BYTES)) as usize
    }

    fn on_read(&mut self, bytes: &[u8]) -> Option<Duration> {
        self.bytes_left -= bytes.len() as u64;
        (self.rng.below(4) == 0).then(|| Duration::from_micros(self.rng.below(MAX_DELAY_US)))
    }
}
