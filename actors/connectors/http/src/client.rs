//! Sends one request, and retries it. Only a status in `reject.on.status.codes` is ever attributed to the records.

use std::time::Duration;

use odeon_connect::data::Bytes;
use odeon_connect::tls::{TlsOptions, Verification};
use odeon_connect::{Access, Backoff, ConfigError, ConnectError, Result, TaskContext};
use reqwest::{Method, Proxy, StatusCode, Url};

use crate::config::HttpConfig;
use crate::login::{Login, TOKEN_URL};
use crate::status::{Meaning, Statuses, describe, retry_after};
use crate::target::{Target, allowed_url};
use crate::transport::{self, Response, TlsKeys};

/// The rest of a longer response is not read.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// No retry starts later, because the task would soon lose its partitions at the default `max.poll.interval.ms`.
const RETRY_TIMEOUT: Duration = Duration::from_secs(240);
/// Lets a request's own timeout be reported rather than that of the call.
const CALL_MARGIN: Duration = Duration::from_secs(5);

pub(crate) enum Outcome {
    Accepted,
    Rejected(String),
    /// The server does not take this request, but may take those of other topics.
    Blocked(String),
}

/// The result of one request.
struct Attempt {
    meaning: Meaning,
    /// Why it failed.
    reason: String,
    /// The delay in `Retry-After`.
    requested: Option<Duration>,
    status: Option<StatusCode>,
}

pub(crate) struct Client {
    http: reqwest::Client,
    login: Login,
    /// The scheme, host and port, for messages.
    server: String,
    timeout: Duration,
    statuses: Statuses,
    max_retries: u32,
    backoff: Backoff,
}

impl Client {
    pub(crate) fn new(
        config: &HttpConfig,
        url: &Url,
        access: &Access,
    ) -> Result<Self, ConfigError> {
        let (login, mut urls) = (Login::new(config, access)?, vec![url.to_string()]);
        if let Login::OAuth(oauth) = &login {
            urls.push(oauth.url.to_string());
        }
        let timeout = match config.http_timeout {
            Some(seconds) => Duration::from_secs(seconds.into()),
            None => Duration::from_millis(config.http_request_timeout_ms.into()),
        };
        let mut builder = transport::client(tls(config, &urls, access)?)?
            .connect_timeout(Duration::from_millis(config.http_connect_timeout_ms.into()))
            .timeout(timeout)
            .user_agent(concat!("odeon-connect-http/", env!("CARGO_PKG_VERSION")));
        if !config.http_proxy_host.is_empty() {
            builder = builder.proxy(proxy(config, access)?);
        }
        Ok(Self {
            http: builder.build().map_err(unusable)?,
            login,
            server: url.origin().ascii_serialization(),
            timeout,
            statuses: Statuses::new(config)?,
            max_retries: config.max_retries,
            backoff: Backoff::new(
                Duration::from_millis(config.retry_backoff_ms.into()),
                Duration::MAX,
            ),
        })
    }

    /// Requests a token if one is needed. The endpoint itself cannot be tried without an effect.
    pub(crate) async fn check(mut self) -> Result<(), ConfigError> {
        if let Login::OAuth(oauth) = &mut self.login {
            let token = oauth.token(&self.http, Duration::ZERO).await;
            token.map_err(|error| ConfigError::new(TOKEN_URL, error.to_string()))?;
        }
        Ok(())
    }

    /// A rejected request that `can_split` is not retried. Nor is a failed one that `was_blocked`, because the other
    /// topics would wait for it again.
    pub(crate) async fn send(
        &mut self,
        task: &TaskContext,
        target: &Target,
        body: Bytes,
        can_split: bool,
        was_blocked: bool,
    ) -> Result<Outcome> {
        let (clock, mut retries) = (task.clock(), 0_u32);
        let deadline = clock.monotonic() + RETRY_TIMEOUT;
        loop {
            let Attempt { meaning, reason, requested, status } =
                self.attempt(task, target, &body).await;
            // The excluded ones concern the login or the whole server.
            let own_status = status
                .map(u16::from)
                .filter(|code| !matches!(code, 401 | 407 | 408 | 429 | 502..=504));
            let is_retried = match meaning {
                Meaning::Accepted => return Ok(Outcome::Accepted),
                Meaning::Ambiguous => {
                    return Err(ConnectError::fatal(format!(
                        "{reason}. The server may have stored the records, so the task stops. A restart of the task \
                         or its worker sends them again. If this status means success, add it to \
                         accept.on.status.codes"
                    )));
                }
                Meaning::Rejected { is_retried } => is_retried,
                Meaning::Failed { is_retried } => {
                    is_retried && !(was_blocked && own_status.is_some())
                }
            };
            let delay =
                self.backoff.delay(retries.saturating_add(1)).max(requested.unwrap_or_default());
            let is_last = !is_retried
                || retries == self.max_retries
                || clock.monotonic().saturating_add(delay) > deadline;
            if matches!(meaning, Meaning::Rejected { .. }) && (is_last || can_split) {
                return Ok(Outcome::Rejected(reason));
            }
            // The restarted task would not know the requested delay.
            let delay = if is_last { requested.unwrap_or_default() } else { delay };
            task.set_progress(format!("waiting {delay:.1?} to retry: {reason}"));
            task.extend_call(delay + CALL_MARGIN);
            clock.sleep(delay).await;
            task.set_progress("");
            if is_last {
                let reason = format!("failed to send records after {retries} retries: {reason}");
                return match own_status {
                    None => Err(ConnectError::retriable(reason)),
                    Some(code @ 400..=499) => Ok(Outcome::Blocked(format!(
                        "{reason}. If this status means a bad record, add {code} to reject.on.status.codes"
                    ))),
                    Some(_) => Ok(Outcome::Blocked(reason)),
                };
            }
            retries += 1;
            task.count_event("retried requests", 1);
        }
    }

