//! Any bytes as the keys, stored rows and committed times of Streams. Nothing may panic.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| odeon_streams::fuzz::decode(data));
