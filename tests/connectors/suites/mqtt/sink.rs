//! The MQTT sink, read by `mosquitto_sub`.

use super::validation::assert_rejected;
use super::*;

/// A sink from the topic `t` to `out/t`, with `changes`.
fn config(port: u16, changes: Value) -> Value {
    let base = json!({
        "connector.class": "io.confluent.connect.mqtt.MqttSinkConnector",
        "mqtt.server.uri": format!("tcp://127.0.0.1:{port}"),
        "topics": "t",
        "key.converter": "StringConverter",
        "value.converter": "ByteArrayConverter",
        "transforms": "route",
        "transforms.route.type": "RegexRouter",
        "transforms.route.regex": "(.*)",
        "transforms.route.replacement": "out/$1",
    });
    merged(base, changes)
}

/// A client with a persistent session, which reconnects by itself.
struct Subscriber(Process);

impl Subscriber {
    async fn start(broker: &Mosquitto) -> Self {
        let subscriptions = || broker.process.log().matches("Sending SUBACK to reader").count();
        let before = subscriptions();
        let mut process =
            Process::new(&installed("mosquitto/bin/mosquitto_sub"), broker.directory.path());
        let options = format!("-h 127.0.0.1 -p {} -t out/t -q 1 -c -i reader", broker.port);
        process.add_args(options.split(' ')).spawn();
        wait_until("the subscription", async || subscriptions() > before).await;
        Self(process)
    }

    /// Waits for the message `last`, and returns all that have arrived.
    async fn wait_for(&self, last: u64) -> Vec<u64> {
        wait_for(&format!("the message {last}"), async || {
            let numbers: Vec<u64> =
                self.0.log().lines().filter_map(|line| line.parse().ok()).collect();
            if numbers.contains(&last) { Ok(numbers) } else { Err(numbers.len()) }
        })
        .await
    }
}

async fn produce(odeon: &Odeon, numbers: Range<u64>) {
    odeon.produce("t", numbers.map(|number| (Value::Null, json!(number)))).await;
}

