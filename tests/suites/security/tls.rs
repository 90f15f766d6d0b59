//! TLS on listeners: stores, client certificates, and reloading.

#![allow(clippy::disallowed_methods, reason = "stores are real files")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use odeon_client::{Client, ClientError, Sasl, TlsConfig};
use odeon_gateway::authorizer::Requester;
use odeon_gateway::{Authorizer, Operation, Resource};
use odeon_model::ErrorCode;
use odeon_node::Node;
use odeon_protocol::messages::IncrementalAlterConfigsRequest;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_tests::{NodeBuilder, RawConnection, TestNode};
use odeon_tls::Usage;

use super::pki::{Pki, VALID, config, connect, round_trip, until};

const KEY_STORE: &str = "listener.name.a.ssl.keystore.location";
const TRUST_STORE: &str = "listener.name.a.ssl.truststore.location";

fn fixture(name: &str) -> String {
    format!("{}/../client/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A node with the SSL listeners `A` and `B`, and a plaintext one.
pub fn node(pki: &Pki) -> NodeBuilder {
    NodeBuilder::default()
        .set(
            "listeners",
            "PLAINTEXT://127.0.0.1:0,A://127.0.0.1:0,B://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,A:SSL,B:SSL,CONTROLLER:SSL")
        .set("ssl.keystore.location", &pki.write("node.pem", &pki.key_store("node", Usage::Node)))
        .set("ssl.truststore.location", &pki.path("ca.pem"))
}

/// Returns whether a new connection gets a response. A rejected client would retry until its timeout.
async fn is_served(node: &TestNode, listener: &str, tls: TlsConfig) -> bool {
    let failures = || metric(node, "odeon_tls_handshake_failures_total");
    let before = failures();
    let rejected = until("the handshake fails", async || failures() > before);
    let connected = async { connect(node.address_of(listener), tls).await.ok() };
    tokio::select! {
        biased;
        Some(_) = connected => true,
        () = rejected => false,
    }
}

fn metric(node: &TestNode, name: &str) -> i64 {
    let text = node.node.gateway().tls.prometheus();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

async fn set(node: &TestNode, broker: &str, key: &str, value: &str) -> (ErrorCode, String) {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            resource_name: broker.to_owned(),
            configs: vec![AlterableConfig {
                name: key.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = node.connect().await.call(1, &request).await.responses.remove(0);
    (ErrorCode::from_code(response.error_code), response.error_message.unwrap_or_default())
}

/// Allows everything, and records the principals.
#[derive(Debug, Default)]
struct Principals(Mutex<BTreeSet<String>>);

impl Authorizer for Principals {
    fn allows(&self, requester: Requester<'_>, _: Operation, _: Resource<'_>) -> bool {
        self.0.lock().unwrap().insert(requester.principal.to_owned());
        true
    }
}

impl Principals {
    async fn of(&self, client: Client) -> Vec<String> {
        self.0.lock().unwrap().clear();
        client.topic("any", true).await.unwrap();
        self.0.lock().unwrap().iter().cloned().collect()
    }
}

#[tokio::test]
async fn large_records_cross_listeners_with_different_stores_unchanged() {
    let pki = Pki::new();
    let builder = node(&pki)
        .set("listener.name.b.ssl.keystore.location", &fixture("server.jks"))
        .set("listener.name.b.ssl.keystore.password", "store-secret")
        .set("listener.name.b.ssl.key.password", "schlüssel-secret");
    let node = builder.start().await;
    let properties = BTreeMap::from([
        ("ssl.truststore.location".to_owned(), fixture("trust-keytool.p12")),
        ("ssl.truststore.password".to_owned(), "store-secret".to_owned()),
    ]);
    let values: Vec<Vec<u8>> =
        (1..5).map(|n| (0..900_000u32).map(|i| (i * n % 251) as u8).collect()).collect();
    for (listener, tls) in
        [("A", pki.anonymous()), ("B", TlsConfig::from_properties(&properties).unwrap())]
    {
        round_trip(&connect(node.address_of(listener), tls).await.unwrap(), listener, &values)
            .await;
    }
    let distrusted = connect(node.address_of("B"), pki.anonymous()).await.unwrap_err();
    assert!(matches!(distrusted, ClientError::Distrusted { .. }), "{distrusted}");
    assert_eq!(
        metric(&node, r#"odeon_tls_certificate_expiry_timestamp_seconds{listener="A"}"#),
        VALID.end
    );
    node.stop().await;
}

#[tokio::test]
async fn the_client_checks_the_host_name_unless_told_not_to() {
    let pki = Pki::new();
    let other = pki.authority.issue("node", &["other"], Usage::Server, VALID).unwrap();
    let node = node(&pki).set(KEY_STORE, &pki.write("other.pem", &other.key_store())).start().await;
    let error = connect(node.address_of("A"), pki.anonymous()).await.unwrap_err();
    assert!(matches!(error, ClientError::Distrusted { .. }), "{error}");
    connect(node.address_of("A"), pki.anonymous().without_host_name_check()).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn a_certificate_names_the_principal() {
    let (pki, foreign, principals) = (Pki::new(), Pki::new(), Arc::new(Principals::default()));
    let builder = node(&pki)
        .set("ssl.client.auth", "requested")
        .set("listener.name.a.ssl.client.auth", "required")
        .set("listener.name.a.ssl.principal.mapping.rules", "RULE:^CN=user-(.*)$/$1/U");
    let node = builder.authorizer(principals.clone()).start().await;
    for (listener, tls, expected) in [
        ("A", pki.user(&pki, "user-alice"), "User:ALICE"),
        ("B", pki.user(&pki, "user-alice"), "User:CN=user-alice"),
        ("B", pki.anonymous(), "User:ANONYMOUS"),
    ] {
        let client = connect(node.address_of(listener), tls).await.unwrap();
        assert_eq!(principals.of(client).await, [expected]);
    }
    assert!(!is_served(&node, "A", pki.anonymous()).await);
    assert!(!is_served(&node, "A", pki.user(&pki, "unmapped")).await);
    assert!(!is_served(&node, "B", pki.user(&foreign, "user-alice")).await);
    node.stop().await;
}

#[tokio::test]
async fn with_sasl_the_login_names_the_principal_and_only_a_prefixed_key_requires_a_certificate() {
    let (pki, principals) = (Pki::new(), Arc::new(Principals::default()));
    let jaas =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_bob="secret";"#;
    let builder = node(&pki)
        .set(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,A:SASL_SSL,B:SASL_SSL,CONTROLLER:SSL",
        )
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.a.plain.sasl.jaas.config", jaas)
        .set("listener.name.b.plain.sasl.jaas.config", jaas)
        .set("ssl.client.auth", "required")
        .set("ssl.principal.mapping.rules", "RULE:no match//")
        .set("listener.name.a.ssl.client.auth", "required");
    let node = builder.authorizer(principals.clone()).start().await;
    for (listener, tls) in [("A", pki.user(&pki, "alice")), ("B", pki.anonymous())] {
        let mut config = config(node.address_of(listener), Some(tls));
        config.sasl = Some(Sasl::plain("bob", "secret"));
        assert_eq!(principals.of(Client::with_config(config).await.unwrap()).await, ["User:bob"]);
    }
    assert!(!is_served(&node, "A", pki.anonymous()).await);
    node.stop().await;
}

#[tokio::test]
async fn unfinished_handshakes_are_limited_and_do_not_lock_out_clients() {
    let pki = Pki::new();
    let node = node(&pki).set("odeon.connections.max.unauthenticated", "4").start().await;
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(RawConnection::open(node.address_of("A")).await);
    }
    let open = &node.node.gateway().metrics.connections_open;
    let accepted = &node.node.gateway().metrics.connections_accepted;
    until("only four remain", async || (accepted.load(Relaxed), open.load(Relaxed)) == (20, 4))
        .await;
    round_trip(
        &connect(node.address_of("A"), pki.anonymous()).await.unwrap(),
        "t",
        &[b"x".to_vec()],
    )
    .await;
    node.stop().await;
}

#[tokio::test]
async fn the_wrong_protocol_is_reported_in_both_directions() {
    let pki = Pki::new();
    let node = node(&pki).start().await;
    let mut plaintext = RawConnection::open(node.address_of("A")).await;
    plaintext.send(0, &odeon_protocol::messages::ApiVersionsRequest::default()).await;
    until("it is counted", async || metric(&node, "odeon_tls_handshake_failures_total") == 1).await;
    assert!(!is_served(&node, "PLAINTEXT", pki.anonymous()).await);
    Client::with_config(config(node.address(), None)).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn a_store_that_does_not_load_stops_the_start() {
    let builder = || {
        Node::builder()
            .set("listeners", "SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0")
            .set("advertised.listeners", "SSL://127.0.0.1:0")
            .set("listener.security.protocol.map", "SSL:SSL,CONTROLLER:PLAINTEXT")
            .set("inter.broker.listener.name", "SSL")
    };
    let missing = builder().start().await.unwrap_err().to_string();
    assert!(missing.starts_with("listener SSL: ssl.keystore.location: not set"), "{missing}");
    let path = fixture("server.jks");
    let wrong =
        builder().set("ssl.keystore.location", &path).set("ssl.keystore.password", "hunter2");
    assert_eq!(
        wrong.start().await.unwrap_err().to_string(),
        format!(
            "listener SSL: ssl.keystore.location={path}: the store's password is wrong or missing"
        )
    );
}

#[tokio::test]
async fn a_config_change_replaces_the_key_store_only_with_a_valid_one() {
    let (pki, next) = (Pki::new(), Pki::new());
    let node = node(&pki).start().await;
    let open = connect(node.address_of("A"), pki.anonymous()).await.unwrap();
    round_trip(&open, "before", &[b"x".to_vec()]).await;
    let no_names = next.authority.issue("node", &[], Usage::Node, VALID).unwrap().key_store();
    for (broker, text, cause) in [
        ("1", "marked garbage".to_owned(), "not in PEM, PKCS#12 or JKS format"),
        ("1", next.key_store("renamed", Usage::Node), "ssl.allow.dn.changes"),
        ("1", no_names, "ssl.allow.san.changes"),
        ("2", next.key_store("node", Usage::Node), "reached broker 1"),
    ] {
        let (code, message) = set(&node, broker, KEY_STORE, &next.write("node.pem", &text)).await;
        assert_eq!(code, ErrorCode::InvalidRequest, "{message}");
        assert!(message.contains(cause) && !message.contains("marked"), "{message}");
    }
    assert!(is_served(&node, "A", pki.anonymous()).await);
    assert_eq!(set(&node, "1", KEY_STORE, &next.path("node.pem")).await.0, ErrorCode::None);
    until("the new certificate is served", async || {
        connect(node.address_of("A"), next.anonymous()).await.is_ok()
    })
    .await;
    // This client would reject the new certificate, so it still has its connection.
    open.admin().cluster().await.unwrap();
    assert!(is_served(&node, "B", pki.anonymous()).await);
    node.stop().await;
}

#[tokio::test]
async fn a_changed_trust_store_holds_for_one_listener_and_after_a_restart() {
    let (pki, next) = (Pki::new(), Pki::new());
    let node = node(&pki).set("ssl.client.auth", "required").start().await;
    assert_eq!(set(&node, "1", TRUST_STORE, &next.path("ca.pem")).await.0, ErrorCode::None);
    let node = node.restart().await;
    for (listener, trusted, distrusted) in [("A", &next, &pki), ("B", &pki, &next)] {
        assert!(is_served(&node, listener, pki.user(trusted, "alice")).await, "{listener}");
        assert!(!is_served(&node, listener, pki.user(distrusted, "alice")).await, "{listener}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_swapped_link_is_reloaded_and_a_half_written_file_is_skipped() {
    let (pki, next) = (Pki::new(), Pki::new());
    let point_to = |target: String| {
        std::os::unix::fs::symlink(target, pki.path("link.new")).unwrap();
        std::fs::rename(pki.path("link.new"), pki.path("link")).unwrap();
    };
    point_to(pki.path("node.pem"));
    let node = node(&pki).set(KEY_STORE, &pki.path("link")).start().await;
    let store = next.key_store("node", Usage::Node);
    point_to(next.write("node.pem", &store[..store.len() - 100]));
    let is_stale = || metric(&node, r#"odeon_tls_reload_failed{listener="A"}"#) == 1;
    until("the reload fails", async || is_stale()).await;
    assert!(is_served(&node, "A", pki.anonymous()).await);
    next.write("node.pem", &store);
    until("the reload succeeds", async || !is_stale()).await;
    assert!(is_served(&node, "A", next.anonymous()).await);
    node.stop().await;
}
