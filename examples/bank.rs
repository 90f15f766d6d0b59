//! A bank of durable accounts, in a service that embeds its broker.
//!
//! It reads lines of `REQUEST-ID ACCOUNT COMMAND` and prints each outcome. A repeated request takes effect once.
//!
//! ```sh
//! cargo run --example bank -- bank-data
//! 1 ann {"Deposit":100}
//! 2 ann {"Transfer":{"to":"bob","cents":30}}
//! 3 bob "Balance"
//! ```
//!
//! For a cluster, run three processes with the arguments `bank-data-N 127.0.0.1:9092,127.0.0.1:9094,127.0.0.1:9096 N`.

use std::time::Duration;

use odeon_node::Node;
use odeon_streams::{AskError, BoxError, Caller, Durable, DurableActor, Effects, Json, Topic};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    cents: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Balance,
    Deposit(u32),
    Withdraw(u32),
    Transfer { to: String, cents: u32 },
    Schedule { name: String, delay_ms: u64, command: Box<Command> },
}

/// Every change of a balance.
pub(crate) fn ledger() -> Topic<String, i64> {
    Topic::new("ledger", Json)
}

impl Account {
    fn book(&mut self, cents: i64, effects: &mut Effects<'_, Self>) -> Result<(), BoxError> {
        self.cents = self.cents.checked_add_signed(cents).ok_or("insufficient funds")?;
        effects.emit(&ledger(), effects.key().clone(), cents);
        Ok(())
    }
}

impl DurableActor for Account {
    type Key = String;
    type Command = Command;
    type Reply = u64;
    const STRICT_STATE: bool = true;

    fn handle(
        &mut self,
        command: Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<u64, BoxError> {
        match command {
            Command::Balance => {}
            Command::Deposit(cents) => self.book(cents.into(), effects)?,
            Command::Withdraw(cents) => self.book(-i64::from(cents), effects)?,
            Command::Transfer { to, cents } => {
                self.book(-i64::from(cents), effects)?;
                effects.send(to, Command::Deposit(cents));
            }
            Command::Schedule { name, delay_ms, command } => {
                effects.set_timer(&name, Duration::from_millis(delay_ms), *command);
            }
        }
        Ok(self.cents)
    }
}

/// Repeats a request until its outcome is known.
async fn serve(accounts: &Caller<Account>, id: &str, request: &str) -> Result<u64, BoxError> {
    let (account, command) =
        request.split_once(' ').ok_or("expected REQUEST-ID ACCOUNT COMMAND")?;
    let command: Command = serde_json::from_str(command)?;
    loop {
        match accounts.ask_with_id(id, account, command.clone()).await {
            Err(error @ AskError::OutcomeUnknown(_)) => eprintln!("retrying {id}: {error}"),
            outcome => return Ok(outcome?),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt()
        .with_env_filter("odeon=warn,odeon_streams=info")
        .with_writer(std::io::stderr)
        .init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (data, node) = match &arguments[..] {
        [data] => (data, Node::builder()),
        [data, cluster, number] => (data, Node::builder().cluster(cluster, number.parse()?)),
        _ => return Err("usage: bank DIRECTORY [ADDRESSES NUMBER]".into()),
    };
    let node = node.data(format!("{data}/node")).start().await?;
    let client = node.client().await?;
    client.topic(ledger().name(), true).await?;

    let bank = Durable::<Account>::new("accounts")
        .partitions(3)
        .output(&ledger())
        .configure(|config| config.state_dir(format!("{data}/state")));
    let host = bank.start(&client).await?;
    let accounts = bank.connect(&client).await?;
    println!("ready");

    // Reading blocks only the main thread. The node and the requests run on Tokio's workers.
    let mut requests = tokio::task::JoinSet::new();
    for line in std::io::stdin().lines() {
        let (line, accounts) = (line?, accounts.clone());
        requests.spawn(async move {
            let (id, request) = line.split_once(' ').unwrap_or((&line, ""));
            match serve(&accounts, id, request).await {
                Ok(balance) => println!("{id} {balance}"),
                Err(error) => println!("{id} {error}"),
            }
        });
        while requests.try_join_next().is_some() {}
    }
    requests.join_all().await;
    host.stop().await?;
    node.stop().await;
    Ok(())
}
