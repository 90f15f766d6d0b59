//! Ends the sessions of nodes that have stopped fetching.
//!
//! The follower of an idle partition reports nothing and never lags, so only its node's session shows that it is gone.

use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::TaskGuard;

use super::{MAX_WAIT_MS, ReplicaServer, Session};

/// The checks in one timeout. They are counted, so that a pause of this process does not expire a session.
const CHECKS: u32 = 10;

impl ReplicaServer {
    /// Reports followers to their leaders when their node has sent no request for `lag_max`.
    pub fn expire_sessions(&self, lag_max: Duration) -> TaskGuard<()> {
        // An idle node sends nothing while its fetch waits.
        let timeout = lag_max.max(2 * Duration::from_millis(MAX_WAIT_MS.into()));
        let server = self.clone();
        // If a disk blocks the runtime that takes the requests, the checks must stand still too.
        let _runtime = self.inner.data.enter();
        TaskGuard::spawn(async move {
            loop {
                server.inner.clock.sleep(timeout / CHECKS).await;
                server.check_sessions();
            }
        })
    }

    fn check_sessions(&self) {
        // The lock keeps the reports of a node's next session from overtaking the expiry.
        let mut sessions = self.sessions();
        let mut all = Vec::from_iter(sessions.values().cloned());
        all.sort_by_key(|session| session.node);
        for session in all {
            if session.idle_checks.fetch_add(1, Ordering::Relaxed) >= CHECKS {
                self.report_unreachable(&session);
                // The node's next session repeats every position.
                session.end();
                sessions.remove(&session.node);
            }
        }
    }

    fn report_unreachable(&self, session: &Session) {
        for key in session.entries().keys() {
            if let Some(route) = self.inner.routing.get(key.0, key.1) {
                route.leader.report_unreachable(session.node);
            }
        }
    }
}
