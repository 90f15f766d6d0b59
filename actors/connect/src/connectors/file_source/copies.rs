//! Checks a family's files against their positions by content, and follows a position into a copy of its file.
//!
//! Copy-and-truncate rotation leaves the inode with the new file. The lines that have been read are then in a rotated
//! file that has no position yet, and the position moves there.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use super::listing::{self, Listing, Stamp};
use super::{FileSource, Fingerprint, Followed};

/// The result of examining a family.
pub(super) enum Finding {
    /// All positions fit their files.
    Consistent,
    /// The family is being rotated, and has to be examined again.
    Rotating,
    /// One change at a time, so that two positions cannot move to the same copy.
    Changed(Change),
}

/// A file no longer has the content that its position was taken of.
pub(super) struct Change {
    pub(super) index: usize,
    /// Where that content is now, if anywhere.
    pub(super) copy: Option<Copy>,
}

pub(super) struct Copy {
    pub(super) path: PathBuf,
    pub(super) stamp: Stamp,
    /// The part that has been read.
    pub(super) read: Fingerprint,
}

impl FileSource {
    /// Takes the fingerprints of a family's changed files.
    ///
    /// The order of the steps matters: if the current file is truncated between two of them, the later one notices.
    pub(super) fn examine(
        &mut self,
        family: Range<usize>,
        listing: &Listing,
    ) -> io::Result<Finding> {
        let mut to_check = Vec::new();
        for index in family.clone() {
            let file = &mut self.files[index];
            file.is_blocked = false;
            if file.is_lost || (file.seen.is_some() && file.is_rotated()) {
                to_check.extend(file.missing_since.map(|_| index));
                continue;
            }
            let Some(handle) = self.handles.open(&file.path, &file.stamp)? else {
                return Ok(Finding::Rotating);
            };
            file.seen = Fingerprint::of(&handle, file.stamp.length)?;
            if file.seen.is_none() {
                return Ok(Finding::Rotating);
            }
            if let Some(rejected) = file.rejected
                && !rejected.holds(&handle)?
            {
                file.rejected = None;
            }
            to_check.extend(file.generation.map(|_| index));
        }
        if !self.mark_copies(family.clone())? {
            return Ok(Finding::Rotating);
        }
        let is_candidate =
            |it: &Followed| it.generation.is_none() && it.is_rotated() && it.stamp.length > 0;
        let candidates: Vec<_> = family.filter(|it| is_candidate(&self.files[*it])).collect();
        for index in to_check {
            let file = &self.files[index];
            let (read, is_missing) = (file.read, file.missing_since.is_some());
            let is_overwritten = match self.handles.open(&file.path, &file.stamp)? {
                Some(handle) => {
                    file.content.is_rewritten
                        || !read.holds(&handle)?
                        || file.stamp.length < read.length
                }
                None if is_missing => false,
                None => return Ok(Finding::Rotating),
            };
            // A truncated file that starts with the same lines again still fits its position. Its copy shows it.
            let is_eligible = |candidate: &&usize| match is_missing {
                _ if is_overwritten => true,
                true => read.is_distinctive(),
                false => **candidate < index && !self.files[**candidate].is_copy,
            };
            let eligible = candidates.iter().filter(is_eligible).map(|it| &self.files[*it]);
            let mut eligible: Vec<_> = eligible.map(|it| (it.path.clone(), it.stamp)).collect();
            if is_overwritten && !self.files[index].content.is_rewritten {
                eligible.extend(self.unlisted_copies(index, listing)?);
            }
            let Some(copy) = self.find_copy(read, eligible, is_overwritten)? else {
                return Ok(Finding::Rotating);
            };
            if copy.is_some() || is_overwritten {
                return Ok(Finding::Changed(Change { index, copy }));
            }
        }
        Ok(Finding::Consistent)
    }

    /// Marks the rotated files that only repeat the start of the current file. Returns false if the family must wait.
    ///
    /// A short one may instead be an older file with the same first lines. It is read if no truncation follows in time.
    fn mark_copies(&mut self, family: Range<usize>) -> io::Result<bool> {
        let wait = Duration::from_millis(self.config.rotation_wait_ms.into());
        let Some((current, rotated)) = self.files[family].split_last_mut() else {
            return Ok(true);
        };
        current.is_copy = false;
        for file in rotated {
            file.is_copy = false;
            let created = file.stamp.created.zip(current.stamp.created);
            let is_older = created.is_some_and(|(file, current)| file < current);
            let Some(seen) = file.seen.filter(|seen| seen.length > 0) else {
                continue;
            };
            if file.generation.is_some() || current.is_rotated() || is_older {
                continue;
            }
            let Some(handle) = self.handles.open(&current.path, &current.stamp)? else {
                return Ok(false);
            };
            if seen.holds(&handle)? {
                file.is_copy = seen.is_distinctive();
                if !file.is_copy && file.time_since(file.stamp.modified, self.scanned_at) < wait {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns the files beside a file that may be its copy although no glob selects them, such as `app.bak`.
    fn unlisted_copies(
        &self,
        index: usize,
        listing: &Listing,
    ) -> io::Result<Vec<(PathBuf, Stamp)>> {
        let file = &self.files[index];
        let (Some(dir), Some(stem)) = (file.path.parent(), file.origin.file_stem()) else {
            return Ok(Vec::new());
        };
        let mut files = listing::all_files(dir, &self.access)?;
        files.retain(|(path, stamp)| {
            let name = path.file_name().unwrap_or_default().as_encoded_bytes();
            name.starts_with(stem.as_encoded_bytes())
                && stamp.modified >= file.read_modified
                && stamp.length >= file.read.length
                && !listing.entries.iter().any(|it| it.stamp.id() == stamp.id())
        });
        files.sort_by_key(|(_, stamp)| stamp.modified);
        Ok(files)
    }

    /// Returns the first candidate that begins with the bytes of `read`, or `None` if a candidate has been renamed.
    ///
    /// Lines that were written between the copy and the truncation may have been read although the copy lacks them.
    /// With `may_be_shorter`, such a copy is accepted as fully read.
    fn find_copy(
        &mut self,
        read: Fingerprint,
        candidates: Vec<(PathBuf, Stamp)>,
        may_be_shorter: bool,
    ) -> io::Result<Option<Option<Copy>>> {
        let mut shorter = None;
        for (path, stamp) in candidates {
            let Some(handle) = self.handles.open(&path, &stamp)? else {
                return Ok(None);
            };
            if read.holds(&handle)? {
                return Ok(Some(Some(Copy { path, stamp, read })));
            }
            let is_shorter = may_be_shorter && stamp.length < read.length;
            if is_shorter && shorter.is_none() && read.head_holds(&handle)? {
                let read = Fingerprint::of(&handle, stamp.length)?;
                shorter = read.map(|read| Copy { path, stamp, read });
            }
        }
        Ok(Some(shorter))
    }
}
