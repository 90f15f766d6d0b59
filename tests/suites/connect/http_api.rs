//! Connectors whose API throttles, fails and rejects records.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_connect::{ConnectError, Reject};
use odeon_kernel::Rng;

use super::typed::create;
use super::*;

#[path = "../../../examples/http_connector.rs"]
#[expect(dead_code, reason = "only its sink runs here")]
mod example;

const TICKETS: u64 = 10_000;

fn is_invalid(number: &u64) -> bool {
    number % 1_000 == 777
}

/// Runs the example's sink, and kills its task after every 2,000 tickets, `kills` times. Returns the repeats.
async fn deliver_backlog(kills: usize) -> usize {
    let stored = Arc::new(Mutex::new(Vec::new()));
    let (target, rng) = (Arc::clone(&stored), Rng::from_seed(1));
    let mock = example::tests::mock(move |_, body| {
        let tickets: Vec<Value> = serde_json::from_str(body).unwrap();
        let numbers =
            Vec::from_iter(tickets.iter().map(|ticket| ticket["number"].as_u64().unwrap()));
        let status = match rng.below(20) {
            0 => 429,
            1 => 503,
            _ if numbers.len() > 300 => 413,
            _ if numbers.iter().any(is_invalid) => 400,
            _ => 200,
        };
        target.lock().unwrap().extend(numbers.into_iter().filter(|_| status == 200));
        (status, "")
    });
    let (http, url) = mock.unwrap();
    let bench = Bench::start(Node::builder().plugin(example::sink(http))).await;
    let producer = bench.client.producer(Default::default()).unwrap();
    let ticket = |number: u64| json!({"number": number}).to_string();
    for number in 0..TICKETS - 1 {
        drop(producer.enqueue(Record::to("t").value(ticket(number))).await.unwrap());
    }
    producer.send(Record::to("t").value(ticket(TICKETS - 1))).await.unwrap();
    let config = json!({
        "connector.class": "Archive", "topics": "t", "url": url,
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead",
    });
    create(&bench, "s", config).await;
    for kill in 1..=kills {
        until(async || {
            let count = stored.lock().unwrap().len();
            let task = "Edge/Connect/Tasks/ConnectorWorker s-0";
            let is_killed =
                count >= kill * 2_000 && bench.node.supervisor().kill(task, TIMEOUT).await.unwrap();
            is_killed.then_some(()).ok_or(count)
        })
        .await;
    }
    bench.api.until("s", |details| details["lag"] == 0).await;
    let dead = BTreeSet::from_iter(values(&consume(&bench.client, "dead", 10).await));
    assert_eq!(dead, (0..TICKETS).filter(is_invalid).map(ticket).collect());
    bench.node.stop().await;
    let (stored, mut seen) = (stored.lock().unwrap(), BTreeSet::new());
    let firsts = stored.iter().copied().filter(|number| seen.insert(*number));
    assert!(firsts.eq((0..TICKETS).filter(|number| !is_invalid(number))));
    stored.len() - seen.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_arrives_once_and_in_order_and_only_rejected_records_are_dead_letters() {
    assert_eq!(deliver_backlog(0).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_lose_nothing_of_a_backlog() {
    println!("{} repeats", deliver_backlog(4).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lasting_error_shows_or_times_out_and_a_rejection_stops_at_its_record() {
    static IS_DOWN: AtomicBool = AtomicBool::new(true);
    let sink = Plugin::sink_fn("Single", async |_: &(), numbers: Vec<u8>| match numbers[..] {
        [2] if IS_DOWN.load(Ordering::Relaxed) => Err(ConnectError::retriable("down")),
        [3] => Err(Reject::new("invalid").into()),
        [_] => Ok(()),
        _ => Err(ConnectError::fatal("the batch is too large")),
    });
    let bench = Bench::start(Node::builder().plugin(sink.max_batch(1))).await;
    bench.produce("t", &["1", "2", "3", "4"]).await;
    let mut config =
        json!({"connector.class": "Single", "topics": "t", "errors.retry.delay.max.ms": 25});
    create(&bench, "s", config.clone()).await;
    config["errors.retry.timeout"] = json!(100);
    create(&bench, "limited", config).await;
    let fails = async |name: &str, trace: &str, is_retrying: bool, lag: u64| {
        let is_expected = |details: &Value| {
            let task = &details["tasks"][0];
            task["trace"].to_string().contains(trace)
                && task["retrying"] == is_retrying
                && details["lag"] == lag
        };
        assert_eq!(bench.api.until(name, is_expected).await["tasks"][0]["state"], "FAILED");
    };
    fails("limited", "down (gave up after errors.retry.timeout)", false, 3).await;
    fails("s", "down", true, 3).await;
    IS_DOWN.store(false, Ordering::Relaxed);
    fails("s", "offset 2 of t-0", false, 2).await;
    bench.node.stop().await;
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Feed {
    url: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_function_gets_a_changed_secret() {
    let sink = Plugin::sink_fn("Login", async |to: &Feed, _: Vec<u8>| {
        (to.url == "new").then_some(()).ok_or(ConnectError::retriable("401"))
    });
    let secrets = TempDir::new().unwrap();
    let file = secrets.path().join("api");
    std::fs::write(&file, "url=old").unwrap();
    let class = "org.apache.kafka.common.config.provider.FileConfigProvider";
    let allowed = secrets.path().to_str().unwrap();
    let builder = Node::builder()
        .plugin(sink)
        .set("odeon.connect.config.providers", "file")
        .set("odeon.connect.config.providers.file.class", class)
        .set("odeon.connect.config.providers.file.param.allowed.paths", allowed);
    let bench = Bench::start(builder).await;
    bench.produce("t", &["1"]).await;
    let url = format!("${{file:{}:url}}", file.display());
    create(&bench, "s", json!({"connector.class": "Login", "topics": "t", "url": url})).await;
    bench.api.until_task("s", |task| task["trace"] == "401").await;
    std::fs::write(&file, "url=new").unwrap();
    bench.api.until("s", |details| details["lag"] == 0).await;
    bench.node.stop().await;
}

/// Writes its URL and its position, once in each run.
async fn start_feed() -> Bench {
    let source = Plugin::source_fn("Feed", async |feed: &Feed, last: &mut u64| {
        *last += 1;
        Ok(vec![odeon_connect::Keyed::new("key", format!("{}{last}", feed.url))])
    });
    let bench = Bench::start(Node::builder().plugin(source.position_depends_on(&["url"]))).await;
    let config =
        json!({"connector.class": "Feed", "topic": "t", "url": "a", "poll.interval.ms": 3_600_000});
    create(&bench, "s", config).await;
    consume(&bench.client, "t", 1).await;
    bench
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_url_stops_a_source_until_its_position_is_confirmed_or_reset() {
    let bench = start_feed().await;
    for (url, method, count, expected) in [("b", "PATCH", 2, "b2"), ("c", "DELETE", 3, "c1")] {
        bench.api.send("PATCH", "/connectors/s/config", json!({"url": url})).await;
        bench.api.until_task("s", |task| task["trace"].to_string().contains("value of url")).await;
        bench.api.send("PUT", "/connectors/s/stop", Value::Null).await;
        let offsets = bench.api.get("/connectors/s/offsets").await;
        until(async || {
            let response = bench.api.send(method, "/connectors/s/offsets", offsets.clone()).await;
            if response.status == 200 { Ok(()) } else { Err(response.body) }
        })
        .await;
        bench.api.send("PUT", "/connectors/s/resume", Value::Null).await;
        let last = consume(&bench.client, "t", count).await.pop().unwrap();
        assert_eq!(last.json::<String>().unwrap(), expected);
    }
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_built_in_sink_is_told_the_settings_that_read_a_functions_records() {
    let bench = start_feed().await;
    let mut config =
        json!({"connector.class": "FileStreamSink", "topics": "t", "file": bench.path("out")});
    let response = bench.api.send("PUT", "/connectors/file/config", config.clone()).await;
    assert_eq!(response.status, 400);
    config["value.converter"] = json!("JsonConverter");
    let named = bench.api.send("PUT", "/connectors/file/config", config.clone()).await;
    assert_eq!(named.body, response.body, "it expects schemas by default");
    let (_, advice) = response.body["message"].as_str().unwrap().split_once("; set ").unwrap();
    for (key, value) in advice.split(", ").map(|setting| setting.split_once('=').unwrap()) {
        config[key] = json!(value);
    }
    create(&bench, "file", config).await;
    bench.until_file_is("out", "a1\n").await;
    bench.node.stop().await;
}
