//! The audit lines that wait for the writer. Pure.
//!
//! The first of several identical logins or denials is queued. Its repeats are counted until the period ends, and then
//! queued as one line. Such events have limits of their own, so a flood of them cannot displace the changes.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::event::AuditEvent;

/// The most bytes of changes that wait.
const MAX_CHANGE_BYTES: usize = 16 << 20;
/// The most bytes of distinct summed events in one period.
const MAX_SUMMED_BYTES: usize = 4 << 20;
/// The most of those from one host.
const MAX_SUMMED_BYTES_PER_HOST: usize = 256 << 10;

/// Lines for the writer.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) text: String,
    /// The number of events that the lines stand for.
    pub(super) events: u64,
    /// The number of events that a line reports as lost earlier.
    pub(super) reported_lost: u64,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    batch: Batch,
    change_bytes: usize,
    /// The number of repeats of each summed event of this period.
    repeats: BTreeMap<String, u64>,
    summed_bytes: usize,
    summed_bytes_by_host: BTreeMap<String, usize>,
    /// Dropped events that no line has reported yet.
    lost: u64,
}

impl Queue {
    /// Queues or counts an event. Returns false if the event was dropped.
    pub(super) fn push(&mut self, event: AuditEvent, now_ms: i64) -> bool {
        if event.is_summed
            && let Some(repeats) = self.repeats.get_mut(&event.members)
        {
            *repeats += 1;
            return true;
        }
        let bytes = event.members.len();
        let of_host = self.summed_bytes_by_host.get(&event.host).unwrap_or(&0) + bytes;
        let fits = match event.is_summed {
            true => {
                self.summed_bytes + bytes <= MAX_SUMMED_BYTES
                    && of_host <= MAX_SUMMED_BYTES_PER_HOST
            }
            false => self.change_bytes + bytes <= MAX_CHANGE_BYTES,
        };
        if !fits {
            self.lost += 1;
            return false;
        }
        self.append(&event.members, 1, now_ms);
        if event.is_summed {
            self.summed_bytes += bytes;
            self.summed_bytes_by_host.insert(event.host, of_host);
            self.repeats.insert(event.members, 0);
        } else {
            self.change_bytes += bytes;
        }
        true
    }

    /// Notes events whose lines could not be written.
    pub(super) fn note_lost(&mut self, events: u64) {
        self.lost += events;
    }

    /// Whether events were lost in this period.
    pub(super) fn has_lost_events(&self) -> bool {
        self.lost > 0
    }

    /// Whether [`Queue::end_period`] has anything to do.
    pub(super) fn has_open_period(&self) -> bool {
        !self.repeats.is_empty() || self.lost > 0
    }

    /// Queues the counts of repeated and lost events, and starts a new period.
    pub(super) fn end_period(&mut self, now_ms: i64) {
        for (members, repeats) in std::mem::take(&mut self.repeats) {
            if repeats > 0 {
                self.append(&members, repeats, now_ms);
            }
        }
        self.summed_bytes = 0;
        self.summed_bytes_by_host.clear();
        let lost = std::mem::take(&mut self.lost);
        if lost > 0 {
            self.append("\"event\":\"lost\"", lost, now_ms);
            self.batch.events -= lost;
            self.batch.reported_lost += lost;
        }
    }

    /// Takes the queued lines.
    pub(super) fn take(&mut self) -> Batch {
        self.change_bytes = 0;
        std::mem::take(&mut self.batch)
    }

    fn append(&mut self, members: &str, count: u64, now_ms: i64) {
        let text = &mut self.batch.text;
        let _ = writeln!(text, "{{\"time_ms\":{now_ms},{members},\"count\":{count}}}");
        self.batch.events += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::Origin;

    fn event(kind: &'static str, host: &str, client_id: &str) -> AuditEvent {
        let origin = Origin { principal: "User:a", host, listener: "L", client_id };
        AuditEvent::new(kind, origin)
    }

    #[test]
    fn repeated_logins_become_one_line_and_repeated_changes_do_not() {
        let mut queue = Queue::default();
        for _ in 0..3 {
            assert!(queue.push(event("login", "h", "c"), 1));
            assert!(queue.push(event("topic_created", "h", "c"), 1));
        }
        assert_eq!(queue.take().text.lines().count(), 4);
        queue.end_period(2);
        let members =
            r#""event":"login","principal":"User:a","host":"h","listener":"L","client_id":"c""#;
        let text = format!("{{\"time_ms\":2,{members},\"count\":2}}\n");
        assert_eq!(queue.take().text, text);
        assert!(!queue.has_open_period());
    }

    #[test]
    fn a_flood_from_one_host_is_counted_and_displaces_nothing() {
        let mut queue = Queue::default();
        let flood = (0..10_000).map(|number| event("login", "h", &number.to_string()));
        let lost = flood.filter(|one| !queue.push(one.clone(), 1)).count();
        assert!(lost > 5_000);
        assert!(queue.push(event("login", "other", "c"), 1));
        assert!(queue.push(event("topic_created", "h", "c"), 1));
        queue.take();
        queue.end_period(2);
        let expected = format!("{{\"time_ms\":2,\"event\":\"lost\",\"count\":{lost}}}\n");
        assert_eq!(queue.take().text, expected);
    }

    #[test]
    fn a_value_cannot_end_its_string_or_line() {
        let members = event("login", "h", "\"\\\n\u{85}\u{2028}é").members;
        assert!(members.ends_with(r#""client_id":"\"\\\u000a\u0085\u2028é""#));
        assert!(event("login", "h", &"é".repeat(9_000)).members.len() < 1_200);
    }
}
