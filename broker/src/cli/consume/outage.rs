//! Distinguishes an idle topic from an unreadable one. The consumer itself retries indefinitely in both cases.

use std::time::Duration;

use odeon_client::{Admin, ClientError, Isolation, OffsetSpec, TopicPartition};
use odeon_kernel::{Clock, SystemClock, TaskGuard};

use crate::cli::{Failure, output};

/// How long no record arrives before the partitions' leaders are checked, and the time between checks.
const QUIET: Duration = Duration::from_secs(1);

/// Checks in the background that the leaders of a consumer's partitions respond within `--timeout`.
pub(in crate::cli) struct OutageCheck {
    admin: Admin,
    /// Whether the command has an end to reach. If not, it waits out an outage after one warning.
    is_bounded: bool,
    clock: SystemClock,
    quiet_since: Duration,
    check: Option<TaskGuard<Result<(), ClientError>>>,
    has_warned: bool,
}

impl OutageCheck {
    pub(in crate::cli) fn new(admin: Admin, is_bounded: bool) -> Self {
        let clock = SystemClock::new();
        Self {
            admin,
            is_bounded,
            quiet_since: clock.monotonic(),
            clock,
            check: None,
            has_warned: false,
        }
    }

    /// To be called after every poll. Does not wait.
    pub(in crate::cli) async fn polled(
        &mut self,
        assignment: impl FnOnce() -> Vec<TopicPartition>,
        is_empty: bool,
    ) -> Result<(), Failure> {
        let now = self.clock.monotonic();
        if !is_empty {
            (self.quiet_since, self.check) = (now, None);
        } else if let Some(mut check) = self.check.take_if(|check| check.is_finished()) {
            self.quiet_since = now;
            match check.join().await {
                Some(Err(error)) if self.is_bounded => {
                    return Err(Failure::from(error).prefix("cannot read records"));
                }
                Some(Err(error)) if !self.has_warned => {
                    output::note(&format!("warning: cannot read records, still retrying: {error}"));
                    self.has_warned = true;
                }
                Some(Err(_)) => {}
                _ => self.has_warned = false,
            }
        } else if self.check.is_none() && now.saturating_sub(self.quiet_since) >= QUIET {
            let partitions = assignment().into_iter();
            let wanted = partitions.map(|one| (one, OffsetSpec::Latest)).collect();
            let admin = self.admin.clone();
            self.check = Some(TaskGuard::spawn(async move {
                admin.list_offsets(&wanted, Isolation::default()).await.map(drop)
            }));
        }
        Ok(())
    }
}
