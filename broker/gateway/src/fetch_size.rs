//! Chooses the size of a fetch response from the client's round-trip time. Pure.
//!
//! For a nearby client, a large response costs more than it saves, because its records leave the CPU cache before
//! they are sent. A distant client needs a response that keeps the link busy until its next request arrives.
//!
//! The round-trip time is the shortest time between a response and a request that had to wait for it: the first
//! request after ApiVersions, or a fetch that follows a fetch.

use std::time::Duration;

use odeon_protocol::ApiKey;

/// A response of this size stays in the CPU cache.
const LEAST_BYTES: u64 = 1 << 20;
/// Eight times the rate of a 10 Gbit/s link, so that such a link is idle for at most a ninth of the time.
const BYTES_PER_US: u64 = 10_000;

/// Estimates a client's round-trip time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Turnaround {
    shortest: Option<Duration>,
    /// The last request.
    last: Option<ApiKey>,
}

impl Turnaround {
    /// Records a request. `pause` is the time since the last response, if no request was in flight meanwhile.
    pub fn note(&mut self, api: ApiKey, pause: Option<Duration>) {
        let last = self.last.replace(api);
        // Other requests may have been sent before the response arrived.
        let has_waited = match last {
            Some(ApiKey::ApiVersions) => api != ApiKey::ApiVersions,
            last => last == Some(ApiKey::Fetch) && api == ApiKey::Fetch,
        };
        if let Some(pause) = pause.filter(|_| has_waited) {
            self.shortest = Some(self.shortest.map_or(pause, |known| known.min(pause)));
        }
    }

    /// The preferred maximum size of a response. It is unlimited until a round trip has been measured.
    pub fn worthwhile_bytes(&self) -> usize {
        let Some(shortest) = self.shortest else {
            return usize::MAX;
        };
        let pause_us = u64::try_from(shortest.as_micros()).unwrap_or(u64::MAX);
        let carried = pause_us.saturating_mul(BYTES_PER_US).max(LEAST_BYTES);
        usize::try_from(carried).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_round_trip_shrinks_responses_down_to_one_mebibyte() {
        let after = |pauses: &[u64]| {
            let mut turnaround = Turnaround::default();
            turnaround.note(ApiKey::Fetch, None);
            for pause in pauses {
                turnaround.note(ApiKey::Fetch, Some(Duration::from_micros(*pause)));
            }
            turnaround.worthwhile_bytes()
        };
        assert_eq!(after(&[]), usize::MAX);
        assert_eq!(after(&[0]), 1 << 20);
        assert_eq!(after(&[50]), 1 << 20);
        assert_eq!(after(&[1_000]), 10_000_000);
        assert_eq!(after(&[100_000]), 1_000_000_000);
        // A client that thought for a while is as near as it was.
        assert_eq!(after(&[200, 5_000_000, 300]), 2_000_000);
    }

    #[test]
    fn pipelined_requests_do_not_count_as_round_trips() {
        let far = Some(Duration::from_millis(100));
        let at_once = Some(Duration::from_micros(5));
        let mut turnaround = Turnaround::default();
        for (api, pause) in [
            (ApiKey::ApiVersions, None),
            (ApiKey::Metadata, far),
            // Sent together, as many as there are partitions.
            (ApiKey::ListOffsets, far),
            (ApiKey::ListOffsets, at_once),
            (ApiKey::Fetch, at_once),
            (ApiKey::Metadata, at_once),
            (ApiKey::Fetch, at_once),
            (ApiKey::Fetch, far),
        ] {
            turnaround.note(api, pause);
        }
        assert_eq!(turnaround.worthwhile_bytes(), 1_000_000_000);
    }
}
