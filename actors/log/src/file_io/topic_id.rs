//! Writing the topic id of a partition directory to its `partition.metadata`.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use odeon_kernel::disk::{DiskFile, OpenMode, SharedDisk};
use odeon_model::Uuid;

use crate::error::{At, Result};
use crate::file_io::files::empty;
use crate::format::checkpoint::{PARTITION_METADATA, topic_id_text};

/// Creates a partition directory with its topic id. The calls for one log directory must not overlap.
///
/// The file is moved in from the log directory, so one sync of that makes its name durable for all new logs. A power
/// loss can then tear the file, but cannot leave a directory that looks emptied.
pub(crate) fn create_folder(disk: &SharedDisk, folder: &Path, topic_id: Uuid) -> Result<()> {
    if disk.exists(folder) {
        // It may be a link to another file system, which a rename cannot reach.
        write_topic_id(disk, folder, topic_id)?;
        return disk.sync_dir(folder).at("syncing", folder);
    }
    disk.create_dir_all(folder).at("creating", folder)?;
    let staged = folder.with_file_name("partition.metadata.tmp");
    if disk.exists(&staged) {
        // A crash left it. If it were rewritten, a power loss could bring back its old topic id under the new name.
        disk.remove_file(&staged).at("removing", &staged)?;
    }
    write_to(disk, &staged, topic_id)?;
    disk.rename(&staged, &folder.join(PARTITION_METADATA)).at("renaming", &staged)
}

/// Writes a partition directory's topic id. It is durable once the file and the directory are synced.
pub(crate) fn write_topic_id(
    disk: &SharedDisk,
    folder: &Path,
    topic_id: Uuid,
) -> Result<Arc<dyn DiskFile>> {
    write_to(disk, &folder.join(PARTITION_METADATA), topic_id)
}

fn write_to(disk: &SharedDisk, path: &Path, topic_id: Uuid) -> Result<Arc<dyn DiskFile>> {
    let text = topic_id_text(topic_id);
    let file = disk.open(path, OpenMode::Create).at("creating", path)?;
    empty(&*file, path)?;
    file.write_all_at(&[IoSlice::new(text.as_bytes())], 0).at("writing", path)?;
    Ok(file)
}
