//! `cargo xtask fuzz`: the fuzz targets of `tests/fuzz`, driven by libFuzzer.
//!
//! It needs the pinned toolchain and a C++ compiler: LLVM's coverage pass is a flag of the stable compiler, and
//! libFuzzer's source comes with `libfuzzer-sys`. Inputs that add coverage are kept in `tests/fuzz/corpus`, and failing
//! ones in `tests/fuzz/artifacts`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::cargo;
use crate::sh::{self, Result};

/// The compiler flags that libFuzzer needs.
const COVERAGE: [&str; 6] = [
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "--cfg=fuzzing",
];

/// Each group of targets has its own build. All but the first are features of `odeon-fuzz`.
const GROUPS: [&str; 4] = ["core", "connectors", "streams", "node"];

/// A target that holds more memory than this has failed.
const MEMORY_LIMIT_MB: u32 = 2048;
/// An input that takes longer than this in an optimized build has failed.
const INPUT_LIMIT_S: u32 = 20;
/// Pools and caches are full after this time, so later memory growth is reported.
const WARM: Duration = Duration::from_secs(60);

/// Valid input for each parser of the target `sasl`. The first byte selects the parser.
const SASL_SEEDS: [&str; 7] = [
    "\x00/* c */ KafkaServer { a.B required user_a=\"x\\101\" b='c'; }; // d",
    "\x01# c\nSCRAM-SHA-256=[name=\"a\",password=b,iterations=4096,salt=c2FsdA==,saltedpassword=AAAA]",
    "\x02n,a=a=2C,n=a=2C,r=x,tokenauth=true\nc=bixhPWE9MkMs,r=x0000000000000000000000000,p=AAAA",
    "\x03a\0a\0b",
    "\x03n,a=a,\x01auth=Bearer e30.e30.\x01k=v\x01\x01",
    "\x04{\"alg\":\"none\",\"kid\":\"k\"}\n{\"sub\":\"a\",\"exp\":9,\"nbf\":0,\"iss\":\"i\",\"aud\":[\"a\"]}",
    "\x05{\"keys\":[{\"kty\":\"RSA\",\"n\":\"AQAB\",\"e\":\"AQAB\",\"use\":\"sig\"},\
     {\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"AQAB\",\"y\":\"AQAB\"},\
     {\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"AQAB\"}]}\n{\"alg\":\"EdDSA\"}",
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The target to run [default: all]
    target: Option<String>,
    /// Build only this group of targets. Every group includes `core` [default: each in turn]
    #[arg(long, value_parser = GROUPS)]
    group: Option<String>,
    /// How long each target runs
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

/// The result of a run.
#[derive(Debug)]
struct Row {
    target: String,
    executions: u64,
    warm_mb: Option<u64>,
    end_mb: u64,
    failed: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    write_seeds()?;
    let (mut rows, mut known) = (Vec::new(), BTreeSet::new());
    let selects = |only: &Option<String>, name: &str| only.as_ref().is_none_or(|only| only == name);
    for group in GROUPS.into_iter().filter(|group| selects(&arguments.group, group)) {
        let binary = build(group)?;
        let names = sh::output(Command::new(&binary).env_remove("ODEON_FUZZ_TARGET"))?;
        for target in String::from_utf8(names)?.lines() {
            if known.insert(target.to_owned()) && selects(&arguments.target, target) {
                rows.push(fuzz(&binary, target.to_owned(), arguments.seconds)?);
            }
        }
        if arguments.target.is_some() && !rows.is_empty() {
            break;
        }
    }
    if rows.is_empty() {
        return Err(format!("no such target; there are {known:?}").into());
    }
    println!("| target | executions | per second | MB after a minute | MB at the end | |");
    println!("|---|---|---|---|---|---|");
    for row in &rows {
        let warm = row.warm_mb.map_or("-".to_owned(), |mb| mb.to_string());
        let verdict = if row.failed { "FAILED" } else { "passed" };
        let rate = row.executions / arguments.seconds.max(1);
        let (target, executions, end) = (&row.target, row.executions, row.end_mb);
        println!("| {target} | {executions} | {rate} | {warm} | {end} | {verdict} |");
    }
    if rows.iter().any(|row| row.failed) {
        let artifacts = folder("artifacts");
        return Err(format!("the failing inputs are in {}", artifacts.display()).into());
    }
    Ok(())
}

/// A folder of the fuzz crate.
fn folder(name: &str) -> PathBuf {
    sh::root().join("tests/fuzz").join(name)
}

/// Naming the host as target keeps the flags away from build scripts.
fn build(group: &str) -> Result<PathBuf> {
    let profile = if cargo::is_short() { "dev" } else { "sim" };
    let mut build = cargo::separate(
        "build --no-default-features --features libfuzzer,libfuzzer-sys/link_libfuzzer",
    );
    build.args((group != "core").then(|| format!("--features={group}")));
    build.args(["--profile", profile, "--target", &sh::rustc("host-tuple")?]);
    build.arg("--target-dir").arg(sh::target().join("fuzz"));
    build.env("RUSTFLAGS", COVERAGE.join(" "));
    cargo::executable(build.current_dir(folder("")), "fuzz")
}

fn fuzz(binary: &Path, target: String, seconds: u64) -> Result<Row> {
    let (corpus, artifacts) = (folder("corpus").join(&target), folder("artifacts").join(&target));
    fs::create_dir_all(&corpus)?;
    fs::create_dir_all(&artifacts)?;
    let log = sh::target().join("fuzz").join(format!("{target}.log"));
    println!("{target}: {seconds} s, log in {}", log.display());
    let mut command = Command::new(binary);
    command.env("ODEON_FUZZ_TARGET", &target);
    command.arg(format!("-max_total_time={seconds}"));
    command.arg(format!("-rss_limit_mb={MEMORY_LIMIT_MB}"));
    let slowdown = if cargo::is_short() { 10 } else { 1 };
    command.arg(format!("-timeout={}", INPUT_LIMIT_S * slowdown));
    command.arg(format!("-artifact_prefix={}/", artifacts.display()));
    command.arg("-print_final_stats=1").arg(corpus);
    if target == "record_batch" {
        command.arg(sh::root().join("client/records/fixtures"));
    }
    if target == "key_stores" {
        command.arg(sh::root().join("client/tls/fixtures"));
    }
    command.stdout(Stdio::null()).stderr(fs::File::create(&log)?);
    let mut child = command.spawn()?;
    let (warm_mb, last_mb) = watch(&mut child)?;
    let failed = !child.wait()?.success();
    let text = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    if failed {
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines.len().saturating_sub(40);
        lines[tail..].iter().for_each(|line| eprintln!("{line}"));
    }
    let executions = stat(&text, "number_of_executed_units").unwrap_or(0);
    let end_mb = stat(&text, "peak_rss_mb").unwrap_or(last_mb);
    Ok(Row { target, executions, warm_mb, end_mb, failed })
}

/// Waits until the target exits. Returns its peak memory after the warm-up and at the end.
fn watch(child: &mut Child) -> Result<(Option<u64>, u64)> {
    let started = Instant::now();
    let (mut warm_mb, mut last_mb) = (None, 0);
    while child.try_wait()?.is_none() {
        last_mb = peak_mb(child.id()).unwrap_or(last_mb);
        if warm_mb.is_none() && started.elapsed() >= WARM {
            warm_mb = Some(last_mb);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok((warm_mb, last_mb))
}

fn peak_mb(process: u32) -> Option<u64> {
    Some(sh::status_kib(process, "VmHWM:")? / 1024)
}

fn stat(log: &str, name: &str) -> Option<u64> {
    let line = log.lines().rev().find(|line| line.contains(name))?;
    line.split_whitespace().last()?.parse().ok()
}

/// A sample of every request and response in every version, from the protocol's own tests.
fn write_seeds() -> Result<()> {
    for (index, seed) in SASL_SEEDS.iter().enumerate() {
        write_seed(&folder("corpus/sasl"), index, seed.as_bytes())?;
    }
    write_schema_seeds()?;
    let file = crate::wire::write_corpora(&sh::target().join("fuzz"))?.join("odeon-protocol");
    for (index, line) in fs::read_to_string(&file)?.lines().enumerate() {
        let words: Vec<&str> = line.split(' ').collect();
        let [_, category, _, key, version, body] = words[..] else {
            continue;
        };
        let mut seed = key.parse::<i16>()?.to_be_bytes().to_vec();
        seed.extend(version.parse::<i16>()?.to_be_bytes());
        let body = bytes(body)?;
        if category == "request"
            && let Ok(length) = u16::try_from(body.len())
        {
            let framed = [&seed[..], &length.to_be_bytes(), &body].concat();
            write_seed(&folder("corpus/connection"), index, &framed)?;
        }
        seed.extend(body);
        if let "request" | "response" = category {
            write_seed(&folder("corpus").join(format!("{category}_decode")), index, &seed)?;
        }
    }
    Ok(())
}

/// The pairs of schemas in the compatibility tests.
fn write_schema_seeds() -> Result<()> {
    let read = |name| fs::read_to_string(sh::root().join("client/formats/fixtures").join(name));
    for (index, line) in read("verdicts.tsv")?.lines().enumerate() {
        let columns: Vec<_> = line.splitn(4, '\t').collect();
        write_seed(
            &folder(&format!("corpus/schema_{}", columns[0].to_lowercase())),
            index,
            columns[3].as_bytes(),
        )?;
    }
    for (index, line) in read("avro.jsonl")?.lines().enumerate() {
        let pair: serde_json::Value = serde_json::from_str(line)?;
        let texts = [0, 1].map(|at| pair[at]["input"].as_str().unwrap_or_default());
        write_seed(&folder("corpus/schema_avro"), index, texts.join("\t").as_bytes())?;
    }
    Ok(())
}

fn bytes(hex: &str) -> Result<Vec<u8>> {
    let digits = (0..hex.len()).step_by(2);
    let bytes = digits.map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
    Ok(bytes.collect::<std::result::Result<_, _>>()?)
}

fn write_seed(folder: &Path, index: usize, seed: &[u8]) -> Result<()> {
    fs::create_dir_all(folder)?;
    Ok(fs::write(folder.join(format!("seed-{index}")), seed)?)
}
