//! Each example, run as a new user would, prints the output that its header comment shows.

// Processes of a test are started directly.
#![allow(clippy::disallowed_methods)]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use odeon_tests::process::example;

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

fn check(name: &str) {
    let output = Command::new(example(name)).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let printed = String::from_utf8(output.stdout).unwrap();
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

/// The head and the body of an HTTP response.
fn request(address: &str, what: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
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
fn serve(command: &mut Command) -> (Child, String) {
    let mut service = command.env("PORT", "0").stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let mut output = BufReader::new(service.stdout.take().unwrap());
    output.read_line(&mut line).unwrap();
    (service, line.trim().trim_start_matches("listening on http://").to_owned())
}

#[test]
fn the_streams_service_counts_words_as_documented() {
    let state = tempfile::tempdir().unwrap();
    let (mut service, address) =
        serve(Command::new(example("streams_service")).env("TMPDIR", state.path()));
    ask(&address, "POST /lines", "to be or not to be");
    let expected = promised("streams_service", "curl http://127.0.0.1:8080/words/be");
    while request(&address, "GET /words/be", "").1 != expected {
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(
        ask(&address, "GET /metrics", "")
            .contains("odeon_streams_instances{application=\"word-service\"} 1")
    );
    service.kill().unwrap();
    service.wait().unwrap();
}

#[test]
fn the_web_service_responds_as_documented() {
    let (mut service, address) = serve(&mut Command::new(example("web_service")));
    let address = &address;
    let shown = "http://127.0.0.1:8080";
    let command = format!("curl -d apples {shown}/orders");
    assert_eq!(ask(address, "POST /orders", "apples"), promised("web_service", &command));
    // The service consumes the record asynchronously.
    let expected = promised("web_service", &format!("curl {shown}/count"));
    while ask(address, "GET /count", "") != expected {
        std::thread::sleep(Duration::from_millis(20));
    }
    service.kill().unwrap();
    service.wait().unwrap();
}
