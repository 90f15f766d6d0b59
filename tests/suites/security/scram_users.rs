//! SCRAM logins, and the APIs that manage SCRAM credentials.

use odeon_model::ErrorCode::{self, DuplicateResource, ResourceNotFound, UnacceptableCredential};
use odeon_protocol::messages as m;
use odeon_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use odeon_protocol::messages::describe_user_scram_credentials_request::UserName;
use odeon_sasl::scram::ScramHash::{Sha256, Sha512};
use odeon_tests::TestNode;

use super::login::*;

const FIRST_USER: (&str, &str) =
    ("odeon.sasl.add.scram", "SCRAM-SHA-256=[name=first,password=pencil]");

async fn describe(node: &TestNode, names: &[&str]) -> Vec<(String, ErrorCode, Vec<(i8, i32)>)> {
    let users =
        names.iter().map(|name| UserName { name: (*name).to_owned(), ..Default::default() });
    let request = m::DescribeUserScramCredentialsRequest {
        users: Some(users.collect()),
        ..Default::default()
    };
    let results = node.connect().await.call(0, &request).await.results.into_iter();
    let results = results.map(|result| {
        let infos = result.credential_infos.iter().map(|info| (info.mechanism, info.iterations));
        (result.user, ErrorCode::from_code(result.error_code), infos.collect())
    });
    results.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_mechanism_has_its_own_credential_and_a_change_applies_to_the_next_login() {
    let (node, witness) = Witness::start(sasl_node()).await;
    let (user, password) = ("a=b,c é", "pa\u{301}ss wörd");
    let done = [(user.to_owned(), ErrorCode::None)];
    assert_eq!(alter(&node, vec![upsertion(user, Sha256, password)], vec![]).await, done);
    let mut connection = connect(&node).await;
    assert_eq!(scram(&mut connection, Sha256, user, password).await.error_code, 0);
    assert_eq!(witness.principal(&mut connection).await, format!("User:{user}"));
    assert!(!can_log_in(&node, Sha256, user, "páss wörd").await, "passwords are not normalized");
    assert!(!can_log_in(&node, Sha512, user, password).await);

    assert_eq!(alter(&node, vec![upsertion(user, Sha512, "other")], vec![]).await, done);
    assert_eq!(alter(&node, vec![upsertion(user, Sha256, "new")], vec![]).await, done);
    assert!(!can_log_in(&node, Sha256, user, password).await);
    assert!(can_log_in(&node, Sha256, user, "new").await);
    let both = (user.to_owned(), ErrorCode::None, vec![(1, 4_096), (2, 4_096)]);
    assert_eq!(describe(&node, &[]).await, [both]);

    let mut late = connect(&node).await;
    let exchange = Scram::begin(&mut late, Sha256, user, "").await;
    assert_eq!(alter(&node, vec![], vec![deletion(user, Sha256)]).await, done);
    rejected(exchange.finish(&mut late, "new").await, &mut late).await;
    assert!(can_log_in(&node, Sha512, user, "other").await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_user_looks_like_a_wrong_password() {
    let mut node = sasl_node().set(FIRST_USER.0, FIRST_USER.1).start().await;
    let mut seen = Vec::new();
    for user in ["first", "nobody", "somebody", "nobody"] {
        if seen.len() == 3 {
            node = node.restart().await;
        }
        let mut connection = connect(&node).await;
        let exchange = Scram::begin(&mut connection, Sha256, user, "").await;
        let message =
            rejected(exchange.finish(&mut connection, "wrong").await, &mut connection).await;
        seen.push(((message, exchange.salt.len(), exchange.iterations), exchange.salt));
    }
    assert!(seen.iter().all(|(visible, _)| *visible == seen[0].0), "{seen:?}");
    assert_eq!(seen[1].1, seen[3].1, "a name keeps its salt");
    assert_ne!(seen[1].1, seen[2].1);
    let cluster_id = &node.node.handle().cluster_id;
    let predicted = odeon_security::sasl::scram::made_up_salt(cluster_id, Sha256, "nobody");
    assert_ne!(seen[1].1, predicted, "the cluster id is no secret");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_valid_proof_over_another_nonce_or_for_another_authorization_id_fails() {
    let node = sasl_node().set(FIRST_USER.0, FIRST_USER.1).start().await;
    let changes: [fn(&str) -> String; 3] = [
        |nonce| format!("client-nonce{nonce}"),
        |nonce| format!("{nonce}x"),
        |_| "client-nonce".to_owned(),
    ];
    for change in changes {
        let mut connection = connect(&node).await;
        let mut exchange = Scram::begin(&mut connection, Sha256, "first", "").await;
        exchange.nonce = change(&exchange.nonce);
        rejected(exchange.finish(&mut connection, "pencil").await, &mut connection).await;
    }
    let mut connection = connect(&node).await;
    let response = begin(&mut connection, "SCRAM-SHA-256", "n,a=admin,n=first,r=abc").await;
    assert!(rejected(response, &mut connection).await.contains("authorization id"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_invalid_change_gets_its_error_and_the_others_are_made() {
    let node = sasl_node().start().await;
    let valid = |user| upsertion(user, Sha256, "pencil");
    let counted = |user, iterations| ScramCredentialUpsertion { iterations, ..valid(user) };
    let upsertions = vec![
        valid(""),
        counted("few", 4_095),
        counted("many", 16_385),
        counted("most", 16_384),
        ScramCredentialUpsertion { mechanism: 0, ..valid("odd") },
        valid("twice"),
        upsertion("twice", Sha512, "pencil"),
    ];
    let expected = [
        ("", UnacceptableCredential),
        ("absent", ResourceNotFound),
        ("few", UnacceptableCredential),
        ("many", UnacceptableCredential),
        ("most", ErrorCode::None),
        ("odd", ErrorCode::UnsupportedSaslMechanism),
        ("twice", DuplicateResource),
    ];
    let results = alter(&node, upsertions, vec![deletion("absent", Sha256)]).await;
    assert_eq!(results, expected.map(|(user, code)| (user.to_owned(), code)));
    let expected = [
        ("few".to_owned(), ResourceNotFound, vec![]),
        ("most".to_owned(), ErrorCode::None, vec![(1, 16_384)]),
        ("twice".to_owned(), DuplicateResource, vec![]),
    ];
    assert_eq!(describe(&node, &["few", "most", "twice", "twice"]).await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_keeps_credentials_and_does_not_restore_a_deleted_first_user() {
    let node = sasl_node().set(FIRST_USER.0, FIRST_USER.1).start().await;
    assert!(can_log_in(&node, Sha256, "first", "pencil").await);
    alter(&node, vec![upsertion("second", Sha256, "pen")], vec![deletion("first", Sha256)]).await;
    let node = node.restart().await;
    assert!(!can_log_in(&node, Sha256, "first", "pencil").await);
    assert!(can_log_in(&node, Sha256, "second", "pen").await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_user_closes_only_that_users_connections_and_ends_a_waiting_fetch() {
    let node = sasl_node().set(FIRST_USER.0, FIRST_USER.1).start().await;
    alter(&node, vec![upsertion("other", Sha256, "pencil")], vec![]).await;
    node.node.client().await.unwrap().topic("orders", true).await.unwrap();
    let log_in = async |user| {
        let mut connection = connect(&node).await;
        let response = scram(&mut connection, Sha256, user, "pencil").await;
        assert_eq!(response.error_code, 0);
        connection
    };
    let (mut idle, mut fetching) = (log_in("first").await, log_in("first").await);
    let (mut removing, mut other) = (log_in("first").await, log_in("other").await);
    let fetch = m::FetchRequest {
        max_wait_ms: 600_000,
        min_bytes: 1,
        topics: vec![m::fetch_request::FetchTopic {
            topic: "orders".to_owned(),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let is_served = async || {
        let immediate = m::FetchRequest { max_wait_ms: 0, ..fetch.clone() };
        fetching.call(11, &immediate).await.responses[0].partitions[0].error_code == 0
    };
    super::pki::until("the partition has a leader", is_served).await;
    fetching.send(11, &fetch).await;
    alter(&node, vec![upsertion("other", Sha256, "new")], vec![]).await;
    let removal = m::AlterUserScramCredentialsRequest {
        deletions: vec![deletion("first", Sha256)],
        ..Default::default()
    };
    assert_eq!(removing.call(0, &removal).await.results[0].error_code, 0);
    for connection in [&mut idle, &mut fetching, &mut removing] {
        assert!(connection.is_closed_by_node().await);
    }
    assert_eq!(other.call(12, &m::MetadataRequest::default()).await.brokers.len(), 1);
    node.stop().await;
}
