//! The sticky task assignor.
//!
//! Members' numbers of active tasks differ by at most one, and so do their numbers of stateful ones. Within that
//! balance, a new member gets the tasks whose state its process has. Any other task stays with its member, or else
//! moves to a process that has its state. Each copy of a stateful task is in another process, and differs from the
//! other copies in as many rack-aware tags as possible.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_model::PartitionId;
use odeon_schema::group::StreamsGroupMemberMetadataValue;

use super::layout::TaskRange;
use super::local_state::LocalState;
use super::{Role, Tasks};
use crate::group::reconciled::partitions::each;

/// How many of the least loaded members are compared for a standby task. This bounds the time in very large groups.
const STANDBY_CANDIDATES: usize = 128;
/// How many of the processes that have a task's state are tried for its return to a new member.
const RETURN_CANDIDATES: usize = 4;

/// A subtopology id and a partition.
pub(super) type Task = (Arc<str>, PartitionId);

/// A member's metadata and its previous target.
pub(super) type Candidate<'a> = (&'a StreamsGroupMemberMetadataValue, &'a Tasks);

/// The settings for standby tasks.
#[derive(Debug, Default)]
pub(super) struct Standbys {
    /// `streams.num.standby.replicas`.
    pub(super) replicas: usize,
    /// `streams.rack.aware.assignment.tags`.
    pub(super) tags: Vec<String>,
}

/// Returns the new target of each member.
pub(super) fn assign(
    members: &[Candidate<'_>],
    ranges: &[TaskRange],
    standbys: &Standbys,
    local_state: &LocalState,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let tasks = |is_stateful: bool| -> Vec<Task> {
        let ranges = ranges.iter().filter(|range| range.is_stateful == is_stateful);
        let mut tasks: Vec<Task> = ranges
            .flat_map(|range| (0..range.count).map(move |index| (range.subtopology.clone(), index)))
            .collect();
        // In this order, a member that has too many tasks keeps some of each subtopology.
        tasks.sort_by_key(|task| task.1);
        tasks
    };
    let mut placement = Placement::new(members, &standbys.tags);
    placement.add_holders(local_state);
    placement.place_active(tasks(true));
    placement.place_active(tasks(false));
    placement.place_standbys(&tasks(true), standbys.replicas);
    placement.members.into_iter().map(|member| member.target).collect()
}

struct Assignee<'a> {
    process: &'a str,
    /// The member's position in its process. Ties in load go to the lowest, which spreads tasks over processes.
    rank: usize,
    /// Whether its previous target is empty.
    is_new: bool,
    /// The values of the rack-aware tags.
    tags: Vec<Option<&'a str>>,
    load: usize,
    target: Tasks,
}

/// An assignment in progress. Members are named by their index.
#[derive(Default)]
struct Placement<'a> {
    members: Vec<Assignee<'a>>,
    processes: BTreeMap<&'a str, Vec<usize>>,
    /// Load, rank and index of every member.
    by_load: BTreeSet<(usize, usize, usize)>,
    previous: BTreeMap<Task, Vec<(Role, usize)>>,
    /// The processes that had each task's state when they joined, best first.
    holders: BTreeMap<Task, Vec<&'a str>>,
    copies: BTreeMap<Task, Vec<usize>>,
}

impl<'a> Placement<'a> {
    fn new(members: &[Candidate<'a>], tags: &[String]) -> Self {
        let mut placement = Self::default();
        for (index, &(metadata, previous)) in members.iter().enumerate() {
            let process = metadata.process_id.as_str();
            let siblings = placement.processes.entry(process).or_default();
            let rank = siblings.len();
            siblings.push(index);
            let tags =
                tags.iter().map(|key| metadata.client_tags.iter().find(|tag| tag.key == *key));
            let tags = tags.map(|tag| Some(tag?.value.as_str())).collect();
            placement.members.push(Assignee {
                process,
                rank,
                is_new: previous.is_empty(),
                tags,
                load: 0,
                target: Tasks::new(),
            });
            placement.by_load.insert((0, rank, index));
            for ((role, subtopology), partition) in each(previous) {
                placement.previous.entry((subtopology, partition)).or_default().push((role, index));
            }
        }
        placement
    }

    /// State on a process's disk counts like a standby, after the real ones.
    fn add_holders(&mut self, local_state: &'a LocalState) {
        self.holders = local_state.holders(|process| self.processes.contains_key(process));
        for (task, holders) in &self.holders {
            let members = holders.iter().flat_map(|process| &self.processes[process]);
            let previous = self.previous.entry(task.clone()).or_default();
            previous.extend(members.map(|index| (Role::Standby, *index)));
        }
    }

    fn holders(&self, task: &Task) -> &[&'a str] {
        self.holders.get(task).map_or(&[], Vec::as_slice)
    }

    /// The member that ran the task.
    fn owner(&self, task: &Task) -> Option<&Assignee<'a>> {
        let (_, index) = self.previous(task).iter().find(|(role, _)| *role == Role::Active)?;
        Some(&self.members[*index])
    }

