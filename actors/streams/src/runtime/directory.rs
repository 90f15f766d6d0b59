//! An instance's directory, which holds its id and its tasks' files.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use odeon_kernel::disk::DirLock;
use odeon_kernel::{Seams, SharedDisk};

use crate::Error;

/// The most instances of one application that can share a state directory.
const MAX_INSTANCES: usize = 256;

/// `STATE_DIR/APPLICATION/N`, locked for as long as this exists.
#[derive(Debug)]
pub(super) struct StateDirectory {
    disk: SharedDisk,
    path: PathBuf,
    instance_id: String,
    _lock: Box<dyn DirLock>,
}

impl StateDirectory {
    /// Takes the first directory of the application that no other instance is using. Blocks.
    pub(super) fn claim(seams: &Seams, root: &Path, application: &str) -> Result<Self, Error> {
        let parent = root.join(application);
        let failed = |reason: String| {
            Error::Runtime(format!(
                "cannot use state directory {}: {reason}",
                parent.display()
            ))
        };
        for number in 0..MAX_INSTANCES {
            match Self::open(seams, &parent, number) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                opened => return opened.map_err(|error| failed(error.to_string())),
            }
        }
        Err(failed(format!("{MAX_INSTANCES} instances are using it")))
    }

    fn open(seams: &Seams, parent: &Path, number: usize) -> io::Result<Self> {
        let (disk, path) = (
            SharedDisk::clone(&seams.disk),
            parent.join(number.to_string()),
        );
        disk.create_dir_all(&path)?;
        let lock = disk.lock(&path.join("lock"))?;
        disk.make_private(&path)?;
        let id_path = path.join("instance-id");
        let stored = if disk.exists(&id_path) {
            disk.read(&id_path)?
        } else {
            Vec::new()
        };
        let instance_id = match str::from_utf8(stored.trim_ascii()) {
            Ok(id) if id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                id.to_owned()
            }
            _ => {
                let id = format!("{:016x}", seams.rng.next_u64());
                disk.write_atomic(&id_path, format!("{id}\n").as_bytes())?;
                // Some may be unreadable. A directory that a power loss removes only costs a restore.
                parent
                    .ancestors()
                    .for_each(|ancestor| drop(disk.sync_dir(ancestor)));
                id
            }
        };
        Ok(Self {
            disk,
            path,
            instance_id,
            _lock: lock,
        })
    }

    pub(super) fn disk(&self) -> &SharedDisk {
        &self.disk
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Identifies the instance across restarts: in its group, and in its transactional id.
    pub(super) fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Deletes the files of tasks that the topology no longer has. Blocks.
    pub(super) fn delete_other_tasks(&self, is_known: impl Fn(&str) -> bool) -> io::Result<()> {
        for entry in self.disk.read_dir(&self.path)? {
            if let Some((task, "redb" | "runs")) = entry.name.rsplit_once('.')
                && !is_known(task)
            {
                self.disk.remove_file(&self.path.join(&entry.name))?;
            }
        }
        Ok(())
    }
}
