//! Key stores and trust stores. The format is detected from the content: `ssl.keystore.type` defaults to JKS while
//! `keytool` writes PKCS#12, and Kafka accepts that mix.

use std::fmt;
use std::sync::{Arc, OnceLock};

use tokio_rustls::rustls::crypto::aws_lc_rs::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use crate::certificate::parse;
use crate::{CertificateInfo, StoreError};

mod jks;
pub mod pem;
mod pkcs12;

/// The maximum size of a key store or trust store, in bytes.
pub const MAX_STORE_BYTES: usize = 4 << 20;
/// The maximum number of certificates in the chain of a key.
const MAX_CHAIN: usize = 16;

type Certificate = CertificateDer<'static>;

/// A private key and the certificates that may belong to it.
struct KeyEntry {
    key: PrivateKeyDer<'static>,
    certificates: Vec<Certificate>,
}

enum Format {
    Pem,
    Pkcs12,
    Jks,
    /// A single certificate in DER.
    Der,
}

fn detect(bytes: &[u8]) -> Result<Format, StoreError> {
    match bytes {
        _ if bytes.len() > MAX_STORE_BYTES => Err(StoreError::TooLarge),
        [0xfe, 0xed, 0xfe, 0xed, ..] => Ok(Format::Jks),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Unsupported(
            "JCEKS stores are not supported; convert the store with `keytool -importkeystore`",
        )),
        [0x30, 0x80..=0x84, ..] if parse(bytes).is_some() => Ok(Format::Der),
        [0x30, 0x80..=0x84, ..] => Ok(Format::Pkcs12),
        _ if pem::is_pem(bytes) => Ok(Format::Pem),
        _ => Err(StoreError::UnknownFormat),
    }
}

/// A private key with its certificate chain.
#[derive(Clone)]
pub struct KeyStore {
    key: Arc<PrivateKeyDer<'static>>,
    pub(crate) certified: Arc<CertifiedKey>,
    info: CertificateInfo,
}

impl KeyStore {
    /// Reads a PEM, PKCS#12 or JKS store. Of several keys, the first is used.
    ///
    /// `password` is `ssl.keystore.password` and `key_password` is `ssl.key.password`. If only one is given, it is
    /// used for both purposes.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn read(
        bytes: &[u8],
        password: Option<&str>,
        key_password: Option<&str>,
    ) -> Result<Self, StoreError> {
        Self::of(match detect(bytes)? {
            Format::Pem => KeyEntry {
                key: pem::private_key(bytes, key_password.or(password))?,
                certificates: pem::certificates(bytes)?,
            },
            Format::Pkcs12 => pkcs12::key_entry(bytes, password.or(key_password))?,
            Format::Jks => jks::key_entry(bytes, password, key_password.or(password))?,
            Format::Der => return Err(StoreError::NoKey),
        })
    }

    /// Reads a private key and a certificate chain from separate PEM texts.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn from_pem(
        key: &[u8],
        chain: &[u8],
        key_password: Option<&str>,
    ) -> Result<Self, StoreError> {
        Self::of(KeyEntry {
            key: pem::private_key(key, key_password)?,
            certificates: pem::certificates(chain)?,
        })
    }

    fn of(KeyEntry { key, certificates }: KeyEntry) -> Result<Self, StoreError> {
        let signer = any_supported_type(&key).map_err(|_| {
            StoreError::Unsupported(
                "the private key is corrupt or of an unsupported type; use RSA with 2048 to 8192 bits, \
                 ECDSA with P-256, P-384 or P-521, or Ed25519",
            )
        })?;
        let public_key = signer.public_key().ok_or(StoreError::KeyMismatch)?;
        let chain = chain_of(&public_key, &certificates)?;
        let info = chain.first().and_then(|leaf| CertificateInfo::read(leaf));
        Ok(Self {
            info: info.ok_or(StoreError::Corrupt("certificate"))?,
            certified: Arc::new(CertifiedKey::new(chain, signer)),
            key: Arc::new(key),
        })
    }

    /// Returns the subject, names and dates of the key's certificate.
    pub fn certificate(&self) -> &CertificateInfo {
        &self.info
    }

    /// Returns the certificate chain as PEM, starting with the key's certificate.
    pub fn chain_pem(&self) -> String {
        pem::encode_certificates(&self.certified.cert)
    }

    /// Returns the private key as unencrypted PEM.
    pub fn key_pem(&self) -> String {
        let label = match &*self.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        pem::encode(label, self.key.secret_der())
    }
}

impl fmt::Debug for KeyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyStore").field(&self.info).finish()
    }
}

/// Returns the certificate of `public_key` followed by its issuers, whatever their order in the store.
fn chain_of(
    public_key: &[u8],
    certificates: &[Certificate],
) -> Result<Vec<Certificate>, StoreError> {
    if certificates.is_empty() {
        return Err(StoreError::NoCertificate);
    }
    let parsed = certificates.iter().map(|der| Some((der, parse(der)?)));
    let mut rest: Vec<_> =
        parsed.collect::<Option<_>>().ok_or(StoreError::Corrupt("certificate"))?;
    let leaf = rest.iter().position(|(_, one)| one.public_key().raw == public_key);
    let mut chain = vec![rest.remove(leaf.ok_or(StoreError::KeyMismatch)?)];
    // Several certificates can have an issuer's name, for example after the issuer was cross-signed.
    while chain.len() < MAX_CHAIN {
        let next = rest.iter().position(|(der, candidate)| {
            let name = candidate.subject().as_raw();
            chain.iter().any(|(_, one)| one.issuer().as_raw() == name)
                && chain.iter().all(|(known, _)| known != der)
        });
        let Some(next) = next else { break };
        chain.push(rest.remove(next));
    }
    Ok(chain.into_iter().map(|(der, _)| der.clone()).collect())
}

/// Trusted certificates: certificate authorities, and peers' own certificates.
#[derive(Clone, PartialEq, Eq)]
pub struct TrustStore(Arc<[Certificate]>);

impl TrustStore {
    /// Reads a PEM, PKCS#12 or JKS store, or one certificate in DER. As in Java, the integrity of a JKS store is
    /// checked only if there is a `password`, and the certificate of a private key is trusted too.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn read(bytes: &[u8], password: Option<&str>) -> Result<Self, StoreError> {
        let certificates = match detect(bytes)? {
            Format::Pem => pem::certificates(bytes)?,
            Format::Pkcs12 => pkcs12::trusted(bytes, password)?,
            Format::Jks => jks::trusted(bytes, password)?,
            Format::Der => vec![bytes.to_vec().into()],
        };
        if certificates.is_empty() {
            return Err(StoreError::NoCertificate);
        }
        if certificates.iter().any(|der| parse(der).is_none()) {
            return Err(StoreError::Corrupt("certificate"));
        }
        Ok(Self(certificates.into()))
    }

    /// Returns the operating system's trust store, which is read once per process.
    pub fn system() -> Self {
        static SYSTEM: OnceLock<TrustStore> = OnceLock::new();
        let load = || Self(rustls_native_certs::load_native_certs().certs.into());
        SYSTEM.get_or_init(load).clone()
    }

    pub(crate) fn certificates(&self) -> &[Certificate] {
        &self.0
    }

    /// Returns the certificates as PEM.
    pub fn pem(&self) -> String {
        pem::encode_certificates(&self.0)
    }
}

impl fmt::Debug for TrustStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TrustStore({} certificates)", self.0.len())
    }
}
