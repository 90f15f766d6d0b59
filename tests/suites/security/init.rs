//! `odeon secure`: from nothing to a record over SASL_SSL, by the commands of `docs/security.md`.

#![allow(clippy::disallowed_methods, reason = "the commands write real files")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use odeon_tests::process::{binary, free_port_pairs};
use tempfile::TempDir;

use super::pki::until;
use super::process::start_all;
use crate::deadlines::output_of;

/// A free port for Connect, small internal topics, and no failover of tasks on a busy machine.
const TEST_SETTINGS: &str = "odeon.connect.listeners=http://127.0.0.1:0
odeon.connect.worker.heartbeat.ms=2000
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
";

/// A directory in which commands run.
struct Shell(TempDir);

impl Shell {
    /// Runs `odeon`, and returns its standard output or its error message.
    fn run(&self, arguments: &str) -> Result<String, String> {
        let mut command = Command::new(binary());
        let output = output_of(command.args(arguments.split(' ')).current_dir(&self.0));
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn path(&self, file: &str) -> String {
        format!("{}/secure/{file}", self.0.path().display())
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    /// Produces a record and consumes it again.
    fn round_trip(&self, port: u16, properties: &str) -> Result<String, String> {
        fs::write(self.0.path().join("input"), "hello\n").unwrap();
        let client = format!("-b 127.0.0.1:{port} --command-config secure/{properties}");
        self.run(&format!("produce orders --file input {client}"))?;
        self.run(&format!("consume orders --from beginning --until-end {client}"))
    }
}

#[tokio::test]
async fn three_nodes_serve_their_administrator_and_run_connectors_over_sasl_ssl() {
    let (shell, ports) = (Shell(TempDir::new().unwrap()), free_port_pairs::<3>());
    let hosts = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let printed =
        shell.run(&format!("secure init --hosts {hosts} --dir {}", shell.path(""))).unwrap();
    // The workers must choose the listener that has their protocol, although it is not the first.
    let nodes = start_all((1..=3).map(|id| {
        let settings = shell.read(&format!("node-{id}/server.properties"));
        settings.replace("\nlisteners=", "\nlisteners=SSL://127.0.0.1:0,") + TEST_SETTINGS
    }))
    .await;
    assert_eq!(shell.round_trip(ports[1], "admin.properties").unwrap(), "hello\n");
    // Each sink stays on the node that received it, and only one of those leads the topic.
    for (number, node) in nodes.iter().enumerate() {
        let (url, name) = (node.connect_url(), format!("copy-{number}"));
        let sink = "--class FileStreamSink --set topics=orders --set file=out.txt \
                    --set value.converter=StringConverter";
        let create = format!("connector create {name} {sink} --url {url}");
        assert!(shell.run(&create).unwrap_err().contains("login is required"));
        shell.run(&format!("{create} --command-config secure/admin.properties")).unwrap();
    }
    let list = format!("connector list -b {hosts} --command-config secure/admin.properties");
    assert!(shell.run(&list).unwrap().contains("copy-0"));
    let copied = || nodes.iter().map(|node| node.read("odeon-files/out.txt")).collect::<String>();
    until("each sink has the record", async || copied() == "hello\n".repeat(3)).await;
    let settings = shell.read("admin.librdkafka.conf");
    let password = settings.lines().find_map(|line| line.strip_prefix("sasl.password=")).unwrap();
    for output in nodes.iter().map(|node| node.log()).chain([printed]) {
        assert!(
            !output.contains(password)
                && !output.contains(shell.read("node-1/cluster.secret").trim())
        );
    }
}

#[tokio::test]
async fn one_node_denies_an_issued_certificate_until_it_has_rights() {
    let (shell, [port, ssl_port]) = (Shell(TempDir::new().unwrap()), free_port_pairs());
    shell.run(&format!("secure init --hosts 127.0.0.1:{port} --dir {}", shell.path(""))).unwrap();
    let with_ssl = format!("\nlisteners=SSL://127.0.0.1:{ssl_port},");
    let _node =
        start_all([shell.read("node-1/server.properties").replace("\nlisteners=", &with_ssl)])
            .await;
    assert_eq!(shell.round_trip(port, "admin.properties").unwrap(), "hello\n");
    shell.run("secure issue alice --dir secure").unwrap();
    let denied = shell.round_trip(ssl_port, "issued/alice.properties").unwrap_err();
    assert!(denied.to_lowercase().contains("authoriz"), "{denied}");
    let admin = format!("-b 127.0.0.1:{port} --command-config secure/admin.properties");
    shell
        .run(&format!("acl allow alice --produce orders --consume orders --group billing {admin}"))
        .unwrap();
    assert_eq!(shell.round_trip(ssl_port, "issued/alice.properties").unwrap(), "hello\nhello\n");

    // These rights do not include DescribeConfigs.
    let alice = format!("-b 127.0.0.1:{ssl_port} --command-config secure/issued/alice.properties");
    let described = shell.run(&format!("topic describe orders --json {alice}")).unwrap();
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    assert_eq!(described[0]["partitions"][0]["leader"], 1);
    assert_eq!(described[0].get("configs"), Some(&serde_json::Value::Null));
    let denied = shell.run(&format!("topic describe orders --all-configs {alice}")).unwrap_err();
    assert!(denied.to_lowercase().contains("authoriz"), "{denied}");
}

#[tokio::test]
async fn an_added_voter_joins_and_the_leading_voter_is_removed() {
    let (shell, [first, second]) = (Shell(TempDir::new().unwrap()), free_port_pairs());
    let mut nodes = Vec::new();
    for (id, command) in [
        (1, format!("init --hosts 127.0.0.1:{first}")),
        (2, format!("add-node 2 --voter --host 127.0.0.1:{second}")),
    ] {
        shell.run(&format!("secure {command} --dir {}", shell.path(""))).unwrap();
        nodes.extend(start_all([shell.read(&format!("node-{id}/server.properties"))]).await);
    }
    let remove =
        |id| shell.run(&format!("node remove-voter {id} --command-config secure/admin.properties"));
    until("node 2 votes", async || remove(7).unwrap_err().contains("the voters are [1, 2]")).await;
    assert!(remove(1).unwrap().contains("the voters [2]"));
    assert!(remove(2).unwrap_err().contains("the only voter"));
    assert_eq!(shell.round_trip(second, "admin.properties").unwrap(), "hello\n");
}

#[test]
fn an_added_broker_has_the_operators_settings_but_not_the_first_password() {
    let shell = Shell(TempDir::new().unwrap());
    shell.run("secure init --hosts a,b --dir secure").unwrap();
    let changes = "listeners=SASL_SSL://:9092,CONTROLLER://a:9093,SSL://127.0.0.1:9095
                   advertised.listeners=SASL_SSL://a:9092
                   num.partitions=7";
    let file = "node-1/server.properties";
    fs::write(shell.path(file), shell.read(file) + changes).unwrap();
    shell.run("secure add-node 3 --host c:8092 --dir secure").unwrap();
    let settings = shell.read("node-3/server.properties");
    for expected in [
        "listeners=SASL_SSL://:8092,SSL://127.0.0.1:8095",
        "advertised.listeners=SASL_SSL://c:8092",
        "controller.quorum.bootstrap.servers=a:9093,b:9093",
        "process.roles=broker",
        "log.dirs=odeon-data-3",
        "num.partitions=7",
    ] {
        assert!(settings.lines().any(|line| line == expected), "{expected}: {settings}");
    }
    assert!(!settings.contains("name=admin") && !settings.contains("node-1"));
}

#[test]
fn files_are_private_and_never_overwritten() {
    let shell = Shell(TempDir::new().unwrap());
    shell.run("secure init --dir secure").unwrap();
    shell.run("secure issue node-2 --hosts b --dir secure").unwrap();
    for file in ["", "ca.key", "admin.properties", "node-1/keystore.pem", "issued/node-2.pem"] {
        assert_eq!(
            fs::metadata(shell.path(file)).unwrap().permissions().mode() & 0o077,
            0,
            "{file}"
        );
    }
    let key = shell.read("ca.key");
    for (arguments, cause) in [
        ("init --dir secure", "exists already"),
        ("issue node-2 --dir secure", "exists already"),
        ("init --dir secure", "secure add-node"),
        ("add-node 1 --host b --dir secure", "exists already"),
        ("add-node 2 --host 127.0.0.1:9093 --dir secure", "node 1 uses"),
        ("add-node 2 --host b:65535 --voter --dir secure", "65535"),
        ("issue ../x --dir secure", "NAME must have"),
        ("issue alice", "ca.key"),
        ("init --hosts a:9092,a:9093", "overlap"),
        ("init --hosts 0.0.0.0", "name the machine"),
    ] {
        let message = shell.run(&format!("secure {arguments}")).unwrap_err();
        assert!(message.contains(cause), "{arguments}: {message}");
    }
    assert_eq!(shell.read("ca.key"), key);
}

#[test]
fn the_data_of_an_earlier_node_is_pointed_out() {
    let shell = Shell(TempDir::new().unwrap());
    fs::create_dir(shell.0.path().join("odeon-data-2")).unwrap();
    let printed = shell.run("secure init --hosts a,b,c").unwrap();
    assert!(printed.contains("odeon-data-2 has"), "{printed}");
    assert_eq!(printed.matches("--data").count(), 1, "{printed}");
}

#[test]
fn git_stages_no_secret_and_all_of_the_users_files() {
    for dir in ["new/keys", "config", "."] {
        let shell = Shell(TempDir::new().unwrap());
        let root = shell.0.path();
        let git = |arguments: &[&str]| {
            let mut git = Command::new("git");
            let output = git.args(arguments).current_dir(root).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        fs::create_dir(root.join("config")).unwrap();
        for own in ["config/app.toml", "main.rs", "build.log"] {
            fs::write(root.join(own), "").unwrap();
        }
        fs::write(root.join(".gitignore"), "!*.key\n*.log").unwrap();
        for command in
            ["init --hosts a,b", "add-node 3 --host c", "issue alice", "issue node-1 --hosts a"]
        {
            shell.run(&format!("secure {command} --dir {dir}")).unwrap();
        }
        git(&["init"]);
        git(&["add", "--all"]);
        let staged = git(&["ls-files"]);
        assert!(staged.contains("config/app.toml") && staged.contains("main.rs"));
        assert!(!staged.contains("build.log"), "{dir}: {staged}");
        for file in staged.lines() {
            let text = fs::read_to_string(root.join(file)).unwrap();
            let is_secret = text.contains("PRIVATE KEY") || text.contains("password=");
            assert!(!is_secret && !file.ends_with(".secret"), "{dir}: {file}");
        }
        let rules = fs::read_to_string(root.join(dir).join(".gitignore")).unwrap();
        assert_eq!(rules.matches("odeon secure").count(), 1, "{rules}");
    }
}

#[test]
fn no_key_is_written_beside_a_gitignore_that_git_would_not_read() {
    let shell = Shell(TempDir::new().unwrap());
    fs::create_dir(shell.path("")).unwrap();
    std::os::unix::fs::symlink("../rules", shell.path(".gitignore")).unwrap();
    let message = shell.run("secure init --dir secure").unwrap_err();
    assert!(message.contains("not a regular file"), "{message}");
    assert!(!fs::exists(shell.path("ca.key")).unwrap());
}
