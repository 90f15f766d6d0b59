//! File to topic to file on Kafka Connect and on Odeon's worker, with the same broker and the same connector JSON.

use std::time::Instant;

use tokio::time::sleep;

use super::*;

async fn copy(broker: &Odeon, name: &str, input: &str, records: f64) -> [(&'static str, f64); 5] {
    let group = workers(1, &broker.bootstrap, name).await;
    let (worker, output) = (&group.nodes[0], format!("{input}.{name}"));
    let (idle, started) = (worker.status_kib("VmRSS:"), Instant::now());
    let cpu = || [worker, &broker.nodes[0]].map(Process::cpu_seconds);
    let before = cpu();
    for (kind, file, key) in [("Source", input, "topic"), ("Sink", &*output, "topics")] {
        let class = format!("org.apache.kafka.connect.file.FileStream{kind}Connector");
        let config = strings(&class, json!({"file": file, key: name}));
        group.create(&format!("{name}-{kind}"), config).await;
    }
    watch("the copy", 900, async || size(&output) >= size(input)).await;
    let (seconds, peak) = (started.elapsed().as_secs_f64(), worker.peak_memory_kib());
    let [worker_cpu, broker_cpu] = [0, 1].map(|index: usize| cpu()[index] - before[index]);
    drop(group);
    run(Command::new("cmp").args([input, &output]));
    [
        ("records per second", records / seconds),
        ("records per CPU-second of the worker", records / worker_cpu),
        ("CPU seconds of the broker", broker_cpu),
        ("idle memory, MB", idle as f64 / 1024.0),
        ("peak memory, MB", peak as f64 / 1024.0),
    ]
}

async fn time_failovers(odeon: &mut Odeon, what: &str, file: &str) {
    let config = json!({"connector.class": "FileStreamSource", "file": file, "topic": "short"});
    odeon.create("short", config).await;
    let mut moves = Vec::new();
    for _ in 0..10 {
        // The last victim's replicas catch up.
        sleep(Duration::from_secs(2)).await;
        moves.push(failover::kill_worker_of(odeon, "short").await);
    }
    println!("failover among three {what}: {}", summary(moves));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn beside_kafka_connect() {
    let (corpus, files, broker) = (corpus(), Scratch::new(), Odeon::start().await);
    let (mut lines, mut text) = (corpus.split_inclusive('\n').cycle(), String::new());
    while text.len() < text_bytes() {
        text.extend(lines.by_ref().take(1_000));
    }
    let (records, input) = (text.lines().count() as f64, files.write("in.txt", text));
    let kafka = copy(&broker, "kafka", &input, records).await;
    let odeon = copy(&broker, "odeon", &input, records).await;
    println!("{records} lines, {} MB", size(&input) / 1_000_000);
    println!("{:>52}       Kafka   ratio", "Odeon");
    for ((figure, ours), (_, theirs)) in odeon.into_iter().zip(kafka) {
        println!("{figure:40}{ours:12.1}{theirs:12.1}{:8.3}", ours / theirs);
    }

    let short = files.write("short.txt", "one line\n");
    let mut group = workers(3, &broker.bootstrap, "moves").await;
    time_failovers(&mut group, "workers without a broker", &short).await;
    drop((group, broker));
    let mut cluster = Odeon::start_with(3, &[]).await;
    time_failovers(&mut cluster, "nodes", &short).await;
    sleep(Duration::from_secs(3)).await;
    let cpu = || cluster.nodes.iter().map(Process::cpu_seconds).sum::<f64>() / 3.0;
    let before = cpu();
    sleep(Duration::from_secs(10)).await;
    let percent = (cpu() - before) / 10.0 * 100.0;
    println!("CPU of a node with one idle connector: {percent:.1}%");
}
