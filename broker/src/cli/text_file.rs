//! Reading a small configuration file in whatever encoding an editor saved it.

use std::io::Read;
use std::path::Path;

use odeon_connect::MAX_REQUEST_BYTES;

use super::Failure;

/// Reads a file, or standard input for `-`.
#[expect(
    clippy::disallowed_methods,
    reason = "the file is the user's, and may be a pipe"
)]
pub(super) fn read(path: &Path) -> Result<String, Failure> {
    let failed = |error| Failure::usage(format!("failed to read {}: {error}", path.display()));
    let input: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(std::io::stdin()),
        false => Box::new(std::fs::File::open(path).map_err(failed)?),
    };
    let mut bytes = Vec::new();
    input
        .take(MAX_REQUEST_BYTES as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(failed)?;
    if bytes.len() > MAX_REQUEST_BYTES {
        return Err(Failure::usage(format!(
            "{} is larger than the limit of {MAX_REQUEST_BYTES} bytes",
            path.display()
        )));
    }
    Ok(decode(&bytes))
}

/// A byte order mark decides. Without one, text that is not UTF-8 is Latin-1, as Java reads properties files.
fn decode(bytes: &[u8]) -> String {
    let encoding = match bytes {
        [_, 0, ..] => encoding_rs::UTF_16LE,
        [0, _, ..] => encoding_rs::UTF_16BE,
        _ if str::from_utf8(bytes).is_ok() => encoding_rs::UTF_8,
        _ => encoding_rs::WINDOWS_1252,
    };
    encoding.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_common_encoding_gives_the_same_text() {
        let utf16 = |text: &str| {
            text.encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<_>>()
        };
        let files = [
            "a=é".into(),
            "\u{feff}a=é".into(),
            b"a=\xe9".to_vec(),
            utf16("\u{feff}a=é"),
            utf16("a=é"),
        ];
        for bytes in files {
            assert_eq!(decode(&bytes), "a=é", "{bytes:?}");
        }
    }
}
