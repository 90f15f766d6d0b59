//! A way to a node that is not to be relied on: it holds bytes up, and ends each connection after a number
//! of them that its seed chooses, wherever in a frame that is.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odeon_kernel::{Rng, TaskGuard, spawn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// Bytes that pass at once, at most.
const PIECE_BYTES: u64 = 8 << 10;
/// What passes before the cut, in one of the two directions, is about as often some hundred bytes as some
/// thousand.
const PASSING_BITS: std::ops::Range<u64> = 8..13;
/// A piece that is held up comes after less than this.
const DELAY_US: u64 = 3_000;

/// A listener on this machine that leads to a node. A node whose advertised address this is sees all its
/// clients come by it.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    node: Arc<OnceLock<SocketAddr>>,
    cuts: Arc<AtomicUsize>,
    _task: TaskGuard<()>,
}

impl Proxy {
    /// Listens at a free port. Whoever comes before [`Proxy::lead_to`] is sent away.
    ///
    /// # Panics
    /// There is no free port.
    pub async fn start(seed: u64) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.expect("there are free ports");
        let address = listener.local_addr().expect("it is bound");
        let (node, cuts) = (Arc::new(OnceLock::new()), Arc::new(AtomicUsize::new(0)));
        let serving = serve(listener, Rng::from_seed(seed), node.clone(), cuts.clone());
        Self { address, node, cuts, _task: TaskGuard::spawn(serving) }
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Says where the node is.
    ///
    /// # Panics
    /// It was said before.
    pub fn lead_to(&self, node: SocketAddr) {
        self.node.set(node).expect("it leads to one node");
    }

    /// Connections that were cut.
    pub fn cuts(&self) -> usize {
        self.cuts.load(Ordering::Relaxed)
    }
}

async fn serve(
    listener: TcpListener,
    rng: Rng,
    node: Arc<OnceLock<SocketAddr>>,
    cuts: Arc<AtomicUsize>,
) {
    while let Ok((client, _)) = listener.accept().await {
        let Some(node) = node.get().copied() else {
            continue;
        };
        let (rng, cuts) = (Rng::from_seed(rng.next_u64()), cuts.clone());
        spawn(async move {
            if let Ok(Cut) = carry(client, node, &rng).await {
                cuts.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
}

/// A connection had its share.
struct Cut;

async fn carry(client: TcpStream, node: SocketAddr, rng: &Rng) -> io::Result<Cut> {
    let node = TcpStream::connect(node).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let bits = PASSING_BITS.start + rng.below(PASSING_BITS.end - PASSING_BITS.start);
    let passing = (1 << bits) + rng.below(1 << bits);
    // A cut among requests has some not done, one among answers has them done and nobody told.
    let (requests, answers) = match rng.below(2) {
        0 => (passing, u64::MAX),
        _ => (u64::MAX, passing),
    };
    let (from_client, to_client) = client.into_split();
    let (from_node, to_node) = node.into_split();
    tokio::select! {
        cut = pass(from_client, to_node, requests, rng) => cut,
        cut = pass(from_node, to_client, answers, rng) => cut,
    }
}

/// Passes so many bytes on, or all until one of both ends it.
async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut left: u64,
    rng: &Rng,
) -> io::Result<Cut> {
    let mut buffer = vec![0; PIECE_BYTES as usize];
    while left > 0 {
        let room = left.min(1 + rng.below(PIECE_BYTES)) as usize;
        let length = from.read(&mut buffer[..room]).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if rng.below(4) == 0 {
            sleep(Duration::from_micros(rng.below(DELAY_US))).await;
        }
        to.write_all(&buffer[..length]).await?;
        left -= length as u64;
    }
    Ok(Cut)
}
