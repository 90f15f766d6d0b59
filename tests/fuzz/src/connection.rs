//! Sends arbitrary bytes to a running node, through the connection's state machine, the decoders and the handlers. A
//! panic anywhere in the node is a failure.
//!
//! An input is a sequence of requests, each with a key, a version, the body's length (`u16`) and the body. The frame
//! and the header are built here, so that inputs get past the header's checks. A key with [`RAW`] set sends its body
//! unframed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use odeon_gateway::authorizer::{Authorizer, Operation, Requester, Resource, ResourceKind};
use odeon_gateway::connection::{ConnectionLimits, serve};
use odeon_gateway::context::Peer;
use odeon_protocol::ApiKey;
use odeon_tests::{NodeBuilder, TestNode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::time::timeout;

const RAW: i16 = 0x4000;
/// How long a client waits for its responses. Slower requests are cancelled.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(20);

/// Denies requests that create lasting state, so that inputs are independent and growing memory means a leak.
#[derive(Debug)]
struct Bounded;

/// Set once the node's own topics exist and the fuzzer's inputs begin.
static BOUNDED: AtomicBool = AtomicBool::new(false);

impl Authorizer for Bounded {
    fn allows(&self, _: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        if !BOUNDED.load(Ordering::Relaxed) {
            return true;
        }
        match resource.kind {
            ResourceKind::Group => resource.name.len() <= 1,
            _ => !matches!(
                operation,
                Operation::Create
                    | Operation::Delete
                    | Operation::Alter
                    | Operation::AlterConfigs
                    | Operation::IdempotentWrite
            ),
        }
    }
}

static NODE: LazyLock<(Runtime, TestNode)> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime starts");
    let node = runtime.block_on(async {
        let settings = [
            ("auto.create.topics.enable", "false"),
            ("group.max.size", "3"),
            ("group.min.session.timeout.ms", "1"),
            ("group.max.session.timeout.ms", "100"),
            ("log.retention.bytes", "1048576"),
            ("log.segment.bytes", "1048576"),
        ];
        let mut node = NodeBuilder::default().authorizer(Arc::new(Bounded));
        for (key, value) in settings {
            node = node.set(key, value);
        }
        let node = node.start().await;
        node.create_topic("plain", 2, &[]).await;
        node.create_group_coordinators().await;
        BOUNDED.store(true, Ordering::Relaxed);
        node
    });
    (runtime, node)
});

pub(crate) fn check(data: &[u8]) {
    let (runtime, node) = &*NODE;
    let (bytes, requests) = frames(data);
    runtime.block_on(talk(node, bytes, requests));
}

/// Sends the bytes and waits for all responses. Closing earlier would cancel the requests that wait for an actor.
async fn talk(node: &TestNode, bytes: Vec<u8>, requests: usize) {
    let (mut client, server) = tokio::io::duplex(64 << 10);
    let peer = Peer {
        principal: "User:ANONYMOUS".to_owned(),
        is_delegated: false,
        host: "127.0.0.1".to_owned(),
        port: 0,
        software: OnceLock::new(),
        listener: "PLAINTEXT".into(),
        security_protocol: "PLAINTEXT".into(),
    };
    let limits = ConnectionLimits {
        frame_bytes: 1 << 20,
        in_flight_bytes: 1 << 20,
        in_flight_requests: 8,
        idle: Duration::from_secs(1),
    };
    let serving = serve(server, node.node.gateway().clone(), peer, limits);
    let talking = async move {
        let _ = client.write_all(&bytes).await;
        for _ in 0..requests {
            let Ok(length) = client.read_u32().await else {
                break;
            };
            let mut response = (&mut client).take(length.into());
            let _ = tokio::io::copy(&mut response, &mut tokio::io::sink()).await;
        }
    };
    let _ = timeout(RESPONSE_TIMEOUT, async { tokio::join!(serving, talking) }).await;
}

/// The bytes to send, and the number of requests in them.
fn frames(mut data: &[u8]) -> (Vec<u8>, usize) {
    let (mut sent, mut requests) = (Vec::new(), 0);
    while let Some((head, rest)) = data.split_first_chunk::<6>() {
        let key = i16::from_be_bytes([head[0], head[1]]);
        let version = i16::from_be_bytes([head[2], head[3]]);
        let length = usize::from(u16::from_be_bytes([head[4], head[5]])).min(rest.len());
        let (body, rest) = rest.split_at(length);
        data = rest;
        if key & RAW != 0 {
            sent.extend_from_slice(body);
            continue;
        }
        requests += 1;
        let flexible =
            ApiKey::from_code(key).is_some_and(|api| api.request_header_version(version) >= 2);
        // Correlation id 7, client id "f", no tagged fields.
        let header: &[u8] =
            if flexible { &[0, 0, 0, 7, 0, 1, b'f', 0] } else { &[0, 0, 0, 7, 0, 1, b'f'] };
        let size = 4 + header.len() + body.len();
        sent.extend_from_slice(&i32::try_from(size).unwrap_or(i32::MAX).to_be_bytes());
        sent.extend_from_slice(&head[..4]);
        sent.extend_from_slice(header);
        sent.extend_from_slice(body);
    }
    (sent, requests)
}
