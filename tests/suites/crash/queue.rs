//! Worker processes take jobs from three nodes while nodes and workers are killed. Every job must be accepted or
//! become a dead letter, and none may be delivered after its acceptance was confirmed.
//!
//! Each worker appends its deliveries and confirmations to files, with the time of the machine's clock.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use odeon_client::{
    AcquiredRecord, Client, Outcome, QueueConfig, Record, Start, TopicPartition, Worker, Workers,
};
use odeon_kernel::Rng;
use odeon_launcher::{Process, poll_every};
use odeon_tests::process::ClusterProcess;

use super::number;
use crate::deadlines::in_time;

const PARTITIONS: u64 = 6;
const SETTINGS: &[(&str, &str)] = &[
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("group.share.min.heartbeat.interval.ms", "1000"),
    ("group.share.heartbeat.interval.ms", "1000"),
    ("group.share.min.session.timeout.ms", "4000"),
    ("group.share.session.timeout.ms", "4000"),
];
const SET_UP: [&str; 3] = [
    "topic create jobs --partitions 6",
    "topic create dlq.jobs --partitions 1 --config errors.deadletterqueue.group.enable=true",
    "group config workers --set share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.jobs \
     --set errors.deadletterqueue.copy.record.enable=true",
];

/// A job, its outcome, and a time in microseconds.
type Entry = [u64; 3];

fn outcome(job: u64, delivery_count: u16) -> Outcome {
    if job % 1_009 == 1 {
        Outcome::Reject
    } else if job % 5_003 == 1 || job % 101 == 1 && delivery_count == 1 {
        Outcome::Release
    } else {
        Outcome::Accept
    }
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_micros() as u64
}

/// Logs records, and returns their outcomes.
fn log(mut file: &File, records: &[AcquiredRecord], time: u64) -> Vec<Outcome> {
    let (mut bytes, mut outcomes) = (Vec::new(), Vec::new());
    for acquired in records {
        let job: u64 = acquired.record.json().unwrap();
        let outcome = outcome(job, acquired.delivery_count);
        bytes.extend_from_slice([job, outcome as u64, time].map(u64::to_le_bytes).as_flattened());
        outcomes.push(outcome);
    }
    file.write_all(&bytes).unwrap();
    outcomes
}

fn logs(directory: &Path, kind: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == kind)).collect()
}

fn entries(directory: &Path, kind: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    for path in logs(directory, kind) {
        let bytes = fs::read(path).unwrap();
        let words = bytes.as_chunks::<8>().0;
        entries.extend(words.as_chunks::<3>().0.iter().map(|entry| entry.map(u64::from_le_bytes)));
    }
    entries
}

struct Logger(Arc<File>);

impl Worker for Logger {
    fn process(&self, record: AcquiredRecord) -> BoxFuture<'_, Option<Outcome>> {
        Box::pin(async move { log(&self.0, &[record], now()).pop() })
    }
}

/// Worker 0 is a pool. The others are share consumers, which learn when an acceptance is confirmed.
#[tokio::test]
#[ignore = "the worker process of the test below"]
async fn worker() {
    let client = Client::connect(&std::env::var("ODEON_QUEUES_BOOTSTRAP").unwrap()).await.unwrap();
    let (config, id) =
        (QueueConfig::new("workers", ["jobs"]), format!("{}-{}", std::process::id(), now()));
    let [delivered, confirmed] = ["delivered", "confirmed"]
        .map(|kind| Arc::new(File::create(format!("{id}.{kind}")).unwrap()));
    if number("ODEON_QUEUES_WORKER", 0) == 0 {
        let workers = Workers::new();
        for _ in 0..100 {
            workers.add(Logger(delivered.clone()));
        }
        let pool = client.work(config, &workers).unwrap();
        panic!("{}", pool.failed().await);
    }
    let mut consumer = client.share_consumer(config).unwrap();
    loop {
        let polled_at = now();
        let records = consumer.poll(Duration::from_millis(50)).await.unwrap();
        for (record, outcome) in records.iter().zip(log(&delivered, &records, polled_at)) {
            consumer.acknowledge(record, outcome);
        }
        match consumer.commit().await {
            Ok(()) => drop(log(&confirmed, &records, now())),
            Err(error) => eprintln!("{error}"),
        }
    }
}

fn start_worker(directory: &Path, bootstrap: &str, index: usize) -> Process {
    let mut command = odeon_launcher::ignored_test("crash::queue::worker");
    command.env("ODEON_QUEUES_BOOTSTRAP", bootstrap).env("ODEON_QUEUES_WORKER", index.to_string());
    Process::start(command.current_dir(directory), &directory.join("workers.log")).unwrap()
}

