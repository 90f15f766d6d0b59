//! The binary: nodes, `odeon connect` and `odeon connector`.

use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;

use odeon_tests::process::{READY_LIMIT, binary, example, free_port_pairs};

use super::*;
use crate::deadlines::output_of;

/// A node or a worker, which is killed when this is dropped.
struct Process {
    child: odeon_launcher::Process,
    ready: Value,
}

impl Process {
    fn start(dir: &Path, arguments: &[&str]) -> Self {
        Self::start_program(binary(), dir, arguments)
    }

    fn start_program(program: &Path, dir: &Path, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).arg("--json").current_dir(dir);
        let child = odeon_launcher::Process::start(&mut command, &dir.join("log")).unwrap();
        Self { ready: child.ready().unwrap(), child }
    }

    fn address(&self, which: &str) -> &str {
        self.ready[which].as_str().unwrap()
    }

    /// Runs `odeon connector`. Returns its exit code and everything it printed.
    fn try_connector(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(binary());
        command.arg("connector").args(arguments).args([
            "--url",
            self.address("connect"),
            "--timeout",
            "90",
        ]);
        let output = output_of(&mut command);
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    fn connector(&self, arguments: &[&str]) -> String {
        let (code, printed) = self.try_connector(arguments);
        assert_eq!(code, 0, "{arguments:?}: {printed}");
        printed
    }

    fn signal(&self, signal: &str) {
        odeon_tests::process::send_signal(self.child.id(), signal);
    }
}

fn append(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
}

const NODE: &[&str] = &[
    "--listen",
    "127.0.0.1:0",
    "--set",
    "offsets.topic.num.partitions=1",
    "--set",
    "transaction.state.log.num.partitions=1",
];
const READER: &[&str] = &[
    "create",
    "reader",
    "--class",
    "FileStreamSource",
    "--set",
    "file=in.txt",
    "--set",
    "topic=lines",
];

