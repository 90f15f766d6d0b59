use std::cell::RefCell;

use odeon_kernel::Rng;
use odeon_kernel::sim::{self, SimClock};

use super::*;

const GROWN: Event = Event::Info("grown");
const SHRUNK: Event = Event::Warn("shrunk");

thread_local! {
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn simulate<F: Future<Output = ()> + Send + 'static>(
    test: impl FnOnce(Summaries, SharedClock) -> F,
) {
    let time = SimClock::default();
    let clock: SharedClock = Arc::new(time.clone());
    let record = |event: Event, summary: &Summary| {
        let line = format!("{event:?} {} {}", summary.count, summary.examples.join(","));
        LINES.with_borrow_mut(|lines| lines.push(line));
    };
    let test = test(Summaries::with_log(clock.clone(), record), clock);
    sim::run(&time, &Arc::new(Rng::from_seed(1)), test);
}

#[test]
fn a_burst_of_each_event_becomes_one_line_when_it_has_ended() {
    simulate(|summaries, clock| async move {
        summaries.note(SHRUNK, "alone");
        for partition in 0..1_000 {
            summaries.note(GROWN, partition);
            clock.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(LINES.take(), [r#"Warn("shrunk") 1 alone"#]);
        clock.sleep(QUIET * 2).await;
        assert_eq!(LINES.take(), [r#"Info("grown") 1000 0,1,2"#]);
        drop(summaries);
        assert_eq!(LINES.take(), [""; 0]);
    });
}

#[test]
fn an_event_that_keeps_occurring_is_logged_periodically_and_at_the_end() {
    simulate(|summaries, clock| async move {
        for partition in 0..50 {
            summaries.note(GROWN, partition);
            clock.sleep(Duration::from_millis(700)).await;
        }
        assert_eq!(LINES.take(), [r#"Info("grown") 43 0,1,2"#]);
        drop(summaries);
        assert_eq!(LINES.take(), [r#"Info("grown") 7 43,44,45"#]);
    });
}
