//! The login on a SASL listener: the order of requests, PLAIN, and the bounds before the login.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, Record, Sasl, parse_addresses};
use odeon_gateway::apis::APIS;
use odeon_gateway::login::{LoginConfig, LoginError, Logins};
use odeon_kernel::{Clock, SystemClock};
use odeon_model::ErrorCode;
use odeon_node::Node;
use odeon_protocol::{ApiKey, messages as m};
use odeon_sasl::scram::ScramHash::Sha512;
use odeon_tests::RawConnection;
use odeon_tests::raw::{RESPONSE_TIMEOUT, Reply};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::login::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_other_request_before_the_login_closes_the_connection() {
    let node = sasl_node().start().await;
    let produce = (ApiKey::Produce, 0..=13);
    let apis = APIS.iter().chain([&produce]);
    for (key, versions) in
        apis.filter(|(key, _)| !matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake))
    {
        for (version, after_handshake) in
            versions.clone().flat_map(|version| [(version, false), (version, true)])
        {
            let mut connection = connect(&node).await;
            if after_handshake && *key != ApiKey::SaslAuthenticate {
                assert_eq!(handshake(&mut connection, "PLAIN").await, ErrorCode::None);
            }
            // A body of zeros is a valid, empty request in the older versions.
            let header = [(*key as i16).to_be_bytes(), version.to_be_bytes()].concat();
            connection.send_bytes(&[&68_i32.to_be_bytes()[..], &header, &[0; 64]].concat()).await;
            assert!(connection.is_closed_by_node().await, "{key:?} v{version}");
            assert_eq!(node.node.gateway().metrics.requests(*key), 0, "{key:?} v{version}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_logs_in_the_users_of_the_jaas_text_and_no_others() {
    let (node, witness) = Witness::start(sasl_node()).await;
    for (message, principal) in
        [("\0alice\0alice-secret", "User:alice"), ("bob\0bob\0b\"o b", "User:bob")]
    {
        let mut connection = connect(&node).await;
        assert_eq!(connection.call(0, &m::ApiVersionsRequest::default()).await.error_code, 0);
        let response = begin(&mut connection, "PLAIN", message).await;
        assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
        assert_eq!(witness.principal(&mut connection).await, principal);
    }
    let wrong = "Authentication failed: Invalid username or password";
    for (message, expected) in [
        ("\0alice\0wrong", wrong),
        ("\0alice\0b\"o b", wrong),
        ("\0nobody\0alice-secret", wrong),
        ("\0broker\0broker-secret", wrong),
        ("bob\0alice\0alice-secret", "authorization id that is different"),
        ("\0alice\0", "invalid credentials"),
        ("\0alice\0alice-secret\0", "invalid credentials"),
        ("", "invalid credentials"),
    ] {
        let mut connection = connect(&node).await;
        let text = rejected(begin(&mut connection, "PLAIN", message).await, &mut connection).await;
        assert!(text.contains(expected), "{message:?}: {text}");
    }
    let metrics = node.node.gateway().logins.prometheus();
    assert!(
        metrics.contains("\nodeon_logins_total 2\n")
            && metrics.contains("\nodeon_login_failures_total 8\n")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_is_reported_only_after_the_configured_delay() {
    let node = sasl_node().set("connection.failed.authentication.delay.ms", "300").start().await;
    let (clock, mut connection) = (SystemClock::new(), connect(&node).await);
    let started = clock.monotonic();
    rejected(plain(&mut connection, "alice", "wrong").await, &mut connection).await;
    assert!(clock.monotonic() - started >= Duration::from_millis(300));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mechanism_that_the_listener_does_not_enable_gets_the_list_and_is_disconnected() {
    let node = sasl_node()
        .set("listener.name.client.sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .start()
        .await;
    for mechanism in ["PLAIN", "GSSAPI", "scram-sha-512", ""] {
        let mut connection = connect(&node).await;
        let response =
            connection.call(1, &m::SaslHandshakeRequest { mechanism: mechanism.to_owned() }).await;
        assert_eq!(ErrorCode::from_code(response.error_code), ErrorCode::UnsupportedSaslMechanism);
        assert_eq!(response.mechanisms, ["SCRAM-SHA-512"]);
        assert!(connection.is_closed_by_node().await);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_version_0_handshake_messages_are_bare_frames() {
    let (node, witness) = Witness::start(sasl_node()).await;
    for (password, expected) in
        [("wrong", Reply::Closed), ("alice-secret", Reply::Frame("".into()))]
    {
        let mut connection = connect(&node).await;
        let request = m::SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
        assert_eq!(connection.call(0, &request).await.error_code, 0);
        let message = format!("\0alice\0{password}");
        connection
            .send_bytes(&[&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat())
            .await;
        assert_eq!(connection.receive(RESPONSE_TIMEOUT).await, expected);
        if expected != Reply::Closed {
            assert_eq!(witness.principal(&mut connection).await, "User:alice");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_limit_on_frames_applies_only_before_the_login() {
    let node = sasl_node().set("sasl.server.max.receive.size", "200").start().await;
    let mut connection = connect(&node).await;
    connection.send_bytes(&201_i32.to_be_bytes()).await;
    assert!(connection.is_closed_by_node().await);
    let mut connection = connect(&node).await;
    assert_eq!(plain(&mut connection, "alice", "alice-secret").await.error_code, 0);
    let request = odeon_tests::node::metadata_request(&"x".repeat(240));
    assert_eq!(connection.call(12, &request).await.topics.len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_never_log_in_starve_neither_logins_nor_requests() {
    let builder = sasl_node().set("odeon.connections.max.unauthenticated", "100");
    let (node, witness) =
        Witness::start(builder.set("queued.max.request.bytes", "104857600")).await;
    let mut established = connect(&node).await;
    assert_eq!(plain(&mut established, "alice", "alice-secret").await.error_code, 0);
    let mut idle = Vec::new();
    for _ in 0..110 {
        let mut connection = connect(&node).await;
        assert_eq!(handshake(&mut connection, "PLAIN").await, ErrorCode::None);
        connection.send_bytes(&(512_i32 << 10).to_be_bytes()).await;
        idle.push(connection);
    }
    assert!(idle[0].is_closed_by_node().await, "the oldest connection is evicted");
    let budget = &node.node.gateway().budget;
    assert_eq!(budget.available_bytes(), budget.capacity_bytes());
    assert_eq!(witness.principal(&mut established).await, "User:alice");
    assert_eq!(plain(&mut connect(&node).await, "alice", "alice-secret").await.error_code, 0);
    node.stop().await;
}

#[test]
fn the_busiest_address_is_evicted_first_and_the_deadline_covers_all_phases() {
    let simulated = odeon_kernel::sim::SimClock::new(0);
    let clock: odeon_kernel::SharedClock = Arc::new(simulated.clone());
    odeon_kernel::sim::run(&simulated, &Arc::new(odeon_kernel::Rng::from_seed(1)), async move {
        let config =
            LoginConfig { listeners: Default::default(), delegation: None, max_pending: 3 };
        let logins = Logins::new(config, clock.clone());
        let (quiet, busy) = (IpAddr::from([127, 0, 0, 2]), IpAddr::from([127, 0, 0, 3]));
        let mut pending = [quiet, busy, busy, busy].map(|address| logins.admit(address));
        let mut stays = Vec::new();
        for connection in &mut pending {
            stays.push(connection.guard(async {}).await.is_some());
        }
        assert_eq!(stays, [true, false, true, true]);
        let phase = || clock.sleep(Duration::from_secs(6));
        assert_eq!(pending[0].guard(phase()).await, Some(()));
        assert_eq!(pending[0].guard(phase()).await, None);
        drop(pending);
        assert!(logins.prometheus().contains("\nodeon_logins_pending 0\n"));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_from_outside_sasl_is_checked_against_plain_and_scram_users() {
    let node = sasl_node()
        .set("odeon.sasl.add.scram", "SCRAM-SHA-512=[name=carol,password=pencil]")
        .start()
        .await;
    let gateway = node.node.gateway();
    let sasl = gateway.logins.listener("CLIENT").unwrap();
    for (user, password, is_valid) in [
        ("alice", "alice-secret", true),
        ("carol", "pencil", true),
        ("carol", "alice-secret", false),
        ("nobody", "", false),
    ] {
        let result = sasl.verify_password(gateway, "127.0.0.1", user, password).await;
        let expected = is_valid.then(|| format!("User:{user}")).ok_or(LoginError::Credentials);
        assert_eq!(result.map(|identity| identity.principal), expected);
    }
    assert!(sasl.verify_bearer(gateway, "127.0.0.1", "a.b.c").await.is_err());
    assert!(can_log_in(&node, Sha512, "carol", "pencil").await);
    let mut connection = connect(&node).await;
    rejected(plain(&mut connection, "carol", "pencil").await, &mut connection).await;
    node.stop().await;
}

fn embedded(mechanism: &str) -> odeon_node::NodeBuilder {
    Node::builder()
        .set("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .set("inter.broker.listener.name", "SASL_PLAINTEXT")
        .set(
            "listener.security.protocol.map",
            "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        )
        .set("sasl.enabled.mechanisms", mechanism)
        .set("sasl.mechanism.inter.broker.protocol", mechanism)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_embedders_check_decides_for_users_that_the_jaas_text_lacks() {
    let builder =
        embedded("PLAIN").set("listener.name.sasl_plaintext.plain.sasl.jaas.config", PLAIN_USERS);
    let builder =
        builder.password_check(|user, password| async move { password == format!("{user}!") });
    let node = Arc::new(builder.start().await.unwrap());
    let address = node.bootstrap().parse().unwrap();
    for (user, password, is_valid) in [
        ("carol", "carol!", true),
        ("carol", "wrong", false),
        ("alice", "alice-secret", true),
        ("alice", "alice!", false),
    ] {
        let response = plain(&mut RawConnection::open(address).await, user, password).await;
        assert_eq!(response.error_code == 0, is_valid, "{user} {password}");
    }
    // A stream that the embedder accepted needs a login too.
    let (mut client, server) = tokio::io::duplex(1_024);
    client.write_all(&odeon_tests::frame_of(1, 12, &m::MetadataRequest::default())).await.unwrap();
    node.serve(server, "127.0.0.1").await;
    assert_eq!(client.read(&mut [0; 4]).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_user_produces_to_every_node_of_a_new_cluster() {
    let builder = embedded("SCRAM-SHA-256")
        .set("odeon.sasl.add.scram", "SCRAM-SHA-256=[name=admin,password=pencil]");
    let nodes = builder.set("num.partitions", "3").start_cluster(3).await.unwrap();
    let mut config = ClientConfig::new(parse_addresses(&nodes[2].bootstrap()).unwrap());
    config.sasl = Some(Sasl::scram_sha_256("admin", "pencil"));
    let producer = Client::with_config(config).await.unwrap().producer(Default::default()).unwrap();
    for partition in 0..3 {
        let written = producer.send(Record::to("orders").partition(partition).value("paid")).await;
        assert_eq!(written.unwrap().offset, 0);
    }
    // At least two of these changes travel to the controller on another node.
    for (id, node) in nodes.iter().enumerate() {
        let (address, user) = (node.bootstrap().parse().unwrap(), format!("user-{id}"));
        let (mut connection, hash) =
            (RawConnection::open(address).await, odeon_sasl::scram::ScramHash::Sha256);
        assert_eq!(scram(&mut connection, hash, "admin", "pencil").await.error_code, 0);
        let upsertions = vec![upsertion(&user, hash, "new")];
        let request = m::AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
        assert_eq!(connection.call(0, &request).await.results[0].error_code, 0);
        assert_eq!(
            scram(&mut RawConnection::open(address).await, hash, &user, "new").await.error_code,
            0
        );
    }
    for node in nodes {
        node.abandon().await;
    }
}
