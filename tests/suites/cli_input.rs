//! The binary's input other than arguments, and how it prints untrusted text.

// Clocks and files of a test are real.
#![allow(clippy::disallowed_methods)]

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};

use odeon_tests::process::{NodeProcess, Process, binary};
use serde_json::Value;

use crate::deadlines::wait_with_output;

fn run(arguments: &[&str], input: &[u8]) -> Output {
    let mut child = Command::new(binary())
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    wait_with_output(child)
}

fn stdout(arguments: &[&str], input: &[u8]) -> String {
    let output = run(arguments, input);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn variables_take_effect_and_foreign_ones_do_not_stop_the_start() {
    let mut command = Command::new(binary());
    command
        .arg("--ephemeral")
        .env("KAFKA_NUM_PARTITIONS", "5")
        .env("KAFKA_PORT", "tcp://127.0.0.1:9092")
        .env("KAFKA_SASL_MECHANISM", "PLAIN")
        .env("KAFKA_SSL_TRUSTSTORE_LOCATION", "/missing");
    let log = tempfile::NamedTempFile::new().unwrap();
    let node = Process::start(&mut command, log.path()).unwrap();
    let ready = node.ready().unwrap();
    let created =
        stdout(&["topic", "create", "t", "-b", ready["bootstrap"].as_str().unwrap()], b"");
    assert!(created.contains("5 partitions"), "{created}");
}

#[test]
fn a_configuration_may_be_latin_1_in_a_pipe() {
    let output =
        run(&["--config", "/dev/stdin"], b"# caf\xe9\r\nzookeeper.connect=z\\u006f:2181\r\n");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("uses ZooKeeper"), "{error}");
}

#[test]
fn piped_records_and_segments_are_read_and_ids_stay_on_their_line() {
    let node = NodeProcess::start(&[("offsets.topic.num.partitions", "1")]);
    let bootstrap = node.address().to_string();
    let client = |arguments: &[&str], input: &[u8]| {
        stdout(&[arguments, &["-b", &bootstrap]].concat(), input)
    };
    client(&["produce", "t", "-f", "/dev/stdin"], b"\xef\xbb\xbfa\r\n");
    client(&["produce", "t", "--raw"], b"b\r\n");
    let group = "g\nFORGED\u{1b}[2J\u{202e}";
    let records = client(&["consume", "t", "-g", group, "--from", "beginning", "-n", "2"], b"");
    assert_eq!(records, "a\nb\r\n");

    let segment = std::fs::read(node.data().join("t-0/00000000000000000000.log")).unwrap();
    let dumped = stdout(&["dump-log", "--deep", "/dev/stdin"], &segment);
    assert!(dumped.contains("payload: b\\r\n"), "{dumped}");

    let mut texts = vec![
        client(&["group", "list"], b""),
        client(&["group", "describe", group], b""),
        client(&["group", "delete", group], b""),
    ];
    let missing = run(&["group", "delete", group, "-b", &bootstrap], b"");
    texts.push(String::from_utf8(missing.stderr).unwrap());
    for text in &texts {
        assert!(text.contains(r"g\nFORGED\u{1b}[2J\u{202e}"), "{text}");
    }
    let log = node.log();
    assert!(!log.contains("\nFORGED") && !log.contains(['\u{1b}', '\u{202e}']), "{log}");
}

#[test]
fn a_consumer_with_an_end_fails_when_its_broker_is_gone() {
    let node = NodeProcess::start(&[]);
    let bootstrap = node.address().to_string();
    stdout(&["produce", "t", "-b", &bootstrap], b"a\n");
    let mut consumer = Command::new(binary())
        .args([
            "consume",
            "t",
            "--from",
            "beginning",
            "-n",
            "2",
            "--timeout",
            "3",
            "-b",
            &bootstrap,
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut records, mut first) = (BufReader::new(consumer.stdout.take().unwrap()), String::new());
    records.read_line(&mut first).unwrap();
    assert_eq!(first, "a\n");
    drop(node);
    let output = wait_with_output(consumer);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("cannot read records") && error.contains(&bootstrap), "{error}");
}

#[test]
fn only_an_unoptimized_build_warns_and_only_on_standard_error() {
    let is_debug = stdout(&["--version"], b"").contains("debug build");
    let notes = |text: &str| text.matches("`cargo run --release`").count();
    // The node's first line of output has parsed as JSON.
    let node = NodeProcess::start(&[]);
    assert_eq!(notes(&node.log()), usize::from(is_debug));
    let line = format!("bench --json --max-bytes 1KiB -p 1 -b {}", node.address());
    let bench = crate::cli::odeon(&Vec::from_iter(line.split(' ')), "");
    let errors = String::from_utf8_lossy(&bench.stderr);
    assert_eq!(notes(&errors), usize::from(is_debug), "{errors}");
    let result: Value = serde_json::from_slice(&bench.stdout).unwrap();
    assert_eq!(result["records"], 1);
}
