//! Errors of stores and settings. None of them contains a password or a part of a file.

use std::fmt;

/// Why a key store or trust store cannot be loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The store is larger than [`MAX_STORE_BYTES`](crate::MAX_STORE_BYTES).
    TooLarge,
    /// The store is not PEM, PKCS#12 or JKS.
    UnknownFormat,
    /// The store, whose format is named, is truncated or corrupt.
    Corrupt(&'static str),
    /// The store uses a feature that is not supported. The text names it and says what to do.
    Unsupported(&'static str),
    /// The store's password is wrong or missing.
    WrongPassword,
    /// The private key's password is wrong or missing.
    WrongKeyPassword,
    /// The store contains no private key.
    NoKey,
    /// The store contains no certificate.
    NoCertificate,
    /// No certificate in the store belongs to the private key.
    KeyMismatch,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge => {
                write!(f, "the store is larger than {} MiB", crate::MAX_STORE_BYTES >> 20)
            }
            Self::UnknownFormat => f.write_str("the store is not in PEM, PKCS#12 or JKS format"),
            Self::Corrupt(format) => write!(f, "the {format} data is truncated or corrupt"),
            Self::Unsupported(text) => f.write_str(text),
            Self::WrongPassword => f.write_str("the store's password is wrong or missing"),
            Self::WrongKeyPassword => {
                f.write_str("the private key's password (ssl.key.password) is wrong or missing")
            }
            Self::NoKey => f.write_str("the store contains no private key"),
            Self::NoCertificate => f.write_str("the store contains no certificate"),
            Self::KeyMismatch => f.write_str("the private key and the certificate do not match"),
        }
    }
}

impl std::error::Error for StoreError {}

/// Why TLS settings cannot be used. The message names the property and, if there is one, the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsError(String);

impl TlsError {
    /// `subject` is a property's name, or `name=value` if the value is not secret.
    pub(crate) fn new(subject: impl fmt::Display, problem: impl fmt::Display) -> Self {
        Self(format!("{subject}: {problem}"))
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}
