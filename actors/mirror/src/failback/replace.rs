//! Makes a topic of the target one that the copier can continue, and replaces it if it has diverged.
//!
//! The design is in `docs/internals/failback-records.md`.

use std::time::Duration;

use futures_util::FutureExt;
use odeon_client::ClientError;
use odeon_model::ErrorCode;
use odeon_model::config::MAX_VALUE_BYTES;
use odeon_model::mirror::{self, MirrorSource, MirrorState};
use odeon_protocol::messages::InitProducerIdRequest;

use super::save::topic::{Topic, changed};
pub(crate) use super::save::{HISTORY_PREFIX, SAVED_PREFIX};
use super::save::{Report, acls};
use super::states::Both;
use super::transactions::still_open;
use crate::known_stop::KnownStop;
use crate::positions::requests::{check, retry};
use crate::topics::marks::{REPLACES, entries, of_primary};
use crate::topics::take_over::Forks;
use crate::topics::{Role, Side, follow, sides};
use crate::{Mirror, MirrorError, SCHEMAS};
pub(crate) use leftover::Leftover;
use plan::{Plan, is_outdated, is_stopped_by_copier};
use steps::{Replacement, history_name};

mod leftover;
mod plan;
mod steps;

/// How often a topic's state is read again after another client, or retention, has changed it.
const MAX_CONFLICTS: usize = 8;
const CONFLICTS: [ErrorCode; 6] = [
    mirror::WRONG_STATE,
    mirror::WRONG_END,
    ErrorCode::InvalidConfig,
    ErrorCode::InconsistentTopicId,
    ErrorCode::UnknownTopicId,
    ErrorCode::UnknownTopicOrPartition,
];
const CONFLICT_BACKOFF: Duration = Duration::from_millis(250);

/// What a failback does with the records of one topic.
#[derive(Debug, Clone, Default)]
pub(super) struct Records {
    /// Whether the topic must be replaced.
    pub(super) is_diverged: bool,
    /// Whether its replacement was accepted earlier, and is unfinished.
    pub(super) is_interrupted: bool,
    /// The topic with the saved records, and their number and size.
    pub(super) saved_as: Option<String>,
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) notes: Vec<String>,
}

impl Records {
    fn of(name: &str, plan: &Plan, is_interrupted: bool) -> Self {
        let schemas = plan.saved_as.as_ref().filter(|_| name == SCHEMAS).map(|saved| {
            format!("a schema id in a saved record can mean another schema in the registry; look it up in '{saved}'")
        });
        let count = plan.history_offsets;
        let history = (count > 0).then(|| {
            format!("topic '{name}' keeps {count} earlier offsets, which use twice their space during its replacement")
        });
        Self {
            is_diverged: true,
            is_interrupted,
            saved_as: plan.saved_as.clone(),
            records: plan.records,
            bytes: plan.bytes,
            notes: schemas.into_iter().chain(history).collect(),
        }
    }
}

/// Returns what [`reconcile`] would do, and changes nothing.
pub(super) async fn inspect(
    mirror: &Mirror,
    name: &str,
    leftovers: &[Leftover],
) -> Result<Records, MirrorError> {
    let source = source(mirror, name).await?;
    let topic = Topic::find(&mirror.target, name).await?;
    if let Some(replacement) = find_replacement(mirror, name, &source).await?
        && !topic.as_ref().is_some_and(|topic| replacement.is_overtaken(&topic.side))
    {
        return Ok(Records::of(name, &replacement.plan, true));
    }
    // The source was recreated after a replacement had deleted the original.
    let outdated = leftovers.iter().find(|one| one.topic == name && one.source != source.id);
    if let Some(one) = outdated
        && one.fresh.is_some()
        && topic.as_ref().is_none_or(|topic| topic.side.id != one.replaced)
    {
        return Ok(one.records(&mirror.target).boxed().await?);
    }
    match topic {
        Some(topic) if !follows(&topic.side, &source) => {
            // The marker that ends such a transaction will differ from the failover's.
            let will_diverge = has_own_transaction(&topic).await?;
            Ok(survey(mirror, &topic, &source, will_diverge).boxed().await?.0)
        }
        _ => Ok(Records::default()),
    }
}

