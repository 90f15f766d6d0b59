//! Verification of peers' certificates.
//!
//! `rustls` verifies everything, except in these cases, where Odeon follows Java:
//!
//! | Case | Rule |
//! |---|---|
//! | The certificate itself is in the trust store | Accepted within its dates and key usage, even with `CA:TRUE`. |
//! | X.509 version 1 | Accepted within its dates if a trusted authority signed it directly. |
//! | A trusted version 3 certificate that is not a CA | It cannot issue certificates. |
//! | A server certificate without DNS names | Its common name is the host name. |
//! | Critical policy extensions | Accepted, unless they require an explicit policy. |
//!
//! Name constraints cannot be applied to version 1 certificates or common names, so an authority that has any gets
//! neither exception. In every case the peer must sign the handshake with the certificate's key.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::certificate::parse;
use crate::policies::{self, non_critical};
use crate::{CertificateInfo, TrustStore};

/// The maximum size of the issuer names that a server sends to help a client choose its certificate.
const MAX_HINT_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy)]
enum Role {
    Client,
    Server,
}

#[derive(Debug)]
pub(crate) struct Verifier {
    trusted: TrustStore,
    /// The trusted certificates that may issue others.
    authorities: Arc<RootCertStore>,
    /// `None` if there are no authorities.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    pub(crate) requires_client_certificate: bool,
    pub(crate) checks_host_name: bool,
}

impl Verifier {
    pub(crate) fn new(trusted: TrustStore, provider: &Arc<CryptoProvider>) -> Self {
        let (mut authorities, mut hints) = (RootCertStore::empty(), Vec::new());
        for der in trusted.certificates() {
            let Some(certificate) = parse(der) else {
                continue;
            };
            if is_authority(&certificate) {
                hints.push(certificate.subject().as_raw().to_vec());
                authorities.add_parsable_certificates([der.clone()]);
            } else {
                hints.push(certificate.issuer().as_raw().to_vec());
            }
        }
        // Without hints, a client may choose any certificate.
        if hints.iter().map(Vec::len).sum::<usize>() > MAX_HINT_BYTES {
            hints.clear();
        }
        let authorities = Arc::new(authorities);
        let mut provider = CryptoProvider::clone(provider);
        provider.signature_verification_algorithms.all = policies::algorithms();
        let algorithms = provider.signature_verification_algorithms;
        let clients =
            WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider.into());
        Self {
            trusted,
            authorities,
            clients: clients.build().ok(),
            hints: hints.into_iter().map(DistinguishedName::from).collect(),
            algorithms,
            requires_client_certificate: true,
            checks_host_name: true,
        }
    }

    /// Verifies a certificate that is trusted itself or has version 1. Returns `false` for any other, which `rustls`
    /// must verify.
    fn verify_directly(
        &self,
        der: &CertificateDer<'_>,
        role: Role,
        now: UnixTime,
    ) -> Result<bool, Error> {
        let certificate = parse(der).ok_or(CertificateError::BadEncoding)?;
        if !self.trusted.certificates().contains(der) {
            if certificate.version() != X509Version::V1 {
                return Ok(false);
            }
            if !self.has_direct_issuer(&certificate) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        check_dates(&certificate, now)?;
        let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        let is_allowed = usage.is_none_or(|usage| match role {
            Role::Client => usage.value.any || usage.value.client_auth,
            Role::Server => usage.value.any || usage.value.server_auth,
        });
        is_allowed.then_some(true).ok_or(CertificateError::InvalidPurpose.into())
    }

    fn has_direct_issuer(&self, certificate: &X509Certificate<'_>) -> bool {
        let uses_sha1 = [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA]
            .contains(&certificate.signature_algorithm.algorithm);
        let signed_it = |issuer: X509Certificate<'_>| {
            is_authority(&issuer)
                && !has_name_constraints(&issuer)
                && certificate.verify_signature(Some(issuer.public_key())).is_ok()
        };
        !uses_sha1
            && certificate.extensions().is_empty()
            && self.issuers_of(certificate).any(signed_it)
    }

    /// Returns the trusted certificates that have the name of `certificate`'s issuer.
    fn issuers_of(
        &self,
        certificate: &X509Certificate<'_>,
    ) -> impl Iterator<Item = X509Certificate<'_>> {
        let trusted = self.trusted.certificates().iter().filter_map(|der| parse(der));
        trusted.filter(|issuer| issuer.subject().as_raw() == certificate.issuer().as_raw())
    }

    fn verify_host_name(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        if ParsedCertificate::try_from(&non_critical(der))
            .and_then(|parsed| verify_server_name(&parsed, host))
            .is_ok()
        {
            return Ok(());
        }
        let info = CertificateInfo::read(der).ok_or(CertificateError::BadEncoding)?;
        let is_constrained = |der: &CertificateDer<'_>| {
            parse(der).is_none_or(|one| {
                has_name_constraints(&one)
                    || self.issuers_of(&one).any(|issuer| has_name_constraints(&issuer))
            })
        };
        if info.covers(&host.to_str())
            && !is_constrained(der)
            && !intermediates.iter().any(is_constrained)
        {
            return Ok(());
        }
        let mut presented = info.alternative_names();
        presented.extend(info.common_name.filter(|_| info.dns_names.is_empty()));
        let expected = host.to_owned();
        Err(CertificateError::NotValidForNameContext { expected, presented }.into())
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(der).is_ok() {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        }
        // For TLS 1.2, `rustls` has no function that takes a bare public key.
        let certificate = parse(der).ok_or(CertificateError::BadEncoding)?;
        let key = certificate.public_key();
        let key_algorithm = Any::from_der(key.raw).and_then(|(_, info)| Any::from_der(info.data));
        let (_, key_algorithm) = key_algorithm.map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = schemes.flat_map(|(_, algorithms)| *algorithms).any(|algorithm| {
            *algorithm.public_key_alg_id() == *key_algorithm.data
                && algorithm
                    .verify_signature(&key.subject_public_key.data, message, signed.signature())
                    .is_ok()
        });
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der).ok_or(CertificateError::BadEncoding)?;
        let key = certificate.public_key().raw.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    let may_sign = certificate
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    let is_old_root =
        certificate.version() == X509Version::V1 && certificate.subject() == certificate.issuer();
    is_old_root || certificate.is_ca() && may_sign
}

fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

fn check_dates(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), CertificateError> {
    let unix = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    };
    let validity = certificate.validity();
    let (not_before, not_after) =
        (unix(validity.not_before.timestamp()), unix(validity.not_after.timestamp()));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_client_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.verify_directly(end_entity, Role::Client, now)? {
            return Ok(ClientCertVerified::assertion());
        }
        let standard = self.clients.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        let intermediates: Vec<_> = intermediates.iter().map(non_critical).collect();
        standard.verify_client_cert(&non_critical(end_entity), &intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.verify_directly(end_entity, Role::Server, now)? {
            let intermediates: Vec<_> = intermediates.iter().map(non_critical).collect();
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(&non_critical(end_entity))?,
                &self.authorities,
                &intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        if self.checks_host_name {
            self.verify_host_name(end_entity, intermediates, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
