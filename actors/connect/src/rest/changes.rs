//! The routes that create, change, restart and delete connectors.

use std::sync::Arc;

use odeon_connect_data::Properties;
use serde_json::{Value as Json, json};

use super::validation::{self, Validated};
use super::{
    Outcome, Request, Response, connector, empty, last_readable, permissions, queries,
    unknown_connector,
};
use crate::authorization::User;
use crate::config::connector::Direction;
use crate::control::planner::can_run;
use crate::control::{ConnectorRecord, Entry, Location, Target, TaskId, WorkerRecord};
use crate::limits::MAX_CONNECTORS;
use crate::rights::Rights;
use crate::shared::Shared;

/// Applies a JSON object to `config`. Numbers and booleans become text, and null removes a key.
pub(super) fn merge(mut config: Properties, changes: &Json) -> Result<Properties, Response> {
    let Json::Object(changes) = changes else {
        return Err(Response::error(
            400,
            "The configuration must be a JSON object of keys and values",
        ));
    };
    for (key, value) in changes {
        match value {
            Json::Null => config.remove(key),
            Json::String(text) => config.insert(key.clone(), text.clone()),
            Json::Bool(_) | Json::Number(_) => config.insert(key.clone(), value.to_string()),
            Json::Array(_) | Json::Object(_) => {
                let message = format!(
                    "The value of {key} must be a string, a number or a boolean; write a list as \"a,b\""
                );
                return Err(Response::error(400, message));
            }
        };
    }
    Ok(config)
}

/// Adds the key `name`, or checks the one that is there.
fn named(mut config: Properties, name: &str) -> Result<Properties, Response> {
    let inner = config.entry("name".to_owned()).or_insert_with(|| name.to_owned());
    if inner.trim() != name {
        let message =
            format!("The key name ({inner}) does not match the connector's name ({name})");
        return Err(Response::error(400, message));
    }
    Ok(config)
}

