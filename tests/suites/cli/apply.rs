//! `odeon apply` and `odeon export`.

use odeon_tests::process::free_port_pairs;
use tempfile::TempDir;

use super::scale_out::Running;
use super::*;
use crate::deadlines::output_of;

const FILE: &str = r#"
topics:
  orders: {partitions: 2, configs: {retention.ms: 30d, cleanup.policy: [delete, compact]}}
users:
  ci: {password: {env: USER_CI_PASSWORD}, mechanisms: SCRAM-SHA-512}
acls:
  - {principal: ci, allow: all, resource: cluster}
  - {principal: bob, deny: [read, write], resource: "topic:ord", prefix: true}
quotas:
  - {user: bob, default_client_id: true, producer_byte_rate: 1MiB}
schemas:
  subjects:
    orders-value:
      compatibility: FULL
      versions:
        - {type: avro, schema: '["null", "Id"]', references: [{name: Id, subject: shared, version: 3}]}
    shared:
      versions:
        - {version: 3, id: 70, type: avro, schema: '{"type": "fixed", "name": "Id", "size": 4}'}
connectors:
  out:
    state: stopped
    config: {connector.class: FileStreamSink, topics: orders, file: out.txt, token: {env: CONNECTOR_OUT_TOKEN}}
"#;

/// A secured node with a registry and a worker.
struct Secured {
    _node: Running,
    home: TempDir,
    options: String,
}

impl Secured {
    fn command(home: &TempDir, line: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).current_dir(home);
        command.env("USER_CI_PASSWORD", "hunter2").env("CONNECTOR_OUT_TOKEN", "hunter3");
        command
    }

    fn start() -> Self {
        let (home, [port, http]) = (TempDir::new().unwrap(), free_port_pairs());
        let mut init =
            Self::command(&home, &format!("secure init --hosts 127.0.0.1:{port} --dir s"));
        assert!(output_of(&mut init).status.success());
        let services = format!("--registry 127.0.0.1:{http} --connect 127.0.0.1:{}", http + 1);
        let start = format!("start -c s/node-1/server.properties --console off {services}");
        let options = format!("--command-config s/admin.properties --registry 127.0.0.1:{http}");
        Self { _node: Running::start(Self::command(&home, &start)), home, options }
    }

    /// Runs a command with `file` as `f.yaml`, and returns its standard output.
    fn run(&self, line: &str, file: &str, code: i32) -> String {
        std::fs::write(self.home.path().join("f.yaml"), file).unwrap();
        let output = output_of(&mut Self::command(&self.home, &format!("{line} {}", self.options)));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        assert!(!format!("{output:?}").contains("hunter"), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

#[test]
fn the_export_of_a_secured_cluster_recreates_it_and_a_new_password_is_drift() {
    let (source, target) = (Secured::start(), Secured::start());
    source.run("apply f.yaml --execute", FILE, 0);
    let export = source.run("export", "", 0);
    assert!(export.contains("id: 71") && export.contains("env: CONNECTOR_OUT_TOKEN"), "{export}");
    target.run("apply f.yaml --execute", &export, 0);
    assert_eq!(target.run("apply f.yaml --prune", FILE, 0), "");
    assert_eq!(target.run("export", "", 0), export);

    let rotated = FILE.replace("USER_CI_PASSWORD", "CONNECTOR_OUT_TOKEN");
    assert_eq!(
        target.run("apply f.yaml --execute", &rotated, 0),
        "update user ci: password for SCRAM-SHA-512\n"
    );
    let own = "users: {admin: {password: {env: USER_CI_PASSWORD}}}";
    assert!(target.run("apply f.yaml --execute --json", own, 1).contains("your own password"));

    let pair = r#"schemas: {subjects: {y: {versions: [
        {type: avro, schema: '"string"'}, {type: avro, schema: '"int"'}]}}}"#;
    assert!(target.run("apply f.yaml --json", pair, 1).contains("incompatible"));
    target.run("apply f.yaml", &pair.replace("versions", "compatibility: NONE, versions"), 3);

    let (prune, empty) =
        ("apply f.yaml --prune --execute", "{topics: {}, users: {}, acls: [], connectors: {}}");
    assert!(target.run(prune, empty, 1).contains("needs --allow wider-access"));
    assert!(!target.run(&format!("{prune} --allow wider-access"), empty, 0).contains("needs"));
    let left = target.run("export", "", 0);
    for part in
        ["  orders:", "users: {}", "acls: []", "producer_byte_rate", "id: 70", "connectors: {}"]
    {
        assert!(left.contains(part), "{left}");
    }
}