/// Ends the earlier replacements that cannot continue: their source was recreated, or a failover has overtaken them.
pub(super) async fn end_outdated(
    mirror: &Mirror,
    topics: &[&Both],
    report: Report<'_>,
) -> Result<(), MirrorError> {
    // The survey's leftovers are older than the states in `topics`, and can lack one that was overtaken since.
    let all = mirror.target.endpoint.cluster().await?.topics();
    let names = Vec::from_iter(all.iter().map(|one| one.name.to_string()));
    for one in Leftover::among(&mirror.target, &names, &mirror.source.id).boxed().await? {
        let Some(both) = topics.iter().find(|both| both.name == one.topic) else { continue };
        if both.standby.id != one.source {
            one.finish(&mirror.target, report).boxed().await?;
        } else if let Some(fresh) = one.fresh.filter(|_| both.primary.is_writable())
            && let Some(found) = Replacement::find(&mirror.target, &both.name, fresh.source).await?
        {
            found.abandon_if_promoted(&both.name).boxed().await?;
        }
    }
    Ok(())
}

/// Makes the target's topic a stopped copy, to which neither applications nor copiers write.
pub(super) async fn fence(mirror: &Mirror, name: &str) -> Result<(), MirrorError> {
    let source = source(mirror, name).await?;
    if let Some(Topic { side, .. }) = Topic::find(&mirror.target, name).await?
        && !is_read_only(&side)
    {
        // Retention waits for the copier, so that no record expires before it is saved.
        let stop = vec![
            (mirror::ERROR.to_owned(), Some(KnownStop::Saving.encode())),
            (mirror::OVERRIDES.to_owned(), Some(of_primary(&side, false))),
        ];
        follow(mirror, name, (&source, &side), Role::Primary, 0, stop, true).boxed().await?;
    }
    Ok(())
}

/// Hands a fenced topic to the copier. It continues an interrupted replacement, and starts one only with `may_replace`.
pub(super) async fn reconcile(
    mirror: &Mirror,
    name: &str,
    may_replace: bool,
    report: Report<'_>,
) -> Result<Records, MirrorError> {
    let mut records = Records::default();
    for _ in 0..MAX_CONFLICTS {
        match attempt(mirror, name, may_replace, &mut records, report).boxed().await {
            Err(MirrorError::Client(error))
                if error.code().is_some_and(|code| CONFLICTS.contains(&code)) => {}
            result => return result.map(|()| records),
        }
        mirror.clock().sleep(CONFLICT_BACKOFF).await;
    }
    attempt(mirror, name, may_replace, &mut records, report).boxed().await?;
    Ok(records)
}

/// Deletes the spare copies of replaced topics. Call it only with topics that are copied back completely.
pub(super) async fn delete_spares(mirror: &Mirror, topics: &[&Both]) -> Result<(), ClientError> {
    let all = mirror.target.endpoint.cluster().await?.topics();
    for topic in all {
        let history = topic.name.rsplit_once('.').map_or("", |(history, _)| history);
        let is_spare = history.starts_with(HISTORY_PREFIX)
            && topics.iter().any(|one| history == history_name(&one.name, one.standby.id));
        if is_spare && let Some(spare) = Topic::find(&mirror.target, &topic.name).await? {
            spare.delete_with_acls().await?;
        }
    }
    Ok(())
}

