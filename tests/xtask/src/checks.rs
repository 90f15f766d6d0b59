//! `cargo xtask checks`: lists and runs every check that is too long for CI.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::cargo;
use crate::sh::{self, Result};

/// Replaces the options of a check that has no short form.
const FULL_ONLY: &str = "full only";
/// The exit code of `timeout` at its limit.
const TIMED_OUT: i32 = 124;

/// Each check's xtask command, and the options of its short form. Those that need another build come last.
const CHECKS: &[(&str, &str)] = &[
    ("wire", ""),
    ("records", ""),
    ("acls", "--sets 300"),
    ("scripts", ""),
    ("avro", "--pairs 500"),
    ("connect-data", "--rounds 50"),
    ("share-sequences", "--seeds 20"),
    ("adopt", ""),
    ("mirror", "migration failover"),
    ("remote-offsets", ""),
    ("containers", ""),
    ("compat", "admin-tools"),
    ("compat quick --nodes 3", ""),
    ("crash", "--kills 5"),
    ("chaos", "--rounds 8"),
    ("chaos --secure", "--rounds 4"),
    ("damage", "--rounds 5"),
    ("restore", "--kills 4"),
    ("bank", "--rounds 6"),
    ("singleton", "--kills 3"),
    ("queues kafka", ""),
    ("queues kills", "--jobs 20000 --kills 4"),
    ("copy", "--rounds 4 --seed 2"),
    ("balancer", ""),
    ("steady --blocked-disk", "--minutes 1"),
    ("powercut", "--seeds 10"),
    ("power-loss", "--seeds 4"),
    ("slow-tests", ""),
    ("limits", ""),
    ("manual", ""),
    ("procedures", ""),
    ("monitoring", ""),
    ("console", ""),
    ("console --proxy", "topics safety"),
    ("connect failover", "--kills 3 --megabytes 5"),
    ("connect kafka", "--kills 3 --megabytes 5"),
    ("registry", ""),
    ("connect rest", ""),
    ("connect singer", ""),
    ("connect isolation", ""),
    ("connectors servers", ""),
    ("connectors postgres", ""),
    ("connectors mysql", ""),
    ("connectors sql", ""),
    ("connectors search", ""),
    ("connectors search --elasticsearch 8", "errors::"),
    ("connectors s3", ""),
    ("connectors avro", ""),
    ("connectors mqtt", ""),
    ("connectors generated", ""),
    ("connectors generated --seeds 20", FULL_ONLY),
    ("connectors copy", ""),
    ("connectors copy random --seeds 50", FULL_ONLY),
    ("connectors chaos", "--kills 6 --rate 100"),
    ("streams wordcount", "--kills 6 --megabytes 1"),
    ("streams large-state", "--megabytes 200 --row-bytes 2000"),
    ("streams bank", "--faults 5"),
    ("streams sim", "--from 1 --seeds 2"),
    ("sim", "--from 2 --seeds 2"),
    ("sim --bugs", ""),
    ("portable test", "disk:: isolated:: system:: durability:: gateway::fetch:: crash::copy"),
    ("upgrade", ""),
    ("connectors upgrade", ""),
    ("kerberos", ""),
    ("connectors parquet", ""),
    ("counts", FULL_ONLY),
    ("fuzz", "--group core --seconds 3"),
    ("rustdoc", ""),
    ("portable check", ""),
    ("portable arm64", ""),
    ("new-projects", ""),
    ("package --crates", ""),
    ("release --licences", ""),
    ("release --api", ""),
    ("release --advisories", FULL_ONLY),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The checks to run, such as "connect rest" [default: all]
    #[arg(value_parser = CHECKS.iter().map(|(name, _)| *name).collect::<Vec<_>>(), hide_possible_values = true)]
    checks: Vec<String>,
    /// Use unoptimized builds, and few rounds, kills and seeds
    #[arg(long)]
    short: bool,
    /// The time limit of each check, including its builds [default: 240, or 60 with --short]
    #[arg(long)]
    minutes: Option<u32>,
    /// Print the commands instead of running them
    #[arg(long)]
    list: bool,
    /// Run one of several equal parts of the checks, such as 2/8
    #[arg(long, default_value = "1/1", value_parser = Shard::parse, conflicts_with = "checks")]
    shard: Shard,
}

/// Every `count`th check, starting with check `number`. This spreads the expensive ones at the end of the list.
#[derive(Debug, Clone, Copy)]
struct Shard {
    number: usize,
    count: usize,
}

