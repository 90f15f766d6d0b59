//! Load on a broker with default limits, and the two versions of MQTT.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// Publishes `count` numbers of 100 bytes with QoS 1, at `rate` a second.
async fn publish_steadily(broker: &Mosquitto, rate: u64, count: u64) {
    let (mut input, mut output) =
        TcpStream::connect(("127.0.0.1", broker.port)).await.unwrap().into_split();
    let sending = async {
        output.write_all(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0").await?;
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        for numbers in Vec::from_iter(0..count).chunks(rate as usize / 100) {
            let packet = |number: &u64| {
                let id = ((number % 65_535 + 1) as u16).to_be_bytes();
                [&b"\x32\x71\0\x09sensors/a"[..], &id, format!("{number:100}").as_bytes()].concat()
            };
            ticks.tick().await;
            output.write_all(&Vec::from_iter(numbers.iter().map(packet)).concat()).await?;
        }
        Ok(())
    };
    let mut acknowledgements = vec![0; 4 * (1 + count as usize)];
    tokio::try_join!(sending, input.read_exact(&mut acknowledgements)).unwrap();
}

/// Also the benchmark: `ODEON_MQTT_RATE` sets the messages a second.
#[tokio::test]
#[ignore = "needs servers"]
async fn a_steady_load_arrives_complete_and_in_order() {
    let rate = std::env::var("ODEON_MQTT_RATE").map_or(500, |rate| rate.parse().unwrap());
    let (broker, odeon) = tokio::join!(Mosquitto::start_with(&[], None), Odeon::start());
    odeon.create_topic("t", 1).await;
    subscribe(&odeon, config(broker.port, json!({}))).await;
    let (start, count) = (Instant::now(), rate * 10);
    publish_steadily(&broker, rate, count).await;
    let published = start.elapsed();
    assert!(!broker.process.log().contains("being dropped"));
    wait_until("the last commit", async || {
        odeon.offsets("source").await[0]["offset"]["messages"] == count
    })
    .await;
    let (committed, has_warned) = (start.elapsed(), odeon.log().contains("throughput limit"));
    let result = format!(
        "{count} messages published in {published:.2?}, committed in {committed:.2?}; warning: {has_warned}\n"
    );
    // The test runner does not capture this.
    std::io::Write::write_all(&mut std::io::stderr(), result.as_bytes()).unwrap();
    assert!(numbers(&odeon.consume_all("t").await).into_iter().eq(0..count));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn messages_that_the_broker_withholds_at_a_full_socket_arrive_after_a_reconnection() {
    let (broker, odeon) = tokio::join!(Mosquitto::start_with(&[], None), Odeon::start());
    subscribe(&odeon, config(broker.port, json!({}))).await;
    let signal = |name| odeon_launcher::send_signal(odeon.nodes[0].pid(), name);
    let lines: String = (0..6_000).map(|number| format!("{number:2000}\n")).collect();
    signal("STOP");
    publish_with(&broker, "sensors/a", &lines, &["-q", "1"]);
    signal("CONT");
    assert!(broker.process.log().contains("being dropped"));
    assert_eq!(wait_all_below(&odeon, 6_000).await.len(), 6_000);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn without_mqtt_5_the_source_warns_about_its_limit_and_about_dropped_messages() {
    let (broker, odeon) = tokio::join!(Mosquitto::start_with(&[], None), Odeon::start());
    let (front, port) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), broker.port);
    let source = config(front.local_addr().unwrap().port(), json!({}));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = front.accept().await {
            let mut login = [0; 100];
            let length = client.read(&mut login).await.unwrap();
            if login[8] == 5 {
                client.write_all(&[0x20, 2, 0, 1]).await.unwrap();
                continue;
            }
            let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            server.write_all(&login[..length]).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    subscribe(&odeon, source).await;
    assert_eq!(odeon.offsets("source").await[0]["offset"]["version"], "3.1.1");
    publish_steadily(&broker, 300_000, 3_000).await;
    odeon.consume("t", 1_000).await;
    publish(&broker, "1", 0..1);
    wait_until("the warning about a gap", async || odeon.log().contains("skipped packet ids"))
        .await;
    assert!(odeon.log().contains("at its throughput limit"));
}
