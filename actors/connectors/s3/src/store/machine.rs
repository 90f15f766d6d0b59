//! The machine's own credentials. The environment selects one source, and its failure never leads to another.

mod container;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::{CredentialProvider, RetryConfig, StaticCredentialProvider};
use odeon_connect::ConfigError;
use reqwest::Url;

use super::endpoint::{KEY_ID, service_url, unusable};
use super::errors::{causes, details, printable, status};
use super::transport::Transport;
use container::Container;

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const IDENTITY_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const ROLE: &str = "AWS_ROLE_ARN";
const STS_URL: &str = "AWS_ENDPOINT_URL_STS";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const METADATA_DISABLED: &str = "AWS_EC2_METADATA_DISABLED";
/// The name in Amazon's SDKs, and the one in `object_store`.
const METADATA_URLS: [&str; 2] = ["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT"];
/// Shorter than the sink's probe, which would blame the bucket.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The `AWS_` variables that are not empty.
type Variables = BTreeMap<String, String>;

#[derive(Debug, PartialEq, Eq)]
enum Source {
    Keys,
    WebIdentity(Url),
    Container(Url),
    Instance(Url),
}

impl Source {
    /// Returns the first source that the variables name, in the order of Amazon's SDKs.
    fn of(variables: &Variables, region: &str) -> Result<Self, String> {
        let first = |names: &[&'static str]| {
            let mut set = names.iter();
            set.find_map(|name| Some((*name, variables.get(*name)?.as_str())))
        };
        let require = |given: &str, name| match first(&[name]) {
            Some(_) => Ok(()),
            None => Err(format!("{given} is set, but {name} is not")),
        };
        let url = |setting| {
            service_url("sts", ("s3.region", region), setting).map_err(|error| error.message)
        };
        if let Some((given, _)) = first(&[ACCESS_KEY, SECRET_KEY]) {
            require(given, ACCESS_KEY)?;
            return require(given, SECRET_KEY).map(|()| Self::Keys);
        }
        if first(&[IDENTITY_FILE]).is_some() {
            require(IDENTITY_FILE, ROLE)?;
            return url(first(&[STS_URL]).unwrap_or((STS_URL, ""))).map(Self::WebIdentity);
        }
        if let Some((name, value)) = first(&[RELATIVE_URI, FULL_URI]) {
            return container::url(name, value).map(Self::Container);
        }
        if let Some((given, _)) = first(&[TOKEN_FILE, TOKEN]) {
            require(given, FULL_URI)?;
        }
        let disabled = first(&[METADATA_DISABLED]).map(|(_, value)| value.trim().to_lowercase());
        match disabled.as_deref() {
            None | Some("false") => {
                let default = (METADATA_URLS[0], "http://169.254.169.254");
                url(first(&METADATA_URLS).unwrap_or(default)).map(Self::Instance)
            }
            Some("true") => Err(format!(
                "{METADATA_DISABLED} is true, and the environment has no keys, web identity or container \
                 credentials, nor the connector {KEY_ID}"
            )),
            Some(_) => Err(format!("{METADATA_DISABLED} must be true or false")),
        }
    }

    fn provider(&self, variables: &Variables) -> Result<AwsCredentialProvider, ConfigError> {
        let value = |name: &str| variables.get(name).cloned();
        let builder = match self {
            Self::Keys => {
                return Ok(Arc::new(StaticCredentialProvider::new(AwsCredential {
                    key_id: value(ACCESS_KEY).unwrap_or_default(),
                    secret_key: value(SECRET_KEY).unwrap_or_default(),
                    token: value("AWS_SESSION_TOKEN").or_else(|| value("AWS_TOKEN")),
                })));
            }
            Self::Container(url) => return Ok(Arc::new(Container::new(url, variables)?)),
            Self::WebIdentity(url) => {
                let builder = library(variables)
                    .with_config(AmazonS3ConfigKey::StsEndpoint, url.as_str())
                    .with_config(AmazonS3ConfigKey::RoleArn, &variables[ROLE])
                    .with_config(
                        AmazonS3ConfigKey::WebIdentityTokenFile,
                        &variables[IDENTITY_FILE],
                    );
                // The library's client uses the environment's proxy, and sends the token only over TLS.
                if matches!(url.host_str(), Some("127.0.0.1" | "[::1]" | "localhost"))
                    && url.scheme() == "http"
                {
                    builder.with_http_connector(Transport::direct(url)?)
                } else {
                    builder
                }
            }
            Self::Instance(url) => library(variables)
                .with_metadata_endpoint(url.as_str().trim_end_matches('/'))
                .with_http_connector(Transport::direct(url)?),
        };
        Ok(Arc::clone(builder.build().map_err(unusable)?.credentials()))
    }

