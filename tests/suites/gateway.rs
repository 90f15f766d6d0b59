//! The Kafka protocol, over real sockets.
//!
//! | Module | Subject |
//! |---|---|
//! | [`samples`] | Requests of every API in every version |
//! | [`versions`] | Each gets a response in its version, with the right content |
//! | [`authorization`] | The permissions that each API checks, and its error codes |
//! | [`connections`] | Framing, order, limits, closing |
//! | [`controller_listener`] | The APIs of a controller listener |
//! | [`hostile`] | Ten thousand malformed frames |
//! | [`internal_topics`] | The operations that are allowed on the coordinators' topics |
//! | [`amplification`] | No request costs much more than its size |
//! | [`decompression`] | Highly compressed batches stall no other client |
//! | [`large_batches`] | A large batch is read about once for each reader |
//! | [`epochs`] | Clients with a stale leader epoch or topic id |
//! | [`topics`], [`groups`] | Unusual requests get the same responses as from Apache Kafka 4.4 |
//! | [`features`] | Feature levels |
//! | [`quotas`], [`telemetry`] | Client quotas and client metrics |
//! | [`compaction`] | Topics with few keys stay small |
//! | [`fetch`], [`produce`], [`transactions`] | The behaviour that consumers and producers rely on |

mod amplification;
mod authorization;
mod backlogs;
mod commits;
mod compaction;
mod connections;
mod consumers;
mod controller_listener;
mod decompression;
mod dynamic;
mod epochs;
mod features;
mod fetch;
mod groups;
mod hostile;
mod internal_topics;
mod large_batches;
mod produce;
mod quotas;
pub mod samples;
mod streams_groups;
mod telemetry;
mod topics;
mod transactions;
mod versions;
