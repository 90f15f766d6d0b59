//! The `odeon` binary with a connector that misbehaves on request, for `cargo xtask connect isolation`.
#![expect(clippy::disallowed_methods, reason = "the connector measures real time")]

use std::sync::Mutex;
use std::time::{Duration, Instant};

use odeon_connect::{Plugin, Record, Result, Source, SourceBatch, TaskContext, json};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// When the behaviour `relapse` last panicked.
static PANICKED: Mutex<Option<Instant>> = Mutex::new(None);
/// Long enough to reset the restart backoff.
const RELAPSE_AFTER: Duration = Duration::from_millis(5_500);
const LINE: &str = "a record of one hundred bytes, which the healthy connector writes as fast as the worker will take it";

#[derive(Clone, Copy, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Behaviour {
    Healthy,
    Panic,
    Block,
    Spin,
    Hang,
    /// Panics every few seconds, and prints the milliseconds from the panic to the next poll.
    Relapse,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Config {
    behaviour: Behaviour,
}

struct Unruly {
    behaviour: Behaviour,
    opened: Instant,
    polls: u64,
}

impl Source for Unruly {
    const NAME: &str = "Unruly";
    type Config = Config;

    async fn open(Config { behaviour }: Config, _: &TaskContext) -> Result<Self> {
        let (opened, polls) = (Instant::now(), 0);
        Ok(Self { behaviour, opened, polls })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let mut batch = SourceBatch::new();
        self.polls += 1;
        match self.behaviour {
            Behaviour::Healthy => {
                (0..2_000).for_each(|_| batch.push(Record::to("healthy").value(LINE)))
            }
            Behaviour::Panic => panic!("on request"),
            Behaviour::Block => loop {
                std::thread::park();
            },
            Behaviour::Spin => loop {
                std::hint::spin_loop();
            },
            Behaviour::Hang => std::future::pending().await,
            Behaviour::Relapse => {
                let is_due = self.opened.elapsed() > RELAPSE_AFTER;
                let last = std::mem::replace(&mut *PANICKED.lock()?, is_due.then(Instant::now));
                if let Some(panicked) = last {
                    println!("{}", panicked.elapsed().as_secs_f64() * 1e3);
                }
                assert!(!is_due, "on request");
                std::thread::sleep(Duration::from_millis(50));
                batch.push(Record::to("relapse").value(LINE));
            }
        }
        batch.set_position(json!({}), json!({"polls": self.polls}));
        Ok(batch)
    }
}

fn main() -> std::process::ExitCode {
    odeon::cli::run_with([Plugin::source::<Unruly>()])
}
