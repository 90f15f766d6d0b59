//! Who may use the API, and with which rights.

use serde_json::{Value, json};

use super::{Api, cluster, column, stop};
use crate::security::acls::{CLASS, CLASS_KEY};
use crate::security::http::{builder, exposed};
use crate::security::pki::{Pki, until};

/// A request for every route that changes something.
fn changes() -> Vec<(&'static str, &'static str, Value)> {
    let acls =
        json!({"acls": [{"principal": "bob", "operation": "all", "resource_type": "cluster"}]});
    let sink = json!({"connector.class": "FileStreamSink", "topics": "orders", "file": "out"});
    let letters = json!({"records": [{"partition": 0, "offset": 0}]});
    vec![
        ("POST", "/topics", json!({"name": "new"})),
        ("DELETE", "/topics/orders", Value::Null),
        ("POST", "/topics/orders/partitions", json!({"count": 9})),
        ("PATCH", "/topics/orders/configs", json!({"configs": {"retention.ms": 1}})),
        ("POST", "/topics/orders/records", json!({"records": [{}]})),
        ("POST", "/topics/orders/records/resend", letters.clone()),
        ("DELETE", "/groups/billing", Value::Null),
        ("DELETE", "/groups/billing/offsets?topic=orders", Value::Null),
        ("POST", "/groups/billing/reset", json!({"to": "end"})),
        ("POST", "/connectors", json!({"name": "c", "config": sink})),
        ("PATCH", "/connectors/c", json!({"config": {}})),
        ("DELETE", "/connectors/c", Value::Null),
        ("POST", "/connectors/c/pause", json!({})),
        ("POST", "/connectors/c/resume", json!({})),
        ("POST", "/connectors/c/restart", json!({})),
        ("POST", "/connectors/c/dead-letters/resend", letters),
        ("POST", "/plugins/FileStreamSink/validate", json!({"name": "c", "config": {}})),
        ("POST", "/calls/orders/retry", json!({"id": "1"})),
        ("POST", "/calls/orders/cancel", json!({"id": "1"})),
        ("POST", "/calls/orders/discard", json!({"id": "1"})),
        ("PUT", "/users/mallory", json!({"password": "p"})),
        ("DELETE", "/users/alice", Value::Null),
        ("POST", "/acls", acls.clone()),
        ("POST", "/acls/delete", acls),
    ]
}

