//! Delegation tokens: who may create, see, renew and expire them, and how they log in.

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_client::{Client, ClientConfig, Sasl, parse_addresses};
use odeon_model::ErrorCode::{
    self, DelegationTokenAuthDisabled, DelegationTokenAuthorizationFailed, DelegationTokenExpired,
    DelegationTokenNotFound, DelegationTokenOwnerMismatch, DelegationTokenRequestNotAllowed,
};
use odeon_protocol::messages as m;
use odeon_protocol::messages::create_delegation_token_request::CreatableRenewers;
use odeon_sasl::jaas::PLAIN_MODULE;
use odeon_sasl::scram::ScramHash::{Sha256, Sha512};
use odeon_tests::{NodeBuilder, RawConnection, TestNode};

use super::login::*;

const DAY_MS: i64 = 86_400_000;
type Token = m::CreateDelegationTokenResponse;

fn token_node() -> NodeBuilder {
    let users =
        format!("{PLAIN_MODULE} required user_admin=pw user_alice=pw user_bob=pw user_carol=pw;");
    sasl_node().set(JAAS_KEY, &users).set("delegation.token.secret.key", "token-secret")
}

async fn as_user(node: &TestNode, user: &str) -> RawConnection {
    let mut connection = connect(node).await;
    assert_eq!(plain(&mut connection, user, "pw").await.error_code, 0);
    connection
}

/// Requests a token that bob may renew. An empty `owner` means the requester.
async fn create(connection: &mut RawConnection, owner: &str) -> Token {
    let request = m::CreateDelegationTokenRequest {
        owner_principal_type: Some("User".to_owned()),
        owner_principal_name: Some(owner.to_owned()),
        renewers: vec![CreatableRenewers {
            principal_type: "User".to_owned(),
            principal_name: "bob".to_owned(),
            ..Default::default()
        }],
        max_lifetime_ms: -1,
        ..Default::default()
    };
    connection.call(3, &request).await
}

async fn renew(
    connection: &mut RawConnection,
    token: &Token,
    renew_period_ms: i64,
) -> (ErrorCode, i64) {
    let request = m::RenewDelegationTokenRequest {
        hmac: token.hmac.clone(),
        renew_period_ms,
        ..Default::default()
    };
    let response = connection.call(2, &request).await;
    (ErrorCode::from_code(response.error_code), response.expiry_timestamp_ms)
}

async fn expire(
    connection: &mut RawConnection,
    token: &Token,
    expiry_time_period_ms: i64,
) -> (ErrorCode, i64) {
    let hmac = token.hmac.clone();
    let request =
        m::ExpireDelegationTokenRequest { hmac, expiry_time_period_ms, ..Default::default() };
    let response = connection.call(2, &request).await;
    (ErrorCode::from_code(response.error_code), response.expiry_timestamp_ms)
}

