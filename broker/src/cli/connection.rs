//! Where a client command connects to, and with which credentials: from options, the environment or a profile.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use odeon_client::{Client, parse_addresses};

use super::{Failure, diagnosis, embedded};

mod settings;

pub(super) use settings::{Environment, PROVIDERS, Service, Settings, read_properties};

pub(super) const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// The options that select a file of client settings.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct ConfigFileArgs {
    /// Use the address and credentials of this profile [default: ODEON_PROFILE, or the current profile].
    #[arg(long, value_name = "NAME", conflicts_with = "command_config")]
    pub(super) profile: Option<String>,
    /// A Kafka client's properties file, for TLS and SASL. Values may refer to ${env:NAME}, ${file:PATH:KEY} and
    /// ${directory:PATH:FILE} [default: the file that ODEON_COMMAND_CONFIG names].
    #[arg(long, value_name = "FILE")]
    pub(super) command_config: Option<PathBuf>,
}

impl ConfigFileArgs {
    /// Returns the settings for a service, whose address may be given as an option.
    pub(super) fn settings(
        &self,
        service: Service,
        address: Option<&str>,
    ) -> Result<Settings, Failure> {
        Settings::resolve(self, service, address, &Environment::of_process())
    }
}

/// Connection options for all commands that speak the Kafka protocol.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub(super) struct ClusterArgs {
    /// Brokers to connect to first (bootstrap.servers). The client discovers the others from them [default:
    /// ODEON_BOOTSTRAP, those of the profile or of --command-config, or 127.0.0.1:9092].
    #[arg(long, visible_alias = "bootstrap-server", short = 'b', value_name = "HOST:PORT,...")]
    pub(super) bootstrap: Option<String>,
    #[command(flatten)]
    pub(super) file: ConfigFileArgs,
    /// How long to retry a request before failing, in seconds (1 to 86400).
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = ClusterArgs::DEFAULT_TIMEOUT.as_secs(),
        value_parser = clap::value_parser!(u64).range(1..=86_400)
    )]
    timeout: u64,
    #[command(flatten)]
    _end: EndOfHeading,
}

/// Puts the options that follow the connection options back under the usual heading.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = None, about = None, long_about = None)]
struct EndOfHeading;

impl ClusterArgs {
    pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// How long one node may take to respond to a request that the command can do without.
    pub(super) fn node_timeout(&self) -> Duration {
        self.timeout().min(Duration::from_secs(5))
    }

    pub(super) async fn connect(&self) -> Result<Client, Failure> {
        match embedded::client() {
            Some(config) => Ok(Client::with_config(config).await?),
            None => diagnosis::connect(self.client_config()?).await,
        }
    }

    pub(super) fn client_config(&self) -> Result<odeon_client::ClientConfig, Failure> {
        self.config_of(self.settings()?)
    }

    /// Reads the settings. A command does this once, because their file may be a pipe.
    pub(super) fn settings(&self) -> Result<Settings, Failure> {
        self.file.settings(Service::Kafka, self.bootstrap.as_deref())
    }

    pub(super) fn config_of(
        &self,
        settings: Settings,
    ) -> Result<odeon_client::ClientConfig, Failure> {
        let bootstrap = parse_addresses(settings.address().unwrap_or(DEFAULT_BOOTSTRAP))?;
        let mut config = settings.client;
        config.bootstrap = bootstrap;
        config.api_timeout = self.timeout();
        config.request_timeout = self.timeout();
        config.connect_timeout = config.connect_timeout.min(self.timeout());
        Ok(config)
    }
}
