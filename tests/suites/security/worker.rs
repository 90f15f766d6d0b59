//! `odeon connect`, the worker without a broker: its login to the cluster, and TLS and logins on its REST API.

#![allow(clippy::disallowed_methods, reason = "processes have real files")]

use std::process::Command;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, Record, Sasl};
use odeon_connect::{Request, Worker};
use odeon_kernel::stalls::STALLED_AFTER;
use odeon_tests::process::{Process, READY_LIMIT, binary, example};
use odeon_tls::Usage;
use serde_json::{Value, json};

use super::http::{Http, builder};
use super::pki::{Pki, config, until};
use crate::cli::odeon;

/// Starts a worker with these properties, and waits until it is ready. Dropping the child kills it.
fn start(pki: &Pki, properties: &str) -> (Process, Http) {
    let mut command = Command::new(binary());
    command.args(["connect", "--json", "--config", &pki.write("worker.properties", properties)]);
    let child =
        Process::start(command.current_dir(pki.path("")), pki.path("worker.log").as_ref()).unwrap();
    let ready: Value = child.ready().unwrap();
    (child, Http::to(ready["connect"].as_str().unwrap().parse().unwrap()))
}

/// The settings of a worker that logs in to `bootstrap` over TLS.
fn client(pki: &Pki, bootstrap: &str) -> String {
    format!(
        "bootstrap.servers={bootstrap}\ngroup.id=own\nodeon.connect.file.dirs=.\nvalue.converter=StringConverter\n\
         security.protocol=SASL_SSL\nssl.truststore.location={}\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=worker password=\"worker-secret\";\n",
        pki.path("ca.pem")
    )
}

