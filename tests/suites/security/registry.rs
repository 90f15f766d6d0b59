//! The schema registry's port under a node's TLS, users and ACLs.

use odeon_client::Acl;
use odeon_client::AclOperation::Write;
use odeon_client::AclResourceType::Topic;
use odeon_gateway::http::Caller;
use odeon_kernel::Blocking;
use odeon_tls::Usage;
use serde_json::json;

use super::acls::{CLASS, CLASS_KEY};
use super::http::{Http, builder};
use super::pki::{Pki, until};

const PATH: &str = "/subjects/orders-value/versions";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_port_needs_tls_a_login_and_the_topics_acl() {
    let exposed = |protocol| builder(protocol).set("odeon.registry.listener", "0.0.0.0:0");
    let error = exposed("SASL_PLAINTEXT").start().await.unwrap_err();
    assert!(error.to_string().contains("needs TLS"), "{error}");
    let pki = Pki::new();
    let node = exposed("SASL_SSL")
        .set("ssl.keystore.location", pki.write("node.pem", &pki.key_store("node", Usage::Server)))
        .set("odeon.audit.log.file", pki.path("audit"))
        .set(CLASS_KEY, CLASS);
    let node = node.start().await.unwrap();
    node.handle()
        .controller
        .create_acls(vec![Acl::allow("User:alice", Write, Topic, "orders")])
        .await
        .unwrap();
    let http = Http::to(node.registry_rest().unwrap());
    let https = http.tls(&pki, None);
    let (alice, bob) = (https.user("alice"), https.user("bob"));
    for (client, status) in [
        (&http.user("alice"), 400),
        (&https, 401),
        (&https.user("eve"), 401),
        (&bob, 403),
        (&alice, 200),
    ] {
        assert_eq!(client.send("POST", PATH, json!({"schema": "\"int\""})).await.status, status);
        assert_eq!(
            client.get("/schemas/ids/1").await.status,
            if status == 403 { 404 } else { status }
        );
    }
    assert_eq!(bob.get("/schemas/ids/1").await.status, 403);
    assert_eq!(bob.get("/subjects").await.json(), json!([]));
    for (method, path) in
        [("DELETE", "/subjects/orders-value"), ("PUT", "/config/orders-value"), ("GET", "/config")]
    {
        assert_eq!(alice.send(method, path, json!({})).await.status, 403);
    }
    // A connector has only the rights that all its users have.
    for (users, status) in [(&["User:alice"][..], 200), (&["User:alice", "User:bob"], 403)] {
        let callers =
            users.iter().map(|user| Caller::new(user.to_string(), "127.0.0.1".to_owned()));
        let transport =
            node.gateway().registry.transport(node.gateway().registry_rights(callers.collect()));
        assert_eq!(
            Blocking::Pool.run(move || transport.request("GET", PATH, b"")).await.unwrap().0,
            status
        );
    }
    until("the audit event", async || pki.read("audit").contains("registry_changed")).await;
    assert!(!pki.read("audit").contains("-secret"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_port_rejects_web_pages_and_survives_a_restart_of_its_actors() {
    let node = odeon_node::Node::builder().registry_rest(0).start().await.unwrap();
    let http = Http::to(node.registry_rest().unwrap());
    for (client, media, status) in [
        (http.host("other.example"), "application/json", 403),
        (http.with("origin", "http://other.example"), "application/json", 403),
        (http.clone(), "text/plain", 415),
        (http.user("unneeded"), "application/octet-stream", 200),
    ] {
        assert!(node.handle().image.get().topic("_schemas").is_none());
        assert_eq!(
            client.send_text("POST", PATH, media, r#"{"schema": "\"int\""}"#).await.status,
            status
        );
    }
    assert!(node.supervisor().kill("Edge/Registry", super::pki::LIMIT).await.unwrap());
    until("the registry", async || http.get(PATH).await.status == 200).await;
    assert!(node.metrics().await.contains("odeon_registry_versions 1\n"));
    node.stop().await;
}
