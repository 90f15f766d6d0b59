//! Three nodes become four by the commands of `docs/cluster.md`, under a running producer.

use std::sync::atomic::{AtomicBool, Ordering};

use odeon_tests::process::free_port_pairs;
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::deadlines::output_of;

const MANUAL: &str = include_str!("../../../docs/cluster.md");
const MANUAL_PORTS: [u16; 4] = [9092, 9094, 9096, 9098];

/// A process that is killed when this is dropped.
pub struct Running(Process);

impl Running {
    fn spawn(mut command: Command) -> Self {
        Self(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap().into())
    }

    /// Starts a node, and waits until it says that it is ready.
    pub fn start(mut command: Command) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let node = Process::start(&mut command, log.path()).unwrap();
        node.text_after("is ready", WAIT_LIMIT).unwrap();
        Self(node)
    }
}

/// The commands in a section of the manual, without `odeon`.
fn commands(heading: &str) -> Vec<&'static str> {
    let section = MANUAL.split("\n## ").find(|section| section.starts_with(heading));
    let lines = section.unwrap().lines();
    lines.filter_map(|line| line.strip_prefix("odeon ")).collect()
}

/// The directory and the ports that stand for those of the manual.
struct Site {
    home: TempDir,
    ports: [u16; 4],
}

impl Site {
    fn command(&self, line: &str) -> Command {
        let mut line = line.to_owned();
        for (written, port) in MANUAL_PORTS.iter().zip(self.ports) {
            line = line.replace(&format!(":{written}"), &format!(":{port}"));
        }
        // The result must not depend on how full this machine's disk is.
        if line.starts_with("cluster health") {
            line.push_str(" --ignore disk_almost_full");
        }
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).current_dir(&self.home).env_clear();
        command.env("ODEON_BOOTSTRAP", format!("127.0.0.1:{}", self.ports[0]));
        command
    }

    fn node(&self, line: &str) -> Command {
        self.command(&format!("{line} --console off --connect off"))
    }

    fn run(&self, line: &str, code: i32) -> String {
        let output = output_of(&mut self.command(line));
        let errors = String::from_utf8_lossy(&output.stderr);
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}{errors}");
        text
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"), 0)).unwrap()
    }

    /// One column of `node list`.
    fn per_node(&self, field: &str) -> Value {
        let nodes = self.json("node list");
        nodes.as_array().unwrap().iter().map(|node| node[field].clone()).collect()
    }

    fn is_throttled(&self) -> bool {
        let settings = self.run("cluster config list", 0) + &self.run("topic describe orders", 0);
        settings.contains("throttled")
    }
}

