//! The dry run of a failback: each topic's action, and the obstacles. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{Acl, ClientError, Isolation, OffsetSpec};
use odeon_model::TopicPartition;

use super::readiness::{check_cluster, check_rights, is_readable, sign_of_use};
use super::replace::{self, Records};
use super::states::{Both, State, has_moved};
use super::survey::{Survey, following_groups};
use super::{Failback, TopicAction, lines};
use crate::comparison::{Comparison, Findings};
use crate::endpoint::Endpoint;
use crate::positions::coordinators::Coordinators;
use crate::positions::fence::unfenced;
use crate::target::partitions;
use crate::{Mirror, MirrorError, access, problem};

type Sizes = BTreeMap<TopicPartition, u64>;

/// Fills `result` in, and returns the deny rules to remove.
pub(super) async fn plan(
    forward: &Mirror,
    back: &Mirror,
    survey: &Survey,
    result: &mut Failback,
) -> Result<Vec<Acl>, MirrorError> {
    let back = &survey.narrow(forward, back).await?;
    let mut findings = Findings::new(&back.config);
    let (is_late, mut denials) = (has_moved(&survey.topics), Vec::new());
    for (role, mirror) in [("primary", back), ("standby", forward)] {
        // Once applications are waiting, only a failed request may delay them.
        if !is_late {
            Box::pin(check_cluster(role, mirror, survey, &mut findings)).await?;
        }
    }
    if is_readable(&findings) {
        result.groups = Box::pin(unfenced(forward)).await?.groups;
        result.topics = Box::pin(actions(back, survey, &mut findings)).await?;
        if !is_late {
            denials = Box::pin(access::plan_way_back(back, &mut findings)).await?;
            Box::pin(check_groups(forward, back, survey, &mut findings, result)).await?;
            Box::pin(check_rights(back, &result.topics, &mut findings)).await?;
            let names =
                Vec::from_iter(survey.those(Both::is_pending).into_iter().map(|one| &*one.name));
            findings = Box::pin(Comparison::preview(forward, back, &names, findings)).await?;
            if let Some(sign) = Box::pin(sign_of_use(back, survey, |one| &one.primary)).await? {
                let cause = format!("the primary is in use: {sign}");
                let remedy = "stop its applications and connectors, or use --keep-primary if they are to stay";
                findings.block("live", problem(None, cause, remedy));
            }
        }
    }
    result.denials = denials.iter().map(Acl::to_string).collect();
    result.obstacles = lines(&findings.problems);
    result.notes = findings.all_notes();
    result.accept = findings.acceptable;
    result.accept.retain(|name| ["deny:", "diverged:"].iter().any(|kind| name.starts_with(kind)));
    result.accept.sort();
    result.accept.dedup();
    Ok(denials)
}

/// Adds the standby's new groups to `result`, and finds the groups whose positions change.
async fn check_groups(
    forward: &Mirror,
    back: &Mirror,
    survey: &Survey,
    findings: &mut Findings,
    result: &mut Failback,
) -> Result<(), ClientError> {
    let (following, standby) = (following_groups(forward).await?, Coordinators::new(&back.source));
    let mut listed = standby.list().await?;
    listed.retain(|id, _| following.binary_search(id).is_err() && back.config.groups.contains(id));
    let copies = survey.those(|one| one.standby.state == State::Copy);
    for group in standby.read(listed, false).await? {
        let is_read = |name: &str| group.positions.keys().any(|one| *one.topic == *name);
        if let Some(Both { name, .. }) = copies.iter().find(|one| is_read(&one.name)) {
            let id = &group.id;
            let cause = format!(
                "group '{id}' reads topic '{name}', which did not fail over, so it gets the primary's position"
            );
            let remedy = "add it to groups.exclude to leave it at the standby";
            findings.block(&format!("group:{id}"), problem(None, cause, remedy));
        }
        if group.positions.keys().any(|one| back.config.selects_topic(&one.topic)) {
            result.groups.push(group.id);
        }
    }
    result.groups.sort();
    result.groups.dedup();
    let replaced = result.topics.iter().filter(|one| one.action == "replace");
    let replaced = BTreeSet::from_iter(replaced.map(|one| one.name.clone()));
    let primary = Coordinators::new(&forward.source);
    let mut listed = primary.list().await?;
    listed.retain(|id, _| !replaced.is_empty() && result.groups.binary_search(id).is_err());
    for group in primary.read(listed, false).await? {
        if group.positions.keys().any(|one| replaced.contains(&*one.topic)) {
            findings.notes.push(format!(
                "group '{}' stays at the primary; in a replaced topic, it resumes no later than the first saved offset",
                group.id
            ));
        }
    }
    Ok(())
}

