//! Any bytes from an MQTT broker. Nothing may panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| odeon_connect_mqtt::fuzz_frames(bytes));
