//! How often the worker polls a source.

use std::time::Duration;

use odeon_connect_data::config::{self, ConfigKey};

use super::{Connector, Implementation, Plugin, Role, parse};
use crate::api::TaskContext;
use crate::failure::Failure;

const MAX_INTERVAL_MS: u64 = 86_400_000;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Polling {
    /// The time between two polls, in milliseconds. With 0, an idle source is polled every 100 ms.
    #[schemars(range(max = MAX_INTERVAL_MS))]
    poll_interval_ms: Option<u64>,
}

impl Plugin {
    /// Sets the time from the start of a source's poll to the start of the next. A task polls as soon as it starts,
    /// and stops without waiting for the interval.
    ///
    /// The setting `poll.interval.ms` overrides it, unless the source's own configuration has a key of that name. An
    /// interval of more than a day fails the task. A source function has that setting in any case, with the default 0.
    #[must_use]
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        if let Implementation::Connector(source @ Connector { role: Role::Source(_), .. }) =
            &mut self.0
        {
            source.poll_interval = Some(interval);
        }
        self
    }

    /// Applies the [poll interval](Self::poll_interval) only after a poll without records, so that a source reads the
    /// pages of a backlog without waiting.
    #[must_use]
    pub fn poll_until_empty(mut self) -> Self {
        if let Implementation::Connector(connector) = &mut self.0 {
            connector.polls_until_empty = true;
        }
        self
    }
}

impl Connector {
    /// The key `poll.interval.ms`, if the worker reads it.
    pub(super) fn interval_key(&self) -> Option<ConfigKey> {
        let default = self.poll_interval?.as_millis().to_string();
        let mut key = config::definition::<Polling>().pop()?;
        key.default = Some(default);
        (self.keys)().iter().all(|own| !own.is_named(&key.name)).then_some(key)
    }

    pub(crate) fn interval_of(&self, task: &TaskContext) -> Result<Duration, Failure> {
        let polling = self.interval_key().map(|_| parse::<Polling>(task)).transpose()?;
        let set = polling.and_then(|keys| keys.poll_interval_ms).map(Duration::from_millis);
        let interval = set.or(self.poll_interval).unwrap_or_default();
        match interval <= Duration::from_millis(MAX_INTERVAL_MS) {
            true => Ok(interval),
            false => Err(Failure::fatal("the source's poll interval exceeds the limit of one day")),
        }
    }
}
