//! The log filter of a process: the directives that it started with, and the levels that were set since.

use std::collections::BTreeMap;

use odeon_kernel::log_levels::{LoggerLevel, ROOT_LOGGER};
use tracing::level_filters::LevelFilter;

/// This crate logs the cluster's cookie at debug level, and every closed link as a warning.
const RESTRICTED: &str = "ractor_cluster";
/// The loggers that are always listed. `kafka-configs.sh` changes only those that are listed.
const LISTED: &str = "root odeon odeon::node odeon_actors odeon_actors::broker odeon_actors::cleaner \
    odeon_actors::controller odeon_actors::group odeon_actors::partition odeon_actors::storage \
    odeon_actors::transaction odeon_client odeon_connect odeon_connect_cdc odeon_connect_http odeon_connect_mqtt \
    odeon_connect_mysql odeon_connect_postgres odeon_connect_s3 odeon_connect_search odeon_connect_sql odeon_console \
    odeon_gateway odeon_kernel odeon_log odeon_mesh odeon_node::node odeon_quorum odeon_security openraft ractor \
    ractor_cluster odeon_connect_copy";
/// The crates that `odeon-actors` consists of. A logger `odeon_actors::MODULE` covers that module in any of them.
const ACTOR_CRATES: [&str; 4] =
    ["odeon_actors", "odeon_actors_controller", "odeon_actors_partition", "odeon_actors_group"];
const NODE_CRATE: &str = "odeon_node";
/// Kafka's names. Rust has no level above `ERROR`, so `FATAL` logs nothing.
const LEVELS: [(&str, LevelFilter); 7] = [
    ("OFF", LevelFilter::OFF),
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];
const MAX_CHANGED: usize = 256;
const MAX_NAME_BYTES: usize = 128;

/// Levels by logger. A logger's name is a prefix of module paths, and the longest prefix decides.
#[derive(Debug, Clone, Default)]
pub(super) struct Levels {
    initial: BTreeMap<String, LevelFilter>,
    /// The initial directives about spans and fields, which cannot be changed.
    other: Vec<String>,
    /// With the time of the change.
    changed: BTreeMap<String, (LevelFilter, i64)>,
}

impl Levels {
    /// Reads valid directives in the syntax of `RUST_LOG`.
    pub(super) fn new(directives: &str) -> Self {
        let mut levels = Self::default();
        for directive in directives.split(',').map(str::trim) {
            let (logger, level) = match (directive.split_once('='), directive.parse()) {
                _ if directive.is_empty() || directive.starts_with(RESTRICTED) => continue,
                (None, Ok(level)) => (ROOT_LOGGER, Ok(level)),
                (None, Err(_)) => (directive, Ok(LevelFilter::TRACE)),
                (Some((logger, level)), _) => (logger, level.parse()),
            };
            match level {
                Ok(level) if !directive.contains(['[', ']']) => {
                    levels.initial.insert(logger.to_owned(), level);
                }
                _ => levels.other.push(directive.to_owned()),
            }
        }
        levels.initial.insert(RESTRICTED.to_owned(), LevelFilter::ERROR);
        levels
    }

    fn in_force(&self) -> BTreeMap<&str, LevelFilter> {
        let initial = self.initial.iter().map(|(name, level)| (&**name, *level));
        let changed = self.changed.iter().map(|(name, one)| (&**name, one.0));
        initial.chain(changed).collect()
    }

    /// Returns the filter in the syntax of `RUST_LOG`.
    pub(super) fn directives(&self) -> String {
        let levels = self.in_force().into_iter().map(|(name, level)| match name {
            ROOT_LOGGER => level.to_string(),
            _ if let Some(module) = name.strip_prefix("odeon_actors::") => {
                ACTOR_CRATES.map(|of| format!("{of}::{module}={level}")).join(",")
            }
            _ => format!("{name}={level}"),
        });
        // A logger `odeon::MODULE` covers that module of `odeon-node` too.
        let all = levels.chain(self.other.iter().cloned()).map(|directive| {
            match directive.strip_prefix("odeon::") {
                Some(rest) => format!("{directive},{NODE_CRATE}::{rest}"),
                None => directive,
            }
        });
        all.collect::<Vec<_>>().join(",")
    }

    /// Returns the effective level of each known logger.
    pub(super) fn loggers(&self) -> BTreeMap<String, LoggerLevel> {
        let in_force = self.in_force();
        let describe = |name: &str| {
            // Of two prefixes of one name, the longer sorts last.
            let nearest = in_force.iter().rfind(|(prefix, _)| name.starts_with(**prefix));
            let level = nearest.map(|(_, level)| level).or(in_force.get(ROOT_LOGGER));
            let named = LEVELS.iter().find(|(_, one)| Some(one) == level);
            let described = LoggerLevel {
                level: named.map_or("OFF", |(name, _)| name),
                changed_at_ms: self.changed.get(name).map(|one| one.1),
            };
            (name.to_owned(), described)
        };
        let names = LISTED.split_whitespace().chain(in_force.keys().copied());
        names.map(describe).collect()
    }

