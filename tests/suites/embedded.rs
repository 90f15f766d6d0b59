//! Nodes inside a service's or a test's own process.

// Processes of a test are started directly.
#![allow(clippy::disallowed_methods)]

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, ConsumerConfig, GroupConfig, NewTopic, OffsetReset, ProducerConfig, Record,
};
use odeon_gateway::authorizer::Requester;
use odeon_gateway::{Authorizer, Operation, Resource};
use odeon_launcher::{Process, READY_LIMIT};
use odeon_model::ErrorCode;
use odeon_node::Node;
use odeon_protocol::ApiKey;
use odeon_tests::process::binary;

use crate::deadlines::{WAIT_LIMIT, in_time, output_of};

/// The number of nodes that are started and stopped in one process.
const NODES: usize = 200;
/// The memory that the second half of them may leak, in KiB. Per node, it is under a tenth of a running node's memory.
const LEFT_KIB: usize = 100 * NODES / 2;

async fn write_and_read(bootstrap: &str, text: &str) {
    let client = Client::connect(bootstrap).await.unwrap();
    write_and_read_by(&client, text).await;
}

async fn write_and_read_by(client: &Client, text: &str) {
    let producer = client.producer(Default::default()).unwrap();
    producer.send(Record::to("orders").value(text.to_owned())).await.unwrap();
    producer.close().await;
    assert_eq!(read(client, "orders").await, text.as_bytes());
}

