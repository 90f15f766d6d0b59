//! A client whose stores follow their files, as those of Connect workers do.

use odeon_client::{Client, ClientConfig, ClientError, ReloadingStores};
use odeon_model::parse_properties;
use odeon_tls::Usage;

use super::pki::Pki;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_connection_uses_the_last_stores_that_loaded() {
    let (old, new) = (Pki::new(), Pki::new());
    let node = super::tls::node(&new).set("ssl.client.auth", "required").start().await;
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SSL\nssl.truststore.location={}\nssl.keystore.location={}",
        node.address_of("A"),
        old.path("ca.pem"),
        old.write("key.pem", &old.key_store("worker", Usage::Client)),
    );
    let properties = parse_properties(&properties).unwrap();
    let (config, _) = ClientConfig::from_properties(&properties).unwrap();
    let config = ReloadingStores::new(&properties).apply(config);
    let connect =
        async || -> Result<(), ClientError> { Client::with_config(config.clone()).await.map(drop) };
    let error = connect().await.unwrap_err().to_string();
    assert!(error.contains("not trusted"), "{error}");
    old.write("ca.pem", new.authority.certificate());
    old.write("key.pem", &new.key_store("worker", Usage::Client));
    connect().await.unwrap();
    old.write("ca.pem", "-----BEGIN CERT");
    connect().await.unwrap();
    node.stop().await;
}
