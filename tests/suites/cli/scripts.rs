//! The binary under the names of Kafka's scripts. `cargo xtask scripts` compares them with Kafka's own.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use odeon_tests::process::{NodeProcess, binary};

use super::Shell;

mod acls;
mod offsets;

/// Returns the exit code, standard output and standard error.
fn run(line: &str, input: &str) -> (i32, String, String) {
    let mut words = line.split_whitespace();
    let mut command = Command::new(binary());
    command.arg0(words.next().unwrap()).args(words);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = crate::deadlines::wait_with_output(child);
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Runs a script against a node, checks its exit code, and returns its standard output.
fn on_node(node: &NodeProcess, line: &str, input: &str, expected: i32) -> String {
    let (code, output, errors) =
        run(&format!("{line} --bootstrap-server {}", node.address()), input);
    assert_eq!(code, expected, "{line}: {errors}");
    output
}

#[test]
fn the_scripts_print_what_kafkas_print() {
    let shell = Shell::new();
    let script = |line: &str, input: &str, code| on_node(&shell.node, line, input, code);
    let create = "/opt/kafka/bin/kafka-topics.sh --create --topic jobs --partitions 1";
    assert_eq!(script(create, "", 0), "Created topic jobs.\n");
    assert_eq!(
        script(create, "", 1),
        "Error while executing topic command : Topic 'jobs' already exists.\n"
    );
    assert_eq!(script("kafka-topics -list --topic j.*", "", 0), "jobs\n");
    assert!(script("kafka-broker-api-versions", "", 0).contains("\tProduce(0): 0 to "));

    script(
        "kafka-console-producer --topic jobs --property parse.key=true",
        "a\t1\nb\t2\nno key\nc\t3\n",
        1,
    );
    let consume = "kafka-console-consumer --topic jobs --group g --from-beginning --max-messages 1";
    assert_eq!(script(&format!("{consume} --property print.key=true"), "", 0), "a\t1\n");
    let described = script("kafka-consumer-groups --describe --group g", "", 0);
    let row: Vec<_> = described.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row, ["g", "jobs", "0", "1", "2", "1", "-", "-", "-"]);

    let idle = "kafka-console-consumer --topic jobs --timeout-ms 100 --partition";
    assert_eq!(script(&format!("{idle} 0"), "", 0), "");
    // A partition that cannot be read does not pass for an empty one.
    script(&format!("{idle} 1"), "", 1);

    let alter = "kafka-configs --alter --topic jobs --add-config cleanup.policy=[compact,delete]";
    assert_eq!(script(alter, "", 0), "Completed updating config for topic jobs.\n");
    // Kafka's producer exits with 0 when the broker rejects a record.
    script("kafka-console-producer --topic jobs", "no key\n", 1);

    // The commands that replace --delete-config and --export.
    script("odeon topic alter jobs --unset cleanup.policy", "", 0);
    assert!(!script("kafka-topics --describe --topic jobs", "", 0).contains("compact"));
    let reset = "odeon group reset-offsets g --topic jobs:0 --to 0";
    assert!(script(&format!("{reset} --json"), "", 0).contains("\"jobs\""));
    script(&format!("{reset} --execute"), "", 0);
    assert_eq!(script(consume, "", 0), "1\n");

    let (_, port) = shell.bootstrap.rsplit_once(':').unwrap();
    let (_, id, errors) = run(&format!("kafka-cluster.sh cluster-id -b :{port}"), "");
    let id = id.trim().strip_prefix("Cluster ID: ").expect(&errors);
    assert!(script("odeon cluster status --json", "", 0).contains(&format!("\"{id}\"")));

    let ready =
        |counts: &str| run(&format!("cub kafka-ready -b {} {counts}", shell.bootstrap), "").0;
    assert_eq!((ready("1 60"), ready("2 1")), (0, 1));
    let address = shell.bootstrap.replace(':', " ");
    assert_eq!(run(&format!("nc {address}"), "").0, 0);
}

