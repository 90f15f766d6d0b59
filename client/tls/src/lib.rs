//! Key stores, certificates and TLS configuration for Odeon and its client.
//!
//! The crate opens no socket and reads no clock. It turns Kafka's `ssl.*` properties into `rustls` configurations:
//!
//! ```text
//! properties --> TlsSettings --> StoreFiles --> TlsContext --> rustls ServerConfig, ClientConfig
//! ```
//!
//! | Task | Type |
//! |---|---|
//! | Select the properties of a listener or a client | [`TlsSettings`] |
//! | Read PEM, PKCS#12 and JKS stores | [`KeyStore`], [`TrustStore`] |
//! | Build `rustls` configurations | [`TlsContext`] |
//! | Read a certificate's subject, names and dates | [`CertificateInfo`] |
//! | Apply `ssl.principal.mapping.rules` | [`PrincipalMapper`] |
//! | Create a certificate authority and issue certificates | `Authority`, with the feature `authority` |

#[cfg(any(test, feature = "authority"))]
mod authority;
mod certificate;
mod context;
mod error;
mod handshake;
#[doc(hidden)]
pub mod java_regex;
mod mapping;
mod policies;
mod settings;
mod store;
mod subject;
mod suites;
#[cfg(test)]
mod tests;
mod verify;

#[cfg(any(test, feature = "authority"))]
pub use authority::{Authority, Issued, Usage};
pub use certificate::{CertificateInfo, format_time};
pub use context::{ClientAuth, TlsContext};
pub use error::{StoreError, TlsError};
pub use handshake::{explain_failure, first_record_bytes, offers_protocol};
pub use mapping::PrincipalMapper;
pub use settings::{StoreFiles, TlsSettings};
pub use store::{KeyStore, MAX_STORE_BYTES, TrustStore, pem};
pub use tokio_rustls::rustls;
