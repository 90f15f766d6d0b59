//! PKCS#12 stores (RFC 7292), and encrypted PKCS#8 keys.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use x509_parser::der_parser::oid;

use super::{Certificate, KeyEntry};
use crate::StoreError;

const UNSUPPORTED: StoreError = StoreError::Unsupported(
    "the encryption scheme is not supported, or uses more than 1,000,000 iterations; \
     use AES (PBES2) or PBE-SHA1-3DES",
);

fn open(bytes: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, StoreError> {
    Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()).map_err(|error| match error {
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => StoreError::WrongPassword,
        Error::UnsupportedEncryptionScheme
        | Error::UnsupportedMacAlgorithm
        | Error::InvalidParameters => UNSUPPORTED,
        _ => StoreError::Corrupt("PKCS#12"),
    })
}

fn certificate(bag: &CertificateBag) -> Certificate {
    bag.cert.as_der().to_vec().into()
}

fn key(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())
}

pub(super) fn key_entry(bytes: &[u8], password: Option<&str>) -> Result<KeyEntry, StoreError> {
    let mut archive = open(bytes, password)?;
    // An older certificate of the same key may remain as a trusted entry. The key's own one has a key id.
    archive.certs.sort_by_key(|bag| bag.local_key_id.is_none());
    Ok(KeyEntry {
        key: key(archive.keys.first().ok_or(StoreError::NoKey)?),
        certificates: archive.certs.iter().map(certificate).collect(),
    })
}

/// The issuers in a key's chain are not trusted. A store without keys is trusted whole, because OpenSSL before 3.2
/// cannot write Java's mark of a trusted entry.
pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<Certificate>, StoreError> {
    let archive = open(bytes, password)?;
    let is_trusted = |bag: &&CertificateBag| {
        archive.keys.is_empty() || bag.trusted || bag.local_key_id.is_some()
    };
    Ok(archive.certs.iter().filter(is_trusted).map(certificate).collect())
}

/// Decrypts a PKCS#8 `EncryptedPrivateKeyInfo`.
///
/// Kafka's keys use PKCS#12's scheme PBE-SHA1-3DES, which `p12-keystore` decrypts only inside a store. So the key is
/// wrapped in a store that contains nothing else. That covers PBES2 too, with a limit on the iterations.
pub(super) fn decrypt_key(
    der: &[u8],
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, StoreError> {
    const DATA: &[u8] = &oid!(raw 1.2.840.113549.1.7.1);
    const SHROUDED_KEY_BAG: &[u8] = &oid!(raw 1.2.840.113549.1.12.10.1.2);
    const VERSION_3: &[u8] = &[0x02, 0x01, 0x03];
    let sequence = |content: &[u8]| element(0x30, content);
    let typed =
        |oid: &[u8], value: &[u8]| sequence(&[element(0x06, oid), element(0xa0, value)].concat());
    let data = |item: &[u8]| typed(DATA, &element(0x04, &sequence(item)));
    let safes = data(&data(&typed(SHROUDED_KEY_BAG, der)));
    match open(&sequence(&[VERSION_3, &safes].concat()), password) {
        Ok(archive) => archive.keys.first().map(key).ok_or(StoreError::NoKey),
        Err(UNSUPPORTED) => Err(UNSUPPORTED),
        // Without a MAC, a wrong password can also yield valid padding around garbage.
        Err(_) => Err(StoreError::WrongKeyPassword),
    }
}

/// Encodes a DER element.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits = &length[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ 0..0x80 => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8], digits, content].concat(),
    }
}
