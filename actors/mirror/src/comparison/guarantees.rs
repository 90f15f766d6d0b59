//! Finds the settings that are not copied, and under which the target gives applications less than the source does.

use std::collections::BTreeMap;

use odeon_client::{ClientError, ConfigResource, ConfigSource};
use odeon_model::mirror::OVERRIDES;

use super::Findings;
use crate::endpoint::Endpoint;
use crate::topics::marks::{UNCONFIRMED, lists};
use crate::topics::primary::{changed_policy, is_given};
use crate::topics::{Role, Side};
use crate::{Mirror, problem};

const MIN_ISR: &str = "min.insync.replicas";
/// The topic settings that have one safe value.
const SAFE_VALUES: [(&str, &str); 2] =
    [("odeon.acks.durability", "fsync"), ("unclean.leader.election.enable", "false")];
/// The brokers' limits that can reject a client or expire its state, with -1 where a lower value permits more.
const BROKER_LIMITS: [(&str, i64); 7] = [
    ("group.max.session.timeout.ms", 1),
    ("group.max.size", 1),
    ("group.min.session.timeout.ms", -1),
    ("offsets.retention.minutes", 1),
    ("producer.id.expiration.ms", 1),
    ("transaction.max.timeout.ms", 1),
    ("transactional.id.expiration.ms", 1),
];

pub(super) fn check_topic(findings: &mut Findings, name: &str, source: &Side, copy: &Side) {
    let is_primary = Role::of(source, copy) == Role::Primary;
    let mut weaker = Vec::new();
    let has = |side: &Side, key: &str, value: &str| {
        side.effective.get(key).is_some_and(|one| one.trim().eq_ignore_ascii_case(value))
    };
    for (key, safe) in SAFE_VALUES {
        if has(source, key, safe) && !has(copy, key, safe) {
            weaker.push((key, safe.to_owned()));
        }
    }
    if let Some((theirs, ours)) = source.number(MIN_ISR).zip(copy.number(MIN_ISR)) {
        let replicas = source.replication_factor.min(copy.replication_factor);
        let possible = theirs.min(replicas.map_or(theirs, i64::from));
        if ours < possible {
            weaker.push((MIN_ISR, possible.to_string()));
        } else if ours < theirs && !is_primary {
            findings.notes.push(format!(
                "the copy of topic '{name}' has {MIN_ISR}={ours}, and too few replicas for its source's {theirs}"
            ));
        }
    }
    if is_primary {
        // The applications return to what they had, so only a change of the standby's topic counts.
        weaker
            .retain(|(key, _)| source.own.get(*key).is_some_and(|one| !is_given(source, key, one)));
        weaker.extend(
            changed_policy(source, copy).map(|one| ("cleanup.policy", one.replace(' ', ""))),
        );
    }
    let accepted_as = format!("settings:{name}");
    for (key, value) in weaker {
        if let Some((theirs, ours)) = source.effective.get(key).zip(copy.effective.get(key)) {
            let cause = format!(
                "topic '{name}' has {key}={theirs} at the source, but {ours} at the target"
            );
            if !is_primary && is_given(copy, key, ours) {
                findings.notes.push(format!("{cause}, because of topic.config.{key}"));
                continue;
            }
            let mut remedy =
                format!("run `odeon topic alter {name} --set {key}={value}` at the target");
            if !is_primary {
                remedy +=
                    &format!(", or give the mirror topic.config.{key}={value} for all copies");
            }
            findings.block(&accepted_as, problem(Some(name), cause, &remedy));
        }
    }
    if lists(&copy.own, UNCONFIRMED) {
        let cause = format!(
            "topic '{name}' was created again, and its earlier replicas and settings are unknown"
        );
        let remedy = format!(
            "check its replicas, retention, cleanup policy and {MIN_ISR} at the target, and then run \
             `odeon topic alter {name} --set {OVERRIDES}=primary` there"
        );
        findings.block(&accepted_as, problem(Some(name), cause, &remedy));
    }
}

pub(super) async fn check_brokers(
    findings: &mut Findings,
    mirror: &Mirror,
) -> Result<(), ClientError> {
    let (source, target) =
        match (limits(&mirror.source).await, limits(&mirror.target.endpoint).await) {
            (Ok(source), Ok(target)) => (source, target),
            (Err(error), _) | (_, Err(error)) => {
                if error.is_retriable() {
                    return Err(error);
                }
                findings.notes.push(format!("the brokers' limits were not compared: {error}"));
                return Ok(());
            }
        };
    for (key, sign) in BROKER_LIMITS {
        if let Some(((theirs, _), (ours, origin))) = source.get(key).zip(target.get(key))
            && ours.saturating_mul(sign) < theirs.saturating_mul(sign)
        {
            let cause =
                format!("the source's brokers have {key}={theirs}, but the target's have {ours}");
            // A value that was set at run time overrides the nodes' files.
            let set = format!("run `odeon cluster config set {key}={theirs}");
            let remedy = match origin {
                ConfigSource::Cluster => format!("{set}` at the target"),
                ConfigSource::Broker => format!("{set} --node ID` for each node of the target"),
                _ => format!("restart the target's nodes with {key}={theirs}"),
            };
            findings.block(&format!("settings:{key}"), problem(None, cause, &remedy));
        }
    }
    Ok(())
}

/// The numeric settings of the first broker that responds.
async fn limits(cluster: &Endpoint) -> Result<BTreeMap<String, (i64, ConfigSource)>, ClientError> {
    let brokers = Vec::from_iter(cluster.client.cluster().brokers.keys().copied());
    let mut settings = Ok(Vec::new());
    for broker in brokers {
        settings = cluster.admin().describe_configs(&ConfigResource::Broker(broker)).await;
        if !settings.as_ref().is_err_and(ClientError::is_retriable) {
            break;
        }
    }
    let all = settings?.into_iter();
    Ok(all.filter_map(|one| Some((one.name, (one.value?.parse().ok()?, one.source)))).collect())
}
