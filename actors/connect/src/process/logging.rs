//! Logs to standard error. `RUST_LOG` sets the levels until an operator changes them.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::Mutex;

use odeon_kernel::log_levels::{self, LogLevels, LoggerLevel};
use odeon_kernel::{Clock, SystemClock, locks};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

use super::printable::printable;

mod levels;

use levels::Levels;

/// Starts logging for this process, unless it has a subscriber. `default` applies without `RUST_LOG`.
pub fn start(default: &str) -> Result<(), String> {
    let directives = std::env::var("RUST_LOG").ok().filter(|text| !text.trim().is_empty());
    let directives = directives.as_deref().unwrap_or(default);
    let invalid = |error| format!("RUST_LOG is not valid: {error}");
    EnvFilter::try_new(directives).map_err(invalid)?;
    let levels = Levels::new(directives);
    let filter = EnvFilter::try_new(levels.directives()).map_err(invalid)?;
    let subscriber = tracing_subscriber::fmt()
        .fmt_fields(PrintableFields)
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Reporting a failed write would panic if standard error is full or closed, which must not stop a node.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal())
        .with_filter_reloading();
    let handle = subscriber.reload_handle();
    if subscriber.try_init().is_err() {
        return Ok(());
    }
    log_levels::install(ProcessLevels {
        levels: Mutex::new(levels),
        apply: Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string())),
    });
    Ok(())
}

/// Changes the filter of the running process.
struct ProcessLevels {
    levels: Mutex<Levels>,
    apply: Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>,
}

impl LogLevels for ProcessLevels {
    fn levels(&self) -> BTreeMap<String, LoggerLevel> {
        locks::lock(&self.levels).loggers()
    }

    fn change(&self, changes: &[(&str, Option<&str>)], validate_only: bool) -> Result<(), String> {
        let mut current = locks::lock(&self.levels);
        let (mut next, now_ms) = (current.clone(), SystemClock::new().now_ms());
        for (logger, level) in changes {
            next.set(logger, *level, now_ms)?;
        }
        if validate_only {
            return Ok(());
        }
        let directives = next.directives();
        if directives != current.directives() {
            let filter = EnvFilter::try_new(&directives).map_err(|error| error.to_string())?;
            // Before the change, which may silence this logger.
            tracing::warn!(filter = directives, "log levels changed until the next restart");
            (self.apply)(filter)?;
        }
        *current = next;
        Ok(())
    }
}

/// Keeps every event on one line, whatever ids its message and fields contain.
struct PrintableFields;

impl<'writer> FormatFields<'writer> for PrintableFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}
