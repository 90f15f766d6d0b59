//! The attempts of durable calls on a running host: stops, moves, restarts of a task, cancellation and rate limits.

use std::cell::RefCell;
use std::time::Duration;

use odeon_client::{Client, ConfigChange};
use odeon_streams::inspect::{Action, Query};
use odeon_streams::{BoxError, Call, Caller, Config, Durable, DurableActor, Effects, Text, Topic};
use serde::{Deserialize, Serialize};

use super::{Process, SECOND, Simulation, simulate};

thread_local! {
    /// When each attempt started. A simulation has one thread.
    static STARTS: RefCell<Vec<Duration>> = const { RefCell::new(Vec::new()) };
}

/// Whether each call has succeeded.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sleeper(Vec<bool>);

#[derive(Serialize, Deserialize)]
enum Command {
    Sleep(u32),
    Slept(bool),
    Cancel,
    CancelAfter(u32),
    Print(usize),
}

type Sleep = Call<Sleeper, u32, ()>;
const SLEEP: Sleep = Call::new("sleep", |_, result| Command::Slept(result.is_ok()));

fn copies() -> Topic<String, String> {
    Topic::new("copies", Text)
}

impl DurableActor for Sleeper {
    type Key = String;
    type Command = Command;
    type Reply = Vec<bool>;

    fn handle(
        &mut self,
        command: Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<Vec<bool>, BoxError> {
        match command {
            Command::Sleep(seconds) => effects.call(&SLEEP, seconds),
            Command::Slept(has_succeeded) => self.0.push(has_succeeded),
            Command::Cancel => effects.cancel_calls(&SLEEP),
            Command::CancelAfter(seconds) => {
                effects.set_timer("cancel", seconds * SECOND, Command::Cancel)
            }
            Command::Print(bytes) => effects.emit(&copies(), "k", "x".repeat(bytes)),
        }
        Ok(self.0.clone())
    }
}

async fn host(simulation: &Simulation, name: &str, call: Sleep) -> (Process, Caller<Sleeper>) {
    let sleepers = || Durable::<Sleeper>::new("sleepers").partitions(2).output(&copies());
    let start = move |client: Client, config| async move {
        let clock = client.config().clock.clone();
        let actors = sleepers().service(&call, move |seconds, _| async move {
            STARTS.with_borrow_mut(|starts| starts.push(clock.monotonic()));
            clock.sleep(seconds * SECOND).await;
            Ok(())
        });
        actors.configure(|_| config).start(&client).await
    };
    let config = Config::default().commit_interval(SECOND / 200);
    let host = simulation.site(name).start_with(config, start).await.unwrap();
    (host, sleepers().connect(&simulation.client).await.unwrap())
}

async fn until_started(simulation: &Simulation, count: usize) {
    let have_started = || async { STARTS.with_borrow(Vec::len) >= count };
    simulation.until("the attempts have started", have_started).await;
}

#[test]
fn a_move_and_a_stop_wait_ten_seconds_for_attempts_and_interrupt_none() {
    simulate(1, 0, async |simulation| {
        let (first, actors) = host(&simulation, "first", SLEEP).await;
        let sleep = |key: u32, seconds| actors.ask(key.to_string(), Command::Sleep(seconds));
        for key in 0..8 {
            sleep(key, 8).await.unwrap();
        }
        let (second, _) = host(&simulation, "second", SLEEP).await;
        simulation.until_running(&second, 1).await;
        for key in 0..8 {
            sleep(key, 8).await.unwrap();
        }
        until_started(&simulation, 16).await;
        first.application.stop().await.unwrap();
        simulation.until_running(&second, 2).await;
        simulation.clock.sleep(SECOND).await;
        assert_eq!(sleep(0, 25).await.unwrap(), [true, true]);
        until_started(&simulation, 17).await;

        let before = simulation.clock.monotonic();
        second.application.stop().await.unwrap();
        assert_eq!((simulation.clock.monotonic() - before).as_secs(), 10);
        assert_eq!(STARTS.take().len(), 17);
        let (third, _) = host(&simulation, "third", SLEEP).await;
        until_started(&simulation, 1).await;
        let tasks = third.application.status().tasks;
        assert!(tasks.values().all(|task| task.counters.interrupted_attempts == 0));
    });
}

#[test]
fn an_attempt_continues_while_the_brokers_reject_records_and_is_dropped_when_it_is_cancelled() {
    simulate(1, 0, async |simulation| {
        let (_host, actors) = host(&simulation, "host", SLEEP.concurrency(1)).await;
        let limit = ConfigChange::Set("max.message.bytes".into(), "5000".into());
        let admin = simulation.client.admin();
        admin.alter_topic_configs("copies", &[limit]).await.unwrap();
        actors.ask("a", Command::Sleep(25)).await.unwrap();
        until_started(&simulation, 1).await;
        actors.ask("a", Command::Cancel).await.unwrap();
        actors.ask("a", Command::Sleep(5)).await.unwrap();
        for _ in 0..3 {
            actors.ask("a", Command::Print(6_000)).await.unwrap_err();
            simulation.clock.sleep(2 * SECOND).await;
        }
        assert_eq!(actors.ask("a", Command::Print(0)).await.unwrap(), [false, true]);
        assert_eq!(STARTS.take().len(), 2);
    });
}

#[test]
fn a_call_that_is_cancelled_while_no_host_runs_is_not_attempted_again() {
    simulate(1, 0, async |simulation| {
        let (first, actors) = host(&simulation, "first", SLEEP).await;
        let cancelled = ["command", "timer", "operator"];
        for key in cancelled.into_iter().chain(["kept"]) {
            actors.ask(key, Command::Sleep(25)).await.unwrap();
        }
        actors.ask("timer", Command::CancelAfter(12)).await.unwrap();
        until_started(&simulation, 4).await;
        first.application.stop().await.unwrap();
        STARTS.take();

        actors.tell("command", Command::Cancel).await.unwrap();
        let query = Query {
            key: Some("operator".as_bytes()),
            limit: 1,
            max_bytes: usize::MAX,
            ..Query::default()
        };
        let listing = Box::pin(query.run(&simulation.client, "sleepers")).await.unwrap();
        let request = listing.items[0].request("sleepers", Action::Cancel);
        let producer = simulation.client.producer(Default::default()).unwrap();
        producer.send(request).await.unwrap();
        simulation.clock.sleep(3 * SECOND).await;

        let _second = host(&simulation, "second", SLEEP).await;
        until_started(&simulation, 1).await;
        simulation.clock.sleep(2 * SECOND).await;
        for key in cancelled {
            assert_eq!(actors.ask(key, Command::Print(0)).await.unwrap(), [false]);
        }
        assert_eq!(STARTS.take().len(), 1);
    });
}

#[test]
fn the_partitions_of_a_host_together_reach_and_keep_a_rate_limit() {
    simulate(1, 0, async |simulation| {
        let (_host, actors) = host(&simulation, "host", SLEEP.rate_limit(10, SECOND)).await;
        for key in 0..41 {
            actors.tell(key.to_string(), Command::Sleep(0)).await.unwrap();
        }
        until_started(&simulation, 41).await;
        let starts = STARTS.take();
        assert!(starts.windows(2).all(|pair| (pair[1] - pair[0]).as_millis() >= 99), "{starts:?}");
        assert!((starts[40] - starts[0]).as_millis() < 4_400, "{starts:?}");
    });
}
