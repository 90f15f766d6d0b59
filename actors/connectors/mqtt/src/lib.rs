//! The MQTT source of Odeon Connect, with the keys and records of Confluent's MQTT source.
//!
//! It acknowledges a message only after its record is committed in Kafka. The manual is `docs/connect/mqtt.md`.

mod config;
mod connection;
mod frames;
mod session;
mod source;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::source::<source::MqttSource>()]
}

/// Decodes bytes from an MQTT broker, for the fuzzer.
#[doc(hidden)]
pub fn fuzz_frames(bytes: &[u8]) {
    drop(frames::decode_all(bytes, 7, 16));
}
