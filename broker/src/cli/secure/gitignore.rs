//! Keeps the secrets that `odeon secure` writes out of any Git repository that contains their directory.

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use crate::cli::{Failure, text_file};

/// The rules for a directory that the command creates.
const EVERYTHING: &str =
    "# Created by `odeon secure`. This directory holds keys and passwords.\n*\n";
/// The rules for any other directory, which may hold the user's files too.
const SECRETS: &str = "# Keys and passwords from `odeon secure`.
/ca.key
/admin.properties
/admin.librdkafka.conf
/node-*/server.properties
/node-*/keystore.pem
/node-*/cluster.secret
/issued/*.pem
/issued/*.properties
";

/// Creates `dir` if it is missing, and makes its `.gitignore` cover the secrets. Existing rules stay.
pub(super) fn protect(dir: &Path) -> Result<(), Failure> {
    let path = dir.join(".gitignore");
    let existing = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_file() => text_file::read(&path)?,
        // Git does not follow a symbolic link there.
        Ok(_) => {
            return Err(Failure::new(format!(
                "{} is not a regular file, so it cannot keep the keys out of Git; nothing was written",
                path.display()
            )));
        }
        Err(_) => String::new(),
    };
    // In Git, the last matching rule decides.
    if existing.ends_with(EVERYTHING) || existing.ends_with(SECRETS) {
        return Ok(());
    }
    let rules = if dir.exists() { SECRETS } else { EVERYTHING };
    let separator = if existing.is_empty() { "" } else { "\n" };
    let append = || {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut file = OpenOptions::new().append(true).create(true).open(&path)?;
        file.write_all(format!("{separator}{rules}").as_bytes())?;
        file.sync_all()
    };
    append().map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))
}
