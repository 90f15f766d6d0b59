//! Opens the files that a user names, and reads small text files in whatever encoding an editor saved them.

use std::io::Read;
use std::path::Path;

/// The largest configuration file.
const MAX_BYTES: usize = 1 << 20;

/// Opens a file, pipe or device, or standard input for `-`. Also returns the size of a regular file.
#[expect(clippy::disallowed_methods, reason = "the file is the user's, and may be a pipe")]
pub fn open(path: &Path) -> Result<(Box<dyn Read + Send>, Option<u64>), String> {
    if path == Path::new("-") {
        return Ok((Box::new(std::io::stdin()), None));
    }
    let file = std::fs::File::open(path).map_err(|error| unreadable(path, error))?;
    let metadata = file.metadata().map_err(|error| unreadable(path, error))?;
    if metadata.is_dir() {
        return Err(unreadable(path, "it is a directory"));
    }
    Ok((Box::new(file), metadata.is_file().then_some(metadata.len())))
}

fn unreadable(path: &Path, reason: impl std::fmt::Display) -> String {
    format!("cannot read {}: {reason}", path.display())
}

/// Reads the bytes of a configuration file.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    read_bytes_up_to(path, MAX_BYTES)
}

fn read_bytes_up_to(path: &Path, limit: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut input = open(path)?.0.take(limit as u64 + 1);
    input.read_to_end(&mut bytes).map_err(|error| unreadable(path, error))?;
    if bytes.len() > limit {
        return Err(format!("{} is larger than the limit of {limit} bytes", path.display()));
    }
    Ok(bytes)
}

/// Reads the text of a configuration file.
pub fn read(path: &Path) -> Result<String, String> {
    read_up_to(path, MAX_BYTES)
}

/// Reads the text of a file that has at most `limit` bytes.
pub fn read_up_to(path: &Path, limit: usize) -> Result<String, String> {
    let bytes = read_bytes_up_to(path, limit)?;
    if is_utf32(&bytes) {
        return Err(unreadable(path, "it is UTF-32 text; save it as UTF-8"));
    }
    let text = decode(&bytes);
    if text.contains('\0') {
        return Err(unreadable(path, "it contains zero bytes, so it is not a text file"));
    }
    Ok(text)
}

/// Whether text starts with a byte order mark of UTF-32.
pub fn is_utf32(start: &[u8]) -> bool {
    start.starts_with(b"\xff\xfe\0\0") || start.starts_with(b"\0\0\xfe\xff")
}

/// A byte order mark decides. Without one, text that is not UTF-8 is Latin-1, as Java reads properties files.
pub fn decode(bytes: &[u8]) -> String {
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
    fn an_endless_file_is_rejected_at_the_limit() {
        let error = read(Path::new("/dev/zero")).unwrap_err();
        assert_eq!(error, "/dev/zero is larger than the limit of 1048576 bytes");
    }

    #[test]
    fn every_common_encoding_gives_the_same_text() {
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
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
