//! For connectors that speak HTTP: Kafka's TLS keys, a client that stays at its URL, and bounded reads.

use odeon_connect::tls::{TlsOptions, Verification};
use odeon_connect::{Access, ConfigError, ConnectError, Password, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use reqwest::header::HeaderMap;
use reqwest::{ClientBuilder, RequestBuilder, StatusCode, redirect};

/// The longest text of a server that a message repeats.
const MAX_QUOTED_CHARS: usize = 400;

/// Encodes text as one segment of a path, or one value of a query or form.
pub fn segment(text: &str) -> PercentEncode<'_> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, RESERVED)
}

/// A server's text as one line of limited length.
pub fn printable(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { ' ' } else { it }).take(MAX_QUOTED_CHARS).collect()
}

/// The values of Kafka's `ssl.*` keys below a connector's prefix.
#[derive(Debug)]
pub struct TlsKeys<'a> {
    /// The start of each key, such as `https.ssl.`.
    pub prefix: &'a str,
    /// The location and the password of the trust store.
    pub trust_store: (Option<&'a str>, Option<&'a Password>),
    /// The location and the password of the key store.
    pub key_store: (Option<&'a str>, Option<&'a Password>),
    /// The password of the private key.
    pub key_password: Option<&'a Password>,
    /// `https` to check the host name, or empty not to.
    pub identification: &'a str,
}

impl TlsKeys<'_> {
    /// Returns `None` if none of `urls` uses TLS.
    ///
    /// # Errors
    /// A store cannot be read, or a URL would not use it.
    pub fn options(
        &self,
        urls: &[String],
        access: &Access,
    ) -> Result<Option<TlsOptions>, ConfigError> {
        let [trust_key, store_key, algorithm] =
            ["truststore.location", "keystore.location", "endpoint.identification.algorithm"]
                .map(|name| format!("{}{name}", self.prefix));
        let plain = urls.iter().filter(|url| url.starts_with("http:")).count();
        if let Some(key) =
            self.trust_store.0.and(Some(&trust_key)).or(self.key_store.0.and(Some(&store_key)))
            && plain > 0
        {
            return Err(ConfigError::new(
                key,
                "a store is set, so every URL must start with https:",
            ));
        }
        if plain == urls.len() {
            return Ok(None);
        }
        let mut options = TlsOptions::new(match &*self.identification.to_ascii_lowercase() {
            "https" => Verification::Full,
            "" => Verification::Authority,
            other => {
                return Err(ConfigError::invalid(
                    &algorithm,
                    other,
                    "expected https, or an empty string",
                ));
            }
        });
        if let (Some(path), password) = self.trust_store {
            options = options.trust_store(access, &trust_key, path, password)?;
        }
        if let (Some(path), password) = self.key_store {
            options = options.key_store(access, &store_key, path, password, self.key_password)?;
        }
        Ok(Some(options))
    }
}

/// Whether one of Kafka's other `ssl.*` keys has a value that restricts nothing, such as its default.
pub fn is_neutral_tls_setting(key: &str, value: &str) -> bool {
    let is_any = |values: &[&str]| values.iter().any(|it| it.eq_ignore_ascii_case(value.trim()));
    match key.split_once(".ssl.").map(|(_, name)| name) {
        Some("protocol") => is_any(&["TLS", "TLSv1.2", "TLSv1.3"]),
        Some("enabled.protocols") => value.contains("TLSv1.2"),
        Some("keystore.type" | "truststore.type") => is_any(&["JKS", "PKCS12", "PEM"]),
        Some("keymanager.algorithm" | "trustmanager.algorithm") => is_any(&["SunX509", "PKIX"]),
        _ => false,
    }
}

/// A client that follows no redirect and ignores the environment's proxy.
///
/// # Errors
/// The server must be verified, and there is no trust store.
pub fn client(tls: Option<TlsOptions>) -> Result<ClientBuilder, ConfigError> {
    let builder = reqwest::Client::builder().no_proxy().redirect(redirect::Policy::none());
    Ok(match tls {
        Some(tls) => builder.tls_backend_preconfigured(tls.client_config()?),
        // The default would load the system's trust store, and fail if there is none.
        None => builder.tls_certs_only([]),
    })
}

/// A response that has been read.
#[derive(Debug)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body. If it is longer than the limit, its rest is missing.
    pub body: Vec<u8>,
}

/// Sends a request, and reads the response until its body exceeds `limit`.
///
/// # Errors
/// The exchange failed. The message names `server` instead of the URL, which may contain a secret.
pub async fn exchange(request: RequestBuilder, server: &str, limit: usize) -> Result<Response> {
    let failed = |error: reqwest::Error| {
        let error = ConnectError::from(error.without_url());
        ConnectError::retriable(format!("the request to {server} failed: {error}"))
    };
    let (mut response, mut body) = (request.send().await.map_err(failed)?, Vec::new());
    while body.len() <= limit
        && let Some(chunk) = response.chunk().await.map_err(failed)?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(Response {
        status: response.status(),
        headers: std::mem::take(response.headers_mut()),
        body,
    })
}
