//! Waits until the primary has caught up and the applications have left, holds the standby, and promotes the primary.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_client::{ClientError, GroupMember, OffsetSpec};
use odeon_kernel::clock::timeout;
use odeon_model::mirror::{self, MirrorSource, MirrorState};

use self::watch::{Next, Observation, Watch};
use super::execution::Execution;
use super::states::{Both, State};
use super::survey::Survey;
use super::transactions::end_transactions;
use super::{Failback, Step, lines};
use crate::comparison::Comparison;
use crate::known_stop::KnownStop;
use crate::positions::coordinators::Coordinators;
use crate::positions::groups::{Groups, state_change};
use crate::positions::mismatch::Mismatch;
use crate::positions::requests::TOPIC;
use crate::positions::transitions::{Release, make_copies, release};
use crate::promote::{Part, Promotion, promote_fenced};
use crate::remedy::STANDBY_RECREATED;
use crate::topics::outdated_settings;
use crate::{Mirror, MirrorError, MirroredTopic, RunningMirror};

mod watch;

const POLL: Duration = Duration::from_millis(500);
/// How often the standby's ends and members are read while the applications move.
const ACTIVITY_POLL: Duration = Duration::from_millis(200);
/// The limit of that read, which would otherwise wait for a deleted topic.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a problem may last without progress. A copier finds new topics and settings within half of it.
const STALL: Duration = Duration::from_secs(60);
/// How long a broker's metadata may still show a problem that is solved.
const SETTLE: Duration = Duration::from_secs(5);

