//! Sessions with a lifetime, and their renewal (KIP-368).

use odeon_model::ErrorCode;
use odeon_protocol::messages as m;
use odeon_sasl::scram::ScramHash::Sha256;
use odeon_tests::node::until_led;

use super::login::*;

const LIFETIME: &str = "connections.max.reauth.ms";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_login_in_an_endless_session_changes_nothing() {
    let (node, witness) = Witness::start(sasl_node()).await;
    let mut connection = connect(&node).await;
    assert_eq!(plain(&mut connection, "alice", "alice-secret").await.session_lifetime_ms, 0);
    assert_eq!(handshake(&mut connection, "PLAIN").await, ErrorCode::IllegalSaslState);
    let response = send(&mut connection, "\0bob\0b\"o b").await;
    assert_eq!(ErrorCode::from_code(response.error_code), ErrorCode::IllegalSaslState);
    assert_eq!(witness.principal(&mut connection).await, "User:alice");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_its_end_a_session_can_only_be_renewed() {
    let (node, witness) = Witness::start(sasl_node().set(LIFETIME, "1500")).await;
    let (mut renewed, mut expired) = (connect(&node).await, connect(&node).await);
    for connection in [&mut renewed, &mut expired] {
        assert_eq!(plain(connection, "alice", "alice-secret").await.session_lifetime_ms, 1_500);
    }
    until(&node, now_ms(&node) + 1_510).await;
    expired.send(12, &m::MetadataRequest::default()).await;
    assert!(expired.is_closed_by_node().await);
    assert_eq!(plain(&mut renewed, "alice", "alice-secret").await.session_lifetime_ms, 1_500);
    assert_eq!(witness.principal(&mut renewed).await, "User:alice");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_fails_for_another_user_another_mechanism_or_an_old_password() {
    let builder = sasl_node().set(LIFETIME, "600000");
    let node = builder
        .set(&format!("listener.name.client.scram-sha-256.{LIFETIME}"), "700000")
        .start()
        .await;
    alter(&node, vec![upsertion("alice", Sha256, "pencil")], vec![]).await;

    let mut connection = connect(&node).await;
    assert_eq!(plain(&mut connection, "alice", "alice-secret").await.session_lifetime_ms, 600_000);
    rejected(plain(&mut connection, "bob", "b\"o b").await, &mut connection).await;

    let mut connection = connect(&node).await;
    assert_eq!(
        scram(&mut connection, Sha256, "alice", "pencil").await.session_lifetime_ms,
        700_000
    );
    rejected(plain(&mut connection, "alice", "alice-secret").await, &mut connection).await;

    let mut connection = connect(&node).await;
    assert_eq!(scram(&mut connection, Sha256, "alice", "pencil").await.error_code, 0);
    alter(&node, vec![upsertion("alice", Sha256, "new")], vec![]).await;
    rejected(scram(&mut connection, Sha256, "alice", "pencil").await, &mut connection).await;

    let mut connection = connect(&node).await;
    assert_eq!(plain(&mut connection, "alice", "alice-secret").await.error_code, 0);
    assert_eq!(handshake(&mut connection, "PLAIN").await, ErrorCode::None);
    connection.send(12, &m::MetadataRequest::default()).await;
    assert!(connection.is_closed_by_node().await, "no request is served during a renewal");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_waits_for_earlier_requests_and_happens_at_most_once_a_second() {
    let node = sasl_node().set(LIFETIME, "600000").start().await;
    node.create_topic("empty", 1, &[]).await;
    let mut connection = connect(&node).await;
    assert_eq!(plain(&mut connection, "alice", "alice-secret").await.error_code, 0);
    until_led(&mut connection, "empty").await;
    let partition =
        m::fetch_request::FetchPartition { partition_max_bytes: 1_000, ..Default::default() };
    let topic = m::fetch_request::FetchTopic {
        topic: "empty".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let fetch = m::FetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        topics: vec![topic],
        ..Default::default()
    };
    let handshake = m::SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
    let login = m::SaslAuthenticateRequest {
        auth_bytes: "\0alice\0alice-secret".into(),
        ..Default::default()
    };
    let frames = [
        odeon_tests::frame_of(1, 11, &fetch),
        odeon_tests::frame_of(2, 1, &handshake),
        odeon_tests::frame_of(3, 2, &login),
        odeon_tests::frame_of(4, 1, &handshake),
    ];
    connection.send_bytes(&frames.concat()).await;
    assert_eq!(connection.answer::<m::FetchRequest>(11).await.0, 1);
    assert_eq!(connection.answer::<m::SaslHandshakeRequest>(1).await.1.error_code, 0);
    assert_eq!(connection.answer::<m::SaslAuthenticateRequest>(2).await.1.error_code, 0);
    let again = connection.answer::<m::SaslHandshakeRequest>(1).await.1;
    assert_eq!(ErrorCode::from_code(again.error_code), ErrorCode::IllegalSaslState);
    node.stop().await;
}
