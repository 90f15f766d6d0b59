//! The transport to a registry over HTTP or HTTPS. It follows no redirects, and no message shows a credential.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_client::https;
use odeon_tls::rustls::ClientConfig;
use odeon_tls::{StoreFiles, TlsContext, TlsSettings};
use percent_encoding::percent_decode_str;
use ureq::http::{Request, Uri};

use super::{MAX_SCHEMA_BYTES, Transport};
use crate::Error;

/// The time for one request to one URL, from connecting to the last byte.
const TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_URLS: usize = 16;

/// The credentials for a registry.
#[derive(Default)]
#[non_exhaustive]
pub enum Login {
    /// The `USER:PASSWORD@` in each URL, if it has one.
    #[default]
    Url,
    /// `USER:PASSWORD`, for HTTP Basic authentication.
    Basic(String),
    /// A function that returns the bearer token for a request. It may block.
    Bearer(Box<dyn Fn() -> Result<String, String> + Send + Sync>),
}

impl fmt::Debug for Login {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Login")
    }
}

/// The URLs of one registry. A request goes to the URL that last worked, and to the others if that fails.
#[derive(Debug)]
pub struct Http {
    servers: Vec<Server>,
    current: AtomicUsize,
    login: Login,
    headers: Vec<(&'static str, String)>,
}

#[derive(Debug)]
struct Server {
    /// Without credentials and without a final slash.
    url: String,
    login: Login,
    agent: ureq::Agent,
}

impl Http {
    /// Takes comma-separated URLs. Without `tls`, HTTPS uses the system's trust store. This opens no connection.
    ///
    /// # Errors
    /// If a URL is invalid, there are more than 16, or a trust store is needed and the system has none.
    pub fn new(urls: &str, login: Login, tls: Option<&ClientConfig>) -> Result<Self, Error> {
        let urls: Vec<_> = urls.split(',').map(str::trim).filter(|url| !url.is_empty()).collect();
        if !(1..=MAX_URLS).contains(&urls.len()) {
            return Err(Error(format!("expected 1 to {MAX_URLS} URLs")));
        }
        let servers = urls.iter().map(|url| Server::new(url, tls)).collect::<Result<_, _>>()?;
        Ok(Self { servers, current: AtomicUsize::new(0), login, headers: Vec::new() })
    }

    /// Adds a header, which must not be secret, to every request.
    pub fn add_header(&mut self, name: &'static str, value: &str) {
        self.headers.push((name, value.to_owned()));
    }

    fn send(
        &self,
        server: &Server,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<(u16, Vec<u8>), Error> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", server.url));
        let authorization =
            [&self.login, &server.login].into_iter().find_map(|login| match login {
                Login::Url => None,
                Login::Basic(pair) => Some(Ok(format!("Basic {}", BASE64_STANDARD.encode(pair)))),
                Login::Bearer(token) => Some(token().map(|token| format!("Bearer {token}"))),
            });
        let authorization =
            authorization.transpose().map_err(Error)?.map(|value| ("authorization", value));
        for (name, value) in self.headers.iter().chain(&authorization) {
            request = request.header(*name, value);
        }
        request = request.header("content-type", "application/vnd.schemaregistry.v1+json");
        let response = match body {
            [] => server.agent.run(request.body(()).map_err(Error::new)?),
            _ => server.agent.run(request.body(body).map_err(Error::new)?),
        };
        let (head, body) = response.map_err(Error::new)?.into_parts();
        let body = body.into_with_config().limit(MAX_SCHEMA_BYTES as u64).read_to_vec();
        Ok((head.status.as_u16(), body.map_err(Error::new)?))
    }
}

impl Transport for Http {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let (first, mut problems, mut last) =
            (self.current.load(Ordering::Relaxed), Vec::new(), None);
        for at in (first..self.servers.len()).chain(0..first) {
            match self.send(&self.servers[at], method, path, body) {
                Ok(response @ (408 | 429 | 500.., _)) => last = Some(response),
                Ok(response) => {
                    self.current.store(at, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => problems.push(format!("{}: {error}", self.servers[at].url)),
            }
        }
        last.ok_or_else(|| problems.join("; "))
    }
}

impl Server {
    fn new(url: &str, tls: Option<&ClientConfig>) -> Result<Self, Error> {
        let invalid =
            || Error::new("expected URLs of the form http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]");
        let (scheme, rest) = url.split_once("://").ok_or_else(invalid)?;
        // The last `@` ends the password, so that one with an unescaped slash is not taken for a host and shown.
        let (login, rest) = rest.rsplit_once('@').map_or((Login::Url, rest), |(pair, rest)| {
            (Login::Basic(percent_decode_str(pair).decode_utf8_lossy().into_owned()), rest)
        });
        let url = format!("{scheme}://{}", rest.trim_end_matches('/'));
        let uri: Uri =
            url.parse().ok().filter(|_| !url.contains(['?', '#'])).ok_or_else(invalid)?;
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            // Servers close idle connections after a few seconds, which would fail a request in flight.
            .max_idle_age(Duration::from_secs(1))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .build();
        let system = || {
            TlsSettings::of_client(&std::collections::BTreeMap::new())
                .and_then(|settings| TlsContext::load(&settings, &StoreFiles::default()))
                .and_then(|context| context.client_config())
                .map_err(Error::new)
        };
        let agent = match uri.scheme_str() {
            Some("https") => https::agent(config, tls.cloned().map_or_else(system, Ok)?),
            Some("http") => config.into(),
            _ => return Err(invalid()),
        };
        Ok(Self { url, login, agent })
    }
}