impl Shard {
    fn parse(text: &str) -> std::result::Result<Self, &'static str> {
        match text.split_once('/').map(|(number, count)| (number.parse(), count.parse())) {
            Some((Ok(number), Ok(count))) if (1..=count).contains(&number) => {
                Ok(Self { number, count })
            }
            _ => Err("expected NUMBER/COUNT, with a number from 1 to the count"),
        }
    }

    fn checks(self) -> impl Iterator<Item = &'static (&'static str, &'static str)> {
        CHECKS.iter().skip(self.number - 1).step_by(self.count)
    }
}

/// Runs every selected check, also after a failure.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (xtask, logs) = (std::env::current_exe()?, sh::target().join("check-logs"));
    let is_selected =
        |name| arguments.checks.is_empty() || arguments.checks.iter().any(|given| given == name);
    let minutes = arguments.minutes.unwrap_or(if arguments.short { 60 } else { 240 });
    if arguments.checks.is_empty() && !arguments.list {
        // Most checks share this build, so it does not count towards the limit of the first.
        sh::run(&mut cargo::command("test --quiet --workspace --no-run"))?;
    }
    let mut failed = Vec::new();
    for (name, short) in arguments.shard.checks().filter(|(name, _)| is_selected(*name)) {
        if arguments.short && *short == FULL_ONLY {
            println!("skipped, because it has no short form: {name}");
            continue;
        }
        let line = format!("{name} {}", if arguments.short { short } else { "" });
        println!("cargo xtask {}", line.trim_end());
        if arguments.list {
            continue;
        }
        fs::create_dir_all(&logs)?;
        let path = logs.join(name.replace(' ', "_")).with_extension("log");
        let (log, start) = (File::create(&path)?, Instant::now());
        // `timeout` signals the check's whole process group: at the limit, and when this process is interrupted.
        let mut check = Command::new("setpriv");
        check.args(["--pdeathsig", "TERM", "timeout", &format!("{minutes}m")]);
        check.arg(&xtask).args(line.split_whitespace());
        check.env(cargo::SHORT, u8::from(arguments.short).to_string());
        check.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let status = check.status().map_err(|error| format!("{check:?}: {error}"))?;
        let seconds = start.elapsed().as_secs();
        if status.success() {
            println!("  passed in {seconds} s");
        } else {
            let how = if status.code() == Some(TIMED_OUT) { "TIMED OUT" } else { "FAILED" };
            println!("  {how} after {seconds} s: see {}", path.display());
            failed.push(format!("'{name}'"));
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    let short = if arguments.short { " --short" } else { "" };
    Err(format!("to rerun the failed checks: cargo xtask checks{short} {}", failed.join(" "))
        .into())
}

pub(crate) fn rustdoc() -> Result<()> {
    sh::run(Command::new(sh::root().join(".ci/rust-lint")).arg("--doc"))
}

#[test]
fn every_check_is_in_exactly_one_shard() {
    let shards = ["1/3", "2/3", "3/3"].map(|text| Shard::parse(text).unwrap());
    let selected: Vec<_> = shards.into_iter().flat_map(Shard::checks).collect();
    assert_eq!(selected.len(), CHECKS.len());
    assert!(CHECKS.iter().all(|check| selected.contains(&check)));
    for invalid in ["0/3", "4/3", "1/0", "1", "a/b"] {
        assert!(Shard::parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn every_check_is_a_valid_command() {
    for (name, short) in CHECKS {
        let line = format!("xtask {name} {}", short.replace(FULL_ONLY, ""));
        <crate::Arguments as clap::Parser>::try_parse_from(line.split_whitespace()).expect(&line);
    }
}

#[test]
fn the_short_checks_run_every_search_and_every_connector_suite_without_a_filter() {
    fn commands<Suite: clap::ValueEnum>(command: &str) -> Vec<String> {
        let suites = Suite::value_variants().iter().filter_map(Suite::to_possible_value);
        suites.map(|suite| format!("{command} {}", suite.get_name())).collect()
    }
    let connectors = commands::<crate::connectors::Suite>("connectors");
    let suites = connectors.into_iter().chain(commands::<crate::connect::Suite>("connect"));
    // CI runs `quick`, and benchmarks only print figures.
    let suites = suites.filter(|name| !name.ends_with(" quick") && !name.ends_with(" bench"));
    for name in suites.chain(["sim --bugs".to_owned()]) {
        let (_, short) = CHECKS.iter().find(|check| check.0 == name).expect(&name);
        let mut options = short.split_whitespace().step_by(2);
        assert!(options.all(|option| option.starts_with("--")), "'{name}' runs only '{short}'");
    }
}
