//! The header `Authorization`: Basic, fixed text, or an OAuth 2 token that is kept until it expires or is rejected.

use std::time::Duration;

use odeon_connect::{Access, ConfigError, ConnectError, Password, Result};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{RequestBuilder, Url};
use serde_json::Value as Json;

use crate::client::MAX_RESPONSE_BYTES;
use crate::config::{AuthType, ClientAuth, HttpConfig};
use crate::status::describe;
use crate::target::allowed_url;
use crate::transport::{Response, exchange, segment};

pub(crate) const TOKEN_URL: &str = "oauth2.token.url";

pub(crate) enum Login {
    None,
    Basic(String, Password),
    Static(HeaderValue),
    OAuth(Box<OAuth>),
}

pub(crate) struct OAuth {
    pub(crate) url: Url,
    /// The id and secret for the Basic header: form-encoded, as RFC 6749 requires, and then unchanged if that differs,
    /// for servers that do not decode them. The form that was last accepted is first.
    basic: Vec<[String; 2]>,
    form: String,
    property: String,
    /// The token, and the monotonic time at which it is renewed.
    token: Option<(String, Duration)>,
}

impl Login {
    pub(crate) fn new(config: &HttpConfig, access: &Access) -> Result<Self, ConfigError> {
        let header = config.http_headers_authorization.expose();
        for (kind, name, key, value) in [
            (AuthType::Basic, "BASIC", "connection.user", &*config.connection_user),
            (AuthType::Static, "STATIC", "http.headers.authorization", header),
            (AuthType::Oauth2, "OAUTH2", "oauth2.client.id", &config.oauth2_client_id),
        ] {
            if (config.auth_type == kind) == value.is_empty() {
                return Err(ConfigError::new(
                    key,
                    format!("set both {key} and auth.type={name}, or neither"),
                ));
            }
        }
        let invalid =
            |_| ConfigError::new("http.headers.authorization", "expected no control characters");
        Ok(match config.auth_type {
            AuthType::None => Self::None,
            AuthType::Basic => {
                Self::Basic(config.connection_user.clone(), config.connection_password.clone())
            }
            AuthType::Static => Self::Static(header.parse().map_err(invalid)?),
            AuthType::Oauth2 => Self::OAuth(OAuth::new(config, access)?.into()),
        })
    }

    pub(crate) async fn apply(
        &mut self,
        request: RequestBuilder,
        http: &reqwest::Client,
        now: Duration,
    ) -> Result<RequestBuilder> {
        Ok(match self {
            Self::None => request,
            Self::Basic(user, password) => request.basic_auth(user, Some(password.expose())),
            Self::Static(value) => request.header(AUTHORIZATION, &*value),
            Self::OAuth(oauth) => request.bearer_auth(oauth.token(http, now).await?),
        })
    }

    /// Returns whether there was a token, so that a new one may help.
    pub(crate) fn forget_token(&mut self) -> bool {
        match self {
            Self::OAuth(oauth) => oauth.token.take().is_some(),
            _ => false,
        }
    }
}

impl OAuth {
    fn new(config: &HttpConfig, access: &Access) -> Result<Self, ConfigError> {
        let (id, secret) = (&config.oauth2_client_id, &config.oauth2_client_secret);
        let uses_header = config.oauth2_client_auth_mode == ClientAuth::Header;
        let mut form = "grant_type=client_credentials".to_owned();
        if !config.oauth2_client_scope.is_empty() {
            form += &format!("&scope={}", segment(&config.oauth2_client_scope));
        }
        if !uses_header {
            form +=
                &format!("&client_id={}&client_secret={}", segment(id), segment(secret.expose()));
        }
        let plain = [id.as_str(), secret.expose()];
        let mut basic = vec![plain.map(|text| segment(text).to_string()), plain.map(str::to_owned)];
        basic.dedup();
        basic.retain(|_| uses_header);
        Ok(Self {
            url: allowed_url(TOKEN_URL, &config.oauth2_token_url, access)?,
            basic,
            form,
            property: config.oauth2_token_property.clone(),
            token: None,
        })
    }

    async fn request(
        &self,
        http: &reqwest::Client,
        basic: Option<&[String; 2]>,
    ) -> Result<Response> {
        let mut request = http
            .post(self.url.clone())
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form.clone());
        if let Some([id, secret]) = basic {
            request = request.basic_auth(id, Some(secret));
        }
        exchange(request, TOKEN_URL, MAX_RESPONSE_BYTES).await
    }

    pub(crate) async fn token(&mut self, http: &reqwest::Client, now: Duration) -> Result<String> {
        if let Some((token, renewal)) = &self.token
            && now < *renewal
        {
            return Ok(token.clone());
        }
        let mut response = self.request(http, self.basic.first()).await?;
        if self.basic.len() > 1 && matches!(response.status.as_u16(), 400 | 401 | 403) {
            let second = self.request(http, self.basic.last()).await?;
            if second.status.is_success() {
                self.basic.reverse();
                response = second;
            }
        }
        if !response.status.is_success() {
            return Err(ConnectError::retriable(describe(TOKEN_URL, &response)));
        }
        let missing = || {
            ConnectError::retriable(format!(
                "the response of {TOKEN_URL} is not JSON with the field in oauth2.token.property"
            ))
        };
        let body: Json = serde_json::from_slice(&response.body).map_err(|_| missing())?;
        let token = body[&self.property].as_str().ok_or_else(missing)?;
        // Some servers write the number as a string.
        let seconds = &body["expires_in"];
        let lifetime = seconds
            .as_u64()
            .or_else(|| seconds.as_str()?.parse().ok())
            .map_or(Duration::MAX, Duration::from_secs);
        self.token = Some((token.to_owned(), now.saturating_add(lifetime / 10 * 9)));
        Ok(token.to_owned())
    }
}
