//! How busy a pool keeps 100 workers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{LOCK, Queue, outside_client, simulate};

const WORKERS: usize = 100;

/// Runs `jobs` jobs and checks that each runs once. Returns the percentage of the workers' time that was spent in jobs,
/// and the jobs per second, between the start of the second fifth of the jobs and the start of the last one.
async fn measure(queue: &Queue, jobs: usize, duration: fn(i64) -> Duration) -> (f64, f64) {
    queue.fill(jobs as i64).await;
    let spans = Arc::new(Mutex::new(Vec::<(Duration, Duration)>::new()));
    let (clock, shared) = (queue.clock.clone(), spans.clone());
    let pool =
        queue.client.worker_pool(queue.config()).concurrency(WORKERS).start(move |number: i64| {
            let (clock, spans) = (clock.clone(), shared.clone());
            async move {
                let start = clock.monotonic();
                clock.sleep(duration(number)).await;
                spans.lock().unwrap().push((start, clock.monotonic()));
                Ok(())
            }
        });
    let pool = pool.await.unwrap();
    queue.until_finished().await;
    pool.stop().await;
    let mut spans = spans.lock().unwrap();
    assert_eq!(spans.len(), jobs);
    spans.sort_unstable();
    let (from, to) = (spans[jobs / 5].0, spans[jobs - 1].0);
    let busy: Duration =
        spans.iter().map(|&(start, end)| end.min(to).saturating_sub(start.max(from))).sum();
    let seconds = (to - from).as_secs_f64();
    (100.0 * busy.as_secs_f64() / seconds / WORKERS as f64, (jobs - jobs / 5) as f64 / seconds)
}

#[test]
fn one_busy_partition_among_idle_brokers_keeps_the_workers_busy_while_a_job_outlasts_its_lock() {
    simulate(3, |queue, _| {
        Box::pin(async move {
            // More jobs follow the long one than the partition has locks.
            queue.set("share.partition.max.record.locks", "500").await;
            let duration = |number: i64| {
                if number == 0 { LOCK * 2 } else { Duration::from_millis(30) }
            };
            let (busy, _) = measure(&queue, 2_000, duration).await;
            assert!(busy >= 90.0, "the workers were busy {busy:.1} % of the time");
        })
    });
}

#[tokio::test]
#[ignore = "needs a broker: cargo xtask queues bench"]
async fn measure_an_outside_broker() {
    let client = outside_client().await;
    for round in ["warm-up", "measured"] {
        let queue = Queue::create(client.clone(), round, 1).await;
        let (busy, rate) = measure(&queue, 50_000, |_| Duration::from_millis(10)).await;
        println!(
            "{WORKERS} workers, jobs of 10 ms, {round}: busy {busy:.1} % of the time, {rate:.0} jobs/s"
        );
    }
}
