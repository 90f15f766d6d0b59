//! `cargo xtask new-projects`: builds, tests and runs the projects of `odeon new` as a user would, outside the checkout
//! and from a git URL. They get the crates of the last commit, and the newest versions of other crates.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use odeon_launcher::{Process, free_port, free_port_pairs, poll};
use serde_json::Value;

use crate::compat::broker::fresh;
use crate::sh::{self, Result};
use crate::{cargo, compat};

const KILLS: u64 = 10;
/// The limit of each wait.
const TIMEOUT: Duration = Duration::from_secs(90);

struct Trial {
    odeon: PathBuf,
    home: PathBuf,
    /// The node's addresses for Kafka clients and for Connect's REST API.
    broker: String,
    connect: String,
}

pub(crate) fn run() -> Result<()> {
    let [port] = free_port_pairs();
    let trial = Trial {
        odeon: std::path::absolute(compat::odeon("dev")?)?,
        home: fresh(&std::env::temp_dir().join(format!("odeon-projects-{}", std::process::id())))?,
        broker: format!("127.0.0.1:{port}"),
        connect: format!("127.0.0.1:{}", free_port()),
    };
    trial.check().map_err(|error| format!("{error}\nthe logs are in {}", trial.home.display()))?;
    Ok(fs::remove_dir_all(trial.home)?)
}

impl Trial {
    fn check(&self) -> Result<()> {
        let (worker, actor) = (self.build("connector", "tickets")?, self.build("actor", "orders")?);
        let Self { broker, connect, .. } = self;
        let start =
            format!("--listen {broker} --connect {connect} --console off --registry off --json");
        let node =
            Process::start(&mut self.command(&self.odeon, &start), &self.home.join("node.log"))?;
        node.ready()?;

        let log = self.home.join("host.log");
        let mut host = Process::start_logged(&mut self.command(&actor, "host"), &log)?;
        host.wait_for_log("received an assignment")?;
        if !host.stop("TERM", TIMEOUT)?.success() {
            return Err("the actor's host did not stop cleanly at SIGTERM".into());
        }
        let mut actor =
            Process::start(&mut self.command(&actor, ""), &self.home.join("actor.log"))?;
        actor.text_after("paid 100", TIMEOUT)?;
        if !actor.exit(TIMEOUT)?.success() {
            return Err("the actor's project failed after it printed its receipt".into());
        }
        println!("the actor's order got its receipt");
        self.check_connectors(&worker)
    }

    fn command(&self, program: &Path, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(&self.home);
        command.env("XDG_STATE_HOME", &self.home).env("ODEON_CONFIG_DIR", &self.home);
        command.env("NO_PROXY", "127.0.0.1");
        command
    }

    /// Generates, measures and tests a project, and returns its program.
    fn build(&self, kind: &str, name: &str) -> Result<PathBuf> {
        let url = format!("file://{}", sh::root().display());
        sh::run(self.command(&self.odeon, "new").args([kind, name, "--git", &url]))?;
        let project = self.home.join(name);
        fs::copy(sh::root().join("rust-toolchain.toml"), project.join("rust-toolchain.toml"))?;
        let target = std::path::absolute(sh::target().join("new-projects"))?;
        let in_project = |arguments: &str| {
            let mut command = cargo::separate(arguments);
            command.current_dir(&project).env("CARGO_TARGET_DIR", &target);
            command.env("CARGO_PROFILE_DEV_DEBUG", "false");
            command
        };
        sh::run(&mut in_project("fmt --check"))?;
        let main = fs::read_to_string(project.join("src/main.rs"))?;
        let code = main.lines().map(str::trim).take_while(|line| *line != "#[cfg(test)]");
        let lines = code.filter(|line| !line.is_empty() && !line.starts_with("//")).count();
        let tree = sh::pipe(&mut in_project("tree --edges no-dev --prefix none"), "")?;
        let crates =
            BTreeSet::from_iter(tree.lines().skip(1).map(|line| line.trim_end_matches(" (*)")));
        println!("{kind}: {lines} lines without comments and tests, and {} crates", crates.len());
        if fs::read_to_string(project.join("Cargo.lock"))?.contains("\"odeon-node\"") {
            return Err(format!("the {kind}'s project depends on the broker").into());
        }
        // Another node may have the default port.
        fs::write(project.join("src/main.rs"), main.replace("localhost:9092", &self.broker))?;
        sh::run(&mut in_project("test"))?;
        cargo::executable(&mut in_project("build"), name)
    }

