//! Recognizes the start of a handshake, and explains a failed one.

use std::io;

use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use crate::format_time;

/// Returns the size of the handshake record that `start` begins, with its header. Returns `None` if `start` is shorter
/// than the header of 5 bytes, or is not TLS.
pub fn first_record_bytes(start: &[u8]) -> Option<usize> {
    match *start {
        [0x16, 0x03, _, high, low, ..] => Some(5 + usize::from(u16::from_be_bytes([high, low]))),
        _ => None,
    }
}

/// Returns whether `record` is a whole `ClientHello` that offers `protocol` by ALPN.
pub fn offers_protocol(mut record: &[u8], protocol: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    while !record.is_empty() && acceptor.read_tls(&mut record).is_ok_and(|read| read > 0) {}
    let Ok(Some(accepted)) = acceptor.accept() else {
        return false;
    };
    let hello = accepted.client_hello();
    hello.alpn().is_some_and(|mut offered| offered.any(|one| one == protocol))
}

/// Explains why a handshake failed, for a log. Returns `None` if the connection merely closed or broke.
pub fn explain_failure(error: &io::Error) -> Option<String> {
    let date = |time: &UnixTime| format_time(time.as_secs().try_into().unwrap_or(i64::MAX));
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "the peer sent plaintext to a TLS port; its security.protocol must be SSL or SASL_SSL".to_owned()
        }
        Error::NoCertificatesPresented => "the peer presented no certificate, but one is required".to_owned(),
        Error::InvalidCertificate(problem) => match problem {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                "the peer's certificate was not issued by an authority in the trust store".to_owned()
            }
            CertificateError::ExpiredContext { not_after, .. } => {
                format!("the peer's certificate expired at {}", date(not_after))
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                format!("the peer's certificate is not valid before {}", date(not_before))
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                "the extended key usage of the peer's certificate does not allow its role, client or server".to_owned()
            }
            CertificateError::NotValidForNameContext { expected, presented } => {
                format!("the peer's certificate is for {presented:?}, not for {}", expected.to_str())
            }
            other => format!("the peer's certificate is invalid: {other}"),
        },
        Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired),
        ) => format!(
            "the peer rejected this node's certificate ({alert:?}); check the peer's trust store, and the \
             certificate's host names and dates"
        ),
        Error::PeerIncompatible(detail) => {
            format!("the peer supports none of the enabled TLS versions or cipher suites ({detail:?})")
        }
        other => other.to_string(),
    })
}
