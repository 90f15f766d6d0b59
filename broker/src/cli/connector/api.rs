//! A blocking client of Connect's REST API.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::cli::connection::{ConfigFileArgs, Service};
use crate::cli::http_client::{HttpClient, basic};
use crate::cli::{Failure, text_file};

const DEFAULT_URL: &str = "http://127.0.0.1:8083";
/// The largest response that is read.
const MAX_RESPONSE_BYTES: u64 = 256 << 20;

/// How to reach a worker.
#[derive(Debug, Args)]
#[allow(rustdoc::bare_urls, reason = "the comments are the text of --help")]
pub(super) struct ApiArgs {
    /// The REST API of any worker. A node prints its address when it is ready [default: ODEON_CONNECT_URL, the
    /// profile's odeon.connect.url, or http://127.0.0.1:8083].
    #[arg(long, short = 'u', value_name = "URL")]
    url: Option<String>,
    /// A file with a `user:password` line, for a worker that requires credentials.
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    file: ConfigFileArgs,
    /// How long to wait, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

/// The route of a connector.
pub(super) fn path(connector: &str) -> String {
    format!(
        "/connectors/{}",
        utf8_percent_encode(connector, NON_ALPHANUMERIC)
    )
}

pub(super) struct Api {
    agent: ureq::Agent,
    url: String,
    authorization: Option<String>,
    pub(super) timeout: Duration,
}

impl Api {
    pub(super) fn new(args: &ApiArgs) -> Result<Self, Failure> {
        let settings = args.file.settings(Service::Connect, args.url.as_deref())?;
        let url = settings
            .address()
            .unwrap_or(DEFAULT_URL)
            .trim_end_matches('/');
        let scheme = if url.starts_with("https://") {
            "https://"
        } else {
            "http://"
        };
        let address = url.strip_prefix(scheme).unwrap_or(url);
        if address.contains("://") || address.contains('@') {
            let failure = Failure::usage("--url must be http://HOST:PORT or https://HOST:PORT");
            return Err(
                failure.hint("A user and password go into the file that --credentials names.")
            );
        }
        let authorization = args.credentials.as_ref().map(|file| {
            let text = text_file::read(file)?;
            let pairs = odeon_connect::parse_credentials(&text)
                .map_err(|problem| Failure::usage(format!("{}: {problem}", file.display())))?;
            let (user, password) = pairs[0];
            Ok::<_, Failure>(basic(user, password))
        });
        let timeout = Duration::from_secs(args.timeout);
        let url = format!("{scheme}{address}");
        let client = HttpClient::new(
            &url,
            &settings.properties,
            authorization.transpose()?,
            timeout,
        )?;
        Ok(Self {
            agent: client.agent,
            url,
            authorization: client.authorization,
            timeout,
        })
    }

    pub(super) fn get(&self, route: &str) -> Result<Value, Failure> {
        self.send("GET", route, None)
    }

    /// Returns the body of a successful response, or null if it has none.
    pub(super) fn send(
        &self,
        method: &str,
        route: &str,
        body: Option<&Value>,
    ) -> Result<Value, Failure> {
        let url = &self.url;
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("{url}{route}"));
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let request = request
            .header("content-type", "application/json")
            .body(body.map(Value::to_string).unwrap_or_default());
        let request = request
            .map_err(|error| Failure::usage(format!("--url {url} is not valid: {error}")))?;
        let unreachable = |error: ureq::Error| {
            Failure::new(format!("no response from the Connect worker at {url}: {error}"))
                .hint("`odeon` starts a node and prints its Connect address; --url selects another worker.")
        };
        let mut response = self.agent.run(request).map_err(unreachable)?;
        let bytes = response
            .body_mut()
            .with_config()
            .limit(MAX_RESPONSE_BYTES)
            .read_to_vec()
            .map_err(unreachable)?;
        let body = if bytes.is_empty() {
            Ok(Value::Null)
        } else {
            serde_json::from_slice(&bytes)
        };
        let status = response.status().as_u16();
        let message = match body {
            Ok(body) if response.status().is_success() => return Ok(body),
            Ok(body) if body["message"].is_string() => {
                body["message"].as_str().unwrap_or_default().to_owned()
            }
            _ => format!("{url} responded with status {status}, and is not a Connect worker"),
        };
        let failure = match status {
            400 => Failure::usage(message),
            401 => Failure::new(message).hint(
                "Use --command-config, or --credentials to name a file with a user:password line.",
            ),
            _ => Failure::new(message),
        };
        Err(failure.multiline())
    }
}
