//! Creates indices, data streams and mappings before their first document.

use std::collections::HashMap;

use odeon_connect::data::Type;
use odeon_connect::{ConnectError, Result, Schema};
use reqwest::{Method, StatusCode};
use serde_json::Value as Json;

use crate::client::{Client, Response, segment};
use crate::config::{ExternalResource, SearchConfig};
use crate::mapping;
use crate::response::ServerError;

/// With more targets than this, a task forgets them and checks each again.
const MAX_KNOWN: usize = 10_000;

pub(crate) const TEMPLATE_ADVICE: &str =
    "create an index template that matches it and has \"data_stream\": {}";

/// The targets that exist, each with whether it is known to have a mapping.
#[derive(Default)]
pub(crate) struct Indices(HashMap<String, bool>);

impl Indices {
    /// Makes sure that the target exists. With a struct's `schema`, it also gets a mapping unless it has one.
    pub(crate) async fn prepare(
        &mut self,
        client: &Client,
        config: &SearchConfig,
        name: &str,
        schema: Option<&Schema>,
    ) -> Result<()> {
        if !self.0.contains_key(name) {
            create(client, config, name).await?;
            if self.0.len() == MAX_KNOWN {
                self.0.clear();
            }
            self.0.insert(name.to_owned(), false);
        }
        if let Some(schema) = schema.filter(|schema| matches!(schema.kind, Type::Struct(_)))
            && !self.0[name]
        {
            add_mapping(client, name, &mapping::of(schema, config.compact_map_entries)).await?;
            self.0.insert(name.to_owned(), true);
        }
        Ok(())
    }
}

fn failed(what: &str, name: &str, response: &Response) -> ConnectError {
    ConnectError::retriable(format!("failed to {what} {name}: {}", response.failure()))
}

/// Whether an index, an alias or a data stream has this name. A user who may write but not look is assumed to be right.
pub(crate) async fn exists(client: &Client, name: &str) -> Result<bool> {
    let response = client.call(Method::HEAD, &format!("/{}", segment(name)), None).await?;
    match response.status {
        StatusCode::OK | StatusCode::FORBIDDEN => Ok(true),
        StatusCode::NOT_FOUND => Ok(false),
        _ => Err(failed("look up", name, &response)),
    }
}

async fn create(client: &Client, config: &SearchConfig, name: &str) -> Result<()> {
    if exists(client, name).await? {
        return Ok(());
    }
    if config.external_resource_usage != ExternalResource::Disabled {
        return Err(ConnectError::retriable(format!(
            "{name} does not exist; create it, or change topic.to.external.resource.mapping"
        )));
    }
    let is_stream = config.writes_data_streams();
    let path = format!("{}/{}", if is_stream { "/_data_stream" } else { "" }, segment(name));
    let response = client.call(Method::PUT, &path, None).await?;
    match response.status {
        status if status.is_success() => Ok(()),
        _ if ServerError::of_body(&response.body).kind == "resource_already_exists_exception" => {
            Ok(())
        }
        StatusCode::BAD_REQUEST if is_stream => {
            let error = failed("create the data stream", name, &response);
            Err(ConnectError::retriable(format!("{error}; {TEMPLATE_ADVICE}")))
        }
        _ => Err(failed("create", name, &response)),
    }
}

/// The index is created without the mapping, so that one from an index template takes precedence.
async fn add_mapping(client: &Client, name: &str, mapping: &Json) -> Result<()> {
    let path = format!("/{}/_mapping", segment(name));
    let existing =
        client.call(Method::GET, &format!("{path}?filter_path=*.mappings"), None).await?;
    if !existing.status.is_success() {
        return Err(failed("read the mapping of", name, &existing));
    }
    let is_mapped =
        |index: &Json| index["mappings"].as_object().is_some_and(|mappings| !mappings.is_empty());
    if existing.json().as_object().is_some_and(|indices| indices.values().any(is_mapped)) {
        return Ok(());
    }
    let response = client.call(Method::PUT, &path, Some(mapping)).await?;
    let error = || failed("create the mapping of", name, &response);
    match response.status {
        status if status.is_success() => Ok(()),
        StatusCode::BAD_REQUEST => Err(ConnectError::fatal(format!(
            "{}; create the mapping yourself, or set schema.ignore=true",
            error()
        ))),
        _ => Err(error()),
    }
}