async fn attempt(
    mirror: &Mirror,
    name: &str,
    may_replace: bool,
    records: &mut Records,
    report: Report<'_>,
) -> Result<(), MirrorError> {
    let source = source(mirror, name).await?;
    // The topic is read first: if it is an unfinished fresh copy, its history topic is then found.
    let topic = Topic::find(&mirror.target, name).await?;
    if let Some(replacement) = find_replacement(mirror, name, &source).await? {
        // After a conflict, this run's comparison has more notes than the stored plan.
        if !records.is_diverged || records.saved_as != replacement.plan.saved_as {
            *records = Records::of(name, &replacement.plan, true);
        }
        return replacement.finish(name, Some(&source), report).await;
    }
    let Some(topic) = topic.filter(|topic| !follows(&topic.side, &source)) else {
        return Ok(());
    };
    confirm_fence(&topic).await?;
    let (surveyed, found, plan) = survey(mirror, &topic, &source, false).boxed().await?;
    *records = surveyed;
    match plan {
        Some(plan) if may_replace => {
            let replacement = Replacement::begin(mirror, &topic, &source, &plan).boxed().await?;
            replacement.finish(name, Some(&source), report).await
        }
        Some(_) => Err(MirrorError::Rejected(format!(
            "topic '{name}' has diverged; add --accept diverged:{name} to save its records and replace it"
        ))),
        // Another command has replaced the topic during the comparison.
        None if find_replacement(mirror, name, &source).await?.is_some() => {
            Err(changed(name).into())
        }
        None => {
            let ends = found.forks.iter().map(|fork| fork.offset).collect();
            let complete_ms = found.complete_ms(ends, mirror.clock().now_ms()).await?;
            let complete = (mirror::COMPLETE_MS.to_owned(), Some(complete_ms.to_string()));
            Ok(topic.alter(vec![complete, (mirror::ERROR.to_owned(), None)]).await?)
        }
    }
}

/// Compares the records, and plans a replacement if the topic needs one.
async fn survey(
    mirror: &Mirror,
    topic: &Topic,
    source: &Side,
    will_diverge: bool,
) -> Result<(Records, Forks, Option<Plan>), MirrorError> {
    for _ in 0..MAX_CONFLICTS {
        match survey_once(mirror, topic, source, will_diverge).boxed().await {
            // Retention or an application has deleted records since the logs were opened.
            Err(MirrorError::Client(error))
                if error.code() == Some(ErrorCode::OffsetOutOfRange) => {}
            result => return result,
        }
    }
    survey_once(mirror, topic, source, will_diverge).boxed().await
}

async fn survey_once(
    mirror: &Mirror,
    topic: &Topic,
    source: &Side,
    will_diverge: bool,
) -> Result<(Records, Forks, Option<Plan>), MirrorError> {
    let Topic { name, side, .. } = topic;
    let found = Forks::find(mirror, name, source, side).await?;
    let (mut records, mut planned) = (Records::default(), None);
    // A copy cannot change the topic that it follows.
    let is_recreated = is_read_only(side) && !is_copy_of(side, source);
    let (count, new_count) = (side.partition_count, source.partition_count);
    let has_forked =
        will_diverge || is_recreated || found.diverged().is_some() || count > new_count;
    let ends = Vec::from_iter(found.forks.iter().map(|fork| fork.offset));
    if has_forked || is_outdated(topic, source, &found, &ends).boxed().await? {
        let plan = Plan::new(topic, source, &found).boxed().await?;
        if plan.entries(name).len() > MAX_VALUE_BYTES {
            return Err(MirrorError::Rejected(format!(
                "topic '{name}' has diverged, and its partitions' offsets exceed the {MAX_VALUE_BYTES} bytes of a \
                 setting; save its records and delete it"
            )));
        }
        acls::missing(&mirror.target, name, &history_name(name, source.id)).await?;
        if let Some(saved) = &plan.saved_as {
            acls::missing(&mirror.target, name, saved).await?;
        }
        records = Records::of(name, &plan, false);
        let overlaps =
            plan.firsts.iter().zip(&found.forks).any(|(first, fork)| *first < fork.limit);
        if let Some(saved) = plan.saved_as.as_ref().filter(|_| overlaps && side.is_compacted()) {
            records.notes.push(format!(
                "'{saved}' may begin with records that the standby also had, and has since replaced or deleted"
            ));
        }
        if count > new_count {
            records.notes.push(format!(
                "topic '{name}' has {count} partitions at the primary and {new_count} at the standby, so its \
                 replacement has {new_count}; to keep {count}, run `odeon topic alter {name} --partitions {count}` at \
                 the standby before the failback, or at the primary after it"
            ));
        }
        planned = Some(plan);
        records.notes.extend((!has_forked).then(|| {
            format!("topic '{name}' may have missed tombstones that the standby has removed")
        }));
    }
    if found.forks.iter().any(|fork| fork.is_deleted) {
        records.notes.push(format!(
            "the standby has deleted the offsets of topic '{name}' at which it failed over; the primary's records at \
             those offsets cannot be compared, and stay in the topic unless they are saved"
        ));
    }
    Ok((records, found, planned))
}

