//! The hosts to which the HTTP sink may send. Names are compared as text, without being resolved.

use std::net::Ipv6Addr;

use odeon_connect_data::ConfigError;

use super::Access;

const SETTING: &str = "odeon.connect.http.hosts";

#[derive(Debug, Clone)]
pub(super) struct HostPattern {
    /// In lower case. A leading `*` matches any text.
    host: String,
    port: Option<u16>,
}

impl HostPattern {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (text, None),
        };
        let name = host.strip_prefix("*.").unwrap_or(host);
        let is_name = !name.is_empty()
            && name.chars().all(|it| it.is_ascii_alphanumeric() || ".-_".contains(it));
        let host = match host.strip_prefix('[') {
            Some(rest) => format!("[{}]", rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?),
            None => (is_name || host == "*").then(|| host.to_ascii_lowercase())?,
        };
        Some(Self { host, port })
    }

    fn matches(&self, host: &str, port: u16) -> bool {
        let suffix = self.host.strip_prefix('*');
        suffix.map_or(self.host == host, |suffix| host.ends_with(suffix))
            && self.port.is_none_or(|own| own == port)
    }
}

impl Access {
    /// Allows HTTP requests to `hosts`. Each is `HOST`, `*.DOMAIN` or `*`, with an optional `:PORT`.
    ///
    /// # Errors
    /// An entry has another form.
    pub fn with_http_hosts(mut self, hosts: &[String]) -> Result<Self, ConfigError> {
        let expected =
            "expected HOST, *.DOMAIN or *, with an optional :PORT and without a scheme or path";
        let parse = |text: &String| {
            HostPattern::parse(text).ok_or_else(|| ConfigError::invalid(SETTING, text, expected))
        };
        self.http_hosts = hosts.iter().map(parse).collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Checks the host and port of the URL that a connector has under `key`. An IPv6 address is in brackets.
    ///
    /// # Errors
    /// The worker does not allow them. The message names the setting.
    pub fn check_http_host(&self, key: &str, host: &str, port: u16) -> Result<(), ConfigError> {
        let host = host.to_ascii_lowercase();
        if self.http_hosts.iter().any(|pattern| pattern.matches(&host, port)) {
            return Ok(());
        }
        let message = format!(
            "the worker does not allow requests to {host}:{port}; add that to its setting {SETTING}"
        );
        Err(ConfigError::new(key, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_allowed_only_by_its_whole_name_or_domain_and_its_port() {
        let access = |pattern: &str| Access::default().with_http_hosts(&[pattern.to_owned()]);
        for (pattern, host, is_allowed) in [
            ("API.example", "api.example", true),
            ("api.example", "myapi.example", false),
            ("api.example", "api.example.test", false),
            ("api.example:443", "api.example", false),
            ("*.shop.example:80", "a.b.shop.example", true),
            ("*.shop.example", "myshop.example", false),
            ("[0::1]", "[::1]", true),
            ("*", "[::1]", true),
        ] {
            let checked = access(pattern).unwrap().check_http_host("url", host, 80);
            assert_eq!(checked.is_ok(), is_allowed, "{pattern} {host}");
        }
        assert!(Access::default().check_http_host("url", "localhost", 80).is_err());
        for pattern in ["", "http://a", "a/b", "*a", "*.", "a:", "::1"] {
            assert!(access(pattern).is_err(), "{pattern}");
        }
    }
}
