//! Adopting log directories that another process wrote, and keeping stray partition directories.

// Processes are real, and so are their files.
#![allow(clippy::disallowed_methods)]

use std::path::{Path, PathBuf};
use std::process::Command;

use odeon_tests::process::NodeProcess;

use crate::cli::odeon;

/// Runs a command that must succeed, and returns its standard output.
fn ok(line: &str, more: &[&str], input: &str) -> String {
    let arguments: Vec<_> = line.split_whitespace().chain(more.iter().copied()).collect();
    let output = odeon(&arguments, input);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command that must fail, and returns its standard error.
fn fails(line: &str, more: &[&str]) -> String {
    let arguments: Vec<_> = line.split_whitespace().chain(more.iter().copied()).collect();
    let output = odeon(&arguments, "");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{line}: {errors}");
    errors
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// All records of a topic, offsets, timestamps, keys and headers included.
fn records(node: &NodeProcess, topic: &str) -> Vec<String> {
    let line = format!("consume {topic} --from beginning --until-end --json");
    let text = ok(&line, &["-b", &node.address().to_string()], "");
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

fn lines(from: usize, to: usize) -> String {
    (from..to).map(|n| format!("{}:{n}\n", n % 7)).collect()
}

fn offsets(node: &NodeProcess) -> serde_json::Value {
    let bootstrap = node.address().to_string();
    let text = ok("group describe readers --json", &["-b", &bootstrap], "");
    let group: serde_json::Value = serde_json::from_str(&text).unwrap();
    let mut offsets = group["offsets"].clone();
    for partition in offsets.as_array_mut().unwrap() {
        partition["oldest_unread_age_ms"].take();
    }
    offsets
}

#[test]
fn a_topic_of_another_log_directory_is_served_with_its_records_and_its_groups() {
    let mut old = NodeProcess::start(&[("log.segment.bytes", "1048576")]);
    let at = old.address().to_string();
    ok("topic create orders --partitions 2", &["-b", &at], "");
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let line = format!("produce orders -K : --header h=1 -z {codec}");
        ok(&line, &["-b", &at], &lines(0, 3_000));
    }
    let read = "consume orders -g readers --from beginning -n 4000";
    ok(read, &["-b", &at], "");
    let (before, committed) = (records(&old, "orders"), offsets(&old));
    let source = old.data();

    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let adopt = "topic adopt -t orders -t __consumer_offsets";
    let arguments = [path(&source), "--data", path(&data)];
    let running = fails(adopt, &arguments);
    assert!(running.contains("in use by another process"), "{running}");
    old.kill();
    let checked = ok(&format!("{adopt} --validate-only"), &arguments, "");
    assert!(checked.contains("orders: could be adopted, 2 partitions"), "{checked}");
    let adopted = ok(adopt, &arguments, "");
    assert!(adopted.contains("orders: adopted, 2 partitions"), "{adopted}");
    let again = fails(adopt, &arguments);
    assert!(again.contains("TOPIC_ALREADY_EXISTS"), "{again}");

    let new = NodeProcess::start(&[("log.dirs", path(&data))]);
    let at = new.address().to_string();
    assert_eq!(records(&new, "orders"), before);
    assert_eq!(offsets(&new), committed);
    ok("produce orders -K :", &["-b", &at], &lines(0, 100));
    let after = records(&new, "orders");
    assert_eq!(after.len(), before.len() + 100);
    let rest = ok("consume orders -g readers --until-end", &["-b", &at], "");
    assert_eq!(rest.lines().count(), after.len() - 4_000);
}

#[test]
fn a_gap_is_not_reported_as_proof_of_compaction() {
    let mut node = NodeProcess::start(&[]);
    let at = node.address().to_string();
    ok("topic create orders --partitions 1", &["-b", &at], "");
    ok("produce orders -K :", &["-b", &at], "k:v\n");
    node.stop("TERM");
    let segment = "00000000000000000000.log";
    let mut bytes = std::fs::read(node.data().join("orders-0").join(segment)).unwrap();
    // The batch is repeated at offset 2. Its checksum does not cover the base offset.
    let second = bytes.len();
    bytes.extend_from_within(..);
    bytes[second + 7] = 2;
    let home = tempfile::tempdir().unwrap();
    let source = home.path().join("gaps-0");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join(segment), bytes).unwrap();

    let text = ok("topic adopt", &[path(&source), "--data", path(&node.data())], "");
    assert!(text.contains("gaps, from compaction or lost records"), "{text}");
    let remedy = text.lines().find_map(|line| line.split_once("run: odeon ")).unwrap().1;
    node.start_again();
    assert_eq!(records(&node, "gaps").len(), 2);
    ok(remedy, &["-b", &at], "");
}

/// The entries of a log directory whose names end with `end`.
fn directories(data: &Path, end: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(data).unwrap();
    entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.to_string_lossy().ends_with(end))
        .collect()
}