/// Waits until the proxy has passed on `bytes` more of the sink's messages, and holds back the rest.
async fn produce_and_stall(odeon: &Odeon, proxy: &Proxy, numbers: Range<u64>, bytes: u64) {
    let limit = proxy.request_bytes() + bytes;
    proxy.block_requests_after(limit);
    produce(odeon, numbers).await;
    wait_until("the stall", async || proxy.request_bytes() >= limit).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn records_arrive_once_and_in_order_with_every_qos_and_version() {
    let (broker, odeon) = start(&["max_inflight_messages 3", "max_queued_messages 0"]).await;
    let subscriber = Subscriber::start(&broker).await;
    odeon.create_topic("t", 1).await;
    let mut end = 0;
    for version in ["5", "3.1.1"] {
        for qos in ["0", "1", "2"] {
            let changes = json!({"mqtt.qos": qos, "mqtt.protocol.version": version, "mqtt.retained.enabled": qos == "2"});
            odeon.create("sink", config(broker.port, changes)).await;
            odeon.resume_connector("sink").await;
            odeon.produce("t", [(json!("tombstone"), Value::Null)]).await;
            produce(&odeon, end..end + 100).await;
            end += 100;
            assert_eq!(subscriber.wait_for(end - 1).await, Vec::from_iter(0..end));
            odeon.wait_caught_up("sink").await;
            odeon.stop_connector("sink").await;
        }
    }
    assert!(odeon.log().contains("the MQTT sink uses MQTT 3.1.1"));
    for flags in ["q0, r0", "q1, r0", "q2, r1"] {
        let event = format!("Received PUBLISH from odeon-sink-sink (d0, {flags}");
        assert_eq!(broker.process.log().matches(&event).count(), 200, "{flags}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn no_record_is_lost_through_kills_of_the_node_and_of_the_broker() {
    let (mut broker, mut odeon) = start(&["persistence true", "max_queued_messages 0"]).await;
    // An orderly stop saves the subscriber's session, so that it outlasts the kills.
    let subscriber = Subscriber::start(&broker).await;
    broker.process.stop().await;
    broker.restart().await;
    let proxy = Proxy::to(broker.port).await;
    odeon.create_topic("t", 1).await;
    for (round, qos) in (0..).zip(["1", "2"]) {
        let changes =
            json!({"mqtt.qos": qos, "mqtt.retained.enabled": "false", "max.retry.time.ms": "1000"});
        odeon.create("sink", config(proxy.port, changes)).await;
        let first = 1_000 * round;
        produce_and_stall(&odeon, &proxy, first..first + 500, 3_000).await;
        odeon.nodes[0].kill();
        proxy.cut();
        proxy.heal();
        odeon.restart(0).await;
        subscriber.wait_for(first + 499).await;
        odeon.wait_caught_up("sink").await;

        // Mosquitto itself would lose what it has acknowledged and not delivered, so the stall is in the first message.
        produce_and_stall(&odeon, &proxy, first + 500..first + 1_000, 5).await;
        broker.process.kill();
        proxy.reject();
        let trace = odeon.wait_state("sink", "FAILED").await;
        assert!(trace.contains("MQTT broker at 127.0.0.1"), "{trace}");
        broker.restart().await;
        proxy.heal();
        let mut seen = BTreeSet::new();
        let mut numbers = subscriber.wait_for(first + 999).await;
        numbers.retain(|number| seen.insert(*number));
        assert_eq!(numbers, Vec::from_iter(0..first + 1_000));
        odeon.wait_caught_up("sink").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_lost_or_idle_connection_is_replaced_without_a_failure() {
    let (broker, odeon) = start(&[]).await;
    let (subscriber, proxy) = tokio::join!(Subscriber::start(&broker), Proxy::to(broker.port));
    odeon.create_topic("t", 1).await;
    odeon.create("sink", config(proxy.port, json!({"mqtt.keepalive.interval.seconds": "2"}))).await;
    produce_and_stall(&odeon, &proxy, 0..200, 1_000).await;
    proxy.cut();
    proxy.heal();
    subscriber.wait_for(199).await;
    let timeouts = || broker.process.log().matches("odeon-sink-sink has exceeded timeout").count();
    let before = timeouts();
    wait_until("the idle connection to end", async || timeouts() > before).await;
    produce(&odeon, 200..201).await;
    assert_eq!(BTreeSet::from_iter(subscriber.wait_for(200).await), (0..201).collect());
    assert!(!odeon.log().contains("failed to publish"), "{}", odeon.log());
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_message_that_is_too_large_fails_the_task_or_becomes_a_dead_letter() {
    let (broker, odeon) = start(&["message_size_limit 100", "max_packet_size 1000"]).await;
    let subscriber = Subscriber::start(&broker).await;
    odeon.create_topic("t", 1).await;
    let values = [json!(0), json!("x".repeat(2_000)), json!(1), json!("x".repeat(200)), json!(2)];
    odeon.produce("t", values.map(|value| (Value::Null, value))).await;
    odeon.create("sink", config(broker.port, json!({}))).await;
    let trace = odeon.wait_fatal("sink").await;
    assert!(trace.contains("offset 1 of t-0") && trace.contains("at most 1000"), "{trace}");
    let tolerant = json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.topic.replication.factor": "1",
    });
    odeon.create("sink", config(broker.port, tolerant)).await;
    assert_eq!(subscriber.wait_for(2).await, [0, 1, 2]);
    assert_eq!(odeon.consume("dead", 2).await.len(), 2);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn what_the_broker_forbids_fails_validation_or_the_task_and_drops_no_record() {
    let directory = Scratch::new();
    let acl = directory.write("acl", "topic readwrite out/#\n");
    directory.give_to_server();
    let (broker, odeon) =
        start(&[&format!("acl_file {acl}"), "max_qos 1", "retain_available false"]).await;
    let subscriber = Subscriber::start(&broker).await;
    let changes = json!({"name": "sink", "mqtt.retained.enabled": "false", "errors.tolerance": "all", "max.retry.time.ms": "0"});
    let valid = config(broker.port, changes);
    for (key, value, expected) in
        [("mqtt.qos", "2", "only QoS 1"), ("mqtt.retained.enabled", "true", "does not retain")]
    {
        assert_rejected(&odeon, merged(valid.clone(), json!({key: value})), key, expected).await;
    }
    odeon.create_topic("t", 1).await;
    produce(&odeon, 0..3).await;
    odeon.create("sink", merged(valid.clone(), json!({"transforms": ""}))).await;
    let trace = odeon.wait_state("sink", "FAILED").await;
    assert!(
        trace.contains("offset 0 of t-0") && trace.contains("allow the user to publish"),
        "{trace}"
    );
    odeon.create("sink", valid).await;
    assert_eq!(subscriber.wait_for(2).await, [0, 1, 2]);
}
