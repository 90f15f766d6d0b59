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
//! A text has a length of 2 bytes and a blob one of 4. The `jks` crate is not used: it allocates whatever length a file
//! announces, and panics on a malformed key.

use aws_lc_rs::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, digest};
use pkcs8::der::asn1::OctetStringRef;
use pkcs8::der::{AnyRef, Decode, Reader as _};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::{Certificate, KeyEntry};
use crate::StoreError;

const CORRUPT: StoreError = StoreError::Corrupt("JKS");
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERT_TAG: u32 = 2;
/// The fixed text that the format puts between the password and the store in its digest.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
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
    let key = decrypt(encrypted, &utf16(key_password.unwrap_or_default()))?;
    Ok(KeyEntry { key: PrivateKeyDer::Pkcs8(key.into()), certificates })
}

pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<Certificate>, StoreError> {
    let entries = entries(bytes, password)?.into_iter();
    Ok(entries.filter_map(|entry| entry.certificates.into_iter().next()).collect())
}

/// Decrypts an `EncryptedPrivateKeyInfo`. Its data is a salt, the key XORed with a chain of digests, and a checksum.
fn decrypt(encrypted: &[u8], password: &[u8]) -> Result<Vec<u8>, StoreError> {
    let info = AnyRef::from_der(encrypted).and_then(|info| {
        info.sequence(|reader| {
            let algorithm: AlgorithmIdentifierRef<'_> = reader.decode()?;
            let data: &OctetStringRef = reader.decode()?;
            Ok((algorithm.oid, data.as_bytes()))
        })
    });
    let (_, data) = info.ok().filter(|(oid, _)| *oid == KEY_PROTECTOR).ok_or(CORRUPT)?;
    let (salt, rest) = data.split_first_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let (key, checksum) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let (mut key, mut pad) = (key.to_vec(), sha1(&[password, salt]));
    for block in key.chunks_mut(DIGEST_BYTES) {
        block.iter_mut().zip(pad.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
        pad = sha1(&[password, pad.as_ref()]);
    }
    let is_valid = sha1(&[password, &key]).as_ref() == checksum;
    is_valid.then_some(key).ok_or(StoreError::WrongKeyPassword)
}

fn sha1(parts: &[&[u8]]) -> Digest {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat())
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn entries<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, StoreError> {
    let (body, digest) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let entries = Reader(body).store().ok_or(CORRUPT)?;
    if password
        .is_some_and(|password| sha1(&[&utf16(password), DIGEST_SALT, body]).as_ref() != digest)
    {
        return Err(StoreError::WrongPassword);
    }
    Ok(entries)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn store(&mut self) -> Option<Vec<Entry<'a>>> {
        let (_magic, version, count) = (self.u32()?, self.u32()?, self.u32()?);
        let entries = (0..count).map(|_| self.entry(version)).collect::<Option<_>>()?;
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
        Some(Entry { encrypted_key, certificates: certificates.collect::<Option<_>>()? })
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