    /// Sets a logger's level, or restores its initial level for `None`.
    pub(super) fn set(
        &mut self,
        name: &str,
        level: Option<&str>,
        now_ms: i64,
    ) -> Result<(), String> {
        if name.starts_with(RESTRICTED) && level.is_some() {
            return Err(format!(
                "Logger {RESTRICTED} stays at ERROR, because its debug output contains the cluster's cookie."
            ));
        }
        let is_path = name.bytes().all(|c| c.is_ascii_alphanumeric() || b"_:".contains(&c));
        let of_crate = name.split("::").next().unwrap_or_default();
        let mut known = LISTED
            .split_whitespace()
            .chain(ACTOR_CRATES)
            .chain([NODE_CRATE])
            .chain(self.initial.keys().map(|name| &**name));
        if name.len() > MAX_NAME_BYTES
            || !is_path
            || !known.any(|one| one == of_crate || one == name)
        {
            return Err(format!("Logger {name} does not exist."));
        }
        let Some(level) = level else {
            self.changed.remove(name);
            return Ok(());
        };
        let found = LEVELS.iter().find(|(name, _)| name.eq_ignore_ascii_case(level.trim()));
        let (_, level) = found.ok_or_else(|| {
            format!("Invalid log level {level}; expected OFF, ERROR, WARN, INFO, DEBUG or TRACE.")
        })?;
        if self.changed.len() >= MAX_CHANGED && !self.changed.contains_key(name) {
            return Err(format!("At most {MAX_CHANGED} loggers can be changed."));
        }
        self.changed.insert(name.to_owned(), (*level, now_ms));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logger_has_the_level_of_its_longest_prefix_until_it_is_reset() {
        let mut levels = Levels::new("warn,odeon=info,my_plugin,[span{a=1}]=debug");
        let initial = levels.directives();
        assert_eq!(
            initial,
            "my_plugin=trace,odeon=info,ractor_cluster=error,warn,[span{a=1}]=debug"
        );
        levels.set("odeon_actors", Some("debug"), 7).unwrap();
        levels.set("root", Some("FATAL"), 8).unwrap();
        levels.set("my_plugin::io", Some("Warn"), 9).unwrap();
        let loggers = levels.loggers();
        let names = ["odeon_actors::group", "odeon_log", "openraft", "my_plugin::io"];
        assert_eq!(names.map(|name| loggers[name].level), ["DEBUG", "INFO", "OFF", "WARN"]);
        assert_eq!(loggers["odeon_actors"].changed_at_ms, Some(7));
        for name in ["odeon_actors", "root", "my_plugin::io"] {
            levels.set(name, None, 10).unwrap();
        }
        assert_eq!(levels.directives(), initial);
        let directives = Levels::new("odeon_actors::group=debug").directives();
        assert!(directives.contains("odeon_actors_group::group=debug"));
    }

    #[test]
    fn released_logger_names_select_the_events_of_the_node_crate() {
        let is_enabled = |levels: &Levels| {
            let subscriber = tracing_subscriber::fmt().with_env_filter(levels.directives());
            tracing::subscriber::with_default(
                subscriber.finish(),
                || tracing::enabled!(target: "odeon_node::node::start", tracing::Level::DEBUG),
            )
        };
        assert!(!is_enabled(&Levels::new("odeon=debug,odeon::node=info")));
        for name in ["odeon", "odeon::node", "odeon::node::start", "odeon_node::node"] {
            assert!(is_enabled(&Levels::new(&format!("{name}=debug"))), "{name}");
            let mut levels = Levels::new("odeon=info");
            levels.set(name, Some("DEBUG"), 0).unwrap();
            assert!(is_enabled(&levels), "{name}");
        }
    }

    #[test]
    fn the_logger_that_would_show_the_cookie_stays_at_error() {
        let module = format!("{RESTRICTED}::node");
        let mut levels = Levels::new(&format!("trace,{RESTRICTED}=debug,{module}=debug"));
        assert!(levels.set(RESTRICTED, Some("DEBUG"), 0).is_err());
        assert!(levels.set(&module, Some("DEBUG"), 0).is_err());
        levels.set("ractor", Some("TRACE"), 0).unwrap();
        assert_eq!(levels.directives(), "ractor=trace,ractor_cluster=error,trace");
    }

    #[test]
    fn unknown_loggers_and_levels_and_too_many_changes_are_rejected() {
        let mut levels = Levels::new("warn");
        for name in ["", "kafka.server", "odeon_typo", "odeon::a,b", "odeon::a=trace"] {
            assert!(levels.set(name, Some("INFO"), 0).is_err(), "{name}");
        }
        assert!(levels.set("odeon", Some("LOUD"), 0).is_err());
        let set =
            |number: &usize| levels.set(&format!("odeon::m{number}"), Some("INFO"), 0).is_ok();
        assert_eq!((0..1000).filter(set).count(), MAX_CHANGED);
    }
}
