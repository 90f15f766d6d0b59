//! Data connections between processes, through a relay that disturbs only them.

use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::{Clock, SystemClock, TaskGuard, spawn, watch};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::process::DATA;
use super::proxy::{Proxy, SECRET};
use crate::{LinkEvent, MAX_DATA_BYTES, MAX_MESSAGE_BYTES, Mesh, MeshError};

const LONG: Duration = Duration::from_secs(30);

/// What the relay does to its open data connections. Later connections are not affected, except by `Reject`
/// and `Slow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    Stall,
    Break,
    Reject,
    /// Every connection, also the link, needs more than a second for its largest reply.
    Slow,
}

/// Node 1, which reaches node 2 through the relay.
struct Pair {
    one: Proxy,
    two: Proxy,
    fault: watch::Sender<Fault>,
    /// The number of data connections that the relay has stalled or rejected.
    hits: watch::Sender<u32>,
    _relay: TaskGuard<()>,
}

impl Pair {
    async fn start(fault: Fault) -> Self {
        let one = Proxy::start(1, 11, "127.0.0.1:0", SECRET).await;
        let two = Proxy::start(2, 22, "127.0.0.1:0", SECRET).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        one.learn(2, &listener.local_addr().unwrap().to_string());
        let (fault, hits) = (watch::Sender::new(fault), watch::Sender::new(0));
        let (to, faults, counter) = (two.address.clone(), fault.clone(), hits.clone());
        let _relay = TaskGuard::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn(relay(stream, to.clone(), faults.subscribe(), counter.clone()));
            }
        });
        one.linked(2, 22).await;
        two.linked(1, 11).await;
        Self { one, two, fault, hits, _relay }
    }

    /// Returns the size of the reply, which shows the connection that carried it.
    async fn call(&self, deadline: Duration) -> Result<usize, MeshError> {
        let reply = self.one.call(2, DATA, Bytes::new(), deadline).await?;
        assert!(reply == vec![7; reply.len()]);
        Ok(reply.len())
    }

    async fn until_data_connection(&self) {
        while self.call(LONG).await.unwrap() != MAX_DATA_BYTES {}
    }
}

async fn relay(
    mut from: TcpStream,
    to: String,
    mut fault: watch::Receiver<Fault>,
    hits: watch::Sender<u32>,
) -> std::io::Result<()> {
    let mut head = [0; 10];
    from.read_exact(&mut head).await?;
    let mut hello = vec![0; u16::from_be_bytes([head[8], head[9]]).into()];
    from.read_exact(&mut hello).await?;
    let is_data = hello.windows(12).any(|bytes| bytes == b"purpose\xa4Data");
    if is_data && *fault.borrow_and_update() == Fault::Reject {
        hits.send_modify(|hits| *hits += 1);
        return Ok(());
    }
    let mut to = TcpStream::connect(to).await?;
    to.write_all(&[&head[..], &hello].concat()).await?;
    if *fault.borrow() == Fault::Slow {
        let ((mut requests, mut caller), (mut replies, mut callee)) = (from.split(), to.split());
        let mut step = vec![0; if is_data { MAX_DATA_BYTES } else { MAX_MESSAGE_BYTES } / 128];
        let trickle = async {
            while let count @ 1.. = replies.read(&mut step).await? {
                caller.write_all(&step[..count]).await?;
                SystemClock::new().sleep(Duration::from_millis(12)).await;
            }
            Ok(())
        };
        return tokio::join!(tokio::io::copy(&mut requests, &mut callee), trickle).1;
    }
    tokio::select! {
        biased;
        _ = fault.changed(), if is_data => {}
        _ = copy_bidirectional(&mut from, &mut to) => return Ok(()),
    }
    if *fault.borrow() == Fault::Stall {
        hits.send_modify(|hits| *hits += 1);
        std::future::pending::<()>().await;
    }
    Ok(())
}

#[tokio::test]
async fn a_stalled_or_broken_data_connection_is_replaced_and_leaves_the_link_up() {
    let pair = Pair::start(Fault::None).await;
    let mut events = pair.one.links();
    assert_eq!(events.recv().await, Some(LinkEvent::Up(2, 22)));
    assert_eq!(pair.call(LONG).await, Ok(MAX_MESSAGE_BYTES));
    pair.until_data_connection().await;

    pair.fault.send_replace(Fault::Stall);
    pair.hits.subscribe().wait_for(|hits| *hits == 1).await.unwrap();
    // The stall outlasts the link's idle limit, so only heartbeats keep the link up.
    let ping = pair.one.call(2, "ping", "x".into(), LONG);
    let (stalled, ping) = tokio::join!(pair.call(Duration::from_secs(2)), ping);
    assert_eq!(stalled, Err(MeshError::DeadlineExceeded));
    assert_eq!(ping, Ok("x".into()));
    pair.until_data_connection().await;

    pair.fault.send_replace(Fault::Break);
    assert_eq!(pair.call(LONG).await, Err(MeshError::LinkLost(2)));
    pair.until_data_connection().await;
    assert!(events.try_recv().is_err());
}

#[tokio::test]
async fn data_calls_use_the_link_until_a_data_connection_can_be_made() {
    let pair = Pair::start(Fault::Reject).await;
    while *pair.hits.borrow() < 2 {
        assert_eq!(pair.call(LONG).await, Ok(MAX_MESSAGE_BYTES));
    }
    // Node 2 has no address of node 1.
    let reply = pair.two.call(1, DATA, Bytes::new(), LONG).await;
    assert_eq!(reply.map(|reply| reply.len()), Ok(MAX_MESSAGE_BYTES));
    pair.fault.send_replace(Fault::None);
    pair.until_data_connection().await;
}

#[tokio::test]
async fn a_data_call_ends_when_its_link_is_lost() {
    let pair = Pair::start(Fault::None).await;
    pair.until_data_connection().await;
    pair.fault.send_replace(Fault::Stall);
    pair.two.signal("STOP").await;
    assert_eq!(pair.call(LONG).await, Err(MeshError::LinkLost(2)));
}

#[tokio::test]
async fn a_slow_reply_outlasts_its_deadline_on_the_link_and_on_a_data_connection() {
    let (pair, deadline) = (Pair::start(Fault::Slow).await, Duration::from_secs(1));
    assert_eq!(pair.call(deadline).await, Ok(MAX_MESSAGE_BYTES));
    while pair.call(deadline).await.unwrap() != MAX_DATA_BYTES {}
}
