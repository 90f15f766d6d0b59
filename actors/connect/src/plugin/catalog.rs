//! A worker's plugins by name, and their descriptions for other workers.

use std::sync::OnceLock;

use odeon_connect_data::config::ConfigKey;
use odeon_connect_data::{Converter, Factory, Predicate, Transform};
use serde::{Deserialize, Serialize};

use super::{Connector, Implementation, Plugin};
use crate::connectors::{
    DatagenSource, FileSource, FileStreamSink, FileStreamSource, SingerSource,
};
use crate::registry::{self, Mapping};

/// What a plugin is. The names are those of Kafka Connect's REST API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PluginKind {
    Source,
    Sink,
    Converter,
    Transformation,
    Predicate,
}

impl PluginKind {
    pub(crate) const CONNECTORS: &[Self] = &[Self::Source, Self::Sink];
    pub(crate) const ALL: &[Self] =
        &[Self::Source, Self::Sink, Self::Converter, Self::Transformation, Self::Predicate];
}

/// Everything about a plugin that a worker without it needs to validate a configuration and to place tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PluginInfo {
    pub(crate) class: String,
    pub(crate) aliases: Vec<String>,
    pub(crate) kind: PluginKind,
    pub(crate) documentation: String,
    pub(crate) keys: Vec<ConfigKey>,
    pub(crate) max_tasks: u32,
    pub(crate) is_host_bound: bool,
    pub(crate) is_exactly_once: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) accepts_signals: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_plain_json: bool,
}

impl PluginInfo {
    /// Whether `name` selects this plugin as one of `kinds`.
    pub(crate) fn matches(&self, kinds: &[PluginKind], name: &str) -> bool {
        let name = name.trim();
        kinds.contains(&self.kind)
            && (self.class == name || self.aliases.iter().any(|alias| alias == name))
    }

    /// The name to show in lists: the class without its package, and a connector's without `Connector`.
    pub(crate) fn short_name(&self) -> &str {
        let simple = self.class.rsplit('.').next().unwrap_or(&self.class);
        let pruned = simple.strip_suffix("Connector");
        pruned.filter(|pruned| self.aliases.iter().any(|alias| alias == pruned)).unwrap_or(simple)
    }

    pub(crate) fn of(plugin: &Plugin) -> Self {
        let plain = |aliases: &[String], documentation: &str, keys| Self {
            class: plugin.class().to_owned(),
            aliases: aliases.to_vec(),
            kind: plugin.kind(),
            documentation: documentation.to_owned(),
            keys,
            max_tasks: 0,
            is_host_bound: false,
            is_exactly_once: false,
            accepts_signals: false,
            is_plain_json: plugin.is_plain_json(),
        };
        match &plugin.0 {
            Implementation::Connector(one) => Self {
                max_tasks: one.max_tasks,
                is_host_bound: one.is_host_bound,
                is_exactly_once: one.is_exactly_once,
                accepts_signals: one.accepts_signals,
                keys: (one.keys)().into_iter().chain(one.interval_key()).collect(),
                ..plain(&aliases(one), &(one.documentation)(), Vec::new())
            },
            Implementation::Converter(one) => plain(one.aliases(), one.documentation(), one.keys()),
            Implementation::RegistryConverter(one) => {
                plain(one.aliases(), one.documentation(), registry::keys(one))
            }
            Implementation::Transform(one) => plain(one.aliases(), one.documentation(), one.keys()),
            Implementation::Predicate(one) => plain(one.aliases(), one.documentation(), one.keys()),
        }
    }
}

/// A connector's declared aliases, and each of its names without the package and without `Connector`.
fn aliases(connector: &Connector) -> Vec<String> {
    let mut aliases = connector.aliases.clone();
    for name in connector.aliases.iter().chain([&connector.class]) {
        let simple = name.rsplit('.').next().unwrap_or(name);
        let pruned = simple.strip_suffix("Connector").unwrap_or(simple);
        aliases.extend([simple.to_owned(), pruned.to_owned()]);
    }
    aliases.retain(|alias| !alias.is_empty() && *alias != connector.class);
    aliases.sort();
    aliases.dedup();
    aliases
}

/// The plugins of one worker. Descriptions are built on first use, so that an idle node does not pay for them.
#[derive(Debug)]
pub(crate) struct Catalog {
    added: Vec<Plugin>,
    all: OnceLock<Vec<(PluginInfo, Plugin)>>,
}

impl Catalog {
    /// The built-in plugins and `added`, which take precedence.
    pub(crate) fn new(added: Vec<Plugin>) -> Self {
        let all = OnceLock::new();
        Self { added, all }
    }

    fn all(&self) -> &[(PluginInfo, Plugin)] {
        self.all.get_or_init(|| {
            let mut plugins = self.added.clone();
            plugins.extend([
                Plugin::source::<FileSource>(),
                Plugin::source::<FileStreamSource>(),
                Plugin::sink::<FileStreamSink>(),
                Plugin::source::<SingerSource>(),
                Plugin::source::<DatagenSource>(),
            ]);
            plugins.extend(odeon_connect_data::converters().into_iter().map(Plugin::converter));
            let mappings = registry::mappings().into_iter();
            plugins.extend(mappings.map(Implementation::RegistryConverter).map(Plugin));
            plugins.extend(odeon_connect_data::transforms().into_iter().map(Plugin::transform));
            plugins.extend(odeon_connect_data::predicates().into_iter().map(Plugin::predicate));
            let mut all: Vec<(PluginInfo, Plugin)> = Vec::new();
            for plugin in plugins {
                if !all.iter().any(|(known, _)| known.class == plugin.class()) {
                    all.push((PluginInfo::of(&plugin), plugin));
                }
            }
            all
        })
    }

    pub(crate) fn infos(&self) -> impl Iterator<Item = &PluginInfo> {
        self.all().iter().map(|(info, _)| info)
    }

    fn find(&self, kinds: &[PluginKind], name: &str) -> Option<&Implementation> {
        let mut all = self.all().iter();
        let (_, plugin) = all.find(|(info, _)| info.matches(kinds, name))?;
        Some(&plugin.0)
    }

    pub(crate) fn connector(&self, name: &str) -> Option<&Connector> {
        match self.find(PluginKind::CONNECTORS, name)? {
            Implementation::Connector(connector) => Some(connector),
            _ => None,
        }
    }

    pub(crate) fn converter(&self, name: &str) -> Option<&Factory<dyn Converter>> {
        match self.find(&[PluginKind::Converter], name)? {
            Implementation::Converter(factory) => Some(factory),
            _ => None,
        }
    }

    pub(crate) fn mapping(&self, name: &str) -> Option<&Factory<dyn Mapping>> {
        match self.find(&[PluginKind::Converter], name)? {
            Implementation::RegistryConverter(factory) => Some(factory),
            _ => None,
        }
    }

    pub(crate) fn transform(&self, name: &str) -> Option<&Factory<dyn Transform>> {
        match self.find(&[PluginKind::Transformation], name)? {
            Implementation::Transform(factory) => Some(factory),
            _ => None,
        }
    }

    pub(crate) fn predicate(&self, name: &str) -> Option<&Factory<dyn Predicate>> {
        match self.find(&[PluginKind::Predicate], name)? {
            Implementation::Predicate(factory) => Some(factory),
            _ => None,
        }
    }
}
