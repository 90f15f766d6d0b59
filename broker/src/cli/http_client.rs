//! The HTTP client of the commands that use a node's console, Connect's REST API or a schema registry.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_client::{TokenEndpoint, https};
use odeon_formats::client::Transport;
use odeon_model::config::ConfigMap;
use odeon_sasl::jaas;
use odeon_tls::{TlsContext, TlsSettings};

use super::{Failure, text_file};

/// The largest response that a [`RestClient`] reads.
const MAX_RESPONSE_BYTES: u64 = 256 << 20;

/// An agent for one server, and the login for it.
pub(super) struct HttpClient {
    pub(super) agent: ureq::Agent,
    /// The value of the `Authorization` header.
    pub(super) authorization: Option<String>,
}

impl HttpClient {
    /// A client for `url`, with the stores and the login of a Kafka client's properties file. The URL's scheme decides
    /// about TLS. `login` replaces the file's.
    pub(super) fn new(
        url: &str,
        properties: &ConfigMap,
        login: Option<String>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        // Requests contain passwords, which neither a proxy nor the target of a redirect may see.
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(timeout))
            // Servers close idle connections after a few seconds, which would fail a request in flight.
            .max_idle_age(Duration::from_secs(1))
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .build();
        let is_encrypted = url.starts_with("https://");
        let authorization = match login {
            Some(login) => Some(login),
            None => authorization(properties)?,
        };
        if authorization.is_some() && !is_encrypted && !is_loopback(url) {
            let message = format!("the login is not sent to {url}, which is not encrypted");
            return Err(Failure::usage(message).hint("Use an https:// address."));
        }
        let tls = || {
            let settings = TlsSettings::of_client(properties)?;
            TlsContext::load(&settings, &settings.read_files()?)?.client_config()
        };
        let agent = match is_encrypted {
            true => https::agent(config, tls().map_err(|error| Failure::usage(error.to_string()))?),
            false => config.into(),
        };
        Ok(Self { agent, authorization })
    }

    /// The advice for status 401. `how_to_log_in` applies only if the request had no login.
    pub(super) fn login_hint(&self, how_to_log_in: &'static str) -> &'static str {
        match self.authorization {
            Some(_) => {
                "Check the user and the password, or the token, in this command's profile or file."
            }
            None => how_to_log_in,
        }
    }
}

/// A blocking client of a JSON API. `Debug` shows only its URL.
pub(super) struct RestClient {
    pub(super) url: String,
    pub(super) http: HttpClient,
}

impl RestClient {
    /// A `url` without a scheme uses HTTP. The login in the file `credentials` replaces that of `properties`.
    pub(super) fn new(
        url: &str,
        properties: &ConfigMap,
        credentials: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let url = url.trim_end_matches('/');
        let scheme = if url.starts_with("https://") { "https://" } else { "http://" };
        let address = url.strip_prefix(scheme).unwrap_or(url);
        let url = format!("{scheme}{address}");
        if address.contains("://")
            || address.contains('@')
            || url.parse::<ureq::http::Uri>().is_err()
        {
            let failure = Failure::usage("the URL must be http://HOST:PORT or https://HOST:PORT");
            return Err(
                failure.hint("A user and password go into the file that --credentials names.")
            );
        }
        let login = credentials.map(|file| {
            let text = text_file::read(file)?;
            let pairs = odeon_connect::parse_credentials(&text)
                .map_err(|problem| Failure::usage(format!("{}: {problem}", file.display())))?;
            let (user, password) = pairs[0];
            Ok::<_, Failure>(basic(user, password))
        });
        let http = HttpClient::new(&url, properties, login.transpose()?, timeout)?;
        Ok(Self { url, http })
    }
}

impl fmt::Debug for RestClient {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.url)
    }
}

impl Transport for RestClient {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let url = &self.url;
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .header("content-type", "application/json");
        if let Some(authorization) = &self.http.authorization {
            request = request.header("authorization", authorization);
        }
        let failed = |error: ureq::Error| format!("{url}: {error}");
        let request = request.body(body).map_err(|error| format!("{url}: {error}"))?;
        let (head, body) = self.http.agent.run(request).map_err(failed)?.into_parts();
        let body = body.into_with_config().limit(MAX_RESPONSE_BYTES).read_to_vec();
        Ok((head.status.as_u16(), body.map_err(failed)?))
    }
}

/// The `Authorization` header for a password.
pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

pub(super) fn is_loopback(url: &str) -> bool {
    let uri = url.parse::<ureq::http::Uri>().unwrap_or_default();
    https::is_loopback(uri.host().unwrap_or_default())
}

/// The `Authorization` header for the SASL settings, which have been validated.
fn authorization(properties: &ConfigMap) -> Result<Option<String>, Failure> {
    let get = |key: &str| Some(properties.get(key)?.trim()).filter(|value| !value.is_empty());
    let protocol = get("security.protocol").unwrap_or_default();
    if !protocol.to_ascii_uppercase().starts_with("SASL") {
        return Ok(None);
    }
    if get("sasl.mechanism").or(get("sasl.mechanisms")) == Some("OAUTHBEARER") {
        let token = TokenEndpoint::from_properties(properties)?.token();
        return Ok(Some(format!("Bearer {}", token.map_err(Failure::new)?)));
    }
    let modules = get("sasl.jaas.config").and_then(|text| jaas::parse_modules(text).ok());
    let option = |key: &str| modules.as_ref()?.first()?.option(key);
    let user = get("sasl.username").or(option("username"));
    let password = get("sasl.password").or(option("password"));
    let is_token = option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if is_token || user.is_some_and(|user| user.contains(':')) {
        let message =
            "HTTP cannot log in with a delegation token, or with a user name that contains a colon";
        return Err(Failure::usage(message));
    }
    Ok(user.zip(password).map(|(user, password)| basic(user, password)))
}