#[tokio::test(flavor = "multi_thread")]
async fn text_flows_from_a_file_through_a_topic_into_a_file_and_resumes_after_a_kill() {
    let dir = TempDir::new().unwrap();
    let (input, output) =
        (dir.path().join("odeon-files/in.txt"), dir.path().join("odeon-files/out.txt"));
    append(&input, "Grüße\nПривет\n");
    let node = Process::start(dir.path(), NODE);
    assert_eq!(node.connector(READER), "created connector reader\n1 task is running\n");
    let found = output_of(Command::new(binary()).args([
        "connector",
        "list",
        "-b",
        node.address("bootstrap"),
    ]));
    assert!(String::from_utf8_lossy(&found.stdout).contains("reader"), "{found:?}");
    let sink = dir.path().join("sink.properties");
    append(
        &sink,
        "\u{feff}name=writer\r\nconnector.class=FileStreamSink\r\ntopics=lines\r\nfile=out.txt\r\nmy.password=pw\r\n",
    );
    let created = node.connector(&["create", "--file", sink.to_str().unwrap()]);
    assert!(
        created.contains("warning: my.password is not a known key and has no effect\n"),
        "{created}"
    );
    until_file_is(output.clone(), "Grüße\nПривет\n").await;
    let described = until(async || {
        let described = node.connector(&["describe", "writer"]);
        if described.contains("lag     0\n") { Ok(described) } else { Err(described) }
    })
    .await;
    assert!(described.contains("[hidden]") && !described.contains(" pw"), "{described}");

    drop(node);
    append(&input, "你好\n");
    let node = Process::start(dir.path(), NODE);
    until_file_is(output.clone(), "Grüße\nПривет\n你好\n").await;

    assert_eq!(node.try_connector(&["reset-offsets", "reader", "--execute"]).0, 1);
    node.connector(&["stop", "reader"]);
    assert!(node.connector(&["reset-offsets", "reader"]).contains("Nothing was changed"));
    assert!(node.connector(&["offsets", "reader"]).contains(r#"{"position":28}"#));
    node.connector(&["reset-offsets", "reader", "--execute"]);
    node.connector(&["resume", "reader"]);
    until_file_is(output, &"Grüße\nПривет\n你好\n".repeat(2)).await;

    let (code, printed) =
        node.try_connector(&["update", "reader", "--set", "file=../odeon-data/meta.properties"]);
    assert!(code == 2 && printed.contains("odeon.connect.file.dirs"), "{printed}");
    assert!(node.connector(&["plugins", "FileStreamSink"]).contains("\nfile (string"));
    node.connector(&["delete", "reader"]);
    let listed = node.connector(&["list"]);
    assert!(listed.contains("writer") && !listed.contains("reader"), "{listed}");
}

#[test]
fn nodes_on_one_machine_get_different_rest_ports_and_an_ephemeral_one_gets_none() {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let start = |(dir, port): (&TempDir, u16)| {
        Process::start(dir.path(), &["--listen", &format!("127.0.0.1:{port}"), "--console", "off"])
    };
    let nodes: Vec<_> = dirs.iter().zip(free_port_pairs::<2>()).map(start).collect();
    assert_ne!(nodes[0].address("connect"), nodes[1].address("connect"));
    assert_eq!(Process::start(dirs[0].path(), &["--ephemeral"]).ready["connect"], Value::Null);
    let requested = Process::start(dirs[0].path(), &["--ephemeral", "--connect", "127.0.0.1:0"]);
    assert_eq!(requested.connector(&["list", "--json"]), "{}\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_worker_that_wakes_after_its_task_has_moved_writes_nothing() {
    let dir = TempDir::new().unwrap();
    let node = Process::start(dir.path(), &["--ephemeral", "--set", "odeon.connect.enable=false"]);
    let properties = format!(
        "bootstrap.servers={}\nlisteners=http://127.0.0.1:0\nvalue.converter=StringConverter\n",
        node.address("bootstrap")
    );
    append(&dir.path().join("worker.properties"), &properties);
    let start = || Process::start(dir.path(), &["connect", "--config", "worker.properties"]);
    let (input, client) = (
        dir.path().join("odeon-files/in.txt"),
        Client::connect(node.address("bootstrap")).await.unwrap(),
    );
    append(&input, "0\n");
    let frozen = start();
    frozen.connector(READER);
    assert_counts(&client, "lines", 1).await;
    frozen.signal("STOP");
    let successor = start();
    append(&input, "1\n2\n");
    assert_counts(&client, "lines", 3).await;

    // The frozen task is at line 1, and reads on when it wakes.
    frozen.signal("CONT");
    until(async || {
        let workers: Value =
            serde_json::from_str(&successor.connector(&["workers", "--json"])).unwrap();
        if workers.as_array().unwrap().len() == 2 { Ok(()) } else { Err(workers) }
    })
    .await;
    append(&input, "3\n");
    assert_counts(&client, "lines", 4).await;
    let mut uncommitted = client.consumer(ConsumerConfig::default());
    uncommitted.assign([(TopicPartition::new("lines", 0), Start::At(0))]);
    assert_eq!(values(&uncommitted.poll(TIMEOUT).await.unwrap()), ["0", "1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_custom_sink_example_joins_a_stock_node_and_gets_its_tasks() {
    let dir = TempDir::new().unwrap();
    let node = Process::start(dir.path(), &["--ephemeral", "--connect", "127.0.0.1:0"]);
    let arguments = ["connect", "--bootstrap", node.address("bootstrap"), "--listen", "off"];
    let worker = Process::start_program(&example("custom_sink"), dir.path(), &arguments);
    let client = Client::connect(node.address("bootstrap")).await.unwrap();
    let producer = client.producer(Default::default()).unwrap();
    producer.send(Record::to("greetings").value("hello")).await.unwrap();
    assert!(node.connector(&["plugins", "Shout"]).contains("Text to print after each value."));
    node.connector(&[
        "create",
        "shout",
        "--class=Shout",
        "--set=topics=greetings",
        "--set=value.converter=StringConverter",
    ]);
    assert_eq!(worker.child.next_line(READY_LIMIT).unwrap(), "HELLO");
}

#[test]
fn log_levels_are_shown_and_changed_through_the_rest_api() {
    let dir = TempDir::new().unwrap();
    let node = Process::start(dir.path(), NODE);
    let address = node.address("connect").trim_start_matches("http://");
    let send = |method: &str, route: &str, body: &str| {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        let headers =
            format!("Host: {address}\r\nConnection: close\r\nContent-Type: application/json");
        let start = format!("{method} /admin/loggers{route} HTTP/1.1");
        write!(stream, "{start}\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].to_owned(), serde_json::from_str::<Value>(body).unwrap())
    };
    let debug = r#"{"level": "DEBUG"}"#;
    assert_eq!(send("GET", "", "").1["odeon_log"], json!({"level": "INFO", "last_modified": null}));
    assert_eq!(send("PUT", "/odeon_log", debug).1, json!(["odeon_log"]));
    assert_eq!(send("GET", "/odeon_log", "").1["level"], "DEBUG");
    assert_eq!(send("GET", "/nothing", "").0, "404");
    assert_eq!(send("PUT", "/ractor_cluster", debug).0, "400");
    assert_eq!(send("PUT", "/odeon?scope=cluster", debug).0, "400");
    assert_eq!(send("PUT", "/odeon", "{}").0, "400");
}
