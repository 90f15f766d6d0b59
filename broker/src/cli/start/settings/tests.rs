use clap::Parser;

use super::super::environment::tests::environment;
use super::*;

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    args: StartArgs,
}

fn start(line: &[&str]) -> Result<Settings, Failure> {
    start_in("", line)
}

fn start_in(variables: &str, line: &[&str]) -> Result<Settings, Failure> {
    let line = std::iter::once("odeon").chain(line.iter().copied());
    settings(&Line::try_parse_from(line).unwrap().args, &environment(variables))
}

/// A file as Kafka ships it for a combined node, shortened.
const FILE: &str = "
process.roles=broker,controller
node.id=7
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=/tmp/kraft-combined-logs
num.partitions=3
no.such.key=1
another.one=2
";

struct File(tempfile::NamedTempFile);

impl File {
    fn new(text: &str) -> Self {
        use std::io::Write;
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        Self(file)
    }

    fn start(&self, line: &[&str]) -> Result<Settings, Failure> {
        let path = self.0.path().to_str().unwrap();
        start(&[&["--config", path], line].concat())
    }
}

fn listeners(settings: &Settings) -> String {
    let listeners = settings.config.network.listeners.iter();
    listeners.map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[test]
fn without_options_the_standalone_defaults_apply() {
    let settings = start(&[]).unwrap();
    assert!(listeners(&settings).starts_with("PLAINTEXT://127.0.0.1:9092 "));
    assert_eq!(settings.config.log_dirs, ["odeon-data"]);
    assert_eq!(settings.console.unwrap().to_string(), "127.0.0.1:9644");
}

#[test]
fn the_http_ports_follow_from_a_nodes_position_on_its_host() {
    let ports = |line: &str| {
        let local = "127.0.0.1:9092,localhost:9094,127.0.0.2:9096";
        let line = line.replace("LOCAL", local);
        let Settings { console, ports, .. } = start(&Vec::from_iter(line.split(' '))).unwrap();
        [console.unwrap().port, ports.connect, ports.registry]
    };
    let first = [9644, 8083, 8081];
    for (line, expected) in [
        ("--listen 127.0.0.1:9094", first),
        ("--cluster LOCAL --node 1", first),
        ("--cluster LOCAL --node 2", [9645, 8084, 8181]),
        ("--cluster LOCAL --node 3", [9646, 8085, 8281]),
        ("--cluster LOCAL -n 3 --console a", [9644, 8085, 8281]),
        ("--join LOCAL -n 5 -l 127.0.0.1:9100", [9648, 8087, 8481]),
        ("--join LOCAL -n 1001 -l 127.0.0.1:9100", first),
        ("--cluster a:9092,b:9092,c:9092 -n 3", first),
        ("--cluster a:9092,b:9092,A:9094 -n 3", [9645, 8084, 8181]),
        ("--join a:9092,b:9092,c:9092 -n 5 -l d:9092", first),
    ] {
        assert_eq!(ports(line), expected, "{line}");
    }
}

#[test]
fn options_replace_the_defaults_and_set_replaces_all() {
    let line = ["--listen", "localhost:0", "--data", "d", "--set", "num.partitions=5"];
    let settings = start(&line).unwrap();
    assert!(listeners(&settings).starts_with("PLAINTEXT://localhost:0 "));
    assert_eq!(settings.config.topics.num_partitions, 5);
    assert_eq!(settings.console.unwrap().port, 0, "any port, as for clients");
    let settings = start(&["--console", "off", "--data", "d", "--set", "log.dirs=e"]).unwrap();
    assert!(settings.console.is_none());
    assert_eq!(settings.config.log_dirs, ["e"]);
}

#[test]
fn a_kafka_file_is_taken_as_it_is_and_unknown_keys_are_kept() {
    let settings = File::new(FILE).start(&[]).unwrap();
    assert_eq!((settings.config.node_id, settings.config.topics.num_partitions), (7, 3));
    assert_eq!(settings.config.properties["no.such.key"], "1");
    assert_eq!(settings.config.log_dirs, ["/tmp/kraft-combined-logs"]);
}

#[test]
fn options_go_before_a_file() {
    let settings = File::new(FILE).start(&["--listen", "0.0.0.0:19092", "--data", "d"]).unwrap();
    assert_eq!(listeners(&settings), "PLAINTEXT://:19092 CONTROLLER://:9093");
    assert_eq!(settings.config.log_dirs, ["d"]);
    let two = FILE.replace("PLAINTEXT://:9092,", "PLAINTEXT://:9092,EXTERNAL://:9094,");
    let failure = File::new(&two).start(&["--listen", ":1"]);
    assert!(failure.is_err(), "which one?");
}

#[test]
fn an_invalid_setting_stops_the_start_and_names_the_key() {
    for (line, named) in [
        (["--set", "num.partitions=many"], "num.partitions"),
        (["--set", "log.dirs="], "log.dirs"),
        (["--listen", "nowhere:port"], "nowhere:port"),
        (["--console", "::x"], "::x"),
        (["--config", "/does/not/exist"], "/does/not/exist"),
    ] {
        let failure = start(&line).unwrap_err();
        assert!(failure.to_string().contains(named), "{failure}");
        assert_eq!(failure.code(), 2);
    }
    let failure = File::new("a=\\u00").start(&[]).unwrap_err();
    assert!(failure.to_string().contains("line 1"), "{failure}");
}

#[test]
fn a_cluster_node_gets_its_address_its_data_directory_and_three_replicas() {
    let cluster = "127.0.0.1:9092,127.0.0.1:9094,127.0.0.1:9096";
    let settings = start(&["--cluster", cluster, "--node", "2"]).unwrap();
    let config = &settings.config;
    let listening = "PLAINTEXT://127.0.0.1:9094 CONTROLLER://127.0.0.1:9095";
    assert_eq!(listeners(&settings), listening);
    assert_eq!(config.log_dirs, ["odeon-data-2"]);
    assert_eq!(config.topics.default_replication_factor, 3);
    assert!(matches!(MeshSource::of_process(config), MeshSource::Cluster));
    let refused = start(&["--cluster", cluster, "--node", "4"]).unwrap_err();
    assert!(format!("{refused:?}").contains("not one of the 3"), "{refused:?}");
}

#[test]
fn a_cluster_of_one_node_can_be_joined_unless_it_lacks_a_required_secret() {
    for (line, is_joinable) in [
        ("127.0.0.1:9092", true),
        ("a:9092", false),
        ("a:9092 --set odeon.cluster.secret.file=secret", true),
    ] {
        let line = format!("--node 1 --cluster {line}");
        let mesh = start(&Vec::from_iter(line.split(' '))).unwrap().mesh;
        assert_eq!(matches!(mesh, MeshSource::Cluster), is_joinable, "{line}");
    }
}

#[test]
fn the_file_that_kafka_ships_for_one_node_needs_no_secret() {
    let settings = File::new(FILE).start(&[]).unwrap();
    let source = MeshSource::of_process(&settings.config);
    assert!(matches!(source, MeshSource::Alone), "{source:?}");
}

#[test]
fn variables_override_the_file_and_options_override_variables() {
    let file = File::new(FILE);
    let path = file.0.path().to_str().unwrap();
    let variables =
        "KAFKA_NUM_PARTITIONS=5\nKAFKA_LOG_DIRS=e\nKAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1";
    let settings = start_in(variables, &["-c", path]).unwrap();
    assert_eq!(settings.config.topics.num_partitions, 5);
    assert_eq!(settings.config.log_dirs, ["e"]);
    assert_eq!(listeners(&settings), "PLAINTEXT://:9092 CONTROLLER://:9093");
    let line = ["-c", path, "-d", "d", "-l", "b:2", "--set", "num.partitions=6"];
    let settings = start_in(variables, &line).unwrap();
    assert_eq!(settings.config.topics.num_partitions, 6);
    assert_eq!(settings.config.log_dirs, ["d"]);
    assert_eq!(listeners(&settings), "PLAINTEXT://b:2 CONTROLLER://:9093");
    assert_eq!(settings.config.network.advertised_listeners[0].host, "a");
}

#[test]
fn variables_that_name_a_quorum_get_kafkas_defaults() {
    let variables = "KAFKA_NODE_ID=2
        KAFKA_PROCESS_ROLES=broker
        KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
        KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=controller:9093
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://broker:19092";
    let settings = start_in(variables, &["--container"]).unwrap();
    assert_eq!(listeners(&settings), "PLAINTEXT://:19092");
    assert_eq!(settings.config.offsets.topic_replication_factor, 3);
    assert_eq!(settings.config.quorum.voters, []);
}

#[test]
fn other_variables_adjust_a_standalone_node() {
    let variables = "KAFKA_BROKER_ID=7
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092,HOST://localhost:9092
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT";
    let settings = start_in(variables, &[]).unwrap();
    let expected = "PLAINTEXT://:29092 HOST://:9092 CONTROLLER://127.0.0.1:0";
    assert_eq!(listeners(&settings), expected);
    assert_eq!(settings.config.node_id, 7);
    assert_eq!(settings.config.offsets.topic_replication_factor, 1);
}

#[test]
fn a_container_listens_on_every_interface_and_advertises_loopback() {
    let settings = start(&["--container"]).unwrap();
    assert!(listeners(&settings).starts_with("PLAINTEXT://:9092 "));
    let advertised = &settings.config.network.advertised_listeners;
    assert_eq!(advertised[0].to_string(), "PLAINTEXT://127.0.0.1:9092");
}

#[test]
fn an_invalid_value_names_its_variable() {
    let failure = start_in("KAFKA_NUM_PARTITIONS=many", &[]).unwrap_err();
    assert!(failure.to_string().starts_with("KAFKA_NUM_PARTITIONS: "), "{failure}");
}

#[test]
fn a_node_that_joins_is_only_a_broker_and_has_the_defaults_of_the_cluster() {
    let join = |node| {
        let list = "127.0.0.1:9092,127.0.0.1:9094,127.0.0.1:9096";
        start(&["--join", list, "--node", node, "--listen", "127.0.0.1:9098"])
    };
    let config = join("4").unwrap().config;
    assert!(config.roles.broker && !config.roles.controller);
    assert_eq!((config.node_id, config.quorum.voters.len()), (4, 3));
    assert_eq!(config.log_dirs, ["odeon-data-4"]);
    assert_eq!(config.offsets.topic_replication_factor, 3);
    assert_eq!(config.network.listeners.len(), 1);
    assert!(join("3").unwrap_err().to_string().contains("higher than 3"));
}

#[test]
fn a_container_derives_its_listeners_as_kafkas_images_do() {
    for (variables, port, advertised) in [
        ("KAFKA_ADVERTISED_HOST_NAME=a", 9092, "a:9092"),
        ("KAFKA_ADVERTISED_HOST_NAME=a KAFKA_ADVERTISED_PORT=1", 9092, "a:1"),
        ("KAFKA_ADVERTISED_HOST_NAME=a KAFKA_PORT=2", 2, "a:2"),
        ("KAFKA_ADVERTISED_HOST_NAME=a KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:3", 3, "a:3"),
        ("KAFKA_ADVERTISED_HOST_NAME=a KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://b:4", 4, "b:4"),
        ("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://b:4,", 4, "b:4"),
        ("KAFKA_ADVERTISED_HOST_NAME=a KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:3,", 3, "a:3"),
        ("KAFKA_PORT=tcp://127.0.0.1:5 KAFKA_BROKER_ID=-1", 9092, "127.0.0.1:9092"),
        ("ALLOW_PLAINTEXT_LISTENER=yes", 9092, ":9092"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:6", 9092, "a:6"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:6", 6, "a:6"),
    ] {
        let settings = start_in(&variables.replace(' ', "\n"), &["--container"]).unwrap();
        let network = &settings.config.network;
        assert!(network.listeners.iter().any(|one| one.port == port), "{variables}");
        for one in &network.advertised_listeners {
            assert_eq!(format!("{}:{}", one.host, one.port), advertised, "{variables}");
        }
    }
}

#[test]
fn a_new_broker_of_a_zookeeper_cluster_does_not_start() {
    let empty = tempfile::tempdir().unwrap();
    let line = ["--container", "--data", empty.path().to_str().unwrap()];
    for (variable, has_peers) in [
        ("KAFKA_BROKER_ID=1", false),
        ("KAFKA_ADVERTISED_HOST_NAME=127.0.0.2", false),
        ("KAFKA_BROKER_ID=2", true),
        ("KAFKA_BROKER_ID=1001", false),
        ("KAFKA_BROKER_ID=1002", true),
        ("KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR=3", true),
        ("KAFKA_CREATE_TOPICS=a:1:2", true),
        ("KAFKA_ADVERTISED_HOST_NAME=kafka-2", true),
        ("KAFKA_BROKER_ID=0", false),
        ("KAFKA_BROKER_ID=0\nKAFKA_HOST_NAME=kafka-0", true),
        ("KAFKA_BROKER_ID=1\nKAFKA_HOST_NAME=kafka0", false),
    ] {
        for prefix in ["KAFKA", "KAFKA_CFG"] {
            let failure =
                start_in(&format!("{prefix}_ZOOKEEPER_CONNECT=z\n{variable}"), &line).err();
            let names_kraft = failure.map(|failure| failure.to_string().contains("QUORUM_VOTERS"));
            assert_eq!(names_kraft, has_peers.then_some(true), "{variable}");
        }
    }
}

#[test]
fn another_services_variables_stop_a_container_that_is_not_configured_as_a_broker() {
    let empty = tempfile::tempdir().unwrap();
    let line = ["--container", "--data", empty.path().to_str().unwrap()];
    for name in [
        "SCHEMA_REGISTRY_HOST_NAME",
        "CONNECT_BOOTSTRAP_SERVERS",
        "CONFIG_STORAGE_TOPIC",
        "KAFKA_REST_BOOTSTRAP_SERVERS",
        "ZOOKEEPER_CLIENT_PORT",
    ] {
        let failure = start_in(&format!("{name}=a"), &line).unwrap_err();
        assert!(failure.to_string().starts_with(name), "{failure}");
        assert!(start_in(&format!("{name}=a\nKAFKA_BROKER_ID=1"), &line).is_ok(), "{name}");
        assert!(start_in(&format!("{name}="), &line).is_ok(), "{name}");
        assert!(start_in(&format!("{name}=a"), &line[1..]).is_ok(), "{name} outside the image");
    }
    let of_clients = "SCHEMA_REGISTRY_URL=a\nBOOTSTRAP_SERVERS=a\nKAFKA_REST_PORT=tcp://a:1";
    assert!(start_in(of_clients, &line).is_ok());
}

#[test]
fn a_single_voter_has_one_replica_unless_brokers_can_join_it() {
    for (variable, replicas) in [
        ("", 1),
        ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@:9093", 1),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=2", 2),
        ("KAFKA_ODEON_CLUSTER_SECRET=0123456789abcdef0123456789abcdef", 3),
    ] {
        let variables =
            format!("KAFKA_CFG_NODE_ID=0\nKAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@a:9093\n{variable}");
        let config = start_in(&variables, &["--container"]).unwrap().config;
        assert_eq!(config.offsets.topic_replication_factor, replicas);
    }
}
