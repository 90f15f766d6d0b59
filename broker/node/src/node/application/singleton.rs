//! Decides when this node runs a singleton.
//!
//! The controller detects failures: a claim lapses when its broker is fenced or has restarted. A standby then marks
//! itself as claiming, and proceeds only if no other active broker is marked. That avoids needless starts. Safety does
//! not depend on it, because every claim fences the earlier ones and an instance stops when it sees a later claim.
//!
//! A node on which the actor keeps failing to start releases its claim, and lets other nodes claim first.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use odeon_client::Client;
use odeon_kernel::supervisor::Backoff;
use odeon_kernel::{Ambient, watch};
use ractor::ActorProcessingErr;

use super::claims::{self, Claim, Holder};
use super::condition::Phase;
use super::host::Host;
use super::service;
use super::thread::Progress;
use crate::node::health::reaches_majority;

/// How often the links to the controllers are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node on which the actor is failing leaves a free claim to other nodes.
const HANDICAP: Duration = Duration::from_secs(1);

/// Alternates between standby and running the actor, until the host must stop or something fails.
pub(super) async fn run(host: &Host) -> Result<(), ActorProcessingErr> {
    let (publisher, latest) = watch::channel(None);
    let candidate = Candidate { host, own: Holder::of(&host.node), latest };
    let mut running = Box::pin(candidate.run());
    let Err(error) = tokio::select! {
        biased;
        result = &mut running => return result,
        result = Box::pin(claims::follow(host, &publisher)) => result,
    };
    // An instance that cannot see later claims must stop. The cause is reported instead of an error of the stop.
    host.stop.send_replace(true);
    let _ = running.await;
    host.entry.note_failure(&error);
    Err(error)
}

struct Candidate<'a> {
    host: &'a Host,
    own: Holder,
    latest: watch::Receiver<Option<Claim>>,
}

/// Marks this node as claiming until it is dropped.
struct Mark<'a>(&'a AtomicBool);

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

impl Candidate<'_> {
    async fn run(&self) -> Result<(), ActorProcessingErr> {
        let host = self.host;
        while let Some(mark) = host.unless_stopped(self.stand_by()).await {
            let result = host.run_instance(|progress| self.replaced(progress)).await;
            drop(mark);
            if result.is_err() && host.entry.is_failing() {
                host.unless_stopped(self.release()).await;
            }
            result?;
        }
        Ok(())
    }

    /// Waits until this node may claim the singleton.
    async fn stand_by(&self) -> Mark<'_> {
        let Host { node, entry, counter, .. } = self.host;
        counter.set_role(Some("standby"), None);
        entry.enter(Phase::Standby);
        let backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        let (rng, mut attempt) = (Ambient::current().rng, 0_u32);
        let is_other_holder =
            |holder: Holder| holder != self.own && holder.is_active(&node.image.get());
        let is_free =
            |claim: Claim| !claim.holder.is_some_and(is_other_holder) && self.is_eligible();
        loop {
            if self.until(is_free).await {
                attempt = 0;
            }
            if entry.is_failing() {
                node.clock.sleep(HANDICAP).await;
                if !self.latest().is_some_and(is_free) {
                    continue;
                }
            }
            entry.is_claiming.store(true, Ordering::SeqCst);
            let mark = Mark(&entry.is_claiming);
            let others = service::survey(node, &entry.definition.name);
            if !others.any(|(_, status)| std::future::ready(status.is_claiming)).await {
                return mark;
            }
            drop(mark);
            attempt = attempt.saturating_add(1);
            // Competing nodes need more than the usual jitter to stop colliding.
            node.clock.sleep(backoff.delay(attempt).mul_f64(rng.below(100) as f64 / 100.0)).await;
        }
    }

    /// Completes when the running instance must stop.
    async fn replaced(&self, progress: watch::Receiver<Progress>) {
        let is_later = |claim: Claim| progress.borrow().epoch.is_some_and(|own| claim.epoch > own);
        self.until(|claim| is_later(claim) || !self.is_eligible()).await;
        tracing::warn!(
            actor = self.host.entry.definition.name,
            "stopping a singleton: it was replaced, or this broker is fenced or cut off from the controllers"
        );
    }

    /// Lets another node take over from this one, whose broker stays active.
    async fn release(&self) {
        let (actor, clock) = (&self.host.entry.definition.name, &self.host.node.clock);
        while self.latest().is_some_and(|claim| claim.holder == Some(self.own)) {
            let writing = async {
                let client = Client::with_config(self.host.client_config()?).await?;
                claims::write(&client, clock, actor, None).await
            };
            let Err(error) = writing.await else {
                return tracing::warn!(
                    actor,
                    "released a singleton that keeps failing on this node"
                );
            };
            tracing::warn!(actor, %error, "failed to release a singleton that this node cannot run; retrying");
            clock.sleep(Duration::from_secs(5)).await;
        }
    }

    fn latest(&self) -> Option<Claim> {
        *self.latest.borrow()
    }

    fn is_eligible(&self) -> bool {
        let node = &self.host.node;
        self.own.is_active(&node.image.get()) && reaches_majority(&node.quorum, &*node.mesh)
    }

    /// Waits for a condition on the last claim, the metadata and the links. Returns whether it had to wait.
    async fn until(&self, condition: impl Fn(Claim) -> bool) -> bool {
        let (mut latest, mut image) = (self.latest.clone(), self.host.node.image.clone());
        let mut has_waited = false;
        while !self.latest().is_some_and(&condition) {
            has_waited = true;
            tokio::select! {
                biased;
                Ok(()) = latest.changed() => {}
                Ok(_) = image.changed() => {}
                () = self.host.node.clock.sleep(CHECK_INTERVAL) => {}
            }
        }
        has_waited
    }
}
