//! Secured nodes with users, ACLs and topics for connectors.

use odeon_client::AclOperation::{All, Alter, Read, Write};
use odeon_client::AclResourceType::{Cluster, Group, Topic};
use odeon_client::{Acl, Admin, Client, ClientConfig, OffsetSpec, Record, Sasl};
use odeon_model::TopicPartition;
use odeon_node::{Node, NodeBuilder};
use serde_json::Value;

use crate::security::acls::{CLASS, CLASS_KEY};
use crate::security::http::{Http, builder};
use crate::security::pki::{Pki, config, until};

/// Nodes on which alice may use the topics `alice-*` and `payroll` is forbidden to her. Both she and bob may alter any
/// connector, and admin may alter the cluster.
pub struct Site {
    pub nodes: Vec<Node>,
    pub admin: Admin,
    /// Holds the connectors' files.
    pub pki: Pki,
    pub http: Http,
}

pub fn secured(protocol: &str) -> NodeBuilder {
    builder(protocol).set(CLASS_KEY, CLASS).connect_rest(0)
}

impl Site {
    pub async fn start(builder: NodeBuilder, nodes: u16) -> Self {
        let pki = Pki::new();
        let builder = builder
            .set("odeon.connect.file.dirs", pki.path(""))
            .set("odeon.connect.value.converter", "StringConverter")
            .set("odeon.audit.log.file", pki.path("audit"));
        let nodes = match nodes {
            1 => vec![builder.start().await.unwrap()],
            _ => builder.start_cluster(nodes).await.unwrap(),
        };
        let admin = login(&nodes[0], "worker").await.admin();
        let acls = [
            Acl::allow("User:alice", Read, Topic, "alice-").prefixed(),
            Acl::allow("User:alice", Write, Topic, "alice-").prefixed(),
            Acl::allow("User:*", All, Group, "connect-").prefixed(),
            Acl::allow("User:admin", Alter, Cluster, "kafka-cluster"),
            Acl::allow("User:admin", Read, Topic, "*"),
        ];
        admin.create_acls(&acls).await.unwrap();
        let topics = ["alice-in", "alice-out", "payroll"].map(odeon_client::NewTopic::named);
        for (_, created) in admin.create_topics(&topics, false).await.unwrap() {
            created.unwrap();
        }
        let http = Http::to(nodes[0].connect_rest().unwrap());
        let site = Self { nodes, admin, pki, http };
        site.produce("payroll", "salary").await;
        site.produce("alice-in", "one").await;
        site
    }

    pub async fn produce(&self, topic: &str, value: &'static str) {
        let producer = login(&self.nodes[0], "worker").await.producer(Default::default()).unwrap();
        producer.send(Record::to(topic).partition(0).value(value)).await.unwrap();
    }

    pub async fn put(&self, user: &str, name: &str, config: Value) -> u16 {
        let path = format!("/connectors/{name}/config");
        let reply = self.http.user(user).send("PUT", &path, config).await;
        println!("{user} {name}: {}", reply.text);
        reply.status
    }

    pub async fn until_trace_has(&self, name: &str, expected: &str) {
        let (alice, path) = (self.http.user("alice"), format!("/connectors/{name}/status"));
        until(expected, async || alice.get(&path).await.text.contains(expected)).await;
    }

    pub async fn until_file_is(&self, file: &str, expected: &str) {
        until(file, async || self.pki.read(file) == expected).await;
    }

    pub async fn end_offset(&self, topic: &str) -> i64 {
        let wanted = [(TopicPartition::new(topic, 0), OffsetSpec::Latest)].into();
        let found = self.admin.list_offsets(&wanted, odeon_client::Isolation::ReadUncommitted);
        found.await.unwrap().into_values().flatten().next().unwrap().offset
    }

    pub async fn stop(self) {
        // Tasks stop promptly only while the cluster has a quorum.
        for node in &self.nodes {
            node.connect().unwrap().stop().await;
        }
        for node in self.nodes {
            node.abandon().await;
        }
    }
}

pub fn with_worker() -> NodeBuilder {
    secured("SASL_PLAINTEXT").set("super.users", "User:worker")
}

pub async fn login(node: &Node, user: &str) -> Client {
    let sasl = Some(Sasl::plain(user, format!("{user}-secret")));
    let config = ClientConfig { sasl, ..config(node.bootstrap(), None) };
    Client::with_config(config).await.unwrap()
}
