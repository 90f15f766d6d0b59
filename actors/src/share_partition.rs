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
