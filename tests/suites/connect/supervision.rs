//! Connectors that misbehave, beside one that does not.

use std::sync::atomic::{AtomicBool, Ordering};

use odeon_connect::{ConnectError, Sink, SinkRecord, Source, SourceBatch, TaskContext};
use odeon_kernel::supervisor::{ChildState, SupervisionNode};

use super::*;

/// Set when the test is over, so that the abandoned threads end.
static RELEASED: AtomicBool = AtomicBool::new(false);

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Unruly {
    fault: String,
}

impl Source for Unruly {
    const NAME: &str = "Unruly";
    type Config = Self;

    fn validate(
        config: &Self,
        _: &odeon_connect::Access,
    ) -> Result<(), odeon_connect::ConfigError> {
        assert!(config.fault != "validate", "in validate");
        Ok(())
    }

    async fn open(config: Self, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(config)
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        while !RELEASED.load(Ordering::Relaxed) {
            match &*self.fault {
                "panic" => panic!("in poll"),
                "block" => std::thread::sleep(Duration::from_millis(100)),
                "spin" => std::hint::spin_loop(),
                "hang" => std::future::pending().await,
                _ => return Err(ConnectError::fatal("the slot is gone")),
            }
        }
        Ok(SourceBatch::new())
    }
}

pub(super) async fn task_actor(node: &Node, name: &str) -> SupervisionNode {
    let mut at = node.supervisor().tree(100, TIMEOUT).await.unwrap();
    for step in ["Edge", "Connect", "Tasks", &format!("ConnectorWorker {name}")] {
        at = at.children.into_iter().find(|child| *child.name == *step).expect(step);
    }
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_that_panic_block_spin_or_hang_fail_alone_and_say_why() {
    let bench =
        Bench::start(Node::builder().plugin(counter()).plugin(Plugin::source::<Unruly>())).await;
    let api = &bench.api;
    api.put("healthy", json!({"connector.class": "Counter"})).await;
    let config = |fault: &str| {
        // Printing a backtrace can take seconds, and must not count as a blocked call.
        let timeout_ms = if fault == "panic" { 60_000 } else { 500 };
        json!({
            "connector.class": "Unruly", "fault": fault,
            "odeon.call.timeout.ms": timeout_ms, "errors.retry.delay.max.ms": 25,
        })
    };
    let cases = [
        ("panic", "in poll (gave up after 10 crashes in a row)", false),
        ("block", "the connector has blocked 3 threads", false),
        ("spin", "the connector has blocked 3 threads", false),
        ("hang", "poll did not return within 500 ms", true),
        ("fatal", "the slot is gone", false),
    ];
    for (fault, _, _) in cases {
        api.put(fault, config(fault)).await;
    }
    for (fault, trace, is_retrying) in cases {
        let is_final = |task: &Value| {
            task["retrying"] == is_retrying
                && task["trace"].as_str().is_some_and(|text| text.contains(trace))
        };
        assert_eq!(api.until_task(fault, is_final).await["state"], "FAILED");
    }
    let rejected = api.send("PUT", "/connectors/v/config", config("validate")).await;
    assert!(
        rejected.body["message"].as_str().unwrap().contains("panicked while it validated"),
        "{}",
        rejected.body
    );

    // The abandoned threads still block and spin.
    bench.produce("other", &["a"]).await;
    let written = assert_counts(&bench.client, "healthy-0", 1).await;
    assert_counts(&bench.client, "healthy-0", written + 5).await;
    assert_eq!(task_actor(&bench.node, "healthy-0").await.restarts, 0);
    let panicked = task_actor(&bench.node, "panic-0").await;
    assert_eq!((panicked.state, panicked.restarts), (ChildState::Failed, 9));

    RELEASED.store(true, Ordering::Relaxed);
    let restarted = api
        .send("POST", "/connectors/panic/restart?includeTasks=true&onlyFailed=true", Value::Null)
        .await;
    assert_eq!(
        (restarted.status, &restarted.body["tasks"][0]["state"]),
        (202, &json!("RESTARTING"))
    );
    api.until_task("panic", |task| task["state"] == "RUNNING").await;
    bench.node.stop().await;
}

static IS_DOWN: AtomicBool = AtomicBool::new(true);

/// Accepts records, and cannot flush them while its target is down.
struct Outage;

impl Sink for Outage {
    const NAME: &str = "Outage";
    type Config = NoKeys;

    async fn open(_: NoKeys, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self)
    }

    async fn put(&mut self, _: &[SinkRecord]) -> odeon_connect::Result<()> {
        Ok(())
    }

    async fn flush(
        &mut self,
        offsets: odeon_connect::Offsets,
    ) -> odeon_connect::Result<odeon_connect::Offsets> {
        match IS_DOWN.load(Ordering::Relaxed) {
            true => Err(std::io::Error::other("connection refused"))?,
            false => Ok(offsets),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_cannot_write_stays_failed_commits_nothing_and_resumes_by_itself() {
    let bench = Bench::start(Node::builder().plugin(Plugin::sink::<Outage>())).await;
    bench.produce("t", &["a", "b"]).await;
    bench
        .api
        .put(
            "s",
            json!({"connector.class": "Outage", "topics": "t", "errors.retry.delay.max.ms": 100}),
        )
        .await;
    bench.api.until_task("s", |task| task["state"] == "FAILED").await;
    let is_retried = |details: &Value| {
        let task = &details["tasks"][0];
        assert_eq!(
            (&task["state"], &task["trace"]),
            (&json!("FAILED"), &json!("connection refused"))
        );
        task["restarts"].as_u64() > Some(5) && details["lag"] == 2
    };
    bench.api.until("s", is_retried).await;
    IS_DOWN.store(false, Ordering::Relaxed);
    let details = bench
        .api
        .until("s", |details| details["lag"] == 0 && details["tasks"][0]["state"] == "RUNNING")
        .await;
    assert_eq!(details["tasks"][0]["last_error"], "connection refused");
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_any_of_connects_actors_loses_and_repeats_nothing() {
    let bench = Bench::start(Node::builder().plugin(counter())).await;
    bench.api.put("c", json!({"connector.class": "Counter"})).await;
    let mut written = assert_counts(&bench.client, "c-0", 2).await;
    for actor in ["/Tasks/ConnectorWorker c-0", "/Membership", "/Tasks", ""] {
        let path = format!("Edge/Connect{actor}");
        until(async || {
            bench
                .node
                .supervisor()
                .kill(&path, TIMEOUT)
                .await
                .unwrap_or(false)
                .then_some(())
                .ok_or(&path)
        })
        .await;
        written = assert_counts(&bench.client, "c-0", written + 15).await;
    }
    bench.node.stop().await;
}
