//! Finds out whether a store enforces `If-None-Match: *`, by writing a marker until the store rejects that.
//!
//! Some stores ignore the header, or do so for multipart uploads. Looking for the object first is no substitute: a
//! zombie's delayed upload could still replace a longer object whose offsets are committed.
//!
//! The marker stays. The keys may lack the right to delete it, and a deletion would mislead another task's check.

#[cfg(test)]
mod tests;

use object_store::PutMode;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use odeon_connect::{ConfigError, Result};

use super::{Multipart, Outcome, Store};
use crate::config::S3Config;
use crate::ledger::Extent;

/// The marker's metadata.
pub(super) const NO_RECORDS: Extent =
    Extent { first: 0, last: 0, records: 0, checksum: 0, last_checksum: None };

/// What the configuration says about conditional writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conditions {
    /// The store is Amazon S3, which needs no marker.
    Enforced,
    Unknown,
    /// `enable.conditional.writes=false`.
    Disabled,
}

impl Conditions {
    pub(super) fn of(config: &S3Config) -> Self {
        match (config.enable_conditional_writes, config.store_url.is_empty()) {
            (true, true) => Self::Enforced,
            (true, false) => Self::Unknown,
            (false, _) => Self::Disabled,
        }
    }
}

impl Store {
    pub(super) async fn check_conditional_put(&self) -> Result<(), ConfigError> {
        if self.conditions != Conditions::Unknown {
            return Ok(());
        }
        for _ in 0..2 {
            let outcome =
                self.put_as(PutMode::Create, &self.marker, NO_RECORDS, Vec::new()).await?;
            if outcome == Outcome::Exists {
                return Ok(());
            }
        }
        let message = format!(
            "S3 at {} ignores If-None-Match, so it cannot protect archived objects from being overwritten. Use another \
             store, or set enable.conditional.writes=false: the sink then looks for each object before it writes it, \
             but can lose records if a replaced task is still uploading",
            self.url
        );
        Err(ConfigError::new("enable.conditional.writes", message))
    }

    /// Whether a single request protects an existing object, but a multipart upload does not.
    pub(crate) async fn needs_single_requests(&self) -> Result<bool> {
        Ok(self.conditions != Conditions::Disabled && !self.has_conditional_multipart().await?)
    }

    /// Checks the store at a task's first large object.
    pub(super) async fn has_conditional_multipart(&self) -> Result<bool> {
        if self.conditions != Conditions::Unknown {
            return Ok(self.conditions == Conditions::Enforced);
        }
        let check = || Box::pin(self.check_conditional_multipart());
        self.has_conditional_multipart.get_or_try_init(check).await.copied()
    }

    async fn check_conditional_multipart(&self) -> Result<bool> {
        // A lifecycle rule may have removed the marker.
        for _ in 0..2 {
            let mut upload = self.start(self.marker.as_ref(), NO_RECORDS).await?;
            let outcome = self.complete_marker(&mut upload).await;
            if outcome != Ok(Outcome::Created) {
                self.abort(upload).await;
                return outcome.map(|_| true);
            }
        }
        tracing::warn!(
            url = %self.url,
            "the store ignores If-None-Match in multipart uploads, so the S3 sink ends each object before s3.part.size"
        );
        Ok(false)
    }

    async fn complete_marker(&self, upload: &mut Multipart) -> Result<Outcome> {
        self.put_part(upload, b"\n".to_vec()).await?;
        let Multipart { path, id, parts } = &*upload;
        Ok(self.outcome(path, self.completing.complete_multipart(path, id, parts.clone()).await)?)
    }

    /// Whether the object exists. Only the status 404 shows that it does not.
    pub(super) async fn is_taken(&self, path: &Path) -> Result<bool, ConfigError> {
        const NEEDED: &str = "s3:ListBucket on the bucket and s3:GetObject";
        match self.head(path).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(self.explainer.explain(NEEDED, path, &error)),
        }
    }
}
