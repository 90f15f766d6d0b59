//! Tests on stores that OpenSSL and `keytool` wrote: see `fixtures/make.sh`.

use std::collections::BTreeMap;

use super::*;

mod handshakes;
mod names;
mod stores;

const STORE_PASSWORD: Option<&str> = Some("store-secret");
const KEY_PASSWORD: Option<&str> = Some("key-secret");
const JKS_KEY_PASSWORD: Option<&str> = Some("schlüssel-secret");

fn path(name: &str) -> String {
    format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

#[expect(clippy::disallowed_methods, reason = "fixtures are real files")]
fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(path(name)).unwrap()
}

/// A value that starts with `@` is the path of a fixture.
fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let value = |text: &str| text.strip_prefix('@').map_or(text.to_owned(), path);
    pairs.iter().map(|(key, text)| ((*key).to_owned(), value(text))).collect()
}

/// Loads the settings of the SSL listener `X`.
fn load(pairs: &[(&str, &str)]) -> Result<TlsContext, TlsError> {
    let settings = TlsSettings::of_listener(&properties(pairs), "X", false);
    TlsContext::load(&settings, &settings.read_files()?)
}
