//! `cargo xtask mirror`: the cut-over of `docs/migrating.md`, with the MirrorMaker 2 settings of that page.
//!
//! Deleted records and an aborted transaction make Kafka's offsets higher than Odeon's, so a group whose offsets were
//! copied without translation would skip records.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use odeon_launcher::Process;
use serde_json::Value;

use crate::compat::broker::{Broker, fresh, kafka_jars};
use crate::sh::{self, Result};

const ALL: &str = "--from beginning --until-end --committed";
/// The groups, and how many of the first 6,000 records each reads in Kafka.
const GROUPS: [(&str, usize); 2] = [("current", 6_000), ("lagging", 4_500)];

struct Cluster {
    broker: Broker,
    binary: PathBuf,
}

impl Cluster {
    fn run(&self, line: &str, input: &str) -> Result<String> {
        let mut command = Command::new(&self.binary);
        command
            .args(line.split(' '))
            .args(["-b", &self.broker.bootstrap]);
        sh::pipe(&mut command, input)
            .map_err(|error| format!("{line} on {}: {error}", self.broker.name).into())
    }

    fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.run(&format!("{line} --json"), "")?,
        )?)
    }

    fn produce(&self, numbers: Range<usize>) -> Result<String> {
        self.run("produce orders -K : -H origin=shop", &records(numbers))
    }

    /// Everything but the offsets, in the order of each partition.
    fn contents(&self) -> Result<String> {
        let read = |index| {
            self.run(
                &format!("consume orders {ALL} -p {index} --format %p,%T,%h,%k,%s\\n"),
                "",
            )
        };
        (0..3).map(read).collect()
    }
}

fn records(numbers: Range<usize>) -> String {
    numbers
        .map(|number| format!("{}:{number}\n", number % 97))
        .collect()
}

fn until(what: &str, mut check: impl FnMut() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    loop {
        match check() {
            Ok(true) => return Ok(()),
            last if start.elapsed().as_secs() > 240 => {
                return Err(format!("timed out until {what}: {last:?}").into());
            }
            _ => std::thread::sleep(Duration::from_secs(2)),
        }
    }
}

pub(crate) fn run() -> Result<()> {
    sh::need("kcat")?;
    let (binary, home) = (
        crate::compat::odeon("dev")?,
        std::path::absolute(sh::target().join("compat"))?,
    );
    let cluster = |broker| Cluster {
        broker,
        binary: binary.clone(),
    };
    let kafka = cluster(Broker::kafka(&home)?);
    fill(&kafka)?;
    let mut before = Vec::new();
    for (group, count) in GROUPS {
        before.push(kafka.run(&format!("consume orders {ALL} -g {group} -n {count}"), "")?);
    }
    let odeon = cluster(Broker::odeon(&binary, &home, "mirror", 3)?);
    let mirror_maker = start_mirror_maker(&home, &kafka.broker, &odeon.broker)?;
    until_offsets_are_stable(&odeon)?;
    kafka.produce(6_000..7_000)?;
    let read = |group: &str| odeon.run(&format!("consume orders {ALL} -g {group}"), "");
    for ((group, _), seen) in GROUPS.iter().zip(&mut before) {
        seen.push_str(&read(group)?);
    }
    kafka.produce(7_000..8_000)?;
    until("all records are copied", || is_copied(&kafka, &odeon))?;
    if kafka.contents()? != odeon.contents()? {
        return Err("the records differ between the clusters".into());
    }
    drop((mirror_maker, kafka));
    odeon.produce(8_000..9_000)?;
    for ((group, count), seen) in GROUPS.into_iter().zip(before) {
        let seen = seen + &read(group)?;
        let distinct = seen
            .lines()
            .map(str::parse)
            .collect::<std::result::Result<BTreeSet<usize>, _>>()?;
        let repeated = seen.lines().count() - distinct.len();
        println!(
            "group {group} read {} of 9000 records, and {repeated} of them again",
            distinct.len()
        );
        if !distinct.into_iter().eq(0..9_000) || repeated > count / 2 {
            return Err(format!("group {group} did not resume at its position").into());
        }
    }
    if odeon.json("topic describe prices")?[0]["configs"]["cleanup.policy"] != "compact"
        || odeon.run(&format!("consume prices {ALL} --format %k=%S;"), "")? != "a=1;b=-1;"
    {
        return Err("the compacted topic or its tombstone was not copied".into());
    }
    odeon
        .broker
        .stop()
        .map_or(Ok(()), |fault| Err(fault.into()))
}

