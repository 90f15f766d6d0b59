//! PEM text (RFC 7468). Line breaks are optional, because the continued lines of a properties file arrive as one
//! line.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::{Certificate, MAX_STORE_BYTES, pkcs12};
use crate::StoreError;

const BEGIN: &str = "-----BEGIN ";
const CORRUPT: StoreError = StoreError::Corrupt("PEM");

pub(super) fn is_pem(bytes: &[u8]) -> bool {
    bytes.windows(BEGIN.len()).any(|window| window == BEGIN.as_bytes())
}

/// Returns the label and content of each section whose label is `wanted`. Text between sections is ignored.
///
/// # Errors
/// The text is too large, a section has no end, or a wanted section is not Base64.
pub fn sections(
    bytes: &[u8],
    wanted: impl Fn(&str) -> bool,
) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    if bytes.len() > MAX_STORE_BYTES {
        return Err(StoreError::TooLarge);
    }
    let mut found = Vec::new();
    for section in String::from_utf8_lossy(bytes).split(BEGIN).skip(1) {
        let (label, rest) = section.split_once("-----").ok_or(CORRUPT)?;
        let (body, end) = rest.split_once("-----END ").ok_or(CORRUPT)?;
        if !end.strip_prefix(label).is_some_and(|rest| rest.starts_with("-----")) {
            return Err(CORRUPT);
        }
        if !wanted(label) {
            continue;
        }
        if body.contains("Proc-Type:") {
            return Err(StoreError::Unsupported(
                "OpenSSL's traditional key encryption is not supported; convert the key with `openssl pkcs8 -topk8`",
            ));
        }
        let base64: String = body.split_whitespace().collect();
        found.push((label.to_owned(), STANDARD.decode(base64).map_err(|_| CORRUPT)?));
    }
    Ok(found)
}

pub(super) fn certificates(bytes: &[u8]) -> Result<Vec<Certificate>, StoreError> {
    let found = sections(bytes, |label| matches!(label, "CERTIFICATE" | "X509 CERTIFICATE"))?;
    Ok(found.into_iter().map(|(_, der)| der.into()).collect())
}

pub(super) fn private_key(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, StoreError> {
    let found = sections(bytes, |label| label.ends_with("PRIVATE KEY"))?;
    let (label, der) = found.into_iter().next().ok_or(StoreError::NoKey)?;
    Ok(match label.as_str() {
        "ENCRYPTED PRIVATE KEY" => pkcs12::decrypt_key(&der, password)?,
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
        _ => PrivateKeyDer::Pkcs8(der.into()),
    })
}

/// Returns one PEM section.
pub fn encode(label: &str, content: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines: String = content.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("{BEGIN}{label}-----\n{lines}-----END {label}-----\n")
}

pub(super) fn encode_certificates(certificates: &[Certificate]) -> String {
    certificates.iter().map(|der| encode("CERTIFICATE", der)).collect()
}
