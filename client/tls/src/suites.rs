//! `ssl.enabled.protocols` and `ssl.cipher.suites`, by Java's names.

use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::{TlsError, TlsSettings};

const PROTOCOLS: &str = "ssl.enabled.protocols";
pub(crate) const SUITES: &str = "ssl.cipher.suites";
const VERSIONS: [(&str, &SupportedProtocolVersion); 2] = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];

/// Returns a provider with the enabled suites of the enabled protocol versions. `rustls` offers a version only if it
/// has a suite for it.
pub(crate) fn provider(
    settings: &TlsSettings,
    warnings: &mut Vec<String>,
) -> Result<CryptoProvider, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    let versions = VERSIONS.map(|(name, version)| (name.to_owned(), version));
    let versions = select(settings, PROTOCOLS, &versions, warnings)?;
    let suites: Vec<_> =
        provider.cipher_suites.iter().map(|suite| (java_name(suite), *suite)).collect();
    provider.cipher_suites = select(settings, SUITES, &suites, warnings)?;
    provider.cipher_suites.retain(|suite| versions.contains(&suite.version()));
    if provider.cipher_suites.is_empty() {
        let problem = format!("none of these suites belongs to a version in {PROTOCOLS}");
        return Err(settings.error(SUITES, problem));
    }
    Ok(provider)
}

/// Returns the protocol versions for which `provider` has a suite.
pub(crate) fn versions(provider: &CryptoProvider) -> Vec<&'static SupportedProtocolVersion> {
    let has_suite = |version: &&SupportedProtocolVersion| {
        provider.cipher_suites.iter().any(|suite| suite.version() == *version)
    };
    VERSIONS.into_iter().map(|(_, version)| version).filter(has_suite).collect()
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// Returns the items that the list `key` names, in its order, or all items if it is not set.
fn select<T: Copy>(
    settings: &TlsSettings,
    key: &str,
    supported: &[(String, T)],
    warnings: &mut Vec<String>,
) -> Result<Vec<T>, TlsError> {
    let Some(list) = settings.get(key) else {
        return Ok(supported.iter().map(|(_, item)| *item).collect());
    };
    let (mut selected, mut dropped) = (Vec::new(), Vec::new());
    for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        match supported.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, item)) => selected.push(*item),
            None => dropped.push(name),
        }
    }
    if selected.is_empty() {
        let names: Vec<&str> = supported.iter().map(|(name, _)| name.as_str()).collect();
        return Err(
            settings.error(key, format!("none of these is supported; use {}", names.join(", ")))
        );
    }
    if !dropped.is_empty() {
        let (key, dropped) = (settings.name(key), dropped.join(", "));
        warnings.push(format!(
            "{key}: not supported and therefore disabled: {}",
            dropped.escape_debug()
        ));
    }
    Ok(selected)
}
