//! Rotating files flow through a topic into a file, while the processes that run the tasks are killed.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use super::*;

const LOGS: usize = 4;
const SECONDS_PER_KILL: f64 = 2.5;

#[tokio::test]
#[ignore = "needs servers"]
async fn of_nodes() {
    copy_and_kill(Odeon::start_with(3, &[]).await).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn of_workers() {
    let kafka = std::env::var("ODEON_KAFKA_BOOTSTRAP").unwrap();
    copy_and_kill(workers(3, &kafka, "failover").await).await;
}

/// Appends to several logs in pieces that end anywhere in a line, and rotates them by renaming. Returns all lines, once
/// it has written enough and is the last owner of `bytes`. A line starts with its file and a serial number.
fn write_logs(prefix: &str, kills: usize, bytes: Arc<AtomicUsize>) -> String {
    let (corpus, random, started) = (corpus(), Random::new(1), Instant::now());
    let rate = text_bytes() as f64 / (kills as f64 * SECONDS_PER_KILL);
    let (mut lines, mut all) = (corpus.lines().cycle().enumerate(), String::new());
    let (mut generations, mut unwritten) = ([0; LOGS], vec![Vec::<u8>::new(); LOGS]);
    let path = |log: usize| format!("{prefix}{log}.log");
    let append = |log: usize, data: &[u8]| {
        let file = File::options().create(true).append(true).open(path(log));
        file.unwrap().write_all(data).unwrap();
        bytes.fetch_add(data.len(), Relaxed);
    };
    while Arc::strong_count(&bytes) > 1 || bytes.load(Relaxed) < text_bytes() {
        let (log, rotates, start) = (random.below(LOGS), random.one_in(50), all.len());
        for (number, line) in lines.by_ref().take(1 + random.below(599)) {
            all += &format!("{log}.{} {number} {line}\n", generations[log]);
        }
        let data = &mut unwritten[log];
        data.extend_from_slice(&all.as_bytes()[start..]);
        let anywhere = random.below(data.len() + 1);
        let end = if rotates { data.len() } else { anywhere };
        append(log, data.drain(..end).as_slice());
        if rotates {
            fs::rename(path(log), format!("{}.{}", path(log), generations[log])).unwrap();
            generations[log] += 1;
        }
        let due = Duration::from_secs_f64(bytes.load(Relaxed) as f64 / rate);
        std::thread::sleep(due.saturating_sub(started.elapsed()));
    }
    (0..LOGS).for_each(|log| append(log, &unwritten[log]));
    all
}

/// The node that runs a connector's task, according to `observer`.
async fn runs_on(odeon: &Odeon, observer: usize, connector: &str) -> Result<usize, Value> {
    let task = task(odeon, observer, connector).await;
    let is_worker = |url: &String| task["worker_id"].as_str() == url.strip_prefix("http://");
    let node = odeon.urls.iter().position(is_worker);
    node.filter(|_| task["state"] == "RUNNING").ok_or(task)
}

/// Kills the node that runs a connector's task, and restarts it. Returns the time until the task ran elsewhere.
pub(super) async fn kill_worker_of(odeon: &mut Odeon, name: &str) -> Duration {
    let victim = wait_for("the task to run", async || runs_on(odeon, 0, name).await).await;
    let (survivor, killed) = (usize::from(victim == 0), Instant::now());
    odeon.nodes[victim].kill();
    let has_moved = async || runs_on(odeon, survivor, name).await.unwrap_or(victim) != victim;
    watch("the task to move", 120, has_moved).await;
    let took = killed.elapsed();
    odeon.restart(victim).await;
    took
}

fn by_file(text: &str) -> BTreeMap<Option<&str>, Vec<&str>> {
    let mut files = BTreeMap::<_, Vec<_>>::new();
    for line in text.split_inclusive('\n') {
        files.entry(line.split(' ').next()).or_default().push(line);
    }
    files
}

async fn copy_and_kill(mut odeon: Odeon) {
    let (files, kills) = (Scratch::new(), env_number("ODEON_KILLS", 30) as usize);
    let (prefix, output) = (files.file("app-"), files.file("out.txt"));
    odeon.create_topic("lines", 3).await;
    let keys = json!({"path": files.file("app-*.log"), "topic": "lines", "key": "name"});
    odeon.create("reader", strings("FileSource", keys)).await;
    let sink = strings("FileStreamSink", json!({"topics": "lines", "file": output}));
    odeon.create("writer", sink).await;
    let (bytes, random) = (Arc::new(AtomicUsize::new(0)), Random::new(now_ms()));
    let (shared, mut moves) = (bytes.clone(), Vec::new());
    let writer = std::thread::spawn(move || write_logs(&prefix, kills, shared));
    // The kills are spread over the whole text.
    let step = text_bytes() / (kills + 1);
    for kill in 0..kills {
        let due = kill * step + random.below(step);
        watch("the writer", 120, async || bytes.load(Relaxed) >= due).await;
        let before = size(&output);
        watch("data to flow", 120, async || size(&output) > before).await;
        let name = if kill % 3 == 2 { "writer" } else { "reader" };
        let took = kill_worker_of(&mut odeon, name).await;
        println!("kill {}: {name} ran elsewhere after {took:.2?}", kill + 1);
        moves.push(took);
    }
    drop(bytes);
    let text = writer.join().unwrap();

    let is_complete = async || committed(&odeon, "lines").len() >= text.len();
    wait_until("the topic to be complete", is_complete).await;
    odeon.wait_caught_up("writer").await;
    let topic = committed(&odeon, "lines");
    let (written, read) = (by_file(&text), by_file(&topic));
    assert!(read.keys().eq(written.keys()), "the topic has other files");
    for (name, lines) in &written {
        assert_eq!(read[name].len(), lines.len(), "the lines of {name:?}");
        assert!(read[name] == *lines, "{name:?} differs in the topic");
    }
    let stored = String::from_utf8_lossy(&fs::read(output).unwrap()).into_owned();
    let sink: HashSet<_> = stored.split_inclusive('\n').collect();
    let lines = written.values().flatten();
    let missing = lines.filter(|line| !sink.contains(**line)).count();
    assert_eq!(missing, 0, "the sink misses lines");
    let (total, megabytes, count) = (text.lines().count(), text.len() / 1_000_000, read.len());
    let twice = stored.lines().count() - total;
    println!("{total} lines, {megabytes} MB in {count} files: each is in the topic once, in order");
    println!("the sink misses none, and has {twice} twice");
    println!("from kill -9 to running elsewhere: {}", summary(moves));
}
