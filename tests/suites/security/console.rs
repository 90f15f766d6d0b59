//! The console's JSON API, over HTTP against whole nodes.

use odeon_node::{Node, NodeBuilder};
use serde_json::{Value, json};

use super::http::{Http, when_healthy};
use super::pki::until;

mod access;
mod calls;
mod connectors;
mod groups;
mod records;
mod schemas;

/// A client of `/api/v1`.
#[derive(Clone)]
struct Api(Http);

impl Api {
    fn user(&self, user: &str) -> Self {
        Self(self.0.user(user))
    }

    async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let reply = self.0.send(method, &format!("/api/v1{path}"), body).await;
        (reply.status, reply.json())
    }

    async fn status(&self, method: &str, path: &str, body: Value) -> u16 {
        self.send(method, path, body).await.0
    }

    async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, json) = self.send(method, path, body).await;
        assert_eq!(status, 200, "{method} {path}: {json}");
        json
    }

    async fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body).await
    }

    /// Waits until the resource has `expected` at a JSON pointer.
    async fn until(&self, path: &str, pointer: &str, expected: Value) -> Value {
        let mut json = Value::Null;
        until(&format!("{path} has {expected} at {pointer}"), async || {
            json = self.send("GET", path, Value::Null).await.1;
            json.pointer(pointer) == Some(&expected)
        })
        .await;
        json
    }

    /// Creates a topic whose partition N is led by another node than its neighbours.
    async fn create_topic(&self, name: &str, partitions: u32) {
        self.post("/topics", json!({"name": name, "partitions": partitions})).await;
        self.until(&format!("/topics/{name}"), "/records", json!(0)).await;
    }
}

/// The values at a JSON pointer in each entry of a list.
fn column(list: &Value, pointer: &str) -> Value {
    let entries = list.as_array().unwrap().iter();
    entries.map(|one| one.pointer(pointer).cloned().unwrap_or_default()).collect()
}

async fn cluster(builder: NodeBuilder) -> (Vec<Node>, Vec<Api>) {
    let builder = builder.console(0).set("offsets.topic.num.partitions", "3");
    let (mut nodes, mut apis) = (Vec::new(), Vec::new());
    for node in builder.start_cluster(3).await.unwrap() {
        let (node, http) = when_healthy(node).await;
        let mut image = node.handle().image.clone();
        let all_active = image.wait_for(|image| (1..=3).all(|id| image.is_active(id)));
        all_active.await.unwrap();
        nodes.push(node);
        apis.push(Api(http));
    }
    (nodes, apis)
}

