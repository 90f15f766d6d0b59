//! A cluster of processes, started as users do: elections, kills and restarts.

// Processes are real, and so are their files.
#![allow(clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::{
    Client, ClientConfig, Isolation, NewTopic, ProducerConfig, Record, parse_addresses,
};
use odeon_launcher::{NodeFiles, Process, poll};
use odeon_tests::process::{ClusterProcess, binary, run_json};
use tokio::time::timeout;

use crate::deadlines::WAIT_LIMIT;
use crate::upgrade::read_partition;

/// Longer than anything here may take, a session time-out included.
const LIMIT: Duration = Duration::from_secs(60);

async fn client(cluster: &ClusterProcess) -> Client {
    at(&cluster.bootstrap()).await
}

/// Connects a client, retrying until a node responds.
async fn at(bootstrap: &str) -> Client {
    let config = ClientConfig::new(parse_addresses(bootstrap).expect("addresses"));
    let connected = async {
        loop {
            match Client::with_config(config.clone()).await {
                Ok(client) => return client,
                // They may just be starting.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let connected = timeout(LIMIT, connected).await;
    connected.expect("a node answers in time")
}

async fn create(client: &Client, topic: &str, replicas: i16) {
    create_with(client, topic, 3, replicas).await;
}

async fn create_with(client: &Client, topic: &str, partitions: i32, replicas: i16) {
    let new = NewTopic {
        partitions: Some(partitions),
        replication_factor: Some(replicas),
        ..NewTopic::named(topic)
    };
    let created = async {
        loop {
            let created = client.admin().create_topics(std::slice::from_ref(&new), false).await;
            let (name, result) = created.expect("an answer").swap_remove(0);
            match result {
                Ok(_) => return,
                // A broker of the cluster may still be about to register.
                Err(error) if error.to_string().contains("INVALID_REPLICATION_FACTOR") => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                Err(error) => panic!("{name}: {error}"),
            }
        }
    };
    let created = timeout(LIMIT, created).await;
    created.expect("it is made in time");
}

async fn produce(client: &Client, topic: &str, partition: i32, value: &'static str) {
    let config = ProducerConfig { delivery_timeout: LIMIT, ..ProducerConfig::default() };
    let producer = client.producer(config).expect("a producer");
    let record = Record::to(topic).partition(partition).value(Bytes::from_static(value.as_bytes()));
    producer.send(record).await.expect("it is acknowledged");
    producer.close().await;
}

#[test]
fn three_processes_elect_a_controller_and_outlive_the_kill_of_any_one() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut cluster = ClusterProcess::start(3, &[]);
    runtime.block_on(async {
        create(&client(&cluster).await, "before", 3).await;
    });
    for victim in 1..=3 {
        cluster.node(victim).kill();
        runtime.block_on(async {
            let client = client(&cluster).await;
            create(&client, &format!("without-{victim}"), 2).await;
            for partition in 0..3 {
                produce(&client, "before", partition, "still here").await;
            }
        });
        cluster.node(victim).start_again();
    }
    runtime.block_on(async {
        let client = client(&cluster).await;
        for topic in ["before", "without-1", "without-2", "without-3"] {
            produce(&client, topic, 0, "all back").await;
        }
    });
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_grows_its_descriptor_table_before_it_needs_it() {
    let node = odeon_tests::process::NodeProcess::start(&[]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("a status");
    let size = status.lines().find_map(|line| line.strip_prefix("FDSize:"));
    let size: usize = size.expect("a size").trim().parse().expect("a number");
    assert!(size >= odeon_kernel::system::descriptor_limit().min(1 << 16), "{size}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_with_many_threads_serves_in_a_limited_address_space() {
    let home = tempfile::TempDir::with_prefix("odeon-ulimit-").expect("a temporary directory");
    let [port] = odeon_tests::process::free_port_pairs::<1>();
    let address = format!("127.0.0.1:{port}");
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", r#"ulimit -v 2097152 && exec "$0" "$@""#]).arg(binary());
    shell.args(["start", "--json", "--console", "off", "--listen", &address]);
    // The defaults of Tokio and glibc for 64 cores.
    shell.env("TOKIO_WORKER_THREADS", "64").env("MALLOC_ARENA_MAX", "512");
    let node = Process::start(shell.current_dir(home.path()), &home.path().join("node.log"));
    let node = node.expect("the binary starts");
    node.ready().expect("the node is ready");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = at(&address).await;
        create(&client, "limited", 1).await;
        produce(&client, "limited", 0, "x").await;
    });
    let reserved_kib = odeon_launcher::status_kib(node.id(), "VmSize:").expect("a size");
    assert!(reserved_kib < 1 << 20, "{reserved_kib} KiB");
}

#[test]
fn routine_events_of_many_partitions_are_logged_as_summaries() {
    const PARTITIONS: i32 = 150;
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut cluster = ClusterProcess::start(3, &[]);
    cluster.until_healthy();
    runtime.block_on(async { create_with(&client(&cluster).await, "wide", PARTITIONS, 3).await });
    cluster.node(2).kill();
    runtime.block_on(async { produce(&client(&cluster).await, "wide", 0, "x").await });
    cluster.node(2).start_again();
    cluster.until_healthy();
    // The node misses a deletion and has no proof of it, so it finds stray logs.
    cluster.node(2).stop("TERM");
    std::fs::remove_file(cluster.node(2).data().join("odeon-removals-position")).unwrap();
    runtime.block_on(async {
        let deleted = client(&cluster).await.admin().delete_topics(&["wide"]).await;
        assert!(deleted.expect("a response")[0].1.is_ok());
    });
    cluster.node(2).start_again();
    runtime.block_on(async {
        let client = client(&cluster).await;
        create(&client, "last", 3).await;
        for partition in 0..3 {
            produce(&client, "last", partition, "x").await;
        }
    });
    // A stop logs the pending summaries.
    for id in [2, 1, 3] {
        cluster.node(id).stop("TERM");
    }
    let logs: String = cluster.nodes().iter().map(|node| node.log()).collect();
    let total = |message: &str| -> i32 {
        let lines = logs.lines().filter(|line| line.contains(message));
        let counts = lines.filter_map(|line| line.split_once(" count=")?.1.split_once(' '));
        counts.map(|(count, _)| count.parse::<i32>().expect("a count")).sum()
    };
    assert!(total("ISR change to add replicas") >= PARTITIONS, "{logs}");
    assert_eq!(total("kept stray logs"), PARTITIONS, "{logs}");
    let mentions = logs.lines().filter(|line| line.contains("wide"));
    assert!(mentions.count() < 20, "{logs}");
}

#[test]
fn a_cluster_recovers_after_all_its_nodes_are_killed() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut cluster = ClusterProcess::start(3, &[]);
    runtime.block_on(async {
        let client = client(&cluster).await;
        create(&client, "kept", 3).await;
        produce(&client, "kept", 0, "x").await;
    });
    for id in 1..=3 {
        cluster.node(id).kill();
    }
    cluster.start_all();
    runtime.block_on(async {
        let client = client(&cluster).await;
        produce(&client, "kept", 0, "y").await;
        let records = read_partition(&client, "kept", 0, Isolation::ReadUncommitted).await;
        let records: Vec<_> =
            records.into_iter().map(|record| (record.offset, record.value)).collect();
        assert_eq!(records, [(0, Some("x".into())), (1, Some("y".into()))]);
    });
}

#[test]
fn a_cluster_node_on_a_public_address_needs_a_long_secret() {
    let cluster = ClusterProcess::start(3, &[]);
    let everywhere = [
        ("listeners", "PLAINTEXT://0.0.0.0:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:9"),
    ];
    let short = ("odeon.cluster.secret", "too short");
    let cases = [
        (&everywhere[..], "need a shared odeon.cluster.secret"),
        (&[short][..], "is 9 bytes long; it must be at least 16"),
    ];
    for (settings, reason) in cases {
        let rejected = cluster.nodes()[0].start_rejected(false, settings);
        let printed = String::from_utf8_lossy(&rejected.stderr).into_owned();
        assert_eq!(rejected.status.code(), Some(2), "{printed}");
        assert!(printed.replace('\n', " ").contains(reason), "{printed}");
    }
}

#[test]
fn the_three_commands_of_the_readme_start_a_cluster() {
    let readme = include_str!("../../README.md");
    let commands: Vec<&str> =
        readme.lines().filter(|line| line.starts_with("odeon --cluster ")).collect();
    assert_eq!(commands.len(), 3, "README shows three commands");
    let home = tempfile::TempDir::with_prefix("odeon-readme-").expect("a temporary directory");
    let ports = odeon_tests::process::free_port_pairs::<3>();
    let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    let shown = ["127.0.0.1:9092", "127.0.0.1:9094", "127.0.0.1:9096"];
    let mut nodes: Vec<Process> = Vec::new();
    for command in commands {
        let line = shown.iter().zip(&addresses);
        let line = line.fold(command.to_owned(), |line, (old, new)| line.replace(old, new));
        let mut process = std::process::Command::new(binary());
        process.args(line.split(' ').skip(1)).args(["--console", "off"]);
        process.current_dir(home.path());
        nodes.push(Process::from(process.spawn().expect("the binary starts")));
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let bootstrap = addresses.join(",");
    runtime.block_on(async {
        let client = at(&bootstrap).await;
        create(&client, "readme", 3).await;
        produce(&client, "readme", 0, "one").await;
    });
    nodes.remove(0);
    runtime.block_on(async { produce(&at(&bootstrap).await, "readme", 0, "two").await });
}

/// Starts a node from a file with these lines.
fn from_file(home: &Path, id: i32, lines: &str) -> Process {
    let files = NodeFiles::new(home, id);
    let text = format!("node.id={id}\nlog.dirs={}/data-{id}\n{lines}", home.display());
    let mut command = files.command(binary(), &text).expect("the directory is writable");
    files.start(command.args(["--console", "off"])).expect("the binary starts")
}

#[test]
fn separate_controllers_and_brokers_form_a_cluster() {
    let home = tempfile::TempDir::with_prefix("odeon-apart-").expect("a temporary directory");
    let ports = odeon_tests::process::free_port_pairs::<5>();
    let address = |id: i32| format!("127.0.0.1:{}", ports[id as usize - 1]);
    let voters: Vec<_> = (1..=3).map(|id| format!("{id}@{}", address(id))).collect();
    let servers: Vec<_> = (1..=3).map(address).collect();
    let start = |id: i32| {
        let (at, voters, servers) = (address(id), voters.join(","), servers.join(","));
        let lines = match id {
            1..=3 => format!(
                "process.roles=controller\ncontroller.quorum.voters={voters}\n\
                 controller.listener.names=CONTROLLER\nlisteners=CONTROLLER://{at}\n"
            ),
            _ => format!(
                "process.roles=broker\ncontroller.quorum.bootstrap.servers={servers}\n\
                 controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://{at}\n\
                 offsets.topic.replication.factor=2\n"
            ),
        };
        from_file(home.path(), id, &lines)
    };
    let mut nodes: BTreeMap<i32, Process> = (1..=5).map(|id| (id, start(id))).collect();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let brokers = format!("{},{}", address(4), address(5));
    runtime.block_on(async {
        let client = at(&brokers).await;
        create(&client, "apart", 2).await;
        produce(&client, "apart", 0, "one").await;
    });
    let status = poll(WAIT_LIMIT, || {
        // On a busy machine the controllers may just be electing.
        run_json(&brokers, &["cluster", "status"])
            .inspect_err(|printed| assert!(printed.contains("NOT_LEADER_OR_FOLLOWER"), "{printed}"))
    });
    let status = status.unwrap();
    assert_eq!(status["quorum"]["voters"], serde_json::json!([1, 2, 3]));
    let roles = |id: usize| status["nodes"][id - 1]["roles"].clone();
    assert_eq!(roles(5), serde_json::json!(["broker"]), "{status}");
    let leader = status["quorum"]["leader"].as_i64().expect("a leader") as usize;
    assert_eq!(roles(leader), serde_json::json!(["active controller"]));
    // The cluster survives the loss of the active controller and a broker's restart.
    nodes.remove(&(leader as i32));
    runtime.block_on(async { create(&at(&brokers).await, "without", 2).await });
    nodes.remove(&4);
    runtime.block_on(async { produce(&at(&brokers).await, "apart", 0, "two").await });
    nodes.insert(4, start(4));
    runtime.block_on(async {
        let client = at(&address(4)).await;
        create(&client, "back", 2).await;
        produce(&client, "back", 0, "three").await;
    });
}

#[test]
fn a_controller_and_a_broker_start_from_files_as_kafka_ships_them() {
    let home = tempfile::TempDir::with_prefix("odeon-shipped-").expect("a temporary directory");
    let [controller, broker] = odeon_tests::process::free_port_pairs::<2>();
    let voter = format!(
        "process.roles=controller\ncontroller.quorum.bootstrap.servers=127.0.0.1:{controller}\n\
         listeners=CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners=CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n"
    );
    let lines = format!(
        "process.roles=broker\ncontroller.quorum.bootstrap.servers=127.0.0.1:{controller}\n\
         listeners=PLAINTEXT://127.0.0.1:{broker}\ninter.broker.listener.name=PLAINTEXT\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{broker}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         offsets.topic.replication.factor=1\n"
    );
    let _nodes = [from_file(home.path(), 1, &voter), from_file(home.path(), 2, &lines)];
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = at(&format!("127.0.0.1:{broker}")).await;
        create(&client, "shipped", 1).await;
        produce(&client, "shipped", 0, "one").await;
    });
}

#[test]
fn controllers_that_joined_by_themselves_find_each_other_after_all_were_down() {
    let home = tempfile::TempDir::with_prefix("odeon-joined-").expect("a temporary directory");
    let ports = odeon_tests::process::free_port_pairs::<4>();
    let address = |id: i32| format!("127.0.0.1:{}", ports[id as usize - 1]);
    let start = |id: i32| {
        let (at, first) = (address(id), address(1));
        let servers = match id {
            2 | 3 => format!("{first},{},{}", address(2), address(3)),
            _ => first,
        };
        let roles = match id {
            1..=3 => format!("process.roles=controller\nlisteners=CONTROLLER://{at}\n"),
            _ => format!(
                "process.roles=broker\nlisteners=PLAINTEXT://{at}\noffsets.topic.replication.factor=1\n"
            ),
        };
        let lines = format!(
            "{roles}controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers={servers}\n\
             controller.quorum.auto.join.enable={}\n",
            matches!(id, 2 | 3)
        );
        from_file(home.path(), id, &lines)
    };
    let broker = address(4);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let nodes: Vec<Process> = (1..=4).map(start).collect();
    runtime.block_on(async { create(&at(&broker).await, "joined", 1).await });
    let joined = poll(Duration::from_secs(60), || {
        let status = run_json(&broker, &["cluster", "status"])?;
        let all_vote = status["quorum"]["voters"] == serde_json::json!([1, 2, 3]);
        if all_vote { Ok(()) } else { Err(status.to_string()) }
    });
    joined.expect("all three controllers become voters");
    drop(nodes);
    let _nodes: Vec<Process> = (1..=4).map(start).collect();
    runtime.block_on(async { produce(&at(&broker).await, "joined", 0, "one").await });
}

#[test]
fn an_operator_checks_the_status_and_removes_a_node() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut cluster = ClusterProcess::start(3, &[]);
    runtime.block_on(async { create(&client(&cluster).await, "two", 2).await });
    let status = cluster.run_json(&["cluster", "status"]);
    assert_eq!(status["partitions"]["all"], 3);
    assert_eq!(status["quorum"]["voters"], serde_json::json!([1, 2, 3]));
    let nodes = status["nodes"].as_array().expect("a list");
    let leads = |node: &serde_json::Value| node["leads"].as_u64().expect("a count");
    assert_eq!(nodes.iter().map(leads).sum::<u64>(), 3, "{status}");
    assert!(nodes.iter().all(|node| node["state"] == "alive"), "{status}");

    assert_eq!(cluster.run_json(&["node", "drain", "2"])["still_leads"], 0);
    let moved = cluster.run_json(&["node", "decommission", "2"]);
    assert_eq!(moved["forgotten"], false, "it runs");
    let nodes = cluster.run_json(&["node", "list"]);
    assert_eq!(nodes[1]["replicas"], 0, "{nodes}");
    // Killing the node now affects no partition.
    cluster.node(2).kill();
    runtime.block_on(async { produce(&client(&cluster).await, "two", 0, "x").await });
    let status = cluster.run_json(&["cluster", "status"]);
    assert_eq!(status["partitions"]["under_replicated"], 0, "{status}");
}
