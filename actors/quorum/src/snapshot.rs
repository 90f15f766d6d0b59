//! Snapshots on disk: at most one is current, written whole before the log may be purged.
//!
//! ```text
//! DIR/%020d-%010d.snapshot    named by the last entry it covers and that entry's term
//!
//! snapshot := magic "ODNRSNAP" | meta length u32 LE | data length u64 LE
//!           | crc32 of meta and data u32 LE | meta (MessagePack map) | data
//! ```
//!
//! A snapshot is written to a temporary file, synced and renamed. Older ones are removed after the directory's sync.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::disk::{OpenMode, SharedDisk, SpaceReserve, is_out_of_space};
use odeon_kernel::{Blocking, locks};
use openraft::type_config::TypeConfigExt;

use crate::space::Space;
use crate::types::{LogId, SnapshotMeta, StoredSnapshotMeta, Types};

const MAGIC: &[u8; 8] = b"ODNRSNAP";
const HEAD_BYTES: usize = 24;
const SUFFIX: &str = ".snapshot";
/// The backoff of a snapshot that is waiting for disk space.
const SPACE_BACKOFF: Duration = Duration::from_secs(1);

/// The snapshots of one replica. Clones share them. All calls block.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotStore {
    disk: SharedDisk,
    dir: PathBuf,
    current: Arc<Mutex<Option<(SnapshotMeta, PathBuf)>>>,
    /// Changes with `current` locked.
    is_closed: Arc<AtomicBool>,
}

fn corrupt(path: &Path, what: &str) -> io::Error {
    let text = format!("the snapshot {} is corrupt: {what}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Fails unless a snapshot covers the purged entries. The state would otherwise silently lack them.
pub(crate) fn check_covers(
    dir: &Path,
    covered: Option<LogId>,
    purged: Option<LogId>,
) -> io::Result<()> {
    let Some(purged) = purged.filter(|purged| Some(*purged) > covered) else {
        return Ok(());
    };
    let text = format!(
        "{}: the log was purged up to entry {}, but the snapshot of those entries is missing or corrupt",
        dir.display(),
        purged.index
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, text))
}

/// Finds the snapshot that [`SnapshotStore::open`] would use, and checks that it covers `purged`. Changes no file.
pub(crate) fn verify(
    disk: &SharedDisk,
    dir: &Path,
    purged: Option<LogId>,
) -> io::Result<Option<(SnapshotMeta, Bytes)>> {
    let mut files = disk.read_dir(dir)?;
    files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let mut newest = None;
    for file in files.iter().filter(|file| file.name.ends_with(SUFFIX)) {
        match read(disk, &dir.join(&file.name)) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
            snapshot => newest = Some(snapshot?),
        }
    }
    check_covers(dir, newest.as_ref().and_then(|(meta, _)| meta.last_log_id), purged)?;
    Ok(newest)
}

