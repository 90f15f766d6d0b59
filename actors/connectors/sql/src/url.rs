//! JDBC URLs. No error quotes a URL or the value of a parameter, which may be a password.

pub mod capture;
mod parameters;
#[cfg(test)]
mod tests;

use std::time::Duration;

use odeon_connect::tls::TlsOptions;
use odeon_connect::{Access, ConfigError, Password};
use percent_encoding::percent_decode_str;

use crate::dialect::{Dialect, Param};
use crate::time;

pub(crate) const URL_KEY: &str = "connection.url";

const MAX_URL_BYTES: usize = 16 << 10;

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
    /// Session variables and their values.
    pub(crate) session: Vec<(String, Param)>,
    /// Whether the URL states which time zone a MySQL session has.
    pub(crate) selects_session_zone: bool,
    /// Whether PostgreSQL must be a standby or a primary, if either is required.
    pub(crate) needs_standby: Option<bool>,
    /// The names of the parameters that have no effect.
    pub(crate) ignored: Vec<String>,
    stores: Stores,
}

/// The parameters that take effect together: those of TLS, and those of MySQL's time zone.
#[derive(Default)]
struct Flags {
    mode: Option<TlsMode>,
    enabled: Option<bool>,
    required: Option<bool>,
    verified: Option<bool>,
    /// Whether the URL is for MySQL's driver, which verifies less than PostgreSQL's and MariaDB's.
    is_mysql: bool,
    /// The name and value of `connectionTimeZone` or its alias.
    zone: Option<(String, String)>,
    forces_zone: Option<bool>,
}

impl Flags {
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
            "put the user and the password into connection.user and connection.password".into()
        );
    } else if authority.contains([',', '(']) {
        return Err("only one HOST:PORT is supported".into());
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
            selects_session_zone: false,
            needs_standby: None,
            ignored: Vec::new(),
            stores: Stores::default(),
        };
        let mut flags =
            Flags { is_mysql: scheme.eq_ignore_ascii_case("jdbc:mysql"), ..Flags::default() };
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let set = endpoint.set(name, decode(value)?, &mut flags);
            let name = &name[..name.floor_char_boundary(60)];
            set.map_err(|problem| format!("the parameter {name:?} {problem}"))?;
        }
        endpoint.tls_mode = flags.mode(endpoint.stores.trust_store.is_some());
        endpoint.select_session_zone(flags)?;
        if endpoint.stores.certificate.is_some() && endpoint.stores.key.is_none() {
            return Err("the parameter sslcert needs sslkey".into());
        }
        Ok(endpoint)
    }

    /// Connector/J changes the session's zone only if it is forced to. Otherwise `connectionTimeZone` is a default
    /// for conversions, which the connectors override with `db.timezone`.
    fn select_session_zone(&mut self, flags: Flags) -> Result<(), String> {
        self.selects_session_zone =
            flags.forces_zone.is_some() || self.session.iter().any(|(name, _)| name == "time_zone");
        if flags.forces_zone != Some(true) {
            self.ignored.extend(flags.zone.map(|(name, _)| name));
            return Ok(());
        }
        let (name, value) = flags.zone.unwrap_or_default();
        let zone = match &*value {
            "SERVER" => return Ok(()),
            "" | "LOCAL" => "UTC",
            zone => zone,
        };
        let invalid =
            |_| format!("the parameter {name:?} must be a zone such as Asia/Seoul or %2B09:00");
        let zone = time::zone_name(&time::zone(URL_KEY, zone).map_err(invalid)?);
        self.session.push(("time_zone".into(), Param::text(zone)));
        Ok(())
    }

    /// Applies a parameter.
    fn set(&mut self, name: &str, value: String, flags: &mut Flags) -> Result<(), String> {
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
        match (self.dialect, &*name.to_ascii_lowercase()) {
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
            (MySql, "connectiontimezone" | "servertimezone") => {
                flags.zone = Some((name.into(), value))
            }
            (MySql, "forceconnectiontimezonetosession") => flags.forces_zone = boolean()?,
            _ => return self.set_other(name, &value),
        }
        Ok(())
    }

    /// Applies a parameter that describes the session or the server, or has no effect.
    fn set_other(&mut self, name: &str, value: &str) -> Result<(), String> {
        use Dialect::{MySql, Postgres};
        let lower = value.to_ascii_lowercase();
        let variable = |name: &str| (name.to_owned(), Param::text(value));
        match (self.dialect, &*name.to_ascii_lowercase()) {
            (Postgres, "currentschema") => self.session.push(variable("search_path")),
            (Postgres, "applicationname") => self.session.push(variable("application_name")),
            (Postgres, "options") | (MySql, "sessionvariables") => {
                self.session.extend(parameters::variables(self.dialect, value)?);
            }
            (Postgres, "targetservertype") => {
                self.needs_standby = match &*lower {
                    "primary" | "master" => Some(false),
                    "secondary" | "slave" => Some(true),
                    "any" | "preferprimary" | "prefersecondary" | "preferslave" => None,
                    _ => return Err("must be any, primary, secondary or preferSecondary".into()),
                };
            }
            (MySql, "enabledtlsprotocols" | "tlsversions" | "enabledsslprotocolsuites") => {
                if !lower.split(',').any(|version| version.trim() == "tlsv1.2") {
                    return Err("must include TLSv1.2: connections use TLS 1.2 or 1.3".into());
                } else if !lower.contains("tlsv1.3") {
                    self.ignored.push(name.into());
                }
            }
            (dialect, other) => {
                let is_ignored = parameters::is_ignored(dialect, other, &lower)?;
                self.ignored.extend(is_ignored.then(|| name.into()));
            }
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

/// The entry point of the fuzz target.
pub fn fuzz_url(url: &str) {
    if let Ok(endpoint) = Endpoint::parse(url, Some("user"), None) {
        assert!(!endpoint.host.is_empty() && !endpoint.host.contains('/'));
    }
}
