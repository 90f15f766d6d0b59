//! A TCP proxy that injects faults between a client and its server, or records their traffic.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::free_port;

const BUFFER_BYTES: usize = 16 * 1024;

/// Observes and shapes one direction of one connection.
pub trait Tap: Send + 'static {
    /// The most bytes to forward next. Zero closes the connection in both directions.
    fn read_limit(&mut self) -> usize {
        BUFFER_BYTES
    }

    /// Receives bytes before they are forwarded, and returns how long to delay them.
    fn on_read(&mut self, _bytes: &[u8]) -> Option<Duration> {
        None
    }
}

impl Tap for () {}

#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    /// Incremented to close the open connections.
    generation: u64,
    rejects: bool,
    /// For requests and for responses, the number of forwarded bytes from which data is held.
    limits: [Option<u64>; 2],
}

/// Forwards a loopback port to another. It runs on the test's runtime, so it stalls while the test blocks its thread.
#[derive(Debug)]
pub struct Proxy {
    /// The port that clients connect to.
    pub port: u16,
    server_port: Arc<OnceLock<u16>>,
    faults: watch::Sender<Faults>,
    /// The bytes that were forwarded to the server, and to clients.
    forwarded: Arc<[AtomicU64; 2]>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Listens on a reserved port, which no other server gets after the proxy is dropped.
    pub async fn to(server_port: u16) -> Self {
        Self::at("127.0.0.1", server_port).await
    }

    /// Listens on another loopback address, such as one that the server's certificate does not name.
    pub async fn at(host: &str, server_port: u16) -> Self {
        let proxy = Self::listen(host, free_port(), || [(); 2]).await;
        proxy.forward_to(server_port);
        proxy
    }

    /// Calls `taps` for each connection, to get a tap for its requests and one for its responses. Connections are
    /// closed until [`forward_to`](Self::forward_to), so a node can advertise this port before it knows its own.
    pub async fn with_taps<T: Tap>(taps: impl FnMut() -> [T; 2] + Send + 'static) -> Self {
        Self::listen("127.0.0.1", 0, taps).await
    }

    async fn listen<T: Tap>(
        host: &str,
        port: u16,
        mut taps: impl FnMut() -> [T; 2] + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind((host, port)).await.expect("the port is free");
        let port = listener.local_addr().expect("the listener is bound").port();
        let (faults, watched) = watch::channel(Faults::default());
        let server_port = Arc::<OnceLock<u16>>::default();
        let forwarded = Arc::<[AtomicU64; 2]>::default();
        let (target, counters) = (server_port.clone(), forwarded.clone());
        let task = tokio::spawn(async move {
            let mut tasks = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while tasks.try_join_next().is_some() {}
                if let Some(port) = target.get() {
                    tasks.spawn(serve(client, *port, watched.clone(), counters.clone(), taps()));
                }
            }
        });
        Self { port, server_port, faults, forwarded, task }
    }

    /// Sets the server's port.
    ///
    /// # Panics
    /// It is set already.
    pub fn forward_to(&self, server_port: u16) {
        self.server_port.set(server_port).expect("a proxy has one server");
    }

    /// Closes the open connections, and discards the data that they hold. New ones are not affected.
    pub fn cut(&self) {
        self.faults.send_modify(|faults| faults.generation += 1);
    }

    /// Closes the open connections, and every new one until [`heal`](Self::heal).
    pub fn reject(&self) {
        self.faults.send_modify(|faults| faults.rejects = true);
    }

    /// Keeps connections open but forwards nothing, like a network partition.
    pub fn block(&self) {
        self.faults.send_modify(|faults| faults.limits = [Some(0); 2]);
    }

    /// Forwards requests but no responses, so that the server acts and the client does not learn of it.
    pub fn block_responses(&self) {
        self.block_responses_after(0);
    }

    /// Holds responses once [`response_bytes`](Self::response_bytes) has reached `total`.
    pub fn block_responses_after(&self, total: u64) {
        self.faults.send_modify(|faults| faults.limits[1] = Some(total));
    }

    /// Forwards `bytes` more of the responses, and holds the rest.
    pub fn allow_responses(&self, bytes: u64) {
        self.block_responses_after(self.response_bytes() + bytes);
    }

    /// Whether the responses have reached their limit.
    pub fn holds_responses(&self) -> bool {
        self.faults.borrow().limits[1].is_some_and(|limit| self.response_bytes() >= limit)
    }

    /// Holds requests once [`request_bytes`](Self::request_bytes) has reached `total`.
    pub fn block_requests_after(&self, total: u64) {
        self.faults.send_modify(|faults| faults.limits[0] = Some(total));
    }

    /// Ends all faults. Blocked connections continue where they stopped.
    pub fn heal(&self) {
        self.faults.send_modify(|faults| {
            *faults = Faults { generation: faults.generation, ..Faults::default() }
        });
    }

    /// The bytes that were forwarded to the server.
    pub fn request_bytes(&self) -> u64 {
        self.forwarded[0].load(Ordering::Relaxed)
    }

    /// The bytes that were forwarded to clients.
    pub fn response_bytes(&self) -> u64 {
        self.forwarded[1].load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve<T: Tap>(
    client: TcpStream,
    port: u16,
    faults: watch::Receiver<Faults>,
    counters: Arc<[AtomicU64; 2]>,
    taps: [T; 2],
) {
    let (mut closing, generation) = (faults.clone(), faults.borrow().generation);
    let [request_tap, response_tap] = taps;
    let forward_both = async {
        let server = TcpStream::connect(("127.0.0.1", port)).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let ((from_client, to_client), (from_server, to_server)) =
            (client.into_split(), server.into_split());
        tokio::try_join!(
            forward(from_client, to_server, faults.clone(), 0, &counters[0], request_tap),
            forward(from_server, to_client, faults.clone(), 1, &counters[1], response_tap),
        )
    };
    tokio::select! {
        biased;
        _ = closing.wait_for(|faults| faults.rejects || faults.generation != generation) => {}
        _ = forward_both => {}
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut faults: watch::Receiver<Faults>,
    direction: usize,
    counter: &AtomicU64,
    mut tap: impl Tap,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let most = tap.read_limit().min(BUFFER_BYTES);
        if most == 0 {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let read = from.read(&mut buffer[..most]).await;
        let is_below = |limit| counter.load(Ordering::Relaxed) < limit;
        let _ = faults.wait_for(|faults| faults.limits[direction].is_none_or(is_below)).await;
        let length = read?;
        if length == 0 {
            return Ok(());
        }
        if let Some(delay) = tap.on_read(&buffer[..length]) {
            tokio::time::sleep(delay).await;
        }
        to.write_all(&buffer[..length]).await?;
        counter.fetch_add(length as u64, Ordering::Relaxed);
    }
}
