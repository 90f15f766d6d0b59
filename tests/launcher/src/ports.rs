//! Loopback ports that stay free until their server starts, and while it restarts.
//!
//! A process claims a block of ports by holding the UDP port with the block's first number. It returns no port twice,
//! and never that first one, because some servers also listen with UDP.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Below the range from which Linux takes the ports of outgoing connections.
const PORTS: Range<u16> = 12_000..32_000;
const BLOCK: u16 = 100;

/// The claims of this process, and the unused ports of the last one.
static CLAIMS: Mutex<(Vec<UdpSocket>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));

/// Reserves a port and the next higher one, which a node uses for its controller by default.
///
/// # Panics
/// All ports are claimed.
pub fn free_port() -> u16 {
    let (claims, unused) = &mut *CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    loop {
        while let (Some(port), Some(next)) = (unused.next(), unused.next()) {
            if is_free(port) && is_free(next) {
                return port;
            }
        }
        let claim = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
        let (first, socket) =
            PORTS.step_by(BLOCK.into()).find_map(claim).expect("a block of ports is free");
        claims.push(socket);
        *unused = first + 2..first + BLOCK;
    }
}

/// Calls [`free_port`] `N` times.
pub fn free_port_pairs<const N: usize>() -> [u16; N] {
    std::array::from_fn(|_| free_port())
}
