//! The address, credentials and headers of requests, from the configuration.

use std::sync::Arc;

use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::{HeaderMap, HeaderValue, StaticCredentialProvider};
use odeon_connect::tls::{TlsOptions, Verification, rustls};
use odeon_connect::{Access, ConfigError, Password};
use reqwest::{Proxy, Url};

use crate::config::S3Config;

pub(super) const KEY_ID: &str = "aws.access.key.id";
const SECRET: &str = "aws.secret.access.key";
const TRUST_STORE: &str = "s3.ssl.truststore.location";
const CANNED_ACLS: [&str; 7] = [
    "private",
    "public-read",
    "public-read-write",
    "authenticated-read",
    "aws-exec-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
];

/// Checks the keys of the connection without connecting.
pub(crate) fn validate(config: &S3Config, access: &Access) -> Result<(), ConfigError> {
    let (url, trust_store) = (bucket_url(config)?, &config.s3_ssl_truststore_location);
    if !trust_store.is_empty() {
        if !url.starts_with("https:") {
            return Err(ConfigError::invalid(
                TRUST_STORE,
                trust_store,
                "store.url does not start with https://",
            ));
        }
        access.check(TRUST_STORE, trust_store)?;
    }
    object_headers(config)?;
    proxy(config)?;
    super::role::Role::of(config)?;
    configured_keys(config, access).map(drop)
}

/// The URL of the bucket, without a slash at its end.
pub(super) fn bucket_url(config: &S3Config) -> Result<String, ConfigError> {
    let bucket = &config.s3_bucket_name;
    if !is_name(bucket, ".-_") {
        let reason = "expected only a bucket's name, of letters, digits, dots and hyphens; a prefix goes in topics.dir";
        return Err(ConfigError::invalid("s3.bucket.name", bucket, reason));
    }
    let region = ("s3.region", &*config.s3_region);
    let mut url = service_url("s3", region, ("store.url", &config.store_url))?;
    let invalid = || invalid_url("store.url");
    match url.domain().filter(|_| !config.s3_path_style_access_enabled) {
        Some(domain) => url.set_host(Some(&format!("{bucket}.{domain}"))).map_err(|_| invalid())?,
        None => url.set_path(&format!("{}/{bucket}", url.path().trim_end_matches('/'))),
    }
    let url = url.as_str().trim_end_matches('/');
    // `object_store` parses it as this stricter type.
    let mut request = object_store::client::HttpRequest::new(Vec::new().into());
    *request.uri_mut() = url.parse().map_err(|_| invalid())?;
    Ok(url.to_owned())
}

fn is_name(name: &str, others: &str) -> bool {
    (1..=255).contains(&name.len())
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
}

/// The configured endpoint, or Amazon's for the region. Each setting is given as its key and its value.
pub(super) fn service_url(
    service: &str,
    (region_key, region): (&str, &str),
    (key, endpoint): (&str, &str),
) -> Result<Url, ConfigError> {
    if !is_name(region, "-_") {
        return Err(ConfigError::invalid(
            region_key,
            region,
            "expected a region such as eu-central-1",
        ));
    }
    let endpoint = match endpoint {
        "" if region.starts_with("cn-") => format!("https://{service}.{region}.amazonaws.com.cn"),
        "" => format!("https://{service}.{region}.amazonaws.com"),
        url if url.contains("://") => url.to_owned(),
        host => format!("https://{host}"),
    };
    let is_bare =
        |url: &Url| !url.authority().contains('@') && url.query().or(url.fragment()).is_none();
    http_url(&endpoint).filter(is_bare).ok_or_else(|| invalid_url(key))
}

pub(super) fn http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// The value is not quoted, because it may contain a password.
fn invalid_url(key: &str) -> ConfigError {
    ConfigError::new(key, format!("{key} must have the form http[s]://HOST[:PORT][/PATH]"))
}

/// `s3.proxy.user` takes precedence over a login in the proxy's URL.
pub(super) fn proxy(config: &S3Config) -> Result<Option<Proxy>, ConfigError> {
    if config.s3_proxy_url.is_empty() {
        return Ok(None);
    }
    let proxy = http_url(&config.s3_proxy_url).and_then(|url| Proxy::all(url).ok());
    let proxy = proxy.ok_or_else(|| invalid_url("s3.proxy.url"))?;
    Ok(Some(match &*config.s3_proxy_user {
        "" => proxy,
        user => {
            proxy.basic_auth(user, config.s3_proxy_password.as_ref().map_or("", Password::expose))
        }
    }))
}

