//! Runs a connector against an embedded broker, crashes it at random points, and checks that nothing is lost.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::{Consumer, ConsumerConfig, Isolation, NewTopic, Record, Start, TopicPartition};
use odeon_connect::{Plugin, Properties, Request, Worker, json};
use odeon_kernel::locks::lock;
use odeon_kernel::{Clock, Rng, SystemClock};
use odeon_node::{Node, NodeBuilder};

const NAME: &str = "test";
/// The topic that a sink consumes.
const INPUT: &str = "input";
/// A sink's input is produced in about this many batches, so that crashes fall between them.
const INPUT_BATCHES: usize = 50;
/// A source has nothing more only after this many crash points without a record, however slow the machine is.
const IDLE_POINTS: u64 = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A crash test of a connector.
///
/// The task is crashed before and after randomly chosen calls into the connector, and once more at the end. After
/// each crash it opens again from its last committed position. A crash drops the connector without `flush` or
/// `close`. Unlike `kill -9` it runs destructors, so a buffer that flushes when it is dropped, such as
/// `std::io::BufWriter`, hides a missing `flush`.
///
/// Keys and values use `StringConverter` unless the test sets another converter, or the plugin uses
/// [plain JSON](Plugin::plain_json). The methods block; they work with
/// and without a tokio runtime. `docs/connect/writing.md` has an example.
#[derive(Debug, Clone)]
#[must_use = "call assert_source_delivers or assert_sink_keeps"]
pub struct ConnectorTest {
    plugin: Plugin,
    config: Properties,
    node: NodeBuilder,
    seed: u64,
    allows_duplicates: bool,
    timeout: Duration,
    idle_timeout: Duration,
}

/// What a [`ConnectorTest`] that passed has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectorReport {
    /// How often the task was crashed.
    pub crashes: u64,
    /// The values that arrived, in order and with any duplicates.
    pub values: Vec<Vec<u8>>,
}

impl ConnectorTest {
    /// A test of a source or a sink.
    pub fn new(plugin: Plugin) -> Self {
        let config = [
            ("connector.class", plugin.class()),
            ("key.converter", "StringConverter"),
            ("value.converter", "StringConverter"),
            ("errors.retry.delay.max.ms", "1"),
        ];
        let is_plain = plugin.is_plain_json();
        let config = config.into_iter().filter(|(key, _)| !is_plain || !key.ends_with("converter"));
        Self {
            config: config.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            allows_duplicates: !plugin.is_source(),
            plugin,
            node: Node::builder(),
            seed: Rng::from_entropy().next_u64(),
            timeout: Duration::from_secs(120),
            idle_timeout: Duration::from_secs(3),
        }
    }

    /// Sets a key of the connector's configuration.
    pub fn set(mut self, key: &str, value: impl Into<String>) -> Self {
        self.config.insert(key.to_owned(), value.into());
        self
    }

    /// Sets the node to run on, for example one with `odeon.connect.file.dirs`. Default: [`Node::builder`].
    pub fn node(mut self, node: NodeBuilder) -> Self {
        self.node = node;
        self
    }

    /// Sets the seed of the crash points. Default: a random one, which a failure prints.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets whether a value may arrive more than once. Default: false for a source, true for a sink.
    pub fn allow_duplicates(mut self, allow: bool) -> Self {
        self.allows_duplicates = allow;
        self
    }