async fn produce(client: Client, jobs: Range<u64>) {
    let (producer, mut deliveries) = (client.producer(Default::default()).unwrap(), Vec::new());
    for job in jobs {
        let record = Record::to("jobs").partition((job % PARTITIONS) as i32).value(job.to_string());
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

fn until(what: &str, interval_ms: u64, condition: impl Fn() -> bool) {
    let has_held =
        poll_every(Duration::from_millis(interval_ms), Duration::from_secs(180), condition);
    assert!(has_held, "timed out waiting until {what}");
}

#[test]
#[ignore = "takes minutes: cargo xtask queues kills"]
fn every_job_is_accepted_or_dead_lettered_through_kills() {
    let (jobs, kills) = (number("ODEON_QUEUES_JOBS", 20_000), number("ODEON_QUEUES_KILLS", 4));
    let (rng, runtime) =
        (Rng::from_seed(number("ODEON_QUEUES_SEED", 1)), tokio::runtime::Runtime::new().unwrap());
    let (mut cluster, directory) =
        (ClusterProcess::start(3, SETTINGS), tempfile::tempdir().unwrap().keep());
    println!("the workers' logs are in {}", directory.display());
    for line in SET_UP {
        cluster.run_json(&line.split_whitespace().collect::<Vec<_>>());
    }
    let bootstrap = cluster.bootstrap();
    let client = runtime.block_on(Client::connect(&bootstrap)).unwrap();
    let mut workers = [0, 1, 2, 3].map(|index| start_worker(&directory, &bootstrap, index));
    let deliveries = || {
        let sizes =
            logs(&directory, "delivered").into_iter().map(|path| fs::metadata(path).unwrap().len());
        sizes.sum::<u64>() / size_of::<Entry>() as u64
    };
    for kill in 0..kills {
        let target = deliveries() + 1 + rng.below(jobs / kills / 2 + 1);
        let producing =
            runtime.spawn(produce(client.clone(), jobs * kill / kills..jobs * (kill + 1) / kills));
        until("jobs are delivered", 10, || deliveries() >= target);
        if kill % 2 == 0 {
            cluster.node(1 + rng.below(3) as i32).kill();
        } else {
            let index = rng.below(4) as usize;
            workers[index].stop("KILL", Duration::from_secs(30)).unwrap();
            workers[index] = start_worker(&directory, &bootstrap, index);
        }
        runtime.block_on(producing).unwrap();
        cluster.start_all();
        cluster.until_healthy();
    }
    let lag = || {
        let status = runtime.block_on(client.admin().group_status("workers"));
        let lags = status.unwrap().share_lags.unwrap();
        if lags.len() as u64 == PARTITIONS { lags.into_values().sum::<u64>() } else { jobs }
    };
    while let before @ 1.. = lag() {
        until("the lag falls", 500, || lag() < before);
    }
    for worker in &mut workers {
        worker.stop("KILL", Duration::from_secs(30)).unwrap();
    }
    check(&directory, jobs as usize, &runtime.block_on(dead_letters(&client)));
    fs::remove_dir_all(&directory).unwrap();
}

async fn dead_letters(client: &Client) -> Vec<usize> {
    let (mut consumer, partition) =
        (client.consumer(Default::default()), TopicPartition::new("dlq.jobs", 0));
    consumer.assign([(partition.clone(), Start::At(0))]);
    let (end, mut jobs) = (consumer.end_offsets().await.unwrap()[&partition], Vec::new());
    in_time(async {
        while consumer.position(&partition) < Some(end) {
            let letters = consumer.poll(Duration::from_secs(1)).await.unwrap();
            jobs.extend(letters.iter().map(|letter| letter.json::<usize>().unwrap()));
        }
    })
    .await;
    jobs
}

fn check(directory: &Path, jobs: usize, dead_letters: &[usize]) {
    let (mut confirmed_at, mut is_finished) = (vec![u64::MAX; jobs], vec![false; jobs]);
    for [job, outcome, time] in entries(directory, "confirmed") {
        if outcome == Outcome::Accept as u64 {
            confirmed_at[job as usize] = confirmed_at[job as usize].min(time);
        }
    }
    let deliveries = entries(directory, "delivered");
    for &[job, outcome, time] in &deliveries {
        let late = time.saturating_sub(confirmed_at[job as usize]);
        assert!(late == 0, "job {job} was delivered {late} µs after its acceptance was confirmed");
        is_finished[job as usize] |= outcome == Outcome::Accept as u64;
    }
    for &job in dead_letters {
        is_finished[job] = true;
    }
    assert_eq!(is_finished.iter().position(|is_finished| !is_finished), None, "a job was lost");
    let confirmed = confirmed_at.iter().filter(|time| **time != u64::MAX).count();
    assert!(confirmed > jobs / 4, "only {confirmed} acceptances were confirmed");
    let valid =
        dead_letters.iter().filter(|job| outcome(**job as u64, 2) == Outcome::Accept).count();
    let (deliveries, letters) = (deliveries.len(), dead_letters.len());
    println!(
        "{jobs} jobs, {deliveries} deliveries, {confirmed} confirmed, {letters} dead letters ({valid} valid)"
    );
}
