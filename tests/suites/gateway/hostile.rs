//! Sends ten thousand malformed frames, generated from a seed.
//!
//! The node runs in a child process of this test binary (see [`the_node`]), so that the test can measure its memory and
//! read its log. After a warm-up, its memory may grow by at most [`GROWTH_LIMIT_MIB`].

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use odeon_gateway::authorizer::Requester;
use odeon_gateway::{Authorizer, Operation, Resource};
use odeon_kernel::Rng;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::{ApiVersionsRequest, DescribeGroupsRequest};
use odeon_tests::raw::Reply;
use odeon_tests::{NodeBuilder, RawConnection};

use super::samples::{self, Sample, World};

mod mutate;

/// The limit for the growth of the node's memory, in MiB.
const GROWTH_LIMIT_MIB: u64 = 96;
/// The total number of frames.
const FRAMES: usize = 10_000;
/// The number of concurrent connections.
const CLIENTS: usize = 8;
/// The seed of all frames, fixed so that a failure can be reproduced.
const SEED: u64 = 0x0DE0_2026;

/// Groups whose description makes the node under test panic or leak, to prove that it is noticed.
const INJECTED_PANIC: &str = "planted-panic";
const INJECTED_LEAK: &str = "planted-leak";
const MARK: &str = "hostile-node-address ";

/// Allows everything, and injects the panic and the leak.
#[derive(Debug)]
struct FaultInjector;

impl Authorizer for FaultInjector {
    fn allows(&self, _: Requester<'_>, _: Operation, resource: Resource<'_>) -> bool {
        assert!(resource.name != INJECTED_PANIC, "a planted fault");
        if resource.name == INJECTED_LEAK {
            let bytes = usize::try_from(GROWTH_LIMIT_MIB + 32).unwrap() << 20;
            std::mem::forget(vec![1_u8; bytes]);
        }
        true
    }
}

/// Not a test: the node that [`hostile_frames_do_no_harm`] starts in a process of its own.
#[test]
#[ignore = "a part of another test, which starts it"]
fn the_node() {
    tracing_subscriber::fmt()
        .with_env_filter("warn")
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let node = NodeBuilder::default().authorizer(Arc::new(FaultInjector)).start().await;
        let world = World::make(&node).await;
        let id: String = world.topic_id.0.iter().map(|byte| format!("{byte:02x}")).collect();
        println!("\n{MARK}{} {id}", node.address());
        std::io::stdout().flush().unwrap();
        // The end of the input is the end of the test.
        tokio::task::block_in_place(|| std::io::stdin().read_to_end(&mut Vec::new())).unwrap();
        node.stop().await;
    });
}

/// The node's process.
struct Target {
    child: odeon_launcher::Process,
    address: SocketAddr,
    world: World,
    log: std::path::PathBuf,
    _dir: tempfile::TempDir,
}

impl Target {
    fn start() -> Self {
        let dir = tempfile::TempDir::new().unwrap();
        let log = dir.path().join("stderr");
        let mut command = odeon_launcher::ignored_test("gateway::hostile::the_node");
        command.env("RUST_BACKTRACE", "0").stdin(Stdio::piped());
        let child = odeon_launcher::Process::start(&mut command, &log).unwrap();
        let line = child.text_after(MARK, odeon_launcher::READY_LIMIT).unwrap();
        let mut words = line.split(' ');
        let address = words.next().unwrap().parse().unwrap();
        let id = u128::from_str_radix(words.next().unwrap(), 16).unwrap();
        let world = World { topic_id: odeon_model::Uuid(id.to_be_bytes()) };
        Self { child, address, world, log, _dir: dir }
    }

    /// Resident memory in MiB.
    fn resident_mib(&self) -> u64 {
        odeon_launcher::status_kib(self.child.id(), "VmRSS:").unwrap() / 1024
    }

