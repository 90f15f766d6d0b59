//! Connectors, through the REST routes of the node's worker, which checks the caller's rights.
//!
//! Kafka Connect's routes return passwords as they were submitted, so none of their responses is passed on.

use futures_util::StreamExt;
use odeon_connect::{Request, User};
use odeon_gateway::{Operation, Resource};
use odeon_kernel::clock::timeout;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::target::{MAX_ITEMS, lag_order};
use super::{ApiError, Call, Outcome, history};
use crate::agent::QUERY_TIMEOUT;
use crate::order::natural;

/// How many connectors of a list are described concurrently.
const CONCURRENT_CONNECTORS: usize = 16;
/// What stands for a secret in a response.
const HIDDEN: &str = "[hidden]";

/// Sends a request to the worker as the caller.
pub(super) async fn rest(call: &Call, method: &str, target: &str, body: Option<&Value>) -> Outcome {
    let worker = call.api.worker.as_ref();
    let worker = worker.ok_or_else(|| ApiError::new(404, "this node runs no Connect worker"))?;
    let user = User::new(call.caller.principal.clone(), call.caller.host.clone());
    let request = Request::new(method, target).user(user);
    let request = match body {
        Some(body) => request.json(body),
        None => request,
    };
    let response = Box::pin(worker.request(request)).await;
    let message = response.body["message"].as_str().unwrap_or_default();
    match response.status {
        200..300 => Ok(response.body),
        status => Err(ApiError::new(status, message)),
    }
}

/// A name as a segment of a path.
pub(super) fn segment(name: &str) -> Result<String, ApiError> {
    match name {
        // The worker skips empty segments, and would take the next one for the name.
        "" => Err(ApiError::not_found()),
        _ => Ok(utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()),
    }
}

/// A connector's counters and its configuration without secrets. The caller must be allowed to change it.
pub(super) async fn details(call: &Call, name: &str) -> Outcome {
    rest(call, "GET", &format!("/odeon/connectors/{}", segment(name)?), None).await
}

pub(super) fn dead_letter_topic(details: &Value) -> Option<&str> {
    let topic = details["config"]["errors.deadletterqueue.topic.name"].as_str();
    topic.map(str::trim).filter(|topic| !topic.is_empty())
}

/// As much of a connector as the caller may see. `status` is the response of Kafka's status route.
async fn load(call: &Call, name: &str, status: &Value) -> Value {
    let group = format!("connect-{name}");
    let details = match call.may(Operation::AlterConfigs, Resource::group(&group)) {
        true => match details(call, name).await {
            Err(error) if error.status == 403 => None,
            result => call.optional(result),
        },
        false => None,
    };
    let may_alter = details.is_some() && !call.api.is_read_only();
    let details = details.unwrap_or_default();
    let tasks = details["tasks"].as_array().or(status["tasks"].as_array());
    let tasks = tasks.map_or(&[][..], Vec::as_slice);
    let has = |state: &str| tasks.iter().any(|task| task["state"] == state);
    let state = match status["connector"]["state"].as_str() {
        _ if has("FAILED") => "FAILED",
        Some("RUNNING") if has("UNASSIGNED") && !has("RUNNING") => "UNASSIGNED",
        state => state.unwrap_or("UNASSIGNED"),
    };
    let sum = |field: &str| {
        let sum: Option<u64> = tasks.iter().map(|task| task[field].as_u64()).sum();
        sum.filter(|_| !details.is_null())
    };
    let text = |field: &str| tasks.iter().find_map(|task| task[field].as_str());
    let points = history::record(call, "connectors", name, details["lag"].as_u64(), sum("records"));
    let mut topics = details["topics"].as_array().cloned().unwrap_or_default();
    topics.sort_by(|a, b| natural(a.as_str().unwrap_or_default(), b.as_str().unwrap_or_default()));
    let allowed = ["describe", "alter_configs"];
    json!({
        "name": name,
        "type": status["type"],
        "class": details["config"]["connector.class"],
        "state": state,
        "owner": details["owner"],
        "lag": details["lag"],
        "records": sum("records"),
        "skipped": sum("skipped"),
        "records_per_s": points.last().and_then(|point| point.records_per_s),
        "last_error": text("trace").or(text("last_error")),
        "topics": topics,
        "dead_letter_topic": dead_letter_topic(&details),
        "allowed": allowed[..1 + usize::from(may_alter)],
        "warnings": details.get("warnings").unwrap_or(&json!([])),
        "tasks": tasks,
        "config": details["config"],
        "history": points.iter().map(history::Point::json).collect::<Value>(),
    })
}

