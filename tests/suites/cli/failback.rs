//! The commands that `odeon mirror failback` prints.

use std::process::Command;

use odeon_tests::process::{Process, binary};
use serde_json::{Value, json};

use super::{Shell, odeon, until};

/// Runs a printed command, and returns its result.
fn run(line: &str) -> Value {
    let output = odeon(&Vec::from_iter(line.split(' ').skip(1).chain(["--json"])), "");
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_str(String::from_utf8(output.stdout).unwrap().lines().last().unwrap()).unwrap()
}

#[test]
fn the_printed_commands_fail_back_and_end_a_rehearsal() {
    let (primary, standby) = (Shell::new(), Shell::new());
    let start = |line: &str| {
        let log = standby.node.home().join("client.log");
        Process::start(Command::new(binary()).args(line.split(' ').skip(1)), &log).unwrap()
    };
    let copy = |line: &str, expected: &str| {
        let _copier = start(line);
        until("the standby has the topic", || standby.ok("topic list", "").contains("orders"));
        until("the standby has the records", || {
            standby.run("consume orders --from beginning -e", "").stdout == expected.as_bytes()
        });
    };
    primary.ok("topic create orders --partitions 1", "");
    primary.ok("produce orders", "a\n");
    let copier = format!("odeon mirror run --from {} -b {}", primary.bootstrap, standby.bootstrap);
    copy(&copier, "a\n");
    primary.ok("produce orders", "stranded\n");
    standby.ok("mirror failover --execute", "");
    standby.ok("produce orders", "b\n");
    standby.ok("consume orders --from beginning -n 2 -g new", "");
    primary.ok("consume orders --from beginning -n 2 -g old", "");

    let failback =
        format!("odeon mirror failback --from {} -b {}", standby.bootstrap, primary.bootstrap);
    let plan = run(&format!("{failback} --timeout 45 --wait 600500ms"));
    let flags = "--timeout 45 --execute --accept diverged:orders --wait 10m500ms";
    assert_eq!(plan["command"], format!("{failback} {flags}"));
    assert_eq!(plan["accept"], json!(["diverged:orders"]));
    assert_eq!(plan["groups"], json!(["new"]));
    assert!(plan["notes"].to_string().contains("group 'old' stays at the primary"), "{plan}");
    let result = run(plan["command"].as_str().unwrap());
    let printed = result["copier_command"].as_str().unwrap();
    assert!(printed.starts_with(&format!("{copier} --timeout 45")), "{printed}");
    let saved = result["topics"][0]["saved_in"].as_str().unwrap();
    assert_eq!(primary.ok(&format!("consume {saved} --from beginning -e"), ""), "stranded\n");
    assert!(run(&failback)["notes"].to_string().contains(saved));
    primary.ok("produce orders", "c\n");
    copy(printed, "a\nb\nc\n");

    // A rehearsal, during which the primary stays in use.
    standby.ok("mirror failover --execute", "");
    let mut expected = "a\nb\nc\n".to_owned();
    // On a busy machine, no write may arrive in the seconds for which one dry run watches.
    until("the dry run finds the primary in use", || {
        std::thread::scope(|scope| {
            let plan = scope.spawn(|| run(&failback));
            while !plan.is_finished() {
                primary.ok("produce orders", "d\n");
                expected += "d\n";
                std::thread::sleep(std::time::Duration::from_millis(200));
            }
            plan.join().unwrap()["obstacles"].to_string().contains("the primary is in use")
        })
    });
    let swapped = format!("mirror failback --keep-primary --execute --from {}", primary.bootstrap);
    assert!(standby.fails(&swapped, 1).contains("check the direction"));
    let result = run(&format!("{failback} --keep-primary --execute"));
    assert!(!result["copier_command"].to_string().contains("--timeout"), "{result}");
    copy(&copier, &expected);
}
