//! Converters that use the node's schema registry under ACLs.

use odeon_client::Acl;
use odeon_client::AclOperation::Describe;
use odeon_client::AclResourceType::Topic;
use odeon_registry::{Request, Unrestricted};
use serde_json::json;

use super::site::{Site, with_worker};
use super::{sink, source};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_converter_has_its_owners_rights_and_skips_no_record_while_it_is_denied() {
    let site = Site::start(with_worker(), 1).await;
    let body = json!({"schema": r#"["null","string"]"#}).to_string();
    let request = Request::new("POST", "/subjects/payroll-value/versions", body);
    let registry = &site.nodes[0].gateway().registry;
    let response = Box::pin(registry.request(request, std::sync::Arc::new(Unrestricted))).await;
    assert_eq!(response.status, 200);
    site.produce("alice-out", "\0\0\0\0\x01\x02\x06one").await;

    let config = json!({"topics": "alice-out", "value.converter": "AvroConverter", "errors.tolerance": "all"});
    assert_eq!(site.put("alice", "sink", sink(config)).await, 201);
    site.until_trace_has("sink", "needs Describe").await;
    let granted = Acl::allow("User:alice", Describe, Topic, "payroll");
    site.admin.create_acls(&[granted]).await.unwrap();
    site.until_file_is("users/alice/out.txt", "one\n").await;

    // The sink could not read the record if the converter passed this header on.
    site.pki.write("users/alice/in.txt", "two\n");
    let config = json!({"value.converter": "AvroConverter", "transforms": "t", "transforms.t.type": "InsertHeader",
        "transforms.t.header": "__value_schema_id", "transforms.t.value.literal": "stale"});
    assert_eq!(site.put("alice", "source", source(config)).await, 201);
    site.until_file_is("users/alice/out.txt", "one\ntwo\n").await;
    site.stop().await;
}
