//! Writing the topic id of a partition directory to its `partition.metadata`.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use odeon_kernel::disk::{DiskFile, OpenMode, SharedDisk};
use odeon_model::Uuid;

use crate::error::{At, Result};
use crate::file_io::files::empty;
use crate::format::checkpoint::{PARTITION_METADATA, topic_id_text};

/// Writes a partition directory's topic id. It is durable once the file and the directory are synced.
pub(crate) fn write_topic_id(
    disk: &SharedDisk,
    folder: &Path,
    topic_id: Uuid,
) -> Result<Arc<dyn DiskFile>> {
    let path = folder.join(PARTITION_METADATA);
    let text = topic_id_text(topic_id);
    let file = disk.open(&path, OpenMode::Create).at("creating", &path)?;
    empty(&*file, &path)?;
    file.write_all_at(&[IoSlice::new(text.as_bytes())], 0).at("writing", &path)?;
    Ok(file)
}
