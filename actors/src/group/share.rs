//! A share group (KIP-932).

mod state;
mod store;

pub use state::{DeliveryState, MAX_STATE_RANGES, ShareKey, ShareState, StateRange, StateVersion};
pub use store::ShareStateStore;
