//! The MQTT source and sink against Mosquitto.

mod sink;
mod throughput;
mod validation;

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::*;

/// A broker that logs every packet.
async fn start(lines: &[&str]) -> (Mosquitto, Odeon) {
    let lines = [&["log_type all"], lines].concat();
    tokio::join!(Mosquitto::start_with(&lines, None), Odeon::start())
}

/// A source from `sensors/#` to the topic `t`, with `changes`.
pub(crate) fn config(port: u16, changes: Value) -> Value {
    let base = json!({
        "connector.class": "io.confluent.connect.mqtt.MqttSourceConnector",
        "mqtt.server.uri": format!("tcp://127.0.0.1:{port}"),
        "mqtt.topics": "sensors/#",
        "kafka.topic": "t",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.converters.ByteArrayConverter",
        "confluent.topic.bootstrap.servers": "unused",
    });
    merged(base, changes)
}

/// Publishes each line as a message, and returns when the broker has them all.
fn publish_with(broker: &Mosquitto, topic: &str, lines: &str, args: &[&str]) {
    let input = std::fs::File::open(broker.directory.write("messages", lines)).unwrap();
    let mut command = Command::new(installed("mosquitto/bin/mosquitto_pub"));
    command.args(["-h", "127.0.0.1", "-p", &broker.port.to_string(), "-t", topic, "-l"]);
    run(command.args(args).stdin(input));
}

pub(crate) fn publish(broker: &Mosquitto, qos: &str, numbers: Range<u64>) {
    let lines: String = numbers.map(|number| format!("{number}\n")).collect();
    publish_with(broker, "sensors/a", &lines, &["-q", qos]);
}

/// How often the broker has logged `event` for the connector `source`.
fn logged(broker: &Mosquitto, event: &str) -> usize {
    broker.process.log().matches(&format!("{event} odeon-source (")).count()
}

async fn wait_logged(broker: &Mosquitto, event: &str, count: usize) {
    wait_until(&format!("{count} times {event}"), async || logged(broker, event) >= count).await;
}

/// Creates or changes the connector `source`, and waits until it has committed its subscription.
pub(crate) async fn subscribe(odeon: &Odeon, config: Value) {
    let filters = Value::from_iter(config["mqtt.topics"].as_str().unwrap().split(','));
    odeon.create("source", config).await;
    wait_for("the subscription", async || match &*odeon.offsets("source").await {
        [position] if position["offset"]["subscriptions"] == filters => Ok(()),
        _ => Err(odeon.status("source").await),
    })
    .await;
}

fn numbers(events: &[Event]) -> Vec<u64> {
    events.iter().map(|event| event.value.as_u64().unwrap()).collect()
}

/// Waits until each number below `end` is in the topic, once or more.
pub(crate) async fn wait_all_below(odeon: &Odeon, end: u64) -> Vec<Event> {
    odeon
        .consume_until("t", |events| BTreeSet::from_iter(numbers(events)) == (0..end).collect())
        .await
}

