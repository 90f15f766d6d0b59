//! The method, URL and headers of a record's request.
//!
//! Placeholders are allowed only after the host, and a record's text is percent-encoded there, so it stays within its
//! segment or parameter. Errors quote neither URLs nor headers, which may contain secrets.

use odeon_connect::{Access, ConfigError, Record, Value};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};

use crate::config::{BodyFormat, HttpConfig, RequestMethod};
use crate::transport::segment;

const URL: &str = "http.api.url";
pub(crate) const DELETE_NEEDS_KEY: &str = "behavior.on.null.values=delete needs ${key} in the path or query of \
    http.api.url; without it, a tombstone would delete the whole collection";
/// The longest URL or header value.
const MAX_TEXT_BYTES: usize = 16 << 10;
const MAX_HEADERS: usize = 100;
/// These would address another host, or change how requests are delimited.
const RESERVED_HEADERS: [&str; 4] = ["host", "content-length", "transfer-encoding", "upgrade"];

/// Parses the URL that is configured under `key`, and checks that the worker allows its host.
pub(crate) fn allowed_url(key: &str, text: &str, access: &Access) -> Result<Url, ConfigError> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https") && !url.authority().contains("${"));
    let url = url.ok_or_else(|| {
        ConfigError::new(
            key,
            "expected http[s]://HOST[:PORT][/PATH], with placeholders only after the host",
        )
    })?;
    access.check_http_host(
        key,
        url.host_str().unwrap_or_default(),
        url.port_or_known_default().unwrap_or_default(),
    )?;
    Ok(url)
}

/// Records can share a request only if their targets are equal.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Target {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: HeaderMap,
    batch_key: String,
}

pub(crate) struct TargetTemplate {
    /// The URL with its placeholders, whose host is allowed.
    pub(crate) base: Url,
    /// Whether the part of the URL that the server receives has the key, or a header that stands for it.
    pub(crate) has_key: bool,
    method: Method,
    url: String,
    headers: Vec<(HeaderName, String)>,
    batch_key: String,
}

impl TargetTemplate {
    pub(crate) fn new(config: &HttpConfig, access: &Access) -> Result<Self, ConfigError> {
        let (url, batch_key) = (config.http_api_url.clone(), config.batch_key_pattern.clone());
        for (key, template) in [(URL, &url), ("batch.key.pattern", &batch_key)] {
            render(template, |_| Ok(String::new()))
                .map_err(|reason| ConfigError::new(key, reason))?;
        }
        let mut headers =
            parse_headers("headers", config.headers.expose(), &config.header_separator)?;
        headers.extend(parse_headers(
            "http.headers.additional",
            config.http_headers_additional.expose(),
            ",",
        )?);
        if !headers.iter().any(|(name, _)| name == CONTENT_TYPE) {
            let kind = match (&*config.http_headers_content_type, config.request_body_format) {
                ("", BodyFormat::Json) => "application/json",
                ("", BodyFormat::String) => "text/plain; charset=UTF-8",
                (kind, _) => kind,
            };
            headers.push(parse_header(
                "http.headers.content.type",
                &format!("{CONTENT_TYPE}:{kind}"),
            )?);
        }
        let method = match config.request_method {
            RequestMethod::Post => Method::POST,
            RequestMethod::Put => Method::PUT,
            RequestMethod::Patch => Method::PATCH,
        };
        let sent = |key: &str| {
            let url = Url::parse(&url.replace("${key}", key)).ok()?;
            Some([url.path(), url.query().unwrap_or_default()].concat())
        };
        Ok(Self {
            has_key: sent("1") != sent("2"),
            base: allowed_url(URL, &url, access)?,
            method,
            url,
            headers,
            batch_key,
        })
    }

    /// Lets a header in the path's last segment or in the query stand for the key, as it did before 0.1.2.
    pub(crate) fn accept_header_as_key(&mut self) {
        let end = |header: &str| {
            let value =
                |name: &str| Ok(if name.starts_with("header:") { header } else { "0" }.to_owned());
            let url = Url::parse(&render(&self.url, value).ok()?).ok()?;
            let last = url.path().trim_end_matches('/').rsplit('/').next()?;
            Some([last, url.query().unwrap_or_default()].concat())
        };
        self.has_key |= end("1") != end("2");
    }

