//! `odeon mirror` between two nodes.

use std::process::Command;

use odeon_tests::process::{Process, binary};
use serde_json::{Value, json};

use super::{Shell, until};

/// Runs a command that prints JSON also if it fails. Returns its exit code too.
fn report(shell: &Shell, line: &str) -> (Option<i32>, Value) {
    let output = shell.run(line, "");
    let errors = String::from_utf8_lossy(&output.stderr);
    let json = serde_json::from_slice(&output.stdout);
    (output.status.code(), json.unwrap_or_else(|_| panic!("{line}: {errors}")))
}

#[test]
fn one_topic_is_promoted_and_a_stopped_one_shows_in_health_until_it_is_failed_over() {
    let (source, target) = (Shell::new(), Shell::new());
    source.ok("topic create orders audit --partitions 1", "");
    source.ok("produce orders", "a\nb\n");
    source.ok("produce audit", "kept\n");
    source.ok("consume orders -g billing --from beginning -n 1", "");
    let from = format!("--from {}", source.bootstrap);
    let mut run = Command::new(binary());
    run.args(["mirror", "run", "--json", "--from", &source.bootstrap, "-b", &target.bootstrap]);
    let copier = Process::start(&mut run, &target.node.home().join("copier.log")).unwrap();
    copier.ready().unwrap();
    until("the copies have no lag", || {
        let (code, status) = report(&target, &format!("mirror status --json {from}"));
        code == Some(0) && status["lag_records"] == 0 && status["topics"][1]["state"] == "copying"
    });
    let health = "cluster health --json --ignore disk_almost_full";
    assert_eq!(target.json(health)["problems"], json!([]));

    // The copier notices the deletion while the promotion waits for an idle source.
    source.ok("topic delete audit", "");
    let promoted =
        target.json(&format!("mirror promote --topic orders --execute --wait 1m --json {from}"));
    assert_eq!(promoted["topics"], json!(["orders"]), "{promoted}");
    assert_eq!(promoted["groups"], json!(["billing"]), "{promoted}");
    target.ok("produce orders", "c\n");
    assert_eq!(target.ok("consume orders -g billing --until-end", ""), "b\nc\n");

    until("the topic is stopped", || {
        let (code, status) = report(&target, "mirror status --json");
        code == Some(3) && status["topics"][0]["error"].is_string()
    });
    let (code, stalled) = report(&target, health);
    assert_eq!(code, Some(3), "{stalled}");
    assert_eq!(stalled["problems"][0]["kind"], "mirror_stalled");
    let message = stalled["problems"][0]["message"].as_str().unwrap();
    assert!(message.contains("audit") && message.contains("odeon mirror failover"), "{message}");

    drop((copier, source));
    let plan = target.ok("mirror failover", "");
    assert!(plan.contains("topic 'audit' is stopped") && plan.contains("--execute"), "{plan}");
    let ends = json!([{"topic": "audit", "partition": 0, "end_offset": 1}]);
    assert_eq!(target.json("mirror failover --execute --json")["partitions"], ends);
    assert_eq!(target.json("mirror failover --execute --json")["topics"], json!([]));
    target.ok("produce audit", "new\n");
    assert_eq!(target.ok("consume audit --from beginning --until-end", ""), "kept\nnew\n");
    assert_eq!(target.json(health)["problems"], json!([]));
}