async fn with_token(node: &TestNode, token: &Token) -> Option<RawConnection> {
    let mut connection = connect(node).await;
    let exchange = Scram::begin(&mut connection, Sha512, &token.token_id, ",tokenauth=true").await;
    let response = exchange.finish(&mut connection, &BASE64_STANDARD.encode(&token.hmac)).await;
    (response.error_code == 0).then_some(connection)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_logs_in_as_its_owner_until_it_is_expired() {
    let (node, witness) = Witness::start(token_node()).await;
    let token = create(&mut as_user(&node, "alice").await, "").await;
    assert_eq!((token.error_code, &*token.principal_name), (0, "alice"));
    assert_eq!(token.hmac, Sha512.hmac(b"token-secret", token.token_id.as_bytes()));
    assert_eq!(token.expiry_timestamp_ms - token.issue_timestamp_ms, DAY_MS);
    assert_eq!(token.max_timestamp_ms - token.issue_timestamp_ms, 7 * DAY_MS);

    let node = node.restart().await;
    let mut delegated = with_token(&node, &token).await.unwrap();
    assert_eq!(witness.principal(&mut delegated).await, "User:alice");
    let password = BASE64_STANDARD.encode(&token.hmac);
    assert!(
        !can_log_in(&node, Sha256, &token.token_id, &password).await,
        "the extension is required"
    );
    let mut config =
        ClientConfig::new(parse_addresses(&node.address_of("CLIENT").to_string()).unwrap());
    config.sasl = Some(Sasl::delegation_token(Sha256, &token.token_id, &password));
    assert!(Client::with_config(config).await.is_ok());
    let forged = Token { hmac: vec![0; 64].into(), ..token.clone() };
    assert!(with_token(&node, &forged).await.is_none());

    for connection in [&mut delegated, &mut node.connect().await] {
        assert_eq!(
            create(connection, "").await.error_code,
            DelegationTokenRequestNotAllowed.code()
        );
        assert_eq!(renew(connection, &token, -1).await.0, DelegationTokenRequestNotAllowed);
    }
    let mut alice = as_user(&node, "alice").await;
    assert_eq!(expire(&mut alice, &token, -1).await.0, ErrorCode::None);
    assert!(delegated.is_closed_by_node().await);
    assert!(with_token(&node, &token).await.is_none());
    assert_eq!(renew(&mut alice, &token, -1).await.0, DelegationTokenNotFound);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_owner_and_renewers_change_a_token_and_only_within_its_lifetime() {
    let (node, _) = Witness::start(token_node()).await;
    let (mut bob, mut carol) = (as_user(&node, "bob").await, as_user(&node, "carol").await);
    assert_eq!(
        create(&mut carol, "alice").await.error_code,
        DelegationTokenAuthorizationFailed.code()
    );
    let token = create(&mut as_user(&node, "admin").await, "alice").await;
    assert_eq!(
        (&*token.principal_name, &*token.token_requester_principal_name),
        ("alice", "admin")
    );
    for (user, count) in [("admin", 1), ("alice", 1), ("bob", 1), ("carol", 0)] {
        let request = m::DescribeDelegationTokenRequest { owners: None, ..Default::default() };
        let tokens = as_user(&node, user).await.call(3, &request).await.tokens;
        assert_eq!(tokens.iter().filter(|one| one.hmac == token.hmac).count(), count, "{user}");
    }
    assert_eq!(renew(&mut carol, &token, -1).await.0, DelegationTokenOwnerMismatch);
    assert_eq!(expire(&mut carol, &token, -1).await.0, DelegationTokenOwnerMismatch);
    let (code, expiry_ms) = renew(&mut bob, &token, i64::MAX).await;
    assert!(
        code == ErrorCode::None
            && (token.expiry_timestamp_ms..=now_ms(&node) + DAY_MS).contains(&expiry_ms)
    );
    assert_eq!(expire(&mut bob, &token, i64::MAX).await, (ErrorCode::None, token.max_timestamp_ms));

    let (_, expiry_ms) = expire(&mut bob, &token, 0).await;
    until(&node, expiry_ms + 1).await;
    assert!(with_token(&node, &token).await.is_none());
    // The controller's periodic check may have removed it already.
    let (code, _) = renew(&mut bob, &token, -1).await;
    assert!(
        [DelegationTokenExpired, ErrorCode::DelegationTokenNotFound].contains(&code),
        "{code:?}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_removes_expired_tokens() {
    let builder = token_node().set("delegation.token.expiry.time.ms", "1");
    let node = builder.set("delegation.token.expiry.check.interval.ms", "1").start().await;
    assert_eq!(create(&mut as_user(&node, "alice").await, "").await.error_code, 0);
    let mut image = node.node.handle().image.clone();
    let removed = image.wait_for(|image| image.delegation_tokens().count() == 0);
    tokio::time::timeout(odeon_tests::raw::RESPONSE_TIMEOUT, removed).await.unwrap().unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_secret_key_tokens_are_disabled() {
    let node = token_node().set("delegation.token.secret.key", "").start().await;
    let token = create(&mut as_user(&node, "alice").await, "").await;
    assert_eq!(token.error_code, DelegationTokenAuthDisabled.code());
    node.stop().await;
}
