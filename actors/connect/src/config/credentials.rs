//! HTTP Basic authentication of the REST API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use odeon_connect_data::ConfigError;
use odeon_kernel::{Disk, RealDisk};
use subtle::ConstantTimeEq;

const KEY: &str = "odeon.connect.rest.credentials.file";

/// Parses a file of `user:password` lines, and returns at least one pair. A line that starts with `#` is a comment.
///
/// # Errors
/// A line is malformed, or there is none. The text repeats nothing of the file.
pub fn parse_credentials(text: &str) -> Result<Vec<(&str, &str)>, String> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let mut pairs = Vec::new();
    for (line, number) in lines.zip(1..) {
        let (user, password) = line.split_once(':').unwrap_or_default();
        match (user.trim(), password.trim()) {
            _ if line.is_empty() || line.starts_with('#') => {}
            ("", _) | (_, "") => return Err(format!("line {number} is not user:password")),
            pair => pairs.push(pair),
        }
    }
    match pairs.is_empty() {
        true => Err("the file has no user:password line".to_owned()),
        false => Ok(pairs),
    }
}

/// The accepted `user:password` pairs.
pub(crate) struct Credentials(Vec<String>);

impl Credentials {
    pub(crate) fn read(path: &str) -> Result<Self, ConfigError> {
        let bytes =
            RealDisk.read(path.as_ref()).map_err(|error| ConfigError::invalid(KEY, path, error))?;
        Self::parse(&bytes).map_err(|reason| ConfigError::invalid(KEY, path, reason))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = str::from_utf8(bytes).map_err(|_| "the file is not UTF-8")?;
        let pairs = parse_credentials(text)?.into_iter();
        Ok(Self(pairs.map(|(user, password)| format!("{user}:{password}")).collect()))
    }

    /// Whether an `Authorization` header has one of the pairs.
    pub(crate) fn accepts(&self, header: Option<&str>) -> bool {
        let basic = header.and_then(|header| header.split_once(' '));
        let basic = basic.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
        let given = basic.and_then(|(_, pair)| STANDARD.decode(pair.trim()).ok());
        given.is_some_and(|given| self.0.iter().any(|pair| pair.as_bytes().ct_eq(&given).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_pair_is_accepted() {
        let credentials =
            Credentials::parse(b"\xEF\xBB\xBF# operators\r\nops: a:b\r\n\r\n").unwrap();
        let header = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
        assert!(credentials.accepts(Some(&header("ops:a:b"))));
        for wrong in [
            header("ops:a"),
            header("ops:"),
            header(""),
            "Bearer x".to_owned(),
            "Basic !".to_owned(),
        ] {
            assert!(!credentials.accepts(Some(&wrong)), "{wrong}");
        }
        assert!(!credentials.accepts(None));
    }

    #[test]
    fn a_file_without_a_usable_pair_is_rejected() {
        assert_eq!(
            Credentials::parse(b"a:b\nops:\n").err().unwrap(),
            "line 2 is not user:password"
        );
        assert_eq!(Credentials::parse(b"\n").err().unwrap(), "the file has no user:password line");
    }
}
