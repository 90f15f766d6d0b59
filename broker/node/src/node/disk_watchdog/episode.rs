//! Decides when the report of a slow disk begins and ends. Pure; times are monotonic.

use std::ops::Range;
use std::time::Duration;

/// How long a disk must be slow before it is reported, and well before the report ends.
const LASTING: Duration = Duration::from_secs(15);

/// A period in which one disk is slow.
#[derive(Debug, Default)]
pub(super) struct Episode {
    /// Since when the probes have contradicted the report, or its absence.
    since: Option<Duration>,
    reported: Option<String>,
}

impl Episode {
    /// The evidence that health shows.
    pub(super) fn reported(&self) -> Option<String> {
        self.reported.clone()
    }

    /// Begins the report without a delay.
    pub(super) fn begin(&mut self, evidence: String) {
        *self = Self { since: None, reported: Some(evidence) };
    }

    /// Notes the evidence, if there is any, after a probe that ran during `probe`.
    pub(super) fn note(&mut self, evidence: Option<String>, probe: Range<Duration>) {
        let agrees = evidence.is_some() == self.reported.is_some();
        if agrees || probe.end >= *self.since.get_or_insert(probe.start) + LASTING {
            *self = Self { since: None, reported: evidence };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_begins_and_ends_only_after_15_seconds_without_an_exception() {
        let (mut episode, mut now) = (Episode::default(), Duration::ZERO);
        for is_slow in [true, false] {
            for (found, seconds) in [(is_slow, 14), (!is_slow, 1), (is_slow, 14), (is_slow, 1)] {
                assert_eq!(episode.reported().is_some(), !is_slow, "{now:?}");
                let probe = now..now + Duration::from_secs(seconds);
                now = probe.end;
                episode.note(found.then(String::new), probe);
            }
            assert_eq!(episode.reported().is_some(), is_slow);
        }
    }
}
