//! The requests to a bucket or a directory, through `object_store`. They may block their thread on the file system.
//!
//! A missing bucket or root directory is a failure, never a missing object or an empty listing.

use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
};
use odeon_actors::tiering::StoreError;
use odeon_connect_s3::Bucket;
use odeon_kernel::{Blocking, Disk, RealDisk};
use tokio::sync::mpsc;

use super::{ROOT, settings};

/// What `object_store` appends to the name of a file that it is writing.
const UNFINISHED: &str = "#1";

#[derive(Debug)]
pub(super) enum Location {
    Bucket(Bucket),
    Directory(PathBuf),
}

#[derive(Debug)]
pub(super) struct Backend {
    pub(super) location: Location,
    pub(super) prefix: Path,
}

/// A part of an upload.
pub(super) struct Part {
    pub(super) payload: PutPayload,
    pub(super) is_last: bool,
}

pub(super) fn failed(key: &str, reason: impl ToString) -> StoreError {
    StoreError::Failed {
        key: if key.is_empty() { "/" } else { key }.to_owned(),
        reason: reason.to_string(),
    }
}

/// Whether an object has a name that only one attempt uses. A killed node leaves its unfinished file behind, so that
/// file is listed and deleted under the object's name.
fn is_segment(key: &str) -> bool {
    key.ends_with(".log") || key.ends_with(".meta")
}

impl Backend {
    fn open(&self, key: &str) -> Result<(Box<dyn ObjectStore>, Path), StoreError> {
        let relative = Path::parse(key).map_err(|error| failed(key, error))?;
        let client: Box<dyn ObjectStore> = match &self.location {
            Location::Bucket(bucket) => Box::new(bucket.client.clone()),
            Location::Directory(root) => {
                let files = LocalFileSystem::new_with_prefix(root).map_err(|_| {
                    let root = root.display();
                    failed(
                        key,
                        format!("cannot open {root}; create or mount it, or correct {ROOT}"),
                    )
                })?;
                Box::new(files.with_fsync(true).with_automatic_cleanup(true))
            }
        };
        Ok((client, self.prefix.parts().chain(relative.parts()).collect()))
    }

    /// `action` is the permission that the request needs.
    pub(super) fn error(&self, action: &str, key: &str, path: &Path, error: &Error) -> StoreError {
        let is_directory = matches!(self.location, Location::Directory(_));
        match (error, &self.location) {
            (Error::NotFound { .. }, _)
                if is_directory || error.to_string().contains("NoSuchKey") =>
            {
                StoreError::NotFound(key.to_owned())
            }
            // Status 409 has this variant too, and only says that another request was in flight.
            (Error::AlreadyExists { source, .. }, _) if is_directory || source.is::<Error>() => {
                StoreError::AlreadyExists(key.to_owned())
            }
            (_, Location::Bucket(bucket)) => {
                let reason = settings::describe(&bucket.explain(action, path, error));
                // `object_store` exposes S3's error code only in its message.
                match error.to_string().contains("<Code>InvalidObjectState</Code>") {
                    true => StoreError::Archived { key: key.to_owned(), reason },
                    false => failed(key, reason),
                }
            }
            (_, Location::Directory(_)) => failed(key, error),
        }
    }

    /// Returns why a bucket rejects a setting. An outage is no rejection.
    pub(super) async fn rejection(&self) -> Option<String> {
        let Location::Bucket(bucket) = &self.location else {
            return None;
        };
        let path = self.prefix.clone().join("clusters");
        let error = bucket.client.list_with_delimiter(Some(&path)).await.err()?;
        let error = bucket.explain("s3:ListBucket", &path, &error);
        (!["", settings::SINK_URL].contains(&error.key.as_str()))
            .then(|| settings::describe(&error))
    }