async fn actions(
    back: &Mirror,
    survey: &Survey,
    findings: &mut Findings,
) -> Result<Vec<TopicAction>, MirrorError> {
    let (deleted, sizes) = (back.source.deleted_topics().await?, sizes(&back.source).await?);
    let mut actions = Vec::new();
    for both in &survey.topics {
        let Both { name, primary, standby } = both;
        let mut action =
            TopicAction { name: name.clone(), copy_bytes: Some(0), ..TopicAction::default() };
        match (primary.state, standby.state) {
            (_, State::Absent) => {
                action.action = "keep";
                if deleted.get(name).is_some_and(|source| source.topic_id == primary.id) {
                    let cause = format!(
                        "topic '{name}' was deleted at the standby, and the primary keeps it"
                    );
                    let remedy = format!("delete it with `odeon topic delete {name} -b PRIMARY`");
                    findings.block(&format!("topic:{name}"), problem(None, cause, &remedy));
                }
            }
            (_, State::Copy | State::ForeignCopy) => action.action = "keep",
            (State::ForeignCopy, _) => {
                let cause = format!("the primary's topic '{name}' is a copy from a third cluster");
                findings.require(cause, "add it to topics.exclude");
                continue;
            }
            (_, State::Held) if standby.followed != Some(primary.id) => {
                let cause = format!("the primary has lost topic '{name}' during a failback");
                findings
                    .require(cause, "run `odeon mirror failover --execute` at the standby first");
                continue;
            }
            _ if !both.is_pending() => action.action = "follow",
            _ => {
                let records = match Box::pin(replace::inspect(back, name, &survey.leftovers)).await
                {
                    Err(MirrorError::Rejected(cause)) => {
                        findings.require(
                            format!("topic '{name}': {cause}"),
                            "or add it to topics.exclude",
                        );
                        continue;
                    }
                    records => records?,
                };
                action.action = if primary.state == State::Absent { "create" } else { "continue" };
                action.note(&records);
                if records.is_diverged && !records.is_interrupted {
                    let cause = format!(
                        "topic '{name}' has diverged, so the standby's replaces it after its records are saved"
                    );
                    let remedy =
                        "add it to topics.exclude, or use --keep-primary after a rehearsal";
                    findings.block(&format!("diverged:{name}"), problem(None, cause, remedy));
                }
                action.notes.clone_from(&records.notes);
                findings.notes.extend(records.notes);
                Box::pin(action.measure(back, both, &sizes)).await?;
            }
        }
        actions.push(action);
    }
    Ok(actions)
}

pub(super) async fn sizes(cluster: &Endpoint) -> Result<Sizes, ClientError> {
    let brokers = cluster.admin().log_dirs(None, cluster.client.config().request_timeout).await?;
    Ok(brokers.into_values().flatten().flatten().flat_map(|dir| dir.replica_sizes).collect())
}

impl TopicAction {
    pub(super) fn note(&mut self, records: &Records) {
        if records.is_diverged || records.is_interrupted {
            self.action = "replace";
            (self.save_records, self.save_bytes) = (records.records, records.bytes);
            self.saved_in.clone_from(&records.saved_as);
        }
    }

    pub(super) async fn measure(
        &mut self,
        back: &Mirror,
        both: &Both,
        sizes: &Sizes,
    ) -> Result<(), ClientError> {
        (self.copy_records, self.copy_bytes) = (0, Some(0));
        let all = Vec::from_iter(partitions(&both.name, both.standby.partition_count));
        let kept = if self.action == "continue" { both.primary.partition_count } else { 0 };
        let kept = Vec::from_iter(partitions(&both.name, kept));
        let primary = &back.target.endpoint;
        let copied = primary.offsets(&kept, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
        let starts = back.source_offsets(&all, OffsetSpec::Earliest).await?;
        for (one, end) in back.source_offsets(&all, OffsetSpec::Latest).await? {
            let start = starts[&one];
            let count = (end - copied.get(&one).map_or(start, |own| start.max(*own))).max(0);
            let share = count as f64 / (end - start).max(1) as f64;
            self.copy_records += count.unsigned_abs();
            let known = self.copy_bytes.zip(sizes.get(&one));
            self.copy_bytes = known.map(|(sum, size)| sum + (*size as f64 * share) as u64);
        }
        Ok(())
    }
}
