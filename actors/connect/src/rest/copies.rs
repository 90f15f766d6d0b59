//! The route by which `odeon copy delete` deletes a copy's topics, in the cluster that the worker uses.

use odeon_client::ErrorCode;

use super::{Outcome, Request, Response, connector, empty, not_found, queries};
use crate::api::copies;
use crate::shared::Shared;

pub(super) async fn delete_topics(worker: &Shared, name: &str, request: &Request) -> Outcome {
    let record = connector(worker, name)?;
    let copy = copies::of_source(name).or(copies::of_sink(name));
    let (copy, id) = copy.zip(record.config.get("copy.id")).ok_or_else(not_found)?;
    if !queries::reports(worker, name).is_empty() {
        return Err(Response::error(409, format!("Connector {name} is not stopped")));
    }
    let (admin, prefix) = (worker.admin().await?.admin(), format!("copy.{copy}.{id}."));
    let mut topics = admin.cluster().await?.topics();
    topics.retain(|topic| topic.name.starts_with(&prefix));
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let caller = request.rights(worker);
    names.iter().try_for_each(|topic| caller.check_delete_topic(topic))?;
    if names.is_empty() {
        return empty(204);
    }
    for (_, result) in Box::pin(admin.delete_topics(&names)).await? {
        if let Err(error) = result
            && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
        {
            return Err(error.into());
        }
    }
    empty(204)
}
