//! SharePartition: delivers one partition's records to one share group (KIP-932).
//!
//! - **Supervised by** `Shares`, as a temporary child. The first fetch starts it, also after a failure. It stops when
//!   its leader epoch ends, or when it has neither members nor anything to write.
//! - **Owns** the locks and delivery counts. The group's coordinator stores everything except the locks.
//! - **Receives** acknowledgements, and the offsets of the batches that a fetch has read. It never receives records.
//!
//! | File | Contents |
//! |---|---|
//! | `state` | The pure state machine |
//! | `actor`, `attempts`, `load` | Timers, and calls to the coordinator |
//! | `member` | [`ShareMember`], through which a session fetches and acknowledges |
//! | `registry` | [`SharePartitions`], the running actors of a node |
//! | `dead_letters` | Writes rejected and exhausted records to the dead letter topic |
//!
//! A new actor redelivers the locked records without counting the interrupted delivery. An actor verifies its state
//! epoch whenever a session adds the partition or resumes after a pause, so that it notices a reset.
//!
//! A leader that has been replaced without knowing it must not deliver records that its successor has finished. In a
//! cluster of several brokers, an actor therefore delivers only within 250 ms of the start of a successful write, and a
//! successor waits that long after its load. Acknowledgements renew this delivery lease; after a pause, a fetch that
//! finds records first waits for one write.
//!
//! # Giving a record back
//!
//! A release whose acknowledgement batch has Odeon's empty tagged field 20340 does not count as a delivery. Other
//! brokers ignore the field. Except at a stop, the Rust client's pool therefore gives a record back only in its first
//! delivery or below half the delivery limit. Otherwise it renews the lock and retries the job itself.

mod actor;
mod attempts;
mod context;
mod dead_letters;
mod load;
mod member;
mod registry;
mod state;

pub use context::ShareContext;
pub use dead_letters::check_dead_letter_topic;
pub use member::{ReadSizes, ShareMember, Turn};
pub use registry::{SharePartitions, ShareStatistics};
pub use state::{AcknowledgeType, Acknowledgement, Acquired, Delivery, Demand, Scan};