    fn connector(&self, arguments: &str) -> Result<String> {
        let arguments = format!("connector {arguments} --url http://{}", self.connect);
        sh::pipe(&mut self.command(&self.odeon, &arguments), "")
    }

    /// The source's committed position, which is an error unless it is greater than `earlier`.
    fn position_after(&self, earlier: u64) -> Result<u64> {
        let offsets: Value = serde_json::from_str(&self.connector("offsets tickets --json")?)?;
        let position = offsets["offsets"][0]["offset"]["position"].as_u64();
        let stalled = || format!("the source has not passed {earlier}: {offsets}").into();
        position.filter(|position| *position > earlier).ok_or_else(stalled)
    }

    fn check_connectors(&self, program: &Path) -> Result<()> {
        let (log, broker) = (self.home.join("worker.log"), &self.broker);
        let start =
            || Process::start_logged(self.command(program, "--bootstrap").arg(broker), &log);
        let mut worker = start()?;
        poll(TIMEOUT, || self.connector("plugins Feed"))?;
        let (url, posted) = start_api()?;
        self.connector(&format!(
            "create tickets --class Feed --set topic=tickets --set url={url}"
        ))?;
        self.connector(&format!(
            "create archive --class Archive --set topics=tickets --set url={url}"
        ))?;
        if !posted.recv_timeout(TIMEOUT)?.starts_with(r#"[{"number":0}"#) {
            return Err("the sink did not post the first ticket first".into());
        }
        self.connector("delete archive")?;
        for kill in 0..KILLS {
            // Each kill comes at another point of a transaction.
            std::thread::sleep(Duration::from_millis(25 * kill));
            worker.stop("KILL", TIMEOUT)?;
            worker = start()?;
            // The first commit that follows may still be the killed worker's.
            (0..3).try_fold(0, |seen, _| poll(TIMEOUT, || self.position_after(seen)))?;
        }
        worker.stop("TERM", TIMEOUT)?;
        let consume =
            format!("consume tickets --from beginning --until-end --committed -b {broker}");
        let count = poll(TIMEOUT, || -> Result<u64> {
            let count = self.position_after(0)?;
            let tickets = sh::pipe(&mut self.command(&self.odeon, &consume), "")?;
            match tickets.lines().eq((0..count).map(|number| format!("{{\"number\":{number}}}"))) {
                true => Ok(count),
                false => {
                    Err(format!("the topic does not have each of {count} tickets once").into())
                }
            }
        })?;
        println!("the source wrote {count} tickets exactly once, through {KILLS} kills");
        Ok(())
    }
}

/// Starts an API with an endless feed of tickets. Returns its URL, and the bodies that are posted to it.
fn start_api() -> Result<(String, mpsc::Receiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/", listener.local_addr()?);
    let (sender, posted) = mpsc::channel();
    let serve = move |mut stream: &TcpStream| -> Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(|line| line.ok());
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let number_after = |prefix: &str| {
            head.iter()
                .find_map(|line| line.strip_prefix(prefix)?.split(' ').next()?.parse::<u64>().ok())
        };
        if let Some(length) = number_after("content-length: ") {
            sender.send(std::io::read_to_string(reader.take(length))?)?;
        }
        let numbers = number_after("GET /?from=").into_iter().flat_map(|from| from..from + 10);
        let page = Value::from_iter(numbers.map(|number| serde_json::json!({"number": number})));
        Ok(stream
            .write_all(format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{page}").as_bytes())?)
    };
    // A request fails when its worker is killed.
    std::thread::Builder::new()
        .spawn(move || listener.incoming().flatten().for_each(|stream| drop(serve(&stream))))?;
    Ok((url, posted))
}
