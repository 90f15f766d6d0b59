//! The MQTT source of Odeon Connect, with the keys and records of Confluent's MQTT source.
//!
//! It acknowledges a message only after its record is committed in Kafka. The manual is `docs/connect/mqtt.md`.

mod config;
mod connection;
mod flow;
mod frames;
mod session;
mod source;
mod v5;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::source::<source::MqttSource>()]
}

/// Decodes bytes from an MQTT broker, for the fuzzer.
#[doc(hidden)]
pub fn fuzz_frames(bytes: &[u8]) {
    for version in [config::Version::V3, config::Version::V5] {
        drop(frames::decode_all(bytes, version, 7, 16));
    }
}