impl Execution<'_> {
    /// Returns the obstacles if it gives up. The standby then works as before.
    pub(super) async fn wait_for_applications(
        &self,
        running: &RunningMirror,
    ) -> Result<Vec<String>, MirrorError> {
        let clock = self.back.clock();
        let (mut watch, mut shown) =
            (Watch::new(clock.monotonic(), self.options.wait), String::new());
        loop {
            let refreshed = match watch.reusable(clock.monotonic()) {
                // After an error, the comparison reports it or finds its cause, such as a deleted topic.
                Some(last) => {
                    let read = Box::pin(refresh(&self.back, last));
                    let read = timeout(&**clock, ACTIVITY_TIMEOUT, read).await;
                    read.ok().and_then(Result::ok).flatten()
                }
                None => None,
            };
            let seen = match refreshed {
                Some(seen) => seen,
                None => Box::pin(self.compare(running)).await?,
            };
            let is_reused = seen.is_reused;
            match watch.next(seen, clock.monotonic()) {
                Next::Wait(_, detail) if is_reused || detail == shown => {}
                Next::Wait(step, detail) => {
                    (self.report)(step, &detail);
                    shown = detail;
                }
                Next::StopConnectors => {
                    (self.report)(Step::Move, "stopping the standby's connectors");
                    let (survey, _) = self.survey().await?;
                    Box::pin(self.hold(survey.those(Both::is_control))).await?;
                    watch.note_hold(clock.monotonic());
                    // The next survey must show the hold, whichever broker responds.
                    clock.sleep(POLL).await;
                    continue;
                }
                Next::Promote => return Ok(Vec::new()),
                Next::GiveUp(mut obstacles) => {
                    obstacles.extend(lines(&running.report().problems));
                    let (survey, _) = self.survey().await?;
                    let held =
                        survey.those(|one| one.is_pending() && one.standby.state == State::Held);
                    let held = Vec::from_iter(held.iter().map(|one| &*one.name));
                    self.lease.check().await?;
                    let state = Some(MirrorState::Copying);
                    release(&self.back.source, &held, state, Release::Promoted).await?;
                    return Ok(obstacles);
                }
            }
            clock.sleep(if watch.is_moving() { ACTIVITY_POLL } else { POLL }).await;
        }
    }

    async fn compare(&self, running: &RunningMirror) -> Result<Observation, MirrorError> {
        let (survey, back) = self.survey().await?;
        match Box::pin(observe(&survey, &back, running)).await {
            Err(MirrorError::Client(error)) if error.is_retriable() => {
                Ok(Observation { problems: vec![error.to_string()], ..Observation::default() })
            }
            seen => seen,
        }
    }

    /// Holds those of the standby's `topics` that the primary copies, and returns them once all their leaders agree.
    async fn hold(&self, mut topics: Vec<&Both>) -> Result<Vec<MirroredTopic>, MirrorError> {
        topics.retain(|one| {
            one.returns()
                && one.primary.state == State::Copy
                && one.primary.followed == Some(one.standby.id)
        });
        let source = |one: &Both| MirrorSource {
            cluster_id: self.forward.source.id.clone(),
            topic_id: one.primary.id,
        };
        let held = Vec::from_iter(topics.iter().map(|one| MirroredTopic {
            name: one.name.clone(),
            partition_count: one.standby.partition_count,
            state: MirrorState::Copying,
            source: source(one),
            error: None,
        }));
        self.lease.check().await?;
        let mut promoted = topics.clone();
        promoted.retain(|one| one.standby.state == State::Promoted);
        let promoted = Vec::from_iter(promoted.iter().map(|one| &*one.name));
        let marks = |one: &Both| {
            vec![
                state_change(MirrorState::Copying),
                (mirror::SOURCE.to_owned(), Some(source(one).to_string())),
                (mirror::ERROR.to_owned(), Some(KnownStop::Held.encode())),
                (mirror::COMPLETE_MS.to_owned(), Some(self.back.clock().now_ms().to_string())),
            ]
        };
        let marks = Vec::from_iter(topics.iter().map(|one| (one.name.clone(), marks(one))));
        make_copies(&self.back.source, TOPIC, &promoted, &marks).await?;
        self.forward.target.probe(&held).await?;
        Ok(held)
    }

    /// Adds the obstacles to `result` if it gives up. With `is_checked`, a comparison has just found none.
    pub(super) async fn promote(
        &self,
        mut is_checked: bool,
        result: &mut Failback,
    ) -> Result<(), MirrorError> {
        (self.report)(Step::Promote, "making the standby read-only, and copying its last records");
        let clock = self.back.clock();
        let started = clock.monotonic();
        loop {
            let attempt = Box::pin(self.promote_once(std::mem::take(&mut is_checked))).await;
            let elapsed = clock.monotonic().saturating_sub(started);
            match attempt {
                Ok(promotion) if promotion.obstacles.is_empty() => {
                    result.sealed = Some(elapsed);
                    result.notes.extend(promotion.notes);
                    result.notes.extend(promotion.missing.at_primary());
                    return Ok(());
                }
                Ok(promotion) if elapsed > if promotion.is_blocked { SETTLE } else { STALL } => {
                    result.obstacles = promotion.obstacles;
                    let state = "the standby is read-only; run the command again, or `odeon mirror failover` at the \
                                 standby to continue there";
                    result.obstacles.push(state.to_owned());
                    return Ok(());
                }
                Ok(promotion) => (self.report)(Step::Promote, &promotion.obstacles[0]),
                Err(MirrorError::Client(error)) if error.is_retriable() && elapsed < STALL => {}
                Err(error) => return Err(error),
            }
            clock.sleep(POLL).await;
        }
    }

    async fn promote_once(&self, is_checked: bool) -> Result<Promotion, MirrorError> {
        let (survey, back) = self.survey().await?;
        let pending = survey.those(Both::is_pending);
        let held = Box::pin(self.hold(pending.clone())).await?;
        let partitions = Vec::from_iter(held.iter().flat_map(MirroredTopic::partitions));
        Box::pin(end_transactions(&back.source, &partitions)).await?;
        let fenced = BTreeSet::from_iter(partitions);
        let mut promotion = Box::pin(promote_fenced(&back, &fenced, is_checked)).await?;
        // `--accept topic` lets a promotion leave a topic out.
        let left = pending.iter().filter(|one| promotion.topics.binary_search(&one.name).is_err());
        promotion.obstacles.extend(left.map(|one| format!("topic '{}' is not copied", one.name)));
        Ok(promotion)
    }
}

