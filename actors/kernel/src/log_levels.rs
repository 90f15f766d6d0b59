//! The log levels of this process, which operators change at run time.
//!
//! Logging belongs to the process, not to a node. The program that sets up logging [`install`]s an implementation,
//! and the APIs that show and change levels use the [`installed`] one.

use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The name of the logger whose level applies to all modules without a more specific one.
pub const ROOT_LOGGER: &str = "root";

/// The error message for a process that has installed no [`LogLevels`].
pub const NOT_INSTALLED: &str =
    "Log levels cannot be changed: the application that embeds this node controls its logging.";

/// The level of one logger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggerLevel {
    /// The level as Kafka names it, such as `INFO`.
    pub level: &'static str,
    /// When the level was changed at run time, in milliseconds since the Unix epoch.
    pub changed_at_ms: Option<i64>,
}

/// Shows and changes log levels. A logger's name is a prefix of Rust module paths, or [`ROOT_LOGGER`].
pub trait LogLevels: Send + Sync {
    /// Returns the loggers by name.
    fn levels(&self) -> BTreeMap<String, LoggerLevel>;

    /// Sets each logger to a level, or resets it to its level at startup if the level is `None`. Either all changes
    /// apply or none does. With `validate_only`, they are only checked.
    ///
    /// # Errors
    /// A message for the operator, if a logger or a level is invalid.
    fn change(&self, changes: &[(&str, Option<&str>)], validate_only: bool) -> Result<(), String>;
}

static INSTALLED: OnceLock<Box<dyn LogLevels>> = OnceLock::new();

/// Installs the log levels of this process. Only the first call has an effect.
pub fn install(levels: impl LogLevels + 'static) {
    INSTALLED.get_or_init(|| Box::new(levels));
}

/// Returns the log levels of this process, if they were installed.
pub fn installed() -> Option<&'static dyn LogLevels> {
    INSTALLED.get().map(|levels| &**levels)
}
