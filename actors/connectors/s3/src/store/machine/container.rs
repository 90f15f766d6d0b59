//! Credentials from the service of an ECS task or an EKS pod. `object_store` ignores a full URI without a token file.

use std::error::Error;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use object_store::aws::AwsCredential;
use object_store::client::{HttpRequest, HttpRequestBody, HttpService};
use object_store::{CredentialProvider, HeaderValue};
use odeon_connect::{ConfigError, Password};
use reqwest::{Url, header};
use serde::Deserialize;
use tokio::io::AsyncReadExt;
use tokio::sync::Mutex;

use super::{RELATIVE_URI, TOKEN, TOKEN_FILE, Variables};
use crate::store::endpoint::http_url;
use crate::store::transport::Transport;

/// Credentials are renewed this long before they expire, but not before half of their time has passed.
const RENEWAL_MARGIN: SignedDuration = SignedDuration::from_mins(5);
const MAX_TOKEN_BYTES: u64 = 64 << 10;

type Failure = Box<dyn Error + Send + Sync>;

/// Returns the service's URL from the variable `name`, which has the relative or the full URI.
pub(super) fn url(name: &str, value: &str) -> Result<Url, String> {
    let url = match name {
        RELATIVE_URI if value.starts_with('/') => http_url(&format!("http://169.254.170.2{value}")),
        RELATIVE_URI => return Err(format!("{name} must start with a slash")),
        _ => http_url(value),
    };
    url.ok_or_else(|| format!("{name} must have the form http[s]://HOST[:PORT][/PATH]"))
}

#[derive(Debug)]
pub(super) struct Container {
    url: Url,
    transport: Transport,
    /// Takes precedence over `token`. It is read for each request, because it is rotated.
    token_file: Option<String>,
    token: Option<Password>,
    /// The credentials, and the time from which they are renewed.
    current: Mutex<Option<(Arc<AwsCredential>, Timestamp)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

impl Container {
    pub(super) fn new(url: &Url, variables: &Variables) -> Result<Self, ConfigError> {
        Ok(Self {
            url: url.clone(),
            transport: Transport::direct(url)?,
            token_file: variables.get(TOKEN_FILE).cloned(),
            token: variables.get(TOKEN).map(Password::new),
            current: Mutex::default(),
        })
    }

    async fn token(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.token_file else {
            return Ok(self.token.as_ref().map(|token| token.expose().to_owned()));
        };
        let mut token = String::new();
        let read = async {
            let file = tokio::fs::File::open(path).await?;
            file.take(MAX_TOKEN_BYTES).read_to_string(&mut token).await
        };
        read.await.map_err(|error| format!("cannot read {TOKEN_FILE} {path}: {error}"))?;
        Ok(Some(token))
    }

    async fn request(&self) -> Result<Response, Failure> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = self.url.as_str().parse()?;
        if let Some(token) = self.token().await? {
            let token = HeaderValue::from_str(token.trim());
            let token = token.map_err(|_| "the authorization token has a control character")?;
            request.headers_mut().insert(header::AUTHORIZATION, token);
        }
        let (head, body) = self.transport.call(request).await?.into_parts();
        let body = body.bytes().await?;
        if !head.status.is_success() {
            let text = String::from_utf8_lossy(&body);
            return Err(format!("status code: {}: {text}", head.status).into());
        }
        // The parser's message could quote a secret.
        serde_json::from_slice(&body).map_err(|_| "the response has no credentials".into())
    }

    /// Uses the system's time, as the service and the signatures do.
    async fn current(&self) -> Result<Arc<AwsCredential>, Failure> {
        let mut current = self.current.lock().await;
        let now = Timestamp::now();
        if let Some((credential, _)) = current.as_ref().filter(|(_, renewal)| now < *renewal) {
            return Ok(Arc::clone(credential));
        }
        let response = self.request().await?;
        let lifetime = match &response.expiration {
            Some(text) => now.duration_until(text.parse()?),
            None => RENEWAL_MARGIN,
        };
        let renewal = now.checked_add((lifetime - RENEWAL_MARGIN).max(lifetime / 2))?;
        let credential = Arc::new(AwsCredential {
            key_id: response.access_key_id,
            secret_key: response.secret_access_key,
            token: response.token.filter(|token| !token.is_empty()),
        });
        *current = Some((Arc::clone(&credential), renewal));
        Ok(credential)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Container {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.current()
            .await
            .map_err(|source| object_store::Error::Generic { store: "container", source })
    }
}
