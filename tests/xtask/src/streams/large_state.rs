//! `cargo xtask streams large-state`: the memory of an instance whose state is ten times its budget, the time until it
//! processes again after `kill -9`, and a restore of the whole state.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Instant;

use clap::Args;

use super::Process;
use crate::compat::broker::fresh;
use crate::compat::odeon;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

/// What a process may use besides its budget, in bytes: its code, and what the allocator keeps after queries.
const ALLOWANCE: u64 = 30_000_000;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The size of the state. The memory budget is a tenth of it
    #[arg(long, default_value_t = 1000)]
    megabytes: u64,
    /// The size of a row
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    row_bytes: u64,
}

struct Instance {
    process: Process,
    output: Lines<BufReader<ChildStdout>>,
    started: Instant,
}

impl Instance {
    /// Returns the first line that meets a condition.
    fn until(&mut self, condition: impl Fn(&str) -> bool) -> Result<String> {
        let line = self.output.by_ref().map_while(std::io::Result::ok).find(|line| condition(line));
        Ok(line.ok_or("the instance ended; see instance.log")?)
    }

    /// Prints the time since its start, its CPU time and its peak memory, which it also returns, in bytes.
    fn report(&self, event: &str) -> Result<u64> {
        let id = self.process.id();
        let kib = |name| sh::status_kib(id, name).ok_or("the instance has ended");
        // The allowance is too small for the code of an unoptimized build.
        let code = if crate::cargo::is_short() { kib("RssFile:")? } else { 0 };
        let peak = (kib("VmHWM:")? - code) * 1024;
        let stat = fs::read_to_string(format!("/proc/{id}/stat"))?;
        let ticks: f64 =
            stat.split(' ').skip(13).take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
        let seconds = self.started.elapsed().as_secs_f64();
        println!(
            "{event}: after {seconds:.2} s, {:.2} CPU-seconds, at most {} MB",
            ticks / 100.0,
            peak / 1_000_000
        );
        Ok(peak)
    }
}

fn committed(line: &str) -> u64 {
    line.strip_prefix("committed ").and_then(|count| count.parse().ok()).unwrap_or(0)
}

pub(super) fn run(arguments: &Arguments, program: &Path) -> Result<()> {
    let home = fresh(&sh::target().join("streams/large-state"))?;
    let nodes = Nodes::start(&home, &Make::Odeon(odeon("release")?.canonicalize()?), 1)?;
    let (keys, budget) =
        (arguments.megabytes * 1_000_000 / arguments.row_bytes, arguments.megabytes * 100_000);
    let updates = keys + keys / 4;
    let step = |step: &[&str], numbers: &[u64]| {
        let mut command = Command::new(program);
        command.args(["large-state", "--bootstrap", &nodes.addresses]).args(step);
        command.args(numbers.iter().map(u64::to_string)).current_dir(&home);
        command
    };
    let start = || -> Result<Instance> {
        let log = File::options().create(true).append(true).open(home.join("instance.log"))?;
        let (mut command, started) =
            (step(&["run", "state"], &[budget, arguments.row_bytes, updates]), Instant::now());
        let mut process = Process::from(command.stdout(Stdio::piped()).stderr(log).spawn()?);
        let output =
            BufReader::new(process.stdout.take().ok_or("the instance has no output")?).lines();
        Ok(Instance { process, output, started })
    };
    let check_rows =
        |instance: &mut Instance| match instance.until(|line| line.starts_with("rows"))? {
            found if found == format!("rows {keys} updates {updates}") => {
                instance.report("all rows are right")
            }
            found => {
                Err(format!("expected {keys} rows and {updates} updates, but found {found}").into())
            }
        };
    sh::run(&mut step(&["load"], &[keys, updates]))?;
    println!(
        "{keys} rows of {} bytes, with a budget of {} MB",
        arguments.row_bytes,
        budget / 1_000_000
    );

    let mut instance = start()?;
    instance.until(|line| committed(line) >= keys)?;
    let mut peak = instance.report("the state is built")?;
    for _ in 0..3 {
        drop(instance);
        instance = start()?;
        instance.until(|line| line == "processing" || line.starts_with("rows"))?;
        instance.report("every task has committed again after kill -9")?;
    }
    peak = peak.max(check_rows(&mut instance)?);
    drop(instance);

    for entry in fs::read_dir(home.join("state/large-state/0"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "redb") {
            fs::remove_file(path)?;
        }
    }
    instance = start()?;
    instance.until(|line| committed(line) >= updates)?;
    instance.report(&format!("restored from {updates} changelog records"))?;
    peak = peak.max(check_rows(&mut instance)?);
    drop((instance, nodes));
    fs::remove_dir_all(home)?;
    let limit = budget + ALLOWANCE;
    if peak > limit {
        return Err(format!("the instance used {peak} bytes, more than {limit}").into());
    }
    Ok(())
}
