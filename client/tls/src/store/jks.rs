//! Java's JKS stores.
//!
//! ```text
//! store        magic u32, version u32, count u32, entry..., SHA-1 of the password and all of that
//! entry        tag u32, alias text, time u64, then
//!                tag 1: encrypted key blob, count u32, certificate...
//!                tag 2: certificate
//! certificate  type text (from version 2), DER blob
//! ```
//!
//! A text has a length of 2 bytes and a blob one of 4. The `jks` crate does the cryptography. Its own reader is not
//! used, because it allocates whatever length a file announces.

use jks::common::{PRIVATE_KEY_TAG, TRUSTED_CERT_TAG, WHITENER_MESSAGE};
use pkcs8::der::asn1::OctetStringRef;
use pkcs8::der::{AnyRef, Decode, Reader as _};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::{Certificate, KeyEntry};
use crate::StoreError;

const CORRUPT: StoreError = StoreError::Corrupt("JKS");
const DIGEST_BYTES: usize = 20;
const KEY_PROTECTOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");

struct Entry<'a> {
    encrypted_key: Option<&'a [u8]>,
    certificates: Vec<Certificate>,
}

pub(super) fn key_entry(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<KeyEntry, StoreError> {
    let mut entries = entries(bytes, password)?.into_iter();
    let first = entries.find_map(|entry| Some((entry.encrypted_key?, entry.certificates)));
    let (encrypted, certificates) = first.ok_or(StoreError::NoKey)?;
    // `decrypt` panics on malformed input.
    if algorithm(encrypted) != Ok(KEY_PROTECTOR) {
        return Err(CORRUPT);
    }
    let password = utf16(key_password.unwrap_or_default());
    let key = jks::keyprotector::decrypt(encrypted, &password, <[u8]>::to_vec);
    Ok(KeyEntry {
        key: PrivateKeyDer::Pkcs8(key.map_err(|_| StoreError::WrongKeyPassword)?.into()),
        certificates,
    })
}

pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<Certificate>, StoreError> {
    let entries = entries(bytes, password)?.into_iter();
    Ok(entries
        .filter_map(|entry| entry.certificates.into_iter().next())
        .collect())
}

/// Checks the structure of an `EncryptedPrivateKeyInfo` and returns its algorithm.
fn algorithm(encrypted: &[u8]) -> pkcs8::der::Result<ObjectIdentifier> {
    AnyRef::from_der(encrypted)?.sequence(|reader| {
        let algorithm: AlgorithmIdentifierRef<'_> = reader.decode()?;
        let _: &OctetStringRef = reader.decode()?;
        Ok(algorithm.oid)
    })
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn entries<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, StoreError> {
    let (body, digest) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let entries = Reader(body).store().ok_or(CORRUPT)?;
    if let Some(password) = password {
        let mut digest = &digest[..];
        let mut check = jks::decoder::Decoder::new(&mut digest);
        for part in [&utf16(password), WHITENER_MESSAGE, body] {
            check.update_digest(part);
        }
        check
            .verify_digest()
            .map_err(|_| StoreError::WrongPassword)?;
    }
    Ok(entries)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn store(&mut self) -> Option<Vec<Entry<'a>>> {
        let (_magic, version, count) = (self.u32()?, self.u32()?, self.u32()?);
        let entries = (0..count)
            .map(|_| self.entry(version))
            .collect::<Option<_>>()?;
        (matches!(version, 1 | 2) && self.0.is_empty()).then_some(entries)
    }

    fn entry(&mut self, version: u32) -> Option<Entry<'a>> {
        let (tag, _alias, _time) = (self.u32()?, self.text()?, self.take(8)?);
        let (encrypted_key, count) = match tag {
            PRIVATE_KEY_TAG => (Some(self.blob()?), self.u32()?),
            TRUSTED_CERT_TAG => (None, 1),
            _ => return None,
        };
        let certificates = (0..count).map(|_| self.certificate(version));
        Some(Entry {
            encrypted_key,
            certificates: certificates.collect::<Option<_>>()?,
        })
    }

    fn certificate(&mut self, version: u32) -> Option<Certificate> {
        if version > 1 {
            self.text()?;
        }
        Some(self.blob()?.to_vec().into())
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn blob(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(length.try_into().ok()?)
    }
}
