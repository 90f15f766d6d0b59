//! Reads the files that a user names. A file that cannot be read is a usage error.

use std::io::Read;
use std::path::Path;

use odeon_connect::process::text_file;
pub(super) use odeon_connect::process::text_file::decode;

use super::Failure;

pub(super) fn open(path: &Path) -> Result<(Box<dyn Read + Send>, Option<u64>), Failure> {
    text_file::open(path).map_err(Failure::usage)
}

pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    text_file::read_bytes(path).map_err(Failure::usage)
}

pub(super) fn read(path: &Path) -> Result<String, Failure> {
    text_file::read(path).map_err(Failure::usage)
}

pub(super) fn read_up_to(path: &Path, limit: usize) -> Result<String, Failure> {
    text_file::read_up_to(path, limit).map_err(Failure::usage)
}
