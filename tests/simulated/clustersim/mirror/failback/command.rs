//! Runs `failback` as a dry run, without consent, and then with a kill at every step.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join;
use odeon_kernel::Clock;
use odeon_mirror::failback::{Failback, Options, Step, failback};
use odeon_mirror::{MirrorConfig, MirrorError};
use tokio::sync::mpsc;

use super::{AUDIT, SECOND, TOPICS, World};
use crate::clustersim::random::Choose;
use crate::mirrorsim::{Process, RECOVERY};

/// How long after the restart of a node the command may fail. At any other time, it must succeed.
const UNSTABLE: Duration = Duration::from_secs(30);

enum Event {
    Progress(Step, String),
    End(Box<Result<Failback, MirrorError>>),
}

/// A running command. Dropping it kills it.
struct Command {
    _process: Process,
    events: mpsc::UnboundedReceiver<Event>,
}

/// What the runs of one failback have achieved.
#[derive(Default)]
struct Progress {
    /// The steps at whose start the command was killed.
    killed_at: BTreeSet<Step>,
    is_done: bool,
    may_fail_until: Duration,
}

impl World {
    fn start(&self, config: &MirrorConfig, execute: bool) -> Command {
        self.note(&format!("failback starts: execute {execute}, accept {:?}", config.accepted));
        let (config, (sender, events)) = (config.clone(), mpsc::unbounded_channel());
        let process = self.pair.spawn("failback", async move |clients| {
            let options = Options { execute, wait: Some(RECOVERY), keep_primary: false };
            let report = |step: Step, detail: &str| {
                let _ = sender.send(Event::Progress(step, detail.to_owned()));
            };
            let result = match Box::pin(clients.mirror(config)).await {
                Ok(mirror) => Box::pin(failback(&mirror, &options, &report)).await,
                Err(error) => Err(error),
            };
            let _ = sender.send(Event::End(Box::new(result)));
        });
        Command { _process: process, events }
    }

    /// Cancel safe.
    async fn next_event(&self, command: &mut Command) -> Event {
        let event = command.events.recv().await.expect("the command does not panic");
        self.note(&match &event {
            Event::Progress(step, detail) => format!("  {step:?}: {detail}"),
            Event::End(result) => format!("  {result:?}"),
        });
        event
    }

    async fn run_to_end(&self, config: &MirrorConfig, execute: bool) -> Failback {
        let mut command = self.start(config, execute);
        loop {
            if let Event::End(result) = self.next_event(&mut command).await {
                return (*result).expect("the command gives a result");
            }
        }
    }

    /// Returns the configuration that accepts what the dry run names. Nothing may change without it.
    pub(super) async fn obtain_consent(&self) -> MirrorConfig {
        let before = Box::pin(self.snapshot()).await;
        let plan = self.run_to_end(&self.config, false).await;
        Box::pin(self.check_unchanged(&before, "the dry run")).await;
        assert!(!plan.is_done, "the dry run finds nothing to do");
        for name in &plan.accept {
            let topic = name.strip_prefix("diverged:");
            assert!(topic.is_some_and(|topic| topic != AUDIT.0), "the dry run asks for {name}");
        }
        let mut config = self.config.clone();
        config.accepted.extend(plan.accept.iter().cloned());
        if let Some(withheld) = self.rng.any(&plan.accept) {
            let mut partial = config.clone();
            partial.accepted.remove(&withheld);
            let result = self.run_to_end(&partial, true).await;
            let is_rejected = !result.is_done && !result.obstacles.is_empty();
            assert!(is_rejected && result.accept.contains(&withheld), "{withheld} is not required");
            Box::pin(self.check_unchanged(&before, "a command without consent")).await;
        }
        config
    }

