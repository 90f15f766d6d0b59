//! Pools of functions and of ractor actors.

#![allow(clippy::disallowed_methods, reason = "the actors of a test have no supervisor")]

use std::time::Duration;

use odeon_client::{Job, Outcome, Reject, Workers};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc;

use super::{LIMIT, LOCK, Queue, Seen};

pub(super) async fn a_failing_handler_repeats_only_its_own_record(queue: Queue) {
    queue.fill(7).await;
    let seen = Seen::default();
    let calls = seen.clone();
    let pool = queue.client.worker_pool(queue.config().max_processing_time(LOCK)).concurrency(4);
    let pool = pool.start(move |number: i64| {
        let is_first = calls.add(number);
        let count = calls.sorted().iter().filter(|one| **one == number).count();
        async move {
            match number {
                1 if is_first => Err("fails once".into()),
                2 if is_first => std::panic::resume_unwind(Box::new("panics once")),
                3 if is_first => std::future::pending().await,
                4 => Err(Reject::because("is invalid")),
                5 if count < 7 => Err("fails beyond the delivery limit".into()),
                _ => Ok(()),
            }
        }
    });
    let pool = pool.await.unwrap();
    queue.until_finished().await;
    pool.stop().await;
    assert_eq!(seen.sorted(), [0, 1, 1, 2, 2, 3, 3, 4, 5, 5, 5, 5, 5, 5, 5, 6]);
}

/// Crashes at the first delivery of offset 1, and hangs at that of offset 2.
struct Fragile(Seen);

#[ractor::async_trait]
impl Actor for Fragile {
    type Msg = Job;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Job>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<Job>,
        job: Job,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        self.0.add(job.record.offset);
        match (job.record.offset, job.delivery_count) {
            (1, 1) => Err("crashes".into()),
            (2, 1) => std::future::pending().await,
            _ => Ok(job.done.send(Outcome::Accept)?),
        }
    }
}

pub(super) async fn a_crashed_or_hung_actor_repeats_only_its_own_record(queue: Queue) {
    queue.fill(8).await;
    let (workers, seen, removed) = (Workers::new(), Seen::default(), Seen::default());
    let (actor, _) = Actor::spawn(None, Fragile(removed.clone()), ()).await.unwrap();
    workers.remove(workers.add(actor));
    let pool = queue.client.work(queue.config().max_processing_time(LOCK), &workers).unwrap();
    for _ in 0..3 {
        let (actor, _) = Actor::spawn(None, Fragile(seen.clone()), ()).await.unwrap();
        workers.add(actor);
    }
    queue.until_finished().await;
    pool.stop().await;
    assert_eq!((seen.sorted(), removed.sorted()), (vec![0, 1, 1, 2, 2, 3, 4, 5, 6, 7], vec![]));
}

pub(super) async fn a_stop_finishes_the_acquired_records(queue: Queue) {
    queue.fill(200).await;
    let ((finished, mut numbers), clock) = (mpsc::unbounded_channel(), queue.clock.clone());
    let pool = queue.client.worker_pool(queue.config()).concurrency(4).start(move |number: i64| {
        let (work, finished) = (clock.sleep(Duration::from_millis(20)), finished.clone());
        async move {
            work.await;
            Ok(finished.send(number)?)
        }
    });
    let pool = pool.await.unwrap();
    for _ in 0..20 {
        numbers.recv().await.unwrap();
    }
    pool.stop().await;
    super::receive(&mut queue.consumer(), &[(20 + numbers.len() as i64, 1)]).await;
}

/// Each consumer keeps fetching, as a pool does, and dies with all that it holds if that includes offset 3.
pub(super) async fn a_record_that_kills_the_process_exhausts_no_other(queue: Queue) {
    queue.fill(8).await;
    let (accepted, mut crashes, mut consumer) = (Seen::default(), 0, queue.consumer());
    while crashes < 5 || accepted.sorted().len() < 7 {
        let mut held = consumer.poll(LIMIT).await.unwrap();
        assert!(!held.is_empty(), "{:?} after {crashes} crashes", accepted.sorted());
        for _ in 0..8 {
            held.extend(consumer.poll(Duration::from_millis(20)).await.unwrap());
        }
        if held.iter().any(|one| one.record.offset == 3) {
            std::mem::replace(&mut consumer, queue.consumer()).close().await.unwrap();
            crashes += 1;
            continue;
        }
        for one in held {
            consumer.acknowledge(&one, Outcome::Accept);
            accepted.add(one.record.offset);
        }
    }
    assert_eq!(accepted.sorted(), [0, 1, 2, 4, 5, 6, 7]);
}
