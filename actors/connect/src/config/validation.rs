//! Validation of a connector's configuration by the descriptions of plugins, which may be other workers'.

use odeon_connect_data::config::{check, definition};
use odeon_connect_data::{ConfigError, ConfigKey, KeyType, Properties, unsupported};

use super::clients::why_ignored;
use super::connector::{Direction, Part, parts};
use super::keys::{CommonKeys, ExactlyOnce, SinkKeys, SourceKeys, StepKeys, Tolerance};
use super::{ConnectorConfig, WorkerConfig, prefixed};
use crate::api::copies::Tables;
use crate::plugin::{PluginInfo, PluginKind};

/// Kafka's keys that have no effect here, and why.
const WITHOUT_EFFECT: [(&str, &str); 3] = [
    ("config.action.reload", "config providers are read when a task starts"),
    ("tasks.max.enforce", "tasks.max is always enforced"),
    ("plugin.version", "a worker has one version of each plugin"),
];

/// The result of [`review`].
#[derive(Debug)]
pub(crate) struct Review {
    /// Every key that applies, under its full name, with the name of its group.
    pub(crate) keys: Vec<(String, ConfigKey)>,
    pub(crate) errors: Vec<ConfigError>,
    /// Settings that are accepted and have no effect.
    pub(crate) warnings: Vec<String>,
    /// The classes of the connector and of its converters, transforms and predicates.
    pub(crate) classes: Vec<String>,
    /// `None` if the worker's own keys are invalid.
    pub(crate) config: Option<ConnectorConfig>,
    /// The tables that the check of a copy's source has found.
    pub(crate) tables: Option<Tables>,
}

/// Finds a plugin, or explains which ones exist.
pub(crate) fn find<'a>(
    plugins: &[&'a PluginInfo],
    kinds: &[PluginKind],
    key: &str,
    class: &str,
) -> Result<&'a PluginInfo, ConfigError> {
    if let Some(plugin) = plugins.iter().find(|plugin| plugin.matches(kinds, class)) {
        return Ok(plugin);
    }
    let candidates = plugins.iter().filter(|plugin| kinds.contains(&plugin.kind));
    let mut names: Vec<_> = candidates.map(|plugin| plugin.short_name()).collect();
    names.sort_unstable();
    names.dedup();
    let expected = format!("expected one of {}", names.join(", "));
    Err(match unsupported(class.trim()) {
        _ if class.is_empty() => {
            ConfigError::new(key, format!("Missing required configuration \"{key}\": {expected}"))
        }
        Some(reason) => ConfigError::invalid(key, class, reason),
        None => ConfigError::invalid(key, class, format!("no worker has this plugin; {expected}")),
    })
}

/// The keys that the worker reads for a source or a sink, with their groups.
pub(crate) fn worker_keys(kind: PluginKind) -> Vec<(String, ConfigKey)> {
    let mut keys = definition::<CommonKeys>();
    keys.extend(match kind {
        PluginKind::Source => definition::<SourceKeys>(),
        _ => definition::<SinkKeys>(),
    });
    let group = |key: &ConfigKey| match key.name.split('.').next() {
        Some("errors") => "Error Handling",
        Some("transforms") => "Transforms",
        Some("predicates") => "Predicates",
        _ => "Common",
    };
    keys.into_iter().map(|key| (group(&key).to_owned(), key)).collect()
}

/// Checks everything that needs no plugin code.
pub(crate) fn review(
    properties: &Properties,
    connector: &PluginInfo,
    plugins: &[&PluginInfo],
    worker: &WorkerConfig,
) -> Review {
    let parsed = ConnectorConfig::parse(properties, connector.kind == PluginKind::Source, worker);
    let mut review = Review {
        keys: worker_keys(connector.kind),
        errors: parsed.as_ref().err().cloned().unwrap_or_default(),
        warnings: Vec::new(),
        classes: vec![connector.class.clone()],
        config: parsed.ok(),
        tables: None,
    };
    review.errors.extend(check(&connector.keys, properties));
    review.add_keys(connector.short_name(), "", connector.keys.clone());
    for part in parts(properties, worker) {
        review.add_part(&part, plugins);
    }
    review.classes.sort();
    review.classes.dedup();
    if let Some(config) = &review.config {
        if matches!(&config.direction, Direction::Source(source)
            if source.keys.exactly_once_support == ExactlyOnce::Required && !connector.is_exactly_once)
        {
            let reason = "this connector may repeat records after a restart; expected requested";
            review.errors.push(ConfigError::invalid("exactly.once.support", "required", reason));
        }
        if config.dead_letter_topic().is_some() && config.common.errors_tolerance == Tolerance::None
        {
            let warning =
                "errors.deadletterqueue.topic.name has no effect without errors.tolerance=all";
            review.warnings.push(warning.to_owned());
        }
    }
    let unused = properties.keys().filter_map(|key| review.why_unused(key, properties, connector));
    let unused: Vec<_> = unused.collect();
    review.warnings.extend(unused);
    review
}

impl Review {
    fn add_keys(&mut self, group: &str, prefix: &str, keys: Vec<ConfigKey>) {
        for mut key in keys {
            for name in key.aliases.iter_mut().chain([&mut key.name]) {
                name.insert_str(0, prefix);
            }
            if !self.keys.iter().any(|(_, known)| known.name == key.name) {
                self.keys.push((group.to_owned(), key));
            }
        }
    }

    fn add_part(&mut self, part: &Part, plugins: &[&PluginInfo]) {
        let group = part.prefix.trim_end_matches('.');
        if part.kind != PluginKind::Converter {
            let mut class = ConfigKey::new("type", KeyType::Class, "The plugin's class.");
            class.required = true;
            self.add_keys(group, &part.prefix, vec![class]);
        }
        if part.kind == PluginKind::Transformation {
            self.add_keys(group, &part.prefix, definition::<StepKeys>());
        }
        match find(plugins, &[part.kind], &part.class_key, &part.class) {
            Ok(plugin) => {
                self.classes.push(plugin.class.clone());
                let errors = check(&plugin.keys, &part.properties).into_iter();
                self.errors.extend(errors.map(|error| prefixed(&part.prefix, error)));
                if !part.is_default {
                    self.add_keys(group, &part.prefix, plugin.keys.clone());
                }
            }
            Err(error) => self.errors.push(error),
        }
    }

    /// A warning if nothing reads `key`.
    fn why_unused(
        &self,
        key: &str,
        properties: &Properties,
        connector: &PluginInfo,
    ) -> Option<String> {
        if let Some((client @ ("producer" | "consumer" | "admin"), rest)) =
            key.split_once(".override.")
            && let Some(reason) = why_ignored(client, rest, &properties[key])
        {
            return Some(format!("{key} has no effect: {reason}"));
        }
        let prefixes: &[&str] = match connector.kind {
            PluginKind::Source => &["producer.override.", "topic.creation."],
            _ => &["producer.override.", "consumer.override."],
        };
        if self.keys.iter().any(|(_, known)| known.covers(key))
            || prefixes.iter().any(|prefix| key.starts_with(prefix))
        {
            return None;
        }
        let converter = key.find(".converter.").map(|at| &key[..at + ".converter".len()]);
        let known = WITHOUT_EFFECT.iter().find(|(name, _)| key.ends_with(name));
        Some(match (known, converter) {
            (Some((_, reason)), _) => format!("{key} has no effect: {reason}"),
            (_, Some(converter)) if !properties.contains_key(converter) => {
                format!("{key} has no effect unless {converter} is set too")
            }
            _ => format!("{key} is not a known key and has no effect"),
        })
    }
}
