//! Brings the followed files up to date with the directories.
//!
//! Files can be rotated during a scan. So the directories are listed before and after the files are examined, and a
//! family that differs between the two lists is neither changed nor read until the next scan.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use super::copies::{Change, Finding};
use super::listing::{self, Entry, Listing, Stamp};
use super::rewrites::Content;
use super::{FileSource, Followed, Now};

/// How long positions are kept when their whole directory is missing, as it is while a volume is not mounted.
const KEEP_WITHOUT_DIRECTORY: Duration = Duration::from_secs(600);
/// A pass that moves or deletes a position is followed by another, which picks up the files that this has freed.
const MAX_PASSES: usize = 4;

/// The files of the directories that one listing has searched, by inode.
type Directories = HashMap<PathBuf, HashMap<u64, (PathBuf, Stamp)>>;

impl FileSource {
    /// Updates the files and queues the families with unread data. Returns the number of entries examined.
    pub(super) fn scan(&mut self) -> io::Result<usize> {
        self.ready.clear();
        let mut examined = 0;
        for _ in 0..MAX_PASSES {
            self.scanned_at = Now::of(&self.clock);
            let listing = self.list()?;
            examined = listing.examined;
            let unfinished = self.unfinished(super::IDLE_AFTER).next();
            self.task.set_progress(unfinished.unwrap_or_else(|| self.progress(&listing)));
            if self.listing.as_ref() == Some(&listing) || !self.reconcile(listing)? {
                self.queue_families();
                break;
            }
        }
        Ok(examined)
    }

    /// Names the globs while no file matches them. Otherwise it is empty.
    fn progress(&self, listing: &Listing) -> String {
        if !listing.entries.is_empty() {
            return String::new();
        }
        let absolute = |glob| self.access.absolute(glob).display().to_string();
        let globs: Vec<_> = self.config.path.iter().map(absolute).collect();
        format!("waiting for a file that matches {}", globs.join(" or "))
    }

    /// Lists the files that the globs select, and the files with a position that were renamed in their directory.
    pub(super) fn list(&self) -> io::Result<Listing> {
        let mut listing = self.patterns.list(&self.access)?;
        let mut listed = by_inode(listing.entries.iter().map(|entry| entry.stamp));
        let mut directories = HashMap::new();
        for file in self.files.iter().filter(|file| file.generation.is_some()) {
            let is_same = |stamp: &Stamp| stamp.is_same_file(&file.stamp);
            let mut same_inode = listed.get(&file.stamp.inode).into_iter().flatten();
            if same_inode.any(|(_, stamp)| is_same(stamp)) {
                continue;
            }
            let in_place = fs::metadata(&file.path).map(|it| Stamp::of(&it));
            let found = match in_place.ok().filter(is_same) {
                Some(stamp) => Some((file.path.clone(), stamp)),
                None => self.find_renamed(file, &mut directories)?,
            };
            if let Some((path, stamp)) = found {
                let origin = file.origin.clone();
                listed.entry(stamp.inode).or_default().push((0, stamp));
                listing.entries.push(Entry { path, origin, stamp });
            }
        }
        Ok(listing)
    }

    /// Searches a file's directory for its inode. If the origin is a link, the file was rotated beside its target.
    fn find_renamed(
        &self,
        file: &Followed,
        directories: &mut Directories,
    ) -> io::Result<Option<(PathBuf, Stamp)>> {
        let target = self.access.resolve(&file.origin).ok();
        let paths = [&file.path].into_iter().chain(&target);
        for dir in paths.filter_map(|path| path.parent()) {
            if !directories.contains_key(dir) {
                let files = listing::all_files(dir, &self.access)?.into_iter();
                let files = files.map(|(path, stamp)| (stamp.inode, (path, stamp)));
                directories.insert(dir.to_owned(), files.collect());
            }
            let found = directories[dir].get(&file.stamp.inode);
            if let Some(found) = found.filter(|(_, stamp)| stamp.is_same_file(&file.stamp)) {
                return Ok(Some(found.clone()));
            }
        }
        Ok(None)
    }

