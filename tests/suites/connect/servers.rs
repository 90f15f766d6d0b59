//! What the worker offers connectors that talk to a server: validation that connects, progress and counters.

use std::sync::atomic::{AtomicBool, Ordering};

use odeon_connect::{ConfigError, Plugin, Source, SourceBatch, TaskContext};

use super::*;

static SERVER_IS_UP: AtomicBool = AtomicBool::new(false);

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Remote {
    password: odeon_connect::Password,
}

impl Source for Remote {
    const NAME: &str = "Remote";
    type Config = Self;

    async fn check(config: Self, task: &TaskContext) -> Vec<ConfigError> {
        let message =
            format!("{} cannot log in with {}", task.connector(), config.password.expose());
        let errors =
            (!SERVER_IS_UP.load(Ordering::SeqCst)).then(|| ConfigError::new("password", message));
        errors.into_iter().collect()
    }

    async fn open(config: Self, task: &TaskContext) -> odeon_connect::Result<Self> {
        task.set_problems(vec!["users is left out".to_owned()]);
        task.set_progress("snapshot of orders");
        task.count_event("zero dates", 2);
        Ok(config)
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        Ok(SourceBatch::new())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_or_changed_configuration_needs_its_server() {
    let bench = Bench::start(Node::builder().plugin(Plugin::source::<Remote>())).await;
    let put = async |config| bench.api.send("PUT", "/connectors/a/config", config).await;
    let config = json!({"connector.class": "Remote", "password": "first-secret"});
    let rejected = put(config.clone()).await;
    assert_eq!(rejected.status, 400);
    assert!(rejected.body["message"].as_str().unwrap().contains("a cannot log in with [hidden]"));

    SERVER_IS_UP.store(true, Ordering::SeqCst);
    assert_eq!(put(config.clone()).await.status, 201);
    let details = bench.api.until("a", |details| !details["tasks"][0]["progress"].is_null()).await;
    assert_eq!(details["tasks"][0]["progress"], "snapshot of orders");
    assert_eq!(details["tasks"][0]["problems"][0], "users is left out");

    SERVER_IS_UP.store(false, Ordering::SeqCst);
    assert_eq!(put(config).await.status, 200);
    bench.api.until("a", |details| details["tasks"][0]["counts"] == json!({"zero dates": 2})).await;
    let mut changed = json!({"connector.class": "Remote", "password": "second-secret"});
    assert_eq!(put(changed.clone()).await.status, 400);
    changed["odeon.validate.connection"] = json!(false);
    assert_eq!(put(changed).await.status, 200);
    bench.node.stop().await;
}
