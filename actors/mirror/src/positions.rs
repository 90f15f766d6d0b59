//! Copies the positions of groups and connectors, in rounds, and only after the records that precede them.
//!
//! An application writes its output before it stores its position. A round therefore reads the positions, then the
//! ends of all topics, and writes the positions when every copy is stable up to that end. After a failover,
//! applications repeat work, and the state that they keep in topics can be ahead of their positions.
//!
//! A topic that needs an operator is left out of that rule, and holds back only the positions known to depend on it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use odeon_client::{ClientError, Cluster, Isolation, OffsetSpec};
use odeon_kernel::Backoff;
use odeon_kernel::clock::timeout;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::mirror::{MirrorAppend, MirrorProblem, MirrorState};
use odeon_model::{Offset, TopicPartition};

use crate::access::{LOSS_REMEDY, LossWatch};
use crate::comparison::Findings;
use crate::copier::Copier;
use crate::progress::{Area, Progress, request_problem};
use crate::target::{Append, partition_count, partitions};
use crate::{Mirror, MirrorError, MirroredTopic, Offsets, problem, promote};

pub(crate) mod coordinators;
mod deletion;
pub(crate) mod fence;
pub(crate) mod group_copy;
pub(crate) mod groups;
mod log_starts;
pub(crate) mod mismatch;
pub(crate) mod requests;
pub(crate) mod transitions;

use coordinators::Group;
use deletion::Deletions;
use group_copy::{Bounds, Owner, failure};
use groups::Groups;
use mismatch::{Mismatch, find, mismatches};
use requests::concurrently;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long a round waits for a new partition to get its copy, or for a position topic, before it starts again.
const COPY_TIMEOUT: Duration = Duration::from_secs(45);

/// Why a round was given up.
struct Abandoned(MirrorProblem);

impl<E: Into<MirrorError>> From<E> for Abandoned {
    fn from(error: E) -> Self {
        let remedy = "if this lasts, check both clusters, and the mirror's rights in them";
        Self(problem(None, error.into(), remedy))
    }
}

/// What a round has read at the source.
struct Noted {
    source: Arc<Cluster>,
    groups: Vec<Group>,
    bounds: Bounds,
    /// The topics whose records do not arrive until an operator acts. They are not in `bounds`.
    stopped: BTreeSet<String>,
}

struct Rounds {
    mirror: Mirror,
    copier: Copier,
    progress: Progress,
    groups: Groups,
    /// The position topics, as they were known when the round began.
    held: BTreeSet<String>,
    deletions: Deletions,
    losses: LossWatch<String>,
}

/// Copies positions and log starts. Never returns.
pub(crate) async fn run(mirror: Mirror, copier: Copier, progress: Progress) {
    let starts = Box::pin(log_starts::run(mirror.clone(), copier.clone(), progress.clone()));
    join(starts, Box::pin(run_rounds(mirror, copier, progress))).await;
}

/// Starts a round every five seconds, unless one is unfinished.
async fn run_rounds(mirror: Mirror, copier: Copier, progress: Progress) {
    let clock = mirror.clock().clone();
    let mut rounds = Rounds {
        groups: Groups::new(&mirror),
        held: BTreeSet::new(),
        deletions: Deletions::default(),
        losses: LossWatch::default(),
        mirror,
        copier,
        progress,
    };
    loop {
        rounds.held = rounds.progress.position_topics();
        let next = clock.monotonic() + INTERVAL;
        let began_ms = clock.now_ms();
        let mut problems = Vec::new();
        let result = Box::pin(rounds.round(&mut problems)).await;
        match result {
            Ok(groups) => rounds.progress.finish_round(began_ms, groups),
            Err(_) if rounds.is_outdated() => continue,
            Err(Abandoned(cause)) => rounds.progress.hold_round(Some(cause)),
        }
        rounds.progress.set_problems(Area::Positions, problems);
        clock.sleep(next.saturating_sub(clock.monotonic())).await;
    }
}

impl Mirror {
    pub(crate) async fn source_offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<Offsets, ClientError> {
        self.source.offsets(partitions, spec, Isolation::ReadUncommitted).await
    }

    pub(crate) fn holds_positions(&self, partition: &TopicPartition) -> bool {
        self.config.position_topics.contains(&*partition.topic)
    }
}

