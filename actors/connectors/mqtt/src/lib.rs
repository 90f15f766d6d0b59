//! The MQTT source and sink of Odeon Connect, with the keys and records of Confluent's MQTT connectors.
//!
//! The source acknowledges a message only after its record is committed in Kafka, and the sink commits a record only
//! after the broker has acknowledged its message. The manual is `docs/connect/mqtt.md`.

mod broker;
mod check;
mod config;
mod connection;
mod flow;
mod frames;
mod session;
mod sink;
mod source;
mod v5;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::source::<source::MqttSource>(), Plugin::sink::<sink::MqttSink>()]
}

/// Decodes bytes from an MQTT broker, for the fuzzer.
#[doc(hidden)]
pub fn fuzz_frames(bytes: &[u8]) {
    for version in [broker::Version::V3, broker::Version::V5] {
        drop(frames::decode_all(bytes, version, 7, 16));
    }
}
