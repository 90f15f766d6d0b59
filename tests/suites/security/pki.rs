//! A certificate authority with a directory for its files, and clients that trust it.

#![allow(clippy::disallowed_methods, reason = "stores are real files")]

use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use odeon_client::{
    Client, ClientConfig, ClientError, OffsetSpec, Record, Start, TlsConfig, parse_addresses,
};
use odeon_model::TopicPartition;
use odeon_tls::{Authority, Usage};
use tempfile::TempDir;

pub const VALID: Range<i64> = 1_600_000_000..4_700_000_000;
pub const LIMIT: Duration = Duration::from_secs(30);

pub struct Pki {
    pub authority: Authority,
    directory: TempDir,
}

impl Pki {
    /// The authority's certificate is in the file `ca.pem`.
    pub fn new() -> Self {
        let pki = Self {
            authority: Authority::generate("Test CA", VALID).unwrap(),
            directory: TempDir::new().unwrap(),
        };
        pki.write("ca.pem", pki.authority.certificate());
        pki
    }

    pub fn path(&self, file: &str) -> String {
        self.directory.path().join(file).display().to_string()
    }

    /// Returns the empty text for a file that does not exist.
    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path(file)).unwrap_or_default()
    }

    pub fn write(&self, file: &str, text: &str) -> String {
        std::fs::write(self.path(file), text).unwrap();
        self.path(file)
    }

    /// Returns a PEM key store for `CN=<name>` at 127.0.0.1.
    pub fn key_store(&self, name: &str, usage: Usage) -> String {
        self.authority.issue(name, &["127.0.0.1"], usage, VALID).unwrap().key_store()
    }

    /// Trusts this authority, and presents no certificate.
    pub fn anonymous(&self) -> TlsConfig {
        TlsConfig::default().trust_store(self.authority.certificate().as_bytes(), None).unwrap()
    }

    /// Trusts this authority, and presents a certificate from `issuer`.
    pub fn user(&self, issuer: &Self, name: &str) -> TlsConfig {
        self.anonymous()
            .key_store(issuer.key_store(name, Usage::Client).as_bytes(), None, None)
            .unwrap()
    }
}

pub fn config(address: impl Display, tls: Option<TlsConfig>) -> ClientConfig {
    ClientConfig { tls, ..ClientConfig::new(parse_addresses(&address.to_string()).unwrap()) }
}

pub async fn connect(address: impl Display, tls: TlsConfig) -> Result<Client, ClientError> {
    Client::with_config(config(address, Some(tls))).await
}

/// Produces `values` to partition 0 of `topic`, which is empty, and checks that they are consumed unchanged.
pub async fn round_trip(client: &Client, topic: &str, values: &[Vec<u8>]) {
    let producer = client.producer(Default::default()).unwrap();
    for value in values {
        producer.send(Record::to(topic).partition(0).value(value.clone())).await.unwrap();
    }
    let mut consumer = client.consumer(Default::default());
    consumer.assign([(TopicPartition::new(topic, 0), Start::Find(OffsetSpec::Earliest))]);
    let mut consumed = Vec::new();
    while consumed.len() < values.len() {
        let records = consumer.poll(LIMIT).await.unwrap();
        assert!(!records.is_empty(), "only {} records arrived", consumed.len());
        consumed.extend(records.into_iter().map(|record| record.value.unwrap()));
    }
    assert!(consumed == values, "the records changed");
}

/// Polls until `condition` holds.
pub async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    odeon_tests::poll_until(what, LIMIT, condition).await;
}
