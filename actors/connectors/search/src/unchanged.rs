//! Keeps the large values that PostgreSQL leaves out of an update that does not change them.
//!
//! An upsert only omits such a field. A versioned write replaces its whole document, so it reads the field first.

use odeon_connect::{ConnectError, Result, SinkRecord, TaskContext, Value};
use odeon_connect_cdc::unavailable::{Placeholder, marked_fields, will_be_reread};
use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::action::Action;
use crate::client::{Client, segment};
use crate::document::{Json, Shape};

/// The fields of `row`, a part of the record, that stand for an unchanged value.
pub(crate) fn fields<'a>(
    record: &SinkRecord,
    row: &'a Value,
    placeholder: &Placeholder,
) -> Vec<&'a str> {
    let marked = marked_fields(record);
    let mut fields =
        Json { value: row, schema: None, shape: Shape::Converter }.fields().unwrap_or_default();
    fields.retain(|(name, field)| {
        placeholder.matches(field.value) || marked.iter().any(|one| one == name)
    });
    fields.into_iter().map(|(name, _)| name).collect()
}

/// Copies fields from the stored document into the action. Returns the first that the index does not have.
pub(crate) async fn restore<'a>(
    client: &Client,
    action: &mut Action,
    names: &[&'a str],
) -> Result<Option<&'a str>> {
    // A path cannot have every id.
    let (path, ids) = (format!("/{}/_mget", segment(&action.index)), json!({"ids": [action.id]}));
    let response = client.call(Method::POST, &path, Some(&ids)).await?;
    let body = response.json();
    let document = &body["docs"][0];
    if response.status != StatusCode::OK || !document["found"].is_boolean() {
        return Err(ConnectError::retriable(format!(
            "failed to read the unchanged fields {names:?} from {}: {}. To merge records without reading, set \
             write.method=upsert",
            action.index,
            response.failure()
        )));
    }
    let mut missing = None;
    for name in names {
        match document["_source"].get(*name) {
            Some(value) => action.add_field(name, value),
            None => missing = missing.or(Some(*name)),
        }
    }
    Ok(missing)
}

/// Reports a document that is written without the value of a field, unless the source will send that.
pub(crate) async fn report(task: &TaskContext, record: &SinkRecord, field: &str) -> Result<()> {
    if will_be_reread(record) {
        return Ok(());
    }
    let topic = &record.original().partition.topic;
    let text = format!(
        "documents of {topic} lack the value of {field:?}, which the source omits while it is unchanged. Give the \
         source's table REPLICA IDENTITY FULL, and take a snapshot of it"
    );
    task.report(topic, &text).await
}
