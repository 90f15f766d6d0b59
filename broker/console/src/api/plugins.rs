//! Connector plugins, their keys, and validating a configuration.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::connectors::{NewConnector, rest, segment};
use super::{ApiError, Call, Outcome};

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The worker's descriptions of the source and sink plugins.
async fn connector_plugins(call: &Call) -> Result<Vec<Value>, ApiError> {
    let all = rest(call, "GET", "/odeon/plugins", None).await?;
    let connectors = entries(&all).filter(|one| one["type"] == "source" || one["type"] == "sink");
    Ok(connectors.cloned().collect())
}

async fn find(call: &Call, name: &str) -> Outcome {
    let is_named = |plugin: &Value| {
        let names = [&plugin["name"], &plugin["class"]].into_iter();
        names.chain(entries(&plugin["aliases"])).any(|one| one == name)
    };
    let found = connector_plugins(call).await?.into_iter().find(is_named);
    found.ok_or_else(|| ApiError::new(404, "there is no such connector plugin"))
}

fn summary(plugin: &Value) -> Value {
    let fields = ["name", "class", "type", "documentation"].into_iter();
    fields.map(|field| (field, plugin[field].clone())).collect()
}

/// The path of a plugin in Kafka Connect's API.
fn path(plugin: &Value) -> Result<String, ApiError> {
    let class = segment(plugin["class"].as_str().unwrap_or_default())?;
    Ok(format!("/connector-plugins/{class}/config"))
}

pub(super) async fn list(call: &Call) -> Outcome {
    let mut items: Vec<_> = connector_plugins(call).await?.iter().map(summary).collect();
    items.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    Ok(json!({"items": items}))
}

pub(super) async fn describe(call: &Call, name: &str) -> Outcome {
    let plugin = find(call, name).await?;
    let definitions = rest(call, "GET", &path(&plugin)?, None).await?;
    let mut seen = BTreeSet::new();
    let keys = entries(&definitions).filter(|key| seen.insert(key["name"].as_str()));
    let keys = keys.map(|key| {
        let own = entries(&plugin["keys"]).find(|own| own["name"] == key["name"]);
        // A key that an older name can replace is required only by its documentation.
        let is_required = key["required"] == true
            || key["documentation"].as_str().is_some_and(|text| text.ends_with(" Required."));
        json!({
            "name": key["name"],
            "type": key["type"],
            "required": is_required,
            "default": key["default_value"],
            "documentation": key["documentation"],
            "group": key["group"],
            "values": own.and_then(|own| own.get("allowed")).unwrap_or(&json!([])),
        })
    });
    let mut json = summary(&plugin);
    json["keys"] = keys.collect();
    Ok(json)
}

pub(super) async fn validate(call: &Call, plugin: &str) -> Outcome {
    let NewConnector { name, mut config } = call.body()?;
    if !name.is_empty() {
        config.insert("name".to_owned(), name.into());
    }
    let target = format!("{}/validate", path(&find(call, plugin).await?)?);
    let result = rest(call, "PUT", &target, Some(&config.into())).await?;
    let errors = entries(&result["configs"]).flat_map(|config| {
        let value = &config["value"];
        entries(&value["errors"]).map(|message| json!({"key": value["name"], "message": message}))
    });
    Ok(json!({"valid": result["error_count"] == 0, "errors": errors.collect::<Value>()}))
}
