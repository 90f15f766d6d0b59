//! One run of an active task: it restores its state, processes until its role changes, and commits what is left.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_client::state_reader::ends;
use odeon_kernel::{locks, watch};
use tokio::sync::{mpsc, oneshot};

use super::attempts::Attempts;
use super::consistency::{self, Baseline};
use super::follower::Follower;
use super::processing::{Goal, Processing, Wait};
use super::{Role, Stored, positions, role};
use crate::durable::activity::{Search, Work};
use crate::durable::pending_calls::CallPhase;
use crate::durable::wire::key_text;
use crate::engine::{Engine, Watermark};
use crate::runtime::committer::{Link, Outcome, Request, is_about_a_record};
use crate::runtime::instance::{Instance, until};
use crate::runtime::log_ends::LogEnds;
use crate::runtime::reader::{self, Feed};
use crate::runtime::state::TaskState;
use crate::runtime::{Guarantee, Phase, topic_configs};
use crate::{Error, TaskId};

/// A turn that takes this long is reported.
const STALL: Duration = Duration::from_secs(30);
/// How often a task that is to stop checks whether the running attempts have ended.
const DRAIN_CHECK: Duration = Duration::from_millis(20);

struct Active<'a> {
    stored: &'a Stored,
    instance: &'a Arc<Instance>,
    id: TaskId,
    link: Arc<Link>,
    outcomes: mpsc::UnboundedReceiver<Outcome>,
    /// Outcomes that the next turn applies.
    received: Vec<Outcome>,
    /// Bundles whose outcome has not been received.
    in_flight: usize,
    feed: Feed,
    watermarks: watch::Receiver<Watermark>,
    attempts: &'a mut Attempts,
    /// Gets what durable actors did in a bundle that was rejected.
    rejected: &'a mut Work,
}

/// Runs the task. If the brokers reject a record of durable actors, it starts again to find and fail that one command.
pub(super) async fn run(stored: &Stored, id: TaskId, ownership: u64) -> Result<(), Error> {
    let mut search = Search::default();
    let mut attempts = Attempts::new(&stored.instance, id, ownership);
    loop {
        let mut rejected = Work::default();
        match Box::pin(run_once(
            stored,
            (id, ownership),
            search.clone(),
            &mut rejected,
            &mut attempts,
        ))
        .await
        {
            Err(Error::Rejected(error)) if is_about_a_record(&error) => {
                // The limit of an internal topic may have been lowered. Raising it again ends that cause.
                Box::pin(topic_configs::reconcile(&stored.instance.context)).await?;
                search =
                    search.narrow(&rejected, error.to_string()).ok_or(Error::Rejected(error))?;
            }
            outcome => return outcome,
        }
    }
}

async fn run_once(
    stored: &Stored,
    (id, ownership): (TaskId, u64),
    search: Search,
    rejected: &mut Work,
    attempts: &mut Attempts,
) -> Result<(), Error> {
    let instance = &stored.instance;
    let (mut processing, feed, log_ends) = tokio::select! {
        biased;
        () = instance.until_assignment(|assignment| role(assignment, id) != Role::Active(ownership)) => return Ok(()),
        started = Box::pin(start(stored, id)) => started?,
    };
    instance.report(id, |report| (report.status.phase, report.status.lag) = (Phase::Running, None));
    processing.engine.actors().search = search;
    attempts.attach(processing.engine.actors());
    let (link, outcomes) = Link::new(id, ownership, log_ends);
    let mut active = Active {
        stored,
        instance,
        id,
        link,
        outcomes,
        received: Vec::new(),
        in_flight: 0,
        feed,
        watermarks: instance.watermarks[&id].subscribe(),
        attempts,
        rejected,
    };
    let is_lost = instance.until_assignment(|assignment| {
        assignment.active.get(&id).is_none_or(|one| one.number != ownership)
    });
    tokio::select! {
        biased;
        () = is_lost => Ok(()),
        outcome = async {
            let outcome = active.process(Box::new(processing), ownership).await;
            // What was sealed before a failure is good. It would be dropped if the task ended before its commit.
            while active.in_flight > 0 && active.outcomes.recv().await.is_some_and(|outcome| outcome.is_ok()) {
                active.in_flight -= 1;
            }
            outcome
        } => outcome,
    }
}

