//! Protects objects in a store that ignores `If-None-Match: *`.
//!
//! Only a second write of an object could test a store, and readers of the bucket would see a test object. So the sink
//! looks for each object before it writes it, in every store but Amazon S3.
//!
//! A zombie's upload can still arrive after that lookup. In a store that is known to ignore the header, every object
//! is therefore a multipart upload: a task starts its own, aborts all others of that name, looks, and completes. Of two
//! tasks, the later one either aborts the other's upload or finds its object.

#[cfg(test)]
mod tests;

use object_store::Error::{NotFound, PermissionDenied};
use object_store::path::Path;
use odeon_connect::Result;

use super::Store;

impl Store {
    /// Whether the store is known to ignore the header. Valid after [`Store::probe`].
    pub(crate) fn ignores_conditions(&self) -> bool {
        self.transport.is_google()
    }

    /// Whether a lookup finds the object. Amazon S3 gets no lookup.
    pub(super) async fn is_taken(&self, path: &Path) -> Result<bool> {
        if self.is_amazon {
            return Ok(false);
        }
        match self.head(path).await {
            Ok(_) => Ok(true),
            // The sink requires `s3:GetObject`, but not `s3:ListBucket`, without which a missing object is denied.
            Err(NotFound { .. } | PermissionDenied { .. }) => Ok(false),
            Err(error) => Err(self.explainer.explain("s3:GetObject", path, &error).into()),
        }
    }
}
