//! Whatever clients create without end is rejected at a limit, and the node keeps serving and restarts.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_tests::RawConnection;
use odeon_tests::node::{
    create_topic, find_coordinator, find_transaction_coordinator, produce, until_led,
};
use odeon_tests::process::{NodeProcess, run_json};
use odeon_tests::records::batch;

mod kinds;

use kinds::Kind;

const TOPIC: &str = "t";
const PARTITIONS: i32 = 20;
/// A group and a transactional id that exist before any limit is reached.
const EXISTING: &str = "existing";
const TIMEOUT: Duration = Duration::from_secs(60);

const SETTINGS: [(&str, &str); 11] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("odeon.registry.listener", "127.0.0.1:0"),
    ("odeon.connect.listeners", "http://127.0.0.1:0"),
    ("odeon.log.acks.durability", "page-cache"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("group.consumer.max.session.timeout.ms", "600000"),
    ("group.consumer.session.timeout.ms", "600000"),
];

/// Sends a request to one of the node's HTTP ports, and returns the status and the whole response.
fn http(node: &NodeProcess, port: &str, request: &str, body: &str) -> (u16, String) {
    let address = node.ready()[port].as_str().unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Type: application/json"
    );
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response)
}

fn metric(node: &NodeProcess, name: &str, kind: Kind) -> u64 {
    let series = format!("{name}{{setting=\"{}\"}} ", kind.setting());
    let metrics = http(node, "console", "GET /metrics", "").1;
    let value = metrics.lines().find_map(|line| line.strip_prefix(&series));
    value.unwrap().parse::<f64>().unwrap() as u64
}

fn run(node: &NodeProcess, command: &[&str]) -> String {
    let output = run_json(&node.address().to_string(), command);
    output.map_or_else(|error| error, |json| json.to_string())
}

fn until(what: &str, is_true: impl Fn() -> bool) {
    odeon_launcher::poll_until(what, TIMEOUT, is_true);
}

async fn set_limit(node: &NodeProcess, kind: Kind, max: u64) {
    use odeon_protocol::messages::incremental_alter_configs_request as m;
    let config = m::AlterableConfig {
        name: kind.setting().to_owned(),
        value: Some(max.to_string()),
        ..Default::default()
    };
    let all_brokers = m::AlterConfigsResource {
        resource_type: odeon_metadata::ConfigResourceType::Broker.code(),
        configs: vec![config],
        ..Default::default()
    };
    let request =
        m::IncrementalAlterConfigsRequest { resources: vec![all_brokers], ..Default::default() };
    let response = RawConnection::open(node.address()).await.call(1, &request).await;
    assert_eq!(response.responses[0].error_code, 0);
    until("the limit applies", || metric(node, "odeon_limit_max", kind) == max);
}

async fn prepare(node: &NodeProcess) {
    let connection = &mut RawConnection::open(node.address()).await;
    create_topic(connection, TOPIC, PARTITIONS, &[]).await;
    assert_serves(node).await;
}

async fn assert_serves(node: &NodeProcess) {
    let connection = &mut RawConnection::open(node.address()).await;
    until_led(connection, TOPIC).await;
    find_coordinator(connection, EXISTING).await;
    find_transaction_coordinator(connection, "unknown").await;
    assert_eq!(produce(connection, TOPIC, 0, batch(1, &["v"])).await.error_code, 0);
    assert_eq!(kinds::commit(connection, EXISTING, 1, 0).await, 0);
    assert_eq!(kinds::init(connection, EXISTING.to_owned()).await, 0);
}

/// Creates things on several connections until one is rejected. Returns how many were created.
async fn exhaust(node: &NodeProcess, kind: Kind, connections: usize, batch: usize) -> usize {
    let batch = if kind.is_batched() { batch } else { 1 };
    let flood = async |first: usize| {
        let mut connection = RawConnection::open(node.address()).await;
        let mut total = 0;
        for start in (first * batch..2_000_000).step_by(connections * batch) {
            let (created, is_rejected) =
                kind.create(node, &mut connection, start..start + batch).await;
            total += created;
            if is_rejected {
                return total;
            }
        }
        panic!("{kind:?} have no limit");
    };
    join_all((0..connections).map(flood)).await.into_iter().sum()
}

fn assert_warns(node: &NodeProcess, kind: Kind) {
    let problem = format!("the limit {}", kind.setting());
    until("health names the limit", || run(node, &["cluster", "health"]).contains(&problem));
    until("the log names the limit", || node.log().contains(&format!("Raise {}", kind.setting())));
}

