//! Reads lists of status codes, and what a failed response says. It does no I/O.

use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use odeon_connect::ConfigError;
use reqwest::StatusCode;
use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};

use crate::transport::{Response, printable};

const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

pub(crate) struct StatusCodes(Vec<RangeInclusive<u16>>);

impl StatusCodes {
    pub(crate) fn parse(key: &str, text: &str) -> Result<Self, ConfigError> {
        let code = |text: &str| text.trim().parse::<StatusCode>().ok().map(u16::from);
        let range = |item: &str| {
            let (first, last) = item.trim().split_once('-').unwrap_or((item, item));
            Some(
                code(first)?..=if last.is_empty() {
                    u16::MAX
                } else {
                    code(last)?
                },
            )
            .filter(|range| !range.is_empty())
        };
        let ranges: Option<_> = text.split_terminator(',').map(range).collect();
        ranges.map(Self).ok_or_else(|| {
            ConfigError::invalid(
                key,
                text,
                "expected codes and ranges such as 408,420-429,500-",
            )
        })
    }

    pub(crate) fn contains(&self, status: StatusCode) -> bool {
        self.0.iter().any(|range| range.contains(&status.as_u16()))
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
        true => "redirects are not followed, so configure their target".to_owned(),
        false => printable(&String::from_utf8_lossy(&response.body)),
    };
    format!("{server} responded with {}: {detail}", response.status)
        .trim_end_matches([':', ' '])
        .to_owned()
}