/// Restores the state and starts reading the inputs.
///
/// The order matters. Reading the committed offsets waits for a previous owner's open transaction, and that owner can
/// commit no other, because the group has a new generation. So the changelogs' ends, read afterwards, are final.
async fn start(stored: &Stored, id: TaskId) -> Result<(Processing, Feed, LogEnds), Error> {
    let instance = &stored.instance;
    let (topology, counts) = (&instance.context.topology, &instance.layout.counts);
    let description = topology.description();
    stored.set_readable(false);
    let (reply, barrier) = oneshot::channel();
    instance.committer.send(Request::Barrier(reply));
    barrier.await.map_err(|_| Error::Runtime("the committer has stopped".to_owned()))?;

    let mut found = Box::pin(positions::find(instance, id)).await?;
    let mut baseline = Baseline::default();
    if instance.is_stateful(id) {
        Follower::start(stored).await?.catch_up().await?;
        if instance.config().guarantee == Guarantee::ExactlyOnce {
            baseline = Box::pin(consistency::establish(stored, id, &found)).await?;
        }
    }
    if let (Some(offset), [(_, _, position)]) = (baseline.position, &mut found.sources[..]) {
        *position = offset;
    }
    until(&instance.global_lag, |lag| *lag == 0).await;

    let sources = &description.sub_topologies[id.sub_topology].sources;
    let (mut positions, mut offsets) = (vec![None; sources.len()], Vec::new());
    for (index, _, offset) in &found.sources {
        positions[*index] = Some(*offset);
        offsets.push((sources[*index], *offset));
    }
    let commands_end = match &found.sources[..] {
        [(_, commands, _)] if !topology.services.is_empty() => {
            let partitions = std::slice::from_ref(commands);
            Some(Box::pin(ends(&instance.context.client, partitions)).await?[commands])
        }
        _ => None,
    };
    let mut config = instance.config().engine.clone();
    config.bundle_bytes = instance.budget.bundle(instance.assignment.borrow().active.len());
    config.cache_bytes = cache_bytes(instance);
    let metadata = found.metadata.iter().map(String::as_str);
    let mut engine = Engine::new(topology, id, counts, metadata, config);
    if let Some(end) = commands_end {
        engine.actors().calls.start_at(end);
    }
    if let Some((requests, fork)) = baseline.fork {
        engine.set_last_command(requests, fork.last);
    }
    if baseline.must_commit {
        engine.commit_positions();
    }
    engine.expect_watermarks();
    engine.hold_time(topology.upstream(id.sub_topology, counts).holds_time);
    instance.report(id, |report| report.has_misplaced_keys = engine.has_misplaced_keys());
    stored.set_readable(true);
    locks::write(&stored.spec.view).set_input_offsets(&offsets);
    Ok((
        Processing::new(engine, &positions, found.must_commit),
        reader::subscribe(&instance.reader, found.sources),
        baseline.ends,
    ))
}

fn cache_bytes(instance: &Instance) -> usize {
    if instance.config().cache { instance.budget.cache(instance.local_stateful_tasks()) } else { 0 }
}

