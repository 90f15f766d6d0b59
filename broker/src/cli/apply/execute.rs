//! Has the cluster validate a plan's changes, and makes them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use futures_util::future::try_join_all;
use odeon_client::{AclFilter, ConfigChange, NewTopic};
use odeon_connect::Secrets;
use odeon_formats::client::escape;
use odeon_model::ErrorCode;
use odeon_model::goal::{Goal, GoalRequest};
use serde_json::{Value, json};

use super::change::Change;
use super::state::{Connector, Version, context};
use super::target::Target;
use super::{listing, observe, registry};
use crate::cli::connector::api::path;
use crate::cli::connector::create::wait_for_tasks;
use crate::cli::connector::show::{items, text};
use crate::cli::printable::printable;
use crate::cli::reassignment::Mover;
use crate::cli::{Failure, output};

/// The metadata records that one request causes. Kafka allows 10,000.
const RECORDS_PER_REQUEST: usize = 2_000;
/// The records that a topic with the broker's number of partitions counts as.
const UNKNOWN_PARTITIONS: usize = 20;
/// The requests in flight, for the calls that take only one resource.
const CONCURRENT_REQUESTS: usize = 64;

/// Returns why the cluster would reject changes, as far as it can say without making them.
pub(super) async fn validate(target: &Target, changes: &[Change]) -> Result<Vec<String>, Failure> {
    let mut problems = Box::pin(create_topics(target, changes, true)).await?;
    let first_of_registry = changes.iter().find(|change| {
        matches!(
            change,
            Change::Register { .. } | Change::SetCompatibility { .. } | Change::EndImport(_)
        )
    });
    if let Some(change) = first_of_registry
        && Box::pin(observe::has_mirror_copy(target, &["_schemas"])).await?
    {
        let reason = "the registry is read-only, because it is a mirror's copy; make the change at the source";
        problems.push(describe(change, &reason));
    }
    // The registry can test compatibility only with the versions and the level that it has now.
    let mut changed = BTreeSet::new();
    for change in changes {
        let result = match change {
            Change::SetFactor { to, .. } => Box::pin(validate_factor(target, *to)).await,
            Change::SetCompatibility { subject, .. } => {
                changed.insert(subject.as_str());
                Ok(())
            }
            Change::Register { subject, schema, is_checkable, .. } => {
                let is_current = changed.insert(subject) && !changed.contains(context(subject));
                let (subject, schema) = (
                    subject.clone(),
                    (*is_checkable && schema.id.is_none()).then(|| schema.clone()),
                );
                match target
                    .with_registry(move |client| registry::check(client, &subject, schema.as_ref()))
                    .await
                {
                    Ok(Some(reasons)) if is_current => {
                        Err(Failure::new(format!("incompatible: {reasons}")))
                    }
                    result => result.map(drop),
                }
            }
            Change::CreateConnector { name, connector }
            | Change::UpdateConnector { name, connector, .. } => {
                validate_connector(target, name, connector).await
            }
            _ => Ok(()),
        };
        problems.extend(result.err().map(|failure| describe(change, &failure)));
    }
    problems.extend(Box::pin(validate_pairs(target, changes)).await);
    Ok(problems)
}

/// Compares each new schema with the new one before it, if the compatibility level is known.
async fn validate_pairs(target: &Target, changes: &[Change]) -> Vec<String> {
    let mut levels: BTreeMap<&str, Option<String>> = BTreeMap::new();
    let mut latest: BTreeMap<&str, &Version> = BTreeMap::new();
    let mut problems = Vec::new();
    for change in changes {
        if let Change::SetCompatibility { subject, to, .. } = change {
            levels.insert(subject.as_str(), to.clone());
        }
        let Change::Register { subject, schema, .. } = change else { continue };
        let Some(previous) = latest.insert(subject.as_str(), schema) else { continue };
        let level = levels.get(subject.as_str()).cloned().flatten();
        let is_changing = [subject.as_str(), context(subject), ""]
            .into_iter()
            .any(|name| levels.contains_key(name));
        if schema.id.is_none() && (level.is_some() || !is_changing) {
            let (subject, pair) = (subject.clone(), [previous.clone(), schema.clone()]);
            let result = target
                .with_registry(move |client| registry::check_pair(client, &subject, level, &pair))
                .await;
            problems.extend(result.err().map(|failure| describe(change, &failure)));
        }
    }
    problems
}

