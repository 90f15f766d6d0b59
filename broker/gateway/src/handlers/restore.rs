//! Serves `odeon topic restore`, whose requests are a tagged field of CreateTopics.
//!
//! Even listing needs `Alter` on the cluster, because the store has topics and groups that no ACL of this cluster
//! covers. Every attempt to take a topic over is audited, because a failed one may have fenced the previous cluster.

use bytes::Bytes;
use odeon_actors::tiering::restore::{self, RestoreRequest};
use odeon_model::TieredStats;
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use serde_json::{Value, json};

use crate::authorizer::Operation;
use crate::context::RequestContext;

const MAX_REQUEST_BYTES: usize = 64 << 10;

/// Returns the JSON of a request to restore.
pub(super) fn requested(request: &CreateTopicsRequest) -> Option<Bytes> {
    let mut fields = request.unknown_tagged_fields.iter();
    Some(
        fields
            .find(|field| field.tag == TieredStats::TAG)?
            .value
            .clone(),
    )
}

pub(super) async fn handle(context: &RequestContext, json: &[u8]) -> CreateTopicsResponse {
    let result = respond(context, json).await;
    CreateTopicsResponse {
        unknown_tagged_fields: vec![RawTaggedField {
            tag: TieredStats::TAG,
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
    let result = match request.map_err(|error| format!("invalid request: {error}"))? {
        RestoreRequest::List => restore::list(store).await.map(|all| json!(all)),
        RestoreRequest::Restore(options) => {
            if options.take_over {
                context.audit("topic_restore_started", |event| {
                    event.with("topic_id", &options.id)
                });
            }
            let result = restore::restore(&node.tiering_context(), store, &options).await;
            if let Ok(topic) = &result
                && options.take_over
                && !topic.existed
            {
                context.audit("topic_restored", |event| {
                    event
                        .with("topic", &topic.topic)
                        .with("topic_id", &topic.id)
                });
            }
            result.map(|topic| json!(topic))
        }
    };
    result.map_err(|error| error.to_string())
}