pub(super) fn tls(
    config: &S3Config,
    access: &Access,
    url: &str,
) -> Result<rustls::ClientConfig, ConfigError> {
    // Requests never leave this URL, so plain HTTP needs no trust store, which a container may lack.
    let is_plain = url.starts_with("http:")
        && http_url(&config.s3_proxy_url).is_none_or(|proxy| proxy.scheme() == "http");
    let options = TlsOptions::new(if is_plain { Verification::None } else { Verification::Full });
    match config.s3_ssl_truststore_location.as_str() {
        "" => options.client_config(),
        path => {
            let password = config.s3_ssl_truststore_password.as_ref();
            options.trust_store(access, TRUST_STORE, path, password)?.client_config()
        }
    }
}

/// Returns `None` if there are no keys and the worker allows its own credentials.
fn configured_keys(
    config: &S3Config,
    access: &Access,
) -> Result<Option<AwsCredential>, ConfigError> {
    let given = |secret: &Option<Password>| {
        secret.as_ref().map(|it| it.expose().to_owned()).filter(|it| !it.is_empty())
    };
    let (key_id, token) = (config.aws_access_key_id.clone(), given(&config.aws_session_token));
    for (key, text) in
        [(KEY_ID, key_id.as_str()), ("aws.session.token", token.as_deref().unwrap_or_default())]
    {
        if !text.chars().all(|it| it.is_ascii_graphic()) {
            return Err(ConfigError::new(
                key,
                format!("{key} must be printable ASCII without spaces"),
            ));
        }
    }
    match (key_id.is_empty(), given(&config.aws_secret_access_key)) {
        (false, Some(secret_key)) => Ok(Some(AwsCredential { key_id, secret_key, token })),
        (false, None) => {
            Err(ConfigError::new(SECRET, format!("{SECRET} is required with {KEY_ID}")))
        }
        (true, None) if token.is_none() => access.check_machine_credentials(KEY_ID).map(|()| None),
        (true, _) => Err(ConfigError::new(
            KEY_ID,
            format!("{KEY_ID} is required with a secret or a session token"),
        )),
    }
}

pub(super) fn credentials(
    config: &S3Config,
    access: &Access,
) -> Result<AwsCredentialProvider, ConfigError> {
    match configured_keys(config, access)? {
        Some(keys) => Ok(Arc::new(StaticCredentialProvider::new(keys))),
        None => super::machine::credentials(&config.s3_region),
    }
}

/// The headers of a request that creates an object or starts its upload.
pub(super) fn object_headers(config: &S3Config) -> Result<HeaderMap, ConfigError> {
    let (algorithm, kms_key, acl) =
        (&*config.s3_ssea_name, &*config.s3_sse_kms_key_id, &*config.s3_acl_canned);
    if !["", "AES256", "aws:kms", "aws:kms:dsse"].contains(&algorithm) {
        return Err(ConfigError::invalid(
            "s3.ssea.name",
            algorithm,
            "expected AES256, aws:kms or aws:kms:dsse",
        ));
    }
    if !kms_key.is_empty() && !algorithm.starts_with("aws:kms") {
        return Err(ConfigError::invalid(
            "s3.sse.kms.key.id",
            kms_key,
            "a KMS key needs s3.ssea.name=aws:kms",
        ));
    }
    if !acl.is_empty() && !CANNED_ACLS.contains(&acl) {
        return Err(ConfigError::invalid(
            "s3.acl.canned",
            acl,
            format!("expected one of {}", CANNED_ACLS.join(", ")),
        ));
    }
    let mut headers = HeaderMap::new();
    for (key, header, text) in [
        ("s3.ssea.name", "x-amz-server-side-encryption", algorithm),
        ("s3.sse.kms.key.id", "x-amz-server-side-encryption-aws-kms-key-id", kms_key),
        ("s3.acl.canned", "x-amz-acl", acl),
    ] {
        if !text.is_empty() {
            headers.insert(
                header,
                HeaderValue::from_str(text).map_err(|it| ConfigError::invalid(key, text, it))?,
            );
        }
    }
    Ok(headers)
}

pub(super) fn unusable(error: impl std::fmt::Display) -> ConfigError {
    ConfigError::new("", format!("failed to create the S3 client: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    #[test]
    fn the_bucket_is_named_in_the_path_or_in_the_host() {
        for (endpoint, is_in_path, expected) in [
            ("", "true", "https://s3.us-west-2.amazonaws.com/lake"),
            ("", "false", "https://lake.s3.us-west-2.amazonaws.com"),
            ("store.example:9000/", "false", "https://lake.store.example:9000"),
            ("HTTP://store.example/s3/", "true", "http://store.example/s3/lake"),
            ("http://[::1]:9000", "false", "http://[::1]:9000/lake"),
        ] {
            let config =
                config(&[("store.url", endpoint), ("s3.path.style.access.enabled", is_in_path)]);
            assert_eq!(bucket_url(&config).unwrap(), expected);
        }
    }
}
