//! How a converter reaches its registry: the node's own, or another one with a login and TLS.
//!
//! A security setting that would have no effect is an error. No error quotes a URL or a credential.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::TokenEndpoint;
use odeon_connect_data::{ConfigError, Password, Properties, config};
use odeon_formats::client::{Http, Login, RegistryClient, Transport};
use odeon_tls::{TlsContext, TlsSettings};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::access::Access;
use crate::api::TaskContext;
use crate::tls::{TlsOptions, rustls};

const URL: &str = "schema.registry.url";
/// How the keys of logins, TLS, proxies and field encryption start, after an optional `schema.registry.`.
const SECURITY_PREFIXES: [&str; 5] =
    ["basic.auth.", "bearer.auth.", "ssl.", "proxy.", "rule.executors"];
/// The time that each request adds to the task's call, because one batch may need many.
const CALL_EXTENSION: Duration = Duration::from_secs(60);

/// What a converter gets from its task.
pub(crate) struct Environment<'a> {
    pub(crate) task: &'a TaskContext,
    /// The node's registry, with the rights of the connector's users.
    pub(crate) local: Option<Arc<dyn Transport>>,
    /// Whether the settings are the worker's defaults, which may name any file.
    pub(crate) is_worker_default: bool,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Settings {
    /// The comma-separated URLs of the registry. Default: the node's own registry, with the connector owner's rights.
    schema_registry_url: Option<String>,
    /// Where the Basic login is. Default: `USER_INFO` if `basic.auth.user.info` is set, and otherwise `URL`.
    #[serde(alias = "schema_registry_basic_auth_credentials_source")]
    basic_auth_credentials_source: Option<BasicSource>,
    /// The Basic login, as `USER:PASSWORD`.
    #[serde(default, alias = "schema_registry_basic_auth_user_info")]
    basic_auth_user_info: Password,
    /// Whether the bearer token is `bearer.auth.token`, which is the default, or comes from an OAuth provider.
    bearer_auth_credentials_source: Option<BearerSource>,
    /// A fixed bearer token.
    #[serde(default)]
    bearer_auth_token: Password,
    /// The OAuth provider's token endpoint, for the client credentials grant.
    #[serde(default)]
    bearer_auth_issuer_endpoint_url: String,
    /// The OAuth client's id.
    #[serde(default)]
    bearer_auth_client_id: String,
    /// The OAuth client's secret.
    #[serde(default)]
    bearer_auth_client_secret: Password,
    /// The OAuth scope to request.
    #[serde(default)]
    bearer_auth_scope: String,
    /// The header `target-sr-cluster`, for Confluent Cloud.
    bearer_auth_logical_cluster: Option<String>,
    /// The header `Confluent-Identity-Pool-Id`, for Confluent Cloud.
    bearer_auth_identity_pool_id: Option<String>,
    /// The `ssl.*` settings of a Kafka client, such as `schema.registry.ssl.truststore.location`, for `https` URLs.
    #[serde(default)]
    schema_registry_ssl: Properties,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum BasicSource {
    Url,
    UserInfo,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum BearerSource {
    StaticToken,
    Oauthbearer,
}

pub(super) fn client(
    properties: &Properties,
    environment: &Environment<'_>,
) -> Result<RegistryClient, Vec<ConfigError>> {
    let settings: Settings = config::parse(properties)?;
    let urls = settings.schema_registry_url.as_deref().unwrap_or_default();
    check_security_keys(properties, urls).map_err(|error| vec![error])?;
    let missing = || {
        ConfigError::new(
            URL,
            "it is required, because this worker has no schema registry of its own",
        )
    };
    let transport = match urls {
        "" => environment.local.clone().ok_or_else(missing),
        _ => settings.http(urls, environment),
    };
    let transport = Extending(transport.map_err(|error| vec![error])?, environment.task.clone());
    Ok(RegistryClient::new(Arc::new(transport)))
}

fn check_security_keys(properties: &Properties, urls: &str) -> Result<(), ConfigError> {
    let known = config::definition::<Settings>();
    for (key, value) in properties {
        let name = key.trim_start_matches("schema.registry.");
        let problem = if value.trim().is_empty()
            || !SECURITY_PREFIXES.iter().any(|start| name.starts_with(start))
        {
            continue;
        } else if key.starts_with("ssl.") {
            "the registry's TLS settings start with schema.registry.ssl"
        } else if !known.iter().any(|known| known.covers(key)) {
            "this setting is not implemented"
        } else if urls.is_empty() {
            "it has no effect without schema.registry.url"
        } else if name.starts_with("ssl.") && urls.to_ascii_lowercase().contains("http://") {
            "it has no effect on an http URL in schema.registry.url"
        } else {
            continue;
        };
        return Err(ConfigError::new(key, problem));
    }
    Ok(())
}

impl Settings {
    fn http(
        &self,
        urls: &str,
        environment: &Environment<'_>,
    ) -> Result<Arc<dyn Transport>, ConfigError> {
        let tls =
            (!self.schema_registry_ssl.is_empty()).then(|| self.tls(environment)).transpose()?;
        let http = Http::new(urls, self.login()?, tls.as_ref());
        let mut http = http.map_err(|error| ConfigError::new(URL, error.to_string()))?;
        for (name, value) in [
            ("target-sr-cluster", &self.bearer_auth_logical_cluster),
            ("confluent-identity-pool-id", &self.bearer_auth_identity_pool_id),
        ] {
            value.iter().for_each(|value| http.add_header(name, value));
        }
        Ok(Arc::new(http))
    }

    fn login(&self) -> Result<Login, ConfigError> {
        let (pair, token) =
            (self.basic_auth_user_info.expose(), self.bearer_auth_token.expose().to_owned());
        let sources = (&self.basic_auth_credentials_source, &self.bearer_auth_credentials_source);
        let given =
            [pair, &token, &self.bearer_auth_issuer_endpoint_url].map(|value| !value.is_empty());
        let client = [
            &*self.bearer_auth_client_id,
            self.bearer_auth_client_secret.expose(),
            &self.bearer_auth_scope,
        ];
        if self.bearer_auth_issuer_endpoint_url.is_empty()
            && client.iter().any(|value| !value.is_empty())
        {
            return Err(ConfigError::new(
                "bearer.auth.issuer.endpoint.url",
                "the OAuth client's id, secret and scope have no effect without it",
            ));
        }
        match (given, sources) {
            ([false, false, false], (None | Some(BasicSource::Url), None)) => Ok(Login::Url),
            ([true, false, false], (None | Some(BasicSource::UserInfo), None)) => {
                Ok(Login::Basic(pair.to_owned()))
            }
            ([false, true, false], (_, None | Some(BearerSource::StaticToken))) => {
                Ok(Login::Bearer(Box::new(move || Ok(token.clone()))))
            }
            ([false, false, true], (_, Some(BearerSource::Oauthbearer))) => self.oauth(),
            _ => Err(ConfigError::new(
                "",
                "expected one registry login that matches its credentials.source: basic.auth.user.info (USER_INFO), \
                 bearer.auth.token (STATIC_TOKEN) or bearer.auth.issuer.endpoint.url (OAUTHBEARER)",
            )),
        }
    }

    fn oauth(&self) -> Result<Login, ConfigError> {
        let url = &*self.bearer_auth_issuer_endpoint_url;
        let (id, secret) = (&*self.bearer_auth_client_id, self.bearer_auth_client_secret.expose());
        let invalid = |reason: &str| ConfigError::new("bearer.auth.issuer.endpoint.url", reason);
        // A `file:` URL would send any of the worker's files to the registry.
        if !url.starts_with("http") || id.is_empty() || secret.is_empty() {
            return Err(invalid(
                "expected an http or https URL, bearer.auth.client.id and bearer.auth.client.secret",
            ));
        }
        let scope = &*self.bearer_auth_scope;
        let keys = [
            ("token.endpoint.url", url),
            ("client.id", id),
            ("client.secret", secret),
            ("scope", scope),
        ];
        let keys = keys.map(|(key, value)| (format!("sasl.oauthbearer.{key}"), value.to_owned()));
        let endpoint = TokenEndpoint::from_properties(&keys.into())
            .map_err(|error| invalid(&error.to_string()))?;
        Ok(Login::Bearer(Box::new(move || endpoint.token())))
    }

    fn tls(&self, environment: &Environment<'_>) -> Result<rustls::ClientConfig, ConfigError> {
        let mut keys = self.schema_registry_ssl.clone();
        if !environment.is_worker_default {
            inline_stores(&mut keys, environment.task.access())?;
        }
        let keys = keys.into_iter().map(|(key, value)| (format!("ssl.{key}"), value));
        TlsSettings::of_client(&keys.collect())
            .and_then(|settings| {
                TlsContext::load(&settings, &settings.read_files()?)?.client_config()
            })
            .map_err(|error| ConfigError::new("schema.registry.ssl", error.to_string()))
    }
}

/// Replaces the paths of stores by their contents, which are read with the connector's access.
fn inline_stores(keys: &mut Properties, access: &Access) -> Result<(), ConfigError> {
    let take = |keys: &mut Properties, key| keys.remove(key).filter(|value| !value.is_empty());
    if let Some(path) = take(keys, "truststore.location") {
        let password = take(keys, "truststore.password").map(Password::new);
        let key = "schema.registry.ssl.truststore.location";
        let options = TlsOptions::default().trust_store(access, key, &path, password.as_ref())?;
        keys.insert("truststore.certificates".into(), options.trusted().pem());
    }
    if let Some(path) = take(keys, "keystore.location") {
        let [of_store, of_key] =
            ["keystore.password", "key.password"].map(|key| take(keys, key).map(Password::new));
        let key = "schema.registry.ssl.keystore.location";
        let options = TlsOptions::default().key_store(
            access,
            key,
            &path,
            of_store.as_ref(),
            of_key.as_ref(),
        )?;
        if let Some(store) = options.identity() {
            keys.insert("keystore.key".into(), store.key_pem());
            keys.insert("keystore.certificate.chain".into(), store.chain_pem());
        }
    }
    Ok(())
}

/// Keeps the task's call from timing out while requests complete. Each request has a timeout of its own.
#[derive(Debug)]
struct Extending(Arc<dyn Transport>, TaskContext);

impl Transport for Extending {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        self.1.extend_call(CALL_EXTENSION);
        self.0.request(method, path, body)
    }
}
