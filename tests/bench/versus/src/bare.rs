//! End to end without a broker and without a client: what the machine takes to wake the threads on a record's way.
//!
//! ```text
//! application -> sender -- TCP --> relay -- TCP --> receiver -> application
//! ```
//! These are the hand-overs of `latency` too. Here no thread does anything else, so no broker that sleeps between
//! two records is faster.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::Result;
use crate::figures::{self, Figures, Latencies};
use crate::latency::Pace;

/// Microseconds since the beginning.
type Stamp = [u8; 8];

pub(crate) fn run(pace: &Pace) -> Result<()> {
    let ((mut to_relay, from_sender), (mut to_receiver, from_relay)) = (link()?, link()?);
    let (to_sender, sent) = mpsc::channel::<Stamp>();
    let (to_application, received) = mpsc::channel::<Stamp>();
    let cpu = figures::cpu();
    let mut figures = Figures::default();
    let mut latencies = Latencies::new(pace.warm());
    let began = latencies.began;
    // Each ends when the one before it has.
    let threads = [
        thread::spawn(move || pass(from_relay, |stamp| Ok(to_application.send(stamp)?))),
        thread::spawn(move || pass(from_sender, |stamp| Ok(to_receiver.write_all(&stamp)?))),
        thread::spawn(move || sent.iter().try_for_each(|stamp| Ok(to_relay.write_all(&stamp)?))),
        thread::spawn({
            let pace = *pace;
            move || pace.each(began, |stamp| Ok(to_sender.send(stamp)?))
        }),
    ];
    for stamp in received {
        figures.records += 1;
        latencies.record(began + Duration::from_micros(u64::from_be_bytes(stamp)));
    }
    for thread in threads {
        thread.join().map_err(|_| "a thread panicked")??;
    }
    figures.size_bytes = figures.records * size_of::<Stamp>() as u64;
    figures.seconds = pace.end().as_secs_f64();
    figures.client_cpu_s = (figures::cpu() - cpu).as_secs_f64();
    figures.ended_unix_s = figures::unix_s();
    figures.latency = latencies.percentiles();
    figures.print()
}

/// The end that writes, and the one that reads.
fn link() -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let writes = TcpStream::connect(listener.local_addr()?)?;
    writes.set_nodelay(true)?;
    Ok((writes, listener.accept()?.0))
}

fn pass(mut from: TcpStream, mut on: impl FnMut(Stamp) -> Result<()>) -> Result<()> {
    let mut stamp = Stamp::default();
    loop {
        match from.read_exact(&mut stamp) {
            Ok(()) => on(stamp)?,
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}