#[test]
fn what_is_left_out_fails_and_names_its_replacement() {
    for (line, problem, replacement) in [
        ("kafka-topics --topic-id x --describe", "support --topic-id", "`odeon topic`"),
        ("kafka-acls --bootstrap-controller x", "--bootstrap-controller", "Use --bootstrap-server"),
        (
            "kafka-topics --zookeeper keeper:2181 --list",
            "broker's container",
            "Use --bootstrap-server",
        ),
        ("cub kafka-ready -z keeper:2181 1 1", "ZooKeeper", "Use -b"),
        ("cub zk-ready keeper:2181 1", "ZooKeeper", "cub kafka-ready -b"),
        ("kafka-leader-election.sh --help", "kafka-leader-election", "`odeon partition elect`"),
        ("kafka-run-class kafka.tools.DumpLogSegments", "kafka-dump-log", "`odeon dump-log`"),
        ("kafka-run-class my.TopicCommand", "my.TopicCommand", "`odeon --help`"),
        ("kafka-run-class", "no JVM", "`odeon --help`"),
    ] {
        let (code, output, errors) = run(line, "");
        assert_eq!((code, output.as_str()), (1, ""), "{line}");
        assert!(errors.contains(problem) && errors.contains(replacement), "{line}: {errors}");
    }
    // Like Kafka's, this script also reports errors on standard output.
    let (code, output, errors) =
        run("kafka-acls --authorizer-properties zookeeper.connect=keeper --list", "");
    assert_eq!(code, 1);
    assert!(output.starts_with("Error while executing ACL command: "), "{output}");
    assert!(errors.contains("Use --bootstrap-server"), "{errors}");
}

#[test]
fn cub_reports_only_a_schema_registry_as_a_ready_one() {
    let node = NodeProcess::start(&[("odeon.registry.listener", "127.0.0.1:0")]);
    let ready = |address: &str, seconds: u32| {
        run(&format!("cub sr-ready {} {seconds}", address.replace(':', " ")), "").0
    };
    assert_eq!(ready(node.ready()["registry"].as_str().unwrap(), 60), 0);
    assert_eq!(ready(&node.address().to_string(), 1), 1);
}

#[test]
fn nc_copies_both_ways_and_probes_ports() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut stream, mut text) = (listener.accept().unwrap().0, String::new());
            stream.read_to_string(&mut text).unwrap();
            stream.write_all(text.to_uppercase().as_bytes()).unwrap();
        });
        assert_eq!(run(&format!("nc 127.0.0.1 {port}"), "ruok").1, "RUOK");
    });
    assert_eq!(run(&format!("nc -zvw30 127.0.0.1 {port}"), "").0, 0);
    assert_eq!(run("nc -z 127.0.0.1 0", "").0, 1);
}

#[test]
fn links_never_replace_or_hide_another_program() {
    let home = tempfile::tempdir().unwrap();
    let (kafka, own) = (home.path().join("kafka"), home.path().join("own"));
    std::fs::create_dir(&kafka).unwrap();
    std::fs::write(kafka.join("kafka-configs.sh"), "").unwrap();
    let install = |directory: &str, path: &str| {
        let mut command = Command::new(binary());
        command.current_dir(home.path()).env("PATH", path);
        let output = command.args(["install-scripts", directory]).output().unwrap();
        (output.status.success(), home.path().join(directory).read_dir().unwrap().count())
    };
    assert_eq!(install("kafka", ""), (false, 1));
    assert_eq!(install("own", "own:kafka"), (false, 0));
    assert_eq!(install("own", "kafka"), (true, 16));
    assert_eq!(install("own", "own"), (true, 16));
    let help = Command::new(own.join("kafka-topics")).arg("--help").output().unwrap();
    assert!(String::from_utf8_lossy(&help.stdout).contains("--if-not-exists"));
}

#[test]
fn a_consumer_without_a_coordinator_does_not_report_an_empty_topic() {
    let node = NodeProcess::start(&[("offsets.topic.replication.factor", "3")]);
    let consume = "kafka-console-consumer --topic jobs --timeout-ms 100 --bootstrap-server";
    let (code, _, errors) = run(&format!("{consume} {}", node.address()), "");
    assert_eq!(code, 1, "{errors}");
    assert!(errors.contains("offsets.topic.replication.factor"), "{errors}");
}