async fn secured_node(pki: &Pki) -> odeon_node::Node {
    let store = pki.write("node.pem", &pki.key_store("node", Usage::Server));
    let node = builder("SASL_SSL").set("ssl.keystore.location", store);
    node.start().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_runs_a_connector_for_a_user_over_https_and_reloads_its_certificate() {
    let (pki, next) = (Pki::new(), Pki::new());
    let node = secured_node(&pki).await;
    let properties = format!(
        "{}listeners=https://127.0.0.1:0\nlisteners.https.ssl.keystore.location={}\n\
         odeon.connect.rest.credentials.file={}",
        client(&pki, &node.bootstrap()),
        pki.write("rest.pem", &pki.key_store("rest", Usage::Server)),
        pki.write("users", "ops:ops-secret"),
    );
    let (_worker, plain) = start(&pki, &properties);
    let https = plain.tls(&pki, None);
    for (client, status) in
        [(plain.user("ops"), 400), (https.clone(), 401), (https.user("bob"), 401)]
    {
        assert_eq!(client.get("/connectors").await.status, status);
        assert_eq!(client.get("/metrics").await.status, status);
    }
    pki.write("in.txt", "line\n");
    let source = json!({"connector.class": "FileStreamSource", "file": "in.txt", "topic": "lines"});
    let sink = json!({"connector.class": "FileStreamSink", "file": "out.txt", "topics": "lines"});
    for (path, config) in [("/connectors/in/config", source), ("/connectors/out/config", sink)] {
        assert_eq!(https.user("ops").send("PUT", path, config).await.status, 201);
    }
    until("the line is copied", async || pki.read("out.txt") == "line\n").await;
    let (ops, running) = (https.user("ops"), r#"odeon_connect_tasks{state="running"} 2"#);
    until(running, async || ops.get("/metrics").await.text.contains(running)).await;
    pki.write("rest.pem", &next.key_store("rest", Usage::Server));
    let renewed = plain.tls(&next, None).user("ops");
    until("the certificate is replaced", async || renewed.get("/").await.status == 200).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_required_certificate_is_a_login() {
    let (pki, other) = (Pki::new(), Pki::new());
    let node = secured_node(&pki).await;
    let properties = format!(
        "{}listeners=https://127.0.0.1:0\nssl.client.auth=required\nssl.keystore.location={}",
        client(&pki, &node.bootstrap()),
        pki.write("rest.pem", &pki.key_store("rest", Usage::Node)),
    );
    let (_worker, plain) = start(&pki, &properties);
    assert_eq!(plain.get("/connectors").await.status, 400);
    for (issuer, status) in [(None, 0), (Some(&other), 0), (Some(&pki), 200)] {
        let own = issuer.map(|issuer| issuer.key_store("ops", Usage::Client));
        assert_eq!(plain.tls(&pki, own).get("/connectors").await.status, status);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rest_api_that_is_less_safe_than_its_settings_say_stops_the_start() {
    let pki = Pki::new();
    let node = secured_node(&pki).await;
    let users = format!("odeon.connect.rest.credentials.file={}", pki.write("users", "ops:x"));
    let https = format!(
        "{users}\nlisteners=https://127.0.0.1:0\nlisteners.https.ssl.keystore.location={}",
        pki.path("node.pem")
    );
    for (more, expected) in [
        ("listeners=http://127.0.0.1:0".to_owned(), "requires no login"),
        (format!("{users}\nlisteners=http://0.0.0.0:0"), "without TLS"),
        (format!("{users}\nlisteners=https://127.0.0.1:0"), "needs a key store"),
        (
            format!("{https}\nlisteners.https.ssl.client.auht=required"),
            "client.auht is not a TLS setting",
        ),
        (format!("{https}\nlisteners.https.ssl.client.auth=required"), "ssl.truststore.location"),
        (
            format!("{https}\nauthorizer.class.name=a.B"),
            "authorizer.class.name is a security setting",
        ),
    ] {
        let file = pki.write("worker.properties", &(client(&pki, &node.bootstrap()) + &more));
        let output = odeon(&["connect", "--config", &file], "");
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && message.contains(expected), "{more}: {message}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_and_a_service_join_over_tls_and_a_failed_task_shows_in_health() {
    let pki = Pki::new();
    let node = secured_node(&pki).await;
    let bootstrap = node.bootstrap();
    let login = client(&pki, &bootstrap);
    let login = &login[login.find("security.protocol").unwrap()..];
    let run = |file: &str| {
        let mut command = Command::new(example("typed_connector"));
        command.args(["--json", "-b", &bootstrap, "--config", file]).current_dir(pki.path(""));
        Process::start(&mut command, pki.path("program.log").as_ref()).unwrap()
    };
    let wrong = pki.write("wrong.properties", &login.replace("worker-secret", "wrong"));
    for (file, code) in [("missing.properties", 2), (wrong.as_str(), 1)] {
        assert_eq!(run(file).exit(READY_LIMIT).unwrap().code(), Some(code));
    }
    let file = pki.write("login.properties", login);
    let mut program = run(&file);
    program.ready().unwrap();

    let sasl = Some(Sasl::plain("worker", "worker-secret"));
    let secured = ClientConfig { sasl, ..config(&bootstrap, Some(pki.anonymous())) };
    let client = Client::with_config(secured).await.unwrap();
    let service = Worker::builder(&client).start().await.unwrap();
    for (name, config) in [
        ("tickets", json!({"connector.class": "Tickets", "topic": "tickets", "limit": 3})),
        ("printer", json!({"connector.class": "Printer", "topics": "tickets"})),
    ] {
        let body = json!({"name": name, "config": config});
        assert_eq!(
            service.request(Request::new("POST", "/connectors").json(&body)).await.status,
            201
        );
    }
    service.stop().await;
    program.text_after("ticket 2", READY_LIMIT).unwrap();

    let producer = client.producer(Default::default()).unwrap();
    producer.send(Record::to("tickets").value("true")).await.unwrap();
    let clock = &client.config().clock;
    let is_reported = || {
        let health = odeon(&["cluster", "health", "-b", &bootstrap, "--command-config", &file], "");
        String::from_utf8_lossy(&health.stdout).contains("printer-0: on worker")
    };
    let interval = Duration::from_secs(4);
    assert!(odeon_tests::poll_every(clock, interval, STALLED_AFTER * 3, is_reported).await);
    assert!(program.stop("TERM", READY_LIMIT).unwrap().success());
    node.stop().await;
}