#[test]
fn a_plan_that_changes_a_mirrored_registry_is_refused() {
    let node = NodeProcess::start(&[("odeon.registry.listener", "127.0.0.1:0")]);
    let apply =
        format!("apply - --execute --registry {}", node.ready()["registry"].as_str().unwrap());
    let bootstrap = node.address().to_string();
    let shell = Shell { node, bootstrap };
    let copy = "-c odeon.mirror.state=copying -c odeon.mirror.source=c/AAAAAAAAAAAAAAAAAAAAAQ";
    shell.ok(&format!("topic create _schemas -p 1 -c cleanup.policy=compact {copy}"), "");
    let output = shell.run(&apply, "{topics: {fresh: {}}, schemas: {compatibility: FULL}}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("read-only"), "{output:?}");
    assert!(!shell.ok("topic list", "").contains("fresh"));
    assert!(shell.ok("export --only users", "").contains("may lack users, ACLs and quotas"));
}

#[test]
fn nothing_changes_until_the_whole_plan_is_valid_and_allowed() {
    let shell = Shell::new();
    let apply = |flags: &str, topic: &str, code: i32| {
        let output = shell.run(&format!("apply - {flags}"), &format!("topics:\n  new:\n  {topic}"));
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    shell.ok("topic create old --partitions 2", "");
    assert!(apply("--execute", "old: {partitons: 3}", 2).contains("line 3: unknown key"));
    assert!(apply("--execute", "old: {partitions: 1}", 1).contains("cannot be reduced"));
    assert!(
        apply("--execute", "wide: {replication_factor: 3}", 1)
            .contains("INVALID_REPLICATION_FACTOR")
    );
    let risky = "old: {partitions: 3, configs: {retention.ms: 1h}}";
    assert!(apply("--execute --allow data-loss", risky, 1).contains("--allow more-partitions"));
    let advice = apply("", risky, 3);
    assert_eq!(shell.json("topic list --json").as_array().unwrap().len(), 1);

    apply(advice.rsplit_once(", add ").unwrap().1, risky, 0);
    assert_eq!(apply("", risky, 0), "No changes.\n");
    assert_eq!(shell.json("topic describe old --json")[0]["configs"]["retention.ms"], "3600000");
}

#[test]
fn a_password_that_cannot_be_compared_needs_a_choice() {
    let (shell, home) = (Shell::new(), TempDir::new().unwrap());
    let path = home.path().join("f.yaml");
    std::fs::write(&path, "users: {ci: {password: {file: secret}}}").unwrap();
    std::fs::write(home.path().join("secret"), "hunter2").unwrap();
    let apply = format!("apply {} --execute", path.display());
    shell.ok(&apply, "");
    assert!(shell.fails(&apply, 1).contains("add --keep-passwords or --reset-passwords"));
    assert_eq!(shell.ok(&format!("{apply} --keep-passwords"), ""), "");
    assert!(shell.ok(&format!("{apply} --reset-passwords"), "").contains("update user ci"));
}

#[test]
fn a_file_applies_to_a_standby_only_without_its_connectors() {
    let node = NodeProcess::start(&[("odeon.connect.listeners", "http://127.0.0.1:0")]);
    let apply =
        format!("apply - --execute --connect {}", node.ready()["connect"].as_str().unwrap());
    let bootstrap = node.address().to_string();
    let shell = Shell { node, bootstrap };
    let copy = "-c odeon.mirror.state=copying -c odeon.mirror.source=c/AAAAAAAAAAAAAAAAAAAAAQ";
    let topic = "odeon-connect-connect-cluster";
    shell.ok(&format!("topic create {topic} -p 1 -c cleanup.policy=compact {copy}"), "");
    let output = shell.run(&apply, "{topics: {fresh: {}}, connectors: {}}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("without `connectors`"), "{output:?}");
    assert!(shell.ok(&apply, "topics: {fresh: {}}").contains("create topic fresh"));
}