    /// What is wrong with the node, if anything.
    async fn find_problems(&mut self, before_mib: u64) -> Vec<String> {
        let mut problems = Vec::new();
        if let Some(status) = self.child.try_wait().unwrap() {
            problems.push(format!("it ended: {status}"));
            return problems;
        }
        let mut connection = RawConnection::open(self.address).await;
        let served = connection.try_call(0, &ApiVersionsRequest::default()).await;
        problems.extend(served.err().map(|error| format!("it does not serve: {error}")));
        let log = std::fs::read_to_string(&self.log).unwrap();
        let bad = |line: &&str| line.contains("panicked") || line.contains(" ERROR ");
        problems.extend(log.lines().filter(bad).take(10).map(str::to_owned));
        let after_mib = self.resident_mib();
        if after_mib > before_mib + GROWTH_LIMIT_MIB {
            problems.push(format!("it grew from {before_mib} to {after_mib} MiB"));
        }
        problems
    }
}

/// Unregistering broker 1 is a valid request, after which the node reports that its replicas may have lost records.
fn may_unregister_the_node(frame: &[u8]) -> bool {
    let key = (ApiKey::UnregisterBroker as i16).to_be_bytes();
    let mut after_correlation_id = frame.windows(4).skip(12);
    frame.get(4..6) == Some(&key) && after_correlation_id.any(|id| id == 1_i32.to_be_bytes())
}

/// Sends frames in sequence, and reconnects when the node closes the connection or does not respond. Returns the number
/// of responses.
async fn attack(address: SocketAddr, samples: Arc<Vec<Sample>>, seed: u64, frames: usize) -> usize {
    let mut rng = Rng::from_seed(seed);
    let mut connection = RawConnection::open(address).await;
    let mut responses = 0;
    for _ in 0..frames {
        let attack = mutate::frame(&mut rng, &samples);
        if may_unregister_the_node(&attack) {
            continue;
        }
        connection.send_bytes(&attack).await;
        match connection.receive(Duration::from_millis(40)).await {
            Reply::Frame(_) => responses += 1,
            Reply::Closed => connection = RawConnection::open(address).await,
            Reply::Silence => {
                // Either the frame is shorter than its declared length, or the request is waiting.
                if rng.below(2) == 0 {
                    connection.finish_sending().await;
                }
                connection = RawConnection::open(address).await;
            }
        }
    }
    responses
}

async fn attack_together(
    target: &Target,
    samples: &Arc<Vec<Sample>>,
    round: u64,
    frames: usize,
) -> usize {
    let clients: Vec<_> = (0..CLIENTS as u64)
        .map(|client| {
            let seed = SEED + round * 1_000 + client;
            odeon_kernel::spawn(attack(target.address, samples.clone(), seed, frames / CLIENTS))
        })
        .collect();
    let mut responses = 0;
    for client in clients {
        responses += client.await.unwrap();
    }
    responses
}

async fn describe(target: &Target, group: &str) {
    let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
    let _ = RawConnection::open(target.address).await.try_call(5, &request).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn hostile_frames_do_no_harm() {
    let mut target = tokio::task::block_in_place(Target::start);
    let samples = Arc::new(samples::all(&target.world));
    assert!(samples.iter().any(|sample| sample.key == ApiKey::Produce));
    // This warms up the node's pools and caches.
    attack_together(&target, &samples, 0, FRAMES / 20).await;
    let before_mib = target.resident_mib();
    let responses = attack_together(&target, &samples, 1, FRAMES).await;
    let problems = target.find_problems(before_mib).await;
    assert!(problems.is_empty(), "after {FRAMES} frames:\n{}", problems.join("\n"));
    assert!(responses > FRAMES / 20, "only {responses} frames came as far as a handler");

    // The checks must detect an injected leak and an injected panic.
    describe(&target, INJECTED_LEAK).await;
    let leak = target.find_problems(before_mib).await;
    assert!(leak.iter().any(|problem| problem.contains("it grew")), "{leak:?}");
    describe(&target, INJECTED_PANIC).await;
    let panic = target.find_problems(before_mib).await;
    assert!(panic.iter().any(|problem| problem.contains("panicked")), "{panic:?}");
}
