//! Services that embed the nodes of one cluster, each in a process of its own, under pauses and kills.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use odeon_client::{Client, ConsumerConfig, Isolation, OffsetSpec, Start, TopicPartition};
use odeon_launcher::{NodeFiles, ignored_test};
use odeon_tests::process::{Process, binary, free_port_pairs, send_signal};

use super::*;

const SERVICE: &str = "ODEON_TEST_SERVICE";
const SECRET: (&str, &str) = ("odeon.cluster.secret", "known to the nodes of a test only");
const PARTITIONS: &str = "transaction.state.log.num.partitions";

/// Sends each line of its input to the singleton, and prints the outcome. Node 4 does not add the singleton.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "the other tests run it in a child process"]
async fn service() {
    let Ok(arguments) = std::env::var(SERVICE) else {
        return;
    };
    let (list, id, data, partitions): (String, u32, PathBuf, u32) =
        serde_json::from_str(&arguments).unwrap();
    tracing_subscriber::fmt()
        .with_env_filter("warn,odeon=info,openraft=error")
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
    let builder =
        Node::builder().data(data).set(SECRET.0, SECRET.1).set(PARTITIONS, partitions.to_string());
    let builder = match id {
        4 => builder.join(&list, id, "127.0.0.1:0"),
        _ => builder.cluster(&list, id).actor(probe("one", &Log::default()).singleton()),
    };
    let node = builder.start().await.unwrap();
    let one = node.actor::<Command, Identity>("one");
    for line in std::io::stdin().lines() {
        let outcome = one.ask(&serde_json::from_str(&line.unwrap()).unwrap(), TIMEOUT).await;
        println!("outcome {}", serde_json::json!(outcome.map_err(|error| error.to_string())));
    }
    node.stop().await;
}

struct Services {
    processes: BTreeMap<i32, Process>,
    home: tempfile::TempDir,
    list: String,
    /// The partitions of `__transaction_state`.
    partitions: u32,
}

impl Services {
    fn new(partitions: u32) -> Self {
        Self {
            processes: BTreeMap::new(),
            home: tempfile::tempdir().unwrap(),
            list: free_port_pairs::<3>().map(|port| format!("127.0.0.1:{port}")).join(","),
            partitions,
        }
    }

    fn launch(&mut self, id: i32, command: &mut std::process::Command) {
        let process = NodeFiles::new(self.home.path(), id).start(command.stdin(Stdio::piped()));
        self.processes.insert(id, process.unwrap());
    }

    fn start(&mut self, id: i32) {
        let arguments = serde_json::json!([self.list, id, format!("data-{id}"), self.partitions]);
        let mut command = ignored_test("node_actors::processes::service");
        self.launch(id, command.env(SERVICE, arguments.to_string()));
    }

    fn start_binary(&mut self, id: i32) {
        let mut command = std::process::Command::new(binary());
        command.args(["start", "--cluster", &self.list, "--node", &id.to_string()]);
        command.args(["--console", "off", "--connect", "off"]);
        command.arg(format!("--set={PARTITIONS}={}", self.partitions));
        self.launch(id, command.arg(format!("--set={}={}", SECRET.0, SECRET.1)));
    }

    fn ask(&mut self, id: i32, command: &Command) -> Result<Identity, String> {
        let process = self.processes.get_mut(&id).unwrap();
        writeln!(process.stdin.as_mut().unwrap(), "{}", serde_json::json!(command)).unwrap();
        serde_json::from_str(&process.text_after("outcome ", TIMEOUT * 2).unwrap()).unwrap()
    }

    /// Retries, because a request to a node that has just failed has an unknown outcome.
    fn identify(&mut self, id: i32) -> Identity {
        odeon_launcher::poll(TIMEOUT, || self.ask(id, &Command::Identify)).unwrap()
    }

    fn log(&self, id: i32) -> String {
        std::fs::read_to_string(NodeFiles::new(self.home.path(), id).log).unwrap()
    }

    fn until_healthy(&self) {
        let line = ["cluster", "health", "--wait=100s", "--ignore=disk_almost_full"];
        odeon_tests::process::run_json(&self.list, &line).unwrap();
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        for id in self.processes.keys().filter(|_| std::thread::panicking()) {
            eprintln!("the log of node {id}:\n{}", self.log(*id));
        }
    }
}

