//! Decides what a status means, and reads what a failed response says. It does no I/O.

use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use odeon_connect::ConfigError;
use reqwest::StatusCode;
use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};

use crate::config::HttpConfig;
use crate::transport::{Response, printable};

const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

pub(crate) struct StatusCodes(Vec<RangeInclusive<u16>>);

impl StatusCodes {
    pub(crate) fn parse(key: &str, text: &str) -> Result<Self, ConfigError> {
        let code = |text: &str| text.trim().parse::<StatusCode>().ok().map(u16::from);
        let range = |item: &str| {
            let (first, last) = item.trim().split_once('-').unwrap_or((item, item));
            Some(code(first)?..=if last.is_empty() { u16::MAX } else { code(last)? })
                .filter(|range| !range.is_empty())
        };
        let ranges: Option<_> = text.split_terminator(',').map(range).collect();
        ranges.map(Self).ok_or_else(|| {
            ConfigError::invalid(key, text, "expected codes and ranges such as 408,420-429,500-")
        })
    }

    fn contains(&self, status: StatusCode) -> bool {
        self.0.iter().any(|range| range.contains(&status.as_u16()))
    }
}

/// What the sink does after a response.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Meaning {
    Accepted,
    /// The server may have stored the records or not, so the sink can neither repeat the request nor continue.
    Ambiguous,
    /// The records are at fault, unless a retry succeeds.
    Rejected {
        is_retried: bool,
    },
    /// The server is at fault.
    Failed {
        is_retried: bool,
    },
}

pub(crate) struct Statuses {
    accepted: StatusCodes,
    retried: StatusCodes,
    rejected: StatusCodes,
}

impl Statuses {
    pub(crate) fn new(config: &HttpConfig) -> Result<Self, ConfigError> {
        Ok(Self {
            accepted: StatusCodes::parse("accept.on.status.codes", &config.accept_on_status_codes)?,
            retried: StatusCodes::parse("retry.on.status.codes", &config.retry_on_status_codes)?,
            rejected: StatusCodes::parse("reject.on.status.codes", &config.reject_on_status_codes)?,
        })
    }

    /// Some servers add `Retry-After` to every response, so it counts only where the status allows it.
    pub(crate) fn meaning(&self, status: StatusCode, has_retry_after: bool) -> Meaning {
        let is_retried = self.retried.contains(status);
        match status.as_u16() {
            _ if status.is_success() || self.accepted.contains(status) => Meaning::Accepted,
            429 | 503 if has_retry_after => Meaning::Failed { is_retried: true },
            code if self.rejected.contains(status) => {
                Meaning::Rejected { is_retried: is_retried || code == 413 && has_retry_after }
            }
            302 | 303 if !is_retried => Meaning::Ambiguous,
            _ => Meaning::Failed { is_retried: is_retried || has_retry_after },
        }
    }
}

/// The delay that `Retry-After` requests. A date counts from the server's own `Date`, because clocks may differ.
pub(crate) fn retry_after(headers: &HeaderMap, now_ms: i64) -> Option<Duration> {
    let date = |name| httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok();
    let now = date(DATE).unwrap_or(UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs()));
    let delay = match date(RETRY_AFTER) {
        Some(time) => time.duration_since(now).unwrap_or_default(),
        None => Duration::try_from_secs_f64(headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?)
            .ok()?,
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

pub(crate) fn describe(server: &str, response: &Response) -> String {
    let detail = match response.status.is_redirection() {
        true => "redirects are not followed".to_owned(),
        false => printable(&String::from_utf8_lossy(&response.body)),
    };
    format!("{server} responded with {}: {detail}", response.status)
        .trim_end_matches([':', ' '])
        .to_owned()
}
