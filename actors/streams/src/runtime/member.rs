//! The member joins the application's group, assigns the tasks when it leads, and publishes the assignment.
//!
//! - Supervised by: the instance. Everything else restarts with it.
//! - Owns: the group membership, and the ownerships of the instance's tasks.
//! - Receives: the tasks' reports, requests for a rebalance, and the request to leave.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_client::membership::{
    self, Interruption, Joined, Membership, MembershipConfig, Subscriber,
};
use odeon_kernel::TaskGuard;

use super::group::{self, Grant, Report, Rules, Task};
use super::instance::{Departure, Instance, Ownership, until};
use super::layout::log_ranges;
use super::{Guarantee, Phase, committer};
use crate::{Error, TaskId};

const ASSIGNOR: &str = "odeon-streams";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a join waits to learn the lags of the instance's state. Without them the tasks may be placed worse.
const LAG_TIMEOUT: Duration = Duration::from_secs(2);
/// The least time between two rebalances that this member requests for its warm-up copies.
const WARMUP_PAUSE: Duration = Duration::from_secs(1);
/// How long tasks may be without an owner before this member requests a rebalance.
const UNASSIGNED_TIMEOUT: Duration = Duration::from_secs(30);

struct Member {
    instance: Arc<Instance>,
    membership: Membership,
    grant: Grant,
    fencing: Vec<TaskGuard<()>>,
}

fn task_id((sub_topology, partition): &Task) -> TaskId {
    TaskId { sub_topology: *sub_topology, partition: *partition }
}

pub(super) fn task_of(id: &TaskId) -> Task {
    (id.sub_topology, id.partition)
}

pub(super) async fn run(instance: Arc<Instance>) -> Result<(), Error> {
    let settings = instance.config();
    let mut config = MembershipConfig::new(instance.application(), ASSIGNOR);
    config.instance_id = Some(instance.instance_id.clone());
    config.session_timeout = settings.session_timeout;
    config.heartbeat_interval = HEARTBEAT_INTERVAL.min(settings.session_timeout / 4);
    config.rebalance_timeout =
        settings.stop_timeout.saturating_add(settings.session_timeout + 2 * LAG_TIMEOUT);
    let mut member = Member {
        membership: Membership::new(&instance.context.client, config),
        instance: Arc::clone(&instance),
        grant: Grant::default(),
        fencing: Vec::new(),
    };
    member.lose_tasks();

    tokio::select! {
        biased;
        () = until(&instance.departure, |step| *step != Departure::Staying) => {}
        outcome = member.take_part() => return outcome,
    }
    member.lose_tasks();
    if let Err(error) = member.membership.leave().await {
        let application = instance.application();
        tracing::warn!(application, %error, "failed to leave the group; the tasks move when the session times out");
    }
    instance.departure.send_replace(Departure::Done);
    Ok(())
}

