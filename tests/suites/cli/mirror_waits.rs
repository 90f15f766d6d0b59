//! A copier that waits for its source, and a node that waits for its failback.

use std::process::Command;

use odeon_tests::process::{Process, binary, free_port_pairs};

use super::{Shell, WAIT_LIMIT, bare_node, odeon, until};

/// Returns everything that a command prints.
fn printed(line: &str, input: &str) -> String {
    let output = odeon(&Vec::from_iter(line.split(' ')), input);
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Returns the standard output of a command that must succeed.
fn ok(line: &str, input: &str) -> String {
    let output = odeon(&Vec::from_iter(line.split(' ')), input);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_copier_waits_for_its_source_and_status_names_foreign_schemas_and_a_new_cluster() {
    let (target, [port]) = (Shell::new(), free_port_pairs::<1>());
    let from = format!("127.0.0.1:{port}");
    let start = |line: String, log: &str| {
        let mut command = Command::new(binary());
        Process::start(command.args(line.split(' ')), &target.node.home().join(log)).unwrap()
    };
    let status = |more: &str| printed(&format!("mirror status -b {}{more}", target.bootstrap), "");
    let copier =
        start(format!("mirror run --json --from {from} -b {}", target.bootstrap), "copier.log");
    until("the wait is reported", || status("").contains("waits for the source"));

    let source = start(format!("--ephemeral --listen {from}"), "source.log");
    source.ready().unwrap();
    ok(&format!("produce orders -b {from}"), "\0\0\0\0\x2a\x08text\n");
    copier.ready().unwrap();
    let after = status(" --json");
    assert!(after.contains(r#""problems""#) && !after.contains("waits for the source"), "{after}");
    // A copier that starts finds the topic immediately.
    drop(copier);
    let copier = start(format!("mirror run --from {from} -b {}", target.bootstrap), "second.log");
    let both = format!(" --from {from}");
    until("the schema is missed", || status(&both).contains("such as id 42"));
    until("it is accepted", || {
        status(&format!("{both} --accept schemas:orders")).contains("No problems")
    });

    drop((copier, source));
    let other = Shell::new();
    assert!(status(&format!(" --from {}", other.bootstrap)).contains("leads to cluster"));
}

#[test]
fn a_copier_fills_a_rebuilt_target_again() {
    let (source, [port]) = (Shell::new(), free_port_pairs::<1>());
    let to = format!("127.0.0.1:{port}");
    let start = |line: String, log: &str| {
        let mut command = Command::new(binary());
        Process::start(command.args(line.split(' ')), &source.node.home().join(log)).unwrap()
    };
    source.ok("produce orders", "line\n");
    let copier = start(format!("mirror run --from {} -b {to}", source.bootstrap), "copier.log");
    for log in ["first.log", "second.log"] {
        let _target = start(format!("--ephemeral --listen {to}"), log);
        copier.text_after("Mirroring cluster", WAIT_LIMIT).unwrap();
        until("the copy exists", || printed(&format!("topic list -b {to}"), "").contains("orders"));
        let consume = format!("consume orders --from beginning -e -b {to}");
        until("the copy has the record", || printed(&consume, "").starts_with("line\n"));
    }
}

#[test]
fn cleanup_and_connectors_wait_for_the_failback_and_a_copied_control_topic_stops_connectors() {
    let directory = tempfile::tempdir().unwrap();
    let flags = "--await-failback --json --set log.retention.check.interval.ms=100 \
                 --set group.min.session.timeout.ms=1000 --set offsets.topic.num.partitions=1";
    let (_node, ready) = bare_node(directory.path(), &Vec::from_iter(flags.split(' ')));
    let ready: serde_json::Value = serde_json::from_str(&ready).unwrap();
    let [bootstrap, url] = ["bootstrap", "connect"].map(|key| ready[key].as_str().unwrap());
    let run = |line: &str| ok(&format!("{line} -b {bootstrap}"), "line\n");
    let set = |topic: &str, state: &str, source: usize| {
        let source = format!("odeon.mirror.source=c{source}/AAAAAAAAAAAAAAAAAAAAAQ");
        run(&format!("topic alter {topic} --set odeon.mirror.state={state} --set {source}"));
    };
    // A task that a starved machine stops too slowly stays in its group until its session expires.
    let sink = "--class FileStreamSink --set topics=t --set file=out --set value.converter=StringConverter \
                --set consumer.override.session.timeout.ms=3000 --set consumer.override.heartbeat.interval.ms=300";
    let create = || printed(&format!("connector create out {sink} --url {url}"), "");
    run("topic create own t --config retention.ms=1");
    run("produce own");
    run("produce t");
    until("the worker rejects connectors", || create().contains("--await-failback"));
    let is_empty = |topic: &str| {
        let output = odeon(&["consume", topic, "--from", "beginning", "-e", "-b", bootstrap], "");
        output.status.success() && output.stdout.is_empty()
    };
    set("t", "copying", 0);
    run("topic alter t --set odeon.mirror.overrides=retention.ms");
    until("the copy expires", || is_empty("t"));
    assert_eq!(run("consume own --from beginning -e"), "line\n");
    set("t", "sealed", 0);
    set("t", "promoted", 0);
    until("the other topic expires", || is_empty("own"));
    until("the worker has stored the connector", || create().contains("already exists"));

    let control = "odeon-connect-connect-cluster";
    let group_is = |state: &str| printed(&format!("group list -b {bootstrap}"), "").contains(state);
    until("the sink runs", || group_is("Stable"));
    for source in 1..=2 {
        set(control, "copying", source);
        until("the sink has left its group", || group_is("Empty"));
        if source == 1 {
            let export = format!("export -b {bootstrap} --connect {url}");
            until("an export skips the sink", || printed(&export, "").contains("a mirror manages"));
        }
        set(control, "sealed", source);
        set(control, "promoted", source);
        until("the sink runs again", || group_is("Stable"));
    }
}
