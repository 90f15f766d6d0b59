//! Reads a cluster's state. What the caller may not read is an error, and never counts as absent.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use futures_util::future::try_join_all;
use odeon_client::{AclFilter, Client, ClientError, ConfigSource, Sasl, ScramHash};
use odeon_model::config::ConfigMap;
use odeon_model::goal::Goal;
use odeon_model::{ErrorCode, TopicPartition, mirror};
use odeon_security::acl::AclPolicy;

use super::state::{Caller, Connector, Observed, Section, State, Topic, is_managed_topic, normal};
use super::target::Target;
use super::{name_of, registry};
use crate::cli::Failure;
use crate::cli::connector::api::{Api, path};
use crate::cli::connector::show::items;
use crate::cli::reassignment::Mover;

const CONCURRENT_LOGINS: usize = 8;

/// Reads what is needed to plan a file.
pub(super) async fn for_plan(target: &Target, file: &State) -> Result<Observed, Failure> {
    let mut observed = Observed { caller: caller(target).await?, ..Observed::default() };
    for section in &file.sections {
        Box::pin(read(target, *section, Some(file), &mut observed)).await.map_err(|failure| {
            if !is_mirrored_worker(*section, &failure) {
                return failure;
            }
            Failure::new("the connectors are read-only, because they are a mirror's copy")
                .hint("Change them at the source, and apply the file here without `connectors`.")
        })?;
    }
    Box::pin(try_passwords(target, file, &mut observed.state)).await?;
    if !observed.state.acls.is_empty() || !observed.state.quotas.is_empty() {
        observed.is_mirror_target = Box::pin(is_mirror_target(target)).await?;
    }
    Ok(observed)
}

/// Reads the sections in `only`, or else all that the cluster has.
pub(super) async fn for_export(target: &Target, only: &[Section]) -> Result<Observed, Failure> {
    let mut observed = Observed { caller: caller(target).await?, ..Observed::default() };
    let is_open =
        target.admin.acls(&AclFilter::default()).await.is_err_and(|error| lacks_authorizer(&error));
    let caller = &observed.caller;
    if !is_open && !caller.principal.as_ref().is_some_and(|own| caller.knows_as_super_user(own)) {
        observed.notes.push(
            "the file lacks any topics, schemas and connectors that ACLs hide from you".to_owned(),
        );
    }
    if Box::pin(is_mirror_target(target)).await? {
        let note = "this mirror's target may lack users, ACLs and quotas of its source; \
            applying the file there with --prune removes them";
        observed.notes.push(note.to_owned());
    }
    for section in Section::value_variants() {
        match section {
            _ if !only.is_empty() && !only.contains(section) => {}
            Section::Acls if only.is_empty() && is_open => {}
            Section::Schemas if only.is_empty() && target.registry.is_none() => {
                observed.notes.push("schemas are left out; add --registry for them".to_owned());
            }
            Section::Connectors if only.is_empty() && target.worker.is_none() => {
                observed.notes.push(format!(
                    "connectors are left out ({}); add --connect for them",
                    target.discovery_error
                ));
            }
            _ => match Box::pin(read(target, *section, None, &mut observed)).await {
                Err(failure) if is_mirrored_worker(*section, &failure) => {
                    observed.state.sections.remove(section);
                    observed
                        .notes
                        .push("connectors are left out, because a mirror manages them".to_owned());
                }
                result => result.map_err(|failure| {
                    failure
                        .prefix(&format!("cannot export the {}", name_of(section)))
                        .hint("--only selects the sections.")
                })?,
            },
        }
    }
    Ok(observed)
}

/// The worker has no error code for this.
fn is_mirrored_worker(section: Section, failure: &Failure) -> bool {
    section == Section::Connectors && failure.to_string().contains("is a mirror's copy")
}

fn lacks_authorizer(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::SecurityDisabled)
}

async fn caller(target: &Target) -> Result<Caller, Failure> {
    let Some(own) = target.admin.identity().await? else {
        return Ok(Caller { principal: target.principal.clone(), ..Caller::default() });
    };
    let policy = own.acl_settings.map(|one| AclPolicy {
        super_users: one.super_users,
        allow_if_no_acl: one.allow_if_no_acl,
    });
    Ok(Caller { principal: Some(own.principal), host: Some(own.host), policy })
}

