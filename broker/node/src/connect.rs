//! What a node's Connect worker and `odeon connect` share: the configuration and the REST listener.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;

use odeon_connect::{Properties, Worker, WorkerConfig};
use odeon_console::{ConnectRest, PortSecurity};
use odeon_gateway::Listening;
use odeon_kernel::Slot;
use odeon_kernel::supervisor::{ChildSpec, Restart, SupervisorOptions};
use odeon_model::config::HostPort;

use crate::NodeError;

const HOST: &str = "127.0.0.1";
/// Kafka Connect's port.
pub const DEFAULT_PORT: u16 = 8083;
/// How many ports from the default one are tried before any free one is taken.
const DEFAULT_PORTS: u16 = 10;
/// What errors call the REST listener.
pub const LISTENER: &str = "Connect REST API";

/// Where a worker's REST API listens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Rest {
    /// Nowhere, whatever `listeners` says.
    Off,
    /// At `listeners`, or nowhere.
    #[default]
    IfConfigured,
    /// At `listeners`, or at the first free port from this one.
    Default(u16),
    /// At `listeners`, or at any free port.
    AnyPort,
    /// Here, whatever `listeners` says.
    At(HostPort),
}

impl Rest {
    /// At this port of the loopback address.
    pub fn local(port: u16) -> Self {
        let host = HOST.to_owned();
        Self::At(HostPort { host, port })
    }

    /// Opens the socket. `has_login` is whether clients need a node's login or a certificate.
    pub async fn bind(
        &self,
        config: &WorkerConfig,
        has_login: bool,
    ) -> Result<Option<Listening>, NodeError> {
        let (host, ports): (&str, Vec<u16>) = match (self, config.listener()) {
            (Self::Off, _) | (Self::IfConfigured, None) => return Ok(None),
            (Self::At(address), _) | (_, Some(address)) => (&address.host, vec![address.port]),
            (Self::AnyPort, None) => (HOST, vec![0]),
            (Self::Default(first), None) => {
                let ports = *first..first.saturating_add(DEFAULT_PORTS);
                (HOST, ports.chain([0]).collect())
            }
        };
        let mut ports = ports.into_iter().peekable();
        while let Some(port) = ports.next() {
            let listening = match Listening::bind(host, port).await {
                Ok(listening) => listening,
                Err(error) if error.kind() == ErrorKind::AddrInUse && ports.peek().is_some() => {
                    continue;
                }
                Err(source) => {
                    let (address, listener) = (format!("{host}:{port}"), LISTENER.to_owned());
                    return Err(NodeError::Listen { address, listener, source });
                }
            };
            if !listening.address().ip().is_loopback() && !config.has_credentials() && !has_login {
                return Err(NodeError::Unsupported(format!(
                    "Connect's REST API at {host}:{port} would let anyone on the network run connectors and read \
                     their passwords; set odeon.connect.rest.credentials.file, or listen on 127.0.0.1"
                )));
            }
            return Ok(Some(listening));
        }
        Ok(None)
    }
}

/// Validates a worker's properties, and logs those that have no effect.
pub fn worker_config(
    properties: &Properties,
    data_dirs: &[PathBuf],
) -> Result<WorkerConfig, NodeError> {
    WorkerConfig::load(properties, data_dirs).map_err(|errors| {
        NodeError::Unsupported(format!("invalid Connect configuration: {errors}"))
    })
}

/// What the REST API calls a worker that listens at `address`.
pub fn worker_name(address: SocketAddr) -> String {
    match address.ip().is_unspecified() {
        true => format!("{}:{}", odeon_kernel::system::host_name(), address.port()),
        false => address.to_string(),
    }
}

/// The supervisor `Connect`, with the HTTP server if there is a socket.
pub fn child_spec(
    worker: &Worker,
    rest: Option<(Listening, PortSecurity)>,
    options: &SupervisorOptions,
) -> ChildSpec {
    let (served, clock) = (worker.clone(), options.clock.clone());
    worker.child_spec(options, move || {
        let (listening, security) = rest.as_ref()?;
        let arguments = (listening.socket(), served.clone(), security.clone());
        let slot = Slot::new(clock.clone());
        Some(ChildSpec::actor("Rest", Restart::Permanent, &slot, move || {
            (ConnectRest, arguments.clone())
        }))
    })
}
