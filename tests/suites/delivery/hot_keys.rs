//! Typed consumers with hot keys, slow calls and large backlogs.

use std::sync::atomic::{AtomicUsize, Ordering};

use odeon_client::ConsumedRecord;

use super::typed::{MILLISECOND, group, run};
use super::*;

const PROTOCOLS: [GroupProtocol; 3] =
    [GroupProtocol::Classic, GroupProtocol::Cooperative, GroupProtocol::Consumer];

async fn node_with_quick_rebalances() -> (Node, Client) {
    let node = Node::builder()
        .set("group.consumer.assignment.interval.ms", "0")
        .set("group.consumer.min.heartbeat.interval.ms", "50")
        .set("group.consumer.heartbeat.interval.ms", "50");
    let node = node.start().await.unwrap();
    let client = Client::connect(&node.bootstrap()).await.unwrap();
    create(&client, 2).await;
    (node, client)
}

/// Two of three records have one of two hot keys. Their calls would take 100 s for each key.
fn backlog(partitions: i32) -> impl Iterator<Item = Record> {
    (0..1_500).map(move |value: i64| {
        let key = if value % 3 == 2 { value } else { value % 3 };
        number(value as i32 % partitions, value).key(key.to_string())
    })
}

async fn slow_if_hot(value: i64) -> Result<(), odeon_client::HandlerError> {
    if value % 3 < 2 {
        tokio::time::sleep(200 * MILLISECOND).await;
    }
    Ok(())
}

/// Returns the values up to the last one with a cold key.
async fn until_cold_keys_are_done(seen: &mut mpsc::UnboundedReceiver<i64>) -> Vec<i64> {
    let mut all = Vec::<i64>::new();
    while all.iter().filter(|value| *value % 3 == 2).count() < 500 {
        all.push(next(seen).await);
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_with_hot_keys_move_at_once_and_a_stop_repeats_nothing() {
    let scenario = async |protocol| {
        let (_node, client) = node_with_quick_rebalances().await;
        send_all(&client, backlog(2)).await;
        let consumer = client.typed_consumer(GroupConfig { protocol, ..group() }).concurrency(8);
        let (first, mut seen) = run(consumer.clone(), slow_if_hot).await;
        let mut all = until_cold_keys_are_done(&mut seen).await;
        let (second, mut moved) = run(consumer, async |_| Ok(())).await;
        all.push(next(&mut moved).await);
        first.stop().await;
        seen.recv_many(&mut all, usize::MAX).await;
        while all.len() < 1_500 {
            all.push(next(&mut moved).await);
        }
        second.stop().await;
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..1_500), "{protocol:?}");
        assert!(moved.is_empty());
        let offsets = client.admin().group_offsets("g").await.unwrap();
        assert!(offsets.values().all(|one| one.offset == 750 && one.metadata.is_empty()));
    };
    futures_util::future::join_all(PROTOCOLS.map(scenario)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_limit_on_metadata_shortens_it_and_the_offset_alone_skips_nothing() {
    let node = Node::builder().set("offset.metadata.max.bytes", "100");
    let node = node.start().await.unwrap();
    let client = Client::connect(&node.bootstrap()).await.unwrap();
    send_all(&client, backlog(1)).await;
    let consumer = client.typed_consumer(group()).concurrency(8);
    let (first, mut seen) = run(consumer.clone(), slow_if_hot).await;
    let mut all = until_cold_keys_are_done(&mut seen).await;
    first.stop().await;
    seen.recv_many(&mut all, usize::MAX).await;
    let offsets = client.admin().group_offsets("g").await.unwrap();
    let commit = offsets.values().next().unwrap();
    assert_eq!(Some(commit.offset), (0..).find(|value| !all.contains(value)));
    assert!(!commit.metadata.is_empty());

    let (second, mut seen) = run(consumer, async |_| Ok(())).await;
    until(async || committed(&client, "g").await == 1_500).await;
    second.stop().await;
    seen.recv_many(&mut all, usize::MAX).await;
    assert_eq!(BTreeSet::from_iter(all), BTreeSet::from_iter(0..1_500));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_call_in_a_revoked_partition_does_not_stall_the_one_that_stays() {
    for protocol in [GroupProtocol::Cooperative, GroupProtocol::Consumer] {
        let (_node, client) = node_with_quick_rebalances().await;
        send_all(&client, [number(0, -1), number(1, -1)]).await;
        let consumer = client.typed_consumer(GroupConfig { protocol, ..group() }).concurrency(2);
        let handler = async |value: i64| match value {
            -1 => std::future::pending().await,
            _ => Ok(()),
        };
        let (first, mut seen) = run(consumer.clone(), handler).await;
        assert_eq!([next(&mut seen).await, next(&mut seen).await], [-1, -1]);
        let _second = run(consumer, handler).await;
        // Each round has a record for both partitions. One falls behind when it is revoked.
        let (mut round, mut newest) = (0, [0_i64; 2]);
        while newest[0].abs_diff(newest[1]) < 20 {
            round += 1;
            send_all(&client, [number(0, 2 * round), number(1, 2 * round + 1)]).await;
            while !newest.contains(&round) {
                let value = next(&mut seen).await;
                newest[value as usize % 2] = value / 2;
            }
        }
        first.stop_with_timeout(Duration::ZERO).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_does_not_wait_for_a_backoff() {
    let (_node, client) = start().await;
    write(&client, 0..1).await;
    let (sender, mut seen) = mpsc::unbounded_channel();
    let consumer = client.typed_consumer(group()).backoff(10 * TIMEOUT, 10 * TIMEOUT);
    let consumer = consumer.start_async(async move |value: i64| {
        sender.send(value)?;
        Err("the database is down".into())
    });
    let consumer = consumer.await.unwrap();
    next(&mut seen).await;
    let stop = tokio::time::timeout(TIMEOUT, consumer.stop_with_timeout(10 * TIMEOUT));
    stop.await.unwrap();
    assert_eq!(committed(&client, "g").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_partitions_share_one_memory_limit_and_a_stuck_one_does_not_use_it_up() {
    const LIMIT: usize = 1 << 20;
    const LARGEST: usize = 200_000;
    let (_node, client) = start().await;
    create(&client, 16).await;
    let records = (0..16 * 30).map(|index: usize| {
        let size = if index % 7 == 6 { LARGEST } else { 5_000 };
        Record::to(TOPIC).partition(index as i32 % 16).value(vec![0; size])
    });
    send_all(&client, records).await;
    let (held, (sender, mut seen)) = (Arc::new(AtomicUsize::new(0)), mpsc::unbounded_channel());
    // With this concurrency, every queued record is in a handler.
    let consumer = client.typed_consumer(group()).concurrency(100).max_buffered_bytes(LIMIT);
    let consumer = consumer.start_async(async move |record: ConsumedRecord| {
        let size = record.value.as_ref().map_or(0, |value| value.len());
        let total = held.fetch_add(size, Ordering::Relaxed) + size;
        if record.partition.partition == 0 {
            return std::future::pending().await;
        }
        tokio::time::sleep(20 * MILLISECOND).await;
        held.fetch_sub(size, Ordering::Relaxed);
        Ok(sender.send((total, (record.partition, record.offset)))?)
    });
    let consumer = consumer.await.unwrap();
    let mut handled = BTreeSet::new();
    while handled.len() < 15 * 30 {
        let (total, record) = next(&mut seen).await;
        assert!(total <= LIMIT + LARGEST && handled.insert(record), "{total}");
    }
    consumer.stop_with_timeout(Duration::ZERO).await;
}