    /// Sets how long the whole test may take. Default: 120 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets after how long without a record a source counts as finished, with the rest lost. Default: 3 s.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.idle_timeout = timeout;
        self
    }

    /// Runs a source, and checks that `topic` gets exactly the `expected` values, in any order.
    ///
    /// # Panics
    /// A value is missing, unexpected or duplicated; the task fails; or the test times out.
    #[track_caller]
    pub fn assert_source_delivers<V: AsRef<[u8]>>(
        self,
        topic: &str,
        expected: impl IntoIterator<Item = V>,
    ) -> ConnectorReport {
        let expected = owned(expected);
        let (crashes, values) = self.run(async |run| run.source(topic, &expected).await);
        self.check(&expected, ConnectorReport { crashes, values })
    }

    /// Feeds `values` to a sink. Once it has committed them all, checks that `stored` returns every one of them.
    ///
    /// # Panics
    /// A value is missing or unexpected; the task fails; or the test times out.
    #[track_caller]
    pub fn assert_sink_keeps<V: AsRef<[u8]>, S: IntoIterator<Item: AsRef<[u8]>>>(
        self,
        values: impl IntoIterator<Item = V>,
        stored: impl FnOnce() -> S,
    ) -> ConnectorReport {
        let input = owned(values);
        let (crashes, ()) = self.run(async |run| run.sink(&input).await);
        let values = owned(stored());
        self.check(&input, ConnectorReport { crashes, values })
    }

    /// Runs `work` with a node, on a thread of its own.
    #[track_caller]
    fn run<T: Send>(&self, work: impl AsyncFnOnce(&Run<'_>) -> Outcome<T> + Send) -> (u64, T) {
        let crashes = Arc::new(Mutex::new(Crashes::new(self.seed)));
        let points = Arc::clone(&crashes);
        let plugin = self.plugin.clone().inject_crashes(move || lock(&points).should_crash());
        let on_thread = || {
            tokio::runtime::Runtime::new()?.block_on(async {
                let node = self.node.clone().plugin(plugin).start().await?;
                let run = Run {
                    test: self,
                    worker: node.connect().ok_or("the node runs no Connect worker")?,
                    node: &node,
                    crashes: &crashes,
                    clock: SystemClock::new(),
                };
                let outcome = Box::pin(work(&run)).await;
                Box::pin(node.stop()).await;
                outcome
            })
        };
        let outcome = std::thread::scope(|scope| scope.spawn(on_thread).join());
        match outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Ok(result) => (lock(&crashes).count, result),
            Err(error) => panic!("connector test failed (seed {}): {error}", self.seed),
        }
    }

    #[track_caller]
    fn check(&self, expected: &[Vec<u8>], report: ConnectorReport) -> ConnectorReport {
        let (mut missing, mut duplicated, mut unexpected) = (Vec::new(), Vec::new(), Vec::new());
        for (value, (wanted, arrived)) in tally(expected, &report.values) {
            match (wanted, arrived) {
                (0, _) => unexpected.push(value),
                _ if arrived < wanted => missing.push(value),
                _ if arrived > wanted && !self.allows_duplicates => duplicated.push(value),
                _ => {}
            }
        }
        let problems =
            [("missing", missing), ("duplicated", duplicated), ("unexpected", unexpected)];
        let describe = |(what, values): &(&str, Vec<&[u8]>)| {
            let first = String::from_utf8_lossy(values.first()?);
            Some(format!("{} values are {what}, such as {first:?}", values.len()))
        };
        let problems: Vec<_> = problems.iter().filter_map(describe).collect();
        let (seed, crashes) = (self.seed, report.crashes);
        assert!(
            problems.is_empty(),
            "connector test failed (seed {seed}, {crashes} crashes): {}",
            problems.join("; ")
        );
        report
    }
}

fn owned<V: AsRef<[u8]>>(values: impl IntoIterator<Item = V>) -> Vec<Vec<u8>> {
    values.into_iter().map(|value| value.as_ref().to_vec()).collect()
}

/// How often each value is expected, and how often it has arrived.
fn tally<'a>(
    expected: &'a [Vec<u8>],
    arrived: &'a [Vec<u8>],
) -> BTreeMap<&'a [u8], (usize, usize)> {
    let mut counts: BTreeMap<&[u8], (usize, usize)> = BTreeMap::new();
    expected.iter().for_each(|value| counts.entry(value).or_default().0 += 1);
    arrived.iter().for_each(|value| counts.entry(value).or_default().1 += 1);
    counts
}

/// Decides at which points the task crashes.
#[derive(Debug)]
struct Crashes {
    rng: Rng,
    /// The crash points passed so far.
    points: u64,
    /// The point of the next crash.
    next: u64,
    is_last: bool,
    count: u64,
}

impl Crashes {
    fn new(seed: u64) -> Self {
        let rng = Rng::from_seed(seed);
        Self { next: 2 + rng.below(4), rng, points: 0, is_last: false, count: 0 }
    }

    fn should_crash(&mut self) -> bool {
        self.points += 1;
        if self.points < self.next {
            return false;
        }
        self.count += 1;
        // Short gaps hit a task that has just opened. Long ones let it make progress.
        let gap = 1 + self.rng.below(4 << self.rng.below(5));
        self.next = if self.is_last { u64::MAX } else { self.points + gap };
        true
    }
}

struct Run<'a> {
    test: &'a ConnectorTest,
    node: &'a Node,
    worker: &'a Worker,
    crashes: &'a Mutex<Crashes>,
    clock: SystemClock,
}