fn copy(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    assert!(copy.arg("-r").args([from, to]).status().unwrap().success());
}

#[test]
fn stray_logs_are_renamed_and_kept_until_they_are_adopted() {
    let mut node = NodeProcess::start(&[]);
    let at = node.address().to_string();
    ok("topic create orders --partitions 1", &["-b", &at], "");
    ok("produce orders -K :", &["-b", &at], &lines(0, 500));
    let before = records(&node, "orders");
    node.stop("TERM");
    // One stray is of a topic that the cluster never had, the other of an earlier topic with a reused name.
    let data = node.data();
    copy(&data.join("orders-0"), &data.join("ghost-0"));
    copy(&data.join("orders-0"), &node.home().join("kept"));
    node.start_again();
    // Strays are renamed before any partition has a leader, so a successful read means that this has happened.
    assert_eq!(records(&node, "orders"), before);
    let ghosts = directories(&data, "-stray");
    assert_eq!(ghosts.len(), 1, "{ghosts:?}");
    ok("topic delete orders", &["-b", &at], "");
    ok("topic create orders --partitions 1", &["-b", &at], "");
    ok("produce orders", &["-b", &at], "new\n");
    node.stop("TERM");
    assert!(node.log().contains("ghost-0."), "it is said where it is");
    std::fs::remove_dir_all(data.join("orders-0")).unwrap();
    copy(&node.home().join("kept"), &data.join("orders-0"));
    node.start_again();
    assert_eq!(records(&node, "orders").len(), 0, "not the older topic's");
    assert_eq!(directories(&data, "-stray").len(), 2);
    node.stop("TERM");

    let ghost = path(&ghosts[0]);
    ok("topic adopt --move", &[ghost, "--data", path(&data)], "");
    assert_eq!(directories(&data, "-stray").len(), 1);
    node.start_again();
    let ghost: Vec<_> = before.iter().map(|line| line.replace("\"orders\"", "\"ghost\"")).collect();
    assert_eq!(records(&node, "ghost"), ghost);
}

#[test]
fn dump_log_prints_files_and_fails_on_corruption() {
    let mut node = NodeProcess::start(&[]);
    let at = node.address().to_string();
    ok("topic create orders --partitions 1", &["-b", &at], "");
    ok("produce orders -K : -z zstd", &["-b", &at], "k:first\nk:second\n");
    ok("consume orders -g readers --from beginning -n 2", &["-b", &at], "");
    node.stop("TERM");
    let directory = node.data().join("orders-0");
    let text = ok("dump-log --deep", &[path(&directory)], "");
    assert!(text.contains("compresscodec: zstd"), "{text}");
    assert!(text.contains("key: k payload: second"), "{text}");
    assert!(text.contains("topicId: "), "{text}");
    let groups = directories(&node.data(), "");
    let groups = groups.iter().filter(|directory| path(directory).contains("__consumer_offsets-"));
    let printed: String =
        groups.map(|directory| ok("dump-log --offsets-decoder", &[path(directory)], "")).collect();
    assert!(printed.contains("group=readers orders-0: offset=2"), "{printed}");

    // This is what remains of a killed node whose journal was deleted.
    let meta = node.data().join("meta.properties");
    let intact = std::fs::read_to_string(&meta).unwrap();
    std::fs::write(&meta, intact.replace("version=1\n", "version=1-with-journal\n")).unwrap();
    std::fs::remove_file(node.data().join(".kafka_cleanshutdown")).unwrap();
    let target = node.home().join("imported");
    let adopt = ["topic", "adopt", path(&directory), "--validate-only", "--data", path(&target)];
    for (arguments, status) in [(&adopt[..], 0), (&["dump-log", path(&directory)][..], 1)] {
        let output = odeon(arguments, "");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(status), "{text}");
        assert!(text.contains("is damaged, so"), "{text}");
    }
    std::fs::write(&meta, intact).unwrap();

    let segment = directory.join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let damaged = fails("dump-log", &[path(&directory)]);
    assert!(damaged.contains("1 fault in"), "{damaged}");
    let whole = fails("dump-log -q", &[path(&node.data())]);
    assert!(whole.contains("1 fault in"), "{whole}");
    let unknown = fails("dump-log", &[path(&node.home().join("node.log"))]);
    assert!(unknown.contains("is not a known type of log file"), "{unknown}");
}