#[tokio::test]
#[ignore = "needs servers"]
async fn messages_of_every_qos_arrive_in_order_with_their_topic_and_flags() {
    let (broker, odeon) = start(&[]).await;
    publish_with(&broker, "sensors/retained", "0\n", &["-q", "1", "-r"]);
    subscribe(&odeon, config(broker.port, json!({"mqtt.qos": "2"}))).await;
    publish_with(&broker, "other", "99\n", &["-q", "1"]);
    for (qos, numbers) in [("0", 1..100), ("1", 100..200), ("2", 200..300)] {
        publish(&broker, qos, numbers.clone());
        odeon.consume("t", numbers.end as usize).await;
    }
    wait_logged(&broker, "Received PUBCOMP from", 100).await;
    let events = odeon.consume_all("t").await;
    assert_eq!(numbers(&events), Vec::from_iter(0..300));
    let summary = |index: usize| {
        let Event { key, headers, .. } = &events[index];
        json!([key, headers["mqtt.qos"], headers["mqtt.retained"], headers["mqtt.duplicate"]])
    };
    assert_eq!(summary(0), json!(["sensors/retained", 1, true, false]));
    assert_eq!(summary(1), json!(["sensors/a", 0, false, false]));
    assert_eq!(summary(299), json!(["sensors/a", 2, false, false]));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_message_is_acknowledged_only_after_its_commit_and_survives_a_kill() {
    let (broker, mut odeon) = start(&[]).await;
    let source =
        config(broker.port, json!({"mqtt.qos": "2", "mqtt.keepalive.interval.seconds": "5"}));
    subscribe(&odeon, source.clone()).await;
    let slow_commits = json!({
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "600000",
        "producer.override.transaction.timeout.ms": "900000",
    });
    odeon.create("source", merged(source.clone(), slow_commits)).await;
    wait_until("the second subscription", async || {
        broker.process.log().matches("Sending SUBACK to odeon-source\n").count() >= 2
    })
    .await;
    publish(&broker, "1", 0..5);
    publish(&broker, "2", 5..10);
    wait_logged(&broker, "Sending PUBLISH to", 10).await;
    // Two pings later, the task has read the messages and sent whatever it would send for them.
    let pings = || broker.process.log().matches("Received PINGREQ from odeon-source").count();
    let before = pings();
    wait_until("two pings", async || pings() >= before + 2).await;
    assert_eq!(
        logged(&broker, "Received PUBACK from") + logged(&broker, "Received PUBREC from"),
        0
    );

    odeon.nodes[0].kill();
    publish(&broker, "1", 10..15);
    odeon.restart(0).await;
    odeon.create("source", source).await;
    let events = wait_all_below(&odeon, 15).await;
    assert_eq!(events[0].headers["mqtt.duplicate"], true);
    wait_logged(&broker, "Received PUBACK from", 10).await;
    wait_logged(&broker, "Received PUBCOMP from", 5).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_connection_that_is_lost_before_the_acknowledgement_repeats_messages_and_loses_none() {
    let (broker, odeon) = start(&[]).await;
    let proxy = Proxy::to(broker.port).await;
    subscribe(&odeon, config(proxy.port, json!({}))).await;
    proxy.block_requests_after(0);
    publish(&broker, "1", 0..10);
    odeon.consume("t", 10).await;
    proxy.reject();
    let trace = odeon.wait_state("source", "FAILED").await;
    assert!(trace.contains("MQTT broker at 127.0.0.1"), "{trace}");
    publish(&broker, "1", 10..50);
    proxy.heal();
    let events = wait_all_below(&odeon, 50).await;
    assert_eq!(numbers(&events), Vec::from_iter((0..10).chain(0..50)));
    // No acknowledgement of the first connection is sent on the second.
    wait_logged(&broker, "Received PUBACK from", 50).await;
    odeon.stop_connector("source").await;
    assert_eq!(logged(&broker, "Received PUBACK from"), 50);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_unresponsive_broker_fails_the_task_until_it_responds() {
    let (broker, odeon) = start(&[]).await;
    let proxy = Proxy::to(broker.port).await;
    subscribe(&odeon, config(proxy.port, json!({"mqtt.keepalive.interval.seconds": "5"}))).await;
    proxy.block();
    let trace = odeon.wait_state("source", "FAILED").await;
    assert!(trace.contains("no response"), "{trace}");
    publish(&broker, "1", 0..3);
    proxy.heal();
    wait_all_below(&odeon, 3).await;
    odeon.wait_state("source", "RUNNING").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_session_survives_an_orderly_broker_restart_and_its_loss_fails_the_task() {
    let (mut broker, mut odeon) = start(&["persistence true"]).await;
    subscribe(&odeon, config(broker.port, json!({}))).await;
    broker.process.stop().await;
    broker.restart().await;
    publish(&broker, "1", 0..3);
    wait_all_below(&odeon, 3).await;

    broker.process.kill();
    std::fs::remove_file(broker.directory.file("mosquitto.db")).unwrap();
    broker.restart().await;
    let trace = odeon.wait_fatal("source").await;
    assert!(trace.contains("has lost the session \"odeon-source\""), "{trace}");
    publish(&broker, "1", 3..6);
    odeon.stop_connector("source").await;
    odeon.restart(0).await;
    odeon.resume_connector("source").await;
    assert_eq!(odeon.wait_fatal("source").await, trace);
    let (key, value) = trace.rsplit(' ').next().unwrap().split_once('=').unwrap();
    odeon.create("source", config(broker.port, json!({key: value}))).await;
    wait_all_below(&odeon, 6).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_filter_that_is_removed_is_unsubscribed() {
    let (broker, odeon) = start(&[]).await;
    subscribe(&odeon, config(broker.port, json!({"mqtt.topics": "old,sensors/+"}))).await;
    subscribe(&odeon, config(broker.port, json!({"mqtt.topics": "sensors/+"}))).await;
    publish_with(&broker, "old", "99\n", &["-q", "1"]);
    publish(&broker, "1", 0..1);
    assert_eq!(numbers(&odeon.consume("t", 1).await), [0]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_oversized_message_fails_the_task_or_becomes_a_dead_letter() {
    let (broker, odeon) = start(&[]).await;
    let strict = config(broker.port, json!({}));
    subscribe(&odeon, strict.clone()).await;
    let lines = format!("{}\n{}\n", "x".repeat(3_000_000), "y".repeat(1_000_000));
    publish_with(&broker, "sensors/large", &lines, &["-q", "1"]);
    let trace = odeon.wait_fatal("source").await;
    assert!(trace.contains("3000000 bytes, more than mqtt.max.message.bytes"), "{trace}");

    let tolerant = json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.topic.replication.factor": "1",
    });
    odeon.create("source", merged(strict, tolerant)).await;
    assert_eq!(odeon.consume("t", 1).await[0].raw.value.as_ref().unwrap().len(), 1_000_000);
    assert_eq!(odeon.consume("dead", 1).await[0].key, "sensors/large");
    wait_logged(&broker, "Received PUBACK from", 2).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_lost_session_does_not_stop_a_task_that_only_warns_or_has_a_clean_session() {
    let (mut broker, odeon) = start(&[]).await;
    subscribe(&odeon, config(broker.port, json!({"mqtt.behavior.on.lost.session": "warn"}))).await;
    let clean = json!({"mqtt.clean.session.enabled": "true", "kafka.topic": "clean"});
    odeon.create("clean", config(broker.port, clean)).await;
    wait_until("the clean subscription", async || !odeon.offsets("clean").await.is_empty()).await;
    broker.restart().await;
    // A retained message reaches the tasks whenever they subscribe again.
    publish_with(&broker, "sensors/a", "0\n", &["-q", "1", "-r"]);
    wait_all_below(&odeon, 1).await;
    assert_eq!(numbers(&odeon.consume("clean", 1).await), [0]);
    assert_eq!(odeon.log().matches("lost the source's session").count(), 1);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mqtt_scenarios() {
    use crate::scenarios::{Server, run};
    run("mqtt", Server::Mqtt(Mosquitto::start_with(&[], None).await)).await;
}
