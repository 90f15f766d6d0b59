//! JDBC URLs. No error quotes a URL or the value of a parameter, which may be a password.

#[cfg(test)]
mod tests;

use std::time::Duration;

use odeon_connect::tls::TlsOptions;
use odeon_connect::{Access, ConfigError, Password};
use percent_encoding::percent_decode_str;

use crate::dialect::Dialect;

pub(crate) const URL_KEY: &str = "connection.url";

const MAX_URL_BYTES: usize = 16 << 10;

/// Parameters that ask for what always holds here, each with the values that do. No value means any.
const ALWAYS_POSTGRES: &[(&str, &[&str])] = &[
    ("stringtype", &["unspecified"]),
    ("rewritebatchedinserts", &[]),
    ("tcpkeepalive", &["true"]),
    ("defaultrowfetchsize", &[]),
];
const ALWAYS_MYSQL: &[(&str, &[&str])] = &[
    ("allowpublickeyretrieval", &["true"]),
    ("autoreconnect", &[]),
    ("cacheprepstmts", &[]),
    ("characterencoding", &["utf8", "utf-8", "utf8mb4"]),
    ("clientcertificatekeystoretype", &["jks", "pkcs12"]),
    ("connectiontimezone", &["utc", "gmt"]),
    ("nullcatalogmeanscurrent", &["true"]),
    ("nulldatabasemeanscurrent", &["true"]),
    ("permitmysqlscheme", &[]),
    ("rewritebatchedstatements", &[]),
    ("servertimezone", &["utc", "gmt"]),
    ("trustcertificatekeystoretype", &["jks", "pkcs12"]),
    ("usecursorfetch", &[]),
    ("useserverprepstmts", &["true"]),
    ("useunicode", &["true"]),
    (
        "zerodatetimebehavior",
        &["converttonull", "convert_to_null"],
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsMode {
    Disabled,
    /// TLS if the server has it, without verification.
    Preferred,
    Required,
    VerifyAuthority,
    VerifyFull,
}

/// The files of a TLS connection.
#[derive(Debug, Default, PartialEq)]
struct Stores {
    trust_store: Option<String>,
    trust_password: Option<Password>,
    /// A store with the client's certificate and key, or the key alone if there is a `certificate`.
    key: Option<String>,
    key_password: Option<Password>,
    certificate: Option<String>,
}

/// A server, and how to log in.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) dialect: Dialect,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) database: Option<String>,
    pub(crate) user: String,
    pub(crate) password: Option<Password>,
    pub(crate) connect_timeout: Duration,
    pub(crate) tls_mode: TlsMode,
    /// Settings of a PostgreSQL session.
    pub(crate) session: Vec<(&'static str, String)>,
    stores: Stores,
}

/// The parameters that decide the TLS mode together.
#[derive(Default)]
struct TlsFlags {
    mode: Option<TlsMode>,
    enabled: Option<bool>,
    required: Option<bool>,
    verified: Option<bool>,
    /// Whether the URL is for MySQL's driver, which verifies less than PostgreSQL's and MariaDB's.
    is_mysql: bool,
}

impl TlsFlags {
    fn mode(&self, has_trust_store: bool) -> TlsMode {
        let verifying = match self.is_mysql {
            true => TlsMode::VerifyAuthority,
            false => TlsMode::VerifyFull,
        };
        let mode = self.mode.unwrap_or(match (self.enabled, self.verified) {
            (Some(false), _) => TlsMode::Disabled,
            (_, Some(true)) => verifying,
            (Some(true), None) if !self.is_mysql => verifying,
            (Some(true), _) => TlsMode::Required,
            (None, _) if self.required == Some(true) => TlsMode::Required,
            (None, _) => TlsMode::Preferred,
        });
        // As in libpq, a trust store that is named is used.
        match has_trust_store && mode != TlsMode::Disabled {
            true => mode.max(TlsMode::VerifyAuthority),
            false => mode,
        }
    }
}

fn decode(text: &str) -> Result<String, String> {
    let text = text.replace('+', " ");
    let decoded = percent_decode_str(&text).decode_utf8();
    let decoded = decoded.ok().filter(|text| !text.contains('\0'));
    let invalid = "a percent-encoded part is not UTF-8 text";
    Ok(decoded.ok_or(invalid)?.into_owned())
}

fn host_and_port(authority: &str, default_port: u16) -> Result<(String, u16), String> {
    if authority.contains('@') {
        return Err(
            "put the user and the password into connection.user and connection.password".into(),
        );
    } else if authority.contains([',', '(']) {
        return Err("only one HOST:PORT is supported; use a name that follows a failover".into());
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port.parse().ok()),
        _ => (authority, Some(default_port)),
    };
    let address = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-:".contains(c);
    let host = Some(address.unwrap_or(host));
    let host = host.filter(|host| !host.is_empty() && host.chars().all(is_allowed));
    let both = host.map(String::from).zip(port.filter(|port| *port > 0));
    both.ok_or_else(|| "expected HOST or HOST:PORT after //".into())
}

impl Endpoint {
    /// Parses a URL. `user` and `password` override its parameters.
    pub(crate) fn parse(
        url: &str,
        user: Option<&str>,
        password: Option<&Password>,
    ) -> Result<Self, ConfigError> {
        let invalid = |reason| ConfigError::new(URL_KEY, format!("Invalid {URL_KEY}: {reason}"));
        let mut endpoint = Self::parse_url(url).map_err(invalid)?;
        if let Some(user) = user.filter(|user| !user.is_empty()) {
            endpoint.user = user.into();
        }
        if let Some(password) = password.filter(|password| !password.expose().is_empty()) {
            endpoint.password = Some(password.clone());
        }
        if endpoint.user.is_empty() {
            let message = "connection.user is required unless the URL has the parameter user";
            return Err(ConfigError::new("connection.user", message));
        }
        Ok(endpoint)
    }

    fn parse_url(url: &str) -> Result<Self, String> {
        if url.len() > MAX_URL_BYTES {
            return Err(format!("it is longer than {MAX_URL_BYTES} bytes"));
        }
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (dialect, port) = match &*scheme.to_ascii_lowercase() {
            "jdbc:postgresql" => (Dialect::Postgres, 5432),
            "jdbc:mysql" | "jdbc:mariadb" => (Dialect::MySql, 3306),
            _ => {
                let forms = "jdbc:postgresql://, jdbc:mysql:// or jdbc:mariadb://";
                return Err(format!("expected {forms} followed by HOST:PORT/DATABASE"));
            }
        };
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = location.split_once('/').unwrap_or((location, ""));
        let (host, port) = host_and_port(authority, port)?;
        let mut endpoint = Self {
            dialect,
            host,
            port,
            database: Some(decode(database)?).filter(|name| !name.is_empty()),
            user: String::new(),
            password: None,
            connect_timeout: Duration::from_secs(10),
            tls_mode: TlsMode::Preferred,
            session: Vec::new(),
            stores: Stores::default(),
        };
        let mut flags = TlsFlags {
            is_mysql: scheme.eq_ignore_ascii_case("jdbc:mysql"),
            ..TlsFlags::default()
        };
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let set = endpoint.set(&name.to_ascii_lowercase(), decode(value)?, &mut flags);
            let name = &name[..name.floor_char_boundary(60)];
            set.map_err(|problem| format!("the parameter {name:?} {problem}"))?;
        }
        endpoint.tls_mode = flags.mode(endpoint.stores.trust_store.is_some());
        if endpoint.stores.certificate.is_some() && endpoint.stores.key.is_none() {
            return Err("the parameter sslcert needs sslkey".into());
        }
        Ok(endpoint)
    }

    /// Applies a parameter, whose name is in lower case.
    fn set(&mut self, name: &str, value: String, flags: &mut TlsFlags) -> Result<(), String> {
        use Dialect::{MySql, Postgres};
        let lower = value.to_ascii_lowercase();
        let boolean = || match &*lower {
            "true" | "yes" | "1" | "" => Ok(Some(true)),
            "false" | "no" | "0" => Ok(Some(false)),
            _ => Err("must be true or false"),
        };
        let path = || {
            let path = ["file://", "file:"].iter();
            let mut path = path.filter_map(|scheme| value.strip_prefix(scheme));
            Some(path.next().unwrap_or(&value).to_owned())
        };
        let secret = || Some(Password::new(value.clone()));
        let stores = &mut self.stores;
        match (self.dialect, name) {
            (_, "user") => self.user = value,
            (_, "password") => self.password = secret(),
            (_, "sslmode") => flags.mode = Some(tls_mode(&lower)?),
            (_, "connecttimeout") | (Postgres, "logintimeout") => {
                let count: u32 = value.parse().map_err(|_| "must be a whole number")?;
                let unit = if self.dialect == Postgres { 1000 } else { 1 };
                if count > 0 {
                    self.connect_timeout = Duration::from_millis(u64::from(count) * unit);
                }
            }
            (Postgres, "ssl") | (MySql, "usessl") => flags.enabled = boolean()?,
            (MySql, "requiressl") => flags.required = boolean()?,
            (MySql, "verifyservercertificate") => flags.verified = boolean()?,
            (MySql, "trustservercertificate") => flags.verified = boolean()?.map(|trusts| !trusts),
            (Postgres, "sslfactory") => match value.strip_prefix("org.postgresql.ssl.") {
                Some("NonValidatingFactory") => flags.verified = Some(false),
                Some("DefaultJavaSSLFactory") => flags.verified = Some(true),
                Some("LibPQFactory") => {}
                _ => return Err("names a Java class; use sslmode and sslrootcert".into()),
            },
            (Postgres, "sslrootcert")
            | (MySql, "trustcertificatekeystoreurl" | "truststore" | "serversslcert") => {
                stores.trust_store = path();
            }
            (MySql, "trustcertificatekeystorepassword" | "truststorepassword") => {
                stores.trust_password = secret();
            }
            (Postgres, "sslcert") => stores.certificate = path(),
            (Postgres, "sslkey") | (MySql, "clientcertificatekeystoreurl" | "keystore") => {
                stores.key = path();
            }
            (Postgres, "sslpassword")
            | (MySql, "clientcertificatekeystorepassword" | "keystorepassword") => {
                stores.key_password = secret();
            }
            (Postgres, "currentschema") => self.session.push(("search_path", value)),
            (Postgres, "applicationname") => self.session.push(("application_name", value)),
            (Postgres, _) => return check_always(ALWAYS_POSTGRES, name, &lower),
            (MySql, _) => return check_always(ALWAYS_MYSQL, name, &lower),
        }
        Ok(())
    }

    /// Reads the TLS stores, which must be in directories that the worker allows.
    pub(crate) fn add_stores(
        &self,
        mut options: TlsOptions,
        access: &Access,
    ) -> Result<TlsOptions, ConfigError> {
        let stores = &self.stores;
        if let Some(path) = &stores.trust_store {
            options = options.trust_store(access, URL_KEY, path, stores.trust_password.as_ref())?;
        }
        let password = stores.key_password.as_ref();
        match (&stores.certificate, &stores.key) {
            (Some(certificate), Some(key)) => options.certificate_and_key(
                access,
                (URL_KEY, certificate),
                (URL_KEY, key),
                password,
            ),
            (None, Some(path)) => options.key_store(access, URL_KEY, path, password, None),
            (_, None) => Ok(options),
        }
    }
}

