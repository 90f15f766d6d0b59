//! The audit log, and the mode in which ACLs are only logged.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use odeon_client::AclOperation::Write;
use odeon_client::AclResourceType::Topic;
use odeon_client::{AclFilter, ConfigChange, Placement};
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::MetadataRequest;
use odeon_tests::NodeBuilder;
use serde_json::Value;
use tempfile::TempDir;

use super::acls::{admin_with_topics, allow, with_acls, write};

fn audited(file: &Path) -> NodeBuilder {
    with_acls().set("odeon.audit.log.file", file.to_str().unwrap())
}

/// The events of a stopped node.
pub fn events(file: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(file).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Each event's values for these keys, separated by spaces.
pub fn columns(events: &[Value], keys: &[&str]) -> Vec<String> {
    let line = |event: &Value| {
        let values = keys.iter().filter_map(|key| event.get(key));
        let values = values.map(|value| value.as_str().map_or(value.to_string(), str::to_owned));
        values.collect::<Vec<_>>().join(" ")
    };
    events.iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_states_of_a_mirrored_topic_are_logged() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("audit.jsonl");
    let builder = NodeBuilder::default().set("odeon.audit.log.file", file.to_str().unwrap());
    let node = builder.start().await;
    let source = ("odeon.mirror.source", "source/AAAAAAAAAAAAAAAAAAAAAg");
    node.create_topic("orders", 1, &[("odeon.mirror.state", "copying"), source]).await;
    let admin = node.node.client().await.unwrap().admin();
    for (state, is_valid) in [("promoted", false), ("sealed", true)] {
        let change = ConfigChange::Set("odeon.mirror.state".to_owned(), state.to_owned());
        assert_eq!(admin.alter_topic_configs("orders", &[change]).await.is_ok(), is_valid);
    }
    node.stop().await;
    let mut changes = events(&file);
    changes.retain(|one| one["event"] == "mirror_state_changed");
    assert_eq!(columns(&changes, &["resource", "state"]), ["orders copying", "orders sealed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_and_denials_are_logged_and_listings_and_values_are_not() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("audit.jsonl");
    let node = audited(&file).start().await;
    let admin = admin_with_topics(&node.node, &["orders"]).await;
    admin.create_acls(&[allow(Write, Topic, "orders").denied()]).await.unwrap();
    let mut connection = node.connect().await;
    let all = MetadataRequest { topics: None, ..Default::default() };
    assert!(connection.call(12, &all).await.topics.is_empty());
    for topic in ["orders", "orders", "orders", "a\"\n{}"] {
        assert_eq!(write(&mut connection, topic).await, ErrorCode::TopicAuthorizationFailed);
    }
    let change = ConfigChange::Set("retention.ms".to_owned(), "7654321000".to_owned());
    admin.alter_topic_configs("orders", &[change]).await.unwrap();
    admin.delete_acls(&[AclFilter::default()]).await.unwrap();
    admin.delete_topics(&["orders"]).await.unwrap();
    node.stop().await;

    let (denials, changes): (Vec<_>, Vec<_>) =
        events(&file).into_iter().partition(|one| one["event"] == "denied");
    let acl = "deny User:ANONYMOUS to write topic orders";
    assert_eq!(
        columns(&changes, &["event", "principal", "topic", "acl", "resource", "keys"]),
        [
            "topic_created Odeon:local orders",
            &format!("acl_created Odeon:local {acl}"),
            "config_changed Odeon:local orders retention.ms",
            &format!("acl_deleted Odeon:local {acl}"),
            "topic_deleted Odeon:local orders",
        ]
    );
    let of_orders = denials.iter().filter(|one| one["resource"] == "orders");
    assert_eq!(of_orders.map(|one| one["count"].as_u64().unwrap()).sum::<u64>(), 3);
    assert_eq!(
        columns(
            &denials[..1],
            &["principal", "host", "listener", "client_id", "operation", "reason"]
        ),
        [format!("User:ANONYMOUS 127.0.0.1 PLAINTEXT odeon-tests write the ACL `{acl}` matches")]
    );
    assert!(denials.iter().any(|one| one["resource"] == "a\"\n{}"));
    assert!(denials.iter().all(|one| one["operation"] == "write"));
    assert!(!std::fs::read_to_string(&file).unwrap().contains("7654321000"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassignments_deleted_groups_and_failed_handshakes_are_logged() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("audit.jsonl");
    let node = audited(&file).start().await;
    let admin = admin_with_topics(&node.node, &["orders", "other"]).await;
    let partition = |topic| TopicPartition::new(topic, 0);
    let placement = Placement {
        topic: "orders".to_owned(),
        partition: 0,
        replicas: vec![node.node.handle().node_id],
    };
    admin.reassign_partitions(&[placement]).await.unwrap();
    let offsets = ["orders", "other"].map(|topic| (partition(topic), 0));
    admin.alter_group_offsets("billing", &offsets.into()).await.unwrap();
    admin.delete_group_offsets("billing", &[partition("other")]).await.unwrap();
    admin.delete_group("billing").await.unwrap();
    let mut connection = node.connect().await;
    connection.send_bytes(&[0x16, 0x03, 0x01, 0x02]).await;
    assert!(connection.is_closed_by_node().await);
    node.stop().await;
    let keys = ["event", "group", "topic", "partition", "replicas", "error"];
    assert_eq!(
        columns(&events(&file)[2..], &keys),
        [
            "reassignment_started orders 0 [1]",
            "offset_deleted billing other 0",
            "group_deleted billing",
            "tls_handshake the client sent TLS to a plaintext port; its security.protocol must match the listener's",
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_log_mode_a_denied_request_is_logged_and_served() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("audit.jsonl");
    let node = audited(&file).set("odeon.acl.mode", "log").start().await;
    admin_with_topics(&node.node, &["orders"]).await;
    assert_eq!(write(&mut node.connect().await, "orders").await, ErrorCode::None);
    let metrics = node.node.gateway().acls.as_ref().unwrap().prometheus();
    assert!(metrics.contains("\nodeon_acls_enforced 0\n"), "{metrics}");
    node.stop().await;
    let logged = columns(&events(&file)[1..], &["event", "operation", "resource", "reason"]);
    assert_eq!(logged, ["would_deny write orders no ACL allows it"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_file_is_rotated_and_a_failing_one_stops_no_request() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("audit.jsonl");
    let rotating = audited(&file).set("odeon.audit.log.max.bytes", "1024");
    for round in ["a", "b"] {
        let node = rotating.clone().start().await;
        write(&mut node.connect().await, &round.repeat(1_000)).await;
        node.stop().await;
    }
    assert_eq!(events(&file)[0]["resource"], "b".repeat(1_000));
    assert_eq!(events(&dir.path().join("audit.jsonl.1"))[0]["resource"], "a".repeat(1_000));

    let node = audited(&file).start().await;
    dir.close().unwrap();
    admin_with_topics(&node.node, &["orders"]).await;
    let audit = node.node.gateway().audit.clone();
    node.stop().await;
    assert!(audit.prometheus().contains("\nodeon_audit_events_lost_total 1\n"));
}
