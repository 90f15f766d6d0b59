//! Pools in outages, with failing jobs, and at their start.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::{
    ConsumedRecord, ErrorCode, NewTopic, QueueConfig, Record, Reject, Start, Subscription,
    TopicPartition,
};
use odeon_tests::poll_every;

use super::{LIMIT, LOCK, Queue, Seen, simulate};

const SECOND: Duration = Duration::from_secs(1);

impl Queue {
    /// Waits until `count` jobs were seen, for at most `limit`.
    async fn until_seen(&self, seen: &Seen, count: usize, limit: Duration) {
        let are_seen = || seen.sorted().len() >= count;
        let has_held = poll_every(&self.clock, SECOND / 10, limit, are_seen).await;
        assert!(has_held, "{:?}", seen.sorted());
    }

    /// Starts a pool whose jobs fail while `is_down`.
    async fn pool(&self, is_down: &Arc<AtomicBool>, done: &Seen) -> Subscription {
        let (is_down, done) = (Arc::clone(is_down), done.clone());
        let pool = self.client.worker_pool(self.config()).timeout(LOCK).concurrency(4);
        let pool = pool.start_with_error(async move |number: i64| {
            if is_down.load(Ordering::Relaxed) {
                return Err(std::io::Error::other("the database is down"));
            }
            done.add(number);
            Ok(())
        });
        pool.await.unwrap()
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<ConsumedRecord> {
        let (mut reader, mut records) = (self.client.consumer(Default::default()), Vec::new());
        reader.assign([(TopicPartition::new(topic, 0), Start::At(0))]);
        while records.len() < count {
            let polled = reader.poll(LIMIT).await.unwrap();
            assert!(!polled.is_empty(), "{records:?}");
            records.extend(polled);
        }
        records.sort_by_key(|record| record.value.clone());
        records
    }
}

#[test]
fn an_outage_that_outlasts_locks_timeouts_and_restarts_drops_no_job() {
    simulate(1, |queue, _| {
        Box::pin(async move {
            queue.set("share.delivery.count.limit", "2").await;
            queue.fill(20).await;
            // A crash has left some jobs only their last delivery.
            let mut crashing = queue.consumer();
            super::receive(&mut crashing, &[(0, 1), (1, 1), (2, 1)]).await;
            crashing.close().await.unwrap();

            let (is_down, done) = (Arc::new(AtomicBool::new(true)), Seen::default());
            let mut pools = vec![queue.pool(&is_down, &done).await];
            for _ in 0..3 {
                pools.push(queue.pool(&is_down, &done).await);
                queue.clock.sleep(3 * LOCK).await;
                assert!(pools.iter().any(|pool| !pool.blocked_records().is_empty()));
                pools.remove(0).stop().await;
            }
            is_down.store(false, Ordering::Relaxed);
            queue.until_finished().await;
            assert_eq!(done.sorted(), Vec::from_iter(0..20));
            assert!(pools[0].blocked_records().is_empty());
        })
    });
}

#[test]
fn a_member_that_fails_every_job_leaves_them_to_a_healthy_one() {
    simulate(1, |queue, _| {
        Box::pin(async move {
            queue.fill(20).await;
            let done = Seen::default();
            let _broken = queue.pool(&Arc::new(AtomicBool::new(true)), &done).await;
            queue.clock.sleep(5 * LOCK).await;
            let _healthy = queue.pool(&Arc::default(), &done).await;
            queue.until_finished().await;
            assert_eq!(done.sorted(), Vec::from_iter(0..20));
        })
    });
}

#[test]
fn jobs_that_fail_quickly_or_slowly_or_cannot_be_decoded_are_kept_and_leave_the_workers_to_others()
{
    simulate(1, |queue, _| {
        Box::pin(async move {
            queue.fill(300).await;
            let (done, clock) = (Seen::default(), queue.clock.clone());
            let pool = queue.client.worker_pool(queue.config()).concurrency(2);
            let handled = done.clone();
            // The numbers from 256 on are no `u8`.
            let pool = pool.backoff(SECOND / 10, SECOND).start_async(async move |number: u8| {
                match number {
                    0..10 => clock.sleep(2 * SECOND).await,
                    10..20 => {}
                    _ => {
                        handled.add(number.into());
                        clock.sleep(SECOND / 10).await;
                        return Ok(());
                    }
                }
                Err("the receiver is down".into())
            });
            let pool = pool.await.unwrap();
            queue.until_seen(&done, 236, LIMIT).await;
            queue.clock.sleep(LIMIT / 2).await;
            let status = queue.client.admin().group_status(&queue.name).await.unwrap();
            assert_eq!(status.share_lags.unwrap().into_values().sum::<u64>(), 64);
            // A job is not listed while it is back in the queue.
            let is_listed = || format!("{:?}", pool.blocked_records()).contains("cannot decode");
            let has_held = poll_every(&queue.clock, SECOND / 10, LIMIT, is_listed).await;
            assert!(has_held, "no undecodable job is listed");
        })
    });
}

#[test]
fn prefetched_jobs_go_back_unused_when_jobs_become_long() {
    simulate(1, |queue, _| {
        Box::pin(async move {
            queue.fill(312).await;
            let (long, clock) = (Seen::default(), queue.clock.clone());
            let started = long.clone();
            let pool = queue.client.worker_pool(queue.config()).concurrency(2);
            let pool = pool.start_async(async move |number: i64| {
                if number >= 300 {
                    started.add(number);
                    clock.sleep(2 * LIMIT).await;
                }
                Ok(())
            });
            let _pool = pool.await.unwrap();
            queue.until_seen(&long, 2, LIMIT).await;
            let others = Vec::from_iter((302..312).map(|offset| (offset, 1)));
            super::receive(&mut queue.consumer(), &others).await;
        })
    });
}

#[test]
fn a_new_group_misses_no_job_after_the_start_even_if_its_topic_was_missing() {
    simulate(3, |queue, _| {
        Box::pin(async move {
            let producer = queue.client.producer(Default::default()).unwrap();
            for (topic, partitions) in [("jobs", 3), ("missing", 1)] {
                let done = Seen::default();
                let handled = done.clone();
                let pool =
                    queue.client.worker_pool(QueueConfig::new(format!("new-{topic}"), [topic]));
                let pool = pool.start_async(async move |number: i64| {
                    handled.add(number);
                    Ok(())
                });
                let _pool = pool.await.unwrap();
                for partition in 0..partitions {
                    let job = Record::to(topic).partition(partition).json(&partition);
                    producer.send(job).await.unwrap();
                }
                queue.until_seen(&done, partitions as usize, LIMIT).await;
            }
            let invalid = queue.client.worker_pool(QueueConfig::new("g", ["no topic"]));
            let error = invalid.start(async |_: i64| Ok(())).await.unwrap_err();
            assert_eq!(error.code(), Some(ErrorCode::InvalidTopicException));
        })
    });
}

#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error("the receiver is down")]
    Down,
    #[error("the job is invalid")]
    Invalid(#[from] Reject),
}

/// Job 0 always fails, job 1 is rejected, and job 2 succeeds. Returns how often job 0 ran, and the dead letters.
async fn fail_jobs(
    queue: &Queue,
    topic: Option<&str>,
    retries: Option<u32>,
) -> (usize, Vec<ConsumedRecord>) {
    let configs = [("errors.deadletterqueue.group.enable".to_owned(), "true".to_owned())];
    let letters = NewTopic { configs: configs.into(), ..NewTopic::named("dlq.jobs") };
    queue.client.admin().create_topics(&[letters], false).await.unwrap();
    queue.set("errors.deadletterqueue.topic.name", "dlq.jobs").await;
    queue.set("errors.deadletterqueue.copy.record.enable", "true").await;
    queue.fill(3).await;
    let mut pool = queue.client.worker_pool(queue.config());
    if let Some(topic) = topic {
        pool = pool.dead_letters(topic);
    }
    if let Some(retries) = retries {
        pool = pool.retries(retries);
    }
    let seen = Seen::default();
    let calls = seen.clone();
    let pool = pool.start_with_error(async move |number: i64| {
        calls.add(number);
        match number {
            0 => Err(JobError::Down),
            1 => Err(Reject::new("it has no address").into()),
            _ => Ok(()),
        }
    });
    let pool = pool.await.unwrap();
    queue.until_finished().await;
    pool.stop().await;
    let calls = seen.sorted();
    assert!(calls.ends_with(&[0, 1, 2]), "{calls:?}");
    (calls.len() - 2, queue.read(topic.unwrap_or("dlq.jobs"), 2).await)
}

#[test]
fn the_pools_dead_letters_have_the_handlers_error() {
    simulate(1, |queue, _| {
        Box::pin(async move {
            let (attempts, letters) = fail_jobs(&queue, Some("dead"), None).await;
            let messages =
                letters.iter().map(|one| one.header("__consumer.errors.message").unwrap());
            assert!(messages.eq(["the receiver is down", "the job is invalid: it has no address"]));
            assert_eq!(attempts, 4);
        })
    });
}

#[test]
fn the_groups_dead_letter_topic_gets_a_job_after_the_delivery_limit_or_the_retries() {
    simulate(1, |queue, _| {
        Box::pin(async move { assert_eq!(fail_jobs(&queue, None, None).await.0, 5) })
    });
    simulate(1, |queue, _| {
        Box::pin(async move { assert_eq!(fail_jobs(&queue, None, Some(7)).await.0, 8) })
    });
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn the_trace_context_reaches_the_span_the_outputs_and_the_dead_letter_of_pools_and_typed_consumers()
{
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
    // With only one dispatcher, another test's thread can disable the span's callsite for the whole process.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _default = tracing::subscriber::set_default(subscriber.finish());
    simulate(1, |queue, _| {
        Box::pin(async move {
            let producer = queue.client.producer(Default::default()).unwrap();
            let job = Record::to("jobs").value("job").header("traceparent", "00-a-b-01");
            producer.send(job.header("tracestate", "v=1").header("tenant", "ann")).await.unwrap();
            let handler = async move |job: ConsumedRecord| {
                tracing::info!(tenant = ?job.header("tenant"), "in the handler");
                producer.send(Record::to("out").value("copied")).await?;
                producer
                    .send(Record::to("out").value("own").header("traceparent", "00-c-d-01"))
                    .await?;
                Err(Reject::because("it fails"))
            };
            let pool = queue.client.worker_pool(queue.config()).dead_letters("out");
            let _pool = pool.start_async(handler.clone()).await.unwrap();
            let group = odeon_client::GroupConfig::for_topics("typed", ["jobs"]);
            let consumer = queue.client.typed_consumer(group).dead_letters("out");
            let _consumer = consumer.start_async(handler).await.unwrap();
            for record in queue.read("out", 6).await {
                let header = |name| Some(str::from_utf8(record.header(name)?).unwrap());
                let expected = match record.value.as_deref().unwrap() {
                    b"copied" => [Some("00-a-b-01"), Some("v=1"), None],
                    b"own" => [Some("00-c-d-01"), None, None],
                    _ => [Some("00-a-b-01"), Some("v=1"), Some("ann")],
                };
                assert_eq!(["traceparent", "tracestate", "tenant"].map(header), expected);
            }
        })
    });
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let lines = log.lines().filter(|line| line.contains("in the handler"));
    let in_span = lines
        .filter(|line| line.contains("handle{") && line.contains(r#"traceparent="00-a-b-01"}"#));
    assert_eq!(in_span.count(), 2, "{log}");
}