/// Pauses the singleton's process after `command`, until it is replaced. Returns the records that were committed.
async fn pause_after(command: Command) -> Vec<String> {
    let mut services = Services::new(1);
    [1, 2].into_iter().for_each(|id| services.start(id));
    services.start_binary(3);
    services.ask(1, &Command::Write("first".into())).unwrap();
    services.start(4);
    services.until_healthy();
    let (old, old_epoch) = services.ask(4, &command).unwrap();
    let (pid, logged) = (services.processes[&old].id(), services.log(old).len());
    send_signal(pid, "STOP");
    let successor = odeon_launcher::poll(TIMEOUT, || {
        Some(services.identify(4)).filter(|new| new.0 != old).ok_or(())
    });
    assert!(successor.unwrap().1 > old_epoch);
    send_signal(pid, "CONT");
    let last_write = odeon_launcher::poll(TIMEOUT, || {
        let log = services.log(old);
        let outcome =
            log[logged..].split_once("stopped: Some(").and_then(|(_, rest)| rest.split_once('\n'));
        outcome.map(|(outcome, _)| outcome.to_owned()).ok_or(())
    });
    let last_write = last_write.unwrap();
    let is_fenced =
        last_write.contains("ProducerFenced") || last_write.contains("InvalidProducerEpoch");
    assert!(is_fenced, "{last_write}");
    assert_eq!(services.ask(old, &Command::Write("end".into())).ok(), successor.ok());

    let client = Client::connect(&services.list).await.unwrap();
    let mut consumer = client
        .consumer(ConsumerConfig { isolation: Isolation::ReadCommitted, ..Default::default() });
    consumer.assign([(TopicPartition::new("journal", 0), Start::Find(OffsetSpec::Earliest))]);
    let mut values = Vec::new();
    while values.last().is_none_or(|last| last != "end") {
        let records = consumer.poll(TIMEOUT).await.unwrap();
        assert!(!records.is_empty(), "{values:?}");
        values.extend(
            records
                .into_iter()
                .map(|record| String::from_utf8(record.value.unwrap().into()).unwrap()),
        );
    }
    values
}

#[tokio::test]
#[ignore = "run by `cargo xtask singleton`"]
async fn a_paused_singleton_that_was_replaced_cannot_write() {
    assert_eq!(pause_after(Command::Identify).await, ["first", "end"]);
}

#[tokio::test]
#[ignore = "run by `cargo xtask singleton`"]
async fn the_open_transaction_of_a_paused_singleton_is_aborted() {
    assert_eq!(pause_after(Command::Begin("open".into())).await, ["first", "end"]);
}

/// Measures the time from `kill -9` until the successor has committed a record and replied.
#[tokio::test]
#[ignore = "run by `cargo xtask singleton`"]
async fn a_singleton_moves_after_each_kill() {
    let kills: usize =
        std::env::var("ODEON_SINGLETON_KILLS").map_or(3, |kills| kills.parse().unwrap());
    let mut services = Services::new(50);
    (1..=3).for_each(|id| services.start(id));
    let (write, mut times) = (Command::Write("entry".into()), Vec::new());
    for _ in 0..kills {
        let (old, epoch) = services.ask(1, &write).unwrap();
        assert!((1..=3).all(|id| services.identify(id) == (old, epoch)));
        services.until_healthy();
        let admin = Client::connect(&services.list).await.unwrap().admin();
        let was_controller = admin.quorum().await.unwrap().leader == old;
        let killed = Instant::now();
        services.processes.remove(&old);
        services.identify(old % 3 + 1);
        let new = services.ask(old % 3 + 1, &write).unwrap();
        let time = killed.elapsed();
        println!(
            "node {old} (active controller: {was_controller}) to node {} in {time:.0?}",
            new.0
        );
        times.push(time);
        assert!(new.0 != old && new.1 > epoch);
        services.start(old);
        assert_eq!(
            services.identify(old),
            new,
            "a node that returns leaves the singleton where it is"
        );
    }
    times.sort();
    println!(
        "{kills} kills: median {:.0?}, slowest {:.0?}; the goal is 1s",
        times[kills / 2],
        times[kills - 1]
    );

    let (_, epoch) = services.identify(1);
    services.processes.clear();
    (1..=3).for_each(|id| services.start(id));
    let (holder, next) = services.identify(1);
    assert!(next > epoch, "epochs grow across a restart of the whole cluster");
    let logged = services.log(holder).len();
    services.processes.retain(|id, _| *id == holder);
    let has_stopped =
        || services.log(holder)[logged..].find("stopped: None").ok_or("it runs without a majority");
    odeon_launcher::poll(TIMEOUT, has_stopped).unwrap();
}