/// Reads a section, for a file or for an export.
async fn read(
    target: &Target,
    section: Section,
    file: Option<&State>,
    observed: &mut Observed,
) -> Result<(), Failure> {
    let (admin, state, mut notes) = (&target.admin, &mut observed.state, Vec::new());
    state.sections.insert(section);
    match section {
        Section::Topics => state.topics = Box::pin(topics(target, file)).await?,
        Section::Users => {
            for one in admin.scram_credentials().await? {
                state
                    .users
                    .entry(one.user)
                    .or_default()
                    .iterations
                    .insert(one.hash, one.iterations);
            }
        }
        Section::Acls => match admin.acls(&AclFilter::default()).await {
            Err(error)
                if lacks_authorizer(&error) && file.is_none_or(|file| file.acls.is_empty()) => {}
            acls => state.acls.extend(acls?),
        },
        Section::Quotas => state
            .quotas
            .extend(admin.client_quotas().await?.into_iter().map(|one| (one.entity, one.limits))),
        Section::Schemas => {
            let declared = file.map(|file| file.subjects.clone());
            (state.subjects, notes) = target
                .with_registry(move |client| registry::read(client, declared.as_ref()))
                .await?;
        }
        Section::Connectors => {
            let mut found = target.with_worker(connectors).await?;
            if file.is_none() {
                let caller = observed.caller.clone();
                (found, notes) =
                    target.with_worker(move |api| with_secrets(api, found, &caller)).await?;
            }
            state.connectors = found;
        }
    }
    observed.notes.extend(notes);
    Ok(())
}

async fn topics(target: &Target, file: Option<&State>) -> Result<BTreeMap<String, Topic>, Failure> {
    let admin = &target.admin;
    let names: Vec<String> = match file {
        Some(file) => file.topics.keys().cloned().collect(),
        None => {
            admin.cluster().await?.topics().iter().map(|topic| topic.name.to_string()).collect()
        }
    };
    let names: Vec<_> =
        names.iter().map(String::as_str).filter(|name| !is_managed_topic(name)).collect();
    // A partition that is moving has both its old and its new replicas.
    let (mut moving, mut goals) = (BTreeMap::new(), BTreeMap::new());
    if let Some(moves) = admin.reassignments_if_permitted().await? {
        moving.extend(
            moves
                .into_iter()
                .map(|one| (one.partition, one.replicas.len().saturating_sub(one.removing.len()))),
        );
        for goal in Mover::connect(admin.clone(), &target.cluster).await?.copying_goals().await? {
            if let Goal::ReplicationFactor { topic, factor } = goal {
                goals.insert(topic, factor);
            }
        }
    }
    let mut topics = BTreeMap::new();
    for (name, described) in admin.describe_topics(&names).await? {
        let Some(described) = if_exists(described)? else { continue };
        let factors = described.partitions.iter().map(|one| {
            let planned =
                goals.get(&name).or(moving.get(&TopicPartition::new(name.as_str(), one.index)));
            planned.copied().unwrap_or(one.replicas.len())
        });
        let factors: BTreeSet<_> = factors.collect();
        let topic = Topic {
            partitions: described.partitions.len().try_into().ok(),
            factor: factors.last().and_then(|factor| (*factor).try_into().ok()),
            has_mixed_factors: factors.len() > 1,
            has_pending_factor: goals.contains_key(&name),
            ..Topic::default()
        };
        topics.insert(name, topic);
    }
    let names: Vec<_> = topics.keys().map(String::as_str).collect();
    let described = admin.topics_configs(&names, &[]).await?;
    for (name, configs) in described {
        let Some((mut topic, configs)) = topics.remove(&name).zip(if_exists(configs)?) else {
            continue;
        };
        for config in configs {
            let Some(value) = config.value else { continue };
            let value = normal(&config.name, &value).unwrap_or(value);
            match config.source {
                ConfigSource::Topic => topic.configs.insert(config.name, value),
                _ => topic.inherited.insert(config.name, value),
            };
        }
        topics.insert(name, topic);
    }
    Ok(topics)
}

fn if_exists<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        result => result.map(Some),
    }
}

/// Whether a topic that the caller can see is a mirror's copy.
async fn is_mirror_target(target: &Target) -> Result<bool, Failure> {
    let topics = target.admin.cluster().await?.topics();
    let names: Vec<_> = topics.iter().map(|topic| &*topic.name).collect();
    has_mirror_copy(target, &names).await
}