async fn validate_factor(target: &Target, factor: i16) -> Result<(), Failure> {
    let mover = Mover::connect(target.admin.clone(), &target.cluster).await?;
    match mover.has_goals {
        true => mover.validate_factor(factor.unsigned_abs().into()).await,
        false => Err(Failure::new(
            "this cluster has no goals, so use `odeon partition reassign` for that",
        )),
    }
}

async fn validate_connector(
    target: &Target,
    name: &str,
    connector: &Connector,
) -> Result<(), Failure> {
    let config = config_of(name, connector);
    let route =
        format!("/connector-plugins/{}/config/validate", escape(&text(&config["connector.class"])));
    let response = send(target, "PUT", route, Some(config)).await?;
    let errors = items(&response["configs"]).flat_map(|key| items(&key["value"]["errors"]));
    let errors: Vec<_> = errors.filter_map(Value::as_str).collect();
    if errors.is_empty() { Ok(()) } else { Err(Failure::new(errors.join("; "))) }
}

/// Makes the changes in their order, and stops at the first failure.
pub(super) async fn execute(target: &Target, changes: &[Change]) -> Result<(), Failure> {
    let groups: Vec<_> = changes.chunk_by(|a, b| discriminant(a) == discriminant(b)).collect();
    for group in groups {
        match &group[0] {
            Change::CreateTopic(_) => {
                Box::pin(create_topics(target, group, false)).await.map(drop)?
            }
            Change::AddAcl(_) | Change::RemoveAcl { .. } => {
                Box::pin(change_acls(target, group)).await?
            }
            first => {
                let is_independent = matches!(
                    first,
                    Change::Configure { .. }
                        | Change::AddPartitions { .. }
                        | Change::SetQuotas { .. }
                );
                for chunk in group.chunks(if is_independent { CONCURRENT_REQUESTS } else { 1 }) {
                    let requests: Vec<_> =
                        chunk.iter().map(|change| make_named(target, change)).collect();
                    try_join_all(requests).await?;
                }
            }
        }
    }
    for change in changes {
        if let Change::CreateConnector { name, .. } | Change::UpdateConnector { name, .. } = change
        {
            for warning in connector_warnings(target, name.clone()).await? {
                output::note(&format!("warning: {}", printable(&describe(change, &warning))));
            }
        }
    }
    if changes.iter().any(|change| matches!(change, Change::SetFactor { .. })) {
        output::note(
            "The replicas change in the background. `odeon cluster goals` shows what is pending.",
        );
    }
    Ok(())
}

/// With `validate_only`, returns the rejections. Otherwise they are an error.
async fn create_topics(
    target: &Target,
    changes: &[Change],
    validate_only: bool,
) -> Result<Vec<String>, Failure> {
    let (mut batches, mut records) = (Vec::<Vec<NewTopic>>::new(), 0);
    for change in changes {
        let Change::CreateTopic(topic) = change else { continue };
        let size = 1
            + topic.configs.len()
            + topic.partitions.map_or(UNKNOWN_PARTITIONS, |count| count as usize);
        records += size;
        match batches.last_mut() {
            Some(batch) if records <= RECORDS_PER_REQUEST => batch.push(topic.clone()),
            _ => {
                batches.push(vec![topic.clone()]);
                records = size;
            }
        }
    }
    let mut problems = Vec::new();
    for batch in batches {
        for (_, result) in target.admin.create_topics(&batch, validate_only).await? {
            // A retry or another run has created it. The final comparison shows whether it matches the file.
            let error =
                result.err().filter(|error| error.code() != Some(ErrorCode::TopicAlreadyExists));
            problems.extend(error.map(|error| error.to_string()));
        }
        if !validate_only && !problems.is_empty() {
            return Err(
                Failure::new(listing("some topics were not created", &problems)).multiline()
            );
        }
    }
    Ok(problems)
}

async fn change_acls(target: &Target, changes: &[Change]) -> Result<(), Failure> {
    let (mut added, mut removed) = (Vec::new(), Vec::new());
    for change in changes {
        match change {
            Change::AddAcl(acl) => added.push(acl.clone()),
            Change::RemoveAcl { acl, .. } => removed.push(AclFilter::from(acl.clone())),
            _ => {}
        }
    }
    for batch in added.chunks(RECORDS_PER_REQUEST) {
        target.admin.create_acls(batch).await?;
    }
    for batch in removed.chunks(RECORDS_PER_REQUEST) {
        target.admin.delete_acls(batch).await?;
    }
    Ok(())
}

async fn make_named(target: &Target, change: &Change) -> Result<(), Failure> {
    Box::pin(make(target, change.clone()))
        .await
        .map_err(|failure| Failure::new(describe(change, &failure)))
}