impl Rounds {
    fn holds_positions(&self, partition: &TopicPartition) -> bool {
        self.held.contains(&*partition.topic)
    }

    /// Whether the copier has found a position topic whose end the round has not read in time.
    fn is_outdated(&self) -> bool {
        !self.progress.position_topics().is_subset(&self.held)
    }

    /// Returns the number of groups that are being copied.
    async fn round(&mut self, problems: &mut Vec<MirrorProblem>) -> Result<usize, Abandoned> {
        let copies = self.mirror.copies().await?;
        match promote::grown_sources(&self.mirror, &copies).await {
            Ok(grown) => problems.extend(grown),
            Err(error) => {
                problems.push(request_problem(None, "check the sources of promoted topics", &error))
            }
        }
        let mut noted = self.note(&copies).await?;
        if let Err(error) = self.groups.read_topics(&mut noted.groups).await {
            problems.push(request_problem(None, "find the topics that a group reads", &error));
        }
        let mut unmatched = Findings::new(&self.mirror.config);
        unmatched.check_topic_names(&noted.source, &copies);
        problems.extend(unmatched.problems);
        let copies = if is_planted(Bug::PositionsBeforeRecords) {
            copies
        } else {
            self.wait_for_records(&noted).await?
        };
        let Noted { groups, mut bounds, stopped, .. } = noted;
        let state =
            |partition: &TopicPartition| find(&copies, &partition.topic).map(|copy| copy.state);
        bounds.ends.retain(|partition, _| state(partition).is_some_and(MirrorState::is_read_only));

        let mut ends = bounds.ends.clone();
        ends.retain(|one, _| self.holds_positions(one) && state(one) == Some(MirrorState::Copying));
        if let Some(topic) = stopped.first()
            && let Some(held) = ends.keys().next()
        {
            let cause = format!(
                "position topics such as '{}' are not copied, because a connector may write to topic '{topic}'",
                held.topic
            );
            problems.push(problem(
                None,
                cause,
                "solve that topic's problem, or add it to topics.exclude",
            ));
            ends.clear();
        }
        let copied =
            timeout(&**self.mirror.clock(), COPY_TIMEOUT, self.copier.copy_up_to(&ends)).await;
        copied.map_err(|_| {
            MirrorError::Rejected("a position topic is not copied yet".to_owned())
        })??;
        // Groups come last, because their output can be in a topic that only looks like Connect's.
        let count =
            Box::pin(self.copy_groups(groups, &copies, &bounds, &stopped, problems)).await?;
        if let Some(assigned) = self.copier.assignments() {
            bounds.starts.retain(|one, _| ends.contains_key(one));
            Box::pin(log_starts::raise(&self.mirror, &assigned, bounds.starts)).await?;
        }
        Ok(count)
    }

    /// Returns the number of copied groups.
    async fn copy_groups(
        &mut self,
        groups: Vec<Group>,
        topics: &[MirroredTopic],
        bounds: &Bounds,
        stopped: &BTreeSet<String>,
        problems: &mut Vec<MirrorProblem>,
    ) -> Result<usize, ClientError> {
        let Mirror { source, target, config, .. } = &self.mirror;
        let mirrored = target.groups(config).await?;
        let mut orphans = mirrored.clone();
        orphans.retain(|one| {
            one.state == MirrorState::Promoted
                && one.source == source.id
                && groups.binary_search_by(|group| group.id.cmp(&one.id)).is_err()
        });
        let mut copies = self.groups.pair(groups, &mirrored).await?;
        copies.retain_mut(|copy| copy.plan(bounds, &source.id, config.take_over));
        let mut deleted = self.deletions.due(&copies, bounds, self.mirror.clock().monotonic());
        copies.retain(|copy| !deleted.contains(&copy.source.id));
        problems.extend(copies.iter().filter_map(|copy| copy.problem.clone()));
        copies.retain(|copy| copy.is_ours() && copy.owner != Owner::Mirror(MirrorState::Sealed));
        let count = copies.len();

        let mut losing = deleted.clone();
        losing.extend(
            copies.iter().filter(|copy| copy.goes_back()).map(|copy| copy.source.id.clone()),
        );
        let loss = Box::pin(self.losses.update(&self.mirror, topics, losing)).await;
        if let Some(cause) = loss {
            deleted.retain(|id| !self.losses.holds(id));
            copies.retain(|copy| !self.losses.holds(&copy.source.id));
            let cause = format!("offsets that the source lacks are kept, because {cause}");
            problems.push(problem(None, cause, LOSS_REMEDY));
        }
        copies.retain(|copy| {
            !stopped.iter().any(|topic| is_streams_topic_of(&copy.source.id, topic))
        });
        let mut results = self.groups.copy(&copies).await;
        // During a hand-over, the command decides about the groups.
        if topics.iter().all(|topic| topic.state != MirrorState::Sealed) {
            let removals =
                Vec::from_iter(deleted.iter().map(|id| deletion::remove(&target.endpoint, id)));
            results.extend(concurrently(removals).await);
        }
        // An interrupted removal leaves the state of a group that neither cluster has.
        if !orphans.is_empty() && topics.iter().any(|topic| topic.state == MirrorState::Copying) {
            let listed = self.groups.target.list().await?;
            for one in orphans.iter().filter(|one| !listed.contains_key(&one.id)) {
                results.push(deletion::unset_state(&target.endpoint, &one.id).await);
            }
        }
        problems.extend(results.iter().filter_map(|result| result.as_ref().err().map(failure)));
        Ok(count)
    }