/// Leaves the numbers below 6,000 as the committed records of `orders`.
fn fill(kafka: &Cluster) -> Result<()> {
    kafka.run("topic create prices -p 1 -c cleanup.policy=compact", "")?;
    kafka.run("produce prices -K : --null-value null", "a:1\nb:null\n")?;
    kafka.run("topic create orders -p 3", "")?;
    kafka.produce(10_000..11_000)?;
    kafka.run("topic delete-records orders --before end --execute", "")?;
    let mut kcat = Command::new("kcat");
    kcat.args("-P -t orders -K : -X transactional.id=shop -b".split(' '))
        .arg(&kafka.broker.bootstrap);
    let mut open = Process::from(kcat.stdin(Stdio::piped()).spawn()?);
    open.stdin
        .as_mut()
        .ok_or("the input is not piped")?
        .write_all(records(20_000..22_000).as_bytes())?;
    until("a transaction is open", || {
        Ok(!kafka
            .run("consume orders --from beginning -e", "")?
            .is_empty())
    })?;
    // The next producer with this id aborts the transaction.
    drop(open);
    sh::pipe(&mut kcat, &records(0..3_000))?;
    kafka.produce(3_000..6_000).map(drop)
}

fn start_mirror_maker(home: &Path, kafka: &Broker, odeon: &Broker) -> Result<Process> {
    let page = fs::read_to_string(sh::root().join("docs/migrating.md"))?;
    let settings = page
        .split("```")
        .find_map(|block| block.strip_prefix("properties\n"));
    let settings = settings.ok_or("the page has no properties file")?;
    let file = fresh(&home.join("mirror-maker"))?.join("mm2.properties");
    fs::write(
        &file,
        settings
            .replace("kafka:9092", &kafka.bootstrap)
            .replace("odeon:9092", &odeon.bootstrap),
    )?;
    let (mut java, log) = (Command::new("java"), file.with_extension("log"));
    java.args(["-Xmx500m", "-XX:TieredStopAtLevel=1", "-Dcompat.level=WARN"]);
    java.arg("-Dlog4j2.configurationFile=tests/compat/lib/log4j2-tools.xml");
    java.arg("-cp")
        .arg(kafka_jars(home)?.join("*"))
        .current_dir(sh::root());
    java.arg("org.apache.kafka.connect.mirror.MirrorMaker")
        .arg(&file);
    println!("starting MirrorMaker; its log is {}", log.display());
    Ok(Process::start(&mut java, &log)?)
}

/// Step 2 of the cut-over.
fn until_offsets_are_stable(odeon: &Cluster) -> Result<()> {
    let (mut last, mut since) = (Vec::new(), Instant::now());
    until("the groups' offsets are stable", || {
        let describe = |(group, _): &(&str, usize)| odeon.json(&format!("group describe {group}"));
        let groups = GROUPS.iter().map(describe).collect::<Result<Vec<_>>>()?;
        if groups != last || groups.iter().any(|group| group["offsets"][0].is_null()) {
            (last, since) = (groups, Instant::now());
        }
        Ok(since.elapsed().as_secs() >= 15)
    })
}

/// Step 5 of the cut-over.
fn is_copied(kafka: &Cluster, odeon: &Cluster) -> Result<bool> {
    let topic = kafka.json("topic describe orders")?;
    let positions = odeon.run(
        &format!("consume mm2-offsets.kafka.internal {ALL} --format %k%s\\n"),
        "",
    )?;
    Ok((0..3).all(|index: usize| {
        topic[0]["partitions"][index]["end_offset"]
            .as_i64()
            .is_some_and(|end| {
                positions.contains(&format!(
                    r#""partition":{index},"topic":"orders"}}]{{"offset":{}}}"#,
                    end - 1
                ))
            })
    }))
}
