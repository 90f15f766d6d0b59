//! The sink's keys. Confluent's are the names, and Aiven's are aliases where they mean the same.

use odeon_connect::data::config::{definition, enabled};
use odeon_connect::{ConfigError, Password, Properties};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::transport::is_neutral_tls_setting;

/// Other keys that would change or restrict requests, by their start, each with its value that changes nothing.
const UNSUPPORTED: [(&str, &str); 11] = [
    ("connection.allow.", ""),
    ("connection.disallow.", "false"),
    ("csfle.enabled", "false"),
    ("https.ssl.", ""),
    ("oauth2.client.headers", ""),
    ("oauth2.grant.type", "client_credentials"),
    ("oauth2.jwt.enabled", "false"),
    ("oauth2.request.client.id.", "client_id"),
    ("oauth2.request.client.secret.", "client_secret"),
    ("oauth2.request.grant.type.", "grant_type"),
    ("regex.patterns", ""),
];

/// Sends records to an HTTP endpoint, in order and at least once.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct HttpConfig {
    /// The URL, at a host that the worker's `odeon.connect.http.hosts` allows. Its path and query may have `${topic}`,
    /// `${key}`, `${header:NAME}` and `${FIELD}`. The name `http.url` also selects Aiven's defaults.
    #[serde(alias = "http_url")]
    pub(crate) http_api_url: String,
    /// The method for records with a value.
    #[serde(default)]
    pub(crate) request_method: RequestMethod,
    /// Headers of the form `NAME:VALUE`. A value may have the same placeholders as the URL.
    #[serde(default)]
    pub(crate) headers: Password,
    /// The separator between `headers`.
    #[serde(default = "bar")]
    #[schemars(length(min = 1))]
    pub(crate) header_separator: String,
    /// More headers, separated by commas.
    #[serde(default)]
    pub(crate) http_headers_additional: Password,
    /// The header `Content-Type`. The default is `application/json` for the format `json`, and otherwise plain text.
    #[serde(default)]
    pub(crate) http_headers_content_type: String,
    /// `string` sends strings and bytes unchanged, and other values as JSON. `json` sends every value as JSON.
    #[serde(default)]
    pub(crate) request_body_format: BodyFormat,
    /// How JSON has decimals: `BASE64` for the unscaled value, or `NUMERIC`.
    #[serde(default = "base64", alias = "decimal_format")]
    pub(crate) json_decimal_format: String,
    /// Whether a tombstone is skipped, logged, a bad record or a `DELETE` request. The default is `ignore`, and Aiven's
    /// is `fail`. `delete` needs `${key}` in the URL.
    pub(crate) behavior_on_null_values: Option<OnNull>,

    /// Whether a request may have several records. Aiven's default is false. True makes the defaults of `batch.*` 500
    /// lines.
    pub(crate) batching_enabled: Option<bool>,
    /// The most records in a request. The default is 1.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub(crate) batch_max_size: Option<usize>,
    /// Whether the format `json` puts even a single record in an array.
    #[serde(default = "enabled")]
    pub(crate) batch_json_as_array: bool,
    /// The text before the first record.
    pub(crate) batch_prefix: Option<String>,
    /// The text between two records. The default is a comma.
    #[serde(alias = "batch_seperator")]
    pub(crate) batch_separator: Option<String>,
    /// The text after the last record.
    pub(crate) batch_suffix: Option<String>,
    /// Text with placeholders. Records for which it differs are not in the same request.
    #[serde(default)]
    pub(crate) batch_key_pattern: String,

    /// The statuses other than 2xx that mean that the server has accepted the records.
    #[serde(default)]
    pub(crate) accept_on_status_codes: String,
    /// The statuses at which a request is retried, as codes and ranges.
    #[serde(default = "retried")]
    pub(crate) retry_on_status_codes: String,
    /// The statuses that mean that the server will never accept a record. Any other failure is retried later.
    #[serde(default = "rejected")]
    pub(crate) reject_on_status_codes: String,
    /// Whether a rejected record is a bad record, or is skipped with or without a warning.
    #[serde(default)]
    pub(crate) behavior_on_error: OnError,
    /// How often a request is retried, within four minutes, before the task fails and restarts.
    #[serde(default = "number::<5>")]
    pub(crate) max_retries: u32,
    /// The delay before the first retry. It doubles with each further one. `Retry-After` can make it longer.
    #[serde(default = "number::<500>")]
    pub(crate) retry_backoff_ms: u32,
    /// How long to wait for a connection.
    #[serde(default = "number::<30_000>")]
    #[schemars(range(min = 1))]
    pub(crate) http_connect_timeout_ms: u32,
    /// How long a request may take, with its connection and response.
    #[serde(default = "number::<30_000>")]
    #[schemars(range(min = 1))]
    pub(crate) http_request_timeout_ms: u32,
    /// The same in seconds. It takes precedence.
    #[schemars(range(min = 1))]
    pub(crate) http_timeout: Option<u32>,

    /// How the sink logs in. `OAUTH2` is the client credentials grant.
    #[serde(default, alias = "http_authorization_type")]
    pub(crate) auth_type: AuthType,
    /// The user for `BASIC`.
    #[serde(default)]
    pub(crate) connection_user: String,
    /// The password for `BASIC`.
    #[serde(default)]
    pub(crate) connection_password: Password,
    /// The header `Authorization` for `STATIC`.
    #[serde(default)]
    pub(crate) http_headers_authorization: Password,
    /// The token endpoint for `OAUTH2`. The worker must allow its host too.
    #[serde(default, alias = "oauth2_access_token_url")]
    pub(crate) oauth2_token_url: String,
    /// The id of the OAuth client.
    #[serde(default)]
    pub(crate) oauth2_client_id: String,
    /// The secret of the OAuth client.
    #[serde(default)]
    pub(crate) oauth2_client_secret: Password,
    /// The scope to request, if any.
    #[serde(default)]
    pub(crate) oauth2_client_scope: String,
    /// Whether the client's id and secret are in a Basic header, or in the URL-encoded body.
    #[serde(default, alias = "oauth2_client_authorization_mode")]
    pub(crate) oauth2_client_auth_mode: ClientAuth,
    /// The field of the response that has the token.
    #[serde(default = "access_token", alias = "oauth2_response_token_property")]
    pub(crate) oauth2_token_property: String,

    /// An HTTP proxy. The worker must allow its host too.
    #[serde(default)]
    pub(crate) http_proxy_host: String,
    /// The proxy's port.
    #[serde(default)]
    pub(crate) http_proxy_port: i32,
    /// The user for Basic authentication at the proxy.
    #[serde(default)]
    pub(crate) http_proxy_user: String,
    /// The password of the proxy's user.
    #[serde(default)]
    pub(crate) http_proxy_password: Password,
    /// A PEM, PKCS#12 or JKS file of the trusted certificates. The default is the system's trust store.
    #[serde(default, alias = "http_ssl_truststore_location")]
    pub(crate) https_ssl_truststore_location: String,
    /// The trust store's password.
    #[serde(alias = "http_ssl_truststore_password")]
    pub(crate) https_ssl_truststore_password: Option<Password>,
    /// A PEM, PKCS#12 or JKS file with a client certificate and its key.
    #[serde(default)]
    pub(crate) https_ssl_keystore_location: String,
    /// The key store's password.
    pub(crate) https_ssl_keystore_password: Option<Password>,
    /// The password of the private key.
    pub(crate) https_ssl_key_password: Option<Password>,
    /// `https` to check that the server's certificate names its host, or empty not to.
    #[serde(default = "https")]
    pub(crate) https_ssl_endpoint_identification_algorithm: String,
    /// Whether any certificate is accepted. The connection can then be intercepted. It is rejected with a store.
    #[serde(default)]
    pub(crate) http_ssl_trust_all_certs: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum RequestMethod {
    #[default]
    Post,
    Put,
    Patch,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BodyFormat {
    #[default]
    String,
    Json,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnNull {
    #[default]
    Ignore,
    Log,
    Fail,
    Delete,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnError {
    #[default]
    Fail,
    Log,
    Ignore,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum AuthType {
    #[default]
    None,
    Basic,
    Static,
    Oauth2,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientAuth {
    #[default]
    Header,
    Url,
}

fn bar() -> String {
    "|".to_owned()
}

fn base64() -> String {
    "BASE64".to_owned()
}

fn retried() -> String {
    "408,409,425,429,500-".to_owned()
}

fn rejected() -> String {
    "400,409,413,414,422".to_owned()
}

fn access_token() -> String {
    "access_token".to_owned()
}

fn https() -> String {
    "https".to_owned()
}

fn number<const N: u32>() -> u32 {
    N
}

impl HttpConfig {
    /// Applies what parsing loses: unknown keys, the names by which keys were set, and white space.
    pub(crate) fn complete(mut self, properties: &Properties) -> Result<Self, ConfigError> {
        let known = definition::<Self>();
        for (key, value) in properties {
            let value = value.trim();
            let is_listed = |(start, neutral): &(&str, &str)| {
                key.starts_with(start) && !value.eq_ignore_ascii_case(neutral)
            };
            if UNSUPPORTED.iter().any(is_listed)
                && !value.is_empty()
                && !is_neutral_tls_setting(key, value)
                && !known.iter().any(|known| known.is_named(key))
            {
                return Err(ConfigError::new(
                    key,
                    format!("the HTTP sink does not implement {key}; remove it"),
                ));
            }
        }
        if properties.contains_key("http.url") {
            self.batching_enabled.get_or_insert(false);
            self.behavior_on_null_values.get_or_insert(OnNull::Fail);
        }
        let untrimmed = |key: &str| properties.get(key).cloned();
        self.batch_prefix = untrimmed("batch.prefix");
        self.batch_separator = untrimmed("batch.separator").or(untrimmed("batch.seperator"));
        self.batch_suffix = untrimmed("batch.suffix");
        Ok(self)
    }
}
