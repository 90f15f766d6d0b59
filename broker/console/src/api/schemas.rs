//! The subjects and versions of the schema registry, with the caller's rights.
//!
//! A cluster without the registry's topic has no subjects, and the registry is not called.

use std::sync::Arc;

use odeon_actors::schemas_topic;
use odeon_formats::client::escape;
use odeon_registry::{Request, Rights};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ApiError, Call, Outcome};
use crate::order::natural;

pub(super) fn has_topic(call: &Call) -> bool {
    call.gateway().node.image.get().topic(schemas_topic::NAME).is_some()
}

pub(super) fn rights(call: &Call) -> Arc<dyn Rights> {
    call.api.access.gateway().registry_rights(vec![call.caller.clone()])
}

async fn get<T: DeserializeOwned>(call: &Call, path: &str) -> Result<T, ApiError> {
    let request = Request::new("GET", path, "");
    let response = Box::pin(call.gateway().registry.request(request, rights(call))).await;
    if response.status == 200 {
        return serde_json::from_str(&response.body).map_err(ApiError::internal);
    }
    let error: Value = serde_json::from_str(&response.body).map_err(ApiError::internal)?;
    let message = error["message"].as_str().unwrap_or(&response.body);
    Err(ApiError::new(response.status, message))
}

/// Returns a version of a subject, by default the latest one.
async fn version(call: &Call, subject: &str, number: Option<usize>) -> Outcome {
    let number = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
    let found: Value =
        get(call, &format!("/subjects/{}/versions/{number}", escape(subject))).await?;
    Ok(json!({
        "version": found["version"],
        "id": found["id"],
        "format": found["schemaType"],
        "schema": found["schema"],
        "references": found["references"].as_array().cloned().unwrap_or_default(),
    }))
}

pub(super) async fn list(call: &Call) -> Outcome {
    let mut paging = call.target.paging()?;
    let mut names: Vec<String> = match has_topic(call) {
        true => get(call, "/subjects").await?,
        false => Vec::new(),
    };
    names.retain(|name| paging.matches(name));
    names.sort_by(|a, b| natural(a, b));
    let mut items = Vec::new();
    for name in paging.select(&names) {
        let latest = match version(call, name, None).await {
            Err(error) if error.status >= 500 => return Err(error),
            // The subject may have been deleted since it was listed.
            result => call.optional(result).unwrap_or_default(),
        };
        items.push(json!({"name": name, "version": latest["version"], "id": latest["id"], "format": latest["format"]}));
    }
    Ok(paging.json(items, call.warnings()))
}

pub(super) async fn describe(call: &Call, subject: &str) -> Outcome {
    let selected = call.target.number("version", 1..=i32::MAX as usize)?;
    let compared = call.target.number("compare", 1..=i32::MAX as usize)?;
    if !has_topic(call) {
        return Err(ApiError::new(404, "the schema registry is empty"));
    }
    let versions: Vec<usize> =
        get(call, &format!("/subjects/{}/versions", escape(subject))).await?;
    let selected = selected.or(versions.last().copied());
    let previous = versions.iter().copied().rfind(|one| Some(*one) < selected);
    let selected = version(call, subject, selected).await?;
    let compared = match compared.or(previous) {
        None => Value::Null,
        number => version(call, subject, number).await?,
    };
    Ok(json!({"name": subject, "versions": versions, "selected": selected, "compared": compared}))
}
