//! A producer that is an actor of another process.

use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Stdio;

use odeon_client::ClientError;
use odeon_launcher::{Process, READY_LIMIT, free_port_pairs, ignored_test};
use ractor::{call_t, pg};
use ractor_cluster::{NodeServer, NodeServerMessage, client_connect};

use super::*;

const GROUP: &str = "producers of orders";
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const LIMIT_MS: u64 = 30_000;

async fn node_server(port: u16, name: &str) -> ActorRef<NodeServerMessage> {
    let (cookie, host) = ("of this test".to_owned(), format!("{name}.test"));
    let server = NodeServer::new(port, cookie, name.to_owned(), host, None, None);
    let server = Actor::spawn(None, server.with_listen_addr(HOST), ()).await;
    server.unwrap().0
}

/// The other process: a service with an embedded broker and a producer actor that other nodes can call.
#[test]
#[ignore = "started by the next one"]
fn another_service() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let (node, client) = start().await;
        let producer = ProducerActor::new(client.producer(Default::default()).unwrap());
        let (producer, _) = Actor::spawn(None, producer, ()).await.unwrap();
        pg::join(GROUP.to_owned(), vec![producer.get_cell()]);
        let [port] = free_port_pairs();
        let _server = node_server(port, "service").await;
        println!("ready {port} {}", node.bootstrap());
        let end = || std::io::stdin().read_to_end(&mut Vec::new());
        tokio::task::spawn_blocking(end).await.unwrap().unwrap();
        producer.stop(None);
        node.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_is_reached_from_another_process() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = ignored_test("delivery::remote::another_service");
    let mut service = Process::start(command.stdin(Stdio::piped()), log.path()).unwrap();
    let ready = service.text_after("ready ", READY_LIMIT).unwrap();
    let (port, bootstrap) = ready.split_once(' ').unwrap();
    let port: u16 = port.parse().unwrap();

    let server = node_server(0, "caller").await;
    client_connect(&server, (HOST, port)).await.unwrap();
    let find = async {
        loop {
            match pg::get_members(&GROUP.to_owned()).pop() {
                Some(found) => return ActorRef::<Produce>::from(found),
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    let producer = tokio::time::timeout(TIMEOUT, find).await.unwrap();
    assert!(!producer.get_id().is_local());

    for number in 0..3 {
        let record = Record::to(TOPIC).key("k").value(number.to_string());
        let written = call_t!(producer, Produce, LIMIT_MS, record).unwrap().unwrap();
        assert_eq!((&*written.topic, written.offset), (TOPIC, number));
    }
    let rejected = call_t!(producer, Produce, LIMIT_MS, Record::to("no/topic"));
    let rejected = rejected.unwrap().unwrap_err();
    assert!(matches!(rejected, ClientError::Refused { .. }), "{rejected:?}");

    let client = Client::connect(bootstrap).await.unwrap();
    let mut consumer = client.consumer(ConsumerConfig::default());
    let all = (TopicPartition::new(TOPIC, 0), Start::Find(OffsetSpec::Earliest));
    consumer.assign([all]);
    let mut seen = Vec::new();
    in_time(async {
        while seen.len() < 3 {
            seen.extend(consumer.poll(TIMEOUT).await.unwrap());
        }
    })
    .await;
    assert_eq!(seen[2].value.as_deref(), Some(&b"2"[..]));

    // A call fails once the other process has exited.
    service.kill().unwrap();
    service.wait().unwrap();
    let late = call_t!(producer, Produce, LIMIT_MS, Record::to(TOPIC).value("late"));
    assert!(late.is_err(), "{late:?}");
    server.stop(None);
}