/// Consumes in a group, commits, and returns the first value.
async fn read(client: &Client, topic: &str) -> Vec<u8> {
    let mut consumer = client
        .consumer(ConsumerConfig { reset: OffsetReset::Earliest, ..ConsumerConfig::default() });
    consumer.subscribe(GroupConfig::new("readers", vec![topic.to_owned()]));
    let records = in_time(async {
        loop {
            let records = consumer.poll(Duration::from_secs(10)).await.unwrap();
            if !records.is_empty() {
                break records;
            }
        }
    })
    .await;
    consumer.close().await.unwrap();
    records[0].value.as_deref().unwrap_or_default().to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_in_memory_serves_like_any_other() {
    let node = Node::builder().start().await.unwrap();
    write_and_read(&node.bootstrap(), "one").await;
    assert_eq!(node.stop().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_in_the_nodes_process_needs_no_socket() {
    let node = Node::builder().start().await.unwrap();
    let client = node.client().await.unwrap();
    write_and_read_by(&client, "one").await;
    let metrics = &node.gateway().metrics;
    assert_eq!(metrics.connections_accepted.load(Ordering::Relaxed), 0);
    assert!(metrics.requests(ApiKey::Produce) > 0);
    // The client fails once the node has stopped.
    node.stop().await;
    assert!(client.admin().list_groups().await.is_err());
}

/// Allows everything but writing.
#[derive(Debug)]
struct ReadOnly;

impl Authorizer for ReadOnly {
    fn allows(&self, _: Requester<'_>, operation: Operation, _: Resource<'_>) -> bool {
        operation != Operation::Write
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_in_process_client_is_subject_to_authorization_and_size_limits() {
    let builder = Node::builder().authorizer(Arc::new(ReadOnly));
    let builder = builder.set("socket.request.max.bytes", "2000");
    let node = builder.start().await.unwrap();
    for client in [Client::connect(&node.bootstrap()).await.unwrap(), node.client().await.unwrap()]
    {
        let producer = client.producer(ProducerConfig {
            delivery_timeout: Duration::from_secs(1),
            idempotence: Some(false),
            ..Default::default()
        });
        let producer = producer.unwrap();
        let rejected = producer.send(Record::to("orders").value("x")).await;
        let code = rejected.unwrap_err().code();
        assert_eq!(code, Some(ErrorCode::TopicAuthorizationFailed));
        // The node closes the connection at each attempt.
        let large = Record::to("orders").value(vec![b'x'; 2_000]);
        let rejected = producer.send(large).await.unwrap_err();
        assert!(matches!(rejected, ClientError::Expired { .. }), "{rejected}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_data_directory_keeps_its_records_across_a_restart() {
    let home = tempfile::tempdir().unwrap();
    for round in ["first", "second"] {
        let node = Node::builder().data(home.path()).start().await.unwrap();
        let client = Client::connect(&node.bootstrap()).await.unwrap();
        let producer = client.producer(Default::default()).unwrap();
        let written = producer.send(Record::to("kept").value(round.to_owned())).await;
        assert_eq!(written.unwrap().offset, i64::from(round == "second"));
        producer.close().await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_in_process_cluster_continues_without_one_of_its_nodes() {
    let mut nodes = Node::builder().start_cluster(3).await.unwrap();
    let bootstrap: Vec<String> = nodes.iter().map(Node::bootstrap).collect();
    let client = Client::connect(&bootstrap.join(",")).await.unwrap();
    let producer = client.producer(Default::default()).unwrap();
    let send = async |offset| {
        let written = producer.send(Record::to("orders").value("x")).await.unwrap();
        assert_eq!(written.offset, offset);
    };
    send(0).await;
    nodes.remove(0).stop().await;
    send(1).await;
    producer.close().await;
    for node in nodes {
        node.abandon().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_a_cluster_fails_if_one_node_cannot_start() {
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = taken.local_addr().unwrap();
    // Only the first node can bind the freed port.
    drop(taken);
    let builder = Node::builder().set("listeners", format!("PLAINTEXT://{address}"));
    let failed = tokio::time::timeout(Duration::from_secs(30), builder.start_cluster(3));
    let error = failed.await.expect("nobody waits for it").unwrap_err();
    assert!(error.to_string().contains("cannot listen"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_rejects_the_data_directory_of_a_cluster_member() {
    let directory = tempfile::tempdir().unwrap();
    let builder = || Node::builder().data(directory.path());
    for node in builder().start_cluster(3).await.unwrap() {
        node.abandon().await;
    }
    let alone = Node::builder().data(directory.path().join("node-1"));
    let error = alone.start().await.unwrap_err().to_string();
    assert!(error.contains("other voters [2, 3]"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_full_storage_rejects_records_until_space_is_freed() {
    let builder = Node::builder().memory(64 << 20);
    let builder = builder.set("log.segment.delete.delay.ms", "0");
    let node = builder.start().await.unwrap();
    let client = node.client().await.unwrap();
    let producer = client.producer(ProducerConfig {
        delivery_timeout: Duration::from_secs(3),
        ..Default::default()
    });
    let producer = producer.unwrap();
    // The small records fill the space that the large ones leave.
    for size_bytes in [500_000, 1_000] {
        let rejected = in_time(async {
            loop {
                let record = Record::to("large").value(vec![b'x'; size_bytes]);
                if let Err(rejected) = producer.send(record).await {
                    break rejected.to_string();
                }
            }
        })
        .await;
        assert!(rejected.contains("MB are free"), "{rejected}");
    }
    // Groups can still commit, and topics can be created and deleted.
    assert_eq!(read(&client, "large").await, [b'x'; 500_000]);
    let admin = client.admin();
    let created = admin.create_topics(&[NewTopic::named("small")], false).await;
    assert!(matches!(&created.unwrap()[..], [(_, Ok(_))]));
    let deleted = admin.delete_topics(&["large"]).await;
    assert!(matches!(&deleted.unwrap()[..], [(_, Ok(()))]));
    in_time(async { while producer.send(Record::to("small").value("x")).await.is_err() {} }).await;
    producer.close().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_is_not_valid_is_named() {
    let rejected = Node::builder().set("num.partitions", "many").start().await;
    let text = rejected.unwrap_err().to_string();
    assert!(text.contains("num.partitions"), "{text}");
}

/// What this process holds: descriptors, threads, and resident memory in KiB.
fn held() -> (usize, usize, usize) {
    let count = |path| std::fs::read_dir(path).unwrap().count();
    let resident = odeon_launcher::status_kib(std::process::id(), "VmRSS:").unwrap();
    (count("/proc/self/fd"), count("/proc/self/task"), resident as usize)
}

/// The child process of the next test, in which nothing else runs.
#[test]
#[ignore = "started by the next one"]
fn nodes_come_and_go() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let live = |number: usize| {
        runtime.block_on(async {
            let home = tempfile::tempdir().unwrap();
            // Nodes on disk are slower, so only some use one.
            let builder = match number % 20 {
                0 => Node::builder().data(home.path()),
                _ => Node::builder(),
            };
            let node = builder.start().await.unwrap();
            write_and_read(&node.bootstrap(), "one").await;
            node.stop().await;
        });
    };
    // The first half warms up pools and caches.
    (0..NODES / 2).for_each(live);
    let (descriptors, threads, before_kib) = held();
    (NODES / 2..NODES).for_each(live);
    // The last threads exit shortly after their node has stopped.
    let is_clean = |_: &usize| {
        std::thread::sleep(Duration::from_millis(10));
        let now = held();
        now.0 <= descriptors && now.1 <= threads
    };
    let end = (0..1_000).find(is_clean);
    let now = held();
    println!("{before_kib} KiB after half of the nodes, {} KiB after all", now.2);
    assert!(end.is_some(), "{now:?} after ({descriptors}, {threads})");
    let grown_kib = now.2.saturating_sub(before_kib);
    assert!(grown_kib < LEFT_KIB, "{grown_kib} KiB are left behind");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn stopped_nodes_leak_no_resources() {
    let places = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let output = output_of(
        odeon_launcher::ignored_test("embedded::nodes_come_and_go")
            .current_dir(places[0].path())
            .env("TMPDIR", places[1].path()),
    );
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    for place in places {
        let left: Vec<_> = std::fs::read_dir(place.path()).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn an_ephemeral_node_prints_its_address_and_exits_with_its_parent() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", r#""$0" --ephemeral --console off & exec >&-; read -r end"#])
        .arg(binary())
        .stdin(Stdio::piped());
    let mut shell = Process::start(&mut command, log.path()).unwrap();
    let ready = shell.ready().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(write_and_read(ready["bootstrap"].as_str().unwrap(), "one"));
    drop(shell.stdin.take());
    shell.exit(WAIT_LIMIT).unwrap();
    // The node holds the other end of the pipe until it exits.
    let end = std::iter::repeat_with(|| shell.next_line(READY_LIMIT)).find_map(Result::err);
    assert_eq!(end, Some(RecvTimeoutError::Disconnected), "the node outlives its parent: {ready}");
}

/// Uses every item of an internal crate that `docs/upgrading.md` supports.
#[allow(dead_code, reason = "compiling it is the test")]
async fn supported_internal_items<A>(mut options: odeon_node::NodeOptions, actor: fn() -> (A, ()))
where
    A: ractor::Actor<Arguments = ()>,
{
    use odeon_kernel::supervisor::{ChildSpec, Restart};
    use odeon_kernel::{Clock, Rng, Seams, SharedClock, Slot, SystemClock};

    #[derive(Debug)]
    struct Own(SystemClock);
    impl Clock for Own {
        fn now_ms(&self) -> i64 {
            self.0.now_ms()
        }
        fn monotonic(&self) -> Duration {
            self.0.monotonic()
        }
        fn sleep(&self, duration: Duration) -> futures_util::future::BoxFuture<'static, ()> {
            self.0.sleep(duration)
        }
    }
    let clock: SharedClock = Arc::new(Own(SystemClock::new()));
    options.mesh = odeon_node::MeshSource::Local(odeon_mesh::LocalNetwork::new(clock.clone()));
    let entropy = Rng::from_entropy();
    let seams = Seams {
        disk: Seams::real().disk,
        clock,
        rng: Arc::new(Rng::from_seed(entropy.below(entropy.next_u64()))),
        blocking: Seams::real().blocking,
        system: Some(tokio::runtime::Handle::current()),
    };
    let node = Box::pin(Node::start_on(seams, options)).await.unwrap();
    let _: &Arc<dyn odeon_node::Authorizer> = &node.gateway().authorizer;
    let parts: &odeon_actors::node::NodeParts = [node.handle(), &node.gateway().node][0];
    let _: (i32, &Arc<str>) = (parts.node_id, &parts.cluster_id);
    let _: (odeon_model::Uuid, &SharedClock) = (parts.incarnation_id, &parts.clock);
    let _: (&Arc<odeon_node::BrokerConfig>, &Arc<odeon_node::ConfigMap>) =
        (&parts.config, &parts.properties);
    let _ = (&parts.blocking, &parts.image, &parts.routing, &parts.logs);
    let _ = (&parts.controller, &parts.groups, &parts.transactions);
    let _ = (&parts.quorum, &parts.mesh, &parts.producer_ids);
    let _ = (&parts.tiering, &parts.actors);
    let slot = Slot::new(node.client_config().clock);
    let child = ChildSpec::actor("own", Restart::Permanent, &slot, actor);
    let _: ractor::ActorCell = node.supervisor().add_child(child).await.unwrap();
    let _: (Vec<_>, usize) = node.supervisor().which_children(1).await.unwrap();
    let _: bool = node.supervisor().remove_child("own").await.unwrap();
}
