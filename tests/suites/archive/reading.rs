//! Fetch and ListOffsets below the local start.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::tiering::StoreFaults;
use odeon_model::ErrorCode;
use odeon_protocol::messages::fetch_request::FetchPartition;
use odeon_records::BatchBuilder;
use odeon_tests::cluster::ops::AttemptError;
use odeon_tests::cluster::{Protocol, TransactionalProducer, read_committed};
use odeon_tests::node::list_offset_request;
use odeon_tests::records::{batch, read};
use odeon_tests::requests::fetch_request;

use super::{TOPIC, Tiered, nodes, simulate, value};
use crate::durability::delete_records;

fn slow(latency_ms: u64) -> StoreFaults {
    StoreFaults { latency: Duration::from_millis(latency_ms), ..StoreFaults::default() }
}

#[test]
fn short_fetches_progress_with_two_seconds_of_latency_and_a_long_one_is_woken() {
    simulate(nodes(1), |cluster| async move {
        let (orders, clock) = (Tiered::create(&cluster, 1, &[]).await, cluster.clock());
        orders.produce(0..31).await;
        orders.settle().await;
        orders.set_faults(slow(2_000));
        let start = clock.monotonic();
        // The limit is below the size of a batch.
        let request = fetch_request((TOPIC, 0), 28, 10_000, 1);
        let response = cluster.client("reader").call(1, 12, &request).await.unwrap();
        let records = read(response.responses[0].partitions[0].records.as_ref().unwrap());
        assert_eq!(
            (records.len(), records[0].0, (clock.monotonic() - start).as_secs()),
            (1, 28, 4)
        );
        orders.assert_holds(0..31).await;
        let elapsed = clock.monotonic() - start;
        assert!(elapsed < Duration::from_secs(16), "segments are read ahead: {elapsed:?}");
        let request = fetch_request((TOPIC, 0), 0, 0, 1 << 20);
        let response = cluster.client("reader").call(1, 12, &request).await.unwrap();
        let records = read(response.responses[0].partitions[0].records.as_ref().unwrap());
        assert!(records.len() > 28, "a fetch takes all cached chunks: {}", records.len());
        assert!(records.iter().zip(0..).all(|(record, offset)| record.0 == offset));
    });
}

#[test]
fn a_fetch_of_200_partitions_starves_none_and_downloads_each_byte_once() {
    const CACHE_BYTES: u64 = 20_000;
    let builder = nodes(1)
        .set("rsm.config.fetch.chunk.cache.size", &CACHE_BYTES.to_string())
        .set("remote.log.manager.task.interval.ms", "30000");
    simulate(builder, |cluster| async move {
        let orders = Tiered::create(&cluster, 200, &[]).await;
        let mut client = cluster.client("client");
        let records = batch(cluster.clock().now_ms(), &[&"x".repeat(600)]);
        for index in 0..600 {
            client.produce(1, TOPIC, index / 3, records.clone()).await.unwrap();
        }
        let node = cluster.with_node(1, |node| node.handle().clone()).unwrap();
        let is_remote = |partition| {
            node.routing.get(orders.id, partition).unwrap().view.reader.view().local_start() == 2
        };
        orders.until("all are tiered", || (0..200).all(is_remote)).await;
        orders.set_faults(slow(50));
        let counters = node.tiering.as_ref().unwrap().counters();
        let (mut next, mut delivered) = ([0_i64; 200], 0);
        let deadline = cluster.clock().monotonic() + Duration::from_secs(20);
        while next.iter().any(|offset| *offset < 2) {
            assert!(cluster.clock().monotonic() < deadline, "{next:?}");
            let mut request = fetch_request((TOPIC, 0), 0, 500, 1 << 20);
            let template = request.topics[0].partitions.remove(0);
            for (partition, fetch_offset) in (0..).zip(next).filter(|(_, offset)| *offset < 2) {
                request.topics[0].partitions.push(FetchPartition {
                    partition,
                    fetch_offset,
                    ..template.clone()
                });
            }
            let mut response = client.call(1, 12, &request).await.unwrap();
            for found in response.responses.remove(0).partitions {
                assert_eq!(found.error_code, 0);
                let set = found.records.unwrap();
                next[found.partition_index as usize] += read(&set).len() as i64;
                delivered += set.len() as u64;
            }
            assert!(
                !(next.contains(&0) && next.contains(&2)),
                "the partitions take turns: {next:?}"
            );
            cluster.clock().sleep(Duration::from_millis(150)).await;
            assert!(counters.downloaded_bytes.load(Ordering::Relaxed) <= delivered + CACHE_BYTES);
            assert!(counters.cache_bytes.load(Ordering::Relaxed) <= CACHE_BYTES);
        }
        assert_eq!(counters.downloaded_bytes.load(Ordering::Relaxed), delivered);
    });
}