    /// Names the source. The path of a URL is left out, because it can be a secret.
    fn explain(&self, reason: &str) -> String {
        let at = |url: &Url| url.origin().ascii_serialization();
        let source = match self {
            Self::Keys => "the environment".to_owned(),
            Self::WebIdentity(url) => format!("STS at {}", at(url)),
            Self::Container(url) => format!("the container's credential service at {}", at(url)),
            Self::Instance(url) => format!("the instance metadata service at {}", at(url)),
        };
        format!("cannot get AWS credentials from {source} ({})", printable(reason))
    }
}

/// A builder with the variables that tune a source, and none that selects one.
fn library(variables: &Variables) -> AmazonS3Builder {
    use AmazonS3ConfigKey::{Client, ImdsV1Fallback, RoleSessionName};
    let retry =
        RetryConfig { max_retries: 3, retry_timeout: TIMEOUT / 4, ..RetryConfig::default() };
    let mut builder = AmazonS3Builder::new().with_bucket_name("unused").with_retry(retry);
    for (name, value) in variables {
        if let Ok(key @ (Client(_) | ImdsV1Fallback | RoleSessionName)) =
            name.to_lowercase().parse()
        {
            builder = builder.with_config(key, value);
        }
    }
    builder
}

/// Returns the machine's credentials. A mistake in the environment fails each request, so that a node with data starts.
pub(super) fn credentials(region: &str) -> Result<AwsCredentialProvider, ConfigError> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        .collect();
    Ok(Arc::new(Machine::new(Source::of(&variables, region), &variables)?))
}

#[derive(Debug)]
enum Machine {
    Selected(Source, AwsCredentialProvider),
    /// The environment selects no source, for this reason.
    Invalid(String),
}

impl Machine {
    fn new(source: Result<Source, String>, variables: &Variables) -> Result<Self, ConfigError> {
        match source {
            Ok(source) => {
                let provider = source.provider(variables)?;
                Ok(Self::Selected(source, provider))
            }
            Err(reason) => Ok(Self::Invalid(reason)),
        }
    }

    /// The error of an outage has no key, because no setting is wrong.
    async fn fetch(&self) -> Result<Arc<AwsCredential>, ConfigError> {
        let (source, provider) = match self {
            Self::Selected(source, provider) => (source, provider),
            Self::Invalid(reason) => {
                return Err(ConfigError::new(
                    KEY_ID,
                    format!("cannot get AWS credentials: {reason}"),
                ));
            }
        };
        let failed = |key, reason: &str| ConfigError::new(key, source.explain(reason));
        let fetched = tokio::time::timeout(TIMEOUT, provider.get_credential()).await;
        let fetched = fetched.map_err(|_| failed("", "it did not respond in time"))?;
        let credential = fetched.map_err(|error| {
            let cause = causes(&error).last().map(ToString::to_string).unwrap_or_default();
            let transport =
                causes(&error).find_map(<dyn std::error::Error>::downcast_ref::<HttpError>);
            let is_outage = transport.is_some_and(|it| it.kind() != HttpErrorKind::Decode)
                || status(&cause).is_some_and(|it| it.starts_with('5') || it == "429");
            failed(if is_outage { "" } else { KEY_ID }, &details(&cause))
        })?;
        // The signer panics at a character that a header cannot have.
        let is_valid = |text: &String| text.chars().all(|it| it.is_ascii_graphic());
        if !is_valid(&credential.key_id) || !credential.token.iter().all(is_valid) {
            return Err(failed(
                KEY_ID,
                "the key or the token is not printable ASCII without spaces",
            ));
        }
        Ok(credential)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Machine {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.fetch().await.map_err(|error| object_store::Error::Generic {
            store: "credentials",
            source: error.into(),
        })
    }
}
