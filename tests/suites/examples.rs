//! Each example, run as a new user would, does what its header comment says.

// Processes of a test are started directly.
#![allow(clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use odeon_launcher::{poll, poll_until};
use odeon_tests::process::{NodeProcess, Process, STOP_LIMIT, binary, example};

/// The limit of each wait.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The output that follows `$ COMMAND` in an example's header comment.
fn promised(example: &str, command: &str) -> String {
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
    let source = std::fs::read_to_string(format!("{examples}/{example}.rs")).unwrap();
    let mut lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    let command = format!(" $ {command}");
    lines.find(|line| *line == command).expect("the command is there");
    let is_output =
        |line: &&str| !line.is_empty() && !line.starts_with(" $") && !line.starts_with(" ```");
    let output = lines.take_while(is_output);
    output.map(|line| format!("{}\n", &line[1..])).collect()
}

/// Starts a program that keeps its log and its Streams state in `home`.
fn start(command: &mut Command, home: &Path) -> Process {
    command.env("TMPDIR", home).env("XDG_STATE_HOME", home);
    Process::start(command, &home.join("log")).unwrap()
}

/// Runs a program that must succeed, and returns its output.
fn output(command: &mut Command) -> String {
    let home = tempfile::tempdir().unwrap();
    let mut process = start(command, home.path());
    let status = process.exit(TIMEOUT).unwrap();
    let log = fs::read_to_string(home.path().join("log")).unwrap();
    assert!(status.success(), "{command:?}: {status}\n{log}");
    std::iter::from_fn(|| process.next_line(TIMEOUT).ok()).map(|line| line + "\n").collect()
}

fn check(name: &str) {
    let printed = output(&mut Command::new(example(name)));
    assert_eq!(printed, promised(name, &format!("cargo run --example {name}")));
}

#[test]
fn quickstart_prints_its_documented_output() {
    check("quickstart");
}

#[test]
fn three_nodes_prints_its_documented_output() {
    check("three_nodes");
}

#[test]
fn typed_consumer_prints_its_documented_output() {
    check("typed_consumer");
}

#[test]
fn job_queue_prints_its_documented_output() {
    check("job_queue");
}

#[test]
fn actor_consumer_prints_its_documented_output() {
    check("actor_consumer");
}

#[test]
fn singleton_prints_its_documented_output() {
    check("singleton");
}

#[test]
fn transactional_copy_prints_its_documented_output() {
    check("transactional_copy");
}

#[test]
fn custom_partitioner_prints_its_documented_output() {
    check("custom_partitioner");
}

#[test]
fn embedded_in_a_test_prints_its_documented_output() {
    check("embedded_in_a_test");
}

#[test]
fn custom_source_prints_its_documented_output() {
    check("custom_source");
}

#[test]
fn connector_actor_prints_its_documented_output() {
    check("connector_actor");
}

#[test]
fn shop_sums_the_revenue_of_each_country() {
    let printed = output(&mut Command::new(example("shop")));
    let (topology, revenue) = printed.split_once("\n\n").unwrap();
    assert!(topology.starts_with("application shop\n"), "{topology}");
    let mut revenue = Vec::from_iter(revenue.lines());
    revenue.sort_unstable();
    let expected = [
        "NZ: Revenue { minute_ms: 0, cents: 350 }",
        "unknown: Revenue { minute_ms: 0, cents: 999 }",
    ];
    assert_eq!(revenue, expected);
}

#[test]
fn word_count_commits_the_count_of_each_word_and_stops_at_a_signal() {
    let mut word_count = Command::new(example("word_count"));
    let node = NodeProcess::start(&[
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
        ("transaction.state.log.num.partitions", "2"),
    ]);
    let address = node.address().to_string();
    let odeon = |arguments: &str| {
        let mut command = Command::new(binary());
        output(command.args(arguments.split(' ')).args(["-b", &address]).current_dir(node.home()))
    };
    fs::write(node.home().join("lines.txt"), "To be or\nnot to be\n").unwrap();
    odeon("topic create lines word-counts");
    odeon("produce lines --file lines.txt");

    let mut application = start(word_count.arg(&address), node.home());
    let expected = BTreeMap::from([("be", "2"), ("not", "1"), ("or", "1"), ("to", "2")]);
    let counted = poll(TIMEOUT, || {
        let updates =
            odeon(r"consume word-counts --from beginning --until-end --committed --format %k=%s\n");
        let latest = BTreeMap::from_iter(updates.lines().map(|line| line.split_once('=').unwrap()));
        (latest == expected).then_some(()).ok_or_else(|| updates.clone())
    });
    let status = application.stop("TERM", STOP_LIMIT).unwrap();
    assert_eq!(counted, Ok(()));
    assert!(status.success(), "{status}");
}

/// The head and the body of an HTTP response.
fn request(address: &str, what: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), TIMEOUT).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    let length = body.len();
    let request = format!(
        "{what} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// The body of a successful HTTP response.
fn ask(address: &str, what: &str, body: &str) -> String {
    let (head, body) = request(address, what, body);
    assert!(head.starts_with("HTTP/1.1 20"), "{head}");
    body
}

/// Starts a web service on a free port, and returns it with its address.
fn serve(name: &str, home: &Path) -> (Process, String) {
    let service = start(Command::new(example(name)).env("PORT", "0"), home);
    let address = service.text_after("listening on http://", TIMEOUT).unwrap();
    (service, address)
}

#[test]
fn the_streams_service_counts_words_as_documented() {
    let home = tempfile::tempdir().unwrap();
    let (_service, address) = serve("streams_service", home.path());
    ask(&address, "POST /lines", "to be or not to be");
    let expected = promised("streams_service", "curl http://127.0.0.1:8080/words/be");
    poll_until("the count of a word", TIMEOUT, || {
        request(&address, "GET /words/be", "").1 == expected
    });
    assert!(
        ask(&address, "GET /metrics", "")
            .contains("odeon_streams_instances{application=\"word-service\"} 1")
    );
}

#[test]
fn the_web_service_responds_as_documented() {
    let home = tempfile::tempdir().unwrap();
    let (_service, address) = serve("web_service", home.path());
    let address = &address;
    let shown = "http://127.0.0.1:8080";
    let command = format!("curl -d apples {shown}/orders");
    assert_eq!(ask(address, "POST /orders", "apples"), promised("web_service", &command));
    // The service consumes the record asynchronously.
    let expected = promised("web_service", &format!("curl {shown}/count"));
    poll_until("the count of orders", TIMEOUT, || ask(address, "GET /count", "") == expected);
}