fn tls_mode(name: &str) -> Result<TlsMode, &'static str> {
    Ok(match &*name.replace('_', "-") {
        "disable" | "disabled" => TlsMode::Disabled,
        "allow" | "prefer" | "preferred" => TlsMode::Preferred,
        "require" | "required" | "trust" => TlsMode::Required,
        "verify-ca" => TlsMode::VerifyAuthority,
        "verify-full" | "verify-identity" => TlsMode::VerifyFull,
        _ => return Err("must be disable, prefer, require, verify-ca or verify-full"),
    })
}

fn check_always(always: &[(&str, &[&str])], name: &str, value: &str) -> Result<(), String> {
    match always.iter().find(|(known, _)| *known == name) {
        Some((_, values)) if values.is_empty() || values.contains(&value) => Ok(()),
        Some((_, values)) if name.ends_with("timezone") => Err(format!(
            "is supported only as {}; give the zone of DATETIME columns in db.timezone",
            values[0]
        )),
        Some((_, values)) => Err(format!("is supported only as {}", values.join(" or "))),
        None => Err("is not supported; remove it".into()),
    }
}

/// The entry point of the fuzz target.
pub fn fuzz_url(url: &str) {
    if let Ok(endpoint) = Endpoint::parse(url, Some("user"), None) {
        assert!(!endpoint.host.is_empty() && !endpoint.host.contains('/'));
    }
}
