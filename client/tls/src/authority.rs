//! A certificate authority that issues certificates with ECDSA P-256 keys.

use std::fmt;
use std::ops::Range;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use x509_parser::time::ASN1Time;

use crate::{KeyStore, TlsError};

/// What a certificate may be used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Usage {
    /// Only by a client.
    Client,
    /// Only by a server.
    Server,
    /// By a node, which is a server for clients and a client of other nodes.
    Node,
}

/// A certificate and its private key. `Debug` hides the key.
#[derive(Clone)]
#[non_exhaustive]
pub struct Issued {
    /// The certificate as PEM.
    pub certificate: String,
    /// The private key as unencrypted PKCS#8 PEM.
    pub key: String,
}

impl Issued {
    /// Returns the key and the certificate as one PEM key store.
    pub fn key_store(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").finish_non_exhaustive()
    }
}

/// A certificate authority with its private key. Validity periods are in seconds since the Unix epoch.
///
/// ```
/// use odeon_tls::{Authority, KeyStore, Usage};
///
/// let validity = 1_700_000_000..4_000_000_000;
/// let authority = Authority::generate("Example CA", validity.clone())?;
/// let node = authority.issue("node-1", &["localhost"], Usage::Node, validity)?;
/// let store = KeyStore::read(node.key_store().as_bytes(), None, None)?;
/// assert_eq!(store.certificate().subject, "CN=node-1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Authority(Issued);

impl Authority {
    /// Creates an authority with a new key and a self-signed certificate.
    ///
    /// # Errors
    /// A date is out of range, or the key cannot be generated.
    pub fn generate(name: &str, validity: Range<i64>) -> Result<Self, TlsError> {
        let mut parameters = parameters(name, &[], validity)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Self(Issued {
            certificate: parameters.self_signed(&key).map_err(failed)?.pem(),
            key: key.serialize_pem(),
        }))
    }

    /// Uses the key and certificate of `store` as an authority.
    pub fn of(store: &KeyStore) -> Self {
        Self(Issued { certificate: store.chain_pem(), key: store.key_pem() })
    }

    /// Returns the authority's certificate as PEM, for trust stores.
    pub fn certificate(&self) -> &str {
        &self.0.certificate
    }

    /// Returns the authority's private key as PEM.
    pub fn key(&self) -> &str {
        &self.0.key
    }

    /// Issues a certificate with a new key and the subject `CN=<name>`. `hosts` are DNS names or IP addresses.
    ///
    /// # Errors
    /// A host or date is invalid, or the authority's key cannot sign.
    pub fn issue(
        &self,
        name: &str,
        hosts: &[&str],
        usage: Usage,
        validity: Range<i64>,
    ) -> Result<Issued, TlsError> {
        let mut parameters = parameters(name, hosts, validity)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = match usage {
            Usage::Client => vec![ClientAuth],
            Usage::Server => vec![ServerAuth],
            Usage::Node => vec![ServerAuth, ClientAuth],
        };
        let signer = KeyPair::from_pem(self.key()).map_err(failed)?;
        let issuer = Issuer::from_ca_cert_pem(self.certificate(), signer).map_err(failed)?;
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Issued {
            certificate: parameters.signed_by(&key, &issuer).map_err(failed)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn parameters(
    name: &str,
    hosts: &[&str],
    validity: Range<i64>,
) -> Result<CertificateParams, TlsError> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    let date = |seconds| ASN1Time::from_timestamp(seconds).map(|time| time.to_datetime());
    parameters.not_before = date(validity.start).map_err(failed)?;
    parameters.not_after = date(validity.end).map_err(failed)?;
    Ok(parameters)
}

fn failed(error: impl fmt::Display) -> TlsError {
    TlsError::new("cannot create the certificate", error)
}
