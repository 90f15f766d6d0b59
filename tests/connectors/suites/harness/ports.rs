//! Loopback ports that stay free while their server restarts.

use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::Mutex;

/// Below the range from which Linux takes the ports of outgoing connections.
const PORTS: std::ops::Range<u16> = 12_000..32_000;

/// A test process claims a TCP port by holding the UDP port of the same number, so that no two choose the same one.
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns a port that is reserved for this process. The next higher port is reserved with it.
pub(crate) fn free_port() -> u16 {
    let claim = |port| {
        let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        Some(claim)
    };
    for attempt in 0..1000 {
        let random = RandomState::new().hash_one(attempt) as u16;
        let port = PORTS.start + random % (PORTS.end - PORTS.start);
        if let (Some(first), Some(second)) = (claim(port), claim(port + 1)) {
            CLAIMS.lock().unwrap().extend([first, second]);
            return port;
        }
    }
    panic!("no free port in {PORTS:?}");
}
