//! The pending calls and held commands of durable actors.

use std::time::Duration;

use odeon_client::ClientError;
use odeon_streams_pending::{Action, Listing, Query, STATES, actor_types};
use serde::Deserialize;
use serde_json::json;

use super::{ApiError, Call, Outcome, produce};

/// The most memory for the work of one partition.
const MAX_BYTES: usize = 32 << 20;
const MAX_TIME: Duration = Duration::from_secs(10);
const DEFAULT_ITEMS: usize = 100;
const MAX_ITEMS: usize = 1000;

pub(super) async fn types(call: &Call) -> Outcome {
    let mut paging = call.target.paging()?;
    let mut names = call.check(actor_types(call.client().await?).await)?;
    names.retain(|name| paging.matches(name));
    let items = paging.select(&names).iter().map(|name| json!({"name": name})).collect();
    Ok(paging.json(items, call.warnings()))
}

async fn read(call: &Call, name: &str, query: Query<'_>) -> Result<Listing, ApiError> {
    call.topic(&format!("{name}-timers-changelog")).await?;
    let client = call.check(call.link.client_with_timeout(MAX_TIME).await)?;
    let reading = Box::pin(async {
        let _permit = call.api.scans.acquire().await;
        query.run(&client, name).await
    });
    let listing =
        odeon_kernel::clock::timeout(&*call.gateway().node.clock, MAX_TIME, reading).await;
    let slow = format!("the changelog was not read within {MAX_TIME:?}; use `odeon actor list`");
    listing.map_err(|_| ApiError::new(503, slow))?.map_err(|error| {
        match error.downcast::<ClientError>() {
            Ok(error) => call.link.explain(*error),
            Err(_) => ApiError::new(409, "the changelog has a row that is not of durable actors"),
        }
    })
}

pub(super) async fn list(call: &Call, name: &str) -> Outcome {
    let target = &call.target;
    let state = target.text("state").map(|_| target.choice("state", &STATES));
    let query = Query {
        partition: None,
        key: target.text("key").map(str::as_bytes),
        call: target.text("call"),
        id: target.text("id"),
        state: state.transpose()?,
        limit: target.number("limit", 0..=MAX_ITEMS)?.unwrap_or(DEFAULT_ITEMS),
        max_bytes: MAX_BYTES,
    };
    let listing = read(call, name, query).await?;
    if !listing.is_complete {
        call.warn(
            "some work is left out, because it exceeded 32 MiB; use `odeon actor list`".to_owned(),
        );
    }
    let (mut json, commands) = (listing.to_json(), format!("{name}-commands"));
    json["allowed"] = call.allowed(odeon_gateway::Resource::topic(&commands)).into();
    json["warnings"] = call.warnings().into();
    Ok(json)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selected {
    id: String,
    partition: Option<i32>,
}

pub(super) async fn change(call: &Call, name: &str, action: Action) -> Outcome {
    let Selected { id, partition } = call.body()?;
    let query = Query {
        partition,
        id: Some(&id),
        limit: MAX_ITEMS,
        max_bytes: MAX_BYTES,
        ..Query::default()
    };
    let items = read(call, name, query).await?.items;
    if items.is_empty() {
        return Err(ApiError::new(404, "no pending call has this id; it may have ended"));
    }
    let requests = items.iter().map(|item| item.request(name, action));
    Box::pin(produce::send(call, requests.collect())).await
}
