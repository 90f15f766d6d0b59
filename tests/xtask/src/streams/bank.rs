//! `cargo xtask streams bank`: the example `bank` runs as three processes that embed the cluster, and makes transfers
//! while they are killed and paused.
//!
//! Each transfer has a distinct amount, and is repeated with its id until it is acknowledged. At the end, the balances
//! and the ledger must show each acknowledged transfer exactly once.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use odeon_launcher::{Process, READY_LIMIT, free_port_pairs, poll, send_signal};

use crate::cargo;
use crate::compat::broker::fresh;
use crate::compat::odeon;
use crate::sh::{self, Result};

const ACCOUNTS: usize = 10;
const OPENING_CENTS: i64 = 1_000_000_000;
const MAX_PENDING: usize = 20;
const RECOVERY: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// How often a process is killed or paused
    #[arg(long, default_value_t = 30)]
    faults: usize,
    /// Chooses the transfers and the victims
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// A build of the example to use instead of building one
    #[arg(long)]
    binary: Option<PathBuf>,
}

#[derive(Default)]
struct Bank {
    binary: PathBuf,
    home: PathBuf,
    addresses: String,
    processes: Vec<Process>,
    /// The process that is dead or paused.
    victim: Option<usize>,
    hasher: DefaultHasher,
    /// The process and the text of each request without a reply, by id.
    pending: BTreeMap<usize, (usize, String)>,
    replies: BTreeMap<usize, i64>,
    repeated: usize,
    /// The expected entries: an account and an amount.
    ledger: Vec<(usize, i64)>,
}

impl Bank {
    fn random(&mut self, bound: usize) -> usize {
        bound.hash(&mut self.hasher);
        self.hasher.finish() as usize % bound
    }

    fn start(&self, index: usize) -> Result<Process> {
        let (number, mut command) = ((index + 1).to_string(), Command::new(&self.binary));
        command.arg(self.home.join(&number)).args([&self.addresses, &number]).stdin(Stdio::piped());
        Ok(Process::start(&mut command, &self.home.join(format!("{number}.log")))?)
    }

    fn submit(&mut self, id: usize, request: String) -> Result<()> {
        let index = match self.victim {
            Some(victim) => (victim + 1 + self.random(2)) % 3,
            None => self.random(3),
        };
        writeln!(self.processes[index].stdin.as_mut().ok_or("no input")?, "{id} {request}")?;
        self.pending.insert(id, (index, request));
        Ok(())
    }

    fn request(&mut self, account: usize, command: &str) -> Result<usize> {
        let id = self.pending.len() + self.replies.len();
        self.submit(id, format!("{account} {command}")).map(|()| id)
    }

    fn read_replies(&mut self) -> Result<()> {
        for (index, process) in self.processes.iter_mut().enumerate() {
            while let Ok(line) = process.next_line(Duration::ZERO) {
                if line == "ready" {
                    continue;
                }
                let reply = line
                    .split_once(' ')
                    .and_then(|(id, cents)| id.parse().ok().zip(cents.parse().ok()));
                let (id, cents) = reply.ok_or_else(|| format!("a request failed: {line}"))?;
                self.pending.remove(&id);
                if self.replies.insert(id, cents).is_some_and(|first| first != cents) {
                    return Err(format!("request {id} got two different replies").into());
                }
            }
            if self.victim != Some(index)
                && let Some(status) = process.try_wait()?
            {
                return Err(format!("process {} ended by itself with {status}", index + 1).into());
            }
        }
        Ok(())
    }

    fn transfer_for(&mut self, duration: Duration) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < duration {
            self.read_replies()?;
            if self.pending.len() < MAX_PENDING {
                for _ in 0..4 {
                    let (from, to, cents) =
                        (self.random(ACCOUNTS), self.random(ACCOUNTS), self.ledger.len() as i64);
                    self.request(
                        from,
                        &format!(r#"{{"Transfer":{{"to":"{to}","cents":{cents}}}}}"#),
                    )?;
                    self.ledger.extend([(from, -cents), (to, cents)]);
                }
            }
            std::thread::sleep(Duration::from_millis(self.random(400) as u64).min(duration));
        }
        Ok(())
    }

    fn await_replies(&mut self) -> Result<()> {
        poll(RECOVERY, || match self.read_replies() {
            Ok(()) if !self.pending.is_empty() => Err(format!("no replies to {:?}", self.pending)),
            result => Ok(result),
        })?
    }