/// Stops the producer also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Produces numbered lines until it is stopped, and returns their number.
fn produce(site: &Site, is_stopped: &AtomicBool) -> usize {
    let mut command = site.command("produce orders -K : --json");
    let mut producer = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let (mut input, mut count) = (producer.stdin.take().unwrap(), 0);
    while !is_stopped.load(Ordering::Relaxed) {
        writeln!(input, "{count}:{count}").unwrap();
        count += 1;
        // This paces the load.
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(input);
    assert!(wait_with_output(producer).status.success());
    count
}

#[test]
fn a_fourth_node_takes_its_share_under_load_by_the_manual() {
    let site = Site { home: TempDir::new().unwrap(), ports: free_port_pairs() };
    let (three, fourth) =
        (commands("Three nodes on one machine"), commands("Add a node and move load"));
    let mut nodes: Vec<_> = three[..3].iter().map(|line| Running::spawn(site.node(line))).collect();
    for line in &three[3..] {
        site.run(line, 0);
    }
    let is_stopped = AtomicBool::new(false);
    let count = std::thread::scope(|scope| {
        let (producer, stop) = (scope.spawn(|| produce(&site, &is_stopped)), Stop(&is_stopped));
        until("each partition has records", || {
            let described = site.json("topic describe orders");
            let mut partitions = described[0]["partitions"].as_array().unwrap().iter();
            partitions.all(|one| one["end_offset"].as_u64() > Some(0))
        });
        nodes.push(Running::start(site.node(fourth[0])));
        let health = site.run("cluster health --wait 1m", 0);
        assert!(health.contains("mode=balance` would give node 4"), "{health}");
        for line in &fourth[1..] {
            site.run(line, 0);
        }
        assert_eq!(site.per_node("replicas"), json!([9, 9, 9, 9]));
        assert_eq!(site.per_node("leads"), json!([3, 3, 3, 3]));
        assert_eq!(site.json("cluster status")["quorum"]["voters"], json!([1, 2, 3]));
        assert!(!site.is_throttled());
        assert_eq!(site.json("cluster rebalance --dry-run")["partitions"], json!([]));

        site.run("node drain 4", 0);
        let excluded = || site.json("cluster balancer")["excluded"].clone();
        until("the Balancer leaves the node alone", || excluded() == json!([4]));
        assert_eq!(site.per_node("service")[3], "drained");
        assert_eq!(site.json("node undrain 4")["leads"], 3);
        until("the Balancer may use the node", || excluded() == json!([]));
        drop(stop);
        producer.join().unwrap()
    });
    let consumed = site.run("consume orders --from beginning --until-end", 0);
    assert_eq!(sorted(&consumed), Vec::from_iter(0..count));

    a_decommissioned_node_stays_empty_until_it_is_undrained(&site);
    an_interrupted_reassignment_is_cancelled_or_finished(&site);
    health_reports_a_killed_node(&site, nodes.pop().unwrap());
    commands_warn_of_too_few_in_sync_replicas(&site);
}

fn commands_warn_of_too_few_in_sync_replicas(site: &Site) {
    let warns = |line: &str| {
        let output = output_of(&mut site.command(line));
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {errors}");
        errors.contains("below min.insync.replicas, such as orders-0")
    };
    let lower = "partition reassign orders:0 --replicas 1,2 --dry-run";
    assert!(!warns(lower));
    site.run("topic alter orders --set min.insync.replicas=3", 0);
    for line in [lower, "node drain 3", "topic alter orders --replication-factor 2"] {
        until(line, || warns(line));
    }
}

fn a_decommissioned_node_stays_empty_until_it_is_undrained(site: &Site) {
    site.run("node decommission 4", 0);
    site.run("topic create wide -r 4", 1);
    site.run("partition reassign orders:0 --replicas 1,2,4", 1);
    assert_eq!(site.json("cluster rebalance")["replicas_to_copy"], 0);
    assert!(site.run("cluster balancer", 0).contains("`odeon node undrain 4`"));
    site.run("node undrain 4", 0);
    until("the node may get replicas", || {
        site.json("cluster rebalance --dry-run")["replicas_to_copy"] == 9
    });
    assert_eq!(site.json("cluster rebalance")["replicas_to_copy"], 9);
}

fn an_interrupted_reassignment_is_cancelled_or_finished(site: &Site) {
    site.run("topic create big -p 1 -r 1", 0);
    site.run("partition reassign big --replicas 1", 0);
    // More than one fetch, so that the throttle holds the copy back.
    std::fs::write(site.home.path().join("big"), format!("{}\n", "x".repeat(100_000)).repeat(50))
        .unwrap();
    site.run("produce big --file big", 0);
    let replicas = || site.json("topic describe big")[0]["partitions"][0]["replicas"].clone();
    let interrupt = || {
        let mut command =
            Running::spawn(site.command("partition reassign big --replicas 4 --throttle 1kB"));
        until("the reassignment has started", || site.json("partition reassignments") != json!([]));
        signal(&command.0, "INT");
        assert_eq!(command.0.exit(WAIT_LIMIT).unwrap().code(), Some(130));
    };
    interrupt();
    assert!(!site.is_throttled(), "the rate belongs to the move, and is no setting");
    assert_eq!(site.json("topic list")[0]["replication_factor"], 1);
    site.run("cluster health", 0);
    assert_eq!(site.json("partition cancel")[0]["cancelled_replicas"], json!([4]));
    assert!(!site.is_throttled());
    assert_eq!(replicas(), json!([1]));
    interrupt();
    site.run("partition reassign big --replicas 4 --throttle 1GiB", 0);
    assert!(!site.is_throttled());
    assert_eq!(replicas(), json!([4]));
    site.run("partition reassign big --replicas 4,9", 2);
}

/// Node 4 has the only replica of `big`, and is not a voter.
fn health_reports_a_killed_node(site: &Site, node: Running) {
    drop(node);
    until("the node is fenced", || site.per_node("state")[3] == "fenced");
    let health: Value = serde_json::from_str(&site.run("cluster health --json", 4)).unwrap();
    let kinds: Value =
        health["problems"].as_array().unwrap().iter().map(|one| one["kind"].clone()).collect();
    assert_eq!(kinds, json!(["offline_partitions", "node_down", "under_replicated"]));
    assert_eq!(site.json("topic describe big")[0]["partitions"][0]["end_offset"], Value::Null);
    assert_eq!(site.json("partition elect --unclean")[0]["topic"], "big");
    site.run("topic delete big", 0);
    let text = site.run("cluster health --wait 100ms", 3);
    assert!(
        text.contains("Node 4 is down.") && text.contains("9 partitions have a replica"),
        "{text}"
    );
    ignored_problems_are_reported_but_do_not_count(site);
    site.run("cluster status", 0);
    site.run("cluster rebalance", 1);
    assert_eq!(site.json("node decommission 4 --throttle 1GiB")["forgotten"], true);
    site.run("cluster health --wait 1m", 0);
    site.run("partition elect", 0);
    assert!(!site.is_throttled());
}

/// Node 4 is down, and its replicas are out of sync.
fn ignored_problems_are_reported_but_do_not_count(site: &Site) {
    let text = site.run("cluster health --ignore node_down", 3);
    assert!(text.contains("  ignored: Node 4 is down."), "{text}");
    let health = site.json("cluster health --wait 1m --ignore node_down --ignore under_replicated");
    assert_eq!(health["status"], "healthy");
    assert_eq!(health["problems"], json!([]));
    assert_eq!(health["ignored"][0]["kind"], "node_down");
    site.run("cluster health --ignore node", 2);
}
