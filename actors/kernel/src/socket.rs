//! Options of TCP sockets.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// How long a connection is idle before the first keepalive probe. It is below the idle timeouts of common load
/// balancers and NAT gateways.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// The time between unanswered probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The options of a listening socket. Accepted connections inherit them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenOptions {
    /// `SO_SNDBUF`; `None` lets the system size the buffer.
    pub send_buffer_bytes: Option<usize>,
    /// `SO_RCVBUF`; `None` lets the system size the buffer.
    pub receive_buffer_bytes: Option<usize>,
    /// The maximum number of connections that wait to be accepted.
    pub backlog: i32,
}

impl ListenOptions {
    /// Applies the options, and TCP keepalive, to a socket that is already listening. They are set there and not
    /// on each connection because the handshake derives the window scale from the receive buffer.
    ///
    /// # Errors
    /// The system rejects an option.
    pub fn apply(&self, listener: &impl AsFd) -> io::Result<()> {
        let socket = SockRef::from(listener);
        if let Some(bytes) = self.send_buffer_bytes {
            socket.set_send_buffer_size(bytes)?;
        }
        if let Some(bytes) = self.receive_buffer_bytes {
            socket.set_recv_buffer_size(bytes)?;
        }
        keep_alive(listener)?;
        socket.listen(self.backlog)
    }
}

/// Switches TCP keepalive on, so that a connection to a peer that has vanished is closed.
///
/// # Errors
/// The system rejects the option.
pub fn keep_alive(socket: &impl AsFd) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn accepted_connections_inherit_buffers_and_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = ListenOptions {
            send_buffer_bytes: Some(20_000),
            receive_buffer_bytes: Some(30_000),
            backlog: 7,
        };
        options.apply(&listener).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        let accepted = SockRef::from(&accepted);
        assert!(accepted.keepalive().unwrap());
        if cfg!(target_os = "linux") {
            // Linux doubles the sizes to allow for its own bookkeeping.
            assert_eq!(accepted.send_buffer_size().unwrap(), 40_000);
            assert_eq!(accepted.recv_buffer_size().unwrap(), 60_000);
            assert_eq!(accepted.tcp_keepalive_time().unwrap(), KEEPALIVE_IDLE);
        }
    }
}
