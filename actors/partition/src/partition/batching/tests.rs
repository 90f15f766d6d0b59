use std::pin::pin;
use std::task::{Context, Waker};

use odeon_kernel::sim::SimClock;

use super::*;

fn is_ready(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[tokio::test]
async fn a_step_waits_for_all_messages_of_a_sender_but_not_for_later_requests() {
    let (batcher, clock): (_, SharedClock) = (Batcher::default(), Arc::new(SimClock::default()));
    assert!(is_ready(pin!(batcher.settled(&clock))));
    let sender = batcher.ticket();
    drop(batcher.ticket());
    let mut step = pin!(batcher.settled(&clock));
    assert!(!is_ready(step.as_mut()));
    let last_message = batcher.ticket();
    drop(sender);
    let _later_request = batcher.ticket();
    assert!(!is_ready(step.as_mut()));
    drop(last_message);
    assert!(is_ready(step));
}

#[tokio::test]
async fn a_blocked_actor_delays_other_partitions_once_and_only_until_the_limit() {
    let time = SimClock::default();
    let (batcher, clock): (_, SharedClock) = (Batcher::default(), Arc::new(time.clone()));
    let (blocked, began) = (batcher.ticket(), clock.monotonic());
    let _time = time.run_by_itself();
    batcher.settled(&clock).await;
    assert_eq!(clock.monotonic() - began, MAX_WAIT);
    assert!(is_ready(pin!(batcher.settled(&clock))));
    let _live = batcher.ticket();
    drop(blocked);
    assert!(!is_ready(pin!(batcher.settled(&clock))));
}

#[tokio::test]
async fn neither_a_waiting_sender_nor_a_large_batch_delays_a_step() {
    let (batcher, clock): (_, SharedClock) = (Batcher::default(), Arc::new(SimClock::default()));
    let offloaded = pin!(std::future::pending::<()>());
    let mut sender = pin!(batcher.sending(1, offloaded));
    assert!(!is_ready(sender.as_mut()));
    let _large = batcher.ticket_for(MAX_BYTES + 1);
    assert!(is_ready(pin!(batcher.settled(&clock))));
}
