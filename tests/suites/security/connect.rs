//! Connect under a node's users and ACLs.

use std::time::Duration;

use odeon_client::AclOperation::{All, Read};
use odeon_client::AclResourceType::{Group, Topic};
use odeon_client::{Acl, Record, Start};
use odeon_model::{ErrorCode, TopicPartition};
use odeon_tls::Usage;
use serde_json::{Value, json};

use super::acls::admin_with_topics;
use super::http::{Http, builder};
use super::pki::{Pki, until};
use crate::cli::odeon;

mod converters;
mod copies;
mod own_worker;
mod site;

use site::{Site, login, secured, with_worker};

const CONTROL_TOPIC: &str = "odeon-connect-connect-cluster";

fn with(mut config: Value, more: Value) -> Value {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}

fn sink(more: Value) -> Value {
    with(json!({"connector.class": "FileStreamSink", "file": "out.txt"}), more)
}

fn source(more: Value) -> Value {
    with(
        json!({"connector.class": "FileStreamSource", "file": "in.txt", "topic": "alice-out"}),
        more,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configuration_that_names_a_forbidden_resource_is_rejected() {
    let builder = with_worker()
        .set("odeon.connect.config.providers", "env")
        .set("odeon.connect.config.providers.env.class", "EnvVarConfigProvider")
        .set("odeon.connect.config.providers.env.param.allowlist.pattern", "PATH");
    let site = Site::start(builder, 1).await;
    let own = |more| sink(with(json!({"topics": "alice-in"}), more));
    let dead_letters =
        |topic| json!({"errors.tolerance": "all", "errors.deadletterqueue.topic.name": topic});
    for (config, status) in [
        (sink(json!({"topics": "alice-in,payroll"})), 403),
        (sink(json!({"topics": CONTROL_TOPIC})), 400),
        (own(dead_letters("payroll")), 403),
        (own(dead_letters("alice-new")), 403),
        (own(json!({"consumer.override.group.id": "billing"})), 403),
        (own(json!({"consumer.override.sasl.jaas.config": "x"})), 400),
        (own(json!({"note": "${env:PATH}"})), 403),
        (own(json!({"file": "../../audit"})), 400),
        (source(json!({"file": site.pki.path("audit")})), 400),
        (source(json!({"topic": "payroll"})), 403),
        (source(json!({"topic": "alice-new"})), 403),
        (
            source(json!({"topic": "payroll", "transforms": "t", "transforms.t.type": "Filter"})),
            403,
        ),
        (source(json!({"offsets.storage.topic": "payroll"})), 403),
    ] {
        assert_eq!(site.put("alice", "a", config.clone()).await, status, "{config}");
    }
    assert_eq!(site.http.user("alice").get("/connectors").await.json(), json!([]));
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_connector_reaches_only_the_topics_of_its_owner() {
    let site = Site::start(with_worker(), 1).await;
    assert_eq!(
        site.put("alice", "all", sink(json!({"topics.regex": "alice-in|payroll|odeon.*"}))).await,
        201
    );
    site.until_file_is("users/alice/out.txt", "one\n").await;

    site.pki.write("users/alice/in.txt", "forged\n");
    let route = |topic| {
        let class = "org.apache.kafka.connect.transforms.RegexRouter";
        source(json!({"transforms": "r", "transforms.r.type": class, "transforms.r.regex": ".*",
            "transforms.r.replacement": topic, "topic": "never-written"}))
    };
    assert_eq!(site.put("alice", "routed", route("payroll")).await, 201);
    site.until_trace_has("routed", "User:alice lacks Write on topic payroll").await;
    assert_eq!(site.put("alice", "routed", route("alice-new")).await, 200);
    site.until_trace_has("routed", "User:alice lacks Create on topic alice-new").await;
    assert_eq!(site.end_offset("payroll").await, 1);
    assert_eq!(site.put("alice", "routed", route("alice-out")).await, 200);
    until("the source writes", async || site.end_offset("alice-out").await > 0).await;
    assert_eq!(site.pki.read("users/alice/out.txt"), "one\n");

    assert_eq!(
        site.put("alice", "named", sink(json!({"topics": "alice-in", "file": "named.txt"}))).await,
        201
    );
    site.until_file_is("users/alice/named.txt", "one\n").await;
    let revoked = Acl::allow("User:alice", Read, Topic, "alice-").prefixed();
    site.admin.delete_acls(&[revoked.clone().into()]).await.unwrap();
    site.produce("alice-in", "two").await;
    site.until_trace_has("named", "User:alice lacks Read on topic alice-in").await;
    assert_eq!(site.pki.read("users/alice/named.txt"), "one\n");
    site.admin.create_acls(&[revoked]).await.unwrap();
    let has_resumed = async || site.pki.read("users/alice/named.txt").ends_with("two\n");
    until("the sink resumes", has_resumed).await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_owner_and_administrators_see_or_change_a_connector() {
    let site = Site::start(with_worker(), 1).await;
    let config = sink(json!({"topics": "alice-in", "db.password": "hunter2"}));
    assert_eq!(site.put("alice", "a", config.clone()).await, 201);
    let [alice, bob, admin] = ["alice", "bob", "admin"].map(|user| site.http.user(user));
    for route in [
        "GET /connectors/a",
        "GET /connectors/a/config",
        "GET /connectors/a/tasks",
        "GET /connectors/a/topics",
        "GET /connectors/a/offsets",
        "GET /odeon/connectors/a",
        "GET /odeon/workers",
        "PUT /connectors/a/config",
        "PATCH /connectors/a/config",
        "PUT /connectors/a/pause",
        "PUT /connectors/a/stop",
        "POST /connectors/a/restart",
        "DELETE /connectors/a/offsets",
        "DELETE /connectors/a",
    ] {
        let (method, path) = route.split_once(' ').unwrap();
        assert_eq!(bob.send(method, path, config.clone()).await.status, 403, "{route}");
    }
    let listing = "/connectors?expand=info&expand=status";
    let listed = bob.get(listing).await;
    assert_eq!(listed.json()["a"]["status"]["name"], "a");
    assert!(!listed.text.contains("hunter2"));
    assert!(alice.get(listing).await.text.contains("hunter2"));
    assert_eq!(admin.get("/connectors/a/config").await.json()["db.password"], "hunter2");

    // The administrator may read payroll, but must not pass that on to alice's connector.
    assert_eq!(site.put("admin", "a", sink(json!({"topics": "payroll"}))).await, 403);
    assert_eq!(site.put("admin", "a", sink(json!({"topics": "alice-out"}))).await, 200);
    assert_eq!(alice.get("/odeon/connectors/a").await.json()["owner"], "User:alice");

    // An unreadable configuration has no known owner.
    let worker = login(&site.nodes[0], "worker").await;
    let producer = worker.producer(Default::default()).unwrap();
    let unreadable = Record::to(CONTROL_TOPIC).key("config/u").value("{");
    producer.send(unreadable).await.unwrap();
    assert_eq!(site.put("alice", "u", config.clone()).await, 403);
    for (user, status) in [(&alice, 403), (&admin, 204)] {
        let reply = user.send("DELETE", "/connectors/u", Value::Null).await;
        assert_eq!(reply.status, status);
    }

    let hidden = Acl {
        permission: odeon_client::AclPermission::Deny,
        ..Acl::allow("User:bob", All, Group, "*")
    };
    site.admin.create_acls(&[hidden]).await.unwrap();
    assert_eq!(bob.get("/connectors").await.json(), json!([]));
    assert_eq!(bob.get("/connectors/a/status").await.status, 403);
    assert_eq!(site.put("bob", "b", source(json!({}))).await, 403);
    let expected = r#""event":"connector_changed","principal":"User:admin""#;
    until("the change is audited", async || site.pki.read("audit").contains(expected)).await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_control_topic_needs_an_acl_that_names_it_and_the_worker() {
    let node = secured("SASL_PLAINTEXT").set("allow.everyone.if.no.acl.found", "true");
    let node = node.start().await.unwrap();
    let admin = admin_with_topics(&node, &[CONTROL_TOPIC, "open"]).await;
    let uses = async |user, topic| {
        let client = login(&node, user).await;
        let producer = client.producer(Default::default()).unwrap();
        let written = producer.send(Record::to(topic).partition(0).value("x")).await;
        let mut consumer = client.consumer(Default::default());
        consumer.assign([(TopicPartition::new(topic, 0), Start::At(0))]);
        let read = consumer.poll(Duration::from_secs(30)).await;
        [written.err(), read.err()].map(|error| error.map(|error| error.code()))
    };
    let denied = [Some(Some(ErrorCode::TopicAuthorizationFailed)); 2];
    assert_eq!(uses("bob", "open").await, [None; 2]);
    assert_eq!(uses("bob", CONTROL_TOPIC).await, denied);
    let acls = [
        Acl::allow("User:bob", All, Topic, "*"),
        Acl::allow("User:bob", All, Topic, "odeon").prefixed(),
        Acl::allow("User:*", All, Topic, CONTROL_TOPIC),
        Acl::allow("User:worker", All, Topic, CONTROL_TOPIC),
    ];
    admin.create_acls(&acls).await.unwrap();
    assert_eq!(uses("bob", CONTROL_TOPIC).await, denied);
    assert_eq!(uses("worker", CONTROL_TOPIC).await, [None; 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offsets_topic_is_open_to_everyone_only_until_connect_is_used() {
    let node = secured("SASL_PLAINTEXT").set("allow.everyone.if.no.acl.found", "true");
    let node = node.start().await.unwrap();
    let admin = admin_with_topics(&node, &["connect-offsets"]).await;
    let bob = login(&node, "bob").await.producer(Default::default()).unwrap();
    let write = || bob.send(Record::to("connect-offsets").partition(0).value("x"));
    write().await.unwrap();
    admin_with_topics(&node, &[CONTROL_TOPIC]).await;
    let expected = [Acl::allow("Odeon:local", All, Topic, "connect-offsets")];
    until("the ACL exists", async || admin.acls(&Default::default()).await.unwrap() == expected)
        .await;
    assert_eq!(write().await.unwrap_err().code(), Some(ErrorCode::TopicAuthorizationFailed));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_of_a_secured_cluster_log_in_to_each_other() {
    let error = with_worker().start_cluster(2).await.unwrap_err().to_string();
    assert!(error.contains("odeon.connect.security.protocol"), "{error}");
    let builder = with_worker()
        .set("odeon.connect.security.protocol", "SASL_PLAINTEXT")
        // On a busy machine, short timeouts would move leaders and tasks again and again.
        .set("controller.quorum.election.timeout.ms", "1000")
        .set("odeon.connect.worker.heartbeat.ms", "2000")
        .set("offsets.topic.num.partitions", "1")
        .set("transaction.state.log.num.partitions", "1")
        .set("odeon.connect.sasl.mechanism", "PLAIN")
        .set("odeon.connect.sasl.username", "worker")
        .set("odeon.connect.sasl.password", "worker-secret");
    let site = Site::start(builder, 3).await;
    // Each sink stays on the node that received it, and at most one of those leads the topic.
    for (index, node) in site.nodes.iter().enumerate() {
        let alice = Http::to(node.connect_rest().unwrap()).user("alice");
        let put = async |topic| {
            let config = sink(json!({"topics": topic, "file": format!("{index}.txt")}));
            alice.send("PUT", &format!("/connectors/s{index}/config"), config).await.status
        };
        until("the node has the ACLs", async || put("alice-in").await < 300).await;
        assert_eq!(put("payroll").await, 403);
        site.until_file_is(&format!("users/alice/{index}.txt"), "one\n").await;
    }
    site.pki.write("users/alice/in.txt", "line\n");
    assert_eq!(site.put("alice", "source", source(json!({}))).await, 201);
    until("the source writes", async || site.end_offset("alice-out").await > 0).await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_log_in_over_tls() {
    let pki = Pki::new();
    let builder = builder("SASL_SSL")
        .set("ssl.keystore.location", pki.write("node.pem", &pki.key_store("node", Usage::Server)))
        .set("odeon.http.tls", "on")
        .set("odeon.developer.kill.actors", "true");
    let node = builder.console(0).connect_rest(0).start().await.unwrap();
    let run = |line: String, password: &str| {
        let properties = format!(
            "security.protocol=SASL_SSL\nssl.truststore.location={}\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required \
             username=\"bob\" password=\"{password}\";",
            pki.path("ca.pem")
        );
        let file = pki.write("client.properties", &properties);
        let arguments: Vec<_> = line.split(' ').chain(["--command-config", &file]).collect();
        let output = odeon(&arguments, "");
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let list = |url: String| format!("connector list --json --url {url}");
    let (rest, console) = (node.connect_rest().unwrap(), node.console().unwrap());
    let kill = format!("node kill-actor Edge/TlsReloader --console https://{console}");
    for (line, password, code, expected) in [
        (list(format!("https://{rest}")), "bob-secret", 0, "{}"),
        (list(format!("https://{rest}")), "wrong", 1, "the login failed"),
        (list(format!("http://{rest}")), "bob-secret", 2, "use https://"),
        (list(format!("http://0.0.0.0:{}", rest.port())), "bob-secret", 2, "not encrypted"),
        (kill.clone(), "wrong", 1, "the login failed"),
        (kill, "bob-secret", 0, "killed"),
    ] {
        let (found, text) = run(line.clone(), password);
        assert!(found == code && text.contains(expected), "{line}: {found} {text}");
        assert_eq!(text.contains("Check the user and the password"), password == "wrong", "{text}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_settings_that_cannot_be_honoured_stop_the_start() {
    let users = Pki::new();
    let users = users.write("users", "ops:secret");
    for (key, value, expected) in [
        ("odeon.connect.rest.credentials.file", &*users, "credentials.file cannot be honoured"),
        ("odeon.connect.security.protocol", "PLAINTEXT", "must be SASL_PLAINTEXT"),
        ("odeon.connect.security.protocol", "SASL_PLAINTEXT", "sasl.mechanism"),
        ("odeon.connect.listeners", "http://0.0.0.0:0", "needs TLS"),
        ("odeon.connect.listeners", "https://127.0.0.1:0", "odeon.http.tls"),
    ] {
        let error = builder("SASL_PLAINTEXT")
            .set("odeon.connect.listeners", "http://127.0.0.1:0")
            .set(key, value)
            .start()
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
