//! The durable actors of `cargo xtask mirror drill`, whose commands come from a Kafka client.

use std::path::PathBuf;

use odeon_client::{Client, ClientConfig, parse_properties};
use odeon_streams::{Durable, DurableActor, Effects};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

use crate::Result;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Account {
    deposits: Vec<u32>,
}

impl DurableActor for Account {
    type Key = String;
    type Command = u32;
    type Reply = ();

    fn handle(&mut self, deposit: u32, _: &mut Effects<'_, Self>) -> Result<()> {
        self.deposits.push(deposit);
        Ok(())
    }
}

#[tokio::main]
pub(crate) async fn run(properties: PathBuf, state_dir: PathBuf) -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let properties = parse_properties(&std::fs::read_to_string(properties)?)?;
    let client = Client::with_config(ClientConfig::from_properties(&properties)?.0).await?;
    let bank = Durable::<Account>::new("accounts")
        .partitions(2)
        .configure(|config| config.state_dir(state_dir));
    let mut terminate = signal(SignalKind::terminate())?;
    let host = bank.start(&client).await?;
    println!("ready");
    terminate.recv().await;
    Ok(host.stop().await?)
}
