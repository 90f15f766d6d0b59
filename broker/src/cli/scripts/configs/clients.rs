//! `kafka-configs` for users, client ids and IP addresses: quotas and SCRAM credentials.

use std::collections::BTreeMap;

use odeon_client::{Admin, ClientQuotas, ScramHash};
use odeon_model::config::ConfigMap;

use super::{Entity, Kind};
use crate::cli::Failure;
use crate::cli::scripts::java;
use crate::cli::scripts::print::{join, line};

const DEFAULT_ITERATIONS: u32 = 4096;

fn quota_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Clients => "client-id",
        _ => kind.singular(),
    }
}

async fn quotas(admin: &Admin, entities: &[Entity<'_>]) -> Result<Vec<ClientQuotas>, Failure> {
    let mut quotas = admin.client_quotas().await?;
    quotas.retain(|quota| quota.entity.len() == entities.len());
    for (kind, name) in entities {
        let matches = |found: &Option<String>| {
            name.is_none_or(|name| name == found.as_deref().unwrap_or_default())
        };
        quotas.retain(|quota| quota.entity.get(quota_type(*kind)).is_some_and(matches));
    }
    Ok(quotas)
}

pub(super) async fn describe(admin: &Admin, entities: &[Entity<'_>]) -> Result<(), Failure> {
    for quota in quotas(admin, entities).await? {
        let entity = quota.entity.iter().rev().map(|(kind, name)| {
            match (kind.replace("user", "user-principal"), name) {
                (kind, Some(name)) => format!("{kind} '{name}'"),
                (kind, None) => format!("the default {kind}"),
            }
        });
        let mut limits = Vec::from_iter(&quota.limits);
        java::sort_as_map(&mut limits, 1, |(key, _)| java::hash(key));
        let limits =
            limits.into_iter().map(|(key, limit)| format!("{key}={}", java::float(*limit)));
        line(&format!("Quota configs for {} are {}", join(entity, ", "), join(limits, ", ")))?;
    }
    if let [(Kind::Users, name)] = entities
        && *name != Some("")
    {
        let mut credentials = admin.scram_credentials().await?;
        credentials.retain(|one| name.is_none_or(|name| name == one.user));
        for of_user in credentials.chunk_by(|a, b| a.user == b.user) {
            let texts = of_user
                .iter()
                .map(|one| format!("{}=iterations={}", one.hash.mechanism(), one.iterations));
            let (user, texts) = (&of_user[0].user, join(texts, ", "));
            line(&format!("SCRAM credential configs for user-principal '{user}' are {texts}"))?;
        }
    }
    Ok(())
}

pub(super) async fn alter(
    admin: &Admin,
    entities: &[Entity<'_>],
    added: &ConfigMap,
    deleted: &[&str],
) -> Result<(), Failure> {
    let mut keys = added.keys().map(String::as_str).chain(deleted.iter().copied());
    if keys.any(|key| ScramHash::from_mechanism(key).is_some()) {
        return match entities {
            [(Kind::Users, Some(user))] if !user.is_empty() => {
                alter_credentials(admin, user, added, deleted).await
            }
            _ => Err(Failure::new("only a named user has SCRAM credentials")),
        };
    }
    let mut limits = BTreeMap::new();
    for key in deleted {
        if !quotas(admin, entities).await?.iter().any(|quota| quota.limits.contains_key(*key)) {
            return Err(Failure::new(format!("the entity has no quota {key}")));
        }
        limits.insert((*key).to_owned(), None);
    }
    for (key, value) in added {
        let limit = value
            .parse::<f64>()
            .map_err(|_| Failure::new(format!("the quota {key} must be a number")))?;
        limits.insert(key.clone(), Some(limit));
    }
    let entity = entities.iter().map(|(kind, name)| {
        (quota_type(*kind).to_owned(), name.filter(|name| !name.is_empty()).map(str::to_owned))
    });
    Ok(admin.alter_client_quotas(&entity.collect(), &limits).await?)
}

async fn alter_credentials(
    admin: &Admin,
    user: &str,
    added: &ConfigMap,
    deleted: &[&str],
) -> Result<(), Failure> {
    let mixed = || Failure::new("SCRAM credentials cannot be changed together with other configs");
    let invalid = || {
        Failure::new("a SCRAM credential is [password=TEXT] or [iterations=NUMBER,password=TEXT]")
    };
    // Everything is parsed before the first change.
    let mut changes = Vec::new();
    for key in deleted {
        changes.push((ScramHash::from_mechanism(key).ok_or_else(mixed)?, None));
    }
    for (key, value) in added {
        let hash = ScramHash::from_mechanism(key).ok_or_else(mixed)?;
        changes.push((hash, Some(parse_credential(value).ok_or_else(invalid)?)));
    }
    for (hash, credential) in changes {
        match credential {
            Some((iterations, password)) => {
                admin.set_scram_password(user, hash, password, iterations).await?
            }
            None => admin.delete_scram_credential(user, hash).await?,
        }
    }
    Ok(())
}

fn parse_credential(text: &str) -> Option<(u32, &str)> {
    let (options, password) = text.split_once("password=")?;
    let iterations = match options {
        "" | "iterations=-1," => DEFAULT_ITERATIONS,
        _ => options.strip_prefix("iterations=")?.strip_suffix(',')?.parse().ok()?,
    };
    Some((iterations, password))
}