    async fn note(&self, copies: &[MirroredTopic]) -> Result<Noted, Abandoned> {
        let mirror = &self.mirror;
        let source = mirror.source.cluster().await?;
        let stopped = self.stopped_topics(&source, copies);
        let mut all = self.selected_partitions(&source, copies, &stopped);
        let starts = mirror.source_offsets(&all, OffsetSpec::Earliest).await?;
        let mirrored = mirror.target.groups(&mirror.config).await?;
        let groups = self.groups.read(&mirrored, false).await?;
        all.retain(|one| self.holds_positions(one));
        let mut ends = mirror.source_offsets(&all, OffsetSpec::Latest).await?;

        // The positions may depend on a topic that is newer than the first list.
        let source = mirror.source.cluster().await?;
        let found = mismatches(&source, copies, |name| {
            mirror.config.selects_topic(name) && !stopped.contains(name)
        });
        if let Some((topic, mismatch)) = found.iter().find(|(_, one)| *one == Mismatch::Invisible) {
            return Err(Abandoned(mismatch.problem(topic)));
        }
        let mut others = self.selected_partitions(&source, copies, &stopped);
        others.retain(|one| !self.holds_positions(one));
        ends.extend(mirror.source_offsets(&others, OffsetSpec::Latest).await?);
        let bounds = Bounds { starts, ends };
        Ok(Noted { source, groups, bounds, stopped })
    }

    /// The source's topics whose copies are stopped, or that the copier has long been unable to create or describe.
    fn stopped_topics(&self, source: &Cluster, copies: &[MirroredTopic]) -> BTreeSet<String> {
        let report = self.progress.report();
        let lasting = report
            .problems
            .iter()
            .filter(|one| report.time_ms - one.since_ms > COPY_TIMEOUT.as_millis() as i64);
        let lasting = BTreeSet::from_iter(lasting.filter_map(|one| one.topic.as_ref()));
        let mut found = mismatches(source, copies, |name| self.mirror.config.selects_topic(name));
        found.retain(|(topic, mismatch)| match mismatch {
            Mismatch::Stopped => true,
            Mismatch::Deleted => false,
            _ => lasting.contains(topic),
        });
        found.into_iter().map(|(topic, _)| topic).collect()
    }

    /// The source's partitions that have or need a copy.
    fn selected_partitions(
        &self,
        source: &Cluster,
        copies: &[MirroredTopic],
        stopped: &BTreeSet<String>,
    ) -> Vec<TopicPartition> {
        let topics = source.topics().into_iter().filter(|topic| {
            let is_promoted =
                find(copies, &topic.name).is_some_and(|copy| !copy.state.is_read_only());
            self.mirror.config.selects_topic(&topic.name)
                && !is_promoted
                && !stopped.contains(&*topic.name)
        });
        topics.flat_map(|topic| partitions(&topic.name, partition_count(&topic))).collect()
    }

