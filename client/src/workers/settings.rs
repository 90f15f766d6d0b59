//! The settings of a pool's share group that decide what happens to a failed job. They can change at any time.

use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::{clock, locks};

use crate::{Client, ClientError, ConfigDetails, ConfigResource};

/// How long settings are used before they are read again.
const MAX_AGE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The default stands for unknown settings, and loses no job.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GroupSettings {
    pub(super) delivery_limit: u16,
    pub(super) has_dead_letters: bool,
    pub(super) starts_at_earliest: bool,
}

impl GroupSettings {
    /// Whether a record can be given back and still has deliveries for crashes, if its broker counts this one.
    pub(super) fn may_give_back(&self, delivery_count: u16) -> bool {
        delivery_count <= 1 || delivery_count < self.delivery_limit.div_ceil(2)
    }
}

/// Reads the settings when they are needed, which is at the start and after failed jobs.
pub(super) struct SettingsCache {
    client: Client,
    group: String,
    last: Mutex<GroupSettings>,
    /// Held during a request.
    refresh: tokio::sync::Mutex<Refresh>,
}

#[derive(Default)]
struct Refresh {
    due_at: Duration,
    /// The last warning, which is not repeated.
    warning: Option<&'static str>,
}

impl SettingsCache {
    pub(super) fn new(client: &Client, group: &str) -> Self {
        Self {
            client: client.clone(),
            group: group.to_owned(),
            last: Mutex::default(),
            refresh: tokio::sync::Mutex::default(),
        }
    }

    /// The settings as last read.
    pub(super) fn last(&self) -> GroupSettings {
        *locks::lock(&self.last)
    }

    /// The settings, at most [`MAX_AGE`] old.
    pub(super) async fn current(&self) -> GroupSettings {
        let mut refresh = self.refresh.lock().await;
        if self.client.clock().monotonic() < refresh.due_at {
            return self.last();
        }
        let described = Box::pin(self.describe()).await;
        let value = |name: &str| {
            let mut entries = described.iter().flatten();
            entries.find(|one| one.name == name)?.value.as_deref()
        };
        let limit = value("share.delivery.count.limit").and_then(|text| text.parse().ok());
        let settings = GroupSettings {
            delivery_limit: limit.unwrap_or(0),
            has_dead_letters: value("errors.deadletterqueue.topic.name")
                .is_some_and(|name| !name.trim().is_empty()),
            starts_at_earliest: value("share.auto.offset.reset") == Some("earliest"),
        };
        let warning = if described.is_err() {
            Some(
                "cannot read the share group's settings; the pool acts as if the group had no dead letter topic",
            )
        } else if value("share.renew.acknowledge.enable") == Some("false") {
            Some(
                "the share group forbids renewing locks; the pool's long and failing jobs can be dropped",
            )
        } else {
            None
        };
        if let Some(warning) = warning.filter(|_| warning != refresh.warning) {
            let error = described.as_ref().err().map(tracing::field::display);
            tracing::warn!(error, group = self.group, "{warning}");
        }
        *locks::lock(&self.last) = settings;
        *refresh = Refresh { due_at: self.client.clock().monotonic() + MAX_AGE, warning };
        settings
    }

    async fn describe(&self) -> Result<Vec<ConfigDetails>, ClientError> {
        let (admin, group) = (self.client.admin(), ConfigResource::Group(self.group.clone()));
        let described =
            clock::timeout(&**self.client.clock(), TIMEOUT, admin.describe_configs(&group));
        let timeout = |_| ClientError::timeout("the group's settings", TIMEOUT);
        described.await.map_err(timeout)?
    }
}
