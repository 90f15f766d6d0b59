//! Processes that bootstrap a cluster, lose their state, move, lose their quorum and stop together.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, QuorumState, parse_addresses};
use odeon_launcher::NodeFiles;
use odeon_tests::process::{Process, READY_LIMIT, binary, free_port_pairs, run_json};
use serde_json::{Value, json};

use crate::cli::odeon;

mod recovery;
mod rejections;

/// Nodes that are configured with bootstrap servers. Dropping it kills them.
struct Cluster {
    running: BTreeMap<i32, Process>,
    home: tempfile::TempDir,
    /// For each node: its port for clients, which the controller's follows, and its console's port.
    ports: BTreeMap<i32, [u16; 2]>,
    /// Further properties of the nodes that start next.
    settings: String,
}

/// Polls until `check` succeeds.
fn until<T>(check: impl FnMut() -> Result<T, String>) -> T {
    odeon_launcher::poll(READY_LIMIT, check).unwrap_or_else(|state| panic!("{state}"))
}

impl Cluster {
    fn new(nodes: i32) -> Self {
        Self {
            home: tempfile::TempDir::with_prefix("odeon-membership-").unwrap(),
            ports: (1..=nodes).map(|id| (id, free_port_pairs())).collect(),
            running: BTreeMap::new(),
            settings: "odeon.cluster.id=chosen".to_owned(),
        }
    }

    fn data(&self, id: i32) -> PathBuf {
        self.home.path().join(format!("data-{id}"))
    }

    fn log(&self, id: i32) -> String {
        fs::read_to_string(NodeFiles::new(self.home.path(), id).log).unwrap()
    }

    fn address(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.ports[&id][0])
    }

    fn controller(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.ports[&id][0] + 1)
    }

    fn start(&mut self, id: i32, roles: &str, servers: &[i32]) {
        let servers: Vec<_> = servers.iter().map(|id| self.controller(*id)).collect();
        let listeners = roles.split(',').map(|role| match role {
            "broker" => format!("PLAINTEXT://{}", self.address(id)),
            _ => format!("CONTROLLER://{}", self.controller(id)),
        });
        let text = format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners={}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers={}\ncontroller.quorum.election.timeout.ms=500\n\
             {}\nlog.dirs={}\n",
            listeners.collect::<Vec<_>>().join(","),
            servers.join(","),
            self.settings,
            self.data(id).display()
        );
        let files = NodeFiles::new(self.home.path(), id);
        let console = format!("127.0.0.1:{}", self.ports[&id][1]);
        let mut command = files.command(binary(), &text).unwrap();
        command.args(["--connect", "off", "--console", &console]);
        self.running.insert(id, files.start_with_empty_log(&mut command).unwrap());
    }

    fn kill(&mut self, id: i32) {
        self.running.remove(&id).unwrap();
    }

    /// Waits until a node exits, and returns whether it succeeded.
    fn exit(&mut self, id: i32) -> bool {
        let mut node = self.running.remove(&id).unwrap();
        node.exit(READY_LIMIT).unwrap().success()
    }

    fn health(&self, id: i32) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.ports[&id][1]))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(b"GET /health HTTP/1.0\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    }

    /// Waits until `/health` has this status and contains `text`.
    fn until_health(&self, id: i32, status: u16, text: &str) {
        until(|| match self.health(id) {
            Ok(response)
                if response.contains(&format!(" {status} ")) && response.contains(text) =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}\n{}", self.log(id))),
        });
    }

    fn until_ready(&self) {
        for id in self.running.keys() {
            self.until_health(*id, 200, r#"{"status":"ready"}"#);
        }
    }

    fn until_logged(&self, id: i32, text: &str) {
        until(|| Some(self.log(id)).filter(|log| !log.contains(text)).map_or(Ok(()), Err));
    }

    fn status(&self, id: i32) -> Value {
        until(|| run_json(&self.address(id), &["cluster", "status"]))
    }

    fn run(&self, id: i32, command: &str, input: &str) -> String {
        let line = format!("{command} -b {}", self.address(id));
        let output = odeon(&line.split(' ').collect::<Vec<_>>(), input);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn quorum(&self, id: i32) -> Result<QuorumState, String> {
        let config = ClientConfig::new(parse_addresses(&self.address(id)).unwrap());
        let describe = async { Client::with_config(config).await?.admin().quorum().await };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(Box::pin(describe)).map_err(|error| error.to_string())
    }
}

const BOTH: &str = "broker,controller";
const ALL: [i32; 3] = [1, 2, 3];

#[test]
fn nodes_that_list_each_other_form_one_cluster_and_report_a_missing_quorum() {
    let mut cluster = Cluster::new(3);
    cluster.start(3, BOTH, &ALL);
    cluster.start(1, BOTH, &[2, 3]);
    cluster.until_health(1, 503, &cluster.controller(2));
    cluster.until_logged(3, "waiting for the bootstrap servers");
    assert!(!cluster.data(1).exists() && !cluster.data(3).exists());
    cluster.start(2, BOTH, &ALL);
    cluster.until_ready();
    for id in ALL {
        let status = cluster.status(id);
        assert_eq!(status["cluster_id"], "chosen");
        assert_eq!(status["quorum"]["voters"], json!(ALL));
    }
    cluster.kill(1);
    cluster.kill(2);
    cluster.until_health(3, 503, "it needs 2 of the voters [1, 2, 3]");
    cluster.until_logged(3, "cannot reach [1, 2]");
    // The diagnosis has a time limit, which a busy machine can exceed.
    until(|| {
        let printed = run_json(&cluster.address(3), &["topic", "create", "late", "--timeout", "1"])
            .unwrap_err();
        printed.contains("metadata quorum has no leader").then_some(()).ok_or(printed)
    });
    cluster.start(1, BOTH, &ALL);
    cluster.until_ready();
}

#[test]
fn voters_that_lost_their_state_rejoin_and_all_nodes_stop_together_quickly() {
    let mut cluster = Cluster::new(3);
    ALL.into_iter().for_each(|id| cluster.start(id, BOTH, &ALL));
    cluster.until_ready();
    cluster.run(1, "topic create single -p 3 -r 1", "");
    for partition in 0..3 {
        cluster.run(1, &format!("produce single --partition {partition}"), "kept\n");
    }
    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1).join("__cluster_metadata-0")).unwrap();
    cluster.start(1, BOTH, &ALL);
    cluster.until_ready();
    let read = cluster.run(1, "consume single --from beginning --until-end", "");
    assert_eq!(read, "kept\n".repeat(3));
    let until_all_vote = |cluster: &Cluster| {
        until(|| {
            let quorum = cluster.quorum(3)?;
            let is_current =
                quorum.voters.iter().all(|one| one.log_end_offset == quorum.high_watermark);
            let is_done = is_current && quorum.voters.len() == 3 && quorum.observers.is_empty();
            is_done.then_some(()).ok_or(format!("{quorum:?}"))
        });
    };
    until_all_vote(&cluster);
    // This needs the new vote of node 1.
    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).unwrap();
    cluster.start(2, BOTH, &[1]);
    cluster.until_ready();
    until_all_vote(&cluster);

    for child in cluster.running.values() {
        odeon_tests::process::send_signal(child.id(), "TERM");
    }
    for id in ALL {
        assert!(cluster.exit(id), "{}", cluster.log(id));
        let log = cluster.log(id);
        assert!(!log.contains("stopping before partition leadership"), "{log}");
    }
}