/// Compares the clusters as the promotion will, and claims the standby's new groups before their members move.
async fn observe(
    survey: &Survey,
    back: &Mirror,
    running: &RunningMirror,
) -> Result<Observation, MirrorError> {
    let (groups, all) = (Groups::new(back), Part::default());
    // Read first, so that `refresh` notices a group that gets members during the comparison.
    let mut active = active_groups(back).await?;
    let mut found = Box::pin(Comparison::read(back, &groups, &all, false)).await?;
    groups.claim(&found.groups).await?;
    let missing = Box::pin(found.check_omissions(back)).await?.at_primary();
    for outdated in outdated_settings(back, &found.topics).await? {
        found.findings.add_for_topic("settings", outdated);
    }
    for (topic, mismatch) in &found.mismatches {
        let mut problem = mismatch.problem(topic);
        if *mismatch == Mismatch::Recreated {
            STANDBY_RECREATED.clone_into(&mut problem.remedy);
        }
        found.findings.problems.push(problem);
        found.findings.is_blocked |= !mismatch.is_transient();
    }
    let used = found.groups.iter().filter(|one| one.source.listed.has_members);
    let groups = Vec::from_iter(used.map(|one| one.source.id.clone()));
    active.extend(groups.iter().cloned());
    // The promotion copies the rest of the position topics, which an open transaction holds back.
    let positions = running.progress.position_topics();
    found.at_target.ends.retain(|one, _| !positions.contains(&*one.topic));
    let application = Box::pin(first_application(back, &groups)).await;
    Ok(Observation {
        is_reused: false,
        active,
        application,
        problems: lines(&found.findings.problems),
        is_blocked: found.findings.is_blocked,
        missing,
        groups,
        has_connectors: survey
            .topics
            .iter()
            .any(|one| one.is_control() && one.standby.is_writable()),
        standby: found.at_source.ends,
        primary: found.at_target.ends,
    })
}

/// Reads only the standby's members and ends again. Returns `None` if another group has members.
async fn refresh(back: &Mirror, mut seen: Observation) -> Result<Option<Observation>, ClientError> {
    let active = active_groups(back).await?;
    if !active.is_subset(&seen.active) {
        return Ok(None);
    }
    seen.groups.retain(|id| active.contains(id));
    seen.application = Box::pin(first_application(back, &seen.groups)).await;
    let partitions = Vec::from_iter(seen.standby.keys().cloned());
    seen.standby = back.source_offsets(&partitions, OffsetSpec::Latest).await?;
    Ok(Some(Observation { active, ..seen }))
}

async fn active_groups(back: &Mirror) -> Result<BTreeSet<String>, ClientError> {
    let listed = Coordinators::new(&back.source).list().await?;
    Ok(listed.into_iter().filter(|(_, group)| group.has_members).map(|(id, _)| id).collect())
}

/// A sink connector shows by its default group id or client id. Any other group must leave by itself.
async fn first_application(back: &Mirror, groups: &[String]) -> Option<String> {
    let is_task = |member: &GroupMember| member.client_id.starts_with("connector-consumer-");
    for id in groups {
        if !id.starts_with("connect-") {
            let group = back.source.admin().describe_group(id).await;
            if !group.is_ok_and(|group| group.members.iter().all(is_task)) {
                return Some(id.clone());
            }
        }
    }
    None
}

impl crate::status::Missing {
    fn at_primary(&self) -> Vec<String> {
        let users = self.users.iter().map(|user| format!("the primary lacks the user '{user}'"));
        let acls = self.acls.iter().map(|acl| format!("the primary lacks the ACL {acl}"));
        let quotas = self.quotas.iter().map(|quota| format!("the primary lacks the quota {quota}"));
        users.chain(acls).chain(quotas).collect()
    }
}