#[test]
fn aborted_records_are_hidden_across_segments_without_later_indexes() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        let mut long = TransactionalProducer::new(&cluster, "long", Protocol::Second);
        let mut short = TransactionalProducer::new(&cluster, "short", Protocol::Classic);
        long.take_over(60_000).await.unwrap();
        short.take_over(60_000).await.unwrap();
        for round in 0..6 {
            long.send(TOPIC, 0, &value(100)).await.unwrap();
            short.send(TOPIC, 0, &value(round)).await.unwrap();
            short.end(round % 2 == 0).await.unwrap();
        }
        cluster.clock().sleep(Duration::from_secs(1)).await;
        assert_eq!(orders.keys(".log"), [""; 0], "an open transaction is not uploaded");
        long.end(false).await.unwrap();
        for round in 6..10 {
            long.send(TOPIC, 0, &value(round)).await.unwrap();
        }
        long.end(true).await.unwrap();
        orders.settle().await;

        let later = orders.keys(".meta").split_off(1);
        let saved: Vec<_> = later.iter().map(|key| orders.replace(key, None)).collect();
        let mut client = cluster.client("reader");
        let mut request = fetch_request((TOPIC, 0), 0, 1_000, 1);
        request.isolation_level = 1;
        let response = client.call(1, 12, &request).await.unwrap();
        let aborted = response.responses[0].partitions[0].aborted_transactions.as_ref().unwrap();
        assert_eq!((aborted.len(), aborted[0].producer_id), (1, long.producer().0));
        for (key, bytes) in later.iter().zip(saved) {
            orders.replace(key, bytes);
        }
        // `read_committed` does not wait for downloads.
        orders.topic.fetch(0, 0).await;
        let committed = read_committed(&mut client, 1, TOPIC, 0).await.unwrap();
        assert_eq!(committed, [0, 2, 4, 6, 7, 8, 9].map(value));
        let mut request = fetch_request((TOPIC, 0), 0, 0, 1 << 20);
        request.isolation_level = 1;
        let response = client.call(1, 12, &request).await.unwrap();
        let aborted = response.responses[0].partitions[0].aborted_transactions.as_ref().unwrap();
        assert_eq!(aborted.len(), 4, "a transaction of several chunks is listed once");
    });
}

