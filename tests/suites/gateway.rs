//! The Kafka edge, over real sockets.
//!
//! | module | what |
//! |---|---|
//! | [`samples`] | requests of every API in every version |
//! | [`versions`] | each of them is answered in its version, with the right content |
//! | [`authorization`] | who is asked what, and what a refusal looks like |
//! | [`connections`] | framing, order, limits, closing |
//! | [`controller_listener`] | what a controller listener serves |
//! | [`hostile`] | ten thousand frames that want to do harm |
//! | [`internal_topics`] | what may be done to the coordinators' topics |
//! | [`amplification`] | no request costs much more than its size |
//! | [`decompression`] | batches that decompress to much stall no other client |
//! | [`large_batches`] | a large batch is read about once for each reader |
//! | [`epochs`] | clients that know an old leader epoch or an old topic |
//! | [`topics`], [`groups`] | the answers of Apache Kafka 4.4 to odd requests, line by line |
//! | [`features`] | feature levels |
//! | [`quotas`], [`telemetry`] | what clients may use, and what they measure |
//! | [`compaction`] | topics of few keys stay small |
//! | [`fetch`], [`produce`], [`transactions`] | what consumers and producers rely on |

mod amplification;
mod authorization;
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