#[test]
fn a_node_is_not_ready_until_its_start_is_complete_and_then_stops_cleanly() {
    let mut cluster = Cluster::new(1);
    cluster.start(1, BOTH, &[1]);
    // The last steps of a start take milliseconds, so a backoff would miss them.
    let is_ready = || cluster.health(1).is_ok_and(|response| response.contains(" 200 "));
    assert!(odeon_launcher::poll_every(Duration::from_millis(1), READY_LIMIT, is_ready));
    let log = cluster.log(1);
    assert!(log.contains("node is ready"), "{log}");
    odeon_tests::process::send_signal(cluster.running[&1].id(), "TERM");
    assert!(cluster.exit(1), "{}", cluster.log(1));
}

#[test]
fn controllers_that_moved_are_found_and_reported_at_their_new_addresses() {
    let mut cluster = Cluster::new(4);
    let start = |cluster: &mut Cluster| {
        ALL.into_iter().for_each(|id| cluster.start(id, "controller", &ALL));
        cluster.start(4, "broker", &[2]);
        cluster.until_ready();
        let expected: Vec<_> = ALL.iter().map(|id| (*id, cluster.controller(*id))).collect();
        until(|| {
            let addresses = cluster.quorum(4)?.addresses.into_iter();
            let addresses: Vec<_> =
                addresses.map(|(id, address)| (id, address.to_string())).collect();
            (addresses == expected).then_some(()).ok_or(format!("{addresses:?}"))
        });
    };
    start(&mut cluster);
    for id in 1..=4 {
        cluster.kill(id);
        cluster.ports.insert(id, free_port_pairs());
    }
    start(&mut cluster);
    // A wiped voter that lists only itself learns of its cluster from the nodes that reconnect to it.
    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.start(1, "controller", &[1]);
    cluster.until_logged(1, "joining an existing cluster");
    cluster.until_ready();
}

#[test]
fn a_sole_controller_that_lost_its_disk_does_not_take_over_the_old_brokers() {
    let mut cluster = Cluster::new(2);
    cluster.start(1, "controller", &[1]);
    cluster.start(2, "broker", &[1]);
    cluster.until_ready();
    cluster.run(2, "produce orders", "kept\n");
    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.start(1, "controller", &[1]);
    assert!(!cluster.exit(1));
    assert!(cluster.log(1).contains("whose only voter is this node"));
    assert!(!cluster.data(1).exists());
    // Without a running broker, nothing shows the controller that its cluster exists.
    cluster.kill(2);
    cluster.start(1, "controller", &[1]);
    cluster.until_ready();
    cluster.start(2, "broker", &[1]);
    assert!(!cluster.exit(2));
    assert!(
        cluster.log(2).contains("the controllers have lost their metadata log"),
        "{}",
        cluster.log(2)
    );
    assert!(cluster.data(2).join("orders-0").exists());
}