#[test]
fn a_formerly_compacted_topic_is_readable_from_every_offset() {
    simulate(nodes(1).set("log.cleaner.backoff.ms", "50"), |cluster| async move {
        let configs = [
            ("remote.storage.enable", "false"),
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let orders = Tiered::create(&cluster, 1, &configs).await;
        for (offset, key) in (0..).zip(b"abxxxxxcxdexfgxh") {
            let mut records = BatchBuilder::new();
            records.push(1_000, Some(&[*key][..]), Some(value(offset).as_bytes()), &[]).unwrap();
            orders.topic.produce_batch(0, records.build().unwrap().into()).await;
        }
        orders.until("the log is compacted", || orders.log(1).reader().size_bytes() < 3_100).await;
        orders.set("cleanup.policy", "delete").await;
        orders.set("remote.storage.enable", "true").await;
        orders.settle().await;
        for from in (0..16).rev() {
            let kept =
                [0, 1, 7, 9, 10, 12, 13, 14, 15].into_iter().filter(|offset| *offset >= from);
            assert_eq!(
                orders.topic.fetch(0, from).await,
                kept.map(value).collect::<Vec<_>>(),
                "from {from}"
            );
        }
    });
}

#[test]
fn a_corrupt_or_missing_object_is_named_and_never_skipped() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        orders.produce(0..25).await;
        orders.settle().await;
        let mut client = cluster.client("reader");
        // Backwards, so that no segment was read ahead.
        for index in (0..8).rev() {
            let keys = orders.keys([".log", ".meta"][index % 2]);
            let (key, offset) = (&keys[index], index as i64 * 3);
            let intact = orders.replace(key, None).unwrap();
            let corrupt = match index / 2 {
                0 => None,
                1 => Some(intact.slice(..intact.len() - 1)),
                // In a batch, this is the base offset, which its CRC does not cover.
                2 => Some(Bytes::from([&intact[..7], &[intact[7] ^ 1][..], &intact[8..]].concat())),
                _ => Some(cluster.store(1).objects()[&keys[0]].clone()),
            };
            orders.replace(key, corrupt);
            let failed = client.fetch(1, TOPIC, 0, offset, 200).await;
            assert_eq!(failed, Err(AttemptError::Code(ErrorCode::KafkaStorageError)), "{key}");
            assert!(orders.has_error(key), "{:?}", orders.status());
            orders.replace(key, Some(intact));
            assert_eq!(orders.topic.fetch(0, offset).await[0], value(offset));
            assert_eq!(orders.status().unwrap().error, None);
        }
    });
}

#[test]
fn list_offsets_covers_both_tiers() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        let times = [10, 90, 20, 30, 80, 40, 80, 50, 60, 80];
        for time in times {
            orders.topic.produce_batch(0, batch(time, &[&value(0)])).await;
        }
        orders.settle().await;
        let mut client = cluster.client("reader");
        for (start, largest) in [(0, 1), (2, 4), (5, 6), (7, 9)] {
            assert_eq!(delete_records(&cluster, 1, start).await, 0);
            let first_at = |time: i64| {
                (start..10).find(|offset| times[*offset as usize] >= time).unwrap_or(-1)
            };
            let mut cases = vec![(-1, 10), (-2, start), (-3, largest), (-4, 9), (-5, 8), (-6, 9)];
            cases.extend([0, 25, 55, 80, 85, 95].map(|time| (time, first_at(time))));
            for (time, offset) in cases {
                let response =
                    client.call(1, 11, &list_offset_request(TOPIC, 0, time)).await.unwrap();
                let found = &response.topics[0].partitions[0];
                assert_eq!((found.error_code, found.offset), (0, offset), "{time} from {start}");
            }
        }
    });
}

#[test]
fn an_idle_segment_with_future_timestamps_is_uploaded_searched_and_expired() {
    let builder = nodes(1)
        .set("log.retention.check.interval.ms", "100")
        .set("log.initial.task.delay.ms", "0");
    simulate(builder, |cluster| async move {
        let orders = Tiered::create(
            &cluster,
            1,
            &[("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")],
        )
        .await;
        let future = cluster.clock().now_ms() + 1_000_000;
        orders.topic.produce_batch(0, batch(future, &["a", "b", "c"])).await;
        orders.set("message.timestamp.after.max.ms", "0").await;
        orders.set("remote.log.copy.disable", "false").await;
        orders.set("local.retention.ms", "100").await;
        orders.until("the local log is empty", || orders.log(1).view().local_start() == 3).await;
        assert_eq!(delete_records(&cluster, 1, 1).await, 0);
        for (time, offset) in [(0, 1), (future + 2, 2), (future + 3, -1), (-3, 2)] {
            assert_eq!(
                cluster.client("reader").offset(1, TOPIC, 0, time).await,
                Ok(offset),
                "{time}"
            );
        }
        orders.set("retention.ms", "100").await;
        orders.until("the segment expires", || orders.keys(".log").is_empty()).await;
    });
}