    /// Gives new members the tasks whose state their process has. They take a running task only up to the quota.
    fn return_tasks(&mut self, tasks: &mut Vec<Task>, quota: usize, extras: &mut usize) {
        for choice in 0..RETURN_CANDIDATES {
            tasks.retain(|task| {
                let limit = quota + usize::from(*extras > 0 && self.owner(task).is_none());
                let process = self.holders(task).get(choice);
                let members = process.into_iter().flat_map(|process| &self.processes[process]);
                let new = members.copied().filter(|index| self.members[*index].is_new);
                let least_loaded = new.min_by_key(|index| self.members[*index].load);
                let Some(index) = least_loaded.filter(|index| self.members[*index].load < limit)
                else {
                    return true;
                };
                *extras -= usize::from(self.members[index].load == quota);
                self.give(index, Role::Active, task);
                false
            });
        }
    }

    fn give(&mut self, index: usize, role: Role, task: &Task) {
        let member = &mut self.members[index];
        self.by_load.remove(&(member.load, member.rank, index));
        member.load += 1;
        self.by_load.insert((member.load, member.rank, index));
        member.target.entry((role, task.0.clone())).or_default().insert(task.1);
        self.copies.entry(task.clone()).or_default().push(index);
    }

    fn previous(&self, task: &Task) -> &[(Role, usize)] {
        self.previous.get(task).map_or(&[], Vec::as_slice)
    }

    fn place_active(&mut self, mut tasks: Vec<Task>) {
        let total = self.copies.len() + tasks.len();
        let quota = total / self.members.len();
        // How many more members may have one task above the quota.
        let mut extras =
            total % self.members.len() - self.members.iter().filter(|one| one.load > quota).count();
        self.return_tasks(&mut tasks, quota, &mut extras);
        // A member with too many tasks keeps those that it had before its restart. The others' instances may return.
        tasks.sort_by_cached_key(|task| {
            self.owner(task).is_none_or(|owner| self.holders(task).first() != Some(&owner.process))
        });
        for only_owner in [true, false] {
            tasks.retain(|task| {
                let previous = self.previous(task).iter();
                let mut candidates: Vec<usize> = previous
                    .filter(|(role, _)| !only_owner || *role == Role::Active)
                    .map(|(_, index)| *index)
                    .collect();
                if !only_owner {
                    for (_, index) in self.previous(task) {
                        candidates.extend(&self.processes[self.members[*index].process]);
                    }
                }
                let limit = quota + usize::from(extras > 0);
                let Some(index) =
                    candidates.into_iter().find(|index| self.members[*index].load < limit)
                else {
                    return true;
                };
                extras -= usize::from(self.members[index].load == quota);
                self.give(index, Role::Active, task);
                false
            });
        }
        // In this order, each subtopology is spread over the members.
        tasks.sort();
        for task in &tasks {
            if let Some(&(_, _, index)) = self.by_load.first() {
                self.give(index, Role::Active, task);
            }
        }
    }

    fn place_standbys(&mut self, tasks: &[Task], replicas: usize) {
        let replicas = replicas.min(self.processes.len() - 1);
        let quota = (self.copies.len() + tasks.len() * replicas).div_ceil(self.members.len());
        for only_previous in [true, false] {
            for task in tasks {
                while self.copies[task].len() <= replicas
                    && let Some((best, overlap)) = self.best_standby(task)
                {
                    let mut previous = self.previous(task).iter().map(|(_, index)| *index);
                    let sticky = previous.find(|index| {
                        self.overlap(task, *index).is_some_and(|own| own <= overlap)
                            && self.members[*index].load < quota.max(self.members[best].load + 1)
                    });
                    if sticky.is_none() && only_previous {
                        break;
                    }
                    self.give(sticky.unwrap_or(best), Role::Standby, task);
                }
            }
        }
    }

    /// The least loaded of the members with the smallest overlap, and that overlap.
    fn best_standby(&self, task: &Task) -> Option<(usize, usize)> {
        let mut best: Option<(usize, usize)> = None;
        let eligible = self
            .by_load
            .iter()
            .filter_map(|&(_, _, index)| Some((index, self.overlap(task, index)?)));
        for (index, overlap) in eligible.take(STANDBY_CANDIDATES) {
            if best.is_none_or(|(_, least)| overlap < least) {
                best = Some((index, overlap));
            }
            if overlap == 0 {
                break;
            }
        }
        best
    }

    /// How many tag values a member shares with the copies of a task, or `None` if its process has a copy.
    fn overlap(&self, task: &Task, index: usize) -> Option<usize> {
        let member = &self.members[index];
        let overlaps = self.copies[task].iter().map(|other| {
            let other = &self.members[*other];
            let shared = member.tags.iter().zip(&other.tags).filter(|(a, b)| a == b);
            (member.process != other.process).then_some(shared.count())
        });
        overlaps.sum()
    }
}
