//! The subject, names and dates of a certificate.

use std::net::IpAddr;

use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

use crate::subject;

pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// The subject, names and dates of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The subject as Java writes it (RFC 2253), such as `CN=alice,O=Example\, Inc.,C=DE`.
    pub subject: String,
    /// The most specific common name (CN) of the subject.
    pub common_name: Option<String>,
    /// The DNS names among the subject alternative names, in lower case.
    pub dns_names: Vec<String>,
    /// The IP addresses among the subject alternative names.
    pub addresses: Vec<IpAddr>,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end of the validity period, in seconds since the Unix epoch.
    pub not_after: i64,
}

impl CertificateInfo {
    /// Reads a certificate in DER. Returns `None` if it is malformed. The signature is not checked.
    pub fn read(der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        let common_name = certificate.subject().iter_common_name().last();
        let mut info = Self {
            subject: subject::rfc2253(certificate.subject())?,
            common_name: common_name.and_then(|name| subject::text(name.attr_value())),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
        };
        let names = certificate.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match *name {
                GeneralName::DNSName(name) => info.dns_names.push(name.to_ascii_lowercase()),
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    info.addresses.extend(v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)));
                }
                _ => {}
            }
        }
        Some(info)
    }

    /// Returns whether the certificate is valid for a host name or IP address. As in Java, the common name counts as
    /// a host name if the certificate has no DNS names.
    pub fn covers(&self, host: &str) -> bool {
        if let Ok(address) = host.parse::<IpAddr>() {
            return self.addresses.contains(&address);
        }
        let host = host.trim_end_matches('.');
        let matches = |name: &String| match (name.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, rest))) => {
                domain.contains('.') && domain.eq_ignore_ascii_case(rest)
            }
            _ => name.eq_ignore_ascii_case(host),
        };
        match self.dns_names.is_empty() {
            true => self.common_name.iter().any(matches),
            false => self.dns_names.iter().any(matches),
        }
    }

    /// Returns the DNS names and IP addresses among the subject alternative names.
    pub fn alternative_names(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        self.dns_names.iter().cloned().chain(addresses).collect()
    }
}

/// Formats seconds since the Unix epoch as in `2031-05-17T09:30:00Z`.
pub fn format_time(seconds: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(seconds) else {
        return seconds.to_string();
    };
    let time = time.to_datetime();
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}