    async fn attempt(&mut self, task: &TaskContext, target: &Target, body: &Bytes) -> Attempt {
        let mut result = self.exchange(task, target, body).await;
        if result.as_ref().is_ok_and(|it| it.status == StatusCode::UNAUTHORIZED)
            && self.login.forget_token()
        {
            result = self.exchange(task, target, body).await;
        }
        let response = match result {
            Ok(response) => response,
            Err(error) => {
                return Attempt {
                    meaning: Meaning::Failed { is_retried: true },
                    reason: error.to_string(),
                    requested: None,
                    status: None,
                };
            }
        };
        let requested = retry_after(&response.headers, task.clock().now_ms());
        let mut meaning = self.statuses.meaning(response.status, requested.is_some());
        // A replay finds the resource deleted.
        if target.method == Method::DELETE && matches!(response.status.as_u16(), 404 | 410) {
            task.count_event("deletes not found", 1);
            meaning = Meaning::Accepted;
        }
        let reason = match meaning {
            Meaning::Accepted => String::new(),
            _ => describe(&self.server, &response),
        };
        Attempt { meaning, reason, requested, status: Some(response.status) }
    }

    async fn exchange(
        &mut self,
        task: &TaskContext,
        target: &Target,
        body: &Bytes,
    ) -> Result<Response> {
        // A request for a token may come first.
        task.extend_call(2 * self.timeout + CALL_MARGIN);
        let mut request = self
            .http
            .request(target.method.clone(), target.url.clone())
            .headers(target.headers.clone());
        if target.method != Method::DELETE {
            request =
                request.header(reqwest::header::CONTENT_LENGTH, body.len()).body(body.clone());
        }
        let request = self.login.apply(request, &self.http, task.clock().monotonic()).await?;
        transport::exchange(request, &self.server, MAX_RESPONSE_BYTES).await
    }
}

fn tls(
    config: &HttpConfig,
    urls: &[String],
    access: &Access,
) -> Result<Option<TlsOptions>, ConfigError> {
    let [trust_store, key_store] =
        [&config.https_ssl_truststore_location, &config.https_ssl_keystore_location]
            .map(|path| Some(path.as_str()).filter(|path| !path.is_empty()));
    if config.http_ssl_trust_all_certs {
        if trust_store.or(key_store).is_some() {
            let reason = "cannot be combined with a trust store or a key store";
            return Err(ConfigError::new("http.ssl.trust.all.certs", reason));
        }
        return Ok(Some(TlsOptions::new(Verification::None)));
    }
    let keys = TlsKeys {
        prefix: "https.ssl.",
        trust_store: (trust_store, config.https_ssl_truststore_password.as_ref()),
        key_store: (key_store, config.https_ssl_keystore_password.as_ref()),
        key_password: config.https_ssl_key_password.as_ref(),
        identification: &config.https_ssl_endpoint_identification_algorithm,
    };
    keys.options(urls, access)
}

fn proxy(config: &HttpConfig, access: &Access) -> Result<Proxy, ConfigError> {
    let url = format!(
        "http://{}:{}",
        config.http_proxy_host.trim_start_matches("http://"),
        config.http_proxy_port
    );
    let proxy = Proxy::all(allowed_url("http.proxy.host", &url, access)?).map_err(unusable)?;
    Ok(match &*config.http_proxy_user {
        "" => proxy,
        user => proxy.basic_auth(user, config.http_proxy_password.expose()),
    })
}

fn unusable(error: reqwest::Error) -> ConfigError {
    ConfigError::new("", format!("failed to create the HTTP client: {}", ConnectError::from(error)))
}
