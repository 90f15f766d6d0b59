//! Temporary credentials from STS `AssumeRole`, which `object_store` does not implement.
//!
//! If a role is configured, the keys that assume it never sign a request to the bucket.

use std::sync::Arc;

use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpRequest, HttpService};
use object_store::{CredentialProvider, HeaderValue};
use odeon_connect::{ConfigError, ConnectError, Result, TaskContext};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, Url, header};
use tokio::sync::Mutex;

use super::endpoint::{self, service_url};
use super::errors::{elements, printable};
use super::transport::Transport;
use crate::config::{S3Config, simple_name};

const ARN: &str = "s3.credentials.provider.sts.role.arn";
/// Every role allows a session of this length. It is renewed after half of it.
const SESSION_SECONDS: i64 = 3_600;

/// The request that assumes a role.
#[derive(Debug)]
pub(super) struct Role {
    url: Url,
    region: String,
    form: String,
}

impl Role {
    pub(super) fn of(config: &S3Config) -> Result<Option<Self>, ConfigError> {
        let arn = &config.s3_credentials_provider_sts_role_arn;
        match simple_name(&config.s3_credentials_provider_class) {
            ""
            | "com.amazonaws.auth.DefaultAWSCredentialsProviderChain"
            | "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider" => {}
            "AwsAssumeRoleCredentialsProvider" if !arn.is_empty() => {}
            _ => {
                let message = format!(
                    "expected AwsAssumeRoleCredentialsProvider with {ARN}. Without this key, the sink uses \
                     aws.access.key.id or the worker's credentials"
                );
                return Err(ConfigError::new("s3.credentials.provider.class", message));
            }
        }
        if arn.is_empty() {
            return Ok(None);
        }
        let region = match &*config.s3_credentials_provider_sts_region {
            "" => ("s3.region", &*config.s3_region),
            region => ("s3.credentials.provider.sts.region", region),
        };
        let endpoint = match &*config.s3_credentials_provider_sts_endpoint {
            "" if !config.store_url.contains(".amazonaws.com") => ("store.url", &*config.store_url),
            endpoint => ("s3.credentials.provider.sts.endpoint", endpoint),
        };
        let mut form =
            format!("Action=AssumeRole&Version=2011-06-15&DurationSeconds={SESSION_SECONDS}");
        for (name, value) in [
            ("RoleArn", arn),
            ("RoleSessionName", &config.s3_credentials_provider_sts_role_session_name),
            ("ExternalId", &config.s3_credentials_provider_sts_role_external_id),
        ] {
            if !value.is_empty() {
                form += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
            }
        }
        Ok(Some(Self {
            url: service_url("sts", region, endpoint)?,
            region: region.1.to_owned(),
            form,
        }))
    }
}

/// The credentials for requests to the bucket.
pub(super) fn credentials(
    config: &S3Config,
    task: &TaskContext,
) -> Result<AwsCredentialProvider, ConfigError> {
    let keys = endpoint::credentials(config, task.access())?;
    let Some(role) = Role::of(config)? else {
        return Ok(keys);
    };
    let transport = Transport::new(config, role.url.as_str(), task)?;
    Ok(Arc::new(Session { role, keys, transport, task: task.clone(), current: Mutex::default() }))
}

#[derive(Debug)]
struct Session {
    role: Role,
    keys: AwsCredentialProvider,
    transport: Transport,
    task: TaskContext,
    /// The credentials, and the Unix time in milliseconds at which they were requested.
    current: Mutex<Option<(Arc<AwsCredential>, i64)>>,
}

impl Session {
    async fn assume(&self, keys: &AwsCredential) -> Result<AwsCredential> {
        let mut request = HttpRequest::new(self.role.form.clone().into());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.role.url.as_str().parse()?;
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers_mut().insert(header::CONTENT_TYPE, form);
        AwsAuthorizer::new(keys, "sts", &self.role.region).try_authorize(&mut request, None)?;
        let (head, body) = self.transport.call(request).await?.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body);
        let element = |name| elements(&text, name).next().unwrap_or_default().trim().to_owned();
        let parts = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(element);
        // The signer panics at a character that a header cannot have.
        if parts.iter().any(|part| part.is_empty() || !part.chars().all(|it| it.is_ascii_graphic()))
        {
            let [code, message] = ["Code", "Message"].map(element);
            return Err(ConnectError::retriable(format!(
                "it responded with {} and no credentials: {code} {message}",
                head.status
            )));
        }
        let [key_id, secret_key, token] = parts;
        Ok(AwsCredential { key_id, secret_key, token: Some(token) })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Session {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut current = self.current.lock().await;
        let now_ms = self.task.clock().now_ms();
        if let Some((credential, since_ms)) = &*current
            && (0..SESSION_SECONDS * 1000 / 2).contains(&(now_ms - since_ms))
        {
            return Ok(Arc::clone(credential));
        }
        let keys = self.keys.get_credential().await?;
        let credential = Arc::new(self.assume(&keys).await.map_err(|error| {
            let message = format!(
                "STS at {} did not grant the role: {}",
                self.role.url,
                printable(&error.to_string())
            );
            object_store::Error::Generic {
                store: "STS",
                source: ConfigError::new(ARN, message).into(),
            }
        })?);
        *current = Some((Arc::clone(&credential), now_ms));
        Ok(credential)
    }
}
