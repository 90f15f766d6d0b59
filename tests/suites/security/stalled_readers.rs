//! Clients that do not read their responses neither end a node of 1 GiB nor stop a healthy consumer.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::{DescribeConfigsRequest, FetchRequest};
use odeon_protocol::{Request, decode_response};
use odeon_tests::node::{create_topic, produce_request};
use odeon_tests::process::{NodeProcess, free_port_pairs};
use odeon_tests::records::{batch, read};
use odeon_tests::requests::fetch_request;
use odeon_tests::{RawConnection, frame_of};
use odeon_tls::Usage;
use odeon_tls::rustls::{ClientConnection, StreamOwned};
use tokio::sync::Semaphore;

use super::http::Http;
use super::pki::{LIMIT, Pki};

const TOPIC_BYTES: usize = 20_000_000;

trait Stream: Read + Write + Send {}
impl<S: Read + Write + Send> Stream for S {}

fn response_length(stream: &mut dyn Stream) -> usize {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    u32::from_be_bytes(length) as usize
}

fn call<R: Request>(stream: &mut dyn Stream, version: i16, request: &R) -> R::Response {
    stream.write_all(&frame_of(1, version, request)).unwrap();
    let mut frame = vec![0; response_length(stream)];
    stream.read_exact(&mut frame).unwrap();
    decode_response::<R>(frame.into(), version).unwrap().1
}

fn fetch(offset: i64) -> FetchRequest {
    FetchRequest { max_bytes: 50 << 20, ..fetch_request(("t", 0), offset, 30_000, 50 << 20) }
}

/// Reads the whole topic, and checks each record.
fn consume(stream: &mut dyn Stream, value: &str) {
    let mut next = 0;
    while next < (TOPIC_BYTES / value.len()) as i64 {
        let response = call(stream, 11, &fetch(next));
        let records = read(response.responses[0].partitions[0].records.as_ref().unwrap());
        assert!(!records.is_empty(), "no records at {next}");
        for (offset, _, text) in records {
            assert!(offset == next && text == value, "wrong record at {next}");
            next += 1;
        }
    }
}

/// Each of `clients` connections sends `request`, and reads only the length of the response. Returns the node's log.
async fn stall(uses_tls: bool, batch_bytes: usize, clients: usize, request: Vec<u8>) -> String {
    // Two tests with 500 sockets each would exceed the usual limit of 1,024 open files.
    static SOCKETS: Semaphore = Semaphore::const_new(550);
    let _permit = SOCKETS.acquire_many(clients as u32).await.unwrap();
    odeon_kernel::system::raise_descriptor_limit();
    let (pki, [port]) = (Pki::new(), free_port_pairs());
    let store = pki.write("node.pem", &pki.key_store("node", Usage::Server));
    let node = NodeProcess::start_with_memory_limit(
        1 << 30,
        &[
            ("listeners", &format!("{{listeners}},SSL://127.0.0.1:{port}")),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &store),
            ("odeon.cluster.secret", "0123456789abcdef0123456789abcdef"),
        ],
    );
    let producer = &mut RawConnection::open(node.address()).await;
    create_topic(producer, "t", 1, &[]).await;
    let value = "x".repeat(batch_bytes);
    let mut produce = produce_request("t", 0, batch(1_000, &[&value]));
    let batches = &mut produce.topic_data[0].partition_data;
    *batches = vec![batches[0].clone(); TOPIC_BYTES / batch_bytes];
    producer.call(9, &produce).await;

    let secure = SocketAddr::from(([127, 0, 0, 1], port));
    let address = if uses_tls { secure } else { node.address() };
    let tls = Http::to(secure).tls(&pki, None).tls.unwrap();
    let connect = || -> Box<dyn Stream> {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(4 * LIMIT)).unwrap();
        if !uses_tls {
            return Box::new(socket);
        }
        let mut session = ClientConnection::new(tls.clone(), secure.ip().into()).unwrap();
        // The node closes a connection that delays its handshake.
        session.complete_io(&mut socket).unwrap();
        Box::new(StreamOwned::new(session, socket))
    };
    let mut healthy = connect();
    consume(&mut *healthy, &value);
    let mut stalled: Vec<_> = (0..clients).map(|_| connect()).collect();
    std::thread::scope(|scope| {
        let stalling = scope.spawn(|| {
            for stream in &mut stalled {
                stream.write_all(&request).unwrap();
            }
            for stream in &mut stalled {
                assert!(response_length(&mut **stream) > batch_bytes);
            }
        });
        while !stalling.is_finished() {
            consume(&mut *healthy, &value);
        }
    });
    consume(&mut *healthy, &value);
    consume(&mut *connect(), &value);

    let peak_mib = odeon_launcher::status_kib(node.pid(), "VmHWM:").unwrap() >> 10;
    println!("peak memory with {clients} stalled clients: {peak_mib} MiB");
    assert!(peak_mib < 512);
    node.log()
}

#[tokio::test]
async fn a_consumer_keeps_reading_while_500_stall() {
    stall(false, 4_000, 500, frame_of(1, 11, &fetch(0))).await;
}

#[tokio::test]
async fn a_consumer_keeps_reading_while_500_stall_over_tls() {
    stall(true, 100_000, 500, frame_of(1, 11, &fetch(0))).await;
}

#[tokio::test]
async fn stalled_consumers_are_closed_when_others_wait_for_a_large_batch() {
    let log = stall(true, 1_000_000, 100, frame_of(1, 11, &fetch(0))).await;
    assert!(log.contains("reads its response too slowly"), "{log}");
}

#[tokio::test]
async fn large_responses_to_queries_wait_for_the_budget() {
    // The response repeats each name.
    let resource = |index| DescribeConfigsResource {
        resource_type: 2,
        resource_name: format!("{index:030000}"),
        ..Default::default()
    };
    let request =
        DescribeConfigsRequest { resources: (0..60).map(resource).collect(), ..Default::default() };
    let log = stall(false, 1_000_000, 50, frame_of(1, 4, &request)).await;
    assert!(log.contains("reads its response too slowly"), "{log}");
}