fn secured() -> odeon_node::NodeBuilder {
    builder("SASL_PLAINTEXT")
        .set(CLASS_KEY, CLASS)
        .set("super.users", "User:admin;User:worker")
        .set("odeon.connect.security.protocol", "SASL_PLAINTEXT")
        .set("odeon.connect.sasl.mechanism", "PLAIN")
        .set("odeon.connect.sasl.username", "worker")
        .set("odeon.connect.sasl.password", "worker-secret")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_has_the_rights_and_quotas_of_kafka_clients_on_every_node() {
    let files = Pki::new();
    let (nodes, apis) = cluster(secured().set("odeon.audit.log.file", files.path("audit"))).await;
    let (admin, bob) = (apis[0].user("admin"), apis[0].user("bob"));
    admin.create_topic("orders", 3).await;
    admin.post("/groups/billing/reset", json!({"to": 0, "topic": "orders"})).await;

    for (method, path, body) in changes() {
        assert_eq!(apis[0].status(method, path, body.clone()).await, 401, "{path}");
        assert_eq!(bob.status(method, path, body).await, 403, "{method} {path}");
    }
    // Rights are checked before a body is parsed, and a body with too many values is never parsed.
    let costly = json!({"name": "c", "config": {"a": vec![json!({}); 30_000]}});
    for (method, path, _) in changes().into_iter().filter(|one| one.0 != "DELETE") {
        assert_eq!(bob.status(method, path, costly.clone()).await, 403, "{path}");
        let expected = if path.ends_with("/records") { 400 } else { 413 };
        assert_eq!(admin.status(method, path, costly.clone()).await, expected, "{path}");
    }
    let hidden = "overview nodes nodes/1 actors topics/orders topics/orders/partitions topics/orders/configs calls/orders \
                  topics/orders/records topics/unknown groups/billing groups/billing/offsets connectors/c \
                  connectors/c/dead-letters users acls acls/explain?principal=a&operation=alter&resource_type=cluster";
    for path in hidden.split(' ').map(|path| format!("/{path}")) {
        assert_eq!(apis[0].status("GET", &path, Value::Null).await, 401, "{path}");
        assert_eq!(bob.status("GET", &path, Value::Null).await, 403, "{path}");
    }
    for list in ["/topics?internal=true", "/groups", "/connectors"] {
        assert_eq!(bob.get(list).await["total"], 0, "{list}");
    }
    let node = admin.get("/nodes/2").await.to_string();
    assert!(node.contains("sasl.jaas.config") && !node.contains("-secret"));
    assert_eq!(bob.get("/session").await["allowed"], json!([]));

    let explain = "/acls/explain?principal=bob&operation=write&resource_type=topic&name=orders";
    let denial = admin.get(explain).await;
    assert_eq!((&denial["allowed"], &denial["fix"]["action"]), (&json!(false), &json!("create")));
    let acls = json!({"acls": [denial["fix"]["acl"]]});
    admin.post("/acls", acls.clone()).await;
    assert_eq!(admin.get(explain).await["allowed"], true);
    assert_eq!(column(&admin.get("/acls?search=bob").await["items"], "/name"), json!(["orders"]));
    for api in &apis {
        let allowed = json!(["write", "describe"]);
        let topic = api.user("bob").until("/topics/orders", "/allowed", allowed).await;
        assert_eq!(topic["size_bytes"], Value::Null);
    }
    let to = |partition: usize, bytes| json!({"records": [{"partition": partition, "value": "x".repeat(bytes)}]});
    for partition in 0..3 {
        bob.post("/topics/orders/records", to(partition, 1)).await;
    }
    assert_eq!(bob.status("GET", "/topics/orders/records", Value::Null).await, 403);
    let see = json!({"principal": "bob", "operation": "describe", "resource_type": "group", "name": "billing"});
    admin.post("/acls", json!({"acls": [see]})).await;
    // The times that the console remembers from another user's request stay hidden.
    until("the age is known", async || {
        admin.get("/groups/billing").await["oldest_unread_age_ms"].is_u64()
    })
    .await;
    assert_eq!(
        bob.until("/groups/billing", "/lag", json!(3)).await["oldest_unread_age_ms"],
        Value::Null
    );
    until("the denial is audited", async || {
        let is_denial = |line: &str| {
            ["User:bob", "denied", "odeon-console"].iter().all(|one| line.contains(one))
        };
        files.read("audit").lines().any(is_denial)
    })
    .await;

    let read = json!({"acls": [{"principal": "bob", "operation": "read", "resource_type": "topic", "name": "orders"}]});
    admin.post("/acls", read).await;
    let remote = admin.get("/topics/orders/partitions").await["items"].take();
    let remote = remote.as_array().unwrap().iter().position(|one| one["leader"] == 2).unwrap();
    admin.post("/topics/orders/records", to(remote, 100_000)).await;
    let entity = [("user".to_owned(), Some("bob".to_owned()))].into();
    let limits = [("consumer_byte_rate".to_owned(), Some(1_000.0))].into();
    let local = nodes[1].client().await.unwrap().admin();
    local.alter_client_quotas(&entity, &limits).await.unwrap();
    let path = format!("/topics/orders/records?partition={remote}");
    until("the quota applies", async || bob.status("GET", &path, Value::Null).await == 429).await;
    assert_eq!(admin.post("/acls/delete", acls).await["deleted"], 1);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_ends_with_a_logout_a_new_password_or_the_deletion_of_its_user() {
    let (nodes, apis) = cluster(secured()).await;
    let (api, admin) = (&apis[0], apis[0].user("admin"));
    let password = |password| json!({"password": password, "mechanism": "SCRAM-SHA-256"});
    let log_in = async |password: &str| {
        let login = json!({"user": "carol", "password": password});
        let reply = api.0.send("POST", "/api/v1/session", login).await;
        let cookie = reply.text.split_once("set-cookie: ")?.1.lines().next()?;
        let (cookie, attributes) = cookie.split_once(';')?;
        assert_eq!(attributes, " Path=/; HttpOnly; SameSite=Lax");
        let session = Api(api.0.with("cookie", &format!("other=é; {cookie}")));
        assert_eq!(session.get("/session").await["user"], "carol");
        Some(session)
    };
    let has_ended =
        async |session: &Api| session.status("GET", "/session", Value::Null).await == 401;
    admin.ok("PUT", "/users/carol", password("one")).await;
    assert_eq!(admin.get("/users").await["items"][0]["name"], "carol");
    assert!(log_in("wrong").await.is_none());

    let session = log_in("one").await.unwrap();
    let foreign = Api(session.0.with("origin", "http://localhost:1"));
    assert_eq!(foreign.status("DELETE", "/session", Value::Null).await, 403);
    assert!(!has_ended(&session).await);
    session.ok("DELETE", "/session", Value::Null).await;
    assert!(has_ended(&session).await);

    let session = log_in("one").await.unwrap();
    admin.ok("PUT", "/users/carol", password("two")).await;
    assert!(has_ended(&session).await);
    let session = log_in("two").await.unwrap();
    admin.create_topic("orders", 1).await;
    let acl = json!({"principal": "carol", "operation": "read", "resource_type": "topic", "name": "orders"});
    admin.post("/acls", json!({"acls": [acl]})).await;
    let path = "/topics/orders/records?from=0";
    until("carol may read", async || session.status("GET", path, Value::Null).await == 200).await;
    let long_poll = format!("{path}&wait_ms=30000");
    let (status, _) = tokio::join!(
        session.status("GET", &long_poll, Value::Null),
        admin.ok("DELETE", "/users/carol", Value::Null)
    );
    assert_eq!(status, 401);
    assert!(has_ended(&session).await);

    let challenges = async |http: &super::Http| {
        http.get("/api/v1/session").await.text.contains("www-authenticate")
    };
    assert!(challenges(&api.0).await);
    assert!(!challenges(&api.0.with("sec-fetch-site", "same-origin")).await);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_login_only_this_host_and_this_origin_reach_the_api() {
    let (node, http) =
        exposed(vec![("odeon.http.allowed.hosts", "proxy.example,localhost".to_owned())]).await;
    let api = Api(http.clone());
    api.create_topic("orders", 1).await;
    let reply = http.get("/api/v1/topics").await;
    assert!(reply.text.contains("content-security-policy: default-src 'none'"));
    assert!(!reply.text.contains("access-control"));

    for other in [http.with("x-forwarded-for", "192.0.2.7"), http.host("proxy.example")] {
        let index = other.with("accept", "text/html").get("/").await;
        assert!(index.text.ends_with("Odeon\n\n/health\n/metrics\n/clients\n/tree\n"));
        assert_eq!(other.get("/metrics").await.status, 200);
        for path in ["/api/v1/topics/orders/records", "/%61pi/v1/topics", "/topics"] {
            assert_eq!(other.get(path).await.status, 404, "{path}");
        }
    }
    for (name, value) in [("origin", "http://other.example"), ("sec-fetch-site", "same-site")] {
        let foreign = Api(http.with(name, value));
        assert_eq!(foreign.status("GET", "/topics", Value::Null).await, 403);
        for (method, path, body) in changes() {
            assert_eq!(foreign.status(method, path, body).await, 403, "{path}");
        }
    }
    let form = http.send_text("POST", "/api/v1/topics", "text/plain", r#"{"name":"new"}"#);
    assert_eq!(form.await.status, 415);
    assert_eq!(column(&api.get("/topics").await["items"], "/records"), json!([0]));
    node.abandon().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_can_be_read_only_open_or_off() {
    let mode = |mode: &str| ("odeon.http.console.mode", mode.to_owned());
    let (node, http) =
        exposed(vec![mode("read-only"), ("odeon.http.console.open", "true".to_owned())]).await;
    let api = Api(http.with("x-forwarded-for", "192.0.2.7"));
    assert_eq!(api.get("/session").await["allowed"], json!(["describe", "describe_configs"]));
    for (method, path, body) in changes() {
        let (status, error) = api.send(method, path, body).await;
        assert!(status == 403 && error.to_string().contains("read-only"), "{path}: {error}");
    }
    assert_eq!(http.host("rebound.example").get("/api/v1/topics").await.status, 404);
    node.abandon().await;

    let (node, http) = exposed(vec![mode("off")]).await;
    assert_eq!(http.get("/api/v1/topics").await.status, 404);
    assert_eq!(http.get("/metrics").await.status, 200);
    node.abandon().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_may_not_write_marks_sends_letters_unmarked_and_overwrites_only_on_request() {
    let (nodes, apis) = cluster(secured()).await;
    let (admin, bob) = (apis[0].user("admin"), apis[0].user("bob"));
    for (name, operation, policy) in
        [("dead", "read", "delete"), ("orders", "write", "delete"), ("prices", "write", "compact")]
    {
        admin
            .post(
                "/topics",
                json!({"name": name, "partitions": 1, "configs": {"cleanup.policy": policy}}),
            )
            .await;
        let acl = json!({"principal": "bob", "operation": operation, "resource_type": "topic", "name": name});
        admin.post("/acls", json!({"acls": [acl]})).await;
        let path = format!("/topics/{name}");
        for api in &apis {
            api.user("bob").until(&path, "/allowed/0", json!(operation)).await;
        }
        admin
            .post(&format!("{path}/records"), json!({"records": [{"key": "k", "value": name}]}))
            .await;
    }
    let (path, letters) = ("/topics/dead/records/resend", json!([{"partition": 0, "offset": 0}]));
    let to = |topic: &str, overwrite: bool| json!({"records": letters, "topic": topic, "overwrite": overwrite});
    let unmarked = json!([{"partition": 0, "offset": 1, "marked": false}]);
    assert_eq!(bob.post(path, to("orders", false)).await["records"], unmarked);
    assert_eq!(bob.status("POST", path, to("prices", false)).await, 403);
    assert_eq!(bob.post(path, to("prices", true)).await["records"], unmarked);
    stop(nodes).await;
}