    /// Takes the whole way back. The applications leave the standby, and return to the primary, when it says so.
    pub(super) async fn fail_back(&self, config: &MirrorConfig) {
        let (primary, standby) = (&self.pair.source, &self.pair.target);
        let id = |name: &str| primary.newest_image().unwrap().topic(name).map(|topic| topic.id);
        let ids = TOPICS.map(id);
        let (mut progress, must_move) = (Progress::default(), AtomicBool::new(false));
        let applications = Box::pin(async {
            while !must_move.load(Ordering::Relaxed) {
                Box::pin(self.work(standby, 1)).await;
                self.pause(3_000).await;
            }
        });
        let command = Box::pin(async {
            self.advance(config, &mut progress, Some(Step::Move)).await;
            must_move.store(true, Ordering::Relaxed);
        });
        join(applications, command).await;
        self.note("the applications have left the standby");
        self.advance(config, &mut progress, Some(Step::Follow)).await;
        if self.rng.one_in(2) {
            self.note("the applications work at the primary");
            Box::pin(self.check_position()).await;
            Box::pin(self.work(primary, 1)).await;
        }
        self.advance(config, &mut progress, None).await;
        assert_eq!(Vec::from_iter(progress.killed_at), Step::ALL, "a step had no kill");
        for (name, before) in TOPICS.into_iter().zip(ids) {
            let has_consent = config.accepted.contains(&format!("diverged:{name}"));
            assert!(has_consent || id(name) == before, "{name} was replaced without consent");
        }
    }

    /// Repeats the command until it has been killed at the start of `goal`, or is done.
    async fn advance(&self, config: &MirrorConfig, progress: &mut Progress, goal: Option<Step>) {
        while !progress.is_done && goal.is_none_or(|goal| progress.killed_at.last() < Some(&goal)) {
            let restarts = self.rng.one_in(30);
            if restarts {
                progress.may_fail_until = self.clock.monotonic() + UNSTABLE;
            }
            let fault = Box::pin(async {
                if restarts {
                    Box::pin(self.restart_node()).await;
                }
            });
            join(Box::pin(self.attempt(config, progress)), fault).await;
            if progress.killed_at.contains(&Step::Save) {
                self.check_one_writer();
            }
        }
    }

    /// Kills the command when it begins a step that no earlier run began, or at a random moment of the step before.
    async fn attempt(&self, config: &MirrorConfig, progress: &mut Progress) {
        let (current, mut has_resumed) = (progress.killed_at.last().copied(), false);
        let mut moment = Box::pin(self.random_moment(current));
        let mut command = self.start(config, true);
        loop {
            let event = tokio::select! {
                biased;
                event = self.next_event(&mut command) => event,
                () = &mut moment, if has_resumed => {
                    self.ledger().counts.gave_up += 1;
                    return self.note("  killed within the step");
                }
            };
            match event {
                Event::Progress(step, _) if Some(step) > current => {
                    progress.killed_at.insert(step);
                    return self.note("  killed at the start of the step");
                }
                Event::Progress(step, _) => has_resumed |= Some(step) == current,
                Event::End(result) => {
                    progress.is_done = matches!(&*result, Ok(result) if result.is_done);
                    if !progress.is_done {
                        let may_fail = self.clock.monotonic() < progress.may_fail_until;
                        assert!(may_fail, "the command fails without a fault: {result:?}");
                        self.clock.sleep(2 * SECOND).await;
                    }
                    return;
                }
            }
        }
    }

    /// Waits for a random time, for a few changes of the clusters' metadata, or indefinitely.
    async fn random_moment(&self, step: Option<Step>) {
        // Each kill costs another run, so most go to the steps with many intermediate states.
        let percent = match step {
            Some(Step::Save) => 70,
            Some(Step::Fence | Step::Promote | Step::Follow) => 50,
            _ => 20,
        };
        if self.rng.below(100) >= percent {
            return pending().await;
        }
        if self.rng.one_in(3) {
            return self.pause(self.rng.one_of(&[30, 300, 3_000])).await;
        }
        let clusters = [&self.pair.source, &self.pair.target];
        let positions =
            || clusters.map(|one| one.newest_image().map(|image| image.position().index));
        for _ in 0..=self.rng.below(8) {
            let before = positions();
            while positions() == before {
                self.clock.sleep(Duration::from_millis(4)).await;
            }
        }
        self.pause(self.rng.one_of(&[1, 40])).await;
    }

    async fn restart_node(&self) {
        self.pause(1_000).await;
        let (name, cluster) = self.rng.one_of(&self.clusters());
        let victim = self.rng.one_of(&cluster.running());
        self.note(&format!("node {victim} of the {name} is killed"));
        cluster.kill(victim);
        self.pause(1_500).await;
        Box::pin(cluster.restart(victim)).await;
        self.ledger().counts.restarts += 1;
    }
}