    /// The error is why the record cannot be sent.
    pub(crate) fn of(&self, record: &Record) -> Result<Target, String> {
        if record.value.value.is_null() && !self.has_key {
            return Err(DELETE_NEEDS_KEY.to_owned());
        }
        let url = render(&self.url, |name| match &*lookup(record, name)? {
            // These would address the collection or its parent, even when encoded.
            "" | "." | ".." => {
                Err(format!("${{{name}}} is empty, . or .., which a URL cannot have"))
            }
            text => Ok(segment(text).to_string()),
        })?;
        let url = Url::parse(&url).ok().filter(|url| url.origin() == self.base.origin());
        let mut headers = HeaderMap::new();
        for (header, template) in &self.headers {
            let value = HeaderValue::try_from(render(template, |name| lookup(record, name))?);
            headers.append(
                header,
                value.map_err(|_| format!("the header {header} would have a control character"))?,
            );
        }
        Ok(Target {
            method: if record.value.value.is_null() { Method::DELETE } else { self.method.clone() },
            url: url.ok_or("its URL is not at the configured host")?,
            headers,
            batch_key: render(&self.batch_key, |name| lookup(record, name))?,
        })
    }
}

fn parse_headers(
    key: &str,
    text: &str,
    separator: &str,
) -> Result<Vec<(HeaderName, String)>, ConfigError> {
    let entries = text.split(separator).filter(|entry| !entry.trim().is_empty());
    if entries.clone().count() > MAX_HEADERS {
        return Err(ConfigError::new(key, format!("expected at most {MAX_HEADERS} entries")));
    }
    entries.map(|entry| parse_header(key, entry)).collect()
}

fn parse_header(key: &str, entry: &str) -> Result<(HeaderName, String), ConfigError> {
    let parts =
        entry.split_once(':').filter(|(_, value)| HeaderValue::try_from(value.trim()).is_ok());
    let parts = parts
        .and_then(|(name, value)| Some((name.trim().parse::<HeaderName>().ok()?, value.trim())));
    let (name, value) = parts
        .ok_or_else(|| ConfigError::new(key, "expected NAME:VALUE without control characters"))?;
    if RESERVED_HEADERS.contains(&name.as_str()) {
        return Err(ConfigError::new(key, format!("the header {name} cannot be set")));
    }
    render(value, |_| Ok(String::new())).map_err(|reason| ConfigError::new(key, reason))?;
    Ok((name, value.to_owned()))
}

/// Replaces each `${NAME}`. The inserted text is not searched for placeholders.
fn render(
    mut template: &str,
    value: impl Fn(&str) -> Result<String, String>,
) -> Result<String, String> {
    let mut text = String::new();
    while text.len() <= MAX_TEXT_BYTES
        && let Some((before, rest)) = template.split_once("${")
    {
        let (name, after) = rest.split_once('}').ok_or("a placeholder has no closing brace")?;
        text.extend([before, &value(name)?]);
        template = after;
    }
    match text.len() + template.len() {
        ..=MAX_TEXT_BYTES => Ok(text + template),
        _ => Err(format!("a URL or header may have at most {MAX_TEXT_BYTES} bytes")),
    }
}

fn lookup(record: &Record, name: &str) -> Result<String, String> {
    let value = match (name, name.strip_prefix("header:")) {
        ("topic", _) => return Ok(record.topic.to_string()),
        ("key", _) => Some(&record.key.value),
        (_, Some(name)) => record
            .headers
            .iter()
            .rfind(|header| header.key == name)
            .map(|header| &header.data.value),
        _ => record
            .value
            .value
            .get(name)
            .or_else(|| name.split('.').try_fold(&record.value.value, Value::get)),
    };
    let text = match value {
        None | Some(Value::Null | Value::Array(_) | Value::Map(_) | Value::Struct(_)) => None,
        Some(Value::Bytes(bytes)) => String::from_utf8(bytes.to_vec()).ok(),
        Some(value) => Some(value.to_string()),
    };
    text.ok_or_else(|| format!("it has no text or number for ${{{name}}}"))
}