impl SnapshotStore {
    /// Finds the newest intact snapshot in `dir`, and removes older and temporary files. A corrupt one is skipped and
    /// kept.
    pub(crate) fn open(disk: SharedDisk, dir: &Path) -> io::Result<Self> {
        disk.create_dir_all(dir)?;
        let mut names: Vec<String> =
            disk.read_dir(dir)?.into_iter().map(|entry| entry.name).collect();
        // The names are zero-padded, so this puts the newest snapshot first.
        names.sort_unstable();
        names.reverse();
        let mut current = None;
        for name in names {
            let path = dir.join(&name);
            if name.ends_with(".snapshot.tmp") {
                disk.remove_file(&path)?;
            }
            if !name.ends_with(SUFFIX) {
                continue;
            }
            if current.is_some() {
                disk.remove_file(&path)?;
                continue;
            }
            match read(&disk, &path) {
                Ok((meta, _)) => current = Some((meta, path)),
                // The log may still have its entries. If it does not, `check_covers` fails the start.
                Err(error) => tracing::error!(%error, "ignoring an unusable metadata snapshot"),
            }
        }
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            current: Arc::new(Mutex::new(current)),
            is_closed: Arc::default(),
        })
    }

    /// Waits for a write in progress and rejects later ones, because another replica may open the directory next.
    pub(crate) fn close(&self) {
        let _write_lock = self.current();
        self.is_closed.store(true, Ordering::Relaxed);
    }

    fn current(&self) -> MutexGuard<'_, Option<(SnapshotMeta, PathBuf)>> {
        locks::lock(&self.current)
    }

    /// The last entry that the current snapshot covers.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.current().as_ref().and_then(|(meta, _)| meta.last_log_id)
    }

    /// Reads the current snapshot.
    pub(crate) fn load(&self) -> io::Result<Option<(SnapshotMeta, Bytes)>> {
        // Held over the read, so that the file is not replaced meanwhile.
        let current = self.current();
        let Some((_, path)) = current.as_ref() else {
            return Ok(None);
        };
        read(&self.disk, path).map(Some)
    }

    /// Makes a snapshot the current one; durable on return. An older one than the current one is
    /// dropped.
    pub(crate) fn save(&self, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
        let mut current = self.current();
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(io::Error::other("the replica has stopped"));
        }
        // A local snapshot is built in the background, and a newer one from the leader may be installed meanwhile.
        if current.as_ref().is_some_and(|(newest, _)| newest.last_log_id > meta.last_log_id) {
            return Ok(());
        }
        let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
        let path = self.dir.join(format!("{index:020}-{term:010}{SUFFIX}"));
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        if self.disk.exists(&temporary) {
            self.disk.remove_file(&temporary)?;
        }
        let meta_bytes =
            rmp_serde::to_vec_named(&StoredSnapshotMeta::from(meta)).map_err(io::Error::other)?;
        let head = head(&meta_bytes, data)?;
        let file = self.disk.open(&temporary, OpenMode::CreateNew)?;
        let slices = [IoSlice::new(&head), IoSlice::new(&meta_bytes), IoSlice::new(data)];
        if let Err(error) = file.write_all_at(&slices, 0).and_then(|()| file.sync_data()) {
            // The log may need the space.
            let _ = self.disk.remove_file(&temporary);
            return Err(error);
        }
        self.disk.rename(&temporary, &path)?;
        self.disk.sync_dir(&self.dir)?;
        let older = current.replace((meta.clone(), path.clone()));
        if let Some((_, old_path)) = older
            && old_path != path
        {
            self.disk.remove_file(&old_path)?;
        }
        Ok(())
    }

    /// Like [`SnapshotStore::save`], but waits while the disk is full. Runs the I/O on `blocking`.
    pub(crate) async fn save_when_there_is_space(
        &self,
        space: &Arc<Space>,
        blocking: Blocking,
        meta: &SnapshotMeta,
        data: &Bytes,
    ) -> io::Result<()> {
        let mut is_reported = false;
        loop {
            let (store, shared, meta, data) =
                (self.clone(), space.clone(), meta.clone(), data.clone());
            let save = move || {
                // An attempt that cannot succeed would only take the remaining space from others for a while.
                let free = store.disk.space_bytes(&store.dir).map_or(u64::MAX, |(free, _)| free);
                if data.len() as u64 > free.saturating_add(SpaceReserve::MAX_BYTES) {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                shared.reserve.retry(is_out_of_space, || store.save(&meta, &data))
            };
            match blocking.run(save).await {
                Err(error) if space.may_wait(&error) => {
                    if !std::mem::replace(&mut is_reported, true) {
                        tracing::warn!(
                            dir = %self.dir.display(),
                            %error,
                            "metadata snapshot is postponed until there is disk space"
                        );
                    }
                    Types::sleep(SPACE_BACKOFF).await;
                }
                other => return other,
            }
        }
    }
}

fn head(meta: &[u8], data: &[u8]) -> io::Result<[u8; HEAD_BYTES]> {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(meta);
    hasher.update(data);
    let meta_len = u32::try_from(meta.len()).map_err(io::Error::other)?;
    let mut head = Vec::with_capacity(HEAD_BYTES);
    head.extend_from_slice(MAGIC);
    head.extend_from_slice(&meta_len.to_le_bytes());
    head.extend_from_slice(&(data.len() as u64).to_le_bytes());
    head.extend_from_slice(&hasher.finalize().to_le_bytes());
    head.try_into().map_err(|_| io::Error::other("a snapshot's head has one size"))
}

fn read(disk: &SharedDisk, path: &Path) -> io::Result<(SnapshotMeta, Bytes)> {
    let bytes = Bytes::from(disk.read(path)?);
    let wrong = |what: &str| corrupt(path, what);
    let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| wrong("wrong magic bytes"))?;
    let (meta_len, rest) =
        rest.split_first_chunk::<4>().ok_or_else(|| wrong("the file is truncated"))?;
    let (data_len, rest) =
        rest.split_first_chunk::<8>().ok_or_else(|| wrong("the file is truncated"))?;
    let (sum, rest) =
        rest.split_first_chunk::<4>().ok_or_else(|| wrong("the file is truncated"))?;
    let meta_len = u32::from_le_bytes(*meta_len) as usize;
    let expected = u64::from_le_bytes(*data_len).checked_add(meta_len as u64);
    if expected != Some(rest.len() as u64) {
        return Err(wrong("wrong length"));
    }
    if crc32fast::hash(rest) != u32::from_le_bytes(*sum) {
        return Err(wrong("checksum mismatch"));
    }
    let meta_bytes = rest.get(..meta_len).ok_or_else(|| wrong("the file is truncated"))?;
    let stored: StoredSnapshotMeta =
        rmp_serde::from_slice(meta_bytes).map_err(|error| wrong(&error.to_string()))?;
    let meta = SnapshotMeta::try_from(stored).map_err(|error| wrong(&error))?;
    Ok((meta, bytes.slice(HEAD_BYTES + meta_len..)))
}
