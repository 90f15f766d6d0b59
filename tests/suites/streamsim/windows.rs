//! Restoring a window store from its changelog.

use odeon_client::Record;
use odeon_streams::{Config, Plan, Topology, Tumbling};

use super::process::Process;
use super::{SECOND, Simulation, lines, simulate};

fn counts_by_second() -> Topology {
    let plan = Plan::new("app");
    plan.stream(&lines())
        .group_by_key()
        .windowed(Tumbling::of(SECOND))
        .count("seconds");
    plan.build().unwrap()
}

/// Waits until the store has exactly these starts and counts.
async fn until_windows(simulation: &Simulation, process: &Process, expected: &[(i64, i64)]) {
    let store = process.application.window_store::<String, i64>("seconds");
    let store = store.unwrap();
    let are_there = || async {
        let found = store.fetch_all(0, 0..i64::MAX, 100).await.unwrap().here();
        found.is_some_and(|found| {
            let windows: Vec<_> = found
                .into_iter()
                .map(|(window, count)| (window.start, count))
                .collect();
            windows == expected
        })
    };
    simulation.until("the windows are there", are_there).await;
}

async fn send(simulation: &Simulation, time: i64) {
    let record = Record::to("lines").partition(0).key("k").value("v");
    simulation
        .producer
        .send(record.timestamp_ms(time))
        .await
        .unwrap();
}

#[test]
fn a_restore_keeps_the_open_windows_of_old_input_and_drops_expired_ones() {
    simulate(1, 0, async |simulation| {
        let topology = counts_by_second();
        let site = simulation.site("a");
        let first = site.start(&topology, Config::default()).await.unwrap();
        send(&simulation, 1_000).await;
        until_windows(&simulation, &first, &[(1_000, 1)]).await;
        // The changelog learns of an expiry several commits later.
        for count in 1..=12 {
            send(&simulation, 900_000).await;
            until_windows(&simulation, &first, &[(900_000, count)]).await;
        }
        first.application.stop().await.unwrap();

        let site = simulation.site("b");
        let second = site.start(&topology, Config::default()).await.unwrap();
        until_windows(&simulation, &second, &[(900_000, 12)]).await;
        send(&simulation, 900_500).await;
        until_windows(&simulation, &second, &[(900_000, 13)]).await;
        assert!(second.restored() > 0);
    });
}
