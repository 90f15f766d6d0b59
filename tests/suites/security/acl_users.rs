//! ACLs and the audit log with users who log in, with groups, and on controller listeners.

use odeon_client::Acl;
use odeon_client::AclOperation::{CreateTokens, Describe, DescribeTokens, Read, Write};
use odeon_client::AclResourceType::{Cluster, DelegationToken, Group, Topic, User};
use odeon_model::ErrorCode;
use odeon_protocol::messages as m;
use odeon_sasl::jaas::PLAIN_MODULE;
use odeon_sasl::scram::ScramHash;
use odeon_tests::node::find_coordinator;
use odeon_tests::raw::RESPONSE_TIMEOUT;
use odeon_tests::{NodeBuilder, RawConnection, TestNode};
use tempfile::TempDir;

use super::acls::{CLASS, CLASS_KEY, admin_with_topics, allow, with_acls, write};
use super::audit::{columns, events};
use super::login::{self, JAAS_KEY, connect, plain, sasl_node};
use crate::gateway::samples;

fn with_users() -> NodeBuilder {
    let users =
        format!("{PLAIN_MODULE} required user_root=marked user_alice=marked user_bob=marked;");
    sasl_node()
        .set(JAAS_KEY, &users)
        .set("delegation.token.secret.key", "token-secret")
        .set(CLASS_KEY, CLASS)
        .set("super.users", "User:root")
}

async fn as_user(node: &TestNode, user: &str) -> RawConnection {
    let mut connection = connect(node).await;
    assert_eq!(plain(&mut connection, user, "marked").await.error_code, 0);
    connection
}

async fn create_token(
    connection: &mut RawConnection,
    owner: &str,
) -> m::CreateDelegationTokenResponse {
    let request = m::CreateDelegationTokenRequest {
        owner_principal_type: Some("User".to_owned()),
        owner_principal_name: Some(owner.to_owned()),
        ..Default::default()
    };
    connection.call(3, &request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_apply_to_the_user_who_logged_in() {
    let node = with_users().start().await;
    let admin = admin_with_topics(&node.node, &["orders"]).await;
    let acls = [
        Acl::allow("User:alice", Write, Topic, "orders"),
        Acl::allow("User:root", Write, Topic, "orders").denied(),
    ];
    admin.create_acls(&acls).await.unwrap();
    let denied = ErrorCode::TopicAuthorizationFailed;
    for (user, expected) in [("alice", ErrorCode::None), ("bob", denied), ("root", ErrorCode::None)]
    {
        assert_eq!(write(&mut as_user(&node, user).await, "orders").await, expected, "{user}");
    }
    assert_eq!(write(&mut node.connect().await, "orders").await, denied);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_users_tokens_need_rights_on_the_user_or_the_token() {
    let node = with_users().start().await;
    let admin = admin_with_topics(&node.node, &[]).await;
    let (mut alice, mut bob) = (as_user(&node, "alice").await, as_user(&node, "bob").await);
    let denied = ErrorCode::DelegationTokenAuthorizationFailed.code();
    assert_eq!(create_token(&mut alice, "carol").await.error_code, denied);
    let acl = Acl::allow("User:alice", CreateTokens, User, "User:carol");
    admin.create_acls(&[acl]).await.unwrap();
    let first = create_token(&mut alice, "carol").await;
    assert_eq!(create_token(&mut alice, "carol").await.error_code, 0);

    let all = m::DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    assert_eq!(bob.call(3, &all).await.tokens.len(), 0);
    for (acl, visible) in [
        (Acl::allow("User:bob", Describe, DelegationToken, first.token_id), 1),
        (Acl::allow("User:bob", DescribeTokens, User, "User:carol"), 2),
    ] {
        admin.create_acls(&[acl]).await.unwrap();
        assert_eq!(bob.call(3, &all).await.tokens.len(), visible);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_users_and_tokens_are_audited_without_secrets() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("audit.jsonl");
    let builder = with_users().set("odeon.audit.log.file", file.to_str().unwrap());
    let node = builder.start().await;
    plain(&mut connect(&node).await, "alice", "marked-wrong").await;
    let mut root = as_user(&node, "root").await;
    let user = m::AlterUserScramCredentialsRequest {
        upsertions: vec![login::upsertion("dave", ScramHash::Sha256, "marked")],
        ..Default::default()
    };
    root.call(0, &user).await;
    root.call(0, &samples::delete_user("dave")).await;
    let token = create_token(&mut root, "root").await;
    let expire = m::ExpireDelegationTokenRequest {
        hmac: token.hmac,
        expiry_time_period_ms: -1,
        ..Default::default()
    };
    assert_eq!(root.call(2, &expire).await.error_code, 0);
    node.stop().await;
    let events = events(&file);
    assert_eq!(
        columns(&events, &["event", "principal", "listener", "mechanism", "user", "owner"]),
        [
            "login User:ANONYMOUS CLIENT PLAIN alice",
            "login User:root CLIENT PLAIN",
            "credential_set User:root CLIENT SCRAM-SHA-256 dave",
            "credential_deleted User:root CLIENT SCRAM-SHA-256 dave",
            "token_created User:root CLIENT User:root",
            "token_deleted User:root CLIENT",
        ]
    );
    assert_eq!(columns(&events, &["error"]).iter().filter(|error| !error.is_empty()).count(), 1);
    assert!(!std::fs::read_to_string(&file).unwrap().contains("marked"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_by_pattern_leaves_out_hidden_topics() {
    let node = with_acls().start().await;
    let admin = admin_with_topics(&node.node, &["seen", "secret"]).await;
    let acls = [allow(Read, Topic, "seen"), allow(Read, Group, "billing")];
    admin.create_acls(&acls).await.unwrap();
    let mut connection = node.connect().await;
    find_coordinator(&mut connection, "billing").await;
    let mut request = samples::join_consumers("billing", "member", "");
    (request.subscribed_topic_names, request.subscribed_topic_regex) =
        (None, Some("se.*".to_owned()));
    let assignment = connection.call(1, &request).await.assignment.unwrap();
    let assigned: Vec<_> = assignment.topic_partitions.iter().map(|one| one.topic_id).collect();
    assert_eq!(assigned, [node.node.handle().image.get().topic("seen").unwrap().id]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_allows_nothing_until_it_has_loaded_the_acls() {
    let builder = with_acls()
        .set("process.roles", "controller")
        .set("listeners", "CONTROLLER://127.0.0.1:0")
        .set("allow.everyone.if.no.acl.found", "true");
    let node = builder.start().await;
    let acls = vec![allow(Describe, Cluster, "kafka-cluster")];
    node.node.handle().controller.create_acls(acls).await.unwrap();
    let node = node.restart().await;
    let mut connection = RawConnection::open(node.address_of("CONTROLLER")).await;
    let until_loaded = async {
        loop {
            // Without its ACL, the cluster would be open to everyone.
            let created = connection.call(3, &samples::acls::create("a")).await;
            assert_eq!(created.results[0].error_code, ErrorCode::ClusterAuthorizationFailed.code());
            if connection.call(3, &samples::acls::describe("a")).await.error_code == 0 {
                break;
            }
        }
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, until_loaded).await.unwrap();
    node.stop().await;
}
