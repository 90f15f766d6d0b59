//! A task in one epoch: what outlasts its actor's restarts, and what `Membership` reads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use odeon_kernel::locks::lock;
use odeon_kernel::{Isolated, Stall, StallKind};

use super::policy::Policy;
use super::state::{Retries, State};
use crate::api::Report;
use crate::control::{ConnectorRecord, TaskId, TaskStatus};
use crate::limits::MAX_TRACKED_TOPICS;
use crate::shared::Shared;

static FAILING: StallKind = StallKind {
    symptom: "cannot run a connector's task",
    remedy: "Repair the cause. A task that has given up then needs `odeon connector restart`. Or stop the connector \
             with `odeon connector stop`.",
};

static INCOMPLETE: StallKind = StallKind {
    symptom: "runs a connector that cannot deliver all of its data",
    remedy: "`odeon connector describe` lists each problem with its remedy.",
};

pub(crate) struct Task {
    pub(crate) id: TaskId,
    pub(crate) epoch: i64,
    pub(super) record: Arc<ConnectorRecord>,
    pub(super) worker: Arc<Shared>,
    /// Only the actor changes it.
    pub(super) state: Mutex<State>,
    /// A sink's run holds it from its start to its end.
    pub(super) policy: tokio::sync::Mutex<Policy>,
    /// Threads of earlier runs that may still be running.
    pub(super) threads: Mutex<Vec<Isolated>>,
    /// What the connector reports through its `TaskContext`.
    pub(super) report: Arc<Mutex<Report>>,
    /// Notifies `Membership` that the state has changed.
    pub(super) notify: Box<dyn Fn() + Send + Sync>,
    topics: Mutex<BTreeSet<Arc<str>>>,
    stalls: Mutex<[Stall; 2]>,
}

impl Task {
    pub(crate) fn new(
        id: TaskId,
        epoch: i64,
        record: Arc<ConnectorRecord>,
        worker: Arc<Shared>,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Self> {
        let retries = Retries::of(&record.config);
        Arc::new(Self {
            state: State::new(epoch, retries).into(),
            policy: Policy::new(retries).into(),
            threads: Mutex::default(),
            report: Arc::default(),
            notify: Box::new(notify),
            topics: Mutex::default(),
            stalls: Mutex::new([&FAILING, &INCOMPLETE].map(|kind| worker.stalls.track(kind))),
            id,
            epoch,
            record,
            worker,
        })
    }

    /// The actor's name in the supervision tree.
    pub(crate) fn actor_name(&self) -> String {
        format!("ConnectorWorker {}", self.id)
    }

    pub(crate) fn status(&self) -> TaskStatus {
        let report = lock(&self.report).clone();
        lock(&self.state).status_with(report)
    }

    /// Passes the task's error and problems to the node's health, which needs no right to describe the connector.
    pub(crate) fn publish_problems(&self) {
        let [failing, incomplete] = &mut *lock(&self.stalls);
        let show = |stall: &mut Stall, cause: Option<&str>, public: &str| match cause {
            Some(_) if self.worker.host.authorization().is_some() => stall.fail(&self.id, public),
            Some(cause) => stall.fail(&self.id, cause),
            None => stall.clear(),
        };
        let problems = self.status().counters.report.summary();
        show(incomplete, problems.as_deref(), "its status has problems");
        show(failing, lock(&self.state).failure(), "`odeon connector describe` shows the error");
    }

    /// The topics that were used since the last call.
    pub(crate) fn take_topics(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut lock(&self.topics))
    }

    pub(super) fn used_topic(&self, topic: &Arc<str>) {
        let mut topics = lock(&self.topics);
        if topics.len() < MAX_TRACKED_TOPICS && !topics.contains(topic) {
            topics.insert(Arc::clone(topic));
        }
    }
}
