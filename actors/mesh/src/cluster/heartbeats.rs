//! Decides when a link carries frequent heartbeats. Pure; times are monotonic.
//!
//! Each end *monitors* a new link: it expects frequent heartbeats. An end that makes no calls stops that, and notifies
//! the other. It notifies it again before its next call. Releases up to 0.1.2 take both notices for heartbeats and send
//! neither, so heartbeats stay frequent on their links. The newer end still applies its longer idle limit (30 s by
//! default) while it does not use such a link.

use std::time::Duration;

/// On a link that is not monitored, the idle limit and the heartbeat interval are this many times as long.
pub(super) const SLOWDOWN: u32 = 20;

#[derive(Debug)]
pub(super) struct Heartbeats {
    /// Since when this end monitors the link.
    monitored_since: Option<Duration>,
    used_at: Duration,
    pub(super) peer_monitors: bool,
}

impl Heartbeats {
    pub(super) fn new(now: Duration) -> Self {
        Self { monitored_since: Some(now), used_at: now, peer_monitors: true }
    }

    /// Records a use. Returns whether monitoring starts with it.
    pub(super) fn note_use(&mut self, now: Duration) -> bool {
        self.used_at = now;
        let starts = self.monitored_since.is_none();
        self.monitored_since.get_or_insert(now);
        starts
    }

    /// Ends monitoring if the link was not used for `idle_limit`. Returns whether it did.
    pub(super) fn end_if_unused(&mut self, now: Duration, idle_limit: Duration) -> bool {
        now >= self.used_at + idle_limit && self.monitored_since.take().is_some()
    }

    /// Whether to send frequent heartbeats. A caller sends them too, because the peer's notice may be queued behind a
    /// long reply.
    pub(super) fn are_frequent(&self) -> bool {
        self.peer_monitors || self.monitored_since.is_some()
    }

    /// When the link counts as lost unless more bytes arrive.
    pub(super) fn deadline(&self, last_read: Duration, idle_limit: Duration) -> Duration {
        match self.monitored_since {
            Some(since) => last_read.max(since) + idle_limit,
            None => last_read + idle_limit * SLOWDOWN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_are_rare_only_while_neither_end_makes_calls() {
        let (s, mut link) = (Duration::from_secs, Heartbeats::new(Duration::ZERO));
        assert!(!link.note_use(s(1)) && !link.end_if_unused(s(2), s(2)));
        assert_eq!(link.deadline(s(2), s(2)), s(4));
        assert!(link.end_if_unused(s(3), s(2)) && !link.end_if_unused(s(4), s(2)));
        assert!(link.are_frequent(), "the peer may be of an older release");
        link.peer_monitors = false;
        assert!(!link.are_frequent());
        assert_eq!(link.deadline(s(2), s(2)), s(42));
        assert!(link.note_use(s(10)) && !link.note_use(s(11)) && link.are_frequent());
        assert_eq!(link.deadline(s(2), s(2)), s(12), "later calls do not extend it");
    }
}
