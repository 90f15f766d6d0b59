//! The waits between a record's deliveries.

use odeon_client::{Client, GroupConfig, QueueConfig, Reject, RetryAfter};

use super::*;
use crate::client_machine::observer;

const BACKOFF: &str = "odeon.share.retry.backoff.ms";
const BACKOFF_MAX: &str = "odeon.share.retry.backoff.max.ms";

impl Queue {
    async fn client(&self) -> Client {
        Box::pin(Client::with_config(observer(&self.cluster))).await.unwrap()
    }

    async fn health(&self) -> String {
        let admin = self.client().await.admin();
        let health = Box::pin(admin.health(Duration::from_secs(5))).await;
        health.unwrap().problems.into_iter().map(|one| one.message).collect()
    }

    async fn set_feature(&self, level: i16) -> bool {
        let update = m::update_features_request::FeatureUpdateKey {
            feature: "odeon.queue.version".to_owned(),
            max_version_level: level,
            upgrade_type: if level == 0 { 2 } else { 1 },
            ..Default::default()
        };
        let request =
            m::UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        self.call(2, request).await.error_code == 0
    }
}

#[test]
fn the_settings_need_the_feature_and_must_agree() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        assert!(queue.set_feature(0).await);
        assert_eq!(queue.set(BACKOFF, "10").await, ErrorCode::InvalidConfig);
        assert!(queue.set_feature(1).await);
        assert_eq!(queue.set(BACKOFF, "10").await, OK);
        assert!(!queue.set_feature(0).await);
        for (key, value) in
            [(BACKOFF, "-1"), (BACKOFF, "300001"), (BACKOFF_MAX, "9"), (BACKOFF_MAX, "3600001")]
        {
            assert_eq!(queue.set(key, value).await, ErrorCode::InvalidConfig);
        }
    });
}

#[test]
fn the_waits_double_up_to_the_maximum_and_none_follows_the_last_delivery() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        assert_eq!(queue.set(BACKOFF, "1000").await, OK);
        assert_eq!(queue.set(BACKOFF_MAX, "5000").await, OK);
        queue.produce(1).await;
        let mut a = queue.member("a").await;
        assert_eq!(a.fetch(1).await, [(0, 0, 1)]);
        for (count, wait_ms) in [(2, 1_000), (3, 2_000), (4, 4_000), (5, 5_000)] {
            queue.pass(37).await;
            let released = queue.now();
            assert_eq!(a.acknowledge(0, 0, &[RELEASE]).await, OK);
            assert_eq!(queue.statistics(1).waiting, 1);
            assert_eq!(delivered(&a.send_fetch(1, 20_000).await).unwrap(), [(0, 0, count)]);
            let gap_ms = (queue.now() - released).as_millis();
            assert!((wait_ms..=wait_ms + 100).contains(&gap_ms), "{gap_ms}");
        }
        assert_eq!(a.acknowledge(0, 0, &[RELEASE]).await, OK);
        assert_eq!(queue.statistics(1).waiting, 0);
        queue.await_lag(0).await;
    });
}

#[test]
fn a_worker_that_connects_once_a_minute_gets_its_job_when_the_wait_is_over() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        assert_eq!(queue.set(BACKOFF, "70000").await, OK);
        queue.produce(1).await;
        for (pause_ms, expected) in
            [(0, vec![(0, 0, 1)]), (60_000, vec![]), (60_000, vec![(0, 0, 2)])]
        {
            queue.pass(pause_ms).await;
            assert_eq!(queue.member("a").await.fetch(1).await, expected);
        }
    });
}

#[test]
fn a_failover_of_the_leader_or_the_coordinator_loses_no_waiting_record() {
    simulate(ClusterBuilder::new(3), |queue| async move {
        assert_eq!(queue.set(BACKOFF, "5000").await, OK);
        for node in 1..=3 {
            let at = i64::from(node - 1) * 2;
            queue.produce(2).await;
            let mut a = queue.member("a").await;
            assert_eq!(a.fetch(2).await, [(at, at + 1, 1)]);
            assert_eq!(a.acknowledge(at, at + 1, &[RELEASE, ACCEPT]).await, OK);
            queue.await_lag(1).await;
            queue.cluster.power_cut_losing_all(node);
            let (response, mut b) = queue.member("b").await.wait(9).await.unwrap();
            assert_eq!(delivered(&response).unwrap(), [(at, at, 2)]);
            assert_eq!(b.acknowledge(at, at, &[ACCEPT]).await, OK);
            queue.await_lag(0).await;
            queue.cluster.restart(node).await;
            queue.pass(3_000).await;
        }
    });
}

#[test]
fn a_partition_full_of_waiting_records_is_reported_until_a_reset_or_a_backoff_of_0() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        assert_eq!(queue.set(BACKOFF, "300000").await, OK);
        queue.produce(2_001).await;
        for is_reset in [true, false] {
            let mut a = queue.member("a").await;
            assert_eq!(a.fetch(2_000).await, [(0, 1_999, 1)]);
            assert_eq!(a.acknowledge(0, 1_999, &[RELEASE]).await, OK);
            queue.pass(31_000).await;
            assert_eq!(a.fetch(1).await, NOTHING);
            let message = queue.health().await;
            for part in ["group workers in jobs-0", BACKOFF_MAX, &format!("--set {BACKOFF}=0")] {
                assert!(message.contains(part), "{message}");
            }
            if is_reset {
                queue.reset(0).await;
                queue.pass(6_000).await;
            } else {
                assert_eq!(queue.set(BACKOFF, "0").await, OK);
                assert_eq!(a.fetch(2_000).await, [(0, 1_999, 2)]);
            }
            assert_eq!(queue.health().await, "");
        }
    });
}

#[test]
fn a_pool_and_a_typed_consumer_honour_a_wrapped_delay_and_a_wrapped_rejection() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        // Longer than a lock.
        const DELAY: Duration = Duration::from_secs(40);
        queue.produce(1).await;
        let (client, dead) = (queue.client().await, queue.cluster.create_topic("dead", 1, 1).await);
        let handler = |calls: &Arc<std::sync::Mutex<Vec<Duration>>>| {
            let (calls, clock) = (calls.clone(), queue.cluster.clock());
            move |_: odeon_client::ConsumedRecord| {
                let mut calls = calls.lock().unwrap();
                calls.push(clock.monotonic());
                std::future::ready(Err(std::io::Error::other(match calls.len() {
                    1 => RetryAfter::because(DELAY, "busy"),
                    _ => Reject::because("invalid"),
                })))
            }
        };
        let calls = [Arc::default(), Arc::default()];
        let pool = client.worker_pool(QueueConfig::new(GROUP, [TOPIC])).dead_letters("dead");
        let _pool = Box::pin(pool.start_with_error(handler(&calls[0]))).await.unwrap();
        let consumer =
            client.typed_consumer(GroupConfig::for_topics("g", [TOPIC])).dead_letters("dead");
        let _consumer = Box::pin(consumer.start_with_error(handler(&calls[1]))).await.unwrap();
        queue.pass(55_000).await;
        assert_eq!(dead.end(0).await, 2);
        for calls in calls {
            let calls = calls.lock().unwrap();
            assert_eq!((calls.len(), (calls[1] - calls[0]).as_secs()), (2, DELAY.as_secs()));
        }
    });
}
