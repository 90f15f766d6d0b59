//! Creates indices, data streams and mappings before their first document.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use odeon_connect::data::Type;
use odeon_connect::{ConnectError, Result, Schema, SinkRecord, TaskContext, TopicPartition};
use reqwest::{Method, StatusCode};
use serde_json::{Value as Json, json};

use crate::action::{Action, Operation};
use crate::client::{Client, Response, segment};
use crate::config::{ExternalResource, SearchConfig};
use crate::mapping;
use crate::response::ServerError;

/// With more targets than this, a task forgets them and checks each again.
const MAX_KNOWN: usize = 10_000;
/// The same for the schemas of one target.
const MAX_SCHEMAS: usize = 32;
/// The entry of a mapping's `_meta` that has the id of each topic whose offsets are the documents' ids.
const TOPIC_IDS: &str = "odeon_topics";

pub(crate) const TEMPLATE_ADVICE: &str =
    "create an index template that matches it and has \"data_stream\": {}";

/// What has been compared with a target's mapping.
#[derive(Default)]
struct Checked {
    schemas: Vec<Arc<Schema>>,
    topics: HashSet<String>,
}

/// The targets that exist.
#[derive(Default)]
pub(crate) struct Indices(HashMap<String, Checked>);

impl Indices {
    /// Checks a target again at its next action, because it may have been deleted.
    pub(crate) fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Makes sure that the action's target exists, maps the record's fields, and has no older record with its offset.
    pub(crate) async fn prepare(
        &mut self,
        client: &Client,
        config: &SearchConfig,
        (action, record): (&Action, &SinkRecord),
        task: &TaskContext,
    ) -> Result<()> {
        let (name, partition) = (&action.index, &record.original().partition);
        if !self.0.contains_key(name) {
            create(client, config, name).await?;
            if self.0.len() == MAX_KNOWN {
                self.0.clear();
            }
        }
        let checked = self.0.entry(name.clone()).or_default();
        if let Some(schema) = &record.value.schema
            && matches!(schema.kind, Type::Struct(_))
            && action.operation != Operation::Delete
            && !config.ignores_schema(&record.topic)
            && !checked.schemas.iter().any(|known| Arc::ptr_eq(known, schema) || known == schema)
        {
            if let Some(problem) = Box::pin(add_mapping(client, config, name, schema)).await? {
                task.report(&partition.topic, &problem).await?;
            }
            checked.schemas.insert(0, Arc::clone(schema));
            checked.schemas.truncate(MAX_SCHEMAS);
        }
        if action.id.is_some()
            && config.ignores_key(&record.topic)
            && !checked.topics.contains(&*partition.topic)
        {
            Box::pin(claim_offsets(client, name, partition, task)).await?;
            checked.topics.insert(partition.topic.to_string());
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

/// Returns the response, and the name and mapping of one index.
async fn read_mapping(client: &Client, name: &str) -> Result<(Response, String, Json)> {
    let path = format!("/{}/_mapping?filter_path=*.mappings", segment(name));
    let response = client.call(Method::GET, &path, None).await?;
    let body = response.json();
    // The last index of an alias or a data stream is usually the one that is written.
    let last = body.as_object().and_then(|indices| indices.iter().max_by_key(|(name, _)| *name));
    let mapping = last.map_or(Json::Null, |(_, index)| index["mappings"].clone());
    Ok((response, last.map_or(name, |(index, _)| index).to_owned(), mapping))
}

async fn write_mapping(client: &Client, name: &str, mapping: &Json) -> Result<Response> {
    client.call(Method::PUT, &format!("/{}/_mapping", segment(name)), Some(mapping)).await
}

/// Whether the server does not allow the request, which a retry would not change.
fn is_denied(response: &Response) -> bool {
    response.status.is_client_error() && response.status != StatusCode::TOO_MANY_REQUESTS
}

/// Maps the fields that have no mapping, so that an index template takes precedence. Returns a problem of the others.
async fn add_mapping(
    client: &Client,
    config: &SearchConfig,
    name: &str,
    schema: &Schema,
) -> Result<Option<String>> {
    let (response, _, existing) = read_mapping(client, name).await?;
    if !response.status.is_success() {
        return Err(failed("read the mapping of", name, &response));
    }
    if let Some(missing) =
        mapping::missing(&mapping::of(schema, config.compact_map_entries), &existing)
    {
        let response = write_mapping(client, name, &missing).await?;
        let error = failed("create the mapping of", name, &response);
        match response.status {
            status if status.is_success() => {}
            _ if is_denied(&response)
                && existing.as_object().is_some_and(|own| !own.is_empty()) =>
            {
                tracing::warn!(%error, "search sink leaves the types of new fields to the server");
            }
            StatusCode::BAD_REQUEST => {
                return Err(ConnectError::fatal(format!(
                    "{error}; create the mapping yourself, or set schema.ignore=true"
                )));
            }
            _ => return Err(error),
        }
    }
    Ok(mapping::truncated(schema, &existing).map(|path| {
        format!(
            "{name} maps the field {:?} as an integer, so searches and sums ignore its fractions. Create the index \
             again with that field as a double, and reset the sink's offsets",
            path.join(".")
        )
    }))
}

/// Stores the topic's id in the index, where it outlasts the connector. Fails if the index has another one.
async fn claim_offsets(
    client: &Client,
    name: &str,
    partition: &TopicPartition,
    task: &TaskContext,
) -> Result<()> {
    let (topic, id) = (&*partition.topic, task.inspect_log(partition, None).await?.topic_id);
    let (mut response, index, existing) = read_mapping(client, name).await?;
    let mut meta = existing["_meta"].as_object().cloned().unwrap_or_default();
    let mut ids = existing["_meta"][TOPIC_IDS].as_object().cloned().unwrap_or_default();
    match ids.insert(topic.to_owned(), json!(id)) {
        Some(stored) if stored == id => return Ok(()),
        Some(_) => {
            return Err(ConnectError::fatal(format!(
                "the topic {topic} was recreated, and the sink identifies records by their offsets, so new records \
                 would take the ids of documents in {name}. Delete the connector, and create it again with another \
                 index"
            )));
        }
        None => {}
    }
    if response.status.is_success() {
        meta.insert(TOPIC_IDS.to_owned(), ids.into());
        // Through an alias, this would replace the `_meta` of its other indices.
        response = write_mapping(client, &index, &json!({"_meta": meta})).await?;
    }
    let error = failed("store the topic's id in", name, &response);
    if is_denied(&response) {
        tracing::warn!(%error, "a new search sink may overwrite documents after the topic is recreated");
    } else if !response.status.is_success() {
        return Err(error);
    }
    Ok(())
}