    /// Waits until each copy's last stable offset has reached the noted end, and returns the copies as they are then.
    async fn wait_for_records(&self, noted: &Noted) -> Result<Vec<MirroredTopic>, Abandoned> {
        let (mirror, clock) = (&self.mirror, self.mirror.clock());
        let started = clock.monotonic();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        loop {
            if self.is_outdated() {
                return Err(MirrorError::Rejected("a position topic is new".to_owned()).into());
            }
            let waited = clock.monotonic().saturating_sub(started);
            let copies = mirror.copies().await?;
            let is_noted = |name: &str| {
                mirror.config.selects_topic(name)
                    && noted.source.topic(name).is_some()
                    && !noted.stopped.contains(name)
            };
            let mut found = mismatches(&noted.source, &copies, is_noted);
            found.retain(|(_, mismatch)| *mismatch != Mismatch::MorePartitions);
            if let Some((topic, mismatch)) = found.first() {
                if !mismatch.is_transient() || waited > COPY_TIMEOUT {
                    return Err(Abandoned(mismatch.problem(topic)));
                }
                self.progress.hold_round(Some(mismatch.problem(topic)));
            } else {
                match self.first_unstable(&copies, &noted.bounds.ends).await? {
                    None => return Ok(copies),
                    Some((partition, end)) if waited > INTERVAL => {
                        self.report_wait(partition, end).await?
                    }
                    Some(_) => {}
                }
            }
            clock.sleep(backoff.next_delay()).await;
        }
    }

    async fn first_unstable(
        &self,
        copies: &[MirroredTopic],
        ends: &Offsets,
    ) -> Result<Option<(TopicPartition, Offset)>, ClientError> {
        let mut ends = ends.clone();
        ends.retain(|one, _| {
            !self.holds_positions(one)
                && find(copies, &one.topic).is_some_and(|copy| copy.state.is_read_only())
        });
        let partitions = Vec::from_iter(ends.keys().cloned());
        let target = &self.mirror.target.endpoint;
        let stable =
            target.offsets(&partitions, OffsetSpec::Latest, Isolation::ReadCommitted).await?;
        Ok(ends.into_iter().find(|(partition, end)| stable.get(partition) < Some(end)))
    }

    /// Reports why a partition holds the round back. Fails if the source has lost the noted `end`.
    async fn report_wait(&self, partition: TopicPartition, end: Offset) -> Result<(), Abandoned> {
        let one = [partition];
        let [partition] = &one;
        let at_source = self.mirror.source_offsets(&one, OffsetSpec::Latest).await?;
        if at_source.get(partition) < Some(&end) {
            return Err(
                MirrorError::Rejected(format!("the source has truncated {partition}")).into()
            );
        }
        let target = &self.mirror.target.endpoint;
        let copied = target.offsets(&one, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
        let (cause, remedy) = if copied.get(partition) < Some(&end) {
            ("is still being copied", "wait, or add the topic to topics.exclude")
        } else {
            let remedy = "if it hangs, abort it at the source, or add the topic to topics.exclude";
            ("has an open transaction", remedy)
        };
        let held = problem(Some(&partition.topic), format!("{partition} {cause}"), remedy);
        self.progress.hold_round(Some(held));
        Ok(())
    }
}

/// Whether Kafka Streams would give this name to an internal topic of the application `group`.
fn is_streams_topic_of(group: &str, topic: &str) -> bool {
    let rest = topic.strip_prefix(group).filter(|rest| rest.starts_with('-'));
    rest.is_some_and(|rest| {
        ["-changelog", "-repartition", "-topic"].iter().any(|end| rest.ends_with(end))
    })
}

/// Returns writes without records, which confirm the `state` of `copies` and raise their log starts.
pub(crate) fn log_start_appends(
    copies: &[MirroredTopic],
    starts: &Offsets,
    state: MirrorState,
) -> Vec<Append> {
    let appends = starts.iter().filter_map(|(partition, start)| {
        let probe = MirrorAppend::probe(state, find(copies, &partition.topic)?.source.clone());
        Some(Append {
            partition: partition.clone(),
            tag: MirrorAppend { log_start: *start, ..probe },
            batches: Bytes::new(),
        })
    });
    appends.collect()
}
