//! The cooperative assignor, in the terms of KIP-1071: active tasks, standbys, warm-ups and lags.
//!
//! 1. It computes a balanced target that keeps tasks where they are as far as possible.
//! 2. A stateful task whose target lags stays on the member with the most state, and the target gets a warm-up copy.
//! 3. A task that moves is first released by its owner, and assigned in the rebalance that follows.
//!
//! Kafka: `HighAvailabilityTaskAssignor`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{Grant, Report, Task};

/// The leader's settings.
#[derive(Debug, Clone, Copy)]
pub(in crate::runtime) struct Rules {
    pub(in crate::runtime) standbys: usize,
    pub(in crate::runtime) max_warmups: usize,
    pub(in crate::runtime) acceptable_lag: u64,
}

struct Assignor<'a> {
    /// Each task, and whether it has state.
    tasks: &'a BTreeMap<Task, bool>,
    members: &'a [&'a Report],
    rules: Rules,
    /// The tasks that each member should have in the end.
    targets: Vec<BTreeSet<Task>>,
}

/// Returns a grant for each member, in the same order.
pub(super) fn assign(
    tasks: &BTreeMap<Task, bool>,
    members: &[&Report],
    rules: Rules,
) -> Vec<Grant> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut assignor =
        Assignor { tasks, members, rules, targets: vec![BTreeSet::new(); members.len()] };
    assignor.place();
    assignor.balance();
    assignor.grants()
}

impl Assignor<'_> {
    fn indexes(&self) -> std::ops::Range<usize> {
        0..self.members.len()
    }

    /// The records that a member would have to restore; 0 if that is acceptable.
    fn lag(&self, member: usize, task: Task) -> u64 {
        let report = self.members[member];
        let unknown =
            if report.active.contains(&task) || !self.tasks[&task] { 0 } else { u64::MAX };
        let lag = report.lags.get(&task).copied().unwrap_or(unknown);
        if lag <= self.rules.acceptable_lag { 0 } else { lag }
    }

    fn of_sub_topology(&self, member: usize, sub: usize) -> impl Iterator<Item = Task> {
        self.targets[member].range((sub, 0)..(sub + 1, 0)).copied()
    }

    /// A member's tasks of one sub-topology, and of all.
    fn load(&self, member: usize, sub: usize) -> (usize, usize) {
        (self.of_sub_topology(member, sub).count(), self.targets[member].len())
    }

    fn best<K: Ord>(&self, rank: impl Fn(usize) -> K) -> usize {
        self.indexes().min_by_key(|member| rank(*member)).unwrap_or(0)
    }

    /// Leaves tasks with their owners, and gives the others to the least loaded member with the most state.
    fn place(&mut self) {
        let mut unowned = Vec::new();
        for task in self.tasks.keys().copied() {
            let owner = self.members.iter().position(|report| report.active.contains(&task));
            match owner
                .or_else(|| self.members.iter().position(|report| report.promised.contains(&task)))
            {
                Some(member) => {
                    self.targets[member].insert(task);
                }
                None => unowned.push(task),
            }
        }
        for task in unowned {
            // Of the members that are caught up, one with the whole state comes first: it had the task before.
            let exact_lag = |member: usize| self.members[member].lags.get(&task).copied();
            let member = self.best(|member| {
                (self.lag(member, task), self.load(member, task.0), exact_lag(member))
            });
            self.targets[member].insert(task);
        }
    }

    /// Moves tasks until the members' counts differ by at most one, for each sub-topology and in total.
    fn balance(&mut self) {
        let subs: BTreeSet<usize> = self.tasks.keys().map(|task| task.0).collect();
        for sub in subs.iter().copied() {
            loop {
                let from = self.best(|member| Reverse(self.load(member, sub)));
                let to = self.best(|member| self.load(member, sub));
                if self.load(from, sub).0 < self.load(to, sub).0 + 2 {
                    break;
                }
                self.move_one(from, to, &[sub]);
            }
        }
        loop {
            let from = self.best(|member| Reverse(self.targets[member].len()));
            let to = self.best(|member| self.targets[member].len());
            if self.targets[from].len() < self.targets[to].len() + 2 {
                break;
            }
            let uneven =
                subs.iter().copied().filter(|sub| self.load(from, *sub).0 > self.load(to, *sub).0);
            self.move_one(from, to, &uneven.collect::<Vec<_>>());
        }
    }

    /// Moves the task of these sub-topologies that is cheapest to move.
    fn move_one(&mut self, from: usize, to: usize, subs: &[usize]) {
        let cost = |task: &Task| {
            let is_running = self.members[from].active.contains(task);
            (self.lag(to, *task), !self.members[to].warmup.contains(task), is_running)
        };
        let candidates = subs.iter().flat_map(|sub| self.of_sub_topology(from, *sub));
        if let Some(task) = candidates.min_by_key(cost) {
            self.targets[from].remove(&task);
            self.targets[to].insert(task);
        }
    }

    fn grants(&self) -> Vec<Grant> {
        let mut grants = vec![Grant::default(); self.members.len()];
        let mut warmups = Vec::new();
        for (target, tasks) in self.targets.iter().enumerate() {
            for task in tasks.iter().copied() {
                let owners: Vec<usize> =
                    self.indexes().filter(|at| self.members[*at].active.contains(&task)).collect();
                let lag = |member| self.lag(member, task);
                let rank = |member| (lag(member), member != target, !owners.contains(&member));
                let chosen = match owners[..] {
                    // A task that is being restored moves only to a member that is caught up.
                    [owner] if self.indexes().all(|member| lag(member) > 0) => owner,
                    _ => self.best(rank),
                };
                if chosen != target {
                    warmups.push((
                        !self.members[target].warmup.contains(&task),
                        lag(target),
                        task,
                        target,
                    ));
                }
                match owners[..] {
                    [] => {
                        grants[chosen].active.insert(task);
                    }
                    [owner] if owner == chosen => {
                        grants[chosen].active.insert(task);
                    }
                    [owner] => {
                        grants[owner].release.insert(task);
                        grants[chosen].promised.insert(task);
                    }
                    // Several members claim it. They all stop without committing, and it is assigned afterwards.
                    _ => {}
                }
            }
        }
        warmups.sort_unstable();
        for (_, _, task, member) in warmups.into_iter().take(self.rules.max_warmups) {
            grants[member].warmup.insert(task);
        }
        self.add_standbys(&mut grants);
        grants
    }

    fn add_standbys(&self, grants: &mut [Grant]) {
        let stateful =
            self.tasks.iter().filter(|(_, is_stateful)| **is_stateful).map(|(task, _)| *task);
        let stateful: Vec<Task> = stateful.collect();
        let copies = self.rules.standbys.min(self.members.len() - 1);
        let fair_share = (stateful.len() * copies).div_ceil(self.members.len());
        for task in stateful {
            for _ in 0..copies {
                let has = |grant: &Grant| {
                    [&grant.active, &grant.promised, &grant.standby]
                        .iter()
                        .any(|set| set.contains(&task))
                };
                let rank = |member: &usize| {
                    let (load, report) = (grants[*member].standby.len(), self.members[*member]);
                    (
                        load >= fair_share,
                        self.lag(*member, task),
                        !report.standby.contains(&task),
                        load,
                    )
                };
                if let Some(member) =
                    self.indexes().filter(|member| !has(&grants[*member])).min_by_key(rank)
                {
                    grants[member].standby.insert(task);
                }
            }
        }
    }
}
