//! Serves `odeon topic restore`, whose requests are a tagged field of CreateTopics.
//!
//! Even listing needs `Alter` on the cluster, because the store has topics and groups that no ACL of this cluster
//! covers. Every attempt to take a topic over is audited, because a failed one may have fenced the previous cluster.

use bytes::Bytes;
use odeon_actors::controller::topic_writer;
use odeon_actors::tiering::SharedStore;
use odeon_actors::tiering::restore::{self, RestoreOptions, RestoreRequest, StoredTopic};
use odeon_model::{TopicId, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use odeon_registry::SavedSchemas;
use serde_json::{Value, json};

use crate::authorizer::Operation;
use crate::context::RequestContext;

const MAX_REQUEST_BYTES: usize = 64 << 10;
const NO_SCHEMAS: &str = "the store has no schemas for this topic; if its records have schema ids, import those \
                          schemas under their ids. New schemas get higher ids, but those that this cluster already \
                          has may have the same ones";

/// Returns the JSON of a request to restore.
pub(super) fn requested(request: &CreateTopicsRequest) -> Option<Bytes> {
    let mut fields = request.unknown_tagged_fields.iter();
    Some(fields.find(|field| field.tag == tags::TIERED_STORAGE)?.value.clone())
}

pub(super) async fn handle(context: &RequestContext, json: &[u8]) -> CreateTopicsResponse {
    let result = respond(context, json).await;
    CreateTopicsResponse {
        unknown_tagged_fields: vec![RawTaggedField {
            tag: tags::TIERED_STORAGE,
            value: json!(result).to_string().into(),
        }],
        ..Default::default()
    }
}

async fn respond(context: &RequestContext, json: &[u8]) -> Result<Value, String> {
    if !context.allows_cluster(Operation::Alter) {
        return Err("restoring topics needs the permission Alter on the cluster".to_owned());
    }
    if json.len() > MAX_REQUEST_BYTES {
        return Err(format!("the request exceeds {MAX_REQUEST_BYTES} bytes"));
    }
    let node = context.node();
    let store = node.tiering.as_ref().map(|tiering| tiering.store());
    let store =
        store.ok_or("the broker has no tiered storage; start it with the settings of the store")?;
    let request = serde_json::from_slice::<RestoreRequest>(json);
    match request.map_err(|error| format!("invalid request: {error}"))? {
        RestoreRequest::List => {
            let listing = restore::list(&node.image.get(), store).await;
            Ok(json!(listing.map_err(|error| error.to_string())?))
        }
        RestoreRequest::Restore(options) => {
            if options.take_over {
                context.audit("topic_restore_started", |event| event.with("topic_id", &options.id));
            }
            let result = Box::pin(with_schemas(context, store, &options)).await;
            if let Ok(topic) = &result
                && options.take_over
                && (!topic.existed || topic.needs_take_over)
            {
                context.audit("topic_restored", |event| {
                    event.with("topic", &topic.topic).with("topic_id", &topic.id)
                });
            }
            result.map(|topic| json!(topic))
        }
    }
}

/// Restores the schemas after the topic is validated and before it is created, so that a rejected topic changes
/// nothing, and no record can be read without its schema.
async fn with_schemas(
    context: &RequestContext,
    store: &SharedStore,
    options: &RestoreOptions,
) -> Result<StoredTopic, String> {
    let (node, registry) = (context.node(), &context.gateway.registry);
    let id = options.id.parse::<TopicId>().map_err(|error| error.to_string())?;
    let image = node.image.get();
    let writer = image.topic_by_id(id).and_then(|topic| topic_writer(&image, &topic.name));
    let is_written_here = writer.is_some();
    let tiering = node.tiering_context();
    let dry_run = RestoreOptions { take_over: false, ..options.clone() };
    let mut topic =
        restore::restore(&tiering, store, &dry_run).await.map_err(|error| error.to_string())?;
    let schemas = SavedSchemas::find(store, id, is_written_here).await?;
    // After the take-over, the topic's link names this registry, and no repetition could import the missing ids.
    if options.take_over
        && !is_written_here
        && let Some(notes) =
            registry.restore(&schemas, true).await?.filter(|notes| notes.is_ambiguous)
    {
        return Err(notes.missing.join("; "));
    }
    let notes = match registry.restore(&schemas, !options.take_over).await {
        Ok(Some(notes)) => [notes.imported, notes.missing].concat(),
        Ok(None) if is_written_here => Vec::new(),
        Ok(None) => vec![NO_SCHEMAS.to_owned()],
        Err(reason) if options.take_over => return Err(reason),
        Err(reason) => vec![format!("--take-over would fail: {reason}")],
    };
    if options.take_over {
        topic =
            restore::restore(&tiering, store, options).await.map_err(|error| error.to_string())?;
    }
    topic.notes.extend(notes);
    // The previous cluster may have saved schemas, and uploaded their records, until it was fenced.
    if options.take_over
        && let Err(reason) = registry.restore(&schemas, false).await
    {
        topic
            .notes
            .push(format!("schemas that were saved during the take-over may be missing: {reason}"));
    }
    Ok(topic)
}