    /// Returns whether a position was moved or deleted.
    fn reconcile(&mut self, listing: Listing) -> io::Result<bool> {
        let changed = self.assign(&listing.entries)?;
        let mut findings = Vec::new();
        for family in self.families() {
            let files = &self.files[family.clone()];
            let needs_check = |file: &Followed| file.seen.is_none() || file.is_blocked;
            if files.iter().any(needs_check) || changed.contains(&files[0].origin) {
                findings.push((family.clone(), self.examine(family, &listing)?));
            }
        }
        let unsettled = self.compare(&listing, &self.list()?);

        let (mut removed, mut has_changed) = (HashSet::new(), false);
        for (family, finding) in findings {
            let files = &mut self.files[family];
            let is_growing = files.iter().any(|file| file.is_growing);
            match finding {
                Finding::Consistent => {}
                Finding::Changed(change)
                    if !is_growing && !unsettled.contains(&files[0].origin) =>
                {
                    has_changed = true;
                    // The family's other files are examined again in the next pass.
                    files.iter_mut().for_each(|file| file.is_blocked = true);
                    removed.extend(self.apply(change));
                }
                _ => files.iter_mut().for_each(|file| file.is_blocked = true),
            }
        }
        for file in &mut self.files {
            file.is_blocked |= unsettled.contains(&file.origin);
            if file.is_blocked {
                file.seen = None;
            }
        }
        removed.extend(self.forget_missing());
        let mut indexes = 0..;
        self.files.retain(|_| indexes.next().is_some_and(|index| !removed.contains(&index)));
        let ids: HashSet<_> = self.files.iter().map(|file| file.stamp.id()).collect();
        self.handles.retain(|id| ids.contains(&id));

        let is_waiting =
            |it: &Followed| it.is_blocked || it.is_growing || it.missing_since.is_some();
        let is_settled = !has_changed && !self.files.iter().any(is_waiting);
        self.listing = is_settled.then_some(listing);
        Ok(has_changed)
    }

    /// Gives each entry to the file that has its inode, or to a new one. Returns the origins that have lost a file.
    fn assign(&mut self, entries: &[Entry]) -> io::Result<HashSet<PathBuf>> {
        let now = self.scanned_at;
        let by_inode = by_inode(entries.iter().map(|entry| entry.stamp));
        let mut is_taken = vec![false; entries.len()];
        let mut changed = HashSet::new();
        let mut files = std::mem::take(&mut self.files);
        // If two positions name one inode, it was reused and belongs to the newer one.
        files.sort_by_key(|file| std::cmp::Reverse(file.generation));
        for mut file in files {
            let is_started = file.generation.is_some();
            let candidates = by_inode.get(&file.stamp.inode).into_iter().flatten();
            let candidates = candidates.filter(|(index, stamp)| {
                let may_move = is_started || entries[*index].origin == file.origin;
                !is_taken[*index] && stamp.is_same_file(&file.stamp) && may_move
            });
            let indexes = candidates.map(|(index, _)| *index);
            if let Some(index) = indexes.min_by_key(|index| entries[*index].origin != file.origin) {
                let entry = &entries[index];
                is_taken[index] = true;
                (file.missing_since, file.is_lost) = (None, false);
                if file.path != entry.path {
                    (file.path, file.was_moved) = (entry.path.clone(), true);
                    file.store(&self.access, &mut self.output.batch);
                }
                file.update(entry.stamp, now);
            } else if is_started {
                file.missing_since.get_or_insert(now.monotonic);
                let handle = self.handles.get(&file.stamp);
                (file.was_moved, file.is_lost) = (true, handle.is_none());
                match handle {
                    Some(handle) => file.update(Stamp::of(&handle.metadata()?), now),
                    None => file.seen = None,
                }
            } else {
                changed.insert(file.origin);
                continue;
            }
            self.files.push(file);
        }
        let new = entries.iter().zip(is_taken).filter(|(_, taken)| !taken);
        self.files.extend(new.map(|(entry, _)| Followed::new(entry, now)));
        self.files.sort_by(|a, b| a.order().cmp(&b.order()));
        Ok(changed)
    }

