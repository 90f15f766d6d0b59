//! The REST API. `cargo xtask connect rest` compares it with Kafka Connect's.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

async fn topics(client: &Client) -> Vec<String> {
    let topics = client.admin().cluster().await.unwrap().topics();
    topics.iter().map(|topic| topic.name.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_no_topic_and_no_port_before_its_first_connector() {
    let bench = Bench::start(Node::builder()).await;
    assert_eq!(bench.node.connect_rest(), None);
    assert_eq!(bench.api.get("/connectors").await, json!([]));
    assert_eq!(bench.api.get("/").await["version"], "4.3.1");
    let plugins = bench.api.get("/connector-plugins").await.to_string();
    assert!(plugins.contains("FileStreamSourceConnector") && !plugins.contains("JsonConverter"));
    for class in ["Nothing", "FileStreamSource"] {
        let response =
            bench.api.send("PUT", "/connectors/a/config", json!({"connector.class": class})).await;
        assert_eq!(response.status, 400);
    }
    assert_eq!(topics(&bench.client).await, [""; 0]);
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_goes_through_its_whole_lifecycle() {
    let bench = Bench::start(Node::builder()).await;
    let (api, none) = (&bench.api, || Value::Null);
    let status = async |method, path: &str, body| api.send(method, path, body).await.status;
    std::fs::write(bench.path("in.txt"), "один\n二\n").unwrap();
    let config = json!({"connector.class": "FileStreamSource", "file": "in.txt", "topic": "t", "tasks.max": 3, "db.password": "pw"});
    let create = json!({"name": "a b/c", "config": config, "initial_state": "PAUSED"});
    let created = api.send("POST", "/connectors/", create.clone()).await;
    assert_eq!(
        (created.status, &created.body["tasks"]),
        (201, &json!([{"connector": "a b/c", "task": 0}]))
    );
    assert_eq!(status("POST", "/connectors", create).await, 409);
    let (name, at) = ("a%20b%2Fc", |rest: &str| format!("/connectors/a%20b%2Fc{rest}"));
    assert_eq!(api.get(&at("/config")).await["db.password"], "pw");
    let details = api.until(name, |details| details["tasks"][0]["state"] == "PAUSED").await;
    assert_eq!(details["config"]["db.password"], "[hidden]");

    assert_eq!(status("PUT", &at("/resume"), none()).await, 202);
    api.until(name, |details| {
        details["tasks"][0]["records"] == 2 && details["topics"] == json!(["t"])
    })
    .await;
    let position = |bytes| json!({"offsets": [{"partition": {"filename": "in.txt"}, "offset": {"position": bytes}}]});
    assert_eq!(api.get(&at("/offsets")).await, position(13));
    assert_eq!(
        api.get("/connectors?expand=status&expand=info").await["a b/c"]["status"]["tasks"][0]["state"],
        "RUNNING"
    );

    assert_eq!(status("PATCH", &at("/offsets"), position(9)).await, 400);
    assert_eq!(status("PUT", &at("/stop"), none()).await, 204);
    assert_eq!(status("PATCH", &at("/offsets"), position(9)).await, 200);
    assert_eq!(api.get(&at("/status")).await["tasks"], json!([]));
    assert_eq!(status("PUT", &at("/resume"), none()).await, 202);
    let third = values(&consume(&bench.client, "t", 3).await).remove(2);
    assert_eq!(serde_json::from_str::<Value>(&third).unwrap()["payload"], "二");
    assert_eq!(status("PUT", &at("/stop"), none()).await, 204);
    assert_eq!(status("DELETE", &at("/offsets"), none()).await, 200);
    assert_eq!(api.get(&at("/offsets")).await, json!({"offsets": []}));

    assert_eq!(status("PUT", &at("/topics/reset"), none()).await, 202);
    assert_eq!(api.get(&at("/topics")).await, json!({"a b/c": {"topics": []}}));
    assert_eq!(status("POST", &at("/tasks/7/restart"), none()).await, 404);
    assert_eq!(status("DELETE", &at(""), none()).await, 204);
    assert_eq!(status("DELETE", &at(""), none()).await, 404);
    assert_eq!(status("GET", &at("/status"), none()).await, 404);
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sinks_offsets_can_be_moved_and_reset_once_it_is_stopped() {
    let bench = Bench::start(Node::builder()).await;
    let api = &bench.api;
    bench.produce("t", &["a", "b"]).await;
    api.put("s", json!({"connector.class": "FileStreamSink", "topics": "t", "file": "out"})).await;
    let partition = json!({"kafka_topic": "t", "kafka_partition": 0});
    let changes = [
        ("PATCH", json!({"kafka_offset": 1}), "a\nb\nb\n"),
        ("PATCH", Value::Null, "a\nb\nb\na\nb\n"),
        ("DELETE", Value::Null, "a\nb\nb\na\nb\na\nb\n"),
    ];
    for (method, offset, file) in changes {
        api.until("s", |details| details["lag"] == 0).await;
        api.send("PUT", "/connectors/s/stop", Value::Null).await;
        let body = json!({"offsets": [{"partition": partition, "offset": offset}]});
        let response = api.send(method, "/connectors/s/offsets", body).await;
        assert_eq!(response.status, 200, "{}", response.body);
        api.send("PUT", "/connectors/s/resume", Value::Null).await;
        bench.until_file_is("out", file).await;
    }
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_configuration_writes_nothing_and_a_new_converter_restarts_the_task() {
    let bench = Bench::start(Node::builder().plugin(counter())).await;
    let config = json!({"connector.class": "Counter"});
    bench.api.put("c", config.clone()).await;
    let before = assert_counts(&bench.client, "c-0", 3).await;
    bench.api.put("c", config).await;
    let patch =
        json!({"value.converter": "JsonConverter", "value.converter.schemas.enable": false});
    assert_eq!(bench.api.send("PATCH", "/connectors/c/config", patch).await.status, 200);
    let numbers = until(async || {
        let numbers = values(&consume(&bench.client, "c-0", before).await);
        numbers.last().unwrap().starts_with('"').then_some(numbers).ok_or("no JSON yet")
    })
    .await;
    assert!(
        numbers
            .iter()
            .zip(0..)
            .all(|(value, number)| value.trim_matches('"') == number.to_string()),
        "{numbers:?}"
    );
    let control = consume(&bench.client, "odeon-connect-connect-cluster", 1).await;
    let count = |key| {
        control
            .iter()
            .filter(|record| text(record.key.as_ref()) == key && record.value.is_some())
            .count()
    };
    assert_eq!((count("config/c"), count("assignment/c/0")), (2, 2));
    assert!(!control.iter().any(|record| text(record.key.as_ref()).starts_with("heartbeat/")));
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_reports_each_key_with_its_documentation() {
    let bench = Bench::start(Node::builder()).await;
    let config = json!({"name": "n", "file": "/etc/passwd", "topic": "t"});
    let body = bench
        .api
        .send("PUT", "/connector-plugins/FileStreamSource/config/validate", config)
        .await
        .body;
    assert_eq!(body["error_count"], 1);
    let file = body["configs"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["value"]["name"] == "file")
        .unwrap();
    assert!(
        file["value"]["errors"][0].as_str().unwrap().contains("odeon.connect.file.dirs"),
        "{file}"
    );
    assert_ne!(file["definition"]["documentation"], "");
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nodes_worker_rejects_the_settings_of_another_cluster() {
    let started =
        Node::builder().set("odeon.connect.bootstrap.servers", "127.0.0.1:1").start().await;
    assert!(
        started
            .unwrap_err()
            .to_string()
            .contains("odeon.connect.bootstrap.servers cannot be honoured")
    );
}

/// Sends raw HTTP, and returns the status.
async fn http(bench: &Bench, head: &str, body: &str) -> u16 {
    let mut stream =
        tokio::net::TcpStream::connect(bench.node.connect_rest().unwrap()).await.unwrap();
    let length = if head.contains("content-length") {
        String::new()
    } else {
        format!("content-length: {}\r\n", body.len())
    };
    let request =
        format!("{}\r\nconnection: close\r\n{length}\r\n{body}", head.replace('\n', "\r\n"));
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.unwrap();
    str::from_utf8(&start[9..]).unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_a_web_page_could_send_and_oversized_ones_are_rejected() {
    let bench = Bench::start(Node::builder().connect_rest(0)).await;
    let post = "POST /connectors HTTP/1.1\nhost: localhost\ncontent-type:";
    for (head, body, status) in [
        ("GET /connectors HTTP/1.1\nhost: 127.0.0.1:8083".to_owned(), "", 200),
        ("GET /connectors HTTP/1.1\nhost: site.example".to_owned(), "", 403),
        ("POST /connectors/a/restart HTTP/1.1\nhost: localhost\norigin: null".to_owned(), "", 403),
        (format!("{post} text/plain"), "{}", 415),
        (format!("{post} application/json; charset=utf-8"), "{", 400),
        (format!("{post} application/json"), &"[".repeat(100_000), 400),
        (format!("{post} application/json\ncontent-length: 524289"), "", 413),
    ] {
        assert_eq!(http(&bench, &head, body).await, status, "{head}");
    }
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_checked_and_required_beyond_loopback() {
    let open = Node::builder().set("odeon.connect.listeners", "http://0.0.0.0:0").start().await;
    assert!(open.unwrap_err().to_string().contains("odeon.connect.rest.credentials.file"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "ops:pw\n").unwrap();
    let builder = Node::builder()
        .connect_rest(0)
        .set("odeon.connect.rest.credentials.file", file.path().to_str().unwrap());
    let exposed = (Node::builder().set("odeon.connect.listeners", "http://0.0.0.0:0"))
        .set("odeon.connect.rest.credentials.file", file.path().to_str().unwrap());
    assert!(exposed.start().await.unwrap_err().to_string().contains("needs TLS"));
    let bench = Bench::start(builder).await;
    let get = "GET /connectors HTTP/1.1\nhost: connect.example";
    assert_eq!(http(&bench, get, "").await, 401);
    assert_eq!(http(&bench, &format!("{get}\nauthorization: Basic b3BzOng="), "").await, 401);
    assert_eq!(http(&bench, &format!("{get}\nauthorization: Basic b3BzOnB3"), "").await, 200);
    bench.node.stop().await;
}