async fn source(mirror: &Mirror, name: &str) -> Result<Side, ClientError> {
    let attempt = || async {
        sides(&mirror.source, &[name])
            .await?
            .pop()
            .transpose()?
            .flatten()
            .ok_or_else(|| changed(name))
    };
    retry(&mirror.source, attempt).boxed().await
}

fn source_of(mirror: &Mirror, source: &Side) -> MirrorSource {
    MirrorSource { cluster_id: mirror.source.id.clone(), topic_id: source.id }
}

async fn find_replacement(
    mirror: &Mirror,
    name: &str,
    source: &Side,
) -> Result<Option<Replacement>, MirrorError> {
    Replacement::find(&mirror.target, name, source_of(mirror, source)).await
}

fn is_read_only(topic: &Side) -> bool {
    MirrorState::of(&topic.own).is_some_and(MirrorState::is_read_only)
}

fn is_copy_of(copy: &Side, source: &Side) -> bool {
    is_read_only(copy) && MirrorSource::of(&copy.own).is_some_and(|its| its.topic_id == source.id)
}

fn follows(copy: &Side, source: &Side) -> bool {
    is_copy_of(copy, source) && !copy.own.contains_key(mirror::ERROR)
}

/// Waits until the logs cannot grow: each leader knows the fence, and no coordinator has a marker to write.
async fn confirm_fence(topic: &Topic) -> Result<(), ClientError> {
    if !is_read_only(&topic.side) {
        return Err(changed(&topic.name));
    }
    topic.fenced_ends().await?;
    let attempt = || async {
        if has_own_transaction(topic).await? {
            return Err(still_open(&topic.name));
        }
        Ok(())
    };
    retry(&topic.target.endpoint, attempt).await?;
    // A marker ends its transaction before it is committed, and only then can it be read.
    topic.fenced_ends().await.map(drop)
}

/// Whether a leader would still write a marker to the fenced topic. It does so for its cluster's own range of producer
/// ids, which a new id shows. A list of transactions would omit those that the caller may not describe.
async fn has_own_transaction(topic: &Topic) -> Result<bool, ClientError> {
    let (target, own) = (&topic.target.endpoint, &topic.side.own);
    let is_fresh = is_read_only(&topic.side) && entries(own).any(|one| one.starts_with(REPLACES));
    // Their open transactions are copies, also those that once began in this cluster.
    if is_fresh || is_stopped_by_copier(&topic.side) {
        return Ok(false);
    }
    let open = target.admin().open_transactions(&topic.partitions()).boxed().await?;
    if open.is_empty() {
        return Ok(false);
    }
    let request = InitProducerIdRequest {
        transactional_id: None,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let attempt = || async {
        let new = target.call(None, &request).await?;
        check("find the transactions of", &topic.name, new.error_code, None)?;
        Ok(open.iter().any(|one| one.producer_id >> 32 == new.producer_id >> 32))
    };
    retry(target, attempt).boxed().await
}
