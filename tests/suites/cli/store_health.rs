//! What `odeon cluster health` and the console report while tiered storage fails.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::restore::{http_get, start};
use super::{Shell, until};

/// Returns the exit code and the problems.
fn health(shell: &Shell, options: &str) -> (Option<i32>, Value) {
    let line = format!("cluster health --json --ignore disk_almost_full {options}");
    let output = shell.run(&line, "");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    (output.status.code(), report["problems"].clone())
}

#[test]
fn a_failing_store_shows_in_health_and_the_console_until_it_is_repaired_and_the_node_stays_ready() {
    let store = TempDir::new().unwrap();
    let mut shell = start(store.path(), &[("log.retention.check.interval.ms", "50")]);
    let configs =
        "-c remote.storage.enable=true -c internal.segment.bytes=120 -c local.retention.bytes=1";
    shell.ok(&format!("topic create orders empty -p 1 {configs}"), "");
    for value in ["first", "second", "third"] {
        shell.ok("produce orders", value);
    }
    until("segments are only in the store", || {
        let topics = shell.json("topic describe orders --json");
        topics[0]["partitions"][0]["tiered"]["local_start_offset"].as_i64() > Some(0)
    });
    assert_eq!(health(&shell, ""), (Some(0), json!([])));

    // A file in place of each directory fails all requests, whatever rights the test has.
    shell.node.stop("TERM");
    let directories: Vec<_> =
        fs::read_dir(&store).unwrap().map(|one| one.unwrap().path()).collect();
    let aside = TempDir::new().unwrap();
    for path in &directories {
        fs::rename(path, aside.path().join(path.file_name().unwrap())).unwrap();
        fs::write(path, "").unwrap();
    }
    shell.node.start_again();
    let summary = |problems: &Value| -> Value {
        let problems = problems.as_array().unwrap().iter();
        problems.map(|one| json!([one["kind"], one["partitions"][0]["topic"]])).collect()
    };
    // The leader of an empty partition must read the store before it starts. The last problem is the node's own.
    let expected = json!([
        ["awaiting_store", "empty"],
        ["history_unreadable", "orders"],
        ["upload_stalled", null]
    ]);
    until("the failures last", || summary(&health(&shell, "").1) == expected);

    let (code, problems) = health(&shell, "");
    assert_eq!(code, Some(4));
    let message = problems[1]["message"].as_str().unwrap();
    let remedy = message.rsplit('`').nth(1).unwrap();
    assert_eq!(health(&shell, remedy), (Some(0), json!([])), "{message}");
    for page in ["/api/v1/overview", "/topics/orders/partitions"] {
        assert!(http_get(&shell, page).contains("cannot serve older records"), "{page}");
    }
    assert!(http_get(&shell, "/topics?unhealthy=true").contains("History unreadable"));
    assert!(http_get(&shell, "/health").starts_with("HTTP/1.1 200"));

    for path in &directories {
        fs::remove_file(path).unwrap();
        fs::rename(aside.path().join(path.file_name().unwrap()), path).unwrap();
    }
    assert_eq!(health(&shell, "--wait 1m"), (Some(0), json!([])));
    let records = shell.ok("consume orders --from beginning --until-end", "");
    assert_eq!(records, "first\nsecond\nthird\n");
}