async fn make(target: &Target, change: Change) -> Result<(), Failure> {
    let admin = &target.admin;
    match change {
        Change::CreateTopic(_) | Change::AddAcl(_) | Change::RemoveAcl { .. } => {
            unreachable!("these are sent in batches")
        }
        Change::Configure { topic, edits, .. } => {
            let changes = Vec::from_iter(edits.into_iter().map(|(key, (_, to))| match to {
                Some(value) => ConfigChange::Set(key, value),
                None => ConfigChange::Unset(key),
            }));
            admin.alter_topic_configs(&topic, &changes).await?;
        }
        Change::AddPartitions { topic, to, .. } => admin.create_partitions(&topic, to).await?,
        Change::SetFactor { topic, to, .. } => {
            let goal = Goal::ReplicationFactor { topic, factor: to.unsigned_abs().into() };
            admin.goals(&GoalRequest::Set(goal, None)).await?;
        }
        Change::SetPassword { user, hash, iterations, password, .. } => {
            admin.set_scram_password(&user, hash, &password, iterations).await?;
        }
        Change::RemovePassword { user, hash } => admin.delete_scram_credential(&user, hash).await?,
        Change::SetQuotas { entity, edits } => {
            let limits = edits.into_iter().map(|(key, (_, to))| (key, to)).collect();
            admin.alter_client_quotas(&entity, &limits).await?;
        }
        Change::SetCompatibility { subject, to, .. } => {
            let config = to.map_or(Value::Null, |level| json!({"compatibility": level}));
            target
                .with_registry(move |client| registry::set(client, "config", &subject, &config))
                .await?;
        }
        Change::Register { subject, schema, .. } => {
            target
                .with_registry(move |client| registry::register(client, &subject, &schema))
                .await?;
        }
        Change::EndImport(subject) => {
            target
                .with_registry(move |client| registry::set(client, "mode", &subject, &Value::Null))
                .await?;
        }
        Change::CreateConnector { name, connector } => {
            let mut body = json!({"name": name, "config": config_of(&name, &connector)});
            if let Some(state) = connector.state {
                body["initial_state"] = state.to_uppercase().into();
            }
            let created = send(target, "POST", "/connectors".to_owned(), Some(body)).await;
            // As for a topic, another run may have created it.
            if created.is_err() {
                send(target, "GET", path(&name), None).await.or(created)?;
            }
        }
        Change::UpdateConnector { name, connector, .. } => {
            send(
                target,
                "PUT",
                format!("{}/config", path(&name)),
                Some(config_of(&name, &connector)),
            )
            .await?;
        }
        Change::SetConnectorState { name, state } => {
            let verb = match &*state {
                "paused" => "pause",
                "stopped" => "stop",
                _ => "resume",
            };
            send(target, "PUT", format!("{}/{verb}", path(&name)), None).await?;
        }
        Change::RemoveConnector(name) => drop(send(target, "DELETE", path(&name), None).await?),
    }
    Ok(())
}

async fn send(
    target: &Target,
    method: &'static str,
    route: String,
    body: Option<Value>,
) -> Result<Value, Failure> {
    target.with_worker(move |api| api.send(method, &route, body.as_ref())).await
}

fn config_of(name: &str, connector: &Connector) -> Value {
    let mut config = json!(connector.config);
    config["name"] = name.into();
    config
}

/// The settings that a stored connector ignores, and the reason if its tasks do not start.
async fn connector_warnings(target: &Target, name: String) -> Result<Vec<String>, Failure> {
    // Kafka Connect lacks this route.
    let details =
        send(target, "GET", format!("/odeon{}", path(&name)), None).await.unwrap_or_default();
    let failure = target.with_worker(move |api| Ok(wait_for_tasks(api, &name).err())).await?;
    Ok(items(&details["warnings"])
        .map(text)
        .chain(failure.map(|failure| failure.to_string()))
        .collect())
}

/// A server's message about a change. It may quote a value that only the file marks as secret.
fn describe(change: &Change, message: &impl ToString) -> String {
    let mut message = message.to_string();
    if let Change::CreateConnector { connector, .. } | Change::UpdateConnector { connector, .. } =
        change
    {
        let values: Vec<_> =
            connector.secrets.iter().filter_map(|key| connector.config.get(key).cloned()).collect();
        message = Secrets::of(&values).mask(&message);
    }
    format!("{change}: {}", message.replace('\n', " "))
}
