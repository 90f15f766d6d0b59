//! The Balancer's effects: its timer, the surveys, and the requests to the controller.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use odeon_kernel::TaskGuard;
use odeon_kernel::supervisor::{Backoff, ChildSpec};
use odeon_metadata::MetadataImage;
use odeon_model::{BalancerStatus, ErrorCode};

use super::periodic_election;
use super::settings::Settings;
use super::state::{Inputs, State};
use super::survey::{self, Surveys};
use crate::balancer_moves::{self, BalancerRequest, Step};
use crate::broker::transfer;
use crate::node::NodeHandle;
use crate::restrictions::Restrictions;

/// The longest time until the Balancer notices a change of its role or its settings, or the end of a move.
const TICK: Duration = Duration::from_secs(1);

/// The actor. See [`super`].
#[derive(Debug, Clone)]
pub struct Balancer {
    node: NodeHandle,
}

impl Balancer {
    /// Describes the actor to its supervisor.
    pub fn child_spec(node: &NodeHandle) -> ChildSpec {
        let actor = Self { node: node.clone() };
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        ChildSpec::task("Balancer", move || actor.clone().run().map(Ok)).backoff(backoff)
    }

    /// The term in which this node is the active controller.
    fn active_term(&self) -> Option<u64> {
        let role = *self.node.quorum.role().borrow();
        role.ready.then_some(role.term)
    }

    async fn run(self) {
        let node = &self.node;
        let _elections = TaskGuard::spawn(periodic_election::run(node.clone()));
        let mut state = State::new(node.clock.monotonic());
        let mut term = None;
        node.balancer.publish(BalancerStatus::default());
        loop {
            let settings = Settings::read(node);
            let now = node.clock.monotonic();
            state.observe(&node.image.get(), now);
            let active = self.active_term();
            if term != active {
                term = active;
                state.begin_term(now);
                node.balancer.publish(BalancerStatus::default());
            }
            let tick = settings.interval.min(TICK);
            if term.is_some() && state.is_due(&node.image.get(), &settings, now) {
                state = self.round(state, settings).await;
            }
            node.clock.sleep(tick).await;
        }
    }

    async fn round(&self, mut state: State, settings: Settings) -> State {
        let (node, term) = (&self.node, self.active_term());
        // The image comes first: a partition that changes during the survey fails the controller's check of its epoch.
        let image = node.image.get();
        let inputs = Inputs {
            surveys: match settings.need_surveys(&image) {
                true => self.surveys(&image).await,
                false => Surveys::new(),
            },
            restrictions: Restrictions::of(&image, &node.properties),
            image: image.clone(),
            settings,
            now: node.clock.monotonic(),
        };
        let decide = move || {
            let decision = state.decide(&inputs);
            (state, decision)
        };
        let (mut state, mut decision) = node.blocking.run(decide).await;
        let elections = Vec::from_iter(decision.requests.iter().filter_map(|one| {
            let leader = image.partition_by_id(one.key.0, one.key.1)?.leader;
            (one.step == Step::Elect || matches!(one.step, Step::Prefer(id) if id != leader))
                .then_some(one.key)
        }));
        let prepared = transfer::prepare(&*node.mesh, &image, &elections).await;
        decision.requests.retain(|one| !prepared.behind.contains(&one.key));
        // An operator may have drained a node or switched the Balancer off meanwhile.
        if self.active_term() != term || !state.has_used(&Settings::read(node)) {
            prepared.finish(&*node.mesh, &node.image.get()).await;
            return state;
        }
        let before = node.balancer.get();
        for problem in decision.status.problems.iter().filter(|_| before.problems.is_empty()) {
            tracing::warn!("{problem}");
        }
        if self.submit(&mut state, &image, decision.requests).await {
            prepared.finish(&*node.mesh, &node.image.get()).await;
        }
        node.balancer.publish(decision.status);
        let controller = node.controller.with_retry_timeout(Duration::ZERO);
        for goal in decision.reached {
            let name = goal.name();
            match controller.finish_goal(goal).await {
                Ok(()) => tracing::info!(goal = %name, "the Balancer has reached a goal"),
                Err(refusal) => {
                    tracing::warn!(goal = %name, %refusal, "the Balancer failed to end a goal; will retry")
                }
            }
        }
        state
    }

    async fn surveys(&self, image: &MetadataImage) -> Surveys {
        let mut requests = Vec::new();
        for broker in image.brokers().filter(|broker| broker.is_active()) {
            let id = broker.id;
            requests.push(async move { (id, survey::request(&*self.node.mesh, id).await) });
        }
        join_all(requests).await.into_iter().collect()
    }

    /// Returns whether the outcome is known.
    async fn submit(
        &self,
        state: &mut State,
        image: &MetadataImage,
        requests: Vec<BalancerRequest>,
    ) -> bool {
        if requests.is_empty() {
            return true;
        }
        // Without retries, a decision does not follow a failover to the next controller.
        let controller = self.node.controller.with_retry_timeout(Duration::ZERO);
        let results = match controller.balance(requests.clone()).await {
            Ok(results) => results,
            Err(refusal) => {
                tracing::warn!(%refusal, "the Balancer failed to reach the controller; will retry");
                return false;
            }
        };
        for (request, result) in requests.iter().zip(results) {
            match result {
                Ok(()) => log(image, request),
                Err(refusal) if refusal.code == ErrorCode::InvalidUpdateVersion => {}
                Err(refusal)
                    if matches!(request.step, Step::Assign(..) | Step::Revert | Step::Elect) =>
                {
                    state.reject(
                        request.key,
                        format!("The controller rejects the change ({refusal})"),
                    );
                }
                Err(refusal) => {
                    let cause = format!("the controller rejects it ({refusal})");
                    state.postpone(request.key, cause, self.node.clock.monotonic());
                }
            }
        }
        true
    }
}

fn log(image: &MetadataImage, request: &BalancerRequest) {
    let (topic_id, partition) = request.key;
    let Some(topic) = image.topic_by_id(topic_id) else {
        return;
    };
    let (one, event) = match (&request.step, balancer_moves::in_progress(image, request.key)) {
        (Step::Start(one), _) => (*one, "started"),
        (Step::End, Some(one)) => (one, "cancelled"),
        _ => return,
    };
    let (topic, reason) = (&*topic.name, one.reason.name());
    let (from, to) = (one.from, one.to);
    tracing::info!(
        topic,
        partition,
        from,
        to,
        reason,
        "the Balancer {event} the move of a replica"
    );
}