    fn fault(&mut self, round: usize) -> Result<()> {
        // The short last step makes the fault hit commands in flight.
        for millis in [500, 1 + self.random(80) as u64] {
            self.transfer_for(Duration::from_millis(millis))?;
        }
        // Eight seconds exceed the session timeout, so the victim's actors move.
        let (signal, seconds) =
            [("KILL", 1), ("STOP", 8), ("KILL", 8), ("STOP", 2), ("KILL", 0)][round % 5];
        let victim = self.random(3);
        send_signal(self.processes[victim].id(), signal);
        self.victim = Some(victim);
        for (id, (index, request)) in self.pending.clone() {
            if index == victim {
                self.repeated += 1;
                self.submit(id, request)?;
            }
        }
        self.transfer_for(Duration::from_secs(seconds))?;
        if signal == "STOP" {
            send_signal(self.processes[victim].id(), "CONT");
        } else {
            self.processes[victim].exit(READY_LIMIT)?;
            self.processes[victim] = self.start(victim)?;
        }
        self.victim = None;
        let start = Instant::now();
        self.transfer_for(Duration::from_millis(500))?;
        self.await_replies()?;
        let (number, process, took) = (round + 1, victim + 1, start.elapsed());
        println!(
            "fault {number}: {signal} process {process} for {seconds} s; all replies came {took:.1?} later"
        );
        Ok(())
    }

    fn check_balances(&mut self) -> Result<()> {
        let ids = (0..ACCOUNTS)
            .map(|account| self.request(account, r#""Balance""#))
            .collect::<Result<Vec<_>>>()?;
        self.await_replies()?;
        let mut expected = [0; ACCOUNTS];
        self.ledger.iter().for_each(|(account, cents)| expected[*account] += cents);
        let balances = Vec::from_iter(ids.iter().map(|id| self.replies[id]));
        if balances != expected {
            return Err(format!("the balances are {balances:?} instead of {expected:?}").into());
        }
        println!("the total is still {}", balances.iter().sum::<i64>());
        Ok(())
    }

    fn check_ledger(&self, consume: &mut Command) -> Result<()> {
        let output = String::from_utf8(sh::output(consume)?)?;
        let mut found = Vec::from_iter(output.lines());
        let mut expected =
            Vec::from_iter(self.ledger.iter().map(|(account, cents)| format!("{account} {cents}")));
        found.sort_unstable();
        expected.sort_unstable();
        if found != expected {
            return Err(format!(
                "the ledger's {} entries are not the expected {}",
                found.len(),
                expected.len()
            )
            .into());
        }
        Ok(())
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<()> {
    let mut consume = Command::new(odeon("dev")?);
    let build = || cargo::build("--workspace --example bank", "bank");
    let mut bank = Bank {
        binary: arguments.binary.clone().map_or_else(build, Ok)?,
        home: fresh(&sh::target().join("streams/bank"))?,
        addresses: free_port_pairs::<3>().map(|port| format!("127.0.0.1:{port}")).join(","),
        ..Bank::default()
    };
    println!("the logs are in {}", bank.home.display());
    arguments.seed.hash(&mut bank.hasher);
    bank.processes = (0..3).map(|index| bank.start(index)).collect::<Result<_>>()?;
    for account in 0..ACCOUNTS {
        bank.request(account, &format!(r#"{{"Deposit":{OPENING_CENTS}}}"#))?;
        bank.ledger.push((account, OPENING_CENTS));
    }
    bank.await_replies()?;
    (0..arguments.faults).try_for_each(|round| bank.fault(round))?;
    bank.check_balances()?;
    consume.args(["consume", "ledger", "--from", "beginning", "--until-end", "--committed"]);
    consume.args(["--format", r"%k %s\n", "--bootstrap", &bank.addresses]);
    // A commit's marker can reach the ledger later than the replies.
    poll(Duration::from_secs(20), || bank.check_ledger(&mut consume))?;
    let (transfers, repeated) = ((bank.ledger.len() - ACCOUNTS) / 2, bank.repeated);
    println!(
        "each of {transfers} transfers happened once; {repeated} were repeated in another process"
    );
    bank.processes.clear();
    (1..=3).try_for_each(|number| Ok(fs::remove_dir_all(bank.home.join(number.to_string()))?))
}
