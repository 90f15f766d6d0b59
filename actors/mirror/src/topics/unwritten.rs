//! Turns a topic of the target that was never written, such as one that a client's request has created, into the copy.
//!
//! A record can arrive after any check. So the topic first becomes a stopped copy without an origin, to which neither
//! producers nor copiers write. Its leaders then report their final ends, and a topic with a record is released.
//! The topic's settings show the next step, so any copier can continue.

use std::collections::BTreeMap;

use odeon_client::{ClientError, ConfigChange, NewTopic};
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{ERROR, MirrorSource, MirrorState, ORIGIN, SOURCE, STATE};

use super::plan::Side;
use super::settings::is_chosen_locally;
use super::{SHORT_INTERVAL, planner, survey};
use crate::endpoint::LATEST;
use crate::known_stop::KnownStop;
use crate::positions::transitions::{self, Release};
use crate::promote::hand_over::REGISTRY_OWNER;
use crate::target::partitions;
use crate::{Mirror, MirroredTopic};

pub(super) fn is_fenced(copy: &Side) -> bool {
    KnownStop::of(&copy.own) == Some(KnownStop::Fenced)
}

pub(super) async fn is_empty(
    mirror: &Mirror,
    name: &str,
    copy: &Side,
) -> Result<bool, ClientError> {
    let metadata = mirror.target.endpoint.metadata([name]).await?;
    let mut leaders = BTreeMap::new();
    for one in partitions(name, copy.partition_count) {
        leaders.insert(one.clone(), metadata.leader(&one)?);
    }
    let ends = mirror.target.endpoint.offsets_once(&leaders, LATEST).await;
    ends.into_values().try_fold(true, |is_empty, end| Ok(is_empty && end? == 0))
}

pub(super) async fn fence(mirror: &Mirror, name: &str, source: &Side) -> Result<(), ClientError> {
    let source = planner(mirror).source_of(source).to_string();
    let changes = [
        set(STATE, MirrorState::Copying.name()),
        set(SOURCE, &source),
        set(ERROR, &KnownStop::Fenced.encode()),
    ];
    alter(mirror, name, &changes).await
}

/// Continues with a fenced topic. `planned` is the copy, unless the source has lost the topic. Returns the topic to
/// create, if the fenced one had too many partitions or too few replicas for the target's `nodes`, and was deleted.
pub(super) async fn settle(
    mirror: &Mirror,
    name: &str,
    copy: &Side,
    planned: Option<NewTopic>,
    nodes: i16,
) -> Result<Option<NewTopic>, ClientError> {
    let marks = MirrorState::of(&copy.own).zip(MirrorSource::of(&copy.own));
    let Some((state, source)) = marks.filter(|_| !copy.own.contains_key(ORIGIN)) else {
        // A second copier has fenced the topic after the first had made it the copy.
        return alter(mirror, name, &[unset(ERROR)]).await.map(|()| None);
    };
    let Some(mut planned) = planned.filter(|_| state == MirrorState::Copying) else {
        return release(mirror, name).await.map(|()| None);
    };
    let partition_count = copy.partition_count;
    let topic =
        MirroredTopic { name: name.to_owned(), partition_count, state, source, error: None };
    let ends = mirror.target.probe(&[topic]).await?;
    if ends.values().any(|end| *end > 0) {
        return release(mirror, name).await.map(|()| None);
    }
    let mut settings = copy.own.clone();
    settings.retain(|key, _| is_chosen_locally(key));
    let settings = ConfigMap::from_iter(planned.configs.into_iter().chain(settings));
    if Some(partition_count) <= planned.partitions
        && copy.replication_factor >= planned.replication_factor.min(Some(nodes))
    {
        let mut changes = vec![unset(ERROR), unset(REGISTRY_OWNER)];
        changes.extend(settings.iter().map(|(key, value)| set(key, value)));
        alter(mirror, name, &changes).await?;
        tracing::info!(topic = name, "the mirror made an empty topic of the target the copy");
        return Ok(None);
    }
    // The controller reserves the name.
    mirror.target.delete(name, copy.id).await?;
    tracing::info!(topic = name, "the mirror replaces an empty topic of the target with the copy");
    planned.configs = settings.into_iter().collect();
    Ok(Some(planned))
}

/// Gives the topic back to its applications.
async fn release(mirror: &Mirror, name: &str) -> Result<(), ClientError> {
    // If its records are from a second copier, the topic has an origin, which a broker may report late.
    mirror.clock().sleep(SHORT_INTERVAL).await;
    for pair in survey::pairs(mirror, &[name]).await? {
        let copy = pair.copy?.filter(|copy| is_fenced(copy) && !copy.own.contains_key(ORIGIN));
        let Some(copy) = copy else { continue };
        let state = MirrorState::of(&copy.own);
        transitions::release(&mirror.target.endpoint, &[name], state, Release::Plain).await?;
    }
    Ok(())
}

async fn alter(mirror: &Mirror, name: &str, changes: &[ConfigChange]) -> Result<(), ClientError> {
    mirror.target.endpoint.admin().alter_topic_configs(name, changes).await
}

fn set(key: &str, value: &str) -> ConfigChange {
    ConfigChange::Set(key.to_owned(), value.to_owned())
}

fn unset(key: &str) -> ConfigChange {
    ConfigChange::Unset(key.to_owned())
}
