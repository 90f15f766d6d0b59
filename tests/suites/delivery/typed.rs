//! Typed consumers.

use std::sync::atomic::{AtomicBool, Ordering};

use odeon_client::{ClientError, ConsumedRecord, HandlerError, Reject, TypedConsumer};
use tokio::sync::Semaphore;

use super::*;

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);

pub(super) fn group() -> GroupConfig {
    GroupConfig {
        auto_commit_interval: Some(10 * MILLISECOND),
        heartbeat_interval: 50 * MILLISECOND,
        ..GroupConfig::for_topics("g", [TOPIC])
    }
}

/// Starts a consumer that reports each value before it handles it.
pub(super) async fn run<F>(
    consumer: TypedConsumer,
    handler: impl Fn(i64) -> F + Send + Sync + 'static,
) -> (Subscription, mpsc::UnboundedReceiver<i64>)
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let (sender, seen) = mpsc::unbounded_channel();
    let subscription = consumer.backoff(MILLISECOND, MILLISECOND).start(move |value| {
        sender.send(value).unwrap();
        handler(value)
    });
    (subscription.await.unwrap(), seen)
}

fn header<'a>(record: &'a ConsumedRecord, name: &str) -> &'a str {
    let header = record.headers.iter().find(|one| one.key == name).unwrap();
    str::from_utf8(header.value.as_ref().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_failure_becomes_a_dead_letter_after_its_retries() {
    let (_node, client) = start().await;
    let mut records: Vec<_> = (0..7)
        .map(|value| {
            number(0, value).key("k").header("a", "b").header("__consumer.errors.offset", "old")
        })
        .collect();
    records[4].value = Some("{".into());
    records[5].value = None;
    send_all(&client, records.clone()).await;
    let consumer =
        client.typed_consumer(group()).retries(1).timeout(20 * MILLISECOND).dead_letters("dead");
    let (subscription, mut seen) = run(consumer, async |value| match value {
        0 => Err("€".repeat(1_000_000).into()),
        1 => panic!("a bug"),
        2 => std::future::pending().await,
        3 => Err(Reject::because("invalid")),
        _ => Ok(()),
    })
    .await;
    for expected in [0, 0, 1, 1, 2, 2, 3, 6] {
        assert_eq!(next(&mut seen).await, expected);
    }
    subscription.stop().await;
    assert_eq!(committed(&client, "g").await, 7);
    let mut reader = client.consumer(Default::default());
    reader.assign([(TopicPartition::new("dead", 0), Start::At(0))]);
    let letters = reader.poll(TIMEOUT).await.unwrap();
    let messages = ["€", "panicked: a bug", "timed out", "invalid", "cannot decode", "null"];
    assert_eq!(letters.len(), messages.len());
    for (offset, letter) in letters.iter().enumerate() {
        let message = header(letter, "__consumer.errors.message");
        assert!(message.contains(messages[offset]) && message.len() <= 4096, "{message}");
        assert_eq!(header(letter, "__consumer.errors.offset"), offset.to_string());
        assert_eq!(header(letter, "a"), "b");
        assert_eq!((&letter.key, &letter.value), (&records[offset].key, &records[offset].value));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_record_without_a_usable_dead_letter_topic_blocks_only_its_partition() {
    let (_node, client) = start().await;
    create(&client, 2).await;
    let configs = [("max.message.bytes".to_owned(), "70".to_owned())].into();
    let tiny = NewTopic { configs, ..NewTopic::named("tiny") };
    client.admin().create_topics(&[tiny], false).await.unwrap();
    send_all(&client, (0..3).map(|value| number(0, value))).await;
    let consumer = client.typed_consumer(group());
    for (consumer, text, other) in [
        (consumer.clone(), "offset 1: poison", 1),
        (consumer.dead_letters("tiny"), "MESSAGE_TOO_LARGE", 2),
    ] {
        let (subscription, mut seen) = run(consumer, async |value| match value {
            1 => Err("poison".into()),
            _ => Ok(()),
        })
        .await;
        until(async || !subscription.blocked_records().is_empty()).await;
        let error = subscription.blocked_records()[0].to_string();
        assert!(error.contains(text), "{error}");
        send_all(&client, [number(1, 9)]).await;
        while let value @ ..9 = next(&mut seen).await {
            assert_ne!(value, 2);
        }
        subscription.stop().await;
        let offsets = client.admin().group_offsets("g").await.unwrap();
        assert!(offsets.values().map(|one| one.offset).eq([1, other]), "{offsets:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decoders_outage_blocks_its_record_whatever_the_retries_and_the_timeout() {
    let (_node, client) = start().await;
    send_all(&client, (0..3).map(|value| number(0, value))).await;
    let (is_down, (sender, mut seen)) = (AtomicBool::new(true), mpsc::unbounded_channel::<i64>());
    let decoder = move |record: ConsumedRecord| {
        let is_down = is_down.swap(false, Ordering::Relaxed);
        async move {
            tokio::time::sleep(10 * MILLISECOND).await;
            match record.offset {
                _ if is_down => Err(HandlerError::from("the registry is down")),
                1 => Err(Reject::because("invalid")),
                offset => Ok(offset),
            }
        }
    };
    let handler =
        move |value: i64| std::future::ready(sender.send(value).map_err(HandlerError::from));
    let consumer =
        client.typed_consumer(group()).retries(0).timeout(MILLISECOND).dead_letters("dead");
    let subscription = consumer.start_with_decoder(decoder, handler).await.unwrap();
    assert_eq!([next(&mut seen).await, next(&mut seen).await], [0, 2]);
    subscription.stop().await;
    assert_eq!(committed(&client, "g").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_keys_overtake_a_slow_record_but_the_commit_does_not_and_a_stop_drains_it() {
    let (_node, client) = start().await;
    send_all(
        &client,
        (0..).zip(["a", "b", "b", "a", "a"]).map(|(value, key)| number(0, value).key(key)),
    )
    .await;
    let gate = Arc::new(Semaphore::new(0));
    let permits = Arc::clone(&gate);
    let (subscription, mut seen) =
        run(client.typed_consumer(group()).concurrency(8), move |value| {
            let permits = Arc::clone(&permits);
            async move {
                if value == 1 {
                    permits.acquire().await?.forget();
                }
                Ok(())
            }
        })
        .await;
    for _ in 0..4 {
        assert_ne!(next(&mut seen).await, 2);
    }
    until(async || committed(&client, "g").await == 1).await;
    tokio::join!(subscription.stop(), async { gate.add_permits(1) });
    assert_eq!(next(&mut seen).await, 2);
    assert_eq!(committed(&client, "g").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_move_away_and_back_under_load_are_handled_exactly_once() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Cooperative, GroupProtocol::Consumer] {
        let node = Node::builder()
            .set("group.consumer.assignment.interval.ms", "0")
            .set("group.consumer.min.heartbeat.interval.ms", "50")
            .set("group.consumer.heartbeat.interval.ms", "50");
        let node = node.start().await.unwrap();
        let client = Client::connect(&node.bootstrap()).await.unwrap();
        create(&client, 2).await;
        let consumer = client.typed_consumer(GroupConfig { protocol, ..group() }).concurrency(3);
        let work = |value: i64| async move {
            tokio::time::sleep(MILLISECOND * (value % 7) as u32).await;
            Ok(())
        };
        let mut total = 0;
        let mut load = async || {
            total += 20;
            send_all(&client, (total - 20..total).map(|value| number(value as i32 % 2, value)))
                .await;
        };
        let (first, mut seen) = run(consumer.clone(), work).await;
        load().await;
        let mut all = vec![next(&mut seen).await];
        let (second, mut moved) = run(consumer, work).await;
        in_time(async {
            while moved.is_empty() {
                load().await;
            }
        })
        .await;
        second.stop().await;
        load().await;
        moved.recv_many(&mut all, usize::MAX).await;
        while (all.len() as i64) < total {
            all.push(next(&mut seen).await);
        }
        first.stop().await;
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..total), "{protocol:?}");
    }
}

/// An error that fails the partition's actor, which formats it.
#[derive(Debug, thiserror::Error)]
struct Unprintable;

impl std::fmt::Display for Unprintable {
    fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        panic!("a bug in Display")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_actor_is_restarted_at_its_running_record() {
    let (_node, client) = start().await;
    write(&client, 0..3).await;
    let has_failed = AtomicBool::new(false);
    let (subscription, mut seen) = run(client.typed_consumer(group()), move |value| {
        let fails = value == 1 && !has_failed.swap(true, Ordering::Relaxed);
        std::future::ready(if fails { Err(Unprintable.into()) } else { Ok(()) })
    })
    .await;
    for expected in [0, 1, 1, 2] {
        assert_eq!(next(&mut seen).await, expected);
    }
    subscription.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_settings_fail_the_start() {
    let (_node, client) = start().await;
    for consumer in [
        client.typed_consumer(group()).concurrency(0),
        client.typed_consumer(group()).max_buffered_bytes(0),
        client.typed_consumer(group()).timeout(Duration::ZERO),
        client.typed_consumer(group()).dead_letters(TOPIC),
        client.typed_consumer(GroupConfig::new("g", Vec::new())),
        client.typed_consumer(GroupConfig { auto_commit_interval: None, ..group() }),
    ] {
        let result = consumer.start(async |_: i64| Ok(())).await;
        assert!(matches!(result, Err(ClientError::InvalidConfig(_))), "{result:?}");
    }
}
