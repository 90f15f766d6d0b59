//! A source's poll interval, on the simulated clock.

use std::sync::Mutex;

use odeon_connect::{Plugin, Record, RetryAfter, Source, SourceBatch, TaskContext};

use super::*;

/// The connector, the call and its time.
static CALLS: Mutex<Vec<(String, &str, Duration)>> = Mutex::new(Vec::new());

fn times(connector: &str, call: &str) -> Vec<Duration> {
    let calls = CALLS.lock().unwrap();
    calls
        .iter()
        .filter(|(name, what, _)| name == connector && *what == call)
        .map(|call| call.2)
        .collect()
}

/// Has a record in each of its first two polls, unless it is throttled or down.
struct Feed<const IS_PAGED: bool>(TaskContext);

impl<const IS_PAGED: bool> Feed<IS_PAGED> {
    fn note(&self, call: &'static str) {
        CALLS.lock().unwrap().push((self.0.connector().into(), call, self.0.clock().monotonic()));
    }
}

impl<const IS_PAGED: bool> Source for Feed<IS_PAGED> {
    const NAME: &str = if IS_PAGED { "Paged" } else { "Feed" };
    type Config = ();

    async fn open((): (), task: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self(task.clone()))
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        self.note("poll");
        let mut batch = SourceBatch::new();
        match self.0.connector() {
            "throttled" => Err(RetryAfter::new(Duration::from_secs(100), "429"))?,
            "down" => Err(std::io::Error::other("503"))?,
            name if times(name, "poll").len() <= 2 => batch.push(Record::to(TOPIC).value("x")),
            _ => {}
        }
        Ok(batch)
    }

    async fn close(&mut self) -> odeon_connect::Result<()> {
        self.note("close");
        Ok(())
    }
}

#[test]
fn a_source_that_polls_once_a_minute_does_so_and_stops_within_a_second() {
    let (clock, rng) = (SimClock::new(1_800_000_000_000), Arc::new(Rng::from_seed(1)));
    let builder = ClusterBuilder::new(1).simulated(&clock, &rng);
    sim::run(&clock, &rng, async move {
        let cluster = builder.start().await;
        let clock = cluster.clock();
        let plugins =
            [Plugin::source::<Feed<false>>(), Plugin::source::<Feed<true>>().poll_until_empty()];
        let plugins = plugins.map(|plugin| plugin.poll_interval(Duration::from_secs(60)));
        let process = Process::start("w", &cluster, |_| plugins.into()).await;
        process.worker.joined().await;
        for (name, class) in
            [("feed", "Feed"), ("paged", "Paged"), ("throttled", "Feed"), ("down", "Feed")]
        {
            let request = Request::new("PUT", &format!("/connectors/{name}/config"));
            let response =
                process.worker.request(request.json(&json!({"connector.class": class}))).await;
            assert_eq!(response.status, 201, "{}", response.body);
        }
        clock.sleep(Duration::from_secs(190)).await;
        let stopped_at = clock.monotonic();
        process.worker.request(Request::new("PUT", "/connectors/feed/stop")).await;
        clock.sleep(Duration::from_secs(1)).await;
        assert!(times("feed", "close")[0] - stopped_at < Duration::from_secs(1));
        let gaps = |name| {
            Vec::from_iter(times(name, "poll").windows(2).map(|at| (at[1] - at[0]).as_secs()))
        };
        assert_eq!(gaps("feed"), [60, 60, 60]);
        assert_eq!(gaps("paged"), [0, 0, 60, 60, 60]);
        assert_eq!(gaps("down"), [60, 60, 60]);
        assert_eq!(gaps("throttled"), [100]);
    });
}