impl Run<'_> {
    async fn create(&self, defaults: &[(&str, &str)]) -> Outcome<()> {
        let mut config: Properties =
            defaults.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        config.extend(self.test.config.clone());
        let request =
            Request::new("POST", "/connectors").json(&json!({"name": NAME, "config": config}));
        let response = self.worker.request(request).await;
        match response.body["message"].as_str() {
            Some(message) => Err(message.into()),
            None => Ok(()),
        }
    }

    /// Whether all tasks run, and the connector's lag. It fails if a task has given up or the time is over.
    async fn status(&self) -> Outcome<(bool, Option<u64>)> {
        self.clock.sleep(POLL_INTERVAL).await;
        let details = self
            .worker
            .request(Request::new("GET", &format!("/odeon/connectors/{NAME}")))
            .await
            .body;
        let tasks = || details["tasks"].as_array().into_iter().flatten();
        if let Some(task) =
            tasks().find(|task| task["state"] == "FAILED" && task["retrying"] == false)
        {
            return Err(format!("the task failed: {}", task["trace"]).into());
        }
        if self.clock.monotonic() > self.test.timeout {
            return Err(format!("timed out; the tasks are {}", details["tasks"]).into());
        }
        Ok((tasks().all(|task| task["state"] == "RUNNING"), details["lag"].as_u64()))
    }

    async fn source(&self, topic: &str, expected: &[Vec<u8>]) -> Outcome<Vec<Vec<u8>>> {
        let client = self.node.client().await?;
        let one_partition = NewTopic { partitions: Some(1), ..NewTopic::named(topic) };
        client.admin().create_topics(&[one_partition], false).await?;
        let mut consumer = client.consumer(ConsumerConfig {
            isolation: Isolation::ReadCommitted,
            ..ConsumerConfig::default()
        });
        consumer.assign([(TopicPartition::new(topic, 0), Start::At(0))]);
        self.create(&[]).await?;
        let (mut values, mut last_record) = (Vec::new(), (Duration::ZERO, 0));
        loop {
            self.status().await?;
            let now = (self.clock.monotonic(), lock(self.crashes).points);
            if read_to_end(&mut consumer, &mut values).await? {
                last_record = now;
            }
            let is_idle = now.0 > last_record.0 + self.test.idle_timeout
                && now.1 > last_record.1 + IDLE_POINTS;
            let is_complete =
                || tally(expected, &values).values().all(|(wanted, arrived)| arrived >= wanted);
            if is_idle || values.len() >= expected.len() && is_complete() {
                break;
            }
        }
        // A source that stores no position, or a wrong one, repeats records after this last crash.
        let end = {
            let mut crashes = lock(self.crashes);
            (crashes.next, crashes.is_last) = (0, true);
            crashes.points + 8
        };
        while !self.status().await?.0 || lock(self.crashes).points < end {}
        self.worker.stop().await;
        read_to_end(&mut consumer, &mut values).await?;
        Ok(values)
    }

    async fn sink(&self, input: &[Vec<u8>]) -> Outcome<()> {
        let producer = self.node.client().await?.producer(Default::default())?;
        for batch in input.chunks(input.len().div_ceil(INPUT_BATCHES).max(1)) {
            let mut deliveries = Vec::new();
            for value in batch {
                deliveries.push(producer.enqueue(Record::to(INPUT).value(value.clone())).await?);
            }
            for mut delivery in deliveries {
                delivery.wait().await?;
            }
        }
        let one_batch_a_call = ("consumer.override.max.partition.fetch.bytes", "1");
        self.create(&[("topics", INPUT), ("odeon.flush.interval.ms", "5"), one_batch_a_call])
            .await?;
        while self.status().await?.1 != Some(0) {}
        // The last crash takes the place of the final flush and `close`, which could hide a loss.
        let mut crashes = lock(self.crashes);
        (crashes.next, crashes.is_last) = (0, true);
        Ok(())
    }
}

/// Appends the committed values that the topic has now. Returns whether there were any.
async fn read_to_end(consumer: &mut Consumer, values: &mut Vec<Vec<u8>>) -> Outcome<bool> {
    let (before, ends) = (values.len(), consumer.end_offsets().await?);
    while ends.iter().any(|(partition, end)| consumer.position(partition) < Some(*end)) {
        let records = consumer.poll(POLL_INTERVAL).await?;
        values.extend(records.into_iter().map(|record| record.value.unwrap_or_default().to_vec()));
    }
    Ok(values.len() > before)
}

#[cfg(test)]
mod tests;