impl Active<'_> {
    /// The next multiple of the commit interval. All tasks seal then, so that they share a transaction.
    fn next_commit(&self) -> Duration {
        let (now, interval) =
            (self.now().as_nanos(), self.instance.config().commit_interval.as_nanos());
        Duration::from_nanos(u64::try_from((now / interval + 1) * interval).unwrap_or(u64::MAX))
    }

    fn now(&self) -> Duration {
        self.instance.context.seams.clock.monotonic()
    }

    async fn process(
        &mut self,
        mut processing: Box<Processing>,
        ownership: u64,
    ) -> Result<(), Error> {
        let (instance, id) = (self.instance, self.id);
        let (mut commit_at, mut drain_until) = (None, None);
        loop {
            let phase = &mut processing.engine.actors().calls.phase;
            if drain_until.is_none()
                && role(&instance.assignment.borrow(), id) != Role::Active(ownership)
            {
                drain_until = Some(self.now().saturating_add(instance.config().stop_timeout / 3));
                *phase = CallPhase::Draining;
            }
            if drain_until.is_some_and(|end| self.now() >= end || !self.attempts.is_draining()) {
                self.attempts.drop_all();
                *phase = CallPhase::Stopped;
            }
            let is_finishing = *phase == CallPhase::Stopped;
            let until_check = (*phase == CallPhase::Draining).then_some(DRAIN_CHECK);
            let goal = match commit_at {
                _ if is_finishing => Goal::Finish,
                Some(at) if at <= self.now() => Goal::Commit,
                _ => Goal::Process,
            };
            while let Ok(updates) = self.feed.try_recv() {
                processing.receive(updates);
            }
            let wait;
            (processing, wait) = self.turn(processing, goal).await?;
            commit_at = match commit_at {
                _ if processing.is_clean() => None,
                None => Some(self.next_commit()),
                pending => pending,
            };
            if is_finishing && processing.is_clean() && processing.sealed.is_empty() {
                return Ok(());
            }
            if wait == Wait::Nothing && !is_finishing {
                continue;
            }
            let until_wakeup = processing
                .engine
                .next_wakeup()
                .filter(|_| wait == Wait::Calls || wait == Wait::Input);
            let until_wakeup = until_wakeup
                .map(|at| Duration::from_millis((at - instance.now_ms()).max(1).cast_unsigned()));
            // A commit that is overdue waits for an outcome or for calls, not for time.
            let until_commit =
                commit_at.filter(|_| goal == Goal::Process).map(|at| at.saturating_sub(self.now()));
            let pause = [until_wakeup, until_commit, until_check]
                .into_iter()
                .flatten()
                .fold(instance.config().checkpoint_interval, Duration::min);
            let role_changed = instance
                .until_assignment(|assignment| role(assignment, id) != Role::Active(ownership));
            let mut watermarks = self.watermarks.clone();
            let Processing { engine, .. } = &mut *processing;
            let mut ended_attempt = None;
            let updates = tokio::select! {
                biased;
                Some(outcome) = self.outcomes.recv() => {
                    self.note(outcome);
                    None
                }
                updates = reader::next(&mut self.feed), if wait == Wait::Input => Some(updates?),
                () = poll_fn(|context| engine.poll_calls(context)), if wait != Wait::Commit => None,
                Some(ended) = self.attempts.ended.recv() => {
                    ended_attempt = Some(ended);
                    None
                }
                Ok(()) = watermarks.changed() => None,
                () = role_changed, if drain_until.is_none() => None,
                () = instance.sleep(pause) => None,
            };
            processing.receive(updates.unwrap_or_default());
            self.attempts.deliver(ended_attempt, processing.engine.actors());
        }
    }

    fn note(&mut self, outcome: Outcome) {
        // After a rejection, the committer drops the later bundles.
        self.in_flight = if outcome.is_ok() { self.in_flight - 1 } else { 0 };
        self.received.push(outcome);
    }

    /// Applies the bundles that were committed, lets the engine work, and submits the bundle that it sealed.
    async fn turn(
        &mut self,
        mut processing: Box<Processing>,
        goal: Goal,
    ) -> Result<(Box<Processing>, Wait), Error> {
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.note(outcome);
        }
        if matches!(self.watermarks.has_changed(), Ok(true)) {
            let watermark = self.watermarks.borrow_and_update().clone();
            processing.engine.push_watermark(watermark);
        }
        let mut committed = Vec::new();
        for outcome in self.received.drain(..) {
            let Some(bundle) = processing.sealed.pop_front() else {
                continue;
            };
            let ends = outcome.inspect_err(|_| self.rejected.clone_from(&bundle.actors));
            let ends = ends.map_err(Error::Rejected)?;
            self.attempts.apply(&bundle.actors);
            committed.push((bundle, ends));
        }
        let actors = processing.engine.actors();
        self.attempts.deliver(None, actors);
        let current = Arc::clone(&actors.current);
        self.instance.report(self.id, |report| {
            report.has_attempts = self.attempts.is_busy();
            for (bundle, _) in &committed {
                report.status.counters.add(&bundle.counters);
                if bundle.counters.processed > 0 {
                    (report.strikes, report.status.error) = (0, None);
                }
            }
        });
        processing.engine.set_cache_bytes(cache_bytes(self.instance));
        let (instance, view, limit) = (
            Arc::clone(self.instance),
            Arc::clone(&self.stored.spec.view),
            self.stored.changes_limit(),
        );
        let work = move |state: &mut TaskState, now| {
            for (bundle, ends) in committed {
                state.apply(&bundle, &ends);
                state.mark_complete(now);
            }
            for (partition, offset) in state.take_expired(now) {
                if instance.layout.config(&partition.topic).is_purged {
                    locks::lock(&instance.purgeable).insert(partition, offset);
                }
            }
            state.checkpoint_if_due(limit, instance.config().checkpoint_interval, now)?;
            let turn = processing.turn(
                goal,
                &locks::read(&view),
                &instance.global.view,
                &instance.context.seams.clock,
            )?;
            Ok((processing, turn))
        };
        let (mut processing, (wait, bundle)) = tokio::select! {
            biased;
            done = self.stored.with(work) => done?,
            never = report_stall(self.instance, self.id, &current) => match never {},
        };
        if let Some(bundle) = bundle {
            self.in_flight += 1;
            self.instance.committer.send(Request::Commit(Arc::clone(&self.link), bundle));
        }
        self.instance.report(self.id, |report| {
            report.status.lag = processing.lag();
            report.held_time = processing.engine.held_time();
            report.has_misplaced_keys = processing.engine.has_misplaced_keys();
            report.status.stream_time = processing.engine.stream_time();
            report.status.held_until = processing.engine.held_until();
            report.status.stalled = None;
            let actors = processing.engine.actors();
            report.status.problems = actors.problems(self.instance.now_ms());
            report.status.held_commands = actors.counts.held;
            report.status.pending_calls = actors.counts.calls;
        });
        Ok((processing, wait))
    }
}

/// Reports a turn for as long as it lasts. A thread cannot be interrupted, so only the process's end stops it.
async fn report_stall(
    instance: &Instance,
    id: TaskId,
    current: &Mutex<Option<Bytes>>,
) -> Infallible {
    let mut time = Duration::ZERO;
    loop {
        instance.sleep(STALL).await;
        time += STALL;
        let key = locks::lock(current).as_deref().map(key_text);
        tracing::error!(
            application = instance.application(),
            task = %id,
            actor = key,
            seconds = time.as_secs(),
            "a handler, a function or the state file has not returned, and blocks its whole task"
        );
        instance.report(id, |report| report.status.stalled = Some((time, key)));
    }
}