impl Member {
    async fn take_part(&mut self) -> Result<(), Error> {
        loop {
            match Box::pin(self.join()).await {
                Ok(true) => self.stay().await,
                Ok(false) => {}
                Err(Error::Client(error)) if error.is_retriable() => {
                    let application = self.instance.application();
                    tracing::warn!(application, %error, "failed to join the group; retrying");
                    self.instance.sleep(HEARTBEAT_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes part in one rebalance. Returns whether it ended with an assignment.
    async fn join(&mut self) -> Result<bool, Error> {
        let report = self.report().await;
        let topics =
            report.shape.0.iter().flat_map(|sub| &sub.sources).map(|(topic, _)| topic.clone());
        let topics: Vec<String> = topics.collect();
        let Joined::Member(members) = self.membership.join(&topics, group::encode(&report)).await?
        else {
            self.lose_tasks();
            return Ok(false);
        };
        let assignments = self.lead(members);
        let Some(assignment) = self.membership.sync(assignments).await? else {
            return Ok(false);
        };
        let mut grant: Grant = group::decode(&assignment.user_data).unwrap_or_default();
        if grant.nonce != report.nonce && !assignment.user_data.is_empty() && !grant.suits(&report)
        {
            return Ok(false);
        }
        if grant.shape != report.shape {
            let application = self.instance.application();
            tracing::info!(
                application,
                "another instance has a newer topology or more partitions; this one runs no tasks"
            );
            self.instance.recheck.notify_one();
            grant = Grant { release: grant.release, peers: grant.peers, ..Grant::default() };
        }
        self.publish(grant);
        Ok(true)
    }

    async fn report(&self) -> Report {
        let instance = &self.instance;
        let lags = instance.within(LAG_TIMEOUT, Box::pin(self.lags_of_files())).await;
        let mut lags = lags.and_then(Result::ok).unwrap_or_default();
        for (id, report) in
            instance.reports.borrow().iter().filter(|(id, _)| instance.is_stateful(**id))
        {
            match report.status.phase {
                Phase::Idle => None,
                Phase::Running | Phase::Failed => lags.insert(task_of(id), 0),
                Phase::Standby | Phase::Restoring => match report.status.lag {
                    Some(lag) => lags.insert(task_of(id), lag),
                    None => lags.remove(&task_of(id)),
                },
            };
        }
        Report {
            instance: instance.instance_id.clone(),
            nonce: instance.context.seams.rng.next_u64(),
            address: instance.config().address.clone(),
            shape: instance.layout.shape.clone(),
            shaped_at_ms: instance.layout.found_at_ms,
            active: instance.assignment.borrow().active.keys().map(task_of).collect(),
            promised: self.grant.promised.clone(),
            standby: self.grant.standby.clone(),
            warmup: self.grant.warmup.clone(),
            lags,
        }
    }

    /// What each stateful task would have to restore from its file, or without one.
    async fn lags_of_files(&self) -> Result<BTreeMap<Task, u64>, Error> {
        let (instance, mut lags) = (&self.instance, BTreeMap::new());
        let tasks = instance.slots.keys().filter(|id| instance.is_stateful(**id));
        let logs =
            tasks.map(|id| (*id, instance.layout.logs(&instance.context.topology, Some(*id))));
        let logs: Vec<_> = logs.collect();
        let all: Vec<_> =
            logs.iter().flat_map(|(_, logs)| logs).map(|log| log.partition.clone()).collect();
        let mut ranges = log_ranges(&instance.context.client, &all).await?.into_iter();
        instance
            .until_reports(|reports| reports.values().all(|report| report.stored.is_some()))
            .await;
        let reports = instance.reports.borrow();
        for (id, logs) in &logs {
            let stored = reports[id].stored.as_deref().unwrap_or_default();
            let missing = ranges.by_ref().take(logs.len()).enumerate().map(|(index, range)| {
                let position = stored.get(index).copied().flatten();
                let position =
                    position.filter(|position| (range.start..=range.end).contains(position));
                range.end.abs_diff(position.unwrap_or(range.start))
            });
            lags.insert(task_of(id), missing.sum());
        }
        Ok(lags)
    }

    /// Computes the members' assignments, and fences the instances that are gone. `members` is empty for a follower.
    fn lead(&mut self, members: Vec<Subscriber>) -> Vec<(String, membership::Assignment)> {
        let config = self.instance.config();
        let rules = Rules {
            standbys: config.standbys,
            max_warmups: config.max_warmups,
            acceptable_lag: config.acceptable_lag,
        };
        let decoded = members
            .into_iter()
            .filter_map(|one| Some((one.member_id, group::decode::<Report>(&one.user_data)?)));
        let (ids, reports): (Vec<String>, Vec<Report>) = decoded.unzip();
        if config.guarantee == Guarantee::ExactlyOnce && !reports.is_empty() {
            self.fence_departed(&reports);
        }
        let grants = group::lead(&reports, rules).into_iter();
        let assignments = grants.map(|grant| {
            membership::Assignment::new(
                grant.shape.partitions(&grant.active),
                group::encode(&grant),
            )
        });
        ids.into_iter().zip(assignments).collect()
    }

    fn fence_departed(&mut self, present: &[Report]) {
        self.fencing.retain(|task| !task.is_finished());
        for peer in std::mem::take(&mut self.grant.peers) {
            if present.iter().all(|report| report.instance != peer.instance) {
                let instance = Arc::clone(&self.instance);
                self.fencing.push(TaskGuard::spawn(async move {
                    if let Err(error) = Box::pin(committer::fence(&instance, &peer.instance)).await {
                        tracing::debug!(instance = peer.instance, %error, "failed to fence an instance that left");
                    }
                }));
            }
        }
    }

    fn publish(&mut self, grant: Grant) {
        let (instance, group) = (&self.instance, self.membership.metadata());
        let known = |tasks: &BTreeSet<Task>| -> Vec<TaskId> {
            tasks.iter().map(task_id).filter(|id| instance.slots.contains_key(id)).collect()
        };
        instance.assignment.send_modify(|assignment| {
            let before = std::mem::take(&mut assignment.active);
            for id in known(&grant.active) {
                let number = before.get(&id).map(|ownership| ownership.number);
                let number = number
                    .unwrap_or_else(|| instance.totals.ownerships.fetch_add(1, Ordering::Relaxed));
                assignment.active.insert(id, Ownership { number, is_ending: false });
            }
            for (id, ownership) in
                before.into_iter().filter(|(id, _)| grant.release.contains(&task_of(id)))
            {
                assignment.active.insert(id, Ownership { is_ending: true, ..ownership });
            }
            let copies =
                [&grant.standby, &grant.warmup, &grant.promised].into_iter().flat_map(known);
            assignment.copies = copies.filter(|id| instance.is_stateful(*id)).collect();
            assignment.peers.clone_from(&grant.peers);
            assignment.group = Some(group);
        });
        instance.totals.rebalances.fetch_add(1, Ordering::Relaxed);
        tracing::info!(
            application = instance.application(),
            instances = grant.peers.len(),
            active = ?grant.active,
            standby = ?grant.standby,
            warmup = ?grant.warmup,
            "received an assignment"
        );
        self.grant = grant;
    }

    /// Others may run the tasks by now, so nothing more of them may be committed.
    fn lose_tasks(&mut self) {
        self.grant = Grant::default();
        self.instance.assignment.send_modify(|assignment| {
            assignment.active.clear();
            assignment.peers.clear();
        });
    }

    /// Waits for a reason to join again.
    async fn stay(&mut self) {
        let instance = Arc::clone(&self.instance);
        let unassigned = self.grant.peers.iter().map(|peer| peer.active.len()).sum::<usize>()
            < instance.slots.len();
        if !self.grant.release.is_empty() {
            let ending: Vec<TaskId> = instance
                .assignment
                .borrow()
                .active
                .iter()
                .filter(|one| one.1.is_ending)
                .map(|one| *one.0)
                .collect();

            let released = instance
                .until_reports(|reports| ending.iter().all(|id| reports[id].ownership.is_none()));
            instance.within(instance.config().stop_timeout, released).await;
            return instance.assignment.send_modify(|assignment| {
                assignment.active.retain(|_, ownership| !ownership.is_ending)
            });
        }
        let warmups: Vec<TaskId> = self.grant.warmup.iter().map(task_id).collect();
        let has_warmed_up = async {
            instance.sleep(WARMUP_PAUSE).await;
            let acceptable = instance.config().acceptable_lag;

            instance
                .until_reports(|reports| {
                    warmups
                        .iter()
                        .filter_map(|id| reports.get(id))
                        .any(|one| one.status.is_warm(acceptable))
                })
                .await;
        };
        tokio::select! {
            biased;
            interruption = self.membership.interrupted() => if interruption == Interruption::Lost {
                let application = instance.application();
                tracing::warn!(application, "the instance was dropped from its group and has lost its tasks");
                self.lose_tasks();
            },
            () = instance.rebalance.notified() => {}
            () = has_warmed_up => {}
            // Normally a task's last owner asks for the next rebalance. After conflicting claims there is none.
            () = instance.sleep(UNASSIGNED_TIMEOUT), if unassigned && !self.grant.shape.0.is_empty() => {}
        }
    }
}
