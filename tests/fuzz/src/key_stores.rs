//! Any bytes as a key store, a trust store, a certificate and the start of a TLS handshake.
//! Nothing may panic, and a store that loads must load again from the PEM that it exports.

use odeon_tls::{CertificateInfo, KeyStore, TrustStore, first_record_bytes, offers_protocol};

pub(crate) fn check(data: &[u8]) {
    // Without a store password, JKS is parsed although its digest is wrong.
    if let Ok(store) = KeyStore::read(data, None, Some("key-secret")) {
        let again =
            KeyStore::from_pem(store.key_pem().as_bytes(), store.chain_pem().as_bytes(), None);
        assert_eq!(again.expect("exported PEM loads").certificate(), store.certificate());
    }
    if let Ok(store) = TrustStore::read(data, None) {
        assert_eq!(TrustStore::read(store.pem().as_bytes(), None), Ok(store));
    }
    if let Some(certificate) = CertificateInfo::read(data) {
        certificate.covers("a.example.com");
    }
    if first_record_bytes(data).is_some() {
        offers_protocol(data, b"odeon-mesh/1");
    }
}
