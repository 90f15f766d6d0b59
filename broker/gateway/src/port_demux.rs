//! Shares a socket between Kafka clients and other protocols. Other connections are recognized by their first bytes,
//! and handed over before a [`Listener`](crate::Listener) sees them.
//!
//! The socket accepts connections even while the listener makes clients wait, because a node must communicate with
//! the other nodes before it can serve.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::{Backoff, SharedClock, TaskGuard, spawn};
use odeon_tls::{first_record_bytes, offers_protocol};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, mpsc};

use crate::tls::LINK_PROTOCOL;

/// The most connections whose protocol is not known yet. Further ones wait in the socket's backlog.
const UNSORTED_MAX: usize = 256;
/// Clients that wait for the listener.
const CLIENTS_MAX: usize = 4096;
/// A connection that sends nothing for this long is treated as a Kafka client.
const SILENCE: Duration = Duration::from_secs(1);
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// The `ClientHello` of a link is smaller than this.
const HELLO_BYTES_MAX: usize = 4096;

/// Takes over the connections that begin with its preamble, or with a TLS handshake for a link between nodes.
pub trait Takeover: Send + Sync + Debug + 'static {
    /// The first bytes of its connections. The first one must have its highest bit set, so that it cannot begin a
    /// Kafka frame.
    fn preamble(&self) -> [u8; 8];

    /// Takes over a connection. If it `is_tls`, nothing has been read; otherwise the preamble has. Returns at once.
    fn take(&self, stream: TcpStream, is_tls: bool);
}

/// The queue of connections that were not taken over. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ClientQueue {
    clients: Arc<Mutex<mpsc::Receiver<(TcpStream, SocketAddr)>>>,
    _sorting: Arc<TaskGuard<()>>,
}

impl ClientQueue {
    /// Opens it on the current runtime.
    pub(crate) fn open(
        socket: std::net::TcpListener,
        takeover: Arc<dyn Takeover>,
        clock: SharedClock,
    ) -> io::Result<Self> {
        let socket = TcpListener::from_std(socket)?;
        let (sender, clients) = mpsc::channel(CLIENTS_MAX);
        let sorting = TaskGuard::spawn(sort_all(socket, takeover, clock, sender));
        Ok(Self { clients: Arc::new(Mutex::new(clients)), _sorting: Arc::new(sorting) })
    }

    /// The next client. Cancel safe.
    pub(crate) async fn next(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let client = self.clients.lock().await.recv().await;
        client.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}

type Clients = mpsc::Sender<(TcpStream, SocketAddr)>;

async fn sort_all(
    socket: TcpListener,
    takeover: Arc<dyn Takeover>,
    clock: SharedClock,
    clients: Clients,
) {
    let places = Arc::new(Semaphore::new(UNSORTED_MAX));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return;
        };
        match socket.accept().await {
            Ok((stream, address)) => {
                let (takeover, clients) = (Arc::clone(&takeover), clients.clone());
                let clock = clock.clone();
                spawn(async move {
                    if let Some(stream) = sort(stream, &*takeover, clock).await {
                        // Waiting clients must not block other nodes' connections, so a full queue drops the client,
                        // which reconnects.
                        let _ = clients.try_send((stream, address));
                    }
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                clock.sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Hands a connection over, or returns it if it is a Kafka client's.
async fn sort(
    mut stream: TcpStream,
    takeover: &dyn Takeover,
    clock: SharedClock,
) -> Option<TcpStream> {
    let preamble = takeover.preamble();
    let mut first = [0; 1];
    match timeout(&*clock, SILENCE, stream.peek(&mut first)).await {
        Ok(Ok(1)) if first[..] == preamble[..1] => {}
        Ok(Ok(1)) if first == [TLS_HANDSHAKE] => {
            if timeout(&*clock, SILENCE, is_tls_link(&stream, &clock)).await != Ok(Some(true)) {
                return Some(stream);
            }
            takeover.take(stream, true);
            return None;
        }
        Ok(Ok(0) | Err(_)) => return None,
        _ => return Some(stream),
    }
    // No Kafka client starts with this byte, so anything but the preamble is dropped.
    let mut begin = [0; 8];
    let read = timeout(&*clock, SILENCE, stream.read_exact(&mut begin)).await;
    if matches!(read, Ok(Ok(_))) && begin == preamble {
        takeover.take(stream, false);
    }
    None
}

/// Returns whether the `ClientHello` that is arriving offers the protocol of links. Consumes nothing.
async fn is_tls_link(stream: &TcpStream, clock: &SharedClock) -> Option<bool> {
    let mut buffer = vec![0; HELLO_BYTES_MAX];
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::MAX);
    loop {
        let arrived = stream.peek(&mut buffer).await.ok()?;
        if arrived >= 5 {
            let record = buffer.get(..first_record_bytes(&buffer)?)?;
            if arrived >= record.len() {
                return Some(offers_protocol(record, LINK_PROTOCOL));
            }
        }
        // A socket with unread bytes is always readable, so there is no event for the rest.
        clock.sleep(backoff.next_delay()).await;
    }
}
