//! The routes that describe plugins and validate configurations.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_connect_data::{ConfigKey, KeyType, Properties};
use serde_json::{Value as Json, json};

use super::{Outcome, Request, Response, changes, ok, validation};
use crate::access::secrets::HIDDEN;
use crate::config::validation::{find, worker_keys};
use crate::control::WorkerRecord;
use crate::plugin::{PluginInfo, PluginKind};
use crate::shared::Shared;

/// What the API reports as a plugin's version.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The plugins of all workers in the group.
pub(super) struct Known<'a> {
    own: &'a Shared,
    others: Vec<Arc<WorkerRecord>>,
}

impl<'a> Known<'a> {
    pub(super) fn of(own: &'a Shared) -> Self {
        let others =
            own.state.borrow().workers.values().map(|one| Arc::clone(&one.value)).collect();
        Self { own, others }
    }

    /// Each class once; this worker's own come first.
    pub(super) fn plugins(&self) -> Vec<&PluginInfo> {
        let all =
            self.own.catalog.infos().chain(self.others.iter().flat_map(|other| &other.plugins));
        let mut seen = BTreeSet::new();
        all.filter(|plugin| seen.insert(&plugin.class)).collect()
    }
}

pub(super) fn list(worker: &Shared, request: &Request) -> Outcome {
    let kinds = match request.flag("connectorsOnly") {
        Some(false) => PluginKind::ALL,
        _ => PluginKind::CONNECTORS,
    };
    let known = Known::of(worker);
    let plugins = known.plugins().into_iter().filter(|plugin| kinds.contains(&plugin.kind));
    ok(plugins
        .map(|plugin| json!({"class": plugin.class, "type": plugin.kind, "version": VERSION}))
        .collect())
}

/// `/odeon/plugins`: every plugin with its documentation and its own keys.
pub(super) fn documented(worker: &Shared) -> Outcome {
    let describe = |plugin: &PluginInfo| {
        json!({
            "name": plugin.short_name(),
            "class": plugin.class,
            "aliases": plugin.aliases,
            "type": plugin.kind,
            "documentation": plugin.documentation,
            "keys": plugin.keys,
        })
    };
    ok(Known::of(worker).plugins().into_iter().map(describe).collect())
}

fn definition(group: &str, order: usize, key: &ConfigKey) -> Json {
    json!({
        "name": key.name,
        "type": key.kind,
        "required": key.required,
        "default_value": key.default,
        "importance": if key.required { "HIGH" } else { "MEDIUM" },
        "documentation": key.documentation,
        "group": group,
        "width": "NONE",
        "display_name": key.name,
        "dependents": [],
        "order_in_group": order + 1,
    })
}

pub(super) fn keys(worker: &Shared, class: &str) -> Outcome {
    let known = Known::of(worker);
    let plugin = find(&known.plugins(), PluginKind::ALL, "class", class)
        .map_err(|_| Response::error(404, format!("Unknown plugin {class}.")))?;
    let mut keys: Vec<_> =
        plugin.keys.iter().map(|key| (plugin.short_name().to_owned(), key.clone())).collect();
    if PluginKind::CONNECTORS.contains(&plugin.kind) {
        keys.extend(worker_keys(plugin.kind));
    }
    ok(keys.iter().enumerate().map(|(order, (group, key))| definition(group, order, key)).collect())
}

pub(super) async fn validate(worker: &Arc<Shared>, class: &str, request: &Request) -> Outcome {
    let mut config = changes::merge(Properties::new(), &request.parse_named_body(worker)?)?;
    let named =
        config.entry("connector.class".to_owned()).or_insert_with(|| class.to_owned()).clone();
    // Kafka reports an unknown class on this route, and only here, as 500.
    let unknown_class = |error: Response| match (error.status, error.body["message"].as_str()) {
        (400, Some(message)) => Response::error(500, message),
        _ => error,
    };
    let caller = request.rights(worker);
    caller.check_alter_connector(config.get("name").map_or("", |name| name.trim()))?;
    let (plugin, mut review, _) =
        Box::pin(validation::validate(worker, &caller, &config)).await.map_err(unknown_class)?;
    if !plugin.matches(PluginKind::CONNECTORS, class) {
        return Err(Response::error(
            400,
            format!("connector.class ({named}) does not match the class in the path ({class})"),
        ));
    }
    // An error about a key without a definition must appear too.
    for error in &review.errors {
        if !review.keys.iter().any(|(_, key)| key.is_named(&error.key)) {
            review
                .keys
                .push(("Common".to_owned(), ConfigKey::new(&*error.key, KeyType::String, "")));
        }
    }
    let describe = |(order, (group, key)): (usize, &(String, ConfigKey))| {
        let errors = review.errors.iter().filter(|error| key.is_named(&error.key));
        let value = config.get(&key.name).or(key.default.as_ref()).map(String::as_str);
        json!({
            "definition": definition(group, order, key),
            "value": {
                "name": key.name,
                "value": value.map(|value| if key.kind == KeyType::Password { HIDDEN } else { value }),
                "recommended_values": key.allowed,
                "errors": errors.map(|error| &error.message).collect::<Vec<_>>(),
                "visible": true,
            },
        })
    };
    let configs: Vec<_> = review.keys.iter().enumerate().map(describe).collect();
    let mut seen = BTreeSet::new();
    let groups: Vec<_> =
        review.keys.iter().map(|(group, _)| group).filter(|group| seen.insert(*group)).collect();
    let mut body = json!({"name": named, "error_count": review.errors.len(), "groups": groups, "configs": configs});
    if let Some(tables) = &review.tables {
        body["tables"] = json!(tables);
    }
    ok(body)
}
