//! A JDBC URL as the `database.*` keys of a change data capture source.

use odeon_connect::{ConfigError, Password, Properties};
use odeon_connect_cdc::Flavor;

use super::{Endpoint, TlsMode, URL_KEY};
use crate::dialect::Dialect;

/// The kind of a URL's server, and the namespace of its unqualified tables: `public`, or MySQL's database.
///
/// # Errors
/// The URL is invalid, or names no database.
pub fn home(url: &str) -> Result<(Flavor, String), ConfigError> {
    let endpoint = Endpoint::parse(url, Some("user"), None)?;
    match (endpoint.dialect, endpoint.database) {
        (_, None) => Err(ConfigError::new(URL_KEY, "the source's URL must name a database")),
        (Dialect::Postgres, _) => Ok((Flavor::Postgres, "public".to_owned())),
        (Dialect::MySql, Some(database)) => Ok((Flavor::MySql, database)),
    }
}

/// The keys with which a capture connects as the URL says. They include the passwords.
///
/// # Errors
/// The URL is invalid, or has a parameter that a capture cannot honour.
pub fn properties(
    url: &str,
    user: Option<&str>,
    password: Option<&Password>,
) -> Result<Properties, ConfigError> {
    let endpoint = Endpoint::parse(url, user, password)?;
    let variable = endpoint.session.first().map(|(name, _)| name.as_str());
    if let Some(name) = variable.or(endpoint.needs_standby.map(|_| "targetServerType")) {
        return Err(ConfigError::new(
            URL_KEY,
            format!("the source's URL cannot set {name:?}; remove that parameter"),
        ));
    }
    let (postgres_mode, mysql_mode) = match endpoint.tls_mode {
        TlsMode::Disabled => ("disable", "disabled"),
        TlsMode::Preferred => ("prefer", "preferred"),
        TlsMode::Required => ("require", "required"),
        TlsMode::VerifyAuthority => ("verify-ca", "verify_ca"),
        TlsMode::VerifyFull => ("verify-full", "verify_identity"),
    };
    let secret = |password: Option<Password>| password.map(|password| password.expose().to_owned());
    let stores = endpoint.stores;
    let common = [
        ("database.hostname", Some(endpoint.host)),
        ("database.port", Some(endpoint.port.to_string())),
        ("database.user", Some(endpoint.user)),
        ("database.password", secret(endpoint.password)),
    ];
    let own = match endpoint.dialect {
        Dialect::Postgres => [
            ("database.dbname", endpoint.database),
            ("database.sslmode", Some(postgres_mode.to_owned())),
            ("database.sslrootcert", stores.trust_store),
            ("database.sslcert", stores.certificate),
            ("database.sslkey", stores.key),
            ("database.sslpassword", secret(stores.key_password)),
        ],
        Dialect::MySql => [
            ("connect.timeout.ms", Some(endpoint.connect_timeout.as_millis().to_string())),
            ("database.ssl.mode", Some(mysql_mode.to_owned())),
            ("database.ssl.truststore", stores.trust_store),
            ("database.ssl.truststore.password", secret(stores.trust_password)),
            ("database.ssl.keystore", stores.key),
            ("database.ssl.keystore.password", secret(stores.key_password)),
        ],
    };
    Ok(common
        .into_iter()
        .chain(own)
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capture_verifies_what_the_url_requires_and_rejects_what_it_cannot_honour() {
        let keys = |url| properties(url, Some("u"), None);
        let postgres = keys("jdbc:postgresql://h/d?sslrootcert=/ca").unwrap();
        assert_eq!(
            [&postgres["database.sslmode"], &postgres["database.sslrootcert"]],
            ["verify-ca", "/ca"]
        );
        assert_eq!(
            keys("jdbc:mariadb://h/d?useSsl=true").unwrap()["database.ssl.mode"],
            "verify_identity"
        );
        assert!(keys("jdbc:postgresql://h/d?options=-c%20role=r").is_err());
        assert!(home("jdbc:mysql://h").is_err());
    }
}
