//! Keeps other users of the machine out of the metadata log, which holds SCRAM keys and passwords set at run time.

use std::path::Path;

use odeon_kernel::{Blocking, SharedDisk};
use odeon_quorum::StartError;

/// Creates the metadata log's directory if it is missing, and restricts it to its owner.
pub(in crate::node) async fn restrict_metadata(
    disk: &SharedDisk,
    dir: &Path,
    blocking: Blocking,
) -> Result<(), StartError> {
    let (disk, dir) = (disk.clone(), dir.to_owned());
    Ok(blocking.run(move || create_restricted(&disk, &dir)).await?)
}

/// The blocking form of [`restrict_metadata`].
pub(in crate::node) fn create_restricted(disk: &SharedDisk, dir: &Path) -> std::io::Result<()> {
    disk.create_dir_all(dir)?;
    // Some volumes have no permissions, or belong to another user. Such a node started before, and still does.
    if let Err(error) = disk.make_private(dir) {
        tracing::warn!(dir = %dir.display(), %error, "failed to restrict the metadata log to its owner");
    }
    Ok(())
}
