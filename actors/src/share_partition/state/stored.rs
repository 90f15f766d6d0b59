//! Converts the state to and from what the coordinator stores, which has neither locks nor waits.

use odeon_model::Offset;
use odeon_model::config::GroupConfig;

use super::{Deliveries, Span, Status};
use crate::group::share::{DeliveryState, ShareState, StateRange};

impl Deliveries {
    /// Restores a stored state.
    pub(in crate::share_partition) fn restore(
        start: Offset,
        ranges: &[StateRange],
        config: &GroupConfig,
    ) -> Self {
        let mut state = Self { spans: Vec::new(), end: start, is_dirty: false, dropped: None };
        for range in ranges {
            if state.end < range.first {
                state.spans.push(Span::new(state.end, range.first));
            }
            state.end = range.last + 1;
            let deliveries = range.delivery_count;
            let status = match range.state {
                DeliveryState::Available => Status::Available,
                // The cause is not stored.
                DeliveryState::Archiving => Status::Archiving {
                    is_rejected: i64::from(deliveries) < config.share_delivery_count_limit,
                },
                DeliveryState::Acknowledged | DeliveryState::Archived => continue,
            };
            state.spans.push(Span { status, deliveries, ..Span::new(range.first, state.end) });
        }
        state
    }

    /// The state to store. A delivery in progress is not counted, so that failovers cannot exhaust a record.
    pub(in crate::share_partition) fn snapshot(&self) -> ShareState {
        let mut ranges = Vec::new();
        let mut push = |first, end: Offset, state, delivery_count| {
            if first < end && (state, delivery_count) != (DeliveryState::Available, 0) {
                ranges.push(StateRange { first, last: end - 1, state, delivery_count });
            }
        };
        let mut next = self.start();
        for span in &self.spans {
            let state = match span.status {
                Status::Archiving { .. } => DeliveryState::Archiving,
                _ => DeliveryState::Available,
            };
            push(next, span.start, DeliveryState::Archived, 0);
            push(span.start, span.end, state, span.deliveries - i16::from(span.lock().is_some()));
            next = span.end;
        }
        push(next, self.end, DeliveryState::Archived, 0);
        ShareState { start_offset: Some(self.start()), ranges }
    }
}