    /// Marks the rotated files that changed between two listings. Returns the origins whose files were added, renamed
    /// or removed.
    fn compare(&mut self, before: &Listing, after: &Listing) -> HashSet<PathBuf> {
        let mut later: HashMap<_, _> = after.entries.iter().map(|it| (&it.path, it)).collect();
        let (mut unsettled, mut moved, mut grown) =
            (HashSet::new(), HashSet::new(), HashSet::new());
        for entry in &before.entries {
            match later.get(&entry.path) {
                Some(same) if same.stamp.is_same_file(&entry.stamp) => {
                    if same.stamp != entry.stamp {
                        grown.insert(entry.stamp.id());
                    }
                    later.remove(&entry.path);
                }
                _ => {
                    unsettled.insert(entry.origin.clone());
                    moved.insert(entry.stamp.inode);
                }
            }
        }
        for entry in later.into_values() {
            unsettled.insert(entry.origin.clone());
            moved.insert(entry.stamp.inode);
        }
        for file in &mut self.files {
            file.is_growing = file.is_rotated() && grown.contains(&file.stamp.id());
            if moved.contains(&file.stamp.inode) {
                unsettled.insert(file.origin.clone());
            }
        }
        unsettled
    }

    /// Returns the index of the file if it is no longer followed.
    fn apply(&mut self, change: Change) -> Option<usize> {
        let file = &mut self.files[change.index];
        let Some(copy) = change.copy else {
            tracing::warn!(
                file = ?file.path,
                position = file.cursor.position,
                "the source file was truncated or rewritten and has no copy; reading it from the start"
            );
            file.forget(&self.access, &mut self.output.batch);
            return Some(change.index);
        };
        file.content = Content::default();
        file.cursor.position = copy.read.length;
        (file.path, file.read, file.was_moved) = (copy.path, copy.read, true);
        (file.missing_since, file.is_lost) = (None, false);
        file.update(copy.stamp, self.scanned_at);
        file.store(&self.access, &mut self.output.batch);
        None
    }

    /// Deletes the positions of files that two scans have not found and that have no more to read.
    fn forget_missing(&mut self) -> Vec<usize> {
        let now = self.scanned_at;
        let wait = Duration::from_millis(self.config.rotation_wait_ms.into());
        let mut forgotten = Vec::new();
        for (index, file) in self.files.iter().enumerate() {
            let Some(since) = file.missing_since.filter(|since| *since < now.monotonic) else {
                continue;
            };
            let is_read = file.unread() == 0 || file.stalled == Some(super::End::Complete);
            let is_done = match file.is_lost {
                true if file.path.parent().is_some_and(Path::exists) => true,
                true => now.monotonic - since >= KEEP_WITHOUT_DIRECTORY,
                false => is_read && file.time_since(file.stamp.changed, now) >= wait,
            };
            if is_done && !file.is_blocked {
                file.forget(&self.access, &mut self.output.batch);
                forgotten.push(index);
            }
        }
        forgotten
    }

    fn families(&self) -> Vec<Range<usize>> {
        let families = self.files.chunk_by(|a, b| a.origin.as_os_str() == b.origin.as_os_str());
        let ranges = families.scan(0, |start, family| {
            *start += family.len();
            Some(*start - family.len()..*start)
        });
        ranges.collect()
    }

    fn queue_families(&mut self) {
        self.lag = self.files.iter().map(Followed::unread).sum();
        let mut ready = self.families();
        ready.retain(|family| {
            let files = &self.files[family.clone()];
            files.iter().any(|file| file.unread() > 0) && !files.iter().any(|file| file.is_blocked)
        });
        let served = ready.partition_point(|family| family.start < self.turn);
        ready.rotate_left(served);
        self.ready = ready.into();
    }
}

/// Groups stamps by inode, each with its index.
fn by_inode(stamps: impl Iterator<Item = Stamp>) -> HashMap<u64, Vec<(usize, Stamp)>> {
    let mut groups: HashMap<_, Vec<_>> = HashMap::new();
    for (index, stamp) in stamps.enumerate() {
        groups.entry(stamp.inode).or_default().push((index, stamp));
    }
    groups
}