pub(super) async fn list(call: &Call) -> Outcome {
    let mut paging = call.target.paging()?;
    let all = rest(call, "GET", "/connectors?expand=status", None).await?;
    let all = all.as_object().into_iter().flatten();
    let mut matching: Vec<_> = all.filter(|(name, _)| paging.matches(name)).collect();
    matching.sort_by(|a, b| natural(a.0, b.0));
    let by_lag = call.target.sorts_by_lag()?;
    let candidates = paging.candidates(&matching, by_lag, MAX_ITEMS)?;
    let mut items: Vec<Value> = futures_util::stream::iter(candidates)
        .map(|(name, parts)| Box::pin(load(call, name, &parts["status"])))
        .buffered(CONCURRENT_CONNECTORS)
        .collect()
        .await;
    for item in items.iter_mut().filter_map(Value::as_object_mut) {
        item.retain(|field, _| !matches!(&**field, "config" | "history" | "allowed"));
    }
    if by_lag {
        items.sort_by_key(|item| lag_order(item["lag"].as_u64()));
        items = paging.select(&items).to_vec();
    }
    Ok(paging.json(items, call.warnings()))
}

/// The overview's problems for the caller's connectors that have a failed or unassigned task.
pub(super) async fn problems(call: &Call) -> Result<Vec<Value>, ApiError> {
    let request = Box::pin(rest(call, "GET", "/connectors?expand=status", None));
    let all = timeout(&*call.gateway().node.clock, QUERY_TIMEOUT, request).await;
    let all =
        all.map_err(|_| ApiError::new(503, "the Connect worker did not respond in time"))??;
    let kinds = [
        ("FAILED", "connector_failed", "has failed"),
        ("UNASSIGNED", "connector_unassigned", "has a task that is not running yet"),
    ];
    let problem = |(name, parts): (&String, &Value)| {
        let tasks = parts["status"]["tasks"].as_array()?;
        let has = |state: &str| tasks.iter().any(|task| task["state"] == state);
        let (_, kind, event) = kinds.iter().find(|(state, ..)| has(state))?;
        let message = format!("Connector {name} {event}.");
        Some(
            json!({"kind": kind, "severity": "degraded", "message": message, "nodes": [], "connector": name}),
        )
    };
    let mut all: Vec<_> = all.as_object().into_iter().flatten().collect();
    all.sort_by(|a, b| natural(a.0, b.0));
    Ok(all.into_iter().filter_map(problem).collect())
}

pub(super) async fn describe(call: &Call, name: &str) -> Outcome {
    let status = rest(call, "GET", &format!("/connectors/{}/status", segment(name)?), None).await?;
    let mut connector = load(call, name, &status).await;
    history::watch(call, "connectors", name);
    if let Some(warnings) = connector["warnings"].as_array_mut() {
        warnings.extend(call.warnings().into_iter().map(Value::from));
    }
    Ok(connector)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewConnector {
    #[serde(default)]
    pub(super) name: String,
    pub(super) config: Map<String, Value>,
}

pub(super) async fn create(call: &Call) -> Outcome {
    let NewConnector { name, config } = call.body()?;
    let body = Value::from_iter([("name", Value::from(name)), ("config", config.into())]);
    rest(call, "POST", "/connectors", Some(&body)).await?;
    Ok(json!({}))
}

pub(super) async fn alter(call: &Call, name: &str) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        config: Map<String, Value>,
    }
    let mut config = call.body::<Body>()?.config;
    // A form sends back what it was given.
    config.retain(|_, value| value != HIDDEN);
    let target = format!("/connectors/{}/config", segment(name)?);
    rest(call, "PATCH", &target, Some(&config.into())).await?;
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call, name: &str) -> Outcome {
    rest(call, "DELETE", &format!("/connectors/{}", segment(name)?), None).await?;
    history::forget(call, "connectors", name);
    Ok(json!({}))
}

/// `action` is `pause` or `resume`.
pub(super) async fn set_state(call: &Call, name: &str, action: &str) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {}
    let Body {} = call.body()?;
    rest(call, "PUT", &format!("/connectors/{}/{action}", segment(name)?), None).await?;
    Ok(json!({}))
}

pub(super) async fn restart(call: &Call, name: &str) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        #[serde(default)]
        only_failed: bool,
    }
    let (Body { only_failed }, name) = (call.body()?, segment(name)?);
    let target = format!("/connectors/{name}/restart?includeTasks=true&onlyFailed={only_failed}");
    rest(call, "POST", &target, None).await?;
    Ok(json!({}))
}
