//! Encryption without checking who the server is, which is what `sslmode=require` and its equivalents ask for.

use std::sync::Arc;

use odeon_connect_data::ConfigError;
use odeon_tls::KeyStore;
use odeon_tls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use odeon_tls::rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use odeon_tls::rustls::pki_types::pem::PemObject;
use odeon_tls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use odeon_tls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::unusable;

pub(super) fn client_config(identity: Option<&KeyStore>) -> Result<ClientConfig, ConfigError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = AnyServer(provider.signature_verification_algorithms);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some(identity) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let (chain, key) = (identity.chain_pem(), identity.key_pem());
    let chain: Result<_, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(unusable)?;
    builder.with_client_auth_cert(chain.map_err(unusable)?, key).map_err(unusable)
}

/// The handshake's signature is not checked either: it would only prove possession of an unverified certificate, and
/// `rustls` cannot check it for the version 1 certificates that servers generate for themselves.
#[derive(Debug)]
struct AnyServer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