#[tokio::test]
async fn each_kind_is_rejected_at_a_low_limit_and_the_node_serves_and_restarts_above_it() {
    let mut node = NodeProcess::start(&SETTINGS);
    prepare(&node).await;
    let listed = run_json(&node.address().to_string(), &["cluster", "config", "list"]).unwrap();
    for kind in Kind::ALL {
        let mut rows = listed.as_array().unwrap().iter();
        let row = rows.find(|row| row["key"] == kind.setting()).unwrap();
        let in_force = row["value"].as_str().unwrap().parse::<f64>().unwrap();
        assert_eq!(in_force as u64, metric(&node, "odeon_limit_max", kind));
    }
    for kind in Kind::ALL {
        let headroom = match kind {
            Kind::Topics => 10,
            Kind::Producers => 500,
            Kind::Connectors => 9 << 20,
            Kind::GroupsWithLargeOffsets
            | Kind::MembersOfOneGroup
            | Kind::LongTransactionalIds
            | Kind::Schemas => 200_000,
            _ => 30_000,
        };
        set_limit(&node, kind, metric(&node, "odeon_limit_used", kind) + headroom).await;
        assert!(exhaust(&node, kind, 1, PARTITIONS as usize).await > 0, "{kind:?}");
    }
    for kind in [Kind::Topics, Kind::ShareGroups, Kind::Producers, Kind::Connectors, Kind::Acls] {
        assert_warns(&node, kind);
    }
    for kind in Kind::ALL {
        set_limit(&node, kind, 1).await;
    }
    node.kill();
    node.start_again();
    assert_serves(&node).await;
    let connection = &mut RawConnection::open(node.address()).await;
    for kind in Kind::ALL.into_iter().filter(|kind| *kind != Kind::MembersOfOneGroup) {
        assert_eq!(kind.create(&node, connection, 900_000..900_001).await, (0, true), "{kind:?}");
    }
    assert_eq!(http(&node, "registry", "GET /schemas/ids/1", "").0, 200);
    run_json(&node.address().to_string(), &["topic", "delete", "Topics-0"]).unwrap();
}

/// A line of the process's `/proc/PID/status`, in MiB.
fn memory_mib(node: &NodeProcess, key: &str) -> u64 {
    odeon_launcher::status_kib(node.pid(), key).unwrap() >> 10
}

/// Exhausts the default limits of these kinds on one node with 1 GiB, and prints the counts and the memory.
async fn exhaust_a_gibibyte(kinds: &[Kind]) {
    let mut node = NodeProcess::start_with_memory_limit(1 << 30, &SETTINGS);
    prepare(&node).await;
    for kind in kinds {
        let before = memory_mib(&node, "RssAnon:");
        let count = match kind {
            // These requests are slow, and would time out behind each other.
            Kind::Topics | Kind::MembersOfOneGroup => exhaust(&node, *kind, 1, 100).await,
            // Each change of the ACLs takes a pass over all of them.
            Kind::Acls => exhaust(&node, *kind, 1, 1_000).await,
            _ => exhaust(&node, *kind, 16, 100).await,
        };
        assert!(count > 0, "{kind:?}");
        let after = memory_mib(&node, "RssAnon:");
        println!("{kind:?}: rejected after {count}, with {after} MiB in use ({before} MiB before)");
        assert_serves(&node).await;
        assert_warns(&node, *kind);
    }
    node.kill();
    node.start_again();
    assert_serves(&node).await;
    println!("restarted with {} MiB in use", memory_mib(&node, "RssAnon:"));
}

macro_rules! with_a_gibibyte {
    ($($name:ident: $($kind:ident),+;)+) => {$(
        #[tokio::test]
        #[ignore = "slow: cargo xtask limits"]
        async fn $name() {
            exhaust_a_gibibyte(&[$(Kind::$kind),+]).await;
        }
    )+};
}

with_a_gibibyte! {
    a_gibibyte_holds_all_limits_together:
        Connectors, GroupsWithAnOffset, TransactionalIds, Producers, Schemas, Topics, Acls;
    a_gibibyte_limits_large_offsets_ids_and_users: GroupsWithLargeOffsets, LongTransactionalIds, Users;
    a_gibibyte_limits_classic_groups_and_quotas: ClassicGroups, Quotas;
    a_gibibyte_limits_consumer_groups_and_group_configs: ConsumerGroups, GroupConfigs;
    a_gibibyte_limits_share_groups: ShareGroups;
    a_gibibyte_limits_streams_groups: StreamsGroups;
    a_gibibyte_limits_the_members_of_one_group: MembersOfOneGroup;
}

#[tokio::test]
#[ignore = "slow: cargo xtask limits"]
async fn a_node_with_more_replicas_than_its_memory_holds_starts_and_deletes_topics() {
    let mut node = NodeProcess::start(&SETTINGS);
    let connection = &mut RawConnection::open(node.address()).await;
    let names: Vec<String> = (0..10).map(|number| format!("large-{number}")).collect();
    for name in &names {
        create_topic(connection, name, 1_000, &[]).await;
    }
    node.kill();
    node.set_memory_limit(256 << 20);
    node.start_again();
    until("health reports the stopped replicas", || {
        run(&node, &["cluster", "health"]).contains("are not running")
    });
    for name in &names[..9] {
        run_json(&node.address().to_string(), &["topic", "delete", name]).unwrap();
    }
    until_led(&mut RawConnection::open(node.address()).await, &names[9]).await;
}
