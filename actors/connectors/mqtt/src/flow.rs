//! Infers from one connection's traffic that the source is at its limit, which MQTT does not report. It does no I/O.
//!
//! Mosquitto also has a limit on the packets that wait for a full socket, 1,000 by default. Beyond it, a message stays
//! in the session but is sent only on the next connection. A large window makes that possible, so this module also
//! decides when to reconnect.

use std::time::Duration;

/// A smaller number of unacknowledged messages repeats by chance.
const MIN_WINDOW: usize = 8;
/// Ten commits with a full window.
const PRESSURE_AT_LIMIT: u32 = 20;
const FULL_BATCHES_AT_LIMIT: u32 = 5;
/// After this many consecutive packet ids, the broker is assumed to number messages in sequence.
const MIN_SEQUENCE: usize = 16;
const MOSQUITTO_PACKET_LIMIT: usize = 1_000;
/// Reconnecting at every gap would leave no time to read.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Flow {
    /// The most unacknowledged messages at a commit. If commits keep reaching exactly this, it is the broker's window.
    pub(crate) peak: usize,
    /// The unacknowledged messages at the last commit.
    previous: usize,
    pressure: u32,
    consecutive_full_batches: u32,
    last_id: Option<u16>,
    consecutive_ids: usize,
    /// Whether the broker reuses ids out of sequence, so that a gap means nothing.
    reuses_ids: bool,
    first_gap: Option<Duration>,
}

impl Flow {
    /// Notes the id of a message with QoS 1 or 2, and returns how many ids the broker has skipped before it.
    pub(crate) fn received(&mut self, id: u16, now: Duration) -> u64 {
        const IDS: u64 = u16::MAX as u64;
        let last = self.last_id.replace(id);
        let skipped = last.map_or(0, |last| (u64::from(id) + IDS - 1 - u64::from(last)) % IDS);
        self.consecutive_ids += usize::from(skipped == 0);
        self.reuses_ids |= skipped > IDS / 2;
        if skipped == 0 || !self.is_sequential() {
            return 0;
        }
        self.first_gap.get_or_insert(now);
        skipped
    }

    fn is_sequential(&self) -> bool {
        !self.reuses_ids && self.consecutive_ids >= MIN_SEQUENCE
    }

    pub(crate) fn committed(&mut self, unacknowledged: usize) {
        let previous = std::mem::replace(&mut self.previous, unacknowledged);
        // A window can arrive in two parts. Equal parts are more likely a steady rate.
        let is_full = unacknowledged == self.peak
            || previous != unacknowledged && previous + unacknowledged == self.peak;
        self.pressure = match is_full && self.peak >= MIN_WINDOW {
            true => self.pressure + 2,
            false => self.pressure.saturating_sub(1),
        };
        self.peak = self.peak.max(unacknowledged);
    }

    pub(crate) fn polled(&mut self, is_full: bool) {
        self.consecutive_full_batches = if is_full { self.consecutive_full_batches + 1 } else { 0 };
        if self.consecutive_full_batches >= FULL_BATCHES_AT_LIMIT {
            self.pressure = 2 * PRESSURE_AT_LIMIT;
        }
    }

    /// The source had to wait for messages, so the broker had none queued.
    pub(crate) fn waited(&mut self) {
        self.pressure = 0;
    }

    /// Returns whether the source is at its limit, and then starts to count again.
    pub(crate) fn take_limit(&mut self) -> bool {
        let is_reached = self.pressure >= PRESSURE_AT_LIMIT;
        if is_reached {
            self.pressure = 0;
        }
        is_reached
    }

    /// Whether a new connection may bring messages that this one will not. The end of a burst leaves no gap.
    pub(crate) fn should_reconnect(&self, is_idle: bool, now: Duration) -> bool {
        match self.first_gap {
            Some(since) => now >= since + RECONNECT_DELAY,
            None => is_idle && self.is_sequential() && self.peak >= MOSQUITTO_PACKET_LIMIT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_window_that_stays_full_is_the_limit() {
        let is_at_limit = |counts: &[usize]| {
            let mut flow = Flow::default();
            counts.repeat(30).into_iter().for_each(|count| flow.committed(count));
            flow.take_limit()
        };
        assert!(is_at_limit(&[20]) && is_at_limit(&[20, 1, 19, 1, 19]));
        assert!(!is_at_limit(&[1]) && !is_at_limit(&[250, 249, 251, 248]));
    }

    #[test]
    fn a_gap_counts_only_if_the_broker_numbers_messages_in_sequence() {
        let skipped = |ids: &[u16]| {
            let (mut flow, ids) = (Flow::default(), (65_500..=65_535).chain(ids.iter().copied()));
            let skipped: u64 = ids.map(|id| flow.received(id, Duration::ZERO)).sum();
            (skipped, flow.should_reconnect(false, RECONNECT_DELAY))
        };
        assert_eq!(skipped(&[1, 2]), (0, false));
        assert_eq!(skipped(&[2, 9]), (7, true));
        assert_eq!(skipped(&[1, 2, 1, 9]), (0, false));
    }
}
