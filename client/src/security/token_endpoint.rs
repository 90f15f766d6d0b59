//! Where a client gets its bearer tokens: a file, or an identity provider's token endpoint (KIP-768).
//!
//! A provider is asked with the client credentials grant (RFC 6749, section 4.4), without a proxy or redirects.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::sync::Mutex;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_kernel::{Clock, SystemClock, locks};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use ureq::http::Uri;

use crate::client::properties::{get, invalid, login_module};
use crate::{ClientError, TlsConfig, https};

pub(crate) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// Each setting under Java's key, librdkafka's key, and its JAAS option.
const CLIENT_ID: [&str; 3] =
    ["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id", "clientId"];
const CLIENT_SECRET: [&str; 3] = [
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.secret",
    "clientSecret",
];
const SCOPE: [&str; 2] = ["sasl.oauthbearer.scope", "scope"];
const URL_ENCODE: &str = "sasl.oauthbearer.header.urlencode";
/// librdkafka needs this to be `oidc` before it uses the URL.
const METHOD: &str = "sasl.oauthbearer.method";
const MAX_TOKEN_BYTES: u64 = 64 << 10;
const MAX_RESPONSE_BYTES: u64 = 1 << 20;
/// The time for one request, from connecting to the last byte.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The share of a token's lifetime after which a new one is requested. Sessions are renewed later than this.
const REUSED_SHARE: f64 = 0.5;
const FORM_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Whether this module reads a key.
pub(crate) fn reads(key: &str) -> bool {
    let mut keys = CLIENT_ID.iter().chain(&CLIENT_SECRET).chain(&SCOPE);
    keys.any(|one| *one == key) || [URL, URL_ENCODE, METHOD].contains(&key)
}

/// The source of tokens that `sasl.oauthbearer.token.endpoint.url` names.
pub struct TokenEndpoint(Place);

enum Place {
    File(String),
    Provider(Box<Provider>),
}

struct Provider {
    agent: ureq::Agent,
    uri: Uri,
    authorization: String,
    form: String,
    clock: SystemClock,
    /// The last token, and until when it is reused. The lock is held during a request, so connections share one.
    cached: Mutex<(String, Duration)>,
}

impl TokenEndpoint {
    /// Reads the endpoint and the client's credentials from the properties of a Kafka client.
    ///
    /// # Errors
    /// A setting is missing or cannot be honoured.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self, ClientError> {
        let options = login_module(properties)?.map(|module| module.options);
        let options = options.unwrap_or_default();
        let url = get(properties, URL).unwrap_or_default();
        if let Some(path) = url.strip_prefix("file:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            return Ok(Self(Place::File(path.to_owned())));
        }
        if get(properties, METHOD).is_some_and(|method| method != "oidc") {
            return Err(invalid(METHOD, "must be oidc"));
        }
        let uri: Uri = url.parse().unwrap_or_default();
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(0)
            .proxy(None)
            .build();
        let agent = match (uri.scheme_str(), uri.host()) {
            // As in Java, the `ssl.*` options of the login module configure this connection.
            (Some("https"), Some(_)) => {
                https::agent(config, TlsConfig::from_properties(&options)?.rustls_config()?)
            }
            (Some("http"), Some(host)) => {
                if !https::is_loopback(host) {
                    tracing::warn!(
                        host,
                        "{URL} uses http, so the client secret and the tokens are not encrypted"
                    );
                }
                config.into()
            }
            _ => return Err(invalid(URL, "must be an https:, http: or file: URL")),
        };
        let find =
            |keys: &[&str]| keys.iter().find_map(|key| get(properties, key).or(get(&options, key)));
        let encode = |text: &str| utf8_percent_encode(text, FORM_ESCAPED).to_string();
        let encodes =
            get(properties, URL_ENCODE).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let required = |keys: [&str; 3]| match find(&keys) {
            Some(value) if encodes => Ok(encode(value)),
            Some(value) => Ok(value.to_owned()),
            None => Err(invalid(keys[0], &format!("must be set, or the JAAS option {}", keys[2]))),
        };
        let pair = format!("{}:{}", required(CLIENT_ID)?, required(CLIENT_SECRET)?);
        let scope = find(&SCOPE).map(|scope| format!("&scope={}", encode(scope)));
        Ok(Self(Place::Provider(Box::new(Provider {
            agent,
            uri,
            authorization: format!("Basic {}", BASE64_STANDARD.encode(pair)),
            form: format!("grant_type=client_credentials{}", scope.unwrap_or_default()),
            clock: SystemClock::new(),
            cached: Mutex::default(),
        }))))
    }

    /// Returns a token. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or the provider issued no token. The text contains no secret.
    pub fn token(&self) -> Result<String, String> {
        match &self.0 {
            Place::File(path) => read_token(path).map_err(|error| format!("{path}: {error}")),
            Place::Provider(provider) => provider.token().map_err(|problem| {
                let host = provider.uri.host().unwrap_or_default();
                format!("the identity provider at {host} issued no token: {problem}")
            }),
        }
    }
}

impl fmt::Debug for TokenEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenEndpoint").finish_non_exhaustive()
    }
}

impl Provider {
    fn token(&self) -> Result<String, String> {
        let mut cached = locks::lock(&self.cached);
        let now = self.clock.monotonic();
        if now >= cached.1 {
            let (token, lifetime) = self.request()?;
            *cached = (token, now + lifetime.mul_f64(REUSED_SHARE));
        }
        Ok(cached.0.clone())
    }

    /// Returns a token and its lifetime, which is zero if the provider does not state it.
    fn request(&self) -> Result<(String, Duration), String> {
        let request = (self.agent.post(&self.uri))
            .header("accept", "application/json")
            .header("authorization", &self.authorization)
            .content_type("application/x-www-form-urlencoded");
        let mut response = request.send(&self.form).map_err(|error| error.to_string())?;
        let body = response.body_mut().with_config().limit(MAX_RESPONSE_BYTES);
        let body = body.read_to_vec().map_err(|error| error.to_string())?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let status = response.status();
        if !status.is_success() {
            // Only the code is shown, because a description may repeat the request.
            let is_code = |code: &&str| {
                code.len() <= 40 && code.bytes().all(|one| matches!(one, b'a'..=b'z' | b'_'))
            };
            let code = body["error"].as_str().filter(is_code);
            return Err(format!(
                "status {} ({})",
                status.as_u16(),
                code.unwrap_or("no error code")
            ));
        }
        let is_token = |token: &&str| {
            (1..=MAX_TOKEN_BYTES).contains(&(token.len() as u64))
                && token.bytes().all(|one| one.is_ascii_graphic())
        };
        let token = body["access_token"].as_str().filter(is_token);
        let token = token.ok_or("the response has no valid access_token")?;
        // Some providers send the number as a string.
        let seconds = &body["expires_in"];
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        let seconds = seconds.unwrap_or(0).min(u32::MAX.into());
        Ok((token.to_owned(), Duration::from_secs(seconds)))
    }
}

#[expect(clippy::disallowed_methods, reason = "the file is the user's")]
fn read_token(path: &str) -> io::Result<String> {
    let mut text = String::new();
    std::fs::File::open(path)?.take(MAX_TOKEN_BYTES + 1).read_to_string(&mut text)?;
    match text.len() as u64 <= MAX_TOKEN_BYTES {
        true => Ok(text.trim_start_matches('\u{feff}').trim().to_owned()),
        false => Err(io::Error::other("the token is longer than 64 KiB")),
    }
}
