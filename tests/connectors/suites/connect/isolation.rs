//! A healthy connector and a producer, both at full speed, with and without connectors that misbehave.

use std::process::Stdio;
use std::time::Instant;

use super::*;

const FAULTS: [&str; 4] = ["panic", "block", "spin", "hang"];
const SECONDS: u64 = 6;
const PANICS: usize = 7;

async fn phase(odeon: &Odeon, name: &str) {
    let end = |topic: &str| {
        let offset = run(cli(odeon, "consume --from=-2 --max=1 --format %o").arg(topic));
        offset.trim().parse::<f64>().unwrap()
    };
    let before = ["healthy", "produced"].map(|topic| (topic, end(topic)));
    let (started, mut slowest) = (Instant::now(), 0);
    while started.elapsed().as_secs() < SECONDS {
        let sent = Instant::now();
        assert_eq!(task(odeon, 0, "healthy").await["state"], "RUNNING");
        slowest = sent.elapsed().as_millis().max(slowest);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let took = started.elapsed().as_secs_f64();
    let [connector, producer] = before.map(|(topic, start)| (end(topic) - start) / took);
    println!("{name:44}{connector:12.0}{producer:12.0}{slowest:16}");
    assert!(connector > 0.0 && producer > 0.0);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn faulty_connectors_fail_alone() {
    let odeon = Odeon::start_with(1, &["log.retention.bytes=2000000000"]).await;
    let unruly = |behaviour: &str| strings("Unruly", json!({"behaviour": behaviour}));
    odeon.create("relapse", unruly("relapse")).await;
    let millis = |line: &str| Some(Duration::from_secs_f64(line.parse().ok()?) / 1_000);
    let recoveries = || Vec::from_iter(odeon.log().lines().filter_map(millis));
    wait_until("the panics", async || recoveries().len() >= PANICS).await;
    odeon.delete("relapse").await;
    println!("from a panic to the next poll: {}", summary(recoveries()));

    run(&mut cli(&odeon, "topic create produced"));
    odeon.create("healthy", unruly("healthy")).await;
    let spawn = |command: &mut Command| odeon_launcher::Process::from(command.spawn().unwrap());
    let yes = ["300", "yes", &"x".repeat(100)];
    let mut lines = spawn(Command::new("timeout").args(yes).stdout(Stdio::piped()));
    let _producer = spawn(cli(&odeon, "produce produced").stdin(lines.stdout.take().unwrap()));
    odeon.wait_state("healthy", "RUNNING").await;
    // The rates settle.
    tokio::time::sleep(Duration::from_secs(3)).await;
    println!("{:47}connector    producer slowest REST ms", "records/s");
    phase(&odeon, "alone").await;
    for fault in FAULTS {
        let timeout = (SECONDS + 1) * 1_000;
        let limits = json!({"errors.retry.delay.max.ms": 500, "odeon.call.timeout.ms": timeout});
        odeon.create(fault, merged(unruly(fault), limits)).await;
    }
    phase(&odeon, "beside the four, before their deadline").await;
    for fault in ["block", "spin"] {
        let trace = async || task(&odeon, 0, fault).await["trace"].to_string();
        let has_abandoned = async || trace().await.contains("3 threads");
        wait_until("three abandoned threads", has_abandoned).await;
    }
    phase(&odeon, "beside the four, six threads abandoned").await;
    for fault in FAULTS {
        let task = task(&odeon, 0, fault).await;
        assert_eq!(task["state"], "FAILED", "{fault}");
        println!("{fault}: FAILED: {}", task["trace"]);
    }
}
