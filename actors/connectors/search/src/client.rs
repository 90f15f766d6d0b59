//! HTTP requests to the nodes of a cluster.

use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use odeon_connect::{Access, ConfigError, ConnectError, Password, Result};
use odeon_connect_http::transport;
pub(crate) use odeon_connect_http::transport::segment;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::Value as Json;

use crate::config::{SearchConfig, given};
use crate::response::{BULK_FIELDS, ServerError};

/// The largest response, apart from what a bulk response needs for its items.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
const MAX_BYTES_PER_ITEM: usize = 1024;

pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// The body, or a null if it is not JSON.
    pub(crate) fn json(&self) -> Json {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Describes a response that is not a success.
    pub(crate) fn failure(&self) -> String {
        let advice = match self.status.as_u16() {
            401 => "; check connection.username and connection.password",
            300..=399 => "; redirects are not followed",
            _ => "",
        };
        let error = ServerError::of_body(&self.body).describe(true);
        format!("the server responded with {} {error}", self.status.as_u16()).trim_end().to_owned()
            + advice
    }
}

pub(crate) struct Client {
    http: reqwest::Client,
    urls: Vec<String>,
    /// The position in `urls` of the node in use.
    current: usize,
    login: Option<(String, Password)>,
    compresses: bool,
}

impl Client {
    pub(crate) fn new(config: &SearchConfig, access: &Access) -> Result<Self, ConfigError> {
        let builder = transport::client(config.tls(access)?)?
            .connect_timeout(Duration::from_millis(config.connection_timeout_ms))
            .timeout(Duration::from_millis(
                config.connection_timeout_ms.saturating_add(config.read_timeout_ms),
            ))
            .pool_idle_timeout(Duration::from_millis(config.max_connection_idle_time_ms));
        let unusable =
            |error| ConfigError::new("connection.url", ConnectError::from(error).to_string());
        let user = given(config.connection_username.as_ref()).map(str::to_owned);
        Ok(Self {
            http: builder.build().map_err(unusable)?,
            urls: config.urls()?,
            current: 0,
            login: user.zip(config.connection_password.clone()),
            compresses: config.connection_compression,
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.urls[self.current]
    }

    pub(crate) fn use_next_node(&mut self) {
        self.current = (self.current + 1) % self.urls.len();
    }

    /// Finds a node that responds to `GET /`, starting at position `first`, and returns its response.
    pub(crate) async fn connect(&mut self, first: usize) -> Result<Response> {
        let mut failures = Vec::new();
        for position in first..first + self.urls.len() {
            self.current = position % self.urls.len();
            match self.call(Method::GET, "/", None).await {
                Ok(response) if response.status.is_server_error() => {
                    failures.push(format!("{}: {}", self.url(), response.failure()));
                }
                Ok(response) => return Ok(response),
                Err(error) => failures.push(error.to_string()),
            }
        }
        Err(ConnectError::retriable(failures.join("; ")))
    }

    /// Sends a request with an optional JSON body. Names in `path` must have gone through [`segment`].
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response> {
        let mut request = self.http.request(method, format!("{}{path}", self.url()));
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
        }
        self.send(request, MAX_RESPONSE_BYTES).await
    }

    /// Sends the lines of `count` actions.
    pub(crate) async fn bulk(&self, mut lines: Vec<u8>, count: usize) -> Result<Response> {
        // An error and its cause may each quote the whole document.
        let limit = MAX_RESPONSE_BYTES + count * MAX_BYTES_PER_ITEM + 2 * lines.len();
        let mut request = self.http.post(format!("{}/_bulk?filter_path={BULK_FIELDS}", self.url()));
        if self.compresses {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&lines)?;
            lines = encoder.finish()?;
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        self.send(request.header(CONTENT_TYPE, "application/x-ndjson").body(lines), limit).await
    }

    async fn send(&self, mut request: RequestBuilder, limit: usize) -> Result<Response> {
        if let Some((user, password)) = &self.login {
            request = request.basic_auth(user, Some(password.expose()));
        }
        let url = self.url();
        let transport::Response { status, body, .. } =
            transport::exchange(request, url, limit).await?;
        if body.len() > limit {
            return Err(ConnectError::retriable(format!(
                "the response of {url} is larger than the limit of {limit} bytes"
            )));
        }
        Ok(Response { status, body })
    }
}