/// Whether the caller can see that one of these topics is a mirror's copy.
pub(super) async fn has_mirror_copy(target: &Target, names: &[&str]) -> Result<bool, Failure> {
    let described = target.admin.topics_configs(names, &[mirror::STATE]).await?;
    let mut configs = described.into_iter().filter_map(|(_, configs)| configs.ok()).flatten();
    Ok(configs
        .any(|one| one.name == mirror::STATE && one.value.is_some_and(|state| state != "promoted")))
}

/// A broker never returns a credential, so only a login shows whether it has the file's password.
async fn try_passwords(target: &Target, file: &State, state: &mut State) -> Result<(), Failure> {
    if target.config.sasl.is_none() {
        return Ok(());
    }
    let mut credentials = Vec::new();
    for (name, user) in &file.users {
        let hashes = state.users.get(name).into_iter().flat_map(|old| old.iterations.keys());
        credentials.extend(hashes.map(|hash| (name, *hash, &user.password)));
    }
    for chunk in credentials.chunks(CONCURRENT_LOGINS) {
        let logins: Vec<_> = chunk
            .iter()
            .map(|(name, hash, password)| log_in(target, name, *hash, password))
            .collect();
        for ((name, hash, _), outcome) in chunk.iter().zip(try_join_all(logins).await?) {
            state
                .users
                .entry((*name).clone())
                .or_default()
                .logins
                .extend(outcome.map(|is_accepted| (*hash, is_accepted)));
        }
    }
    Ok(())
}

/// `None` if the listener lacks the mechanism.
async fn log_in(
    target: &Target,
    user: &str,
    hash: ScramHash,
    password: &str,
) -> Result<Option<bool>, Failure> {
    let mut config = target.config.clone();
    config.sasl = Some(match hash == ScramHash::Sha256 {
        true => Sasl::scram_sha_256(user, password),
        false => Sasl::scram_sha_512(user, password),
    });
    let error = match Box::pin(Client::with_config(config)).await {
        Ok(_) => return Ok(Some(true)),
        Err(error) => error,
    };
    let code =
        if let ClientError::NoBroker { last, .. } = &error { last.code() } else { error.code() };
    match code {
        Some(ErrorCode::SaslAuthenticationFailed) => Ok(Some(false)),
        Some(ErrorCode::UnsupportedSaslMechanism) => Ok(None),
        _ => Err(Failure::from(error).prefix(&format!("cannot compare the password of {user}"))),
    }
}

type Connectors = BTreeMap<String, Connector>;

fn connectors(api: &Api) -> Result<Connectors, Failure> {
    let invalid = || Failure::new("the worker's list of connectors is invalid");
    let mut connectors = Connectors::new();
    for (name, parts) in
        api.get("/connectors?expand=info&expand=status")?.as_object().ok_or_else(invalid)?
    {
        let config: Option<ConfigMap> =
            serde_json::from_value(parts["info"]["config"].clone()).map_err(|_| invalid())?;
        let mut config = config.unwrap_or_default();
        config.remove("name");
        // A connector that has failed or is unassigned is meant to run.
        let state = parts["status"]["connector"]["state"]
            .as_str()
            .filter(|state| ["PAUSED", "STOPPED"].contains(state));
        let state = Some(state.unwrap_or("running").to_lowercase());
        let has_failed = parts["status"]["connector"]["state"] == "FAILED"
            || items(&parts["status"]["tasks"]).any(|task| task["state"] == "FAILED");
        connectors
            .insert(name.clone(), Connector { config, state, has_failed, ..Connector::default() });
    }
    Ok(connectors)
}

/// Marks the settings that the worker hides, since only it knows its plugins. Also returns notes on the owners.
fn with_secrets(
    api: &Api,
    mut connectors: Connectors,
    caller: &Caller,
) -> Result<(Connectors, Vec<String>), Failure> {
    let mut notes = Vec::new();
    for (name, connector) in connectors.iter_mut().filter(|(_, one)| !one.is_part_of_copy()) {
        let details = api.get(&format!("/odeon{}", path(name)))?;
        let hidden = connector
            .config
            .iter()
            .filter(|(key, value)| details["config"][key.as_str()] != **value);
        connector.secrets = hidden.map(|(key, _)| key.clone()).collect();
        if let Some(owner) = details["owner"].as_str().filter(|owner| !caller.is(owner)) {
            notes.push(format!(
                "connector {name} belongs to {owner}; a new one belongs to its creator"
            ));
        }
    }
    Ok((connectors, notes))
}
