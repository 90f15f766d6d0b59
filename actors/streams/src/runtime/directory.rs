//! An instance's directory, which holds its id and its tasks' files.
//!
//! If the directory is deleted, open files stay usable, and the instance claims a new one before it opens another.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use odeon_kernel::disk::DirLock;
use odeon_kernel::{Seams, SharedDisk, locks};

use crate::Error;

/// The most instances of one application that can share a state directory.
const MAX_INSTANCES: usize = 256;

const ID_FILE: &str = "instance-id";
const LOCK_FILE: &str = "lock";

/// `STATE_DIR/APPLICATION/N`, locked for as long as this exists.
#[derive(Debug)]
pub(super) struct StateDirectory {
    disk: SharedDisk,
    parent: PathBuf,
    instance_id: String,
    claim: Mutex<Claim>,
}

#[derive(Debug)]
struct Claim {
    path: PathBuf,
    _lock: Box<dyn DirLock>,
}

/// The user's directory for state that outlives a reboot.
pub(super) fn user_state_home() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    named
        .filter(|path| path.is_absolute())
        .or_else(|| Some(std::env::home_dir()?.join(".local/state")))
}

fn read_id(disk: &SharedDisk, directory: &Path) -> io::Result<Option<String>> {
    let path = directory.join(ID_FILE);
    if !disk.exists(&path) {
        return Ok(None);
    }
    let id = String::from_utf8_lossy(disk.read(&path)?.trim_ascii()).into_owned();
    Ok(Some(id).filter(|id| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit())))
}

/// Locks the first free directory whose id is acceptable, and returns that id. A directory without one gets `new_id`.
fn claim_first(
    disk: &SharedDisk,
    parent: &Path,
    new_id: &dyn Fn() -> String,
    accepts: &dyn Fn(&str) -> bool,
) -> io::Result<(Claim, String)> {
    for number in 0..MAX_INSTANCES {
        let path = parent.join(number.to_string());
        disk.create_dir_all(&path)?;
        let lock = match disk.lock(&path.join(LOCK_FILE)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
            lock => lock?,
        };
        disk.make_private(&path)?;
        let id = match read_id(disk, &path)? {
            Some(id) if accepts(&id) => id,
            Some(_) => continue,
            None => {
                let id = new_id();
                disk.write_atomic(&path.join(ID_FILE), format!("{id}\n").as_bytes())?;
                // Some may be unreadable. A directory that a power loss removes only costs a restore.
                parent.ancestors().for_each(|ancestor| drop(disk.sync_dir(ancestor)));
                id
            }
        };
        return Ok((Claim { path, _lock: lock }, id));
    }
    Err(io::Error::other(format!("{MAX_INSTANCES} instances are using it")))
}

impl StateDirectory {
    /// Takes the first directory of the application that no other instance is using. Blocks.
    pub(super) fn claim(seams: &Seams, root: &Path, application: &str) -> Result<Self, Error> {
        let (disk, parent) = (SharedDisk::clone(&seams.disk), root.join(application));
        let new_id = || format!("{:016x}", seams.rng.next_u64());
        let (claim, instance_id) =
            claim_first(&disk, &parent, &new_id, &|_| true).map_err(|error| {
                Error::Runtime(format!("cannot use state directory {}: {error}", parent.display()))
            })?;
        Ok(Self { disk, parent, instance_id, claim: claim.into() })
    }

    /// Takes a directory under `home`, unless the application has state in the temporary directory. Blocks.
    pub(super) fn claim_default(
        seams: &Seams,
        home: Option<PathBuf>,
        application: &str,
    ) -> Result<Self, Error> {
        let temporary = std::env::temp_dir().join("odeon-streams");
        if let Some(home) = home.filter(|_| !seams.disk.exists(&temporary.join(application))) {
            match Self::claim(seams, &home.join("odeon-streams"), application) {
                Err(error) => {
                    tracing::warn!(application, %error, "the default state directory is unusable")
                }
                claimed => return claimed,
            }
        }
        tracing::warn!(
            application,
            directory = %temporary.display(),
            "keeping state in the temporary directory, which the system may clean; set `Config::state_dir`"
        );
        Self::claim(seams, &temporary, application)
    }

    /// Claims a directory again if this one was deleted. Another instance may have its number by now. Blocks.
    pub(super) fn ensure(&self) -> io::Result<()> {
        let (mut claim, own) = (locks::lock(&self.claim), &self.instance_id);
        if read_id(&self.disk, &claim.path)?.as_ref() != Some(own) {
            let directory = claim.path.display();
            tracing::warn!(%directory, "the state directory was deleted; tasks will restore their state from Kafka");
            *claim = claim_first(&self.disk, &self.parent, &|| own.clone(), &|id| id == own)?.0;
        }
        Ok(())
    }

    pub(super) fn disk(&self) -> &SharedDisk {
        &self.disk
    }

    pub(super) fn path(&self) -> PathBuf {
        locks::lock(&self.claim).path.clone()
    }

    /// Identifies the instance across restarts: in its group, and in its transactional id.
    pub(super) fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Deletes the files of tasks that the topology no longer has. Blocks.
    pub(super) fn delete_other_tasks(&self, is_known: impl Fn(&str) -> bool) -> io::Result<()> {
        self.ensure()?;
        for entry in self.disk.read_dir(&self.path())? {
            if let Some((task, "redb" | "runs")) = entry.name.rsplit_once('.')
                && !is_known(task)
            {
                self.disk.remove_file(&self.path().join(&entry.name))?;
            }
        }
        Ok(())
    }
}