pub(super) async fn create(worker: &Arc<Shared>, request: &Request) -> Outcome {
    let body = request.parse_named_body(worker)?;
    let (Some(name), Some(config)) = (body["name"].as_str().map(str::trim), body.get("config"))
    else {
        return Err(Response::error(400, r#"The body must be {"name": "...", "config": {...}}"#));
    };
    let target = match body["initial_state"].as_str().map(str::to_uppercase) {
        None => Target::Running,
        Some(state) => serde_json::from_value(json!(state)).map_err(|_| {
            Response::error(400, "initial_state must be RUNNING, PAUSED or STOPPED")
        })?,
    };
    let caller = request.rights(worker);
    caller.check_alter_connector(name)?;
    let is_new = || {
        if worker.state.borrow().has(name) {
            let message = format!("Connector {name} already exists");
            return Err(Response::error(409, message));
        }
        Ok(())
    };
    is_new()?;
    let config = named(merge(Properties::new(), config)?, name)?;
    let response = store(worker, &caller, name, config, target, is_new).await?;
    caller.audit(name, "POST /");
    Ok(response)
}

pub(super) async fn put(worker: &Arc<Shared>, name: &str, request: &Request) -> Outcome {
    let config = named(merge(Properties::new(), &request.parse_body()?)?, name)?;
    store(worker, &request.rights(worker), name, config, Target::Running, || Ok(())).await
}

pub(super) async fn patch(worker: &Arc<Shared>, name: &str, request: &Request) -> Outcome {
    let base = connector(worker, name)?;
    let config = named(merge(base.config.clone(), &request.parse_body()?)?, name)?;
    let conflict =
        || Response::error(409, format!("Connector {name} changed during the request; try again"));
    store(worker, &request.rights(worker), name, config, Target::Running, || {
        connector(worker, name)
            .is_ok_and(|now| now.offset == base.offset)
            .then_some(())
            .ok_or_else(conflict)
    })
    .await
}

/// Validates and writes a configuration. `precondition` runs under the lock, just before the write.
async fn store(
    worker: &Arc<Shared>,
    caller: &Rights,
    name: &str,
    config: Properties,
    initial: Target,
    precondition: impl FnOnce() -> Result<(), Response>,
) -> Outcome {
    let users = || {
        let old = last_readable(worker, name);
        caller.users_after_change(old.as_ref().map_or(&[], |old| &old.users))
    };
    let rights = Rights::of_connector(worker, &users());
    let validated = Box::pin(validation::for_storing(worker, &rights, &config)).await?;
    let _changing = worker.rest.changes.lock().await;
    worker.sync().await?;
    // Otherwise the first status could say that no worker has the connector.
    worker.registered().await;
    let old = last_readable(worker, name);
    let exists = worker.state.borrow().has(name);
    precondition()?;
    // Another user may have created the connector during the validation.
    permissions::check_alter(worker, caller, name)?;
    let record = Arc::new(record(
        worker,
        name,
        config,
        &validated,
        users(),
        old.as_ref().map(|old| &*old.value),
    ));
    let rights = Rights::of_connector(worker, &record.users);
    if record.may_run_outside_nodes {
        rights.check_separate_worker()?;
    }
    let checked = rights.check_connector(worker, &record, &validated.parsed);
    checked.map_err(|denied| Response::error(403, validated.secrets.mask(&denied.0)))?;
    let fits = worker.check_memory(name, &record, old.as_ref().map(|old| &*old.value));
    fits.map_err(|message| Response::error(400, message))?;
    let entry = Entry::Config(name.to_owned(), Some(Arc::clone(&record)));
    match &old {
        // Tools submit the same configuration again and again. That must restart nothing.
        Some(old)
            if old.config == record.config
                && old.users.is_empty() == record.users.is_empty()
                && old.may_run_outside_nodes == record.may_run_outside_nodes
                && worker.state.borrow().error_of(name).is_none() =>
        {
            return super::ok(queries::info(name, old, worker));
        }
        Some(old) if old.sink_group.is_some() != record.sink_group.is_some() => {
            let message = format!(
                "connector.class cannot change a {} into another type; delete it first",
                queries::kind(old)
            );
            return Err(Response::error(400, message));
        }
        // The target stays, also if the old configuration is unreadable.
        _ if exists => worker.write(&[entry]).await?,
        _ if worker.state.borrow().connectors.len() >= MAX_CONNECTORS => {
            return Err(Response::error(
                400,
                format!("The group has its limit of {MAX_CONNECTORS} connectors"),
            ));
        }
        _ => worker.write(&[Entry::Target(name.to_owned(), Some(initial)), entry]).await?,
    }
    tracing::info!(connector = name, is_new = !exists, "stored connector configuration");
    for warning in validated.warnings {
        tracing::warn!(connector = name, warning, "connector setting is not honoured");
    }
    Ok(Response::new(if exists { 200 } else { 201 }, queries::info(name, &record, worker)))
}

fn record(
    worker: &Shared,
    name: &str,
    config: Properties,
    validated: &Validated,
    users: Vec<User>,
    old: Option<&ConnectorRecord>,
) -> ConnectorRecord {
    let Validated { plugin, classes, parsed, .. } = validated;
    let (sink_group, own_offsets_topic) = match &parsed.direction {
        Direction::Sink(sink) => (
            Some(sink.consumer.group_id.clone().unwrap_or_else(|| format!("connect-{name}"))),
            None,
        ),
        Direction::Source(source) => (None, source.keys.offsets_storage_topic.clone()),
    };
    let had_default_topic =
        |old: &&ConnectorRecord| !old.config.contains_key("offsets.storage.topic");
    let old_offsets_topic = old.filter(had_default_topic).map(|old| old.offsets_topic.clone());
    let mut record = ConnectorRecord {
        config,
        tasks: parsed.common.tasks_max.unsigned_abs().min(plugin.max_tasks),
        plugins: classes.clone(),
        may_run_outside_nodes: !users.is_empty() && needs_separate_worker(worker, classes),
        users,
        created_format: worker.created_format(name),
        location: None,
        sink_group,
        offsets_topic: own_offsets_topic
            .or(old_offsets_topic)
            .unwrap_or_else(|| worker.config.offsets_topic()),
    };
    record.location = match parsed.common.odeon_host.clone() {
        Some(host) => Some(Location { host, ..Location::default() }),
        None if plugin.is_host_bound && !parsed.common.odeon_shared_files => old
            .and_then(|old| old.location.clone())
            .or_else(|| Some(first_location(worker, &record))),
        None => None,
    };
    record
}

/// Whether no node has all of these plugins, and a worker outside the nodes does.
fn needs_separate_worker(worker: &Shared, classes: &[String]) -> bool {
    let has_all = |one: &WorkerRecord| {
        classes.iter().all(|class| one.plugins.iter().any(|plugin| plugin.class == *class))
    };
    let state = worker.state.borrow();
    let capable: Vec<_> = state.workers.values().filter(|one| has_all(&one.value)).collect();
    !capable.is_empty() && capable.iter().all(|one| one.location.node.is_none())
}

/// This worker's location if it can run the connector, or else that of another worker that can.
fn first_location(worker: &Shared, record: &ConnectorRecord) -> Location {
    let (own, state) = (worker.record(), worker.state.borrow());
    let mut workers =
        std::iter::once(&own).chain(state.workers.values().map(|other| &*other.value));
    workers.find(|one| can_run(one, record)).unwrap_or(&own).location.clone()
}

fn check_exists(worker: &Shared, name: &str) -> Result<(), Response> {
    let exists = worker.state.borrow().has(name);
    exists.then_some(()).ok_or_else(|| unknown_connector(name))
}

pub(super) async fn delete(worker: &Shared, name: &str) -> Outcome {
    let _changing = worker.rest.changes.lock().await;
    check_exists(worker, name)?;
    let mut entries =
        vec![Entry::Config(name.to_owned(), None), Entry::Target(name.to_owned(), None)];
    // The connector may be created again before the planner has removed its pins.
    let deleted = |subject: &String| Entry::Pin(name.to_owned(), subject.clone(), None);
    entries.extend(worker.state.borrow().pins_of(name).map(deleted));
    worker.write(&entries).await?;
    tracing::info!(connector = name, "deleted connector");
    empty(204)
}

pub(super) async fn set_target(
    worker: &Shared,
    name: &str,
    target: Target,
    status: u16,
) -> Outcome {
    let _changing = worker.rest.changes.lock().await;
    check_exists(worker, name)?;
    worker.write(&[Entry::Target(name.to_owned(), Some(target))]).await?;
    tracing::info!(connector = name, state = ?target, "changed connector's target state");
    empty(status)
}

/// Writes the assignments of these tasks again. The new epoch makes their workers restart them.
async fn reassign(worker: &Shared, name: &str, indexes: &[u32]) -> Result<(), Response> {
    let entries: Vec<_> = {
        let state = worker.state.borrow();
        let assigned = state.assignments_of(name).filter(|(task, _)| indexes.contains(&task.index));
        assigned
            .map(|(task, one)| Entry::Assignment(task.clone(), Some(one.value.clone())))
            .collect()
    };
    Ok(worker.write(&entries).await?)
}

pub(super) async fn restart(worker: &Shared, name: &str, request: &Request) -> Outcome {
    let mut status = queries::status(worker, &request.rights(worker), name)?;
    let include_tasks = request.flag("includeTasks").unwrap_or(false);
    let only_failed = request.flag("onlyFailed").unwrap_or(false);
    if !include_tasks && !only_failed {
        // Kafka restarts only the connector object then, which does not exist here.
        return empty(204);
    }
    let mut indexes = Vec::new();
    for task in status["tasks"].as_array_mut().into_iter().flatten().filter_map(Json::as_object_mut)
    {
        if include_tasks && (!only_failed || task["state"] == "FAILED") {
            indexes.extend(task["id"].as_u64().and_then(|index| u32::try_from(index).ok()));
            task.insert("state".to_owned(), json!("RESTARTING"));
        }
    }
    reassign(worker, name, &indexes).await?;
    Ok(Response::new(202, status))
}

pub(super) async fn restart_task(worker: &Shared, name: &str, index: &str) -> Outcome {
    let record = connector(worker, name)?;
    let task = index
        .parse()
        .ok()
        .filter(|index| *index < record.tasks)
        .map(|index| TaskId::new(name, index));
    let task = task.ok_or_else(|| Response::error(404, format!("Unknown task: {name}-{index}")))?;
    reassign(worker, name, &[task.index]).await?;
    empty(204)
}

pub(super) async fn reset_topics(worker: &Shared, name: &str) -> Outcome {
    let topics = worker.state.borrow().topics_of(name);
    let entries: Vec<_> =
        topics.into_iter().map(|topic| Entry::Topic(name.to_owned(), topic, false)).collect();
    if !entries.is_empty() {
        worker.write(&entries).await?;
    }
    empty(202)
}