    pub(super) async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let (client, path) = self.open(key)?;
        let explain = |error: Error| self.error("s3:GetObject", key, &path, &error);
        let options = GetOptions::new().with_range(Some(range));
        let object = client.get_opts(&path, options).await.map_err(explain)?;
        let GetResultPayload::File(file, _) = object.payload else {
            return object.bytes().await.map_err(explain);
        };
        // `object_store` would allocate on the blocking thread, and the allocator keeps megabytes for each of those.
        let Range { start, end } = object.range;
        let mut bytes = vec![0; (end - start) as usize];
        let read = move || file.read_exact_at(&mut bytes, start).map(|()| bytes.into());
        let read = Blocking::Pool.run(read).await;
        read.map_err(|error| failed(key, error))
    }

    pub(super) async fn put(
        &self,
        key: &str,
        payload: PutPayload,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        let (client, path) = self.open(key)?;
        let written = client.put_opts(&path, payload, mode.into()).await;
        let written = written.map_err(|error| self.error("s3:PutObject", key, &path, &error))?;
        if let Location::Bucket(bucket) = &self.location
            && let Some(warning) = bucket.versioning_warning(&path, &written).await
        {
            tracing::warn!("{warning}");
        }
        Ok(())
    }

    /// Writes an object in parts, and aborts if they end before the last one.
    pub(super) async fn upload(
        &self,
        key: &str,
        mut parts: mpsc::Receiver<Part>,
    ) -> Result<(), StoreError> {
        let cancelled = || failed(key, "the upload was cancelled");
        let mut part = parts.recv().await.ok_or_else(cancelled)?;
        if part.is_last {
            return self.put(key, part.payload, PutMode::Overwrite).await;
        }
        let (client, path) = self.open(key)?;
        let explain = |error: Error| self.error("s3:PutObject", key, &path, &error);
        let mut upload = client.put_multipart(&path).await.map_err(explain)?;
        let result = loop {
            if let Err(error) = upload.put_part(part.payload).await {
                break Err(explain(error));
            }
            if part.is_last {
                break upload.complete().await.map(drop).map_err(explain);
            }
            match parts.recv().await {
                Some(next) => part = next,
                None => break Err(cancelled()),
            }
        };
        if result.is_err()
            && let Err(error) = upload.abort().await
        {
            let error = self.error("s3:AbortMultipartUpload", key, &path, &error);
            tracing::warn!(%error, "tiered storage failed to abort an upload; its parts may stay in the store");
        }
        result
    }

    pub(super) async fn list(&self, key: &str) -> Result<Vec<String>, StoreError> {
        let (client, path) = self.open(key)?;
        if let Location::Directory(root) = &self.location {
            return list_files(&root.join(path.to_string())).map_err(|error| failed(key, error));
        }
        let listing = client.list_with_delimiter(Some(&path)).await;
        let listing = listing.map_err(|error| self.error("s3:ListBucket", key, &path, &error))?;
        let objects = listing.objects.into_iter().map(|object| object.location);
        // Some tools create an empty object with a directory's own name.
        let children = objects.chain(listing.common_prefixes).filter(|child| *child != path);
        Ok(children.filter_map(|child| child.filename().map(str::to_owned)).collect())
    }

    pub(super) async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let (client, path) = self.open(key)?;
        if let Location::Directory(root) = &self.location
            && is_segment(key)
            && let Err(error) = RealDisk.remove_file(&root.join(format!("{path}{UNFINISHED}")))
            && error.kind() != ErrorKind::NotFound
        {
            return Err(failed(key, error));
        }
        let deleted = client.delete(&path).await;
        match deleted.map_err(|error| self.error("s3:DeleteObject", key, &path, &error)) {
            Err(StoreError::NotFound(_)) => Ok(()),
            result => result,
        }
    }
}

/// `object_store` would hide unfinished files, and skip those that it cannot examine.
fn list_files(directory: &std::path::Path) -> std::io::Result<Vec<String>> {
    if !directory.try_exists()? {
        return Ok(Vec::new());
    }
    let names = RealDisk.read_dir(directory)?.into_iter().filter_map(|entry| {
        let segment = entry.name.strip_suffix(UNFINISHED).filter(|name| is_segment(name));
        let name = segment.unwrap_or(&entry.name);
        (!name.contains('#')).then(|| name.to_owned())
    });
    Ok(names.collect())
}
