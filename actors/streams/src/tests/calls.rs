//! `map_async`.

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use super::*;
use crate::Calls;

type Pending = Arc<Mutex<Vec<(String, oneshot::Sender<String>)>>>;

/// A topology whose calls end when the test replies to them.
fn service(calls: Calls) -> (Driver, Pending) {
    let pending = Pending::default();
    let started = Arc::clone(&pending);
    let driver = driver(|plan| {
        plan.dead_letters("dead");
        let words = plan
            .stream(&text("a"))
            .flat_map_values(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let replies = words.map_async(calls, move |word| {
            let (reply, response) = oneshot::channel();
            started.lock().unwrap().push((word, reply));
            response
        });
        replies.to(&text("out"));
    });
    (driver, pending)
}

fn reply(driver: &mut Driver, pending: &Pending, word: &str) {
    let index = pending.lock().unwrap().iter().rposition(|(started, _)| started == word).unwrap();
    pending.lock().unwrap().remove(index).1.send(word.to_uppercase()).unwrap();
    driver.resume().unwrap();
}

fn started(pending: &Pending) -> Vec<String> {
    pending.lock().unwrap().iter().map(|(word, _)| word.clone()).collect()
}

#[test]
fn results_keep_input_order_and_calls_stay_within_the_limit() {
    let (mut driver, pending) = service(Calls::at_once(2));
    send(&mut driver, "a", "k", "x y z", 0);
    reply(&mut driver, &pending, "y");
    assert_eq!(started(&pending), ["x"]);
    reply(&mut driver, &pending, "x");
    assert_eq!(
        read(&mut driver, &text("out")),
        NOTHING,
        "nothing is committed while a call is in flight"
    );
    reply(&mut driver, &pending, "z");
    assert_eq!(read(&mut driver, &text("out")), ["k=X", "k=Y", "k=Z"]);
}

#[test]
fn calls_are_repeated_after_a_crash_and_their_results_count_once() {
    let (mut driver, pending) = service(Calls::at_once(2));
    send(&mut driver, "a", "k", "x y", 0);
    reply(&mut driver, &pending, "x");
    driver.crash().unwrap();
    assert_eq!(started(&pending), ["y", "x", "y"]);
    ["x", "y"].iter().for_each(|word| reply(&mut driver, &pending, word));
    assert_eq!(read(&mut driver, &text("out")), ["k=X", "k=Y"]);
}

#[test]
fn a_timeout_cancels_the_call_and_an_error_is_a_dead_letter_too() {
    let (mut driver, pending) = service(Calls::at_once(8).timeout(ms(50)));
    ["slow", "broken", "fine"].iter().for_each(|word| send(&mut driver, "a", "k", word, 0));
    pending.lock().unwrap().remove(1);
    reply(&mut driver, &pending, "fine");
    driver.advance_wall_clock(ms(49)).unwrap();
    assert!(!pending.lock().unwrap()[0].1.is_closed());
    driver.advance_wall_clock(ms(1)).unwrap();
    assert!(pending.lock().unwrap()[0].1.is_closed());
    assert_eq!(read(&mut driver, &text("out")), ["k=FINE"]);
    let letters = driver.read_raw("dead").unwrap();
    let letters: Vec<_> = letters
        .iter()
        .map(|letter| (letter.value.clone(), letter.header("__streams.errors.exception")))
        .collect();
    assert_eq!(
        letters,
        [(Some("slow".into()), Some("timeout")), (Some("broken".into()), Some("process"))]
    );
}

#[tokio::test]
async fn calls_after_a_cached_table_end_before_its_commit() {
    let mut driver = cached(driver(|plan| {
        let counts =
            plan.stream(&text("a")).group_by_key().count("counts").to_stream().some_values();
        let slowly = |count: i64| async move {
            tokio::time::sleep(ms(1)).await;
            Ok::<_, String>(count * 10)
        };
        counts.map_async(Calls::at_once(4), slowly).to_table("tens").to(&numbers("out"));
    }));
    send(&mut driver, "a", "k", "", 0);
    assert_eq!(driver.get::<_, i64>("counts", &"k".to_owned()).unwrap(), None);
    driver.finish_calls().await.unwrap();
    assert_eq!(read(&mut driver, &numbers("out")), ["k=10"]);
}
