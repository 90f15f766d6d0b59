//! A blocking client of Connect's REST API.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use odeon_formats::client::Transport;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::discovery;
use crate::cli::Failure;
use crate::cli::connection::{ConfigFileArgs, Service, Settings};
use crate::cli::http_client::RestClient;

const DEFAULT_URL: &str = "http://127.0.0.1:8083";

/// How to reach a worker.
#[derive(Debug, Args)]
#[allow(rustdoc::bare_urls, reason = "the comments are the text of --help")]
pub(in crate::cli) struct WorkerArgs {
    /// The REST API of any worker. A node prints its address when it is ready [default: ODEON_CONNECT_URL, the
    /// profile's odeon.connect.url or a worker of its cluster, or http://127.0.0.1:8083].
    #[arg(long, short = 'u', value_name = "URL")]
    url: Option<String>,
    /// Use a worker of the Odeon cluster with these brokers.
    #[arg(
        long,
        alias = "bootstrap-server",
        short = 'b',
        value_name = "HOST:PORT,...",
        conflicts_with = "url"
    )]
    bootstrap: Option<String>,
    /// A file with a `user:password` line, for a worker that requires credentials.
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    file: ConfigFileArgs,
}

#[derive(Debug, Args)]
pub(super) struct ApiArgs {
    #[command(flatten)]
    worker: WorkerArgs,
    /// How long to wait, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

/// The route of a connector.
pub(in crate::cli) fn path(connector: &str) -> String {
    format!("/connectors/{}", utf8_percent_encode(connector, NON_ALPHANUMERIC))
}

pub(in crate::cli) struct Api {
    pub(in crate::cli) rest: RestClient,
    pub(in crate::cli) timeout: Duration,
}

impl Api {
    pub(super) fn new(args: &ApiArgs) -> Result<Self, Failure> {
        Self::with_timeout(&args.worker, Duration::from_secs(args.timeout))
    }

    pub(in crate::cli) fn with_timeout(
        args: &WorkerArgs,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let of_brokers = || args.file.settings(Service::Kafka, args.bootstrap.as_deref());
        if args.bootstrap.is_some() {
            return Self::of_cluster(&of_brokers()?, args.credentials.as_deref(), timeout);
        }
        let settings = match args.file.settings(Service::Connect, args.url.as_deref()) {
            // A profile may have only the brokers' addresses.
            Err(failure) if args.url.is_none() && args.file.command_config.is_none() => {
                let settings = of_brokers().ok().filter(|it| {
                    it.profile.is_some() && !it.properties.contains_key(Service::Connect.key())
                });
                return Self::of_cluster(
                    &settings.ok_or(failure)?,
                    args.credentials.as_deref(),
                    timeout,
                );
            }
            settings => settings?,
        };
        let url = settings.address().unwrap_or(DEFAULT_URL);
        let rest =
            RestClient::new(url, &settings.properties, args.credentials.as_deref(), timeout)?;
        Ok(Self { rest, timeout })
    }

    /// Finds a worker through the brokers in `settings`.
    pub(in crate::cli) fn of_cluster(
        settings: &Settings,
        credentials: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let finding = Box::pin(discovery::find(settings.client.clone(), timeout));
        let (url, cluster_id) = tokio::runtime::Handle::current().block_on(finding)?;
        discovery::check_encryption(&url, settings.client.tls.is_some())?;
        let rest = RestClient::new(&url, &settings.properties, credentials, timeout)?;
        Self { rest, timeout }.check_cluster(&cluster_id)
    }

    /// Behind a tunnel or a container's port mapping, a discovered address may belong to something else. Without TLS,
    /// it gets the login only after it has named the cluster.
    fn check_cluster(mut self, cluster_id: &str) -> Result<Self, Failure> {
        let url = self.rest.url.clone();
        let root: Value = match self.rest.http.authorization.take_if(|_| url.starts_with("http://"))
        {
            Some(login) => {
                let response = self.rest.request("GET", "/", &[]);
                let (_, body) =
                    response.map_err(|error| Failure::new(error).hint(discovery::HINT))?;
                self.rest.http.authorization = Some(login);
                serde_json::from_slice(&body).unwrap_or_default()
            }
            None => self.get("/")?,
        };
        if root["kafka_cluster_id"] != cluster_id {
            let message =
                format!("{url} does not identify itself as a worker of cluster {cluster_id}");
            return Err(Failure::new(message).hint(discovery::HINT));
        }
        Ok(self)
    }

    pub(in crate::cli) fn get(&self, route: &str) -> Result<Value, Failure> {
        self.send("GET", route, None)
    }

    /// Returns the body of a successful response, or null if it has none.
    pub(in crate::cli) fn send(
        &self,
        method: &str,
        route: &str,
        body: Option<&Value>,
    ) -> Result<Value, Failure> {
        let url = &self.rest.url;
        let body = body.map(Value::to_string).unwrap_or_default();
        let unreachable = |error: String| {
            Failure::new(format!("no response from the Connect worker at {error}"))
                .hint("`odeon` starts a node and prints its Connect address; --url selects another worker.")
        };
        let (status, bytes) =
            self.rest.request(method, route, body.as_bytes()).map_err(unreachable)?;
        let body = if bytes.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&bytes) };
        let message = match body {
            Ok(body) if (200..300).contains(&status) => return Ok(body),
            Ok(body) if body["message"].is_string() => {
                body["message"].as_str().unwrap_or_default().to_owned()
            }
            _ => format!("{url} responded with status {status}, and is not a Connect worker"),
        };
        let failure = match status {
            400 => Failure::usage(message),
            401 => Failure::new(message).hint(self.rest.http.login_hint(
                "Use --command-config, or --credentials to name a file with a user:password line.",
            )),
            _ => Failure::new(message),
        };
        Err(failure.multiline())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn another_server_at_the_discovered_address_gets_no_login() {
        let (listener, timeout) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), Duration::from_secs(60));
        let url = listener.local_addr().unwrap().to_string();
        let mut rest = RestClient::new(&url, &Default::default(), None, timeout).unwrap();
        rest.http.authorization = Some("Basic secret".to_owned());
        let api = Api { rest, timeout };
        std::thread::scope(|scope| {
            let is_rejected = scope.spawn(move || api.check_cluster("ours").is_err());
            let (mut socket, _) = listener.accept().unwrap();
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            socket.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").unwrap();
            assert!(is_rejected.join().unwrap());
            assert!(head.starts_with("GET / ") && !head.contains("secret"), "{head}");
        });
    }
}
