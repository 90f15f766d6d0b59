//! `cub`, the readiness checks of Confluent's images.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Subcommand;
use odeon_formats::client::Transport;
use odeon_kernel::clock::timeout;
use odeon_kernel::{Blocking, Clock, SystemClock};
use odeon_model::config::ConfigMap;

use super::connection::{BACKOFF, client_config, connect};
use super::local_broker;
use super::properties::Properties;
use crate::cli::Failure;
use crate::cli::http_client::RestClient;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Cub {
    /// Wait until a cluster has enough live brokers.
    #[command(name = "kafka-ready")]
    Kafka {
        /// The number of brokers to wait for.
        brokers: usize,
        /// How long to wait.
        seconds: u32,
        /// Brokers to connect to first.
        #[arg(short, long, alias = "bootstrap_broker_list")]
        #[arg(required_unless_present_any = ["config", "zookeeper_connect"])]
        bootstrap_broker_list: Option<String>,
        /// Inside a broker's container, connect to that broker.
        #[arg(short, long, alias = "zookeeper_connect", conflicts_with = "bootstrap_broker_list")]
        zookeeper_connect: Option<String>,
        /// A Kafka client's properties file.
        #[arg(short, long, alias = "command-config")]
        config: Option<PathBuf>,
    },
    /// Wait until a schema registry responds over HTTP.
    #[command(name = "sr-ready")]
    Registry {
        /// The registry's host.
        host: String,
        /// The registry's port.
        port: u16,
        /// How long to wait.
        seconds: u32,
    },
    #[command(name = "zk-ready", hide = true)]
    ZooKeeper { _arguments: Vec<String> },
}

pub(super) async fn run(command: Cub) -> Result<(), Failure> {
    match command {
        Cub::Kafka { brokers, seconds, bootstrap_broker_list, zookeeper_connect, config } => {
            let local = zookeeper_connect.map(|named| local_broker::in_place_of(&named, "-b"));
            let mut properties = Properties::load(config.as_deref(), &[])?;
            properties.set("bootstrap.servers", local.transpose()?.or(bootstrap_broker_list));
            let mut config = client_config(properties, "adminclient-1")?;
            config.api_timeout = Duration::from_secs(seconds.into());
            connect(config, brokers).await.map(drop)
        }
        Cub::Registry { host, port, seconds } => {
            await_registry(&format!("{host}:{port}"), seconds).await
        }
        Cub::ZooKeeper { .. } => Err(Failure::new("Odeon neither uses nor checks ZooKeeper").hint(
            "Remove this check, or wait for a broker with `cub kafka-ready -b HOST:PORT 1 60`.",
        )),
    }
}

async fn await_registry(address: &str, seconds: u32) -> Result<(), Failure> {
    let (clock, limit) = (SystemClock::new(), Duration::from_secs(seconds.into()));
    let client = Arc::new(RestClient::new(address, &ConfigMap::new(), None, limit)?);
    let mut reason = "no response".to_owned();
    let attempts = async {
        loop {
            let client = Arc::clone(&client);
            reason = match Blocking::Pool.run(move || client.request("GET", "/config", &[])).await {
                Ok((200, body))
                    if String::from_utf8_lossy(&body).contains("compatibilityLevel") =>
                {
                    return;
                }
                Ok((status, _)) => {
                    format!("/config returned status {status} and no compatibility level")
                }
                Err(error) => error,
            };
            clock.sleep(BACKOFF).await;
        }
    };
    let result = timeout(&clock, limit, Box::pin(attempts)).await;
    result.map_err(|_| {
        Failure::new(format!(
            "no schema registry is ready at {address} after {seconds} s: {reason}"
        ))
    })
}