async fn stop(nodes: Vec<Node>) {
    for worker in nodes.iter().filter_map(Node::connect) {
        worker.stop().await;
    }
    for node in nodes {
        node.abandon().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_created_listed_changed_and_deleted_from_any_node() {
    let (nodes, apis) = cluster(Node::builder()).await;
    let api = &apis[1];
    let orders = json!({"name": "orders", "partitions": 3, "configs": {"retention.ms": 1000000}});
    api.post("/topics", orders.clone()).await;
    let (status, error) = api.send("POST", "/topics", orders).await;
    assert_eq!((status, &error["code"]), (409, &json!("TOPIC_ALREADY_EXISTS")));
    api.create_topic("audit", 1).await;
    api.create_topic("Other-Orders", 2).await;
    api.post("/topics/audit/records", json!({"records": [{"value": "x"}]})).await;

    for (query, names) in [
        ("", json!(["Other-Orders", "audit", "orders"])),
        ("search=ORDERS&sort=partitions", json!(["orders", "Other-Orders"])),
        ("sort=size&per_page=1", json!(["audit"])),
        ("per_page=2&page=2", json!(["orders"])),
        ("unhealthy=true", json!([])),
    ] {
        let list = api.get(&format!("/topics?{query}")).await;
        assert_eq!(column(&list["items"], "/name"), names, "{query}");
    }
    let audit = api.get("/topics/audit").await;
    assert_eq!((&audit["records"], &audit["replication_factor"]), (&json!(1), &json!(3)));
    assert!(audit["size_bytes"].as_u64().unwrap() > 0);

    api.post("/topics/orders/partitions", json!({"count": 4})).await;
    let partitions = api.get("/topics/orders/partitions?per_page=3&page=2").await;
    assert_eq!(column(&partitions["items"], "/partition"), json!([3]));
    let change = json!({"configs": {"retention.ms": null, "cleanup.policy": "compact"}});
    api.ok("PATCH", "/topics/orders/configs", change).await;
    let configs = api.get("/topics/orders/configs").await;
    let set = configs["items"].as_array().unwrap().iter();
    let set: Vec<_> = set.filter(|one| one["is_set"] == true).collect();
    assert_eq!(
        (set.len(), &set[0]["value"], &set[0]["default"]),
        (1, &json!("compact"), &json!("delete"))
    );

    let compact = json!({"configs": {"cleanup.policy": "compact"}});
    api.ok("PATCH", "/topics/audit/configs", compact).await;
    let audit = api.get("/topics/audit").await;
    assert!(audit["compacted"] == true && audit["records"] == 1, "{audit}");

    api.ok("DELETE", "/topics/orders", Value::Null).await;
    let deep = (0..200).fold(json!(1), |inner, _| json!([inner]));
    for (method, path, body, expected) in [
        ("GET", "/topics/orders", Value::Null, 404),
        ("POST", "/topics/orders/records", json!({"records": [{}]}), 404),
        ("GET", "/topics?per_page=1001", Value::Null, 400),
        ("GET", "/topics?serch=a", Value::Null, 400),
        ("PUT", "/topics", json!({}), 405),
        ("GET", "/nothing", Value::Null, 404),
        ("POST", "/topics", json!({"name": "a b"}), 400),
        ("POST", "/topics", json!({"name": "a", "partition": 3}), 400),
        ("POST", "/topics", json!({"name": "a", "configs": {"k": deep}}), 400),
        ("POST", "/topics", json!({"name": "a".repeat(40_000)}), 400),
        ("PATCH", "/topics/audit/configs", json!({"configs": {"retention.ms": "x"}}), 400),
    ] {
        assert_eq!(api.status(method, path, body).await, expected, "{method} {path}");
    }
    assert_eq!(api.get("/topics").await["total"], 2);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_overview_and_the_trees_show_a_node_that_is_down_or_of_an_older_release() {
    let (mut nodes, apis) = cluster(Node::builder()).await;
    let api = &apis[0];
    api.create_topic("orders", 3).await;
    let overview = api.until("/overview", "/health/status", json!("healthy")).await;
    assert_eq!(column(&overview["nodes"], "/state"), json!(["up", "up", "up"]));
    assert_eq!(column(&overview["nodes"], "/leaders"), json!([1, 1, 1]));
    let node = api.get("/nodes/2").await;
    assert!(node["log_dirs"][0]["path"].is_string() && node["configs"][0]["name"].is_string());
    let trees = api.get("/actors?search=orders-0").await;
    let replica = "/tree/children/0/children/0/children/0/children/0";
    let path = "Roles/Broker/Replicas/orders-0";
    assert_eq!(column(&trees["nodes"], &format!("{replica}/path")), json!([path, path, path]));
    let roles = column(&trees["nodes"], &format!("{replica}/role"));
    assert_eq!(roles.to_string().matches("leader").count(), 1);

    nodes[1].handle().mesh.unregister("console");
    let overview = api.get("/overview").await;
    assert_eq!(overview["health"]["status"], "healthy");
    assert_eq!(overview["nodes"][1]["state"], "up");
    let records = api.get("/topics/orders/records").await;
    for resource in [overview, records] {
        let warning = resource["warnings"][0].as_str().unwrap();
        assert!(warning.starts_with("node 2 runs a release without"), "{warning}");
    }

    nodes.pop().unwrap().abandon().await;
    let overview = api.until("/overview", "/health/problems/0/kind", json!("node_down")).await;
    let summary = overview["health"]["summary"].as_str().unwrap();
    assert!(summary.starts_with("Node 3 is down."), "{summary}");
    assert_eq!(overview["nodes"][2]["state"], "down");
    let trees = api.get("/actors").await;
    assert_eq!(column(&trees["nodes"], "/tree/state"), json!(["running", null, null]));
    assert_eq!(trees["nodes"][2]["error"], "node 3 cannot be reached");
    api.until("/topics?unhealthy=true", "/items/0/under_replicated", json!(3)).await;
    stop(nodes).await;
}
