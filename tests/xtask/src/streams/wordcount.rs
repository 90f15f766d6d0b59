//! `cargo xtask streams wordcount`: three instances count real text while they and the brokers are killed. The counts
//! must equal those of `sort | uniq -c`.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;

use super::Process;
use crate::compat::broker::{fresh, kafka_jars};
use crate::compat::odeon;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

const INSTANCES: usize = 3;
const EXTENSIONS: [&str; 5] = ["md", "txt", "rs", "c", "h"];
const MAX_LINE_BYTES: usize = 10_000;
/// Longer than the session timeout, so that the instance's tasks move.
const LONG_OUTAGE: Duration = Duration::from_secs(8);

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// How much text to count
    #[arg(long, default_value_t = 100)]
    megabytes: usize,
    /// How often a process is killed
    #[arg(long, default_value_t = 30)]
    kills: usize,
    /// Use one node of Apache Kafka, and kill only instances
    #[arg(long)]
    kafka: bool,
    /// A directory with documentation and sources. Default: the crates that Cargo has downloaded
    #[arg(long)]
    text: Option<PathBuf>,
    /// Standby copies of each task
    #[arg(long, default_value_t = 0)]
    standbys: usize,
    /// Chooses the victims and the moments
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

/// Appends the lines of the UTF-8 text files below a directory, until there are enough.
fn collect(directory: &Path, bytes: usize, text: &mut String) -> Result<()> {
    let mut entries = fs::read_dir(directory)?.collect::<std::io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::path);
    for entry in entries {
        let path = entry.path();
        if text.len() >= bytes {
            break;
        } else if entry.file_type()?.is_dir() {
            collect(&path, bytes, text)?;
        } else if path
            .extension()
            .is_some_and(|found| EXTENSIONS.iter().any(|wanted| found == *wanted))
        {
            let file = fs::read_to_string(path).unwrap_or_default();
            let lines =
                file.lines().filter(|line| !line.is_empty() && line.len() <= MAX_LINE_BYTES);
            text.extend(lines.flat_map(|line| [line, "\n"]));
        }
    }
    Ok(())
}

fn corpus(arguments: &Arguments) -> Result<String> {
    let cargo_home = std::env::var_os("CARGO_HOME").ok_or("CARGO_HOME is not set; pass --text");
    let directory = match &arguments.text {
        Some(directory) => directory.clone(),
        None => Path::new(&cargo_home?).join("registry/src"),
    };
    let (bytes, mut text) = (arguments.megabytes * 1_000_000, String::new());
    collect(&directory, bytes, &mut text)?;
    if text.len() < bytes {
        return Err(format!(
            "{} has only {} bytes of text; pass --text",
            directory.display(),
            text.len()
        )
        .into());
    }
    Ok(text)
}

pub(super) fn run(arguments: &Arguments, program: &Path) -> Result<()> {
    let home = fresh(&sh::target().join("streams/wordcount"))?;
    let text = corpus(arguments)?;
    fs::write(home.join("text"), &text)?;
    let script = r"tr -s ' \t\r\f' '\n' < text | grep -a . | sort | uniq -c > expected";
    sh::run(Command::new("sh").args(["-c", script]).env("LC_ALL", "C").current_dir(&home))?;
    let nodes = match arguments.kafka {
        true => Nodes::start(&home, &Make::Kafka(kafka_jars(&sh::target().join("compat"))?), 1)?,
        false => Nodes::start(&home, &Make::Odeon(odeon("release")?.canonicalize()?), 3)?,
    };
    let step = |step: &str| {
        let mut command = Command::new(program);
        command.args(["wordcount", "--bootstrap", &nodes.addresses, step]).current_dir(&home);
        command
    };
    let start = |number: usize| {
        let log = File::options()
            .create(true)
            .append(true)
            .open(home.join(format!("instance-{number}.log")))?;
        Ok(Process::from(
            step("run")
                .args([format!("state-{number}"), arguments.standbys.to_string()])
                .stderr(log)
                .spawn()?,
        ))
    };
    sh::run(&mut step("create"))?;
    let mut instances = (0..INSTANCES).map(start).collect::<Result<Vec<_>>>()?;

    let (started, lines) = (Instant::now(), Vec::from_iter(text.split_inclusive('\n')));
    for (round, lines) in lines.chunks(lines.len().div_ceil(arguments.kills + 1).max(1)).enumerate()
    {
        let random = |purpose: &str, bound: usize| {
            let mut hasher = DefaultHasher::new();
            (arguments.seed, round, purpose).hash(&mut hasher);
            hasher.finish() as usize % bound
        };
        let mut loader = Process::from(step("load").stdin(Stdio::piped()).spawn()?);
        loader
            .stdin
            .take()
            .ok_or("the loader has no input")?
            .write_all(lines.concat().as_bytes())?;
        sleep(Duration::from_millis(random("moment", 1_000) as u64));
        let victim = random("victim", INSTANCES);
        if let Some(ended) = instances.iter_mut().find_map(|instance| instance.try_wait().ok()?) {
            return Err(format!(
                "an instance ended by itself with {ended}; see {}",
                home.display()
            )
            .into());
        }
        match round % 6 {
            _ if round == arguments.kills => {}
            1 | 4 if !arguments.kafka => {
                println!("kill {}: broker {}", round + 1, victim + 1);
                odeon_launcher::send_signal(nodes.pids()[victim], "KILL");
                sleep(Duration::from_secs(1));
                nodes.spawn(victim + 1)?;
                nodes.wait_ready()?;
            }
            kind => {
                let how = ["", "", ", which stays away", "", "", ", which loses its disk"][kind];
                println!("kill {}: instance {victim}{how}", round + 1);
                instances[victim].stop("KILL", odeon_launcher::READY_LIMIT)?;
                match kind {
                    2 => sleep(LONG_OUTAGE),
                    5 => fs::remove_dir_all(home.join(format!("state-{victim}")))?,
                    _ => {}
                }
                instances[victim] = start(victim)?;
            }
        }
        if !loader.wait()?.success() {
            return Err("the text could not be written".into());
        }
        sleep(Duration::from_secs(2));
    }

    let words = text.split_ascii_whitespace().count();
    let counted = sh::output(step("print").arg(words.to_string()))?;
    if counted != fs::read(home.join("expected"))? {
        fs::write(home.join("counted"), counted)?;
        return Err(format!("`counted` differs from `expected` in {}", home.display()).into());
    }
    let distinct = counted.iter().filter(|byte| **byte == b'\n').count();
    let (bytes, kills, seconds) = (text.len(), arguments.kills, started.elapsed().as_secs());
    println!(
        "{bytes} bytes, {words} words, {distinct} distinct, {kills} kills, {seconds} s: all counts are equal"
    );
    drop((instances, nodes));
    Ok(fs::remove_dir_all(home)?)
}
