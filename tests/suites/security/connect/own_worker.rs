//! A worker inside a service, managed through a node with SASL and ACLs.

use odeon_client::Acl;
use odeon_client::AclOperation::{All, Alter, Write};
use odeon_client::AclResourceType::{Cluster, Topic, TransactionalId};
use odeon_connect::{
    Password, Plugin, Record, Source, SourceBatch, TaskContext, Worker, WorkerError,
};
use serde_json::json;

use super::CONTROL_TOPIC;
use super::site::{Site, login, with_worker};
use crate::security::pki::until;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Keys {
    #[serde(rename = "pin")]
    _pin: Password,
}

/// Writes one record.
struct Tickets(bool);

impl Source for Tickets {
    const NAME: &str = "Tickets";
    type Config = Keys;

    async fn open(_: Keys, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self(true))
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        let mut batch = SourceBatch::new();
        if std::mem::take(&mut self.0) {
            batch.push(Record::to("alice-out").value("ticket".to_owned()));
        }
        Ok(batch)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_manages_and_monitors_a_separate_worker_and_hides_its_secrets_while_it_is_down() {
    let site = Site::start(with_worker(), 1).await;
    let client = login(&site.nodes[0], "bob").await;
    let builder = || Worker::builder(&client).plugin(Plugin::source::<Tickets>());
    for (key, value) in [("security.protocol", "SSL"), ("listeners", "https://127.0.0.1:0")] {
        let error = builder().set(key, value).start().await.unwrap_err();
        assert!(matches!(error, WorkerError::Config(_)), "{error}");
    }
    let error = builder().start().await.unwrap_err();
    assert!(matches!(error, WorkerError::Rejected(_)), "{error}");
    let acls = [
        Acl::allow("User:bob", All, Topic, CONTROL_TOPIC),
        Acl::allow("User:bob", All, Topic, "connect-offsets"),
        Acl::allow("User:bob", All, TransactionalId, "connect-cluster-").prefixed(),
        Acl::allow("User:bob", Write, Topic, "alice-out"),
    ];
    site.admin.create_acls(&acls).await.unwrap();
    let worker = builder().start().await.unwrap();

    let config = json!({"connector.class": "Tickets", "pin": "made-up"});
    assert_eq!(site.put("alice", "t", config.clone()).await, 403);
    let alter = Acl::allow("User:alice", Alter, Cluster, "kafka-cluster");
    site.admin.create_acls(std::slice::from_ref(&alter)).await.unwrap();
    assert_eq!(site.put("alice", "t", config).await, 201);
    let admin = site.http.user("admin");
    let tasks = || site.nodes[0].connect().unwrap().task_metrics();
    until("the node counts the record", async || tasks().iter().any(|task| task.records > 0)).await;

    site.admin.delete_acls(&[alter.clone().into()]).await.unwrap();
    site.until_trace_has("t", "User:alice lacks Alter on the cluster").await;
    site.admin.create_acls(&[alter]).await.unwrap();
    until("the task resumes", async || tasks().iter().any(|task| task.state == "RUNNING")).await;

    worker.stop().await;
    until("the task has no worker", async || tasks().iter().any(|task| !task.is_assigned)).await;
    let shown = admin.get("/odeon/connectors/t").await.json();
    assert_eq!(
        shown["config"],
        json!({"connector.class": "Tickets", "name": "t", "pin": "[hidden]"})
    );
    site.stop().await;
}
