//! Accepts certificates whose policy extensions are critical, which `rustls` rejects.
//!
//! Like Java and OpenSSL by default, Odeon accepts any policy and requires none. By RFC 5280, 6.1, policies can then
//! invalidate a chain only through `requireExplicitPolicy`, so a critical extension with that field stays rejected.
//!
//! `rustls` gets a copy of each certificate in which the critical flags of the other policy extensions are false, and
//! signature algorithms that set those flags again. No other byte differs, so all its checks apply to what was signed.

use std::sync::LazyLock;

use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::prelude::{FromDer, ParsedExtension, TbsCertificate, X509Extension};

use crate::certificate::parse;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// DER's encodings of a boolean.
const TRUE: [u8; 3] = [1, 1, 0xff];
const FALSE: [u8; 3] = [1, 1, 0];

/// Returns a copy of a certificate whose policy extensions are not critical. Verify it with [`algorithms`].
pub(crate) fn non_critical(der: &CertificateDer<'_>) -> CertificateDer<'static> {
    let changed =
        parse(der).and_then(|parsed| replace_flags(der, parsed.extensions(), TRUE, FALSE));
    changed.unwrap_or_else(|| der.to_vec()).into()
}

/// Returns the algorithms for the signatures of certificates.
pub(crate) fn algorithms() -> &'static [Algorithm] {
    static RESTORING: LazyLock<Vec<Restoring>> = LazyLock::new(|| {
        let all = aws_lc_rs::default_provider().signature_verification_algorithms.all;
        all.iter().copied().map(Restoring).collect()
    });
    static ALL: LazyLock<Vec<Algorithm>> =
        LazyLock::new(|| RESTORING.iter().map(|one| -> Algorithm { one }).collect());
    &ALL
}

fn is_satisfied(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::PolicyMappings(_)
        | ParsedExtension::InhibitAnyPolicy(_) => true,
        ParsedExtension::PolicyConstraints(constraints) => {
            constraints.require_explicit_policy.is_none()
        }
        _ => false,
    }
}

/// Changes the flags of the policy extensions, which were parsed from `der`. Returns `None` if no flag is `from`.
fn replace_flags(
    der: &[u8],
    extensions: &[X509Extension<'_>],
    from: [u8; 3],
    to: [u8; 3],
) -> Option<Vec<u8>> {
    let mut copy = None;
    for extension in extensions.iter().filter(|one| is_satisfied(one)) {
        // The flag precedes the tag and the length of the value.
        let header_bytes = match extension.value.len() {
            0..0x80 => 2,
            0x80..0x100 => 3,
            _ => 4,
        };
        let value_start = extension.value.as_ptr().addr().checked_sub(der.as_ptr().addr())?;
        let start = value_start.checked_sub(header_bytes + from.len())?;
        let flag = start..start + from.len();
        if der.get(flag.clone())? == from {
            copy.get_or_insert_with(|| der.to_vec())[flag].copy_from_slice(&to);
        }
    }
    copy
}

/// An algorithm that also accepts the signature of a certificate as it was before [`non_critical`].
#[derive(Debug)]
struct Restoring(Algorithm);

impl SignatureVerificationAlgorithm for Restoring {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        self.0.verify_signature(key, message, signature).or_else(|invalid| {
            let (_, parsed) = TbsCertificate::from_der(message).map_err(|_| invalid)?;
            let signed = replace_flags(message, parsed.extensions(), FALSE, TRUE).ok_or(invalid)?;
            self.0.verify_signature(key, &signed, signature)
        })
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
